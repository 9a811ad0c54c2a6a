//! Tests that the followers can take over. Otherwise, the leader may serve every request, by whichever route.
//!
//! A follower that can no longer replicate goes unnoticed as long as the other nodes form a majority. With the largest
//! possible minority paused, a write needs every node that still runs. The leader is always among the paused nodes, or
//! a store that does not replicate at all would pass.

use std::collections::BTreeSet;

use tribunal_history::{FaultKind, NodeId, Select};
use tribunal_nemesis::walk::WalkResult;
use tribunal_nemesis::{FaultError, PlacedFault, Target as _};
use tribunal_workload::Client as _;
use tribunal_world::World;

use super::{CATCH_UP_TIME, PhaseRunner, RunNemesis, RunWorker};
use crate::checks::observations::{FollowerProbeResult, Observations};
use crate::config::nemesis::trigger_set::PAUSE;
use crate::execution::inspection::Expectation;
use crate::support::nanos;

impl<W: World> PhaseRunner<'_, W> {
    /// Names the followers in a run without a liveness phase.
    pub(super) fn untested_followers(&self) -> Option<FollowerProbeResult> {
        let mut followers = self.world.nodes();
        followers.retain(|node| !self.recorder.has_acknowledged_on(*node));
        let reason = "only the built-in workloads can test followers";
        (self.spec.system.routes_to_leader() && !followers.is_empty())
            .then_some(FollowerProbeResult::Skipped { followers, reason })
    }

    /// Returns the majority that did not serve during a walk. If that was the whole cluster, a failed recovery says it better.
    pub(super) fn failed_failover(&self, walk: &WalkResult, seen: &Observations) -> Option<FollowerProbeResult> {
        let (cut_off, began) = walk.outage.clone()?;
        let mut connected = self.world.nodes();
        connected.retain(|node| !cut_off.contains(node));
        let began_ns = nanos(began.saturating_sub(self.recorder.start_time()));
        let has_recovered = !seen.has_unrecovered_node() && walk.unrecovered.is_none();
        (!cut_off.is_empty() || has_recovered).then_some(FollowerProbeResult::FailedUnderFault {
            cut_off,
            connected,
            span_ns: began_ns..began_ns + nanos(self.spec.failover_bound()),
        })
    }

    /// `clients` have each been served, and the cluster has already done without the `dispensable` nodes. Returns `None` if
    /// there is nothing to test, or if the run was stopped.
    pub(super) async fn probe_followers(
        &self,
        clients: Vec<RunWorker<W>>,
        dispensable: &BTreeSet<NodeId>,
        seen: &mut Observations,
    ) -> Option<FollowerProbeResult> {
        let nodes = self.world.nodes();
        let system = &self.spec.system;
        let is_served_by_all = nodes
            .iter()
            .all(|node| clients.iter().any(|worker| worker.serving_node() == *node));
        let probe = async |nemesis: &mut _| {
            if !is_served_by_all && system.routes_to_leader() {
                self.pause_leader(nemesis, clients).await
            } else if system.promises_failover() && nodes.len() > 1 {
                self.pause_each_node(nemesis, clients, dispensable).await
            } else {
                Ok(None)
            }
        };
        self.with_nemesis("the test of the followers", self.world.target(), seen, probe)
            .await?
    }

    /// Any node may be the one to which the others forward, so the cluster must do without each.
    async fn pause_each_node(
        &self,
        nemesis: &mut RunNemesis<W>,
        mut clients: Vec<RunWorker<W>>,
        dispensable: &BTreeSet<NodeId>,
    ) -> Result<Option<FollowerProbeResult>, FaultError> {
        let nodes = self.world.nodes();
        let untested = Vec::from_iter(nodes.iter().copied().filter(|node| !dispensable.contains(node)));
        if let Some(reason) = self.reason_to_skip_failover(&nodes).filter(|_| !untested.is_empty()) {
            return Ok(Some(FollowerProbeResult::NoFailover { reason }));
        }

        for paused in untested.chunks(((nodes.len() - 1) / 2).max(1)) {
            let running = Vec::from_iter(nodes.iter().copied().filter(|node| !paused.contains(node)));
            let index = clients
                .iter()
                .position(|worker| running.contains(&worker.client.node()));
            let Some(worker) = clients.get_mut(index.unwrap_or(0)) else {
                return Ok(None);
            };
            if let Some(failure) = self.try_with_nodes_paused(nemesis, paused, &running, worker).await? {
                return Ok((!self.is_stopped()).then_some(failure));
            }
        }
        Ok(Some(FollowerProbeResult::Passed { followers: nodes }))
    }

    /// Tests the nodes that served none of the `clients`.
    async fn pause_leader(
        &self,
        nemesis: &mut RunNemesis<W>,
        clients: Vec<RunWorker<W>>,
    ) -> Result<Option<FollowerProbeResult>, FaultError> {
        let nodes = self.world.nodes();
        let mut followers = nodes.clone();
        followers.retain(|node| clients.iter().all(|worker| worker.serving_node() != *node));
        let Some(mut worker) = clients.into_iter().next().filter(|_| !followers.is_empty()) else {
            return Ok(None);
        };
        if let Some(reason) = self.reason_to_skip_failover(&nodes) {
            return Ok(Some(FollowerProbeResult::Skipped { followers, reason }));
        }

        // The leader has served, so every round tests at least one more node.
        let mut untested = followers.clone();
        while !untested.is_empty() {
            self.watch().pause(CATCH_UP_TIME).await;
            let (paused, running) = split_off_leader_minority(&nodes, worker.serving_node(), &untested);
            let failure = self
                .try_with_nodes_paused(nemesis, &paused, &running, &mut worker)
                .await?;
            if self.is_stopped() {
                return Ok(None);
            }
            if failure.is_some() {
                return Ok(failure);
            }
            untested.retain(|node| !running.contains(node) && *node != worker.serving_node());
        }
        Ok(Some(FollowerProbeResult::Passed { followers }))
    }

    /// Returns the reason why this run must not force a failover, if there is one.
    fn reason_to_skip_failover(&self, nodes: &[NodeId]) -> Option<&'static str> {
        let nemesis = &self.spec.nemesis;
        let target = self.world.target();
        let may_pause = target.abilities().contains(&FaultKind::Pause)
            && nodes.iter().all(|node| target.may_hit(&PAUSE, *node))
            && self.spec.may_target(&PAUSE, &Select::Leader { otherwise: NodeId(1) });

        if nodes.len() < 3 {
            Some("a failover needs three nodes")
        } else if !self.spec.system.promises_failover() && self.spec.config.max_outage.is_none() {
            Some("to test them, set client.failover = true")
        } else if nemesis.kinds.is_empty() && nemesis.custom.is_empty() && nemesis.triggers.is_empty() {
            Some("a run without faults forces no failover")
        } else {
            (!may_pause).then_some("testing them needs a pause of the leader, which this run does not allow")
        }
    }

    /// Returns a failure unless a write and a read succeed while these nodes are paused.
    async fn try_with_nodes_paused(
        &self,
        nemesis: &mut RunNemesis<W>,
        paused: &[NodeId],
        running: &[NodeId],
        worker: &mut RunWorker<W>,
    ) -> Result<Option<FollowerProbeResult>, FaultError> {
        let pause = nemesis
            .inject(PlacedFault::on(PAUSE, paused).in_probe(), &self.watch())
            .await?;

        let _expected = self.inspector.expect(Expectation::End, self.recorder);
        let began_ns = nanos(self.recorder.elapsed());
        let progress = tribunal_workload::liveness(worker, self.spec.failover_bound()).await;
        let span_ns = began_ns..nanos(self.recorder.elapsed());

        nemesis.undo(&pause).await?;
        Ok(progress.read_after.is_none().then(|| FollowerProbeResult::Failed {
            paused: paused.to_vec(),
            running: running.to_vec(),
            span_ns,
        }))
    }
}

/// Returns a largest minority that has the leader and as few `untested` nodes as possible, and the other nodes.
fn split_off_leader_minority(nodes: &[NodeId], leader: NodeId, untested: &[NodeId]) -> (Vec<NodeId>, Vec<NodeId>) {
    let mut paused = nodes.to_vec();
    paused.sort_by_key(|node| (*node != leader, untested.contains(node)));
    let running = paused.split_off((nodes.len() - 1) / 2);
    (paused, running)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_probe_rounds_cover_all_followers_of_five_nodes() {
        let [n1, n2, n3, n4, n5] = [1, 2, 3, 4, 5].map(NodeId);
        let nodes = [n1, n2, n3, n4, n5];
        assert_eq!(
            split_off_leader_minority(&nodes, n2, &[n1, n3, n4, n5]),
            (vec![n2, n1], vec![n3, n4, n5])
        );
        assert_eq!(
            split_off_leader_minority(&nodes, n5, &[n1]),
            (vec![n5, n2], vec![n3, n4, n1])
        );
        assert_eq!(
            split_off_leader_minority(&nodes[..4], n1, &[n2, n3, n4]),
            (vec![n1], vec![n2, n3, n4])
        );
    }
}
