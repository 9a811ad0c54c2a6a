//! Records the events of a run in one order.
//!
//! Every event takes its [`Seq`] and its time under one lock, so the numbers, the memory and the file have the same
//! order. [`Recorder::flush`], which a task calls several times a second, appends the events to `history.jsonl` and
//! drops them from memory: a crash of the tool loses the last moments at most, never the order, and a long run takes no
//! more memory than a short one. The file is read back at the end.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufWriter};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use itertools::Itertools as _;
use tokio::sync::{Notify, oneshot};
use tribunal_checker::online::{Follow, Violation};
use tribunal_env::Clock;
use tribunal_history::fault::FaultRole;
use tribunal_history::jsonl::Writer;
use tribunal_history::{
    Completion as Recorded, Event, Fault, FaultKind, Incarnation, Invocation, LeaderEvent, NemesisAction, NemesisEvent,
    NodeEvent, NodeId, NodeState, Phase, PhaseEvent, ProcessId, Seq, Term, Value,
};
use tribunal_nemesis::NemesisRecorder;
use tribunal_workload::{Completion, Recorder as WorkloadRecorder};
use tribunal_world::ClusterRecorder;

use crate::checks::status::StatusLog;
use crate::support::nanos;
use crate::support::secrets::without_secrets;
use crate::support::threads::lock;
use tribunal_history::status::{Status, StatusSample};

/// The first number for faults outside the schedule, far above its steps.
const UNSCHEDULED_STEP_MIN: u32 = 1_000_000_000;

/// Records the history of a run. Clones write to the same history.
#[derive(Clone)]
pub struct Recorder {
    shared: Arc<SharedRecording>,
    /// The client on whose behalf this clone records.
    client: u32,
}

struct SharedRecording {
    clock: Arc<dyn Clock>,
    began: Duration,
    path: PathBuf,
    state: Mutex<RecordingState>,
    changes: Notify,
}

#[derive(Default)]
struct RecordingState {
    /// Events that are not in the file yet; all of them if there is no file.
    events: Vec<Event>,
    /// Number of events in all.
    count: u64,
    /// The client of each process, by the process's number. The first processes have the number of their client.
    clients: Vec<u32>,
    /// The last invocation of each client.
    invocations: BTreeMap<u32, Seq>,
    writer: Option<Writer<BufWriter<File>>>,
    counts: Counts,
    closed: bool,
    phase: Option<Phase>,
    following: OnlineCheck,
    /// For each node, the latest start of a write that it has acknowledged.
    acknowledged: BTreeMap<NodeId, Duration>,
    /// The nodes that have been started and are not ready yet.
    starting: BTreeSet<NodeId>,
    /// The nodes that have exited without being killed, and were not started again.
    exited: BTreeSet<NodeId>,
    first_start: Option<Duration>,
    acknowledged_writes: u64,
    written_keys: BTreeSet<String>,
    /// The clients that wait for the key of the next write, each with the node whose writes it ignores.
    write_listeners: Vec<(NodeId, oneshot::Sender<String>)>,
    invocation_count: u64,
    /// The kind of each active fault, by its step.
    active_faults: BTreeMap<u32, FaultKind>,
    unscheduled_steps: u32,
    statuses: StatusLog,
}

/// Checks the history while it is recorded.
#[derive(Default)]
struct OnlineCheck {
    follow: Option<Box<dyn Follow>>,
    /// Number of `events` that were checked.
    seen: usize,
    /// Violations that were not returned yet.
    found: Vec<Violation>,
}

impl OnlineCheck {
    /// Checks the events that are new since the last call.
    fn catch_up(&mut self, events: &[Event]) {
        for event in &events[self.seen..] {
            let Some(follow) = &mut self.follow else { break };
            match follow.event(event) {
                Ok(found) => self.found.extend(found),
                // The check at the end reports what is wrong with the history.
                Err(_) => self.follow = None,
            }
        }
        self.seen = events.len();
    }
}

