//! The wait for member changes, which a store completes at its own pace.

use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tribunal_env::Env;
use tribunal_history::fault::FaultRole;
use tribunal_history::{Fault, NodeId, Select};

use super::Driver;
use crate::exclude::{Exclusion, FaultContext};
use crate::handle::{PlacedFault, StartError};
use crate::target::{FaultError, OpenChange, Target};
use crate::wait::{Waited, Watch};

/// The time for which a store may refuse to remove its leader before that is deposed, and the wait for its successor.
const REFUSAL_PATIENCE: Duration = Duration::from_secs(3);

/// A member change that did not complete in time, although no other fault was active.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StalledChange {
    /// Its state at the end of the wait.
    pub change: OpenChange,
    /// The wait for its last step, on the clock of the environment.
    pub waited: Range<Duration>,
}

impl<E: Env, T: Target> Driver<'_, '_, E, T> {
    /// Undoes every fault, and leaves no member change in progress.
    pub(super) async fn heal(&mut self) -> Result<(), FaultError> {
        let healed = self.nemesis.heal().await;
        self.await_member_changes(&self.watch()).await;
        self.nemesis.target.give_up_changes();
        healed
    }

    /// Waits on a cluster without other faults. A change that stalls ends all faults, since the members are then unknown,
    /// and so is the meaning of a majority.
    pub(super) async fn await_member_changes(&mut self, watch: &Watch<'_, E>) {
        while self.stalled_change.is_none()
            && let Some(change) = self.nemesis.target.open_change()
            && self.await_step(&change, watch).await
        {}
    }

    /// Returns true if the change gets past its step. Each step has the whole bound, so that a refusal is not charged
    /// with the time that earlier steps and changes took.
    async fn await_step(&mut self, first: &OpenChange, watch: &Watch<'_, E>) -> bool {
        let began = self.now();
        let end = began + self.nemesis.target.settles_within();
        loop {
            let target = &self.nemesis.target;
            let unmoved = || target.open_change().filter(|change| change.is_at_step_of(first));
            let look = async || unmoved().map_or(Ok(()), Err);
            let bound = end.saturating_sub(self.now()).min(REFUSAL_PATIENCE);
            let mut change = match watch.retry(bound, look).await {
                Waited::Missed(change) => change,
                waited => return waited.is_met(),
            };

            // Some stores refuse to remove their leader, and expect the operator to replace it first.
            let is_leader = self.leader_if(change.is_refused).await == Some(change.node);
            if self.now() >= end {
                change.is_refused &= !is_leader;
                let waited = began..self.now();
                self.stalled_change = Some(StalledChange { change, waited });
                self.stop.store(true, Ordering::SeqCst);
                return false;
            }
            if is_leader {
                self.depose(change.node, watch).await;
            }
        }
    }

    /// Hands the leadership over to another node, or else pauses the leader until another one leads.
    async fn depose(&mut self, leader: NodeId, watch: &Watch<'_, E>) {
        let target = &self.nemesis.target;
        let members = target.nodes();
        let select = |node| Select::Nodes { nodes: vec![node] };
        let followers = members.iter().copied().filter(|node| *node != leader);
        let handovers = followers.map(|node| (Fault::TransferLeader { select: select(node) }, node));
        let mut faults = handovers.chain([(Fault::Pause { select: select(leader) }, leader)]);

        let exclusions = target.exclusions(false);
        let allowed = faults.find(|(fault, node)| {
            let forbids =
                |one: &Exclusion| one.forbids(fault, &[*node], FaultContext::new(&members, Some(leader), &[]));
            target.abilities().contains(&fault.kind())
                && target.may_hit(fault, *node)
                && !exclusions.iter().any(forbids)
        });
        let Some((fault, node)) = allowed else { return };

        self.inner_steps += 1;
        let placed = PlacedFault::new(fault, vec![node]).in_step(FaultRole::WalkMove.step(self.inner_steps));
        let handle = match self.nemesis.start(placed).await {
            Ok(handle) => {
                // The caller's wait goes on in any case, and the history has the result.
                let has_moved = async || self.leader_if(true).await.filter(|now| *now != leader).ok_or(());
                let _ = watch.retry(REFUSAL_PATIENCE, has_moved).await;
                self.nemesis.look_for_proof(&handle).await;
                handle
            }
            Err(StartError { handle, .. }) => handle,
        };
        let _ = self.nemesis.undo(&handle).await;
    }
}
