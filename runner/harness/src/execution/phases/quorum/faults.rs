//! Disables nodes for a probe, and confirms that from their hosts and disks.

use std::collections::BTreeMap;
use std::time::Duration;

use tribunal_env::AsyncRuntime as _;
use tribunal_history::fault::{FaultRole, Injected};
use tribunal_history::{Direction, DiskEffect, Fault, NemesisAction, NodeId, Select};
use tribunal_nemesis::{Effect, FaultContext, FaultError, NemesisRecorder as _, Target as _};
use tribunal_world::World;
use tribunal_world_process::cluster::observer::{Control, DiskProgress, SyncActivity, SyncGate};
use tribunal_world_process::{Cluster, ToolRuntime};

use super::{PhaseRunner, without};
use crate::checks::quorum::{Means, Obstacle};

/// Short, because a leader without its followers may soon step down.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

const CONFIRMED_WITHIN: Duration = Duration::from_secs(20);

/// The wait for traffic on a cut link, or for a store to flush its own buffers.
const ACTIVE_WITHIN: Duration = Duration::from_secs(3);

pub(super) struct ProbeFaults<'a, W: World> {
    run: &'a PhaseRunner<'a, W>,
    cluster: &'a Cluster,
    voters: Vec<NodeId>,
    last_step: u32,
    /// The failures to undo a fault.
    pub errors: Vec<FaultError>,
}

pub(super) struct ActiveFault {
    step: u32,
    means: Means,
    disabled: Vec<NodeId>,
}

impl ActiveFault {
    /// Returns the faults of the cluster that it consists of.
    fn parts(&self) -> Vec<(Fault, &[NodeId])> {
        let size = match self.means {
            Means::Pause => self.disabled.len().max(1),
            // Nodes that are isolated together may still reach each other.
            Means::Cut => 1,
            Means::HoldSyncs => return Vec::new(),
        };
        self.disabled
            .chunks(size)
            .map(|nodes| (closest_fault(self.means, nodes), nodes))
            .collect()
    }
}

fn closest_fault(means: Means, nodes: &[NodeId]) -> Fault {
    let select = Select::Nodes { nodes: nodes.to_vec() };
    match means {
        Means::Pause => Fault::Pause { select },
        Means::Cut => Fault::Isolate {
            select,
            direction: Direction::Both,
        },
        Means::HoldSyncs => Fault::Disk {
            select,
            effect: DiskEffect::SlowSync { min_ms: 0, max_ms: 0 },
        },
    }
}

impl<'a, W: World> ProbeFaults<'a, W> {
    pub(crate) fn new(run: &'a PhaseRunner<'a, W>, cluster: &'a Cluster) -> Self {
        Self {
            run,
            cluster,
            voters: cluster.voters(),
            last_step: FaultRole::QuorumProbe.step(0),
            errors: Vec::new(),
        }
    }

    /// Returns true if it may leave less than a quorum in this way.
    pub(crate) fn allows_any(&self, means: Means) -> bool {
        let mut sets = self.voters.windows(self.voters.len().div_ceil(2));
        sets.any(|disabled| self.allows(means, disabled, None))
    }

    fn allows(&self, means: Means, disabled: &[NodeId], leader: Option<NodeId>) -> bool {
        let spec = self.run.spec;
        let target = self.run.world.target();
        let fault = closest_fault(means, disabled);
        let context = FaultContext::new(&self.voters, leader, &[]);
        let is_possible = match means {
            Means::HoldSyncs => true,
            // A client program may itself write to several nodes, which no cut prevents.
            Means::Cut if !spec.has_cheap_clients() && spec.system.built_in_client.is_none() => false,
            Means::Pause | Means::Cut => target.abilities().contains(&fault.kind()),
        };
        is_possible
            && disabled.iter().all(|node| target.may_hit(&fault, *node))
            && !spec
                .nemesis
                .exclusions
                .iter()
                .any(|one| one.forbids(&fault, disabled, context))
    }

    /// Disables all other voters, and returns once that is confirmed.
    pub(crate) async fn start(
        &mut self,
        means: Means,
        able: &[NodeId],
        leader: Option<NodeId>,
    ) -> Result<ActiveFault, Obstacle> {
        let disabled = without(&self.voters, able);
        if !self.allows(means, &disabled, leader) {
            return Err(Obstacle::Forbidden);
        }

        self.last_step += 1;
        let fault = ActiveFault {
            step: self.last_step,
            means,
            disabled,
        };
        self.record(&fault, NemesisAction::Start, "");
        if let Err(FaultError(reason)) = self.apply(&fault).await {
            self.record(&fault, NemesisAction::NoEffect, &reason);
            self.stop(&fault).await;
            return Err(Obstacle::Unconfirmed(reason));
        }
        self.record(&fault, NemesisAction::Effective, means.describe());
        Ok(fault)
    }

