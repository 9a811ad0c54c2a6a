//! The clients of the probes, one at each node. They run in the prober's task, so its steps and their responses have one order.

use std::cell::{Cell, OnceCell};
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::{join, join_all};
use itertools::Itertools as _;
use tribunal_env::AsyncRuntime as _;
use tribunal_history::{NodeId, ProcessId, Value};
use tribunal_nemesis::Target as _;
use tribunal_workload::drive::perform_once;
use tribunal_workload::{Client as _, Completion, Op, Recorder as _, Settings, Worker};
use tribunal_world::World;
use tribunal_world_process::ToolRuntime;

use crate::checks::quorum::{Acknowledgment, Obstacle, ProbeResponse};
use crate::execution::phases::{ClientState, PhaseRunner};
use crate::execution::recorder::Recorder;
use crate::support::waiting::unless_stopped;

/// The number of the first key, above those of a walk.
const FIRST_KEY: u64 = 900_000;

/// The shortest time for the followers to catch up with a write.
const REST_MIN: Duration = Duration::from_millis(30);

/// The wait for all nodes to respond, after which those that do are enough.
const ALL_SERVE_WITHIN: Duration = Duration::from_secs(3);

/// A probe lasts for at least this time, and for so many usual writes.
const WINDOW_MIN: Duration = Duration::from_millis(300);
const WRITES_PER_WINDOW: u32 = 8;

/// The same for a write that counts as blocked.
const BLOCKED_MIN: Duration = Duration::from_millis(50);
const WRITES_UNTIL_BLOCKED: u32 = 3;

const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(1);

pub(super) struct Writer<'a, W: World> {
    run: &'a PhaseRunner<'a, W>,
    pub state: ClientState<W::Env, W::Client>,
    next_key: u64,
    /// The key of the last write, if that was acknowledged.
    written_key: Option<String>,
}

/// A store may have a separate path for each of these. Only registers have the last two.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteKind {
    Fresh,
    Overwrite,
    Conditional,
}

/// Records one operation, and keeps its completion.
#[derive(Clone)]
struct CompletionTap(Recorder, Arc<OnceLock<Completion>>);

impl tribunal_workload::Recorder for CompletionTap {
    fn invoked(&self, process: ProcessId, node: NodeId, function: &str, input: &Value) {
        self.0.invoked(process, node, function, input);
    }

    fn completed(&self, process: ProcessId, completion: &Completion) {
        self.0.completed(process, completion);
        self.1.get_or_init(|| completion.clone());
    }

    fn new_process(&self) -> ProcessId {
        self.0.new_process()
    }
}

/// A write that was sent.
pub(super) struct Attempt {
    pub op: Op,
    pub is_acknowledged: bool,
    took: Duration,
    served_by: NodeId,
}

impl<'a, W: World> Writer<'a, W> {
    /// They have the numbers of the final reads, whose clients never use their values.
    pub async fn at_each_node(run: &'a PhaseRunner<'a, W>) -> Vec<Self> {
        let numbers = run.spec.clients.count + run.spec.nodes_max()..;
        let mut states = numbers
            .zip(run.world.nodes())
            .map(|(number, node)| run.new_client_state(node, number))
            .collect_vec();

        // A routed client would move to the leader as soon as it connects.
        states.iter_mut().for_each(|state| state.client.stay_at_node());
        run.start_clients(&mut states).await;
        states
            .into_iter()
            .zip(FIRST_KEY..)
            .map(|(state, next_key)| Self {
                run,
                state,
                next_key,
                written_key: None,
            })
            .collect()
    }

    /// Returns `None` if nothing could be sent, or if the run was stopped.
    pub async fn write(&mut self, timeout: Duration) -> Option<Attempt> {
        let attempt = self.write_as(WriteKind::Fresh, timeout).await;

        // A conditional write may follow under a fault that blocks reads, so its version is read now.
        if let Some(key) = self.written_key.as_ref().filter(|_| self.run.spec.system.has_versions) {
            self.state.process = self.state.recorder.new_process();
            let (worker, generator) = self.state.worker_and_generator();
            let read = generator.read(key);
            if !perform_once(worker, generator, &read).await {
                self.written_key = None;
            }
        }
        attempt
    }

