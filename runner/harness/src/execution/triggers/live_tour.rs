//! Performs the [tour](crate::execution::tour) in a live run, again and again until its time is over.
//!
//! The nemesis injects the faults, and the run's clients keep their usual rate. If the run also has stalls, they hit the
//! node that a step is about. The tour then abandons that step and sends the node a snapshot, which is the biggest change
//! that can overtake a stalled thread.
#![expect(clippy::disallowed_methods, reason = "a tour follows real processes in real time")]

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rand::seq::SliceRandom as _;
use tokio::time::sleep;
use tribunal_history::{Fault, FaultKind, NodeId};
use tribunal_nemesis::Effect;
use tribunal_nemesis::requests::{FaultRequests, RequestState, RequestedFault};

use super::record::TriggerCount;
use super::stalls::DiskStallInjector;
use crate::config::nemesis::trigger_set::KILL;
use crate::execution::bursts::LoadControl;
use crate::execution::recorder::Recorder;
use crate::execution::tour::{NoEffectReason, POLL_INTERVAL, ReplicaRoles, Tour, TourHost, TourStep};
use crate::support::waiting::watch;

/// Time after which a step goes on with fewer writes than it has asked for.
const WRITING_TIME_MAX: Duration = Duration::from_secs(3);

/// Number of writes that show that the store works. Fewer could be responses that were already on their way.
const WRITES_MIN: u64 = 10;

/// Time for a node that has returned to reconnect and catch up. Many stores do not show when it has.
const CATCH_UP_TIME: Duration = Duration::from_millis(1_500);

const SNAPSHOT_TO_RUNNING_NODE: TourStep = TourStep::Lag {
    is_long: true,
    is_partition: true,
};

pub(super) struct LiveTourHost<'a> {
    requests: &'a FaultRequests,
    recorder: &'a Recorder,
    load: &'a LoadControl,
    /// Longest wait for a write or a restart.
    patience: Duration,
    active: RefCell<Vec<Arc<RequestedFault>>>,
    stalls: Option<&'a DiskStallInjector>,
    /// The node that may stall in the current step, until it has.
    subject: Cell<Option<NodeId>>,
}

impl<'a> LiveTourHost<'a> {
    pub(crate) fn new(
        requests: &'a FaultRequests,
        recorder: &'a Recorder,
        load: &'a LoadControl,
        stalls: Option<&'a DiskStallInjector>,
        patience: Duration,
    ) -> Self {
        Self {
            requests,
            recorder,
            load,
            patience,
            active: RefCell::default(),
            stalls,
            subject: Cell::new(None),
        }
    }

    /// Performs steps until the future is dropped. `count` gets those with an effect as fired, and the others as skipped.
    pub(crate) async fn run(&self, mut tour: Tour<'_, Self>, count: &RefCell<TriggerCount>) {
        let mut steps = tour.steps();
        if self.stalls.is_some() {
            // Only these make a running node do rare work. Under load, its other threads would soon wait for the stalled one.
            steps.retain(|step| {
                matches!(
                    step,
                    &SNAPSHOT_TO_RUNNING_NODE
                        | TourStep::Maintenance {
                            is_under_load: false,
                            ..
                        }
                )
            });
        }
        let nemesis = &tour.spec.nemesis;
        let has_other_faults = !nemesis.kinds.is_empty() || nemesis.triggers.triggers.len() > 1;
        if has_other_faults && !tour.spec.checks.extensions.search.tolerates_member_changes {
            steps.retain(|step| *step != TourStep::MemberChange);
        }
        steps.shuffle(&mut tour.rng);

        for step in steps.iter().cycle() {
            self.await_recovery().await;
            let cast = tour.assign_roles().await;
            self.subject.set(tour.step_target_node(step, &cast));
            let stalled = tokio::select! {
                () = self.run_step(&mut tour, step, &cast, count) => None,
                node = self.await_stall() => Some(node),
            };
            self.subject.set(None);

            if let Some(node) = stalled {
                self.active.take().iter().for_each(|fault| self.requests.stop(fault));
                self.run_step(
                    &mut tour,
                    &SNAPSHOT_TO_RUNNING_NODE,
                    &cast.with_lagging_node(node),
                    count,
                )
                .await;
            }
            if let Some(stalls) = self.stalls {
                stalls.set_target_node(None);
            }
            if stalled.is_some() {
                sleep(CATCH_UP_TIME).await;
            }
        }
    }

