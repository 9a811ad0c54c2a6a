//! Restarts all nodes at the end of a run, because some bugs leave memory right and the disk wrong.
//!
//! A restart can also repair what was wrong in memory, so the keys are read and the replicas are compared on both sides of
//! it. Only the later reads are marked as final: a store that allows stale reads may fall behind while it recovers. The
//! earlier ones take only a sample of the keys of a walk, to save time.

use std::collections::BTreeSet;

use tribunal_env::{AsyncRuntime as _, Clock as _, Env};
use tribunal_history::{Fault, NemesisAction, Select};
use tribunal_nemesis::{Effect, FaultError, NemesisRecorder as _, Target as _};
use tribunal_workload::definition::ReadResult;
use tribunal_world::World;

use super::{CATCH_UP_TIME, POLL_INTERVAL, PhaseRunner, unless_stopped};
use crate::checks::coverage::FINAL_RESTART;
use crate::checks::observations::Observations;
use crate::config::nemesis::trigger_set::KILL;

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
        if let Err(error) = self.kill_and_restart().await {
            seen.harness_errors.push(format!("{FINAL_RESTART} failed: {error}"));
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
        let clock = self.world.env().clock();
        let deadline = clock.monotonic().saturating_add(self.spec.checks.liveness_bound);
        while !self.is_stopped() && clock.monotonic() < deadline && !self.has_leader().await {
            <W::Env as Env>::Runtime::sleep(POLL_INTERVAL).await;
        }
        unless_stopped(self.stop, <W::Env as Env>::Runtime::sleep(CATCH_UP_TIME)).await;
    }

    async fn kill_and_restart(&self) -> Result<(), FaultError> {
        let mut target = self.world.target();
        let mut nodes = target.nodes();
        nodes.retain(|node| target.may_hit(&KILL, *node));
        let kill = Fault::Kill {
            select: Select::Nodes { nodes: nodes.clone() },
        };
        let step = self.recorder.next_unscheduled_step_number();
        let record = |action, detail: &str| self.recorder.nemesis(step, action, &kill, &nodes, detail);

        record(NemesisAction::Start, FINAL_RESTART);
        match target.start(&kill, &nodes).await {
            Ok(()) => match target.effect(&kill, &nodes).await {
                Effect::Proved(proof) => record(NemesisAction::Effective, &format!("{FINAL_RESTART}: {proof}")),
                Effect::NotYet(reason) => record(NemesisAction::NoEffect, &reason),
            },
            Err(FaultError(reason)) => record(NemesisAction::Error, &reason),
        }
        let restarted = target.stop(&kill, &nodes).await;
        record(NemesisAction::Stop, "");
        restarted
    }
}
