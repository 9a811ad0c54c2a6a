//! Disk faults: each node has a file system in user space over its data folder (`tribunal-disk`).

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use tribunal_disk::{Control, Counts, Faults};
use tribunal_history::{DiskEffect, Fault, NodeId};
use tribunal_nemesis::{Effect, FaultError};

use super::shared::Shared;
use crate::helper;

/// Time for a node to exit after its disk failed in the last moment of a fault.
const EXIT_WITHIN: Duration = Duration::from_secs(2);

/// Time limit for making a whole disk durable.
const SYNC_WITHIN: Duration = Duration::from_secs(30);

/// A disk fault in force.
#[derive(Debug)]
pub(super) struct DiskFault {
    fault: Fault,
    nodes: Vec<NodeId>,
    /// The counters of each disk before the fault.
    before: Vec<Counts>,
}

impl DiskFault {
    fn is(&self, fault: &Fault, nodes: &[NodeId]) -> bool {
        self.fault == *fault && self.nodes == nodes
    }

    /// Returns whether a correct node may exit because of the fault.
    pub(super) fn may_end(&self, node: NodeId) -> bool {
        self.nodes.contains(&node)
            && !matches!(
                self.fault,
                Fault::Disk {
                    effect: DiskEffect::SlowSync { .. },
                    ..
                }
            )
    }
}

/// Normal settings, like those of many servers: on a faster disk a kill seldom interrupts a sync.
pub(super) const USUAL: Faults = Faults {
    usual_sync_ms: (2, 20),
    sync_ms: None,
    sync_errors_percent: 0,
    write_errors_percent: 0,
    is_full: false,
    unreadable_sectors: 0,
};

