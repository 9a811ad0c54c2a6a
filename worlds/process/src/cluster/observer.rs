//! The view of a running cluster that triggers use.

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

pub use tribunal_disk::{Control, Held, Matcher, Trap};
pub use tribunal_disk::{DiskProgress, SyncActivity, SyncGate};
use tribunal_history::{Incarnation, NodeId};

use super::Cluster;
use crate::lifecycle::supervisor::Supervisor;

/// A view of a cluster that is cheap enough to poll every few milliseconds.
#[derive(Clone, Debug)]
pub struct Observer(Arc<Supervisor>);

/// A node that is running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Running {
    /// The number of its restarts.
    pub incarnation: Incarnation,
    /// True once it serves clients.
    pub is_ready: bool,
}

/// Makes the disk of `node` keep every write, in a cluster that is about to start in `run_dir`.
///
/// # Errors
/// Returns an error if the disk's control files cannot be written.
pub fn keep_all_writes(run_dir: &Path, node: NodeId) -> io::Result<()> {
    let control = crate::system::layout::disk_control(run_dir, node);
    fs::create_dir_all(control.folder())?;
    control.keep_all_writes()
}

impl Cluster {
    /// Returns the members that vote and hold data.
    pub fn voters(&self) -> Vec<NodeId> {
        let quorum = self.layout.system_file().and_then(|file| file.quorum.as_ref());
        let declared = |node| quorum?.is_voter(node, &self.layout.roles);
        let mut nodes = self.nodes();
        nodes.retain(|node| declared(*node).unwrap_or_else(|| self.serves_clients(*node)));
        nodes
    }

    /// Returns the view of this cluster that triggers use.
    pub fn observer(&self) -> Observer {
        Observer(Arc::clone(&self.target.supervisor))
    }
}

impl Observer {
    /// Returns the state of a node, or `None` if it is down.
    pub fn running(&self, node: NodeId) -> Option<Running> {
        let mut table = self.0.lock();
        let node = table.node(node);
        node.process()
            .filter(|process| !process.is_killed)
            .map(|process| Running {
                incarnation: node.incarnation,
                is_ready: process.is_ready,
            })
    }

    /// Returns the control files of a node's disk, if it has one.
    pub fn disk(&self, node: NodeId) -> Option<Control> {
        self.0.layout.config.own_disks.then(|| self.0.layout.disk_control(node))
    }

    /// Returns the number of bytes that a node has received from other nodes.
    pub fn received_bytes(&self, node: NodeId) -> u64 {
        self.0.network.received_bytes(node)
    }

    /// While this is set, undoing a fault does not wait for restarted nodes, so that the next fault can hit their start.
    pub fn hurry(&self, is_hurried: bool) {
        self.0.lock().is_hurried = is_hurried;
    }
}