/// A completed recording, in memory or in a file.
#[derive(Clone, Debug)]
pub enum ClosedRecording {
    /// In memory.
    Memory(Vec<Event>),
    /// In a file.
    File {
        /// The path of the file.
        path: PathBuf,
        /// Number of events.
        count: u64,
    },
}

/// Counts of what was recorded so far, for a live display.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Operations that succeeded.
    pub ok: u64,
    /// Operations that definitely did not happen.
    pub fail: u64,
    /// Indeterminate operations.
    pub info: u64,
    /// The active fault, for people.
    pub fault: Option<String>,
    /// The leader that was seen last, and its term.
    pub leader: Option<(NodeId, Term)>,
}

impl Recorder {
    /// Creates the history file in `folder`. The process numbers below `processes` are taken.
    pub fn create(folder: &Path, clock: Box<dyn Clock>, processes: u32) -> io::Result<Self> {
        let path = folder.join("history.jsonl");
        let writer = Writer::new(BufWriter::new(tribunal_history::file::create(&path)?))?;
        Ok(Self::new(path, Some(writer), clock, processes))
    }

    /// Returns true if a node has exited without being killed, and is still down.
    pub(crate) fn has_exited(&self, node: NodeId) -> bool {
        self.lock().exited.contains(&node)
    }

    /// Creates a recorder that keeps the history in memory only.
    pub fn in_memory(clock: Box<dyn Clock>, processes: u32) -> Self {
        Self::new(PathBuf::new(), None, clock, processes)
    }

    fn new(path: PathBuf, writer: Option<Writer<BufWriter<File>>>, clock: Box<dyn Clock>, processes: u32) -> Self {
        let began = clock.monotonic();
        let state = RecordingState {
            clients: (0..processes).collect(),
            writer,
            ..RecordingState::default()
        };
        Self {
            shared: Arc::new(SharedRecording {
                clock: clock.into(),
                began,
                path,
                state: Mutex::new(state),
                changes: Notify::new(),
            }),
            client: 0,
        }
    }

    /// Creates a second history in memory, with the same times.
    pub(crate) fn beside(&self, processes: u32) -> Self {
        let state = RecordingState {
            clients: (0..processes).collect(),
            ..RecordingState::default()
        };
        Self {
            shared: Arc::new(SharedRecording {
                clock: Arc::clone(&self.shared.clock),
                began: self.shared.began,
                path: PathBuf::new(),
                state: Mutex::new(state),
                changes: Notify::new(),
            }),
            client: 0,
        }
    }

