//! Disk faults: each node has a file system in user space over its data directory (`tribunal-disk`).

use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use tribunal_disk::{Control, Counts, Faults};
use tribunal_history::{DiskEffect, Fault, FaultKind, NodeId};
use tribunal_nemesis::{Effect, FaultError};

use crate::lifecycle::supervisor::Supervisor;
use crate::support::active_faults::{ActiveFault, ActiveFaults};
use crate::support::{helper, wait_until};
use crate::system::layout::HEALTHY;

/// Time for a node to exit after its disk failed in the last moment of a fault.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Time limit for making a whole disk durable.
const SYNC_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the settings for a disk fault; none if the file system does not support it.
fn fault_settings(effect: DiskEffect) -> Option<Faults> {
    let mut faults = HEALTHY;
    match effect {
        DiskEffect::SlowSync { min_ms, max_ms } => faults.sync_ms = Some((min_ms, max_ms)),
        DiskEffect::SyncError { percent } => faults.sync_errors_percent = percent,
        DiskEffect::WriteError { percent } => faults.write_errors_percent = percent,
        DiskEffect::Full => faults.is_full = true,
        DiskEffect::LatentSector { sectors } => faults.unreadable_sectors = sectors,
        DiskEffect::BitRot { .. } | DiskEffect::LyingSync { .. } => return None,
    }
    Some(faults)
}

/// Makes everything durable that a running node has written to its volatile disk.
pub(crate) async fn sync_disk(control: &Control) -> io::Result<()> {
    control.request_sync()?;
    match wait_until(SYNC_TIMEOUT, || !control.is_sync_pending()).await {
        true => Ok(()),
        false => Err(io::Error::new(io::ErrorKind::TimedOut, "the disk did not sync")),
    }
}

/// The disk faults in effect, each with the counters of its disks before it began.
#[derive(Debug, Default)]
pub(super) struct DiskFaults(ActiveFaults<Vec<Counts>>);

impl DiskFaults {
    pub(super) fn start(
        &self,
        supervisor: &Supervisor,
        fault: &Fault,
        effect: DiskEffect,
        nodes: &[NodeId],
    ) -> Result<(), FaultError> {
        let faults = fault_settings(effect).filter(|_| supervisor.layout.config.own_disks);
        let faults =
            faults.ok_or_else(|| FaultError(format!("{} is not possible with these processes", fault.kind())))?;
        self.0.add(
            fault,
            nodes,
            nodes.iter().map(|node| read_fault_counts(supervisor, *node)).collect(),
        );
        for &node in nodes {
            supervisor.lock().node(node).failing_disk_faults += u32::from(may_stop_node(fault));
        }
        if may_stop_node(fault) {
            supervisor.launcher.stops.open(nodes);
        }
        set_disk_faults(supervisor, nodes, &faults)
    }

    /// Returns whether each of the disks has shown the fault.
    pub(super) fn observed_effect(&self, supervisor: &Supervisor, fault: &Fault, nodes: &[NodeId]) -> Effect {
        let Some(before) = self.0.with_oldest_match(fault, nodes, |active| active.state.clone()) else {
            return Effect::NotYet("it is not in force".to_owned());
        };
        let mut proofs = Vec::new();
        for (node, before) in nodes.iter().zip(before) {
            let now = read_fault_counts(supervisor, *node);
            let done = [
                (now.slow_syncs, before.slow_syncs, "late syncs"),
                (now.failed_syncs, before.failed_syncs, "failed syncs"),
                (now.failed_reads, before.failed_reads, "failed reads"),
                (now.failed_writes, before.failed_writes, "failed writes"),
                (now.refused_writes, before.refused_writes, "writes that did not fit"),
            ];
            match done.iter().find(|(now, before, _)| now > before) {
                Some((now, before, what)) => proofs.push(format!("{node}: {} {what}", now - before)),
                None => return Effect::NotYet(format!("{node} has not used its disk since")),
            }
        }
        Effect::Proved(proofs.join(", "))
    }

