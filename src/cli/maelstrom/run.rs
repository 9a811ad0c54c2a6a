//! Runs a test, from the start of the nodes to their end: clients work, partitions come and go, all faults end, and
//! each node is read once more if the workload is eventually consistent.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use futures_util::future::join_all;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use tribunal_history::{Cause, CauseCode, Incarnation, NodeId, NodeState, Phase, ProcessId, Value};
use tribunal_maelstrom::{Body, ErrorCode, json};
use tribunal_workload::{Completion, Recorder as _, Reply};

use super::args::Plan;
use super::journal::Journal;
use super::network::{Network, Traffic};
use super::nodes::{Ended, Nodes};
use super::partitions::{self, Active};
use super::workload::{Load, Op, Workload};
use crate::cli::progress::Throttle;
use tribunal_runner::recorder::Recorder;
use tribunal_runner::threads::lock;
use tribunal_world::ClusterRecorder as _;

/// Time limit for a node to answer its first message: a virtual machine starts within it on a busy machine.
const START_WITHIN: Duration = Duration::from_secs(30);

/// Time for which a final read is repeated if a node does not answer.
const LAST_READ_WITHIN: Duration = Duration::from_secs(10);

/// Time limit for the final reads of a node that still receives updates from others, or is slow.
const LAST_READS_WITHIN: Duration = Duration::from_secs(60);

/// Duration of a read, beyond the latency of its messages, from which a node
/// counts as busy: it may not have handled all messages of other nodes yet.
const SLOW: Duration = Duration::from_secs(1);

/// Largest delay of operations behind their schedule that is caught up with.
const CAUGHT_UP_MAX: Duration = Duration::from_millis(50);

/// Interval at which the history is written to disk.
const WRITE_EVERY: Duration = Duration::from_millis(100);

/// Observations that are not in the history.
#[derive(Debug, Default)]
pub struct Seen {
    /// True if clients began to work.
    pub has_begun: bool,
    /// Errors of starting the nodes, of this machine or of Tribunal.
    pub errors: Vec<String>,
    /// Nodes that exited by themselves.
    pub ended: Vec<Ended>,
    /// Violations of the protocol by nodes, and how often each occurred.
    pub troubles: BTreeMap<String, u64>,
    /// True if the test was interrupted.
    pub is_interrupted: bool,
    /// The results of the final reads of each node; none if the test did not get there.
    pub last_reads: Option<BTreeMap<NodeId, LastReads>>,
    /// Number of partitions, and of the messages that they stopped.
    pub partitions: (u32, u64),
    /// Time for which clients worked.
    pub worked: Duration,
    /// Counts of messages during that time.
    pub traffic_while_working: Traffic,
    /// Counts of all messages.
    pub traffic: Traffic,
}

impl Seen {
    /// Returns the nodes whose final reads had this result.
    pub fn nodes_that_are(&self, wanted: LastReads) -> impl Iterator<Item = NodeId> {
        let reads = self.last_reads.iter().flatten();
        reads.filter(move |(_, how)| **how == wanted).map(|(node, _)| *node)
    }
}

/// The result of the final reads of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LastReads {
    /// The node has reached its final state.
    Settled,
    /// The node still received updates or was too busy when the time was over: missing elements may be on their way.
    Unsettled,
    /// The node did not answer.
    Silent,
}

/// Runs a test until its end, or until `interrupt` completes.
///
/// # Errors
/// If no node can be started, or the run directory cannot be written.
pub async fn run(
    plan: &Plan,
    dir: &Path,
    recorder: &Recorder,
    interrupt: impl Future<Output = ()>,
) -> anyhow::Result<Seen> {
    let journal = Journal::create(dir).context("the messages cannot be written down")?;
    let network = Network::new(plan.network, plan.seed, recorder.clone(), journal);
    let carrier = tokio::spawn({
        let network = network.clone();
        async move { network.carry().await }
    });
    let nodes = Nodes::start((&plan.program, &plan.arguments), &plan.nodes, dir, &network, recorder)?;
    let test = Test {
        plan,
        network: &network,
        recorder,
        load: Mutex::new((plan.workload.load(plan.shape), ChaCha8Rng::seed_from_u64(plan.seed))),
        next: Mutex::new(Instant::now()),
    };
    let mut seen = Seen::default();
    let mut active = Active::default();
    let mut ended = nodes.ended();
    tokio::select! {
        () = test.phases(&mut seen, &mut active) => {}
        () = interrupt => seen.is_interrupted = true,
        _ = ended.wait_for(|ended| !ended.is_empty()) => {}
        () = nodes.watch_logs(plan.logs_stderr) => {}
        error = test.write() => seen.errors.push(error),
    }
    active.heal(&network, recorder);
    // Other nodes may exit for the same reason a moment later.
    if !ended.borrow().is_empty() {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    seen.ended = ended.borrow().clone();
    seen.troubles = network.troubles();
    nodes.stop(plan.logs_stderr);
    carrier.abort();
    seen.partitions = (active.count(), active.stopped);
    seen.traffic = network.traffic();
    if seen.worked.is_zero() {
        seen.traffic_while_working = seen.traffic;
        seen.worked = recorder.elapsed();
    }
    if let Err(error) = network.close_journal() {
        seen.errors.push(error.to_string());
    }
    Ok(seen)
}

struct Test<'a> {
    plan: &'a Plan,
    network: &'a Network,
    recorder: &'a Recorder,
    load: Mutex<(Box<dyn Load>, ChaCha8Rng)>,
    /// Start time of the next operation.
    next: Mutex<Instant>,
}