    /// Returns a recorder of the same history for a client, which owns the processes that it creates.
    pub(crate) fn of_client(&self, client: u32) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            client,
        }
    }

    /// Returns the client of each process, by the process's number.
    pub fn clients(&self) -> Vec<u32> {
        self.lock().clients.clone()
    }

    /// Returns the number of a client's last invocation.
    pub(crate) fn last_invocation(&self, client: u32) -> Option<Seq> {
        self.lock().invocations.get(&client).copied()
    }

    /// Records that the run enters a phase.
    pub fn phase(&self, phase: Phase) {
        self.lock().phase = Some(phase);
        self.record_event(|seq, time_ns, _| Event::Phase(PhaseEvent { seq, time_ns, phase }));
    }

    pub(crate) fn is_in(&self, phase: Phase) -> bool {
        self.lock().phase == Some(phase)
    }

    /// Appends new events to the file and flushes it.
    pub fn flush(&self) -> io::Result<()> {
        let state = &mut *self.lock();
        let Some(writer) = &mut state.writer else { return Ok(()) };
        state.following.catch_up(&state.events);
        let mut written = 0;
        let result = state.events.iter().try_for_each(|event| {
            writer.write(event)?;
            written += 1;
            Ok(())
        });
        state.events.drain(..written);
        state.following.seen -= written;
        result.and_then(|()| writer.flush())
    }

    /// Checks the history while it is recorded, if its specification allows that; see [`Recorder::violations`].
    pub fn follow(&self, specification: &str) {
        self.lock().following.follow = tribunal_checker::online::follow(specification);
    }

    /// Returns the violations found since the last call. The check at the end finds them again, with counterexamples.
    pub fn violations(&self) -> Vec<Violation> {
        let mut state = self.lock();
        let RecordingState { events, following, .. } = &mut *state;
        following.catch_up(events);
        std::mem::take(&mut following.found)
    }

    /// Returns the counts so far.
    pub fn counts(&self) -> Counts {
        self.lock().counts.clone()
    }

    /// Returns true if a node that is not in `except` has acknowledged a write that began after `since`.
    pub(crate) fn has_acknowledged_write_since(&self, since: Duration, except: &[NodeId]) -> bool {
        let state = self.lock();
        let mut writes = state.acknowledged.iter();
        writes.any(|(node, began)| *began >= since && !except.contains(node))
    }

    /// Returns true if this node has ever acknowledged a write.
    /// Returns what is notified when a write is acknowledged, or a node changes its state. It wakes one task.
    pub(crate) fn changes(&self) -> &Notify {
        &self.shared.changes
    }

    pub(crate) fn has_acknowledged_on(&self, node: NodeId) -> bool {
        self.lock().acknowledged.contains_key(&node)
    }

    pub(crate) fn acknowledged_writes(&self) -> u64 {
        self.lock().acknowledged_writes
    }

    /// Returns each key with an acknowledged write.
    pub(crate) fn written_keys(&self) -> Vec<String> {
        self.lock().written_keys.iter().cloned().collect()
    }

    /// Returns the key of a write as soon as another node acknowledges it. Callers take turns.
    pub(crate) fn next_write_except_on(&self, node: NodeId) -> oneshot::Receiver<String> {
        let (sender, receiver) = oneshot::channel();
        let listeners = &mut self.lock().write_listeners;
        listeners.retain(|(_, earlier)| !earlier.is_closed());
        listeners.push((node, sender));
        receiver
    }

    /// Calls `inspect` with the statuses so far. It must not use the recorder.
    pub(crate) fn with_statuses<T>(&self, inspect: impl FnOnce(&mut StatusLog) -> T) -> T {
        inspect(&mut self.lock().statuses)
    }

    pub(crate) fn invocation_count(&self) -> u64 {
        self.lock().invocation_count
    }

    pub(crate) fn active_faults(&self) -> Vec<FaultKind> {
        self.lock().active_faults.values().copied().collect()
    }

    /// Returns true if a node has been started and is not ready yet.
    pub(crate) fn has_starting_node(&self) -> bool {
        !self.lock().starting.is_empty()
    }

    /// Returns the time since the first node was started, which excludes the build.
    pub(crate) fn since_first_start(&self) -> Duration {
        let first = self.lock().first_start;
        first.map_or(Duration::ZERO, |first| self.elapsed().saturating_sub(first))
    }

    /// Returns all events so far. No client may be at work.
    pub(crate) fn events(&self) -> io::Result<Vec<Event>> {
        self.flush()?;
        let state = self.lock();
        match state.writer {
            Some(_) => tribunal_history::jsonl::read(&self.shared.path).map_err(io::Error::other),
            None => Ok(state.events.clone()),
        }
    }

    /// Returns the time on the recorder's clock at which the recording began.
    pub(crate) fn start_time(&self) -> Duration {
        self.shared.began
    }

    /// Returns the time since the recording began.
    pub fn elapsed(&self) -> Duration {
        self.shared.clock.monotonic().saturating_sub(self.shared.began)
    }

    /// Ends the recording. Later events are dropped, since no one will check them.
    pub fn close(&self) -> io::Result<ClosedRecording> {
        self.lock().closed = true;
        let flushed = self.flush();
        let mut state = self.lock();
        let has_file = state.writer.take().is_some();
        let events = std::mem::take(&mut state.events);
        state.following = OnlineCheck::default();
        flushed.map(|()| {
            if has_file {
                ClosedRecording::File {
                    path: self.shared.path.clone(),
                    count: state.count,
                }
            } else {
                ClosedRecording::Memory(events)
            }
        })
    }

    fn record_event(&self, event: impl FnOnce(Seq, u64, &mut Counts) -> Event) -> Seq {
        let mut state = self.lock();
        let seq = Seq(state.count);
        if state.closed {
            return seq;
        }
        state.count += 1;
        let time_ns = nanos(self.elapsed());
        let event = without_secrets(event(seq, time_ns, &mut state.counts));
        if let Event::Invoke(_) = event {
            state.invocations.insert(self.client, seq);
            state.invocation_count += 1;
        }
        state.events.push(event);
        seq
    }

    fn lock(&self) -> MutexGuard<'_, RecordingState> {
        // A panic elsewhere must not cost the history that was recorded before it.
        lock(&self.shared.state)
    }
}

