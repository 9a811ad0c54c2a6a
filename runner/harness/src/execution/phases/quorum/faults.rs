//! Disables nodes for a probe, and confirms that from their hosts and disks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tribunal_history::{DiskEffect, Fault, FaultKind, NodeId, Select};
use tribunal_nemesis::{Effect, FaultError, FaultHandle, Nemesis, Permit, PlacedFault, Target, Waited};
use tribunal_world::World;
use tribunal_world_process::cluster::observer::{Control, DiskProgress, SyncActivity, SyncGate};
use tribunal_world_process::{Cluster, ClusterTarget};

use super::{PhaseRunner, without};
use crate::checks::quorum::{Means, Obstacle};
use crate::config::nemesis::trigger_set::{ISOLATE, PAUSE};

/// Short, because a leader without its followers may soon step down.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The wait for traffic on a cut link, or for a store to flush its own buffers.
const ACTIVE_WITHIN: Duration = Duration::from_secs(3);

/// Stands for held syncs, since it is the closest fault that exclusions and roles know.
const HOLD_SYNCS: Fault = Fault::Disk {
    select: Select::All,
    effect: DiskEffect::SlowSync { min_ms: 0, max_ms: 0 },
};

fn fault_of(means: Means) -> Fault {
    match means {
        Means::Pause => PAUSE,
        Means::Cut => ISOLATE,
        Means::HoldSyncs => HOLD_SYNCS,
    }
}

fn means_of(fault: &Fault) -> Means {
    match fault.kind() {
        FaultKind::Pause => Means::Pause,
        FaultKind::Isolate => Means::Cut,
        _ => Means::HoldSyncs,
    }
}

pub(super) struct ProbeFaults<'a, W: World> {
    run: &'a PhaseRunner<'a, W>,
    cluster: &'a Cluster,
    voters: Vec<NodeId>,
    nemesis: &'a mut Nemesis<W::Env, ProbeTarget>,
    /// The first failure to undo a fault.
    pub undone: Result<(), FaultError>,
}

impl<'a, W: World> ProbeFaults<'a, W> {
    pub(crate) fn new(
        run: &'a PhaseRunner<'a, W>,
        cluster: &'a Cluster,
        nemesis: &'a mut Nemesis<W::Env, ProbeTarget>,
    ) -> Self {
        Self {
            run,
            cluster,
            voters: cluster.voters(),
            nemesis,
            undone: Ok(()),
        }
    }

    /// Returns true if it may leave less than a quorum in this way.
    pub(crate) fn allows_any(&self, means: Means) -> bool {
        let mut sets = self.voters.windows(self.voters.len().div_ceil(2));
        sets.any(|disabled| self.allows(means, disabled, None))
    }

    fn allows(&self, means: Means, disabled: &[NodeId], leader: Option<NodeId>) -> bool {
        let spec = self.run.spec;
        match means {
            Means::HoldSyncs => self.run.may_hit(&HOLD_SYNCS, disabled, &self.voters, leader),
            // A client program may itself write to several nodes, which no cut prevents.
            Means::Cut if !spec.has_cheap_clients() && spec.system.built_in_client.is_none() => false,
            Means::Pause | Means::Cut => self.run.may_inject(&fault_of(means), disabled, &self.voters, leader),
        }
    }

    /// Disables all other voters, and returns once that is confirmed.
    pub(crate) async fn start(
        &mut self,
        means: Means,
        able: &[NodeId],
        leader: Option<NodeId>,
    ) -> Result<FaultHandle, Obstacle> {
        let disabled = without(&self.voters, able);
        if !self.allows(means, &disabled, leader) {
            return Err(Obstacle::Forbidden);
        }

        let placed = PlacedFault::on(fault_of(means), &disabled).in_probe();
        let watch = self.run.watch().every(POLL_INTERVAL);
        self.nemesis.inject(placed, &watch).await.map_err(unconfirmed)
    }

    /// Looks for a way around a fault that has not prevented an acknowledgment. Returns what each disk has done so far.
    pub(crate) async fn verify(&self, handle: &FaultHandle) -> Result<BTreeMap<NodeId, DiskProgress>, Obstacle> {
        let fault = handle.fault();
        let read_disks = || self.nemesis.target.read_disks(fault).map_err(unconfirmed);
        let at_response = read_disks()?;

        let mut target = self.cluster.target();
        for nodes in parts(fault, handle.nodes()) {
            let effect = async || {
                target
                    .effect(fault, nodes)
                    .await
                    .into_result()
                    .map_err(Obstacle::Unconfirmed)
            };
            self.confirm(effect).await?;
        }

        if means_of(fault) == Means::HoldSyncs {
            if let Some(path) = self.cluster.files_outside_data().pop_first() {
                return Err(Obstacle::FileOutsideData(path));
            }
            let uses_disks = async || match read_disks()? {
                disks if disks.values().all(|disk| disk.progress == DiskProgress::Unchanged) => {
                    Err(Obstacle::DataUnchanged)
                }
                disks if disks.values().all(|disk| !disk.has_ever_synced) => Err(Obstacle::NeverSynced),
                _ => Ok(()),
            };
            self.confirm(uses_disks).await?;
        }
        Ok(at_response
            .into_iter()
            .map(|(node, disk)| (node, disk.progress))
            .collect())
    }

