//! Performs the probes of the quorum, which run after the faults have ended.
//!
//! Each probe lets the cluster come to rest, disables some voters, and at once sends writes. `plan` chooses the probes,
//! `faults` disables the voters, and `writers` sends the writes at the times in `window`.

mod faults;
mod plan;
mod recall;
#[cfg(test)]
mod tests;
mod window;
mod writer;
mod writers;

use std::collections::BTreeSet;

use tribunal_history::NodeId;
use tribunal_world::World;

use self::faults::{ProbeFaults, ProbeTarget};
use self::plan::{Plan, ProbeOrder, ProbeRules, Purpose, Step};
use self::writers::Writers;
use super::PhaseRunner;
use crate::checks::observations::Observations;
use crate::checks::quorum::{Means, Obstacle, Probe, ProbeResponse, QuorumProbes};
use crate::config::capabilities::Leadership;
use crate::config::quorum::{QuorumExperiment, QuorumPromise, SILENCE_MIN};

impl<W: World> PhaseRunner<'_, W> {
    /// Adds to `keys` those that the final reads must cover.
    pub(super) async fn probe_quorum(
        &self,
        keys: &mut BTreeSet<String>,
        seen: &mut Observations,
    ) -> Option<QuorumProbes> {
        let promise = self.spec.config.quorum?;
        let cluster = self.cluster?;
        if self.has_workload_ended() || seen.has_unrecovered_node() {
            return None;
        }

        self.progress.phase("quorum", "probing the quorum");
        let mut writers = Writers::start(self).await;
        let mut found = None;
        let probe = async |nemesis: &mut _| {
            let mut prober = Prober {
                run: self,
                voters: cluster.voters(),
                faults: ProbeFaults::new(self, cluster, nemesis),
                writers: &mut writers,
            };
            found = Some(prober.run(promise, without(&cluster.nodes(), &cluster.voters())).await);
            prober.faults.undone
        };
        let target = ProbeTarget::new(cluster, self.spec.cluster.can_hold_syncs);
        self.with_nemesis("a probe of the quorum", target, seen, probe).await;

        keys.append(&mut writers.late_keys);
        found
    }
}

struct Prober<'a, 'w, W: World> {
    run: &'a PhaseRunner<'a, W>,
    voters: Vec<NodeId>,
    faults: ProbeFaults<'a, W>,
    writers: &'a mut Writers<'w, W>,
}

impl<W: World> Prober<'_, '_, W> {
    async fn run(&mut self, promise: QuorumPromise, bystanders: Vec<NodeId>) -> QuorumProbes {
        let spec = self.run.spec;
        let rules = self.rules(promise);
        let has_few_voters = self.voters.len() < 2 && !bystanders.is_empty();
        let cluster = QuorumProbes {
            voters: self.voters.clone(),
            replicas: spec.system.replicas().unwrap_or(usize::MAX).min(self.voters.len()),
            bystanders,
            promises_failover: rules.failover_bound.is_some(),
            ..QuorumProbes::default()
        };

        let mut plan = Plan::new(rules, cluster);
        if spec.nemesis.kinds.iter().any(|kind| kind.group() == "membership") {
            plan.give_up(Obstacle::MembersChanged);
        } else if has_few_voters {
            plan.give_up(Obstacle::TooFewVoters);
        }

        loop {
            match plan.next() {
                Step::Rest => plan.rested(self.writers.come_to_rest().await),
                Step::Probe(purpose, order) => plan.probed(self.probe(purpose, order).await),
                Step::Failover(leader) => plan.failed_over(self.force_failover(leader).await),
                Step::Done => return plan.finish(),
            }
        }
    }

    fn rules(&self, promise: QuorumPromise) -> ProbeRules {
        let spec = self.run.spec;
        let is_elected = spec.system.leadership == Leadership::Elected;
        let (silence, measures) = match spec.config.quorum_experiment {
            Some(QuorumExperiment::Measure { silence }) => (silence, true),
            Some(QuorumExperiment::Confirm { silence }) => (silence, false),
            Some(QuorumExperiment::Recall) | None => (spec.config.op_timeout().max(SILENCE_MIN), false),
        };

        // After a walk, the leader already is one of many.
        let is_repeated = matches!(spec.config.quorum_experiment, Some(QuorumExperiment::Confirm { .. }));
        ProbeRules {
            promise,
            silence,
            kinds: self.writers.kinds(),
            measures,
            forces_failover: !spec.has_walk() && !is_repeated,
            failover_bound: (is_elected || spec.system.promises_failover()).then(|| spec.failover_bound()),
            has_one_leader: is_elected || !measures && spec.system.replicas().is_none(),
            can_pause: self.faults.allows_any(Means::Pause),
            can_cut: self.faults.allows_any(Means::Cut),
            can_hold_syncs: spec.cluster.can_hold_syncs,
        }
    }

    /// Pauses the leader until the others serve, and returns true if they do.
    async fn force_failover(&mut self, leader: NodeId) -> Result<bool, Obstacle> {
        self.announce(&format!("pausing {leader} until another node leads"));
        let able = without(&self.voters, &[leader]);
        let fault = self.faults.start(Means::Pause, &able, Some(leader)).await?;
        let has_served = self.writers.await_service_without(leader).await;
        self.faults.stop(&fault).await;
        Ok(has_served)
    }

    async fn probe(&mut self, purpose: Purpose, order: ProbeOrder) -> Result<Probe, Obstacle> {
        let means = order.means;
        let leader = self.writers.leader;
        let is_control = purpose == Purpose::Control;
        let unasked = match means == Means::Pause || means == Means::Cut && is_control {
            true => without(&self.voters, &order.able),
            false => Vec::new(),
        };

        let prepared = self.writers.prepare(&order, &unasked).await;
        let window = prepared.window;
        let fault = self.faults.start(means, &order.able, leader).await?;
        let faults = &mut self.faults;
        let written = self.writers.write_during_fault(prepared, async |is_acknowledged| {
            let disks = match is_acknowledged && !is_control {
                true => faults.verify(&fault).await,
                false => Ok([].into()),
            };
            faults.stop(&fault).await;
            disks
        });
        let (mut response, disks) = written.await;

        let mut able = order.able;
        if let ProbeResponse::Acknowledged(acknowledgment) = &mut response {
            acknowledgment.disks = disks?;
            let node = acknowledgment.node;
            if means == Means::Cut && !is_control && self.voters.contains(&node) && !able.contains(&node) {
                able = vec![node];
            }
        }

        let probe = Probe {
            means,
            able,
            leader,
            kinds: order.kinds,
            delay: order.delay,
            window,
            response,
        };
        // The brief probes are too many for a line each.
        let is_violation = !is_control && matches!(probe.response, ProbeResponse::Acknowledged(_));
        if !order.silence.is_zero() || is_violation {
            self.announce(&probe.to_record(self.voters.len(), false).describe());
        }
        Ok(probe)
    }

    /// Shows the progress of `tribunal quorum`. The probes are only a small part of a run.
    fn announce(&self, line: &str) {
        if self.run.spec.config.quorum_experiment.is_some() {
            self.run.progress.notice(&format!("  {line}"));
        }
    }
}

fn without(nodes: &[NodeId], removed: &[NodeId]) -> Vec<NodeId> {
    nodes.iter().copied().filter(|node| !removed.contains(node)).collect()
}