impl WorkloadRecorder for Recorder {
    fn invoked(&self, process: ProcessId, node: NodeId, function: &str, input: &Value) -> Seq {
        self.record_event(|seq, time_ns, _| {
            Event::Invoke(Invocation {
                seq,
                time_ns,
                process,
                node,
                function: function.to_owned(),
                input: input.clone(),
            })
        })
    }

    fn completed(&self, process: ProcessId, completion: &Completion) {
        self.record_event(|seq, time_ns, counts| {
            let mut end = Recorded::new(seq, time_ns, process);
            match completion {
                Completion::Ok(reply) => {
                    counts.ok += 1;
                    Event::Ok(Recorded {
                        output: reply.output.clone(),
                        revision: reply.revision,
                        term: reply.term,
                        member: reply.member,
                        ..end
                    })
                }
                Completion::Fail(cause) => {
                    counts.fail += 1;
                    end.cause = Some(cause.clone());
                    Event::Fail(end)
                }
                Completion::Info(cause) => {
                    counts.info += 1;
                    end.cause = Some(cause.clone());
                    Event::Info(end)
                }
            }
        });
    }

    fn write_acknowledged(&self, node: NodeId, began: Duration) {
        let mut state = self.lock();
        state.acknowledged_writes += 1;
        let latest = state.acknowledged.entry(node).or_default();
        *latest = began.max(*latest);
        self.shared.changes.notify_one();
    }

    fn key_written(&self, node: NodeId, key: &str) {
        let mut state = self.lock();
        if !state.written_keys.contains(key) {
            state.written_keys.insert(key.to_owned());
        }
        let listeners = &mut state.write_listeners;

        // Only one client gets each key. If several nodes missed the same write, the checker would call it lost.
        let is_waiting =
            |(ignored, listener): &(NodeId, oneshot::Sender<String>)| *ignored != node && !listener.is_closed();
        if let Some(index) = listeners.iter().position(is_waiting) {
            // A client that has just stopped waiting asks again.
            let _ = listeners.remove(index).1.send(key.to_owned());
        }
    }

    fn new_process(&self) -> ProcessId {
        let mut state = self.lock();
        let process = ProcessId(u32::try_from(state.clients.len()).unwrap_or(u32::MAX));
        state.clients.push(self.client);
        process
    }
}

impl NemesisRecorder for Recorder {
    fn nemesis(&self, step: u32, action: NemesisAction, fault: &Fault, nodes: &[NodeId], detail: &str) {
        match action {
            NemesisAction::Start => _ = self.lock().active_faults.insert(step, fault.kind()),
            NemesisAction::Stop => _ = self.lock().active_faults.remove(&step),
            NemesisAction::Effective | NemesisAction::NoEffect | NemesisAction::Error => {}
        }
        self.record_event(|seq, time_ns, counts| {
            match action {
                _ if FaultRole::of(step, fault) != FaultRole::Whole => {}
                NemesisAction::Start => {
                    let name = format!("{} {}", tribunal_nemesis::fault_name(fault), nodes.iter().join(" "));
                    counts.fault = Some(name.trim_end().to_owned());
                }
                NemesisAction::Stop | NemesisAction::Error => counts.fault = None,
                NemesisAction::Effective | NemesisAction::NoEffect => {}
            }
            let kind = fault.kind();
            let fault = fault.clone();
            let nodes = nodes.to_vec();
            let detail = detail.to_owned();
            Event::Nemesis(NemesisEvent {
                seq,
                time_ns,
                step,
                action,
                kind,
                fault,
                nodes,
                detail,
            })
        });
    }

