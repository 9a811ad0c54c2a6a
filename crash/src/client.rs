//! A client of a crash test, which performs one operation at a time and records it.

use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use rand_chacha::ChaCha8Rng;
use tokio::time::sleep;
use tribunal_history::{NodeId, ProcessId, Seq, Value};
use tribunal_workload::{
    Client as _, ClientIndex, Completion, FunctionRoles, Generator, NodeProgress, Op, RegisterSettings, Worker,
};
use tribunal_world_process::ToolEnv;
use tribunal_world_process::disk::monotonic_ns;

use super::execute::ClusterSession;
use super::execution_record::DEPTH_MAX;
use super::history::ClientOperation;
use super::symptom::Symptom;
use super::symptom::SymptomKind;
use super::symptom::{READS_FAIL, READS_NEVER_END, WRITES_FAIL};
use tribunal_harness::config::BoxClient;
use tribunal_harness::config::spec::RunSpec;
use tribunal_harness::support::threads::lock;

/// Returns the number of generators that may write to one history. Each has its own values.
pub(super) fn generator_count(spec: &RunSpec) -> u32 {
    spec.clients.count + (DEPTH_MAX - 1) * u32::from(spec.cluster.nodes)
}

type CrashWorker = Worker<ToolEnv, BoxClient, StepRecorder>;

pub(super) struct CrashClient<'a> {
    session: &'a ClusterSession<'a>,
    pub worker: CrashWorker,
}

impl<'a> CrashClient<'a> {
    /// Creates client `number` of the workload.
    pub(crate) fn for_workload(session: &'a ClusterSession<'a>, number: u32, node: NodeId) -> Self {
        Self::new(session, number, number, node)
    }

    /// Creates the client of a node for a recovery that follows `depth` earlier runs.
    pub(crate) fn for_recovery(session: &'a ClusterSession<'a>, depth: u32, node: NodeId) -> Self {
        let spec = &session.executor.spec;
        let index = spec.clients.count + (depth - 1) * u32::from(spec.cluster.nodes) + u32::from(node.0 - 1);

        // On a single node, it continues the first client's session. A restarted replica may lag behind that session.
        let number = if spec.cluster.nodes == 1 { 0 } else { index };
        Self::new(session, number, index, node)
    }

    fn new(session: &'a ClusterSession<'a>, number: u32, index: u32, node: NodeId) -> Self {
        let executor = session.executor;
        let spec = &executor.spec;
        let settings = RegisterSettings {
            keys: NonZeroU32::new(spec.clients.keys).unwrap_or(NonZeroU32::MIN),
            mix: spec.operation_mix(index),
            value_bytes: spec.clients.value_bytes,
            ..RegisterSettings::default()
        };
        let count = generator_count(spec);
        let generator = spec.generator(settings, ClientIndex { index, count });
        let recorder = StepRecorder {
            steps: Arc::clone(&session.steps),
            client: number,
            roles: spec.clients.roles.clone(),
        };
        let connection = executor
            .kept_client
            .take()
            .unwrap_or_else(|| executor.connect(number, node));
        let worker = Worker {
            stop: Arc::clone(&executor.shared.stop),
            ..Worker::new(executor.env.clone(), connection, generator, recorder)
        };
        Self { session, worker }
    }

    /// Draws the workload's next operation, and notes its keys for the recoveries to read.
    pub(crate) fn next_operation(&mut self, rng: &mut ChaCha8Rng) -> Op {
        let op = self.worker.generator.next(rng);
        let keys = &mut self.session.execution.borrow_mut().keys;
        keys.extend(self.worker.generator.touched(&op));
        op
    }

    /// Writes to a key until that succeeds.
    pub(crate) async fn write(&mut self, key: &str) -> Result<(), Symptom> {
        self.retry(WRITES_FAIL, |generator| generator.write(key)).await
    }

    /// Like [`CrashClient::write`], but an indeterminate attempt does not retire the client's own process. Its reads before
    /// and after the write then count as those of one reader.
    pub(crate) async fn write_as_other_process(&mut self, key: &str) -> Result<(), Symptom> {
        let own = self.worker.recorder.client;
        let process = self.worker.process.take();
        self.worker.recorder.client += generator_count(&self.session.executor.spec);
        let written = self.write(key).await;
        self.worker.recorder.client = own;
        self.worker.process = process;
        written
    }

    /// Performs operations until one succeeds. `kind` is the symptom if none does.
    pub(crate) async fn retry(
        &mut self,
        kind: SymptomKind,
        next: impl Fn(&mut dyn Generator) -> Op,
    ) -> Result<(), Symptom> {
        let patience = self.session.patience;
        let began = Instant::now();
        loop {
            let op = next(&mut *self.worker.generator);
            match self.perform_within(&op, self.timeout().max(began.elapsed())).await {
                Ok(()) => return Ok(()),
                Err(error) if began.elapsed() >= patience => {
                    let node = self.worker.client.node();
                    let error = self.session.nodes.prefix_with_node_name(node, &error.to_string());
                    return Err(Symptom::timeout(kind, patience, &error).at(node));
                }
                Err(_) => sleep(began.elapsed() / 4).await,
            }
        }
    }