    async fn apply(&self, fault: &ActiveFault) -> Result<(), FaultError> {
        let mut target = self.cluster.target();
        for (part, nodes) in fault.parts() {
            target.start(&part, nodes).await?;
            self.retry(CONFIRMED_WITHIN, async || proved(target.onset(&part, nodes).await))
                .await?;
        }

        // The able nodes get an open gate, which only watches them.
        for (node, disk) in self.disks(fault) {
            let gate = SyncGate {
                id: fault.step,
                is_closed: fault.disabled.contains(&node),
            };
            disk.set_sync_gate(Some(gate)).map_err(disk_error(node))?;
        }
        self.retry(CONFIRMED_WITHIN, async || self.read_disks(fault).map(drop))
            .await
    }

    /// Looks for a way around a fault that has not prevented an acknowledgment. Returns what each disk has done so far.
    pub(crate) async fn verify(&self, fault: &ActiveFault) -> Result<BTreeMap<NodeId, DiskProgress>, Obstacle> {
        let unconfirmed = |FaultError(reason)| Obstacle::Unconfirmed(reason);
        let at_response = self.read_disks(fault).map_err(unconfirmed)?;

        let mut target = self.cluster.target();
        for (part, nodes) in fault.parts() {
            let effect = self.retry(ACTIVE_WITHIN, async || proved(target.effect(&part, nodes).await));
            effect.await.map_err(unconfirmed)?;
        }

        if fault.means == Means::HoldSyncs {
            if let Some(path) = self.cluster.files_outside_data().pop_first() {
                return Err(Obstacle::FileOutsideData(path));
            }
            let uses_disks = async || match self.read_disks(fault).map_err(unconfirmed)? {
                disks if disks.values().all(|disk| disk.progress == DiskProgress::Unchanged) => {
                    Err(Obstacle::DataUnchanged)
                }
                disks if disks.values().all(|disk| !disk.has_ever_synced) => Err(Obstacle::NeverSynced),
                _ => Ok(()),
            };
            self.retry(ACTIVE_WITHIN, uses_disks).await?;
        }
        Ok(at_response
            .into_iter()
            .map(|(node, disk)| (node, disk.progress))
            .collect())
    }

    pub(crate) async fn stop(&mut self, fault: &ActiveFault) {
        self.record(fault, NemesisAction::Stop, "");
        for (part, nodes) in fault.parts() {
            self.errors.extend(self.cluster.target().stop(&part, nodes).await.err());
        }
        for (node, disk) in self.disks(fault) {
            self.errors.extend(disk.set_sync_gate(None).err().map(disk_error(node)));
        }
    }

    fn disks(&self, fault: &ActiveFault) -> Vec<(NodeId, Control)> {
        let observer = self.cluster.observer();
        let watched = self.voters.iter().filter(|_| fault.means == Means::HoldSyncs);
        watched
            .map(|node| (*node, observer.disk(*node).expect("a run that holds syncs has disks")))
            .collect()
    }

    fn read_disks(&self, fault: &ActiveFault) -> Result<BTreeMap<NodeId, SyncActivity>, FaultError> {
        let reports = self.disks(fault).into_iter().map(|(node, disk)| {
            let activity = disk.sync_activity(fault.step).map_err(disk_error(node))?;
            Ok((
                node,
                activity.ok_or_else(|| FaultError(format!("the disk of {node} does not respond")))?,
            ))
        });
        reports.collect()
    }

    async fn retry<E>(&self, within: Duration, mut attempt: impl AsyncFnMut() -> Result<(), E>) -> Result<(), E> {
        let until = self.run.recorder.elapsed() + within;
        loop {
            let result = attempt().await;
            if result.is_ok() || self.run.is_stopped() || self.run.recorder.elapsed() >= until {
                return result;
            }
            ToolRuntime::sleep(POLL_INTERVAL).await;
        }
    }

    fn record(&self, fault: &ActiveFault, action: NemesisAction, detail: &str) {
        let probe = Injected::QuorumProbe.to_fault();
        self.run
            .recorder
            .nemesis(fault.step, action, &probe, &fault.disabled, detail);
    }
}

fn proved(effect: Effect) -> Result<(), FaultError> {
    match effect {
        Effect::Proved(_) => Ok(()),
        Effect::NotYet(reason) => Err(FaultError(reason)),
    }
}

fn disk_error(node: NodeId) -> impl FnOnce(std::io::Error) -> FaultError {
    move |error| FaultError(format!("cannot reach the disk of {node}: {error}"))
}
