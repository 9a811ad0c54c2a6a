//! Lets the runner see how one operation has ended, where the workload's drivers return only whether it succeeded.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tribunal_env::Env;
use tribunal_history::{NodeId, ProcessId, Seq, Value};
use tribunal_workload::drive::connect_and_perform;
use tribunal_workload::{Client, Completion, Op, Settings, Worker};

use super::ClientState;
use crate::execution::recorder::Recorder;

/// Records one operation, and keeps the number of its invocation and its completion.
#[derive(Clone)]
struct OperationTap {
    recorder: Recorder,
    client: u32,
    invoked: Arc<OnceLock<Option<Seq>>>,
    completion: Arc<OnceLock<Completion>>,
}

impl<E: Env, C: Client> ClientState<E, C> {
    /// Tries once to connect, and performs an operation. Returns the number of its invocation and its completion, or `None` if
    /// nothing was sent. All clients that share this one's number must run in one task.
    pub(super) async fn perform_tapped(&mut self, op: &Op, timeout: Duration) -> Option<(Seq, Completion)> {
        let tap = OperationTap {
            recorder: self.recorder.clone(),
            client: self.lane.index,
            invoked: Arc::default(),
            completion: Arc::default(),
        };
        let worker = Worker {
            env: &self.env,
            client: &mut self.client,
            recorder: &tap,
            process: self.process,
            lane: self.lane,
            settings: Settings {
                operation_timeout: timeout,
                ..self.settings
            },
            stop: &self.stop,
            kept: None,
        };
        connect_and_perform(worker, &mut *self.generator, op).await;
        (*tap.invoked.get()?).zip(tap.completion.get().cloned())
    }
}

impl tribunal_workload::Recorder for OperationTap {
    fn invoked(&self, process: ProcessId, node: NodeId, function: &str, input: &Value) {
        self.recorder.invoked(process, node, function, input);
        self.invoked.get_or_init(|| self.recorder.last_invocation(self.client));
    }

    fn completed(&self, process: ProcessId, completion: &Completion) {
        self.recorder.completed(process, completion);
        self.completion.get_or_init(|| completion.clone());
    }

    fn new_process(&self) -> ProcessId {
        self.recorder.new_process()
    }
}