    pub(crate) async fn stop(&mut self, handle: &FaultHandle) {
        let undone = self.nemesis.undo(handle).await;
        self.undone = self.undone.clone().and(undone);
    }

    async fn confirm(&self, attempt: impl AsyncFnMut() -> Result<(), Obstacle>) -> Result<(), Obstacle> {
        match self
            .run
            .watch()
            .every(POLL_INTERVAL)
            .retry(ACTIVE_WITHIN, attempt)
            .await
        {
            Waited::Met(()) => Ok(()),
            Waited::Missed(obstacle) => Err(obstacle),
            Waited::Blind => Err(Obstacle::Unconfirmed("the run ended first".to_owned())),
        }
    }
}

/// A cluster whose faults are those of the probes. A fault counts as proved as soon as it acts on all that follows, since
/// the writes must be sent at once.
pub(super) struct ProbeTarget {
    cluster: ClusterTarget,
    /// The disks of the voters, if they can hold syncs.
    disks: Vec<(NodeId, Control)>,
    /// The ID of the latest gate, which tells its reports from earlier ones.
    gate: u32,
}

impl ProbeTarget {
    pub(crate) fn new(cluster: &Cluster, can_hold_syncs: bool) -> Self {
        let observer = cluster.observer();
        let disk = |node| (node, observer.disk(node).expect("a run that holds syncs has disks"));
        Self {
            cluster: cluster.target(),
            disks: cluster
                .voters()
                .into_iter()
                .filter(|_| can_hold_syncs)
                .map(disk)
                .collect(),
            gate: 0,
        }
    }

    fn disks_of(&self, fault: &Fault) -> &[(NodeId, Control)] {
        match means_of(fault) {
            Means::HoldSyncs => &self.disks,
            Means::Pause | Means::Cut => &[],
        }
    }

    fn read_disks(&self, fault: &Fault) -> Result<BTreeMap<NodeId, SyncActivity>, FaultError> {
        let reports = self.disks_of(fault).iter().map(|(node, disk)| {
            let activity = disk.sync_activity(self.gate).map_err(disk_error(*node))?;
            let activity = activity.ok_or_else(|| FaultError(format!("the disk of {node} does not respond")))?;
            Ok((*node, activity))
        });
        reports.collect()
    }
}

impl Target for ProbeTarget {
    fn nodes(&self) -> Vec<NodeId> {
        self.cluster.nodes()
    }

    fn abilities(&self) -> BTreeSet<FaultKind> {
        self.cluster.abilities()
    }

    fn fault_timeout(&self) -> Duration {
        // A system file's command may run once for each node.
        self.cluster.fault_timeout() * self.nodes().len() as u32
    }

    async fn leader(&mut self) -> Option<NodeId> {
        self.cluster.leader().await
    }

    async fn start(&mut self, fault: &Fault, disabled: &[NodeId], permit: Permit) -> Result<(), FaultError> {
        for nodes in parts(fault, disabled) {
            self.cluster.start(fault, nodes, permit).await?;
        }

        // The able nodes get an open gate, which only watches them.
        self.gate += 1;
        for (node, disk) in self.disks_of(fault) {
            let gate = SyncGate {
                id: self.gate,
                is_closed: disabled.contains(node),
            };
            disk.set_sync_gate(Some(gate)).map_err(disk_error(*node))?;
        }
        Ok(())
    }

    async fn effect(&mut self, fault: &Fault, disabled: &[NodeId]) -> Effect {
        for nodes in parts(fault, disabled) {
            if let not_yet @ Effect::NotYet(_) = self.cluster.onset(fault, nodes).await {
                return not_yet;
            }
        }
        match self.read_disks(fault) {
            Ok(_) => Effect::Proved(means_of(fault).describe().to_owned()),
            Err(FaultError(reason)) => Effect::NotYet(reason),
        }
    }

    async fn stop(&mut self, fault: &Fault, disabled: &[NodeId]) -> Result<(), FaultError> {
        let mut result = Ok(());
        for nodes in parts(fault, disabled) {
            result = result.and(self.cluster.stop(fault, nodes).await);
        }
        for (node, disk) in self.disks_of(fault) {
            result = result.and(disk.set_sync_gate(None).map_err(disk_error(*node)));
        }
        result
    }

    async fn heal(&mut self) -> Result<(), FaultError> {
        let opened = self.stop(&HOLD_SYNCS, &[]).await;
        self.cluster.heal().await.and(opened)
    }
}

/// Returns the sets of nodes on which the cluster applies a probe's fault.
fn parts<'a>(fault: &Fault, disabled: &'a [NodeId]) -> Vec<&'a [NodeId]> {
    match means_of(fault) {
        Means::Pause => disabled.chunks(disabled.len().max(1)).collect(),
        // Nodes that are isolated together may still reach each other.
        Means::Cut => disabled.chunks(1).collect(),
        Means::HoldSyncs => Vec::new(),
    }
}

fn unconfirmed(FaultError(reason): FaultError) -> Obstacle {
    Obstacle::Unconfirmed(reason)
}

fn disk_error(node: NodeId) -> impl FnOnce(std::io::Error) -> FaultError {
    move |error| FaultError(format!("cannot reach the disk of {node}: {error}"))
}
