//! Chooses the probes of the quorum, which run after the faults have ended.
//!
//! Each probe lets the cluster come to rest, disables some voters, and at once sends fresh writes. A *control* leaves a
//! majority able. The others leave one node less: with the leader, which shows a follower that is counted too early, and
//! without it, which shows a leader that counts itself too early.

mod faults;
mod recall;
mod writers;

use std::time::Duration;

use tribunal_history::NodeId;
use tribunal_world::World;

use self::faults::ProbeFaults;
use self::writers::{WriteKind, Writers};
use super::PhaseRunner;
use crate::checks::observations::Observations;
use crate::checks::quorum::{Means, Obstacle, Probe, ProbeResponse, QuorumProbes};
use crate::config::capabilities::Leadership;
use crate::config::quorum::{QuorumExperiment, QuorumPromise};

/// The number of times that a probe is tried until it gives a witness.
const ATTEMPTS: u32 = 3;

impl<W: World> PhaseRunner<'_, W> {
    pub(super) async fn probe_quorum(&self, seen: &mut Observations) -> Option<QuorumProbes> {
        let promise = self.spec.config.quorum?;
        let cluster = self.cluster?;
        if self.has_workload_ended() || seen.has_unrecovered_node() {
            return None;
        }

        self.progress.notice("probing the quorum");
        let voters = cluster.voters();
        let mut prober = Prober {
            run: self,
            promise,
            faults: ProbeFaults::new(self, cluster),
            writers: Writers::start(self).await,
            has_failed_over: false,
            found: QuorumProbes {
                bystanders: without(&cluster.nodes(), &voters),
                replicas: self.spec.system.replicas.unwrap_or(usize::MAX).min(voters.len()),
                voters,
                ..QuorumProbes::default()
            },
        };
        if let Err(obstacle) = prober.run().await {
            prober
                .found
                .obstacles
                .entry(QuorumPromise::Replicated)
                .or_insert(obstacle);
        }

        let errors = prober.faults.errors.iter();
        seen.harness_errors
            .extend(errors.map(|error| format!("a probe of the quorum could not be undone: {error}")));
        Some(prober.found)
    }
}

struct Prober<'a, W: World> {
    run: &'a PhaseRunner<'a, W>,
    promise: QuorumPromise,
    faults: ProbeFaults<'a, W>,
    writers: Writers<'a, W>,
    has_failed_over: bool,
    found: QuorumProbes,
}

