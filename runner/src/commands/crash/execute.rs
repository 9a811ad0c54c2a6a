//! Runs the node once: with a workload, or to recover from a crash state.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::bail;
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;
use tokio::time::sleep;
use tribunal_checker::convergence;
use tribunal_history::{Finding, NodeId, ProcessId, Value};
use tribunal_workload::drive::perform_once;
use tribunal_workload::{Client as _, ClientIndex, Completion, Generator, Op, RegisterSettings, Worker};
use tribunal_world_process::cluster::SingleNode;
use tribunal_world_process::disk::model::FileTree;
use tribunal_world_process::disk::{Control, FileOperation, RecordingSettings};
use tribunal_world_process::{ProcessWorld, ToolEnv};

use super::SharedSearch;
use super::recording::history;
use crate::checks::availability::is_write;
use crate::config::{BoxClient, ClientContext, Node};
use crate::support::nanos;
use crate::support::threads::lock;

const NODE: NodeId = NodeId(1);

/// Size at which a recording ends, in bytes.
const RECORDING_BYTES_MAX: u64 = 256 << 20;

/// Size of a node's output at which it counts as a flood, in bytes.
const LOG_BYTES_MAX: u64 = 16 << 20;

/// Interval between checks of a running node.
const WATCH_INTERVAL: Duration = Duration::from_millis(10);

/// Number of failed operations in a row that end a workload.
const FAILURES_MAX: u32 = 4;

/// Number of runs that a history may span: the workload, and the recoveries after it. Each writes its own values.
pub(super) const DEPTH_MAX: u32 = 3;

/// An operation of the client, with its place among the file operations.
#[derive(Clone, Debug)]
pub(super) struct ClientStep {
    pub function: String,
    pub input: Value,
    /// The result; none if the node went down first.
    pub completion: Option<Completion>,
    /// The sizes of the recording at its invocation and at its completion.
    pub span: (u64, u64),
    pub times_ns: (u64, u64),
    /// True for the reads with which a recovery begins.
    pub is_read_back: bool,
}

impl ClientStep {
    pub fn is_acknowledged_write(&self) -> bool {
        matches!(self.completion, Some(Completion::Ok(_))) && is_write(&self.function, &self.input)
    }
}

/// The way in which a crash state failed.
#[derive(Clone, Debug)]
pub(super) struct Symptom {
    /// A few words that are the same for similar failures.
    pub kind: String,
    pub sentence: String,
    /// True if the node may only have been slow.
    pub is_timeout: bool,
    /// The finding of a check of the history.
    pub finding: Option<Box<Finding>>,
}

impl Symptom {
    pub fn new(kind: &str, detail: &str) -> Self {
        Self {
            kind: kind.to_owned(),
            sentence: format!("After the crash, {kind} ({detail})."),
            is_timeout: false,
            finding: None,
        }
    }

    fn timeout(kind: &str, patience: Duration, last_error: &str) -> Self {
        let detail = format!("waited {:.0} s; {last_error}", patience.as_secs_f64());
        Self {
            is_timeout: true,
            ..Self::new(kind, &detail)
        }
    }
}

/// What the client does.
#[derive(Clone, Debug)]
pub(super) enum Script<'a> {
    Workload(&'a WorkloadScript),
    /// Reads these keys and writes once. `depth` is the number of earlier runs in the history.
    Recovery {
        keys: &'a BTreeSet<String>,
        depth: u32,
        /// The operations of those runs.
        before: &'a [Arc<ClientStep>],
    },
}

#[derive(Clone, Debug)]
pub(super) struct WorkloadScript {
    pub seed: u64,
    pub operations: usize,
    pub time: Duration,
    pub failing_sync: Option<(String, usize)>,
}

/// What one run of the node did.
#[derive(Default)]
pub(super) struct Execution {
    pub steps: Vec<ClientStep>,
    pub operations: Vec<FileOperation>,
    pub keys: BTreeSet<String>,
    /// The size of the recording after the workload's setup operations, before which nothing is promised.
    pub setup_end: u64,
    pub was_ready: bool,
    /// True for a recovery whose checks could have found a lost write.
    pub is_witness: bool,
    pub symptom: Option<Symptom>,
}