    async fn run_step(
        &self,
        tour: &mut Tour<'_, Self>,
        step: &TourStep,
        cast: &ReplicaRoles,
        count: &RefCell<TriggerCount>,
    ) {
        let Ok(effect) = tour.perform_step(step, cast).await;
        match effect {
            Ok(()) => count.borrow_mut().fired += 1,
            Err(NoEffectReason(reason)) => {
                count.borrow_mut().skipped += 1;
                let harness = tribunal_world_process::Harness::current();
                harness.log(|| tracing::info!(step = step.name(), reason, "a step of the tour had no effect"));
            }
        }
        if !matches!(step, TourStep::Maintenance { .. }) {
            sleep(CATCH_UP_TIME).await;
        }
    }

    async fn await_stall(&self) -> NodeId {
        let Some(stalls) = self.stalls else {
            return std::future::pending().await;
        };
        loop {
            if let Some(node) = stalls.stalled_node() {
                return node;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Lets the subject stall from now on, unless nodes are away.
    fn arm_stalls(&self) {
        let is_whole = !self.active.borrow().iter().any(|one| is_kill_or_isolation(&one.fault));
        if let Some((stalls, subject)) = self.stalls.zip(self.subject.get()).filter(|_| is_whole) {
            stalls.set_target_node(Some(subject));
        }
    }

    async fn await_recovery(&self) {
        self.load.set_clients_paused(false);
        self.wait_until(|| !self.recorder.has_starting_node()).await;
        let Ok(_) = self.write(WRITES_MIN).await;
    }

    /// Waits for a condition, and returns false if the patience ends first. The tour is dropped when the run ends.
    async fn wait_until(&self, condition: impl Fn() -> bool) -> bool {
        watch(POLL_INTERVAL, || false)
            .until(self.patience, condition)
            .await
            .is_met()
    }

    fn find_active_fault(&self, fault: &Fault, nodes: &[NodeId]) -> Option<Arc<RequestedFault>> {
        let active = self.active.borrow();
        active
            .iter()
            .find(|one| one.fault == *fault && one.nodes == nodes)
            .cloned()
    }
}

fn is_kill_or_isolation(fault: &Fault) -> bool {
    matches!(fault.kind(), FaultKind::Kill | FaultKind::Isolate)
}

impl TourHost for LiveTourHost<'_> {
    type Abort = !;

    async fn kill(&self, nodes: &[NodeId]) -> Result<(), !> {
        if !nodes.is_empty() {
            // The history records a kill that fails. One that is skipped has found its node in another fault.
            let _ = self.start_fault(&KILL, nodes).await;
        }
        Ok(())
    }

    async fn restart(&self, nodes: &[NodeId]) -> Result<(), !> {
        self.stop_fault(&KILL, nodes).await
    }

    async fn start_fault(&self, fault: &Fault, nodes: &[NodeId]) -> Result<(), NoEffectReason> {
        if !is_kill_or_isolation(fault) {
            self.arm_stalls();
        }
        let requested = self.requests.start(fault.clone(), nodes.to_vec());
        self.active.borrow_mut().push(Arc::clone(&requested));
        self.wait_until(|| requested.state() != RequestState::Waiting).await;
        match requested.state() {
            RequestState::Ended(reason) => Err(NoEffectReason(reason)),
            _ => Ok(()),
        }
    }

    async fn effect(&self, fault: &Fault, nodes: &[NodeId]) -> Effect {
        match self.find_active_fault(fault, nodes).map(|requested| requested.state()) {
            Some(RequestState::Active(effect)) => effect,
            _ => Effect::NotYet("it is not in effect".to_owned()),
        }
    }

    async fn stop_fault(&self, fault: &Fault, nodes: &[NodeId]) -> Result<(), !> {
        if let Some(requested) = self.find_active_fault(fault, nodes) {
            self.active.borrow_mut().retain(|other| !Arc::ptr_eq(other, &requested));
            self.arm_stalls();
            self.requests.stop(&requested);
            self.wait_until(|| matches!(requested.state(), RequestState::Ended(_)))
                .await;
        }
        Ok(())
    }

    async fn write(&self, count: u64) -> Result<bool, !> {
        self.load.set_clients_paused(false);
        let before = self.recorder.acknowledged_writes();
        let written = || self.recorder.acknowledged_writes() - before;
        if !self.wait_until(|| written() >= WRITES_MIN).await {
            return Ok(false);
        }

        let began = Instant::now();
        self.wait_until(|| written() >= count || began.elapsed() > WRITING_TIME_MAX)
            .await;
        Ok(true)
    }

    async fn write_without_some(&self, count: u64) -> Result<bool, !> {
        self.write(count).await
    }

    fn start_writing(&self, _count: u64) {
        self.load.set_clients_paused(false);
    }

    async fn rest(&self) {
        self.load.set_clients_paused(true);
    }
}