impl<W: World> Prober<'_, W> {
    async fn run(&mut self) -> Result<(), Obstacle> {
        let spec = self.run.spec;
        if spec.nemesis.kinds.iter().any(|kind| kind.group() == "membership") {
            return Err(Obstacle::MembersChanged);
        }
        if self.found.voters.len() < 2 && !self.found.bystanders.is_empty() {
            return Err(Obstacle::TooFewVoters);
        }

        self.writers.come_to_rest().await?;
        self.found.has_served = true;
        self.probe_promises().await;

        // After a walk, the leader already is one of many.
        if !spec.has_walk() && self.found.violation(self.promise).is_none() && self.force_failover().await? {
            self.has_failed_over = true;
            self.probe_promises().await;
        }
        self.writers.come_to_rest().await
    }

    async fn probe_promises(&mut self) {
        for promise in QuorumPromise::ALL {
            let is_open = promise <= self.promise && self.found.violation(self.promise).is_none();
            let is_measured = self.silence().is_some() && !self.has_failed_over;
            if (is_open || is_measured)
                && !self.found.obstacles.contains_key(&promise)
                && let Err(obstacle) = self.probe_promise(promise).await
            {
                self.found.obstacles.insert(promise, obstacle);
            }
        }
    }

    async fn probe_promise(&mut self, promise: QuorumPromise) -> Result<(), Obstacle> {
        let means = match promise {
            QuorumPromise::Replicated if self.found.voters.len() == 1 => return Ok(()),
            QuorumPromise::Replicated if self.faults.allows_any(Means::Pause) => Means::Pause,
            QuorumPromise::Replicated => Means::Cut,
            QuorumPromise::Durable if self.run.spec.cluster.can_hold_syncs => Means::HoldSyncs,
            QuorumPromise::Durable => return Err(Obstacle::NoDisks),
        };

        // Some node must run to answer the client.
        let smallest = usize::from(promise == QuorumPromise::Replicated);
        let mut was_acknowledged = false;
        for size in (smallest..self.found.majority()).rev() {
            if was_acknowledged && self.silence().is_none() || !self.is_acknowledged_with(means, size).await? {
                break;
            }
            was_acknowledged = true;
        }

        if !was_acknowledged && !self.has_failed_over {
            self.run_controls(means).await?;
        }
        Ok(())
    }

    /// Tries several sets of this size, which is less than a quorum.
    async fn is_acknowledged_with(&mut self, means: Means, size: usize) -> Result<bool, Obstacle> {
        // A store with partitions has more leaders than the one that it names.
        let has_one_leader = self.run.spec.system.leadership == Leadership::Elected
            || self.writers.leader.is_some() && self.silence().is_none() && self.run.spec.system.replicas.is_none();
        let turns = match size {
            0 => 1,
            _ if has_one_leader => 2,
            _ => self.found.voters.len(),
        };

        // Each pause may move an unknown leader out of the next set. A node that is cut off can still be asked.
        let also_cuts = means == Means::Pause
            && (self.writers.leader.is_none() || self.has_failed_over)
            && self.faults.allows_any(Means::Cut);
        let mut plan = Vec::from_iter(also_cuts.then_some((Means::Cut, 0, WriteKind::Fresh)));
        plan.extend((0..turns).map(|turn| (means, turn, WriteKind::Fresh)));

        // A write that waits for the syncs of a majority has also reached it, so a run needs these only once.
        let has_registers = self.run.spec.clients.workload.profile().supports_pile_ups;
        if has_registers && !self.has_failed_over && (means.promise() == self.promise || self.silence().is_some()) {
            let first = plan[0].0;
            plan.extend([WriteKind::Overwrite, WriteKind::Conditional].map(|kind| (first, 0, kind)));
        }

        let mut gap = None;
        let mut has_witness = false;
        for (used, turn, kind) in plan {
            // Some stores give up on the quorum after a timeout.
            let is_long = (turn == 0 || self.writers.leader.is_none() && self.silence().is_some())
                && kind == WriteKind::Fresh
                && !self.has_failed_over;
            match self.probe_until_witnessed(used, size, turn, kind, is_long).await {
                Ok(ProbeResponse::Acknowledged(_)) => return Ok(true),
                Ok(response) => has_witness |= matches!(response, ProbeResponse::Blocked),
                // The pauses decide if the nodes have another way to each other.
                Err(Obstacle::Unconfirmed(_)) if used != means => {}
                Err(obstacle @ (Obstacle::Forbidden | Obstacle::Rejected)) => gap = Some(obstacle),
                Err(obstacle) => return Err(obstacle),
            }
        }
        gap.or((!has_witness).then_some(Obstacle::Rejected))
            .map_or(Ok(false), Err)
    }

    async fn probe_until_witnessed(
        &mut self,
        means: Means,
        size: usize,
        turn: usize,
        kind: WriteKind,
        is_long: bool,
    ) -> Result<ProbeResponse, Obstacle> {
        for _ in 0..ATTEMPTS {
            self.writers.come_to_rest().await?;
            let mut able = self.voters_from_leader();
            able.rotate_left(turn);
            able.truncate(size);

            // A follower is expected to reject writes while its leader is paused.
            let reaches_leader =
                means != Means::Pause || self.writers.leader.is_some_and(|leader| able.contains(&leader));
            match self.probe(means, able, kind, is_long).await? {
                ProbeResponse::Rejected if reaches_leader => {}
                response => return Ok(response),
            }
        }
        Err(Obstacle::Rejected)
    }

    /// Finds the smallest set from a majority upward that suffices. A store may wait for certain followers.
    async fn run_controls(&mut self, means: Means) -> Result<(), Obstacle> {
        let voters = self.found.voters.len();
        for size in self.found.majority()..voters {
            for turn in 0..voters - 1 {
                self.writers.come_to_rest().await?;
                let mut able = self.voters_from_leader();
                able[usize::from(self.writers.leader.is_some())..].rotate_left(turn);
                able.truncate(size);
                if let ProbeResponse::Acknowledged(_) = self.probe(means, able, WriteKind::Fresh, true).await? {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Pauses the leader until the others serve, and returns true if they do.
    async fn force_failover(&mut self) -> Result<bool, Obstacle> {
        self.writers.come_to_rest().await?;
        let Some(leader) = self.writers.leader.filter(|_| self.found.voters.len() > 2) else {
            return Ok(false);
        };

        let able = without(&self.found.voters, &[leader]);
        let fault = match self.faults.start(Means::Pause, &able, Some(leader)).await {
            Err(Obstacle::Forbidden) => return Ok(false),
            started => started?,
        };
        let has_served = self.writers.await_service_without(leader).await;
        self.faults.stop(&fault).await;
        Ok(has_served)
    }

    async fn probe(
        &mut self,
        means: Means,
        mut able: Vec<NodeId>,
        kind: WriteKind,
        is_long: bool,
    ) -> Result<ProbeResponse, Obstacle> {
        let leader = self.writers.leader;
        let longer = self.silence().unwrap_or(self.run.spec.config.op_timeout());
        let window = self
            .writers
            .shortest_window()
            .max(if is_long { longer } else { Duration::ZERO });
        let is_control = able.len() >= self.found.majority();

        let fault = self.faults.start(means, &able, leader).await?;
        let unasked = match means == Means::Pause || means == Means::Cut && is_control {
            true => without(&self.found.voters, &able),
            false => Vec::new(),
        };

        let faults = &mut self.faults;
        let written = self
            .writers
            .write_during_fault(kind, &unasked, window, async |is_acknowledged| {
                let disks = match is_acknowledged && !is_control {
                    true => faults.verify(&fault).await,
                    false => Ok([].into()),
                };
                faults.stop(&fault).await;
                disks
            });
        let (mut response, disks) = written.await;

        if let ProbeResponse::Acknowledged(acknowledgment) = &mut response {
            acknowledgment.disks = disks?;
            let node = acknowledgment.node;
            if means == Means::Cut && !is_control && self.found.voters.contains(&node) && !able.contains(&node) {
                able = vec![node];
            }
        }
        self.found.probes.push(Probe {
            means,
            able,
            leader,
            window,
            response: response.clone(),
        });
        Ok(response)
    }

    /// The followers change places after the failover, so that others are tried.
    fn voters_from_leader(&self) -> Vec<NodeId> {
        let mut voters = self.found.voters.clone();
        if self.has_failed_over {
            voters.reverse();
        }
        voters.sort_by_key(|node| Some(*node) != self.writers.leader);
        voters
    }

    /// Returns `--silence` if this is `tribunal quorum`, which goes on to measure after a violation.
    fn silence(&self) -> Option<Duration> {
        match self.run.spec.config.quorum_experiment? {
            QuorumExperiment::Measure { silence } => Some(silence),
            QuorumExperiment::Recall => None,
        }
    }
}

fn without(nodes: &[NodeId], removed: &[NodeId]) -> Vec<NodeId> {
    nodes.iter().copied().filter(|node| !removed.contains(node)).collect()
}