/// A node with its client.
pub(super) struct Executor<'a> {
    pub shared: &'a SharedSearch,
    pub node: &'a SingleNode,
    env: ToolEnv,
    /// The client of the last run. A client process often takes as long to start as the node, so it is kept as long as
    /// its last operation succeeded.
    pub client: Option<BoxClient>,
}

impl<'a> Executor<'a> {
    pub fn new(shared: &'a SharedSearch, node: &'a SingleNode) -> Self {
        Self {
            shared,
            node,
            env: ToolEnv::new(shared.test.spec.seed),
            client: None,
        }
    }

    /// Starts the node on `files`, runs the script, and kills the node. Each stage may take `patience`. Returns `None`
    /// if the test was stopped.
    pub async fn execute(
        &mut self,
        files: &FileTree,
        script: Script<'_>,
        patience: Duration,
    ) -> anyhow::Result<Option<Execution>> {
        let (shared, node) = (self.shared, self.node);
        let mut settings = RecordingSettings::default();
        if let Script::Workload(workload) = script {
            (settings.is_paced, settings.failing_sync) = (true, workload.failing_sync.clone());
        }
        let known_errors = node.cluster().troubles().all();
        node.start(files, &settings)?;
        let client = self.client.take().unwrap_or_else(|| {
            let world = &ProcessWorld::new(self.env.clone(), node.cluster());
            let (number, node) = (0, Node::of(node.cluster(), NODE));
            let clients = &shared.test.spec.clients;
            let workload = clients.workload.name();
            clients.factory.client(&ClientContext {
                world,
                number,
                node,
                workload,
            })
        });
        let mut session = ClientSession {
            executor: self,
            client,
            patience,
            recorder: StepRecorder {
                steps: Arc::default(),
                control: node.control(),
                began: shared.began,
            },
            execution: Execution::default(),
        };
        let ended = tokio::select! {
            biased;
            ended = watch(shared, node, &known_errors) => ended,
            ended = session.run(script) => ended.err(),
        };
        let ended = protocol_symptom(node, &known_errors).or(ended);
        // A client often notices an exit first.
        let ended = ended.map(|symptom| exit_symptom(node).unwrap_or(symptom));
        node.kill().await?;
        if let Some(error) = node.harness_error() {
            bail!(error);
        }
        let (client, mut execution) = (session.client, session.execution);
        execution.steps = std::mem::take(&mut lock(&session.recorder.steps));
        execution.operations = node.control().recorded_operations(RECORDING_BYTES_MAX)?;
        execution.symptom = ended;
        let last = execution.steps.last().and_then(|step| step.completion.as_ref());
        if execution.symptom.is_none() && matches!(last, Some(Completion::Ok(_))) {
            self.client = Some(client);
        }
        Ok((!shared.is_stopped()).then_some(execution))
    }
}

pub(super) const EXITS: &str = "the node exits";

pub(super) const BREAKS_PROTOCOL: &str = "the client does not follow the protocol";

/// Returns the client's first protocol error that is not counted in `known`. Corrupt data can cause one.
fn protocol_symptom(node: &SingleNode, known: &BTreeMap<String, u64>) -> Option<Symptom> {
    let mut errors = node.cluster().troubles().all().into_iter();
    let new = errors.find(|(error, count)| known.get(error) != Some(count));
    new.map(|(error, _)| Symptom::new(BREAKS_PROTOCOL, &error))
}

fn exit_symptom(node: &SingleNode) -> Option<Symptom> {
    node.exit().map(|exit| Symptom::new(EXITS, &exit))
}

/// Completes when the node misbehaves, or without a symptom when the test is stopped.
async fn watch(shared: &SharedSearch, node: &SingleNode, known_errors: &BTreeMap<String, u64>) -> Option<Symptom> {
    let control = node.control();
    while !shared.is_stopped() {
        sleep(WATCH_INTERVAL).await;
        if let Some(symptom) = exit_symptom(node).or_else(|| protocol_symptom(node, known_errors)) {
            return Some(symptom);
        }
        for (kind, size, limit) in [
            ("the node floods its output", node.printed_bytes(), LOG_BYTES_MAX),
            (
                "the node floods its disk",
                control.recorded_bytes(),
                RECORDING_BYTES_MAX,
            ),
        ] {
            if size > limit {
                return Some(Symptom::new(kind, &format!("more than {} MiB", limit >> 20)));
            }
        }
    }
    None
}