    /// Restores the normal settings after a fault. The caller starts nodes that have exited.
    pub(super) async fn stop(
        &self,
        supervisor: &Supervisor,
        fault: &Fault,
        nodes: &[NodeId],
    ) -> Result<(), FaultError> {
        let restored = set_disk_faults(supervisor, nodes, &HEALTHY);
        let had_effect = matches!(self.observed_effect(supervisor, fault, nodes), Effect::Proved(_));
        // Nodes that exit because of the fault must be reaped while it still excuses them.
        let may_exit = |node: &NodeId| {
            let mut table = supervisor.lock_and_reap();
            had_effect && table.node(*node).is_up() && table.node(*node).failing_disk_faults > 0
        };
        wait_until(EXIT_TIMEOUT, || !nodes.iter().any(may_exit)).await;
        self.remove(supervisor, Some((fault, nodes)));
        restored
    }

    /// Restores the normal settings of all disks.
    pub(super) fn stop_all(&self, supervisor: &Supervisor) -> Result<(), FaultError> {
        let ended = self.remove(supervisor, None);
        ended
            .iter()
            .try_for_each(|active| set_disk_faults(supervisor, &active.nodes, &HEALTHY))
    }

    fn remove(&self, supervisor: &Supervisor, which: Option<(&Fault, &[NodeId])>) -> Vec<ActiveFault<Vec<Counts>>> {
        let ended = self.0.remove_all(which);
        for active in ended.iter().filter(|active| may_stop_node(&active.fault)) {
            supervisor.launcher.stops.close(&active.nodes);
            for &node in &active.nodes {
                supervisor.lock().node(node).failing_disk_faults -= 1;
            }
        }
        ended
    }
}

/// Returns whether a correct node may exit because of the fault.
fn may_stop_node(fault: &Fault) -> bool {
    fault.kind() != FaultKind::SlowSync
}

fn set_disk_faults(supervisor: &Supervisor, nodes: &[NodeId], faults: &Faults) -> Result<(), FaultError> {
    let set = nodes
        .iter()
        .try_for_each(|node| supervisor.layout.disk_control(*node).set(faults));
    set.map_err(|error| FaultError(format!("cannot set the faults of a disk: {error}")))
}

fn read_fault_counts(supervisor: &Supervisor, node: NodeId) -> Counts {
    supervisor.layout.disk_control(node).counts().unwrap_or_else(|error| {
        supervisor
            .harness
            .report(format_args!("cannot read the counters of the disk of {node}: {error}"));
        Counts::default()
    })
}

/// Checks whether nodes can have simulated disks on this machine. `trampoline` is Tribunal's binary.
///
/// # Errors
/// Returns a human-readable error if the system refuses the file system, or the process that tries it.
pub fn try_own_disks(trampoline: &Path) -> Result<(), String> {
    // A search resolves hundreds of tests, and each would mount a disk.
    static WORKS_WITH: OnceLock<PathBuf> = OnceLock::new();
    if WORKS_WITH.get().is_none_or(|known| known != trampoline) {
        try_mount_disk(trampoline).map_err(|error| error.to_string())?;
        WORKS_WITH.get_or_init(|| trampoline.to_owned());
    }
    Ok(())
}

fn try_mount_disk(trampoline: &Path) -> io::Result<()> {
    if !helper::is_tribunal(trampoline) {
        return Err(io::Error::other(helper::INSTALL));
    }
    let data = tempfile::tempdir()?;
    let control = tempfile::tempdir()?;
    let output = helper::command(trampoline, Some((data.path(), control.path())))
        .arg("true")
        .output()?;
    if output.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    let message = stderr.lines().last().unwrap_or("it exited without a message");
    Err(io::Error::other(message.trim_start_matches("tribunal __child: ")))
}
