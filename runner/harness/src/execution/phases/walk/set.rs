//! The set beside the registers of a walk. Unlike a write, an add shows if a store applies it twice.
//!
//! It has a history of its own, so that the main one still has a single specification.

use std::collections::BTreeSet;
use std::time::Duration;

use tribunal_history::{Event, NodeId};
use tribunal_workload::definition::{GeneratorContext, Protocol};
use tribunal_workload::{ClientIndex, RegisterSettings, Worker, Workload};
use tribunal_world::{TaskLost, World};

use super::keys::Key;
use super::pool::{ClientPool, Request, RequestKind};
use crate::checks::observations::Observations;
use crate::checks::retries;
use crate::config::spec::walk::OpenRequestLimits;
use crate::execution::phases::{PhaseRunner, RunWorker, join_tasks};
use crate::execution::recorder::Recorder;

/// The most adds of a run. Every read returns the whole set.
const ADDS_MAX: u32 = 20_000;

pub(super) struct SetClients<'a, W: World> {
    run: &'a PhaseRunner<'a, W>,
    pool: ClientPool<'a, W>,
    history: Recorder,
    adds: u32,
    /// The number of adds at which the set is worth another read.
    next_read: u32,
}

impl<'a, W: World> SetClients<'a, W> {
    pub(crate) fn new(run: &'a PhaseRunner<'a, W>) -> Self {
        let history = run.recorder.beside(run.set_client_numbers().end);
        let for_clients = history.clone();
        let new_client = Box::new(move |node, number| run.new_set_client(&for_clients, node, number));
        Self {
            pool: ClientPool::new(
                run,
                run.set_request_limits(),
                run.set_client_numbers().start,
                new_client,
            ),
            run,
            history,
            adds: 0,
            next_read: 1,
        }
    }

    /// Returns false if the add was not sent.
    pub(crate) fn add(&mut self, node: NodeId, timeout: Duration) -> bool {
        let request = Request::new(node, RequestKind::Write, Key::default());
        let is_sent = self.adds < ADDS_MAX && self.pool.send(request, timeout);
        self.adds += u32::from(is_sent);
        is_sent
    }

    /// The reads get rarer, so that together they return only a few times as much as the set has.
    pub(crate) fn read_if_grown(&mut self, node: NodeId) {
        let request = Request::new(node, RequestKind::Read, Key::default());
        if self.adds >= self.next_read && self.pool.send(request, self.run.spec.config.op_timeout()) {
            self.next_read = self.adds + self.adds / 8 + 1;
        }
    }

    /// Takes in the requests that have ended. With `--fail-fast`, a read that shows a violation ends the workload.
    pub(crate) fn take_finished(&mut self) {
        while let Some(finished) = self.pool.take_finished() {
            let has_read = finished.request.kind == RequestKind::Read && finished.counts.ok > 0;
            let is_violated = |events: Vec<Event>| retries::check(self.run.spec, &events).is_violation();
            if has_read && self.run.spec.config.fail_fast && self.history.events().is_ok_and(is_violated) {
                self.run
                    .progress
                    .notice("VIOLATED: the set beside the registers is not linearizable");
                self.run.end_workload();
            }
        }
    }

    pub(crate) fn has_open_requests(&self) -> bool {
        self.pool.has_open_requests()
    }

    pub(crate) fn lost_task(&self) -> Option<TaskLost> {
        self.pool.lost_task
    }

    pub(crate) fn into_history(self) -> Recorder {
        self.history
    }
}

impl<W: World> PhaseRunner<'_, W> {
    /// Reads the set through each node that has recovered, and returns its whole history.
    pub(in crate::execution::phases) async fn finish_set(
        &self,
        history: Recorder,
        seen: &mut Observations,
    ) -> Vec<Event> {
        let recovered = seen.progress.iter().flatten().filter(|node| node.read_after.is_some());
        let nodes = recovered.map(|node| node.node).filter(|_| !self.is_stopped());
        let mut clients = Vec::from_iter(
            (self.set_client_numbers().zip(nodes)).map(|(number, node)| self.new_set_client(&history, node, number)),
        );
        self.start_clients(&mut clients).await;

        // The registers decide whether a node serves, so a set that cannot be read is not worth a long wait.
        let bound = self.spec.config.op_timeout() * 2;
        let tasks = clients.into_iter().map(|mut worker| {
            worker.retire_process();
            self.world.spawn(worker.lane.index, async move {
                let keys = BTreeSet::from_iter(worker.generator.keys());
                tribunal_workload::final_reads(&mut worker, &keys, bound).await;
            })
        });
        join_tasks(tasks.collect(), seen).await;

        history.events().unwrap_or_else(|error| {
            seen.harness_errors
                .push(format!("cannot read the history of the set: {error}"));
            Vec::new()
        })
    }

    fn set_request_limits(&self) -> OpenRequestLimits {
        OpenRequestLimits {
            reads: 1,
            writes: self.spec.walk_request_limits().writes / 2,
            burst: 0,
        }
    }

    /// These follow the numbers of the clients that compare the members.
    fn set_client_numbers(&self) -> std::ops::Range<u32> {
        let first = self.spec.total_clients() + self.spec.nodes_max();
        first..first + self.spec.nodes_max() * self.set_request_limits().total()
    }

    fn new_set_client(&self, history: &Recorder, node: NodeId, number: u32) -> RunWorker<W> {
        let lane = ClientIndex {
            index: number,
            count: self.set_client_numbers().end,
        };
        let mut context = GeneratorContext::new(Protocol::Messages, lane, RegisterSettings::default());
        context.functions = self.spec.system.functions.get(retries::WORKLOAD).cloned();

        let (env, client) = self.world.client_for(retries::WORKLOAD, number, node);
        Worker {
            env,
            client,
            recorder: history.of_client(number),
            process: Some(tribunal_history::ProcessId(number)),
            lane,
            settings: self.client_settings(),
            stop: self.stop.clone(),
            kept: None,
            generator: tribunal_workload::definition::Workload::generator(&Workload::Set, &context),
        }
    }
}