/// Returns the settings for a disk fault; none if the file system does not support it.
fn settings(effect: DiskEffect) -> Option<Faults> {
    let mut faults = USUAL;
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

/// Returns the control files of a node's disk in a run directory.
pub(super) fn control_in(run_dir: &Path, node: NodeId) -> Control {
    Control::new(run_dir.join("nodes").join(node.to_string()).join("disk"))
}

impl Shared {
    /// Returns the control files of a node's disk.
    pub(super) fn disk_control(&self, node: NodeId) -> Control {
        control_in(&self.config.run_dir, node)
    }

    /// Makes everything durable that a running node has written.
    pub(super) async fn sync_disk(&self, node: NodeId) -> io::Result<()> {
        if !self.config.own_disks {
            return Ok(());
        }
        let (control, deadline) = (self.disk_control(node), Instant::now() + SYNC_WITHIN);
        control.request_sync()?;
        while control.is_sync_pending() {
            if Instant::now() > deadline {
                return Err(io::Error::new(io::ErrorKind::TimedOut, "the disk did not sync"));
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Ok(())
    }

    pub(super) fn begin_disk_fault(
        &self,
        fault: &Fault,
        effect: DiskEffect,
        nodes: &[NodeId],
    ) -> Result<(), FaultError> {
        let faults = settings(effect).filter(|_| self.config.own_disks);
        let faults =
            faults.ok_or_else(|| FaultError(format!("{} is not possible with these processes", fault.kind())))?;
        let before = nodes.iter().map(|node| self.counts(*node)).collect();
        // Recorded before it starts, so that it is undone even if only a part of it succeeded.
        self.lock().disk_faults.push(DiskFault {
            fault: fault.clone(),
            nodes: nodes.to_vec(),
            before,
        });
        self.set_disks(nodes, &faults)
    }

    /// Returns whether each of the disks has shown the fault.
    pub(super) fn disk_effect(&self, fault: &Fault, nodes: &[NodeId]) -> Effect {
        let state = self.lock();
        let Some(active) = state.disk_faults.iter().find(|active| active.is(fault, nodes)) else {
            return Effect::NotYet("it is not in force".to_owned());
        };
        let mut proofs = Vec::new();
        for (node, before) in nodes.iter().zip(&active.before) {
            let now = self.counts(*node);
            let done = [
                (now.slow_syncs, before.slow_syncs, "late syncs"),
                (now.failed_syncs, before.failed_syncs, "failed syncs"),
                (now.failed_reads, before.failed_reads, "failed reads"),
                (now.failed_writes, before.failed_writes, "failed writes"),
                (now.refused_writes, before.refused_writes, "writes that did not fit"),
            ];
            let done = done.map(|(now, before, what)| (now.saturating_sub(before), what));
            match done.iter().find(|(count, _)| *count > 0) {
                Some((count, what)) => proofs.push(format!("{node}: {count} {what}")),
                None => return Effect::NotYet(format!("{node} has not used its disk since")),
            }
        }
        Effect::Proved(proofs.join(", "))
    }

    /// Restores the normal settings after a fault. The caller starts nodes that have exited.
    pub(super) async fn end_disk_fault(&self, fault: &Fault, nodes: &[NodeId]) -> Result<(), FaultError> {
        let restored = self.set_disks(nodes, &USUAL);
        let has_struck = matches!(self.disk_effect(fault, nodes), Effect::Proved(_));
        // Nodes that exit because of the fault must be reaped while it is still recorded.
        let may_exit = |node: &NodeId| {
            let mut state = self.lock();
            self.reap(&mut state);
            has_struck && state.node(*node).is_up() && state.disk_faults.iter().any(|active| active.may_end(*node))
        };
        let deadline = Instant::now() + EXIT_WITHIN;
        while nodes.iter().any(may_exit) && Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        self.lock().disk_faults.retain(|active| !active.is(fault, nodes));
        restored
    }

    /// Restores the normal settings of all disks.
    pub(super) fn end_disk_faults(&self) -> Result<(), FaultError> {
        let faults = std::mem::take(&mut self.lock().disk_faults);
        faults
            .iter()
            .try_for_each(|active| self.set_disks(&active.nodes, &USUAL))
    }

    fn set_disks(&self, nodes: &[NodeId], faults: &Faults) -> Result<(), FaultError> {
        let set = nodes.iter().try_for_each(|node| self.disk_control(*node).set(faults));
        set.map_err(|error: io::Error| FaultError(format!("cannot set the faults of a disk: {error}")))
    }

    /// Returns the counters of a node's disk, or zeros if they cannot be read.
    fn counts(&self, node: NodeId) -> Counts {
        self.disk_control(node).counts().unwrap_or_default()
    }
}

/// Checks whether nodes can have simulated disks on this machine. `trampoline` is Tribunal's binary.
///
/// # Errors
/// Returns a human-readable error if the system refuses the file system, or the process that tries it.
pub fn try_own_disks(trampoline: &Path) -> Result<(), String> {
    // Several runs in one process may do this at the same time.
    static TRIES: AtomicU32 = AtomicU32::new(0);
    let number = TRIES.fetch_add(1, Ordering::Relaxed);
    let folder = std::env::temp_dir().join(format!("tribunal-disk-{}-{number}", std::process::id()));
    let tried = try_in(&folder, trampoline);
    // If it cannot be removed, an empty folder remains, which does no harm.
    let _ = std::fs::remove_dir_all(&folder);
    tried
}

fn try_in(folder: &Path, trampoline: &Path) -> Result<(), String> {
    let [data, control] = ["data", "control"].map(|name| folder.join(name));
    for made in [&data, &control] {
        std::fs::create_dir_all(made).map_err(|error| format!("cannot make {}: {error}", made.display()))?;
    }
    if !helper::is_tribunal(trampoline) {
        return Err(helper::INSTALL.to_owned());
    }
    let output = helper::command(trampoline, Some((&data, &control)))
        .arg("true")
        .output()
        .map_err(|error| error.to_string())?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    let said = said.lines().last().unwrap_or("it ended without a word");
    Err(said.strip_prefix("tribunal __child: ").unwrap_or(said).to_owned())
}