impl Test<'_> {
    async fn phases(&self, seen: &mut Seen, active: &mut Active) {
        let plan = self.plan;
        if let Err(error) = self.greet().await {
            seen.errors.push(error);
            return;
        }
        seen.has_begun = true;
        self.recorder.phase(Phase::Safety);
        let (begun, until) = (Instant::now(), Instant::now() + plan.time_limit);
        *lock(&self.next) = begun;
        let mut rng = ChaCha8Rng::seed_from_u64(plan.seed ^ 1);
        let workers = async {
            let all = (0..plan.clients).map(|worker| self.work(worker, until));
            tokio::join!(join_all(all), tokio::time::sleep_until(until.into()));
        };
        let partitions = async {
            match plan.partitions {
                Some(interval) => {
                    partitions::run(self.network, &plan.nodes, interval, self.recorder, &mut rng, active).await;
                }
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = workers => {}
            () = partitions => {}
        }
        seen.worked = begun.elapsed();
        seen.traffic_while_working = self.network.traffic();

        self.recorder.phase(Phase::Heal);
        active.heal(self.network, self.recorder);
        if plan.workload.has_final_reads() && plan.rate > 0.0 {
            tokio::time::sleep(plan.recovery).await;
            self.recorder.phase(Phase::FinalReads);
            let reads = plan.nodes.iter().enumerate();
            let read = join_all(reads.map(|(index, node)| self.read_last(plan.clients + index, *node))).await;
            seen.last_reads = Some(plan.nodes.iter().copied().zip(read).collect());
        }
    }

    /// Sends each node its name, and in a broadcast test its neighbours.
    async fn greet(&self) -> Result<(), String> {
        let names: Vec<String> = self.plan.nodes.iter().map(NodeId::to_string).collect();
        let each = self.plan.nodes.iter().map(|node| async {
            let init = Body::init(&node.to_string(), names.iter().cloned());
            self.set_up(*node, init).await?;
            if self.plan.workload == Workload::Broadcast {
                let neighbours = self.plan.topology.neighbours(&self.plan.nodes);
                let topology = Body::of_type("topology").with("topology", json!(neighbours));
                self.set_up(*node, topology).await?;
            }
            self.recorder.node(*node, Incarnation(0), NodeState::Ready, "");
            Ok(())
        });
        join_all(each).await.into_iter().collect()
    }

    /// Sends a node a message that it must acknowledge before the test begins.
    async fn set_up(&self, node: NodeId, body: Body) -> Result<(), String> {
        let kind = body.kind().unwrap_or_default().to_owned();
        let client = self.recorder.new_process();
        let Some(answer) = self.network.ask(client, node, body, START_WITHIN).await else {
            return Err(format!(
                "{node} did not answer `{kind}` within {} s; does it read its standard input, and flush its output?",
                START_WITHIN.as_secs()
            ));
        };
        match answer.get("type").and_then(Value::as_text) {
            Some(answer) if answer == format!("{kind}_ok") => Ok(()),
            _ => Err(format!("{node} answered `{kind}` by {answer}, not by `{kind}_ok`")),
        }
    }

    /// Sends one operation after the other until `until`.
    async fn work(&self, worker: usize, until: Instant) {
        let mut process = ProcessId(u32::try_from(worker).unwrap_or(u32::MAX));
        let node = self.plan.nodes[worker % self.plan.nodes.len()];
        while let Some(moment) = self.turn(until) {
            tokio::time::sleep_until(moment.into()).await;
            let op = {
                let (load, rng) = &mut *lock(&self.load);
                load.next(worker, rng)
            };
            if let Completion::Info(_) = self.perform(worker, process, node, &op).await {
                process = self.recorder.new_process();
            }
        }
    }

    /// Returns the start time of the next operation; none if that is after `until`.
    fn turn(&self, until: Instant) -> Option<Instant> {
        if self.plan.rate <= 0.0 {
            return None;
        }
        let apart: f64 = lock(&self.load).1.random_range(0.0..2.0);
        let mut next = lock(&self.next);
        let now = Instant::now();
        // Delays of this machine are caught up with; time in which every client was busy is not.
        let moment = (*next).max(now.checked_sub(CAUGHT_UP_MAX).unwrap_or(now));
        *next = moment + Duration::from_secs_f64(apart / self.plan.rate);
        (moment < until).then_some(moment)
    }

    /// Reads a node until it has reached its final state, or does not answer any more.
    async fn read_last(&self, worker: usize, node: NodeId) -> LastReads {
        let slow = SLOW + self.plan.network.latency.mean * 4;
        let begun = Instant::now();
        let mut answered = None;
        let mut process = self.recorder.new_process();
        let (mut answers, mut is_slow) = (0, false);
        while begun.elapsed() < LAST_READS_WITHIN {
            let next = lock(&self.load).0.last(worker, answers);
            let Some((pause, op)) = next else {
                if !is_slow {
                    return LastReads::Settled;
                }
                (answers, is_slow) = (0, false);
                tokio::time::sleep(SLOW).await;
                continue;
            };
            tokio::time::sleep(pause).await;
            let sent = Instant::now();
            match self.perform(worker, process, node, &op).await {
                Completion::Ok(_) => {
                    answers += 1;
                    is_slow = sent.elapsed() > slow;
                    answered = Some(Instant::now());
                }
                _ if answered.unwrap_or(begun).elapsed() > LAST_READ_WITHIN => break,
                Completion::Fail(_) => tokio::time::sleep(Duration::from_millis(100)).await,
                Completion::Info(_) => process = self.recorder.new_process(),
            }
        }
        match answered {
            Some(_) => LastReads::Unsettled,
            None => LastReads::Silent,
        }
    }

    async fn perform(&self, worker: usize, process: ProcessId, node: NodeId, op: &Op) -> Completion {
        self.recorder.invoked(process, node, op.function(), &op.input);
        let patience = self.plan.workload.patience(self.plan.network.latency.mean);
        let answer = self.network.ask(process, node, op.request.clone(), patience).await;
        let completion = match answer {
            Some(answer) => self.interpret(worker, node, op, &answer),
            None => without_effect(op, CauseCode::Timeout, format!("no answer within {patience:?}")),
        };
        self.recorder.completed(process, &completion);
        completion
    }

    /// Interprets an answer.
    fn interpret(&self, worker: usize, node: NodeId, op: &Op, answer: &Value) -> Completion {
        let ok = |output| {
            Completion::Ok(Reply {
                output,
                ..Reply::default()
            })
        };
        let function = op.function();
        let kind = answer.get("type").and_then(Value::as_text).unwrap_or_default();
        if kind == "error" {
            let code = answer
                .get("code")
                .and_then(Value::as_int)
                .map_or(ErrorCode::CRASH, ErrorCode);
            if let Some(output) = lock(&self.load).0.output_of_error(op, code) {
                return ok(output);
            }
            let text = answer.get("text").and_then(Value::as_text).unwrap_or_default();
            let text = format!("error {code}: {text}");
            return match code.is_definite() {
                true => Completion::Fail(Cause {
                    code: class(code),
                    text,
                }),
                false => without_effect(op, class(code), text),
            };
        }
        let output = match kind.strip_suffix("_ok") == Some(function) {
            true => lock(&self.load).0.answered(worker, op, answer),
            false => Err("an answer of the type that belongs to it"),
        };
        output.map_or_else(
            |expected| {
                let what = format!("{node} answered `{function}` without {expected}");
                self.network.trouble(what.clone());
                without_effect(op, CauseCode::BadReply, what)
            },
            ok,
        )
    }

    /// Writes the history, and prints the progress. Returns only with an error.
    async fn write(&self) -> String {
        let lines = Throttle::default();
        loop {
            tokio::time::sleep(WRITE_EVERY).await;
            if let Err(error) = self.recorder.flush() {
                return format!("the history cannot be written: {error}; is the disk full?");
            }
            let elapsed = self.recorder.elapsed();
            if lines.is_due(elapsed) {
                let counts = self.recorder.counts();
                say!(
                    "  {:>5.1} s  {} ok, {} indeterminate, {} failed · {}",
                    elapsed.as_secs_f64(),
                    counts.ok,
                    counts.info,
                    counts.fail,
                    counts.fault.as_deref().unwrap_or("no fault")
                );
            }
        }
    }
}

/// Returns the result of an operation whose answer proves nothing.
/// A read has failed, since it cannot have changed anything.
fn without_effect(op: &Op, code: CauseCode, text: String) -> Completion {
    match op.is_read {
        true => Completion::Fail(Cause { code, text }),
        false => Completion::Info(Cause { code, text }),
    }
}

fn class(code: ErrorCode) -> CauseCode {
    match code {
        ErrorCode::TIMEOUT => CauseCode::Timeout,
        ErrorCode::NODE_NOT_FOUND => CauseCode::NotConnected,
        ErrorCode::NOT_SUPPORTED | ErrorCode::MALFORMED_REQUEST => CauseCode::InvalidRequest,
        ErrorCode::TEMPORARILY_UNAVAILABLE => CauseCode::Overloaded,
        code if code.is_definite() => CauseCode::Conflict,
        _ => CauseCode::Unknown,
    }
}
