//! Tests the followers of a system whose clients talk only to the leader.
//!
//! A follower that can no longer replicate goes unnoticed as long as the other nodes form a majority. With the largest
//! possible minority paused, a write needs every node that still runs. The leader is always among the paused nodes, or
//! a store that does not replicate at all would pass.

use tribunal_env::{AsyncRuntime as _, Env};
use tribunal_history::{Fault, FaultKind, NodeId, Select};
use tribunal_nemesis::{Effect, FaultError, Target as _};
use tribunal_workload::{Client as _, Recorder as _};
use tribunal_world::World;

use super::{CATCH_UP_TIME, ClientState, POLL_INTERVAL, PhaseRunner};
use crate::checks::observations::FollowerProbeResult;
use crate::config::nemesis::trigger_set::may_target;

/// Number of checks for the effect of a pause.
const EFFECT_POLLS: u32 = 500;

impl<W: World> PhaseRunner<'_, W> {
    /// Names the followers in a run without a liveness phase.
    pub(super) fn untested_followers(&self) -> Option<FollowerProbeResult> {
        let mut followers = self.world.nodes();
        followers.retain(|node| !self.recorder.has_acknowledged_on(*node));
        let reason = "only the built-in workloads can test followers";
        (self.spec.system.routes_to_leader && !followers.is_empty())
            .then_some(FollowerProbeResult::Skipped { followers, reason })
    }

    /// Tests the nodes that served none of the routed `clients`. Returns `None` if there are none, or if the run was stopped.
    pub(super) async fn probe_followers(
        &self,
        clients: Vec<ClientState<W::Env, W::Client>>,
    ) -> Result<Option<FollowerProbeResult>, FaultError> {
        let nodes = self.world.nodes();
        let mut followers = nodes.clone();
        followers.retain(|node| clients.iter().all(|state| state.client.node() != *node));
        let Some(mut state) = clients.into_iter().next().filter(|_| !followers.is_empty()) else {
            return Ok(None);
        };
        if let Some(reason) = self.reason_to_skip_failover(&nodes) {
            return Ok(Some(FollowerProbeResult::Skipped { followers, reason }));
        }

        // The leader has served, so every round tests at least one more node.
        let mut untested = followers.clone();
        while !untested.is_empty() {
            <W::Env as Env>::Runtime::sleep(CATCH_UP_TIME).await;
            let (paused, running) = split_off_leader_minority(&nodes, state.client.node(), &untested);
            let has_served = self.serves_with_nodes_paused(&paused, &mut state).await?;
            if self.is_stopped() {
                return Ok(None);
            }
            if !has_served {
                return Ok(Some(FollowerProbeResult::Failed { paused, running }));
            }
            untested.retain(|node| !running.contains(node) && *node != state.client.node());
        }
        Ok(Some(FollowerProbeResult::Passed { followers }))
    }

    /// Returns the reason why this run must not force a failover, if there is one.
    fn reason_to_skip_failover(&self, nodes: &[NodeId]) -> Option<&'static str> {
        let nemesis = &self.spec.nemesis;
        let target = self.world.target();
        let pause = Fault::Pause { select: Select::All };
        let may_pause = target.abilities().contains(&FaultKind::Pause)
            && nodes.iter().all(|node| target.may_hit(&pause, *node))
            && may_target(self.spec, &pause, &Select::Leader { otherwise: NodeId(1) });

        if nodes.len() < 3 {
            Some("a failover needs three nodes")
        } else if !self.spec.system.promises_failover && self.spec.config.max_outage.is_none() {
            Some("to test them, set client.failover = true")
        } else if nemesis.kinds.is_empty() && nemesis.custom.is_empty() && nemesis.triggers.is_empty() {
            Some("a run without faults forces no failover")
        } else {
            (!may_pause).then_some("testing them needs a pause of the leader, which this run does not allow")
        }
    }

    /// Returns true if a write and a read succeed while these nodes are paused.
    async fn serves_with_nodes_paused(
        &self,
        paused: &[NodeId],
        state: &mut ClientState<W::Env, W::Client>,
    ) -> Result<bool, FaultError> {
        let mut target = self.world.target();
        let pause = Fault::Pause {
            select: Select::Nodes { nodes: paused.to_vec() },
        };
        let served = async {
            target.start(&pause, paused).await?;
            let mut polls = 0..EFFECT_POLLS;
            while let Effect::NotYet(reason) = target.effect(&pause, paused).await {
                polls.next().ok_or(FaultError(reason))?;
                <W::Env as Env>::Runtime::sleep(POLL_INTERVAL).await;
            }

            // An earlier operation of this client may still be open.
            state.process = state.recorder.new_process();
            let (worker, generator) = state.worker_and_generator();
            let progress = tribunal_workload::liveness(worker, generator, self.spec.failover_bound()).await;
            Ok(progress.read_after.is_some())
        };
        let served = served.await;
        target.stop(&pause, paused).await?;
        served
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
