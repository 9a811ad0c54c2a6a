//! Restarts all nodes at the end of a run, because some bugs leave memory right and the disk wrong.
//!
//! A restart can also repair what was wrong in memory, so the keys are read and the replicas are compared on both sides of
//! it. Only the later reads are marked as final: a store that allows stale reads may fall behind while it recovers. The
//! earlier ones take only a sample of the keys of a walk, to save time.

use std::collections::BTreeSet;
use std::time::Duration;

use tribunal_nemesis::{FaultError, PlacedFault, Target as _};
use tribunal_workload::definition::ReadResult;
use tribunal_world::World;

use super::{CATCH_UP_TIME, PhaseRunner, RunNemesis};
use crate::checks::coverage::FINAL_RESTART;
use crate::checks::observations::Observations;
use crate::config::nemesis::trigger_set::KILL;

/// The time for the killed processes to be gone. The restart does not depend on that proof.
const PROOF_WITHIN: Duration = Duration::from_secs(2);

impl<W: World> PhaseRunner<'_, W> {
    /// Reads and compares, restarts the nodes, and waits until they serve. A cluster that has already failed is left as it
    /// is, so that the restart does not get the blame. Returns true if the nodes were restarted.
    pub(super) async fn final_restart(&self, keys: &BTreeSet<String>, seen: &mut Observations) -> bool {
        if seen.has_unrecovered_node() {
            return false;
        }

        // Reading empties a queue, and the final requests of a user's workload may have effects too.
        let profile = self.spec.clients.workload.profile();
        let can_read_twice = profile.is_built_in && profile.reads != ReadResult::Dequeued;
        let keys = if can_read_twice { keys } else { &BTreeSet::new() };
        self.read_on_each_node(keys.clone(), false, seen).await;
        self.compare_replicas(seen).await;
        if self.has_workload_ended() || seen.have_replicas_diverged() {
            return false;
        }

        self.progress.phase("restart", "killing and restarting all nodes");
        let names_leader = self.cluster.is_some() && self.has_leader().await;
        let kill = async |nemesis: &mut _| self.kill_all(nemesis).await;
        if self
            .with_nemesis(FINAL_RESTART, self.world.target(), seen, kill)
            .await
            .is_none()
        {
            return false;
        }
        let reads = self
            .read_on_each_node(keys.iter().take(1).cloned().collect(), false, seen)
            .await;
        for (progress, reads) in seen.progress.iter_mut().flatten().zip(reads) {
            if !reads.unread.is_empty() && !self.is_stopped() {
                progress.read_after = None;
            }
        }

        // A store that serves reads without a leader may not have replayed its log yet. This round shows its stale
        // reads, and the wait keeps the final reads from counting those writes as lost.
        if names_leader && !keys.is_empty() && !seen.has_unrecovered_node() && !self.has_leader().await {
            self.read_on_each_node(keys.clone(), false, seen).await;
            self.await_replay().await;
        }
        true
    }

    async fn has_leader(&self) -> bool {
        self.world.target().leader().await.is_some()
    }

    async fn await_replay(&self) {
        let watch = self.watch();
        let find_leader = async || self.world.target().leader().await.ok_or(());

        // If none is elected, the final reads show what that costs.
        let _ = watch.retry(self.spec.checks.liveness_bound, find_leader).await;
        watch.pause(CATCH_UP_TIME).await;
    }

    /// The history shows a kill that fails or has no proof. The nodes are restarted in any case.
    async fn kill_all(&self, nemesis: &mut RunNemesis<W>) -> Result<(), FaultError> {
        let mut nodes = nemesis.target.nodes();
        nodes.retain(|node| nemesis.target.may_hit(&KILL, *node));
        if let Ok(kill) = nemesis
            .start(PlacedFault::on(KILL, &nodes).because(FINAL_RESTART))
            .await
        {
            let _ = nemesis.prove(&kill, &self.watch(), PROOF_WITHIN).await;
        }
        Ok(())
    }
}