/// The client's side of one run of the node.
struct ClientSession<'a> {
    executor: &'a Executor<'a>,
    client: BoxClient,
    patience: Duration,
    recorder: StepRecorder,
    execution: Execution,
}

impl ClientSession<'_> {
    async fn run(&mut self, script: Script<'_>) -> Result<(), Symptom> {
        let (node, began) = (self.executor.node, Instant::now());
        let limit = match script {
            Script::Workload(workload) if workload.failing_sync.is_none() => node.start_timeout(),
            _ => self.patience,
        };
        while let Some(reason) = node.unready().await {
            if began.elapsed() > limit {
                return Err(Symptom::timeout("the node does not start", limit, &reason));
            }
            sleep((began.elapsed() / 10).max(Duration::from_millis(3))).await;
        }
        self.execution.was_ready = true;
        match script {
            Script::Workload(workload) => self.work(workload).await,
            Script::Recovery { keys, depth, before } => self.recover(keys, depth, before).await,
        }
    }

    fn generator(&self, index: u32) -> Box<dyn Generator> {
        let spec = &self.executor.shared.test.spec;
        let settings = RegisterSettings {
            keys: NonZeroU32::new(spec.clients.keys).unwrap_or(NonZeroU32::MIN),
            mix: spec.mix(index),
            value_bytes: spec.clients.value_bytes,
            ..RegisterSettings::default()
        };
        spec.generator(
            settings,
            ClientIndex {
                index,
                count: DEPTH_MAX,
            },
        )
    }

    async fn work(&mut self, script: &WorkloadScript) -> Result<(), Symptom> {
        let (mut generator, mut rng) = (self.generator(0), ChaCha8Rng::seed_from_u64(script.seed));
        let control = self.executor.node.control();
        for op in generator.setup() {
            let kind = "the workload's setup fails";
            self.retry(&mut *generator, kind, |_| op.clone()).await?;
            self.execution.setup_end = control.recorded_bytes();
        }
        let (mut failures, mut has_mappings, mut began) = (0, false, None);
        let ready = Instant::now();
        for number in 0..script.operations {
            let is_late = began.is_some_and(|began: Instant| began.elapsed() > script.time);
            // Half of the limit is left for the operation that is under way.
            let is_full = control.recorded_bytes() > RECORDING_BYTES_MAX / 2;
            if generator.is_exhausted() || failures == FAILURES_MAX || is_late || is_full {
                break;
            }
            let op = generator.next(&mut rng);
            self.execution.keys.extend(generator.touched(&op));
            let is_ok = self.perform(&mut *generator, &op).await.is_ok();

            // A node that accepts connections may not serve yet.
            if !is_ok && began.is_none() && script.failing_sync.is_none() && ready.elapsed() < self.patience {
                sleep((ready.elapsed() / 2).max(WATCH_INTERVAL)).await;
                continue;
            }
            began.get_or_insert_with(Instant::now);
            failures = if is_ok { 0 } else { failures + 1 };
            // Most programs have no stores to mapped memory, and asking for them takes longer than an operation.
            if has_mappings || number < 4 || number % 32 == 0 {
                let (before, asked) = (control.recorded_bytes(), Instant::now());
                if let Err(error) = control.request_writeback() {
                    self.executor.shared.harness.report(error);
                }
                while control.is_writeback_pending() && asked.elapsed() < self.patience {
                    sleep(Duration::from_millis(1)).await;
                }
                has_mappings |= control.recorded_bytes() > before;
            }
        }
        Ok(())
    }

    async fn recover(
        &mut self,
        keys: &BTreeSet<String>,
        depth: u32,
        before: &[Arc<ClientStep>],
    ) -> Result<(), Symptom> {
        let mut generator = self.generator(depth);
        let first = generator.keys().into_iter().next().unwrap_or_default();
        self.execution.keys = keys.iter().chain([&first]).cloned().collect();
        for key in self.execution.keys.clone() {
            let began = Instant::now();
            loop {
                let read = |generator: &mut dyn Generator| generator.read(&key);
                self.retry(&mut *generator, "reads fail", read).await?;
                if generator.is_read_out(&key) {
                    break;
                }
                if began.elapsed() > self.patience {
                    return Err(Symptom::timeout(
                        "reads never end",
                        self.patience,
                        "it still returns data",
                    ));
                }
            }
        }
        (lock(&self.recorder.steps).iter_mut()).for_each(|step| step.is_read_back = true);
        let spec = &self.executor.shared.test.spec;
        if spec.clients.workload.profile().checks_liveness {
            let write = |generator: &mut dyn Generator| generator.write(&first);
            self.retry(&mut *generator, "writes fail", write).await?;
        }
        self.await_convergence(&mut *generator, before).await
    }

    /// Reads from an eventually consistent store until it has every write, or until it has had its time. Only reads
    /// that follow the last write can show a loss in such a store.
    async fn await_convergence(
        &mut self,
        generator: &mut dyn Generator,
        before: &[Arc<ClientStep>],
    ) -> Result<(), Symptom> {
        let checks = &self.executor.shared.test.spec.checks;
        let Some(specification) = checks.specification().filter(|name| convergence::is_eventual(name)) else {
            return Ok(());
        };

        let began = Instant::now();
        loop {
            for key in self.execution.keys.clone() {
                let read = |generator: &mut dyn Generator| generator.read(&key);
                self.retry(generator, "reads fail", read).await?;
            }

            let events = history(before, &lock(&self.recorder.steps));
            if convergence::missing(specification, &events) == 0 || began.elapsed() > checks.liveness_bound {
                return Ok(());
            }
            sleep((began.elapsed() / 4).max(WATCH_INTERVAL)).await;
        }
    }

    /// Performs operations until one succeeds.
    async fn retry(
        &mut self,
        generator: &mut dyn Generator,
        kind: &str,
        next: impl Fn(&mut dyn Generator) -> Op,
    ) -> Result<(), Symptom> {
        let began = Instant::now();
        loop {
            let op = next(generator);
            match self.perform(generator, &op).await {
                Ok(()) => return Ok(()),
                Err(error) if began.elapsed() >= self.patience => {
                    return Err(Symptom::timeout(kind, self.patience, &error));
                }
                Err(_) => sleep(began.elapsed() / 4).await,
            }
        }
    }

    /// Performs one operation, and returns the reason if it did not succeed.
    async fn perform(&mut self, generator: &mut dyn Generator, op: &Op) -> Result<(), String> {
        let connected = self.client.connect(self.patience).await;
        connected.map_err(|failure| format!("the client cannot connect: {failure:?}"))?;
        let worker = Worker {
            env: &self.executor.env,
            client: &mut self.client,
            recorder: &self.recorder,
            process: ProcessId(0),
            lane: ClientIndex { index: 0, count: 1 },
            settings: tribunal_workload::Settings {
                gap_mean: Duration::ZERO,
                operation_timeout: self.patience,
                connect_timeout: self.patience,
            },
            stop: &self.executor.shared.stop,
            kept: None,
        };
        perform_once(worker, generator, op).await;
        match lock(&self.recorder.steps)
            .last()
            .and_then(|step| step.completion.as_ref())
        {
            Some(Completion::Fail(cause) | Completion::Info(cause)) => Err(cause.text.clone()),
            _ => Ok(()),
        }
    }
}

/// Records the operations of the only client.
#[derive(Clone)]
struct StepRecorder {
    steps: Arc<Mutex<Vec<ClientStep>>>,
    control: Control,
    began: Instant,
}

impl tribunal_workload::Recorder for StepRecorder {
    fn invoked(&self, _: ProcessId, _: NodeId, function: &str, input: &Value) {
        let now_ns = nanos(self.began.elapsed());
        lock(&self.steps).push(ClientStep {
            function: function.to_owned(),
            input: input.clone(),
            completion: None,
            span: (self.control.recorded_bytes(), u64::MAX),
            times_ns: (now_ns, now_ns),
            is_read_back: false,
        });
    }

    fn completed(&self, _: ProcessId, completion: &Completion) {
        if let Some(step) = lock(&self.steps).last_mut() {
            (step.span.1, step.times_ns.1) = (self.control.recorded_bytes(), nanos(self.began.elapsed()));
            step.completion = Some(completion.clone());
        }
    }

    /// Processes are numbered when a history is assembled.
    fn new_process(&self) -> ProcessId {
        ProcessId(0)
    }
}
