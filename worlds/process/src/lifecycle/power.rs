//! The power failure that precedes the kill of a node with a volatile disk.

use std::time::Duration;

use tribunal_disk::Control;
use tribunal_history::NodeId;

use super::node::NodeProcess;
use super::supervisor::Supervisor;
use crate::support::wait_until;

/// Time for a disk to simulate a power failure. It usually takes 10 ms.
const POWER_FAILURE_TIMEOUT: Duration = Duration::from_millis(500);

/// Lets the volatile disks of nodes that are about to be killed simulate a power failure, and notes what each has lost. A
/// disk that cannot respond, such as that of a paused node, loses all of its unsynced data when it is killed.
pub(super) async fn cut_power(supervisor: &Supervisor, nodes: &[NodeId]) {
    let layout = &supervisor.layout;
    if !layout.config.own_disks || layout.declares(|file| file.has_other_hosts()) {
        return;
    }
    let running = supervisor
        .lock_and_reap()
        .filter_up_nodes(nodes, NodeProcess::is_running);
    let disks = running.into_iter().map(|node| (node, layout.disk_control(node)));
    let disks: Vec<_> = disks.filter(|(_, disk)| !disk.keeps_all_writes()).collect();
    for (node, disk) in &disks {
        if let Err(error) = disk.request_power_failure() {
            supervisor
                .harness
                .report(format_args!("cannot reach the disk of {node}: {error}"));
        }
    }
    let is_done = |(node, disk): &(NodeId, Control)| {
        disk.power_failure().is_some() || !supervisor.lock_and_reap().node(*node).is_up()
    };
    wait_until(POWER_FAILURE_TIMEOUT, || disks.iter().all(is_done)).await;
    for (node, disk) in disks {
        let mut table = supervisor.lock();
        let incarnation = table.node(node).incarnation;
        if let Some(process) = table.node(node).process_mut() {
            process.power_loss = disk.power_failure().filter(|loss| !loss.is_empty());
            let changes = process.power_loss.as_ref().map(|_| disk.discarded_changes());
            table.power_losses.extend(changes.map(|changes| PowerLoss {
                node,
                incarnation,
                changes,
            }));
        }
        drop(table);
        disk.end_power_failure();
    }
}

/// What the power failure at the end of a process has discarded.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PowerLoss {
    /// The node.
    pub node: NodeId,
    /// Its incarnation that has ended.
    pub incarnation: tribunal_history::Incarnation,
    /// The changes that it had not synced.
    pub changes: tribunal_disk::DiscardedChanges,
}