    fn new_step(&self, role: FaultRole) -> u32 {
        let mut state = self.lock();
        state.unscheduled_steps += 1;
        match role {
            FaultRole::Whole => UNSCHEDULED_STEP_MIN + state.unscheduled_steps,
            role => role.step(state.unscheduled_steps),
        }
    }
}

impl ClusterRecorder for Recorder {
    fn node(&self, node: NodeId, incarnation: Incarnation, state: NodeState, detail: &str) {
        {
            let mut recording = self.lock();
            recording.first_start.get_or_insert_with(|| self.elapsed());
            match state {
                NodeState::Started => recording.starting.insert(node),
                _ => recording.starting.remove(&node),
            };
            match state {
                NodeState::Exited => recording.exited.insert(node),
                _ => recording.exited.remove(&node),
            };
        }
        self.shared.changes.notify_one();
        self.record_event(|seq, time_ns, _| {
            Event::Node(NodeEvent {
                seq,
                time_ns,
                node,
                incarnation,
                state,
                detail: detail.to_owned(),
            })
        });
    }

    fn status(&self, node: NodeId, incarnation: Incarnation, status: &Status) {
        let mut state = self.lock();
        let sample = StatusSample::new(nanos(self.elapsed()), node, incarnation, status.clone());
        state.statuses.add(sample);
    }

    fn leader(&self, node: NodeId, term: Term) {
        self.record_event(|seq, time_ns, counts| {
            counts.leader = Some((node, term));
            Event::Leader(LeaderEvent {
                seq,
                time_ns,
                node,
                term,
            })
        });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use tribunal_history::jsonl;

    use super::*;

    struct Ticks(AtomicU64);

    impl Clock for Ticks {
        fn monotonic(&self) -> Duration {
            Duration::from_millis(self.0.fetch_add(1, Ordering::Relaxed))
        }

        fn wall(&self) -> Duration {
            Duration::ZERO
        }
    }

    #[test]
    fn online_check_reports_violation_once_during_run() {
        let recorder = Recorder::in_memory(Box::new(Ticks(AtomicU64::new(0))), 2);
        recorder.follow("register");
        let key = || Value::map([("key", "k".into())]);
        let read = |process: u32, output: Value| {
            recorder.invoked(ProcessId(process), NodeId(1), "read", &key());
            let reply = tribunal_workload::Reply {
                output,
                ..Default::default()
            };
            recorder.completed(ProcessId(process), &Completion::Ok(reply));
        };
        read(0, Value::Null);
        assert_eq!(recorder.violations(), []);
        read(1, Value::Int(7));
        let found = recorder.violations();
        assert_eq!(found.len(), 1, "{found:?}");
        assert_eq!((found[0].seq, found[0].key.as_deref()), (Seq(3), Some("k")));
        read(0, Value::Int(7));
        assert_eq!(recorder.violations(), []);
    }

    #[test]
    fn file_matches_memory_order_and_ignores_events_after_close() {
        let folder = tempfile::tempdir().expect("a folder");
        let recorder = Recorder::create(folder.path(), Box::new(Ticks(AtomicU64::new(0))), 2).expect("a file");
        assert_eq!(recorder.new_process(), ProcessId(2));
        recorder.phase(Phase::Safety);
        recorder.invoked(ProcessId(0), NodeId(1), "read", &Value::Null);
        recorder.flush().expect("writes");
        assert!(recorder.lock().events.is_empty(), "what is written is forgotten");
        recorder.completed(ProcessId(0), &Completion::Ok(tribunal_workload::Reply::default()));
        let Ok(ClosedRecording::File { path, count: 3 }) = recorder.close() else {
            panic!("three events are in the file");
        };
        recorder.phase(Phase::End);
        let events = jsonl::read(&path).expect("reads");
        assert_eq!(
            events.iter().map(Event::seq).collect::<Vec<_>>(),
            [Seq(0), Seq(1), Seq(2)]
        );
        assert_eq!(recorder.counts().ok, 1);
    }
}