    /// Performs one operation, and returns the reason if it did not succeed.
    pub(crate) async fn perform(&mut self, op: &Op) -> Result<(), OperationError> {
        self.perform_within(op, self.timeout()).await
    }

    /// A cluster may drop a request during an election, while a single node answers sooner or later.
    fn timeout(&self) -> Duration {
        let spec = &self.session.executor.spec;
        match spec.cluster.nodes {
            1 => self.session.patience,
            _ => spec.config.op_timeout(),
        }
    }

    /// Performs the liveness check of a run through the client's node.
    pub(crate) async fn check_liveness(&mut self) -> NodeProgress {
        let bound = self.session.patience;

        // The start of a client process must not count against the node. The check itself retries after a failure.
        let _ = self.worker.client.connect(bound).await;

        tribunal_workload::liveness(self.patient_worker(), bound).await
    }

    /// Performs the final reads of a run through the client's node.
    pub(crate) async fn read_all(&mut self, keys: &BTreeSet<String>) -> Result<(), Symptom> {
        let mut keys = keys.clone();
        let Some(first) = keys.pop_first() else { return Ok(()) };

        // Most nodes recover within milliseconds, and the final reads wait much longer between two attempts.
        self.retry(READS_FAIL, |generator| generator.read(&first)).await?;
        keys.extend((!self.worker.generator.is_read_out(&first)).then_some(first));

        let session = self.session;
        let reads = tribunal_workload::final_reads(self.patient_worker(), &keys, session.patience).await;
        if reads.unread.is_empty() {
            return Ok(());
        }

        let (kind, reason) = match self.last_error() {
            Some(error) => (READS_FAIL, error),
            None => (
                READS_NEVER_END,
                "it still returns data, or accepts no connection".to_owned(),
            ),
        };
        let reason = session.nodes.prefix_with_node_name(reads.node, &reason);
        Err(Symptom::timeout(kind, session.patience, &reason).at(reads.node))
    }

    /// Returns the worker for requests that are repeated until they succeed. Recording disks are slow, so one of them may take a
    /// good part of the time.
    pub(crate) fn patient_worker(&mut self) -> &mut CrashWorker {
        self.worker_with_timeout(self.timeout().max(self.session.patience / 4))
    }

    fn worker_with_timeout(&mut self, timeout: Duration) -> &mut CrashWorker {
        self.worker.settings.operation_timeout = timeout;
        self.worker.settings.connect_timeout = timeout;
        &mut self.worker
    }

    async fn perform_within(&mut self, op: &Op, timeout: Duration) -> Result<(), OperationError> {
        let performed = self.worker_with_timeout(timeout).connect_and_perform(op).await;
        performed.map_err(OperationError::Connect)?;
        self.last_error()
            .map_or(Ok(()), |error| Err(OperationError::Unsuccessful(error)))
    }

    /// Returns the reason if the client's last operation did not succeed.
    fn last_error(&self) -> Option<String> {
        let steps = lock(&self.session.steps);
        let last = steps.iter().rfind(|step| step.client == self.worker.recorder.client)?;
        last.error().map(str::to_owned)
    }
}

/// The reason why an operation did not succeed.
#[derive(Debug, thiserror::Error)]
pub(super) enum OperationError {
    #[error("the client cannot connect: {0:?}")]
    Connect(tribunal_workload::Failure),
    #[error("{0}")]
    Unsuccessful(String),
}

/// Adds the operations of one client to those of all. A process ID is the number of a client.
#[derive(Clone)]
pub(super) struct StepRecorder {
    steps: Arc<Mutex<Vec<ClientOperation>>>,
    /// The client's identity in the history.
    client: u32,
    roles: FunctionRoles,
}

impl tribunal_workload::Recorder for StepRecorder {
    fn invoked(&self, client: ProcessId, node: NodeId, function: &str, input: &Value) -> Seq {
        let now_ns = monotonic_ns();
        let mut steps = lock(&self.steps);
        steps.push(ClientOperation {
            client: client.0,
            node,
            function: function.to_owned(),
            input: input.clone(),
            role: self.roles.of(function, input),
            completion: None,
            invoked_ns: now_ns,
            completed_ns: now_ns,
            binding_ns: u64::MAX,
            is_read_back: false,
            is_provisional: false,
        });
        Seq(steps.len() as u64 - 1)
    }

    fn completed(&self, client: ProcessId, completion: &Completion) {
        if let Some(step) = lock(&self.steps).iter_mut().rfind(|step| step.client == client.0) {
            step.completed_ns = monotonic_ns();
            step.binding_ns = step.completed_ns;
            step.completion = Some(completion.clone());
        }
    }

    /// Processes are numbered when a history is assembled.
    fn new_process(&self) -> ProcessId {
        ProcessId(self.client)
    }
}