    async fn write_as(&mut self, kind: WriteKind, timeout: Duration) -> Option<Attempt> {
        let Self { run, state, .. } = self;
        state.client.connect(Settings::CONNECT_TIMEOUT).await.ok()?;
        let generator = &mut *state.generator;
        let op = match (kind, self.written_key.take()) {
            (WriteKind::Overwrite, Some(key)) => generator.write(&key),
            (WriteKind::Conditional, Some(key)) => generator.conditional_write(&key),
            _ if run.spec.clients.workload.profile().supports_pile_ups => {
                generator.write(&format!("k{}", self.next_key))
            }
            _ => generator.write(generator.keys().first()?),
        };

        let tap = CompletionTap(state.recorder.clone(), Arc::default());
        let worker = Worker {
            env: &state.env,
            client: &mut state.client,
            recorder: &tap,
            // The last write may still take effect.
            process: tap.new_process(),
            lane: state.lane,
            settings: Settings {
                operation_timeout: timeout,
                ..state.settings
            },
            stop: run.stop,
            kept: None,
        };
        let began = run.recorder.elapsed();
        unless_stopped(run.stop, perform_once(worker, generator, &op)).await?;

        // A compare that fails has written nothing.
        let completion = tap.1.get()?;
        let is_acknowledged =
            matches!(completion, Completion::Ok(reply) if reply.output.get("swapped") != Some(&false.into()));
        self.written_key = is_acknowledged.then(|| op.key.clone());
        if !matches!(completion, Completion::Fail(_)) {
            self.next_key += u64::from(run.spec.nodes_max());
        }
        Some(Attempt {
            op,
            is_acknowledged,
            took: run.recorder.elapsed() - began,
            served_by: state.serving_node(),
        })
    }
}

pub(super) struct Writers<'a, W: World> {
    run: &'a PhaseRunner<'a, W>,
    all: Vec<Writer<'a, W>>,
    /// The leader and the duration of a write, at the last rest.
    pub leader: Option<NodeId>,
    latency: Duration,
    is_at_rest: bool,
}

impl<'a, W: World> Writers<'a, W> {
    pub async fn start(run: &'a PhaseRunner<'a, W>) -> Self {
        let all = Writer::at_each_node(run).await;
        Self {
            run,
            all,
            leader: None,
            latency: Duration::ZERO,
            is_at_rest: false,
        }
    }

    pub fn shortest_window(&self) -> Duration {
        WINDOW_MIN.max(self.latency * WRITES_PER_WINDOW)
    }

    /// Waits until the same leader has served twice in a row. A node that returns from the last probe may still depose one.
    pub async fn come_to_rest(&mut self) -> Result<(), Obstacle> {
        let run = self.run;
        let began = run.recorder.elapsed();
        let mut has_served = false;
        while !self.is_at_rest {
            let waited = run.recorder.elapsed() - began;
            if run.is_stopped() || waited > run.spec.failover_bound() + ALL_SERVE_WITHIN {
                return Err(Obstacle::NotServing);
            }

            let named = run.world.target().leader().await;
            let timeout = run.spec.config.op_timeout().max(waited / 4);
            let attempts = join_all(self.all.iter_mut().map(|writer| writer.write(timeout))).await;
            let served = attempts
                .iter()
                .flatten()
                .filter(|one| one.is_acknowledged)
                .collect_vec();
            let responding = match run.spec.system.routes_to_leader {
                true => attempts.iter().flatten().count(),
                false => served.len(),
            };
            if served.is_empty() || responding < attempts.len() && waited < ALL_SERVE_WITHIN {
                has_served = false;
                ToolRuntime::sleep(RETRY_INTERVAL).await;
                continue;
            }

            let servers = BTreeSet::from_iter(served.iter().map(|one| one.served_by));
            let only_server = servers.into_iter().exactly_one().ok().filter(|_| attempts.len() > 1);
            let leader = only_server.or(named);
            self.is_at_rest = has_served && leader == self.leader;
            self.leader = leader;
            self.latency = served.iter().map(|one| one.took).min().unwrap_or_default();
            has_served = true;
            ToolRuntime::sleep(REST_MIN.max(self.latency)).await;
        }
        Ok(())
    }

