//! One client of the probes, which stays at its node and sends one request at a time.

use std::time::Duration;

use futures_util::future::join_all;
use itertools::Itertools as _;
use tribunal_history::{NodeId, Seq, Value};
use tribunal_workload::{Client as _, Completion, Op};
use tribunal_world::World;

use crate::execution::phases::{PhaseRunner, RunWorker};
use crate::support::waiting::unless_stopped;

/// The number of the first key, above those of a walk.
const FIRST_KEY: u64 = 900_000;

pub(super) struct Writer<'a, W: World> {
    run: &'a PhaseRunner<'a, W>,
    pub worker: RunWorker<W>,
    next_key: u64,
}

/// An operation that was sent.
pub(super) struct Attempt {
    pub op: Op,
    pub invoked: Seq,
    pub ending: Ending,
    pub took: Duration,
    pub served_by: NodeId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    Acknowledged,
    /// It certainly had no effect.
    Rejected,
    Indeterminate,
}

impl<'a, W: World> Writer<'a, W> {
    /// They have the numbers of the final reads, whose clients never use their values.
    pub(crate) async fn at_each_node(run: &'a PhaseRunner<'a, W>) -> Vec<Self> {
        let first = run.spec.clients.count + run.spec.nodes_max();
        let mut writers = (0..)
            .zip(run.world.nodes())
            .map(|(index, node)| Self::new(run, node, first + index, FIRST_KEY + u64::from(index)))
            .collect_vec();
        join_all(writers.iter_mut().map(Self::start)).await;
        writers
    }

    /// Returns another client of the same node. It has the same values, so it must send only operations that this one has made.
    pub(crate) fn companion(&self) -> Self {
        Self::new(self.run, self.node(), self.worker.lane.index, self.next_key)
    }

    fn new(run: &'a PhaseRunner<'a, W>, node: NodeId, number: u32, next_key: u64) -> Self {
        let worker = run.new_pinned_worker(node, number);
        Self { run, worker, next_key }
    }

    /// Waits until a client program runs.
    pub(crate) async fn start(&mut self) {
        self.run.start_clients(std::slice::from_mut(&mut self.worker)).await;
    }

    pub(crate) fn node(&self) -> NodeId {
        self.worker.client.node()
    }

    /// Makes a plain write, to a new key if the workload has registers and may add keys.
    pub(crate) fn plain_write(&mut self) -> Op {
        let spec = self.run.spec;
        let generator = &mut *self.worker.generator;
        let key = if !spec.clients.workload.profile().supports_pile_ups {
            generator.keys().swap_remove(0)
        } else if spec.clients.limits.binds_keys {
            let mut keys = generator.keys();
            keys.swap_remove(self.next_key as usize % keys.len())
        } else {
            format!("k{}", self.next_key)
        };
        self.next_key += u64::from(spec.nodes_max());
        generator.write(&key)
    }

    /// Sends a plain write.
    pub(crate) async fn write(&mut self, timeout: Duration) -> Option<Attempt> {
        let op = self.plain_write();
        self.send(op, timeout).await
    }

    /// Returns `None` if nothing could be sent, or if the run was stopped.
    pub(crate) async fn send(&mut self, op: Op, timeout: Duration) -> Option<Attempt> {
        let Self { run, worker, .. } = self;
        worker.settings.operation_timeout = timeout;

        // Its companions and the final reads have the same number.
        worker.retire_process();
        let performed = unless_stopped(run.stop, worker.connect_and_perform(&op)).await?.ok()?;

        // A compare that fails has written nothing, and neither has a delete that found nothing.
        let had_no_effect = |output: &Value| {
            ["swapped", "deleted"]
                .iter()
                .any(|field| output.get(field) == Some(&false.into()))
        };
        let ending = match performed.completion {
            Completion::Ok(reply) if !had_no_effect(&reply.output) => Ending::Acknowledged,
            Completion::Ok(_) | Completion::Fail(_) => Ending::Rejected,
            Completion::Info(_) => Ending::Indeterminate,
        };
        Some(Attempt {
            op,
            invoked: performed.invoked,
            ending,
            took: performed.took,
            served_by: performed.node,
        })
    }
}

impl Attempt {
    pub(crate) fn is_acknowledged(&self) -> bool {
        self.ending == Ending::Acknowledged
    }
}