    pub async fn await_service_without(&mut self, paused: NodeId) -> bool {
        self.is_at_rest = false;
        let run = self.run;
        let until = run.recorder.elapsed() + run.spec.failover_bound();
        while run.recorder.elapsed() < until && !run.is_stopped() {
            ToolRuntime::sleep(RETRY_INTERVAL).await;
            let others = self
                .all
                .iter_mut()
                .filter(|writer| writer.state.client.node() != paused);
            let attempts = join_all(others.map(|writer| writer.write(run.spec.config.op_timeout()))).await;
            if attempts.iter().flatten().any(|one| one.is_acknowledged) {
                return true;
            }
        }
        false
    }

    /// Writes through the other nodes until one acknowledges, or for `window`. Then calls `end_fault`, which is told whether one
    /// did. A later response does not count.
    pub async fn write_during_fault<T>(
        &mut self,
        kind: WriteKind,
        unasked: &[NodeId],
        window: Duration,
        end_fault: impl AsyncFnOnce(bool) -> T,
    ) -> (ProbeResponse, T) {
        self.is_at_rest = false;
        let run = self.run;
        let until = run.recorder.elapsed() + window;
        let first = OnceCell::new();
        let has_ended = Cell::new(false);

        // A timeout costs a client program its process, so its write gets the time to complete after the fault.
        let grace = if run.spec.has_cheap_clients() {
            RETRY_INTERVAL
        } else {
            run.spec.config.op_timeout()
        };
        let asked = self
            .all
            .iter_mut()
            .filter(|writer| !unasked.contains(&writer.state.client.node()));
        let writes = join_all(asked.map(async |writer| {
            let mut first_wait = None;
            while !has_ended.get() {
                let time_left = until.saturating_sub(run.recorder.elapsed());
                if let Some(attempt) = writer.write_as(kind, time_left + grace).await {
                    first_wait.get_or_insert(attempt.took.min(time_left));
                    if attempt.is_acknowledged
                        && let Some(invoked) = run.recorder.last_invocation(writer.state.lane.index)
                    {
                        first.get_or_init(|| Acknowledgment {
                            invoked,
                            node: attempt.served_by,
                            disks: [].into(),
                        });
                        break;
                    }
                }
                if !has_ended.get() {
                    ToolRuntime::sleep(RETRY_INTERVAL).await;
                }
            }
            (writer.state.client.node(), first_wait)
        }));

        let fault = async {
            while first.get().is_none() && run.recorder.elapsed() < until && !run.is_stopped() {
                ToolRuntime::sleep(POLL_INTERVAL).await;
            }
            has_ended.set(true);
            let in_time = first.get().cloned();
            let ended = end_fault(in_time.is_some()).await;
            (in_time, ended)
        };
        let (mut waits, (acknowledgment, ended)) = join(writes, fault).await;

        // A follower may be waiting for a leader, and not for a quorum.
        if let Some(leader) = waits.iter().find(|(node, _)| Some(*node) == self.leader) {
            waits = vec![*leader];
        }
        let blocked_after = BLOCKED_MIN.max(self.latency * WRITES_UNTIL_BLOCKED);
        let response = match acknowledgment {
            Some(acknowledgment) => ProbeResponse::Acknowledged(acknowledgment),
            None if waits.iter().any(|(_, wait)| *wait >= Some(blocked_after)) => ProbeResponse::Blocked,
            None => ProbeResponse::Rejected,
        };
        (response, ended)
    }
}
