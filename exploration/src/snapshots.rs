//! Snapshots: the rules by which the bundled store makes, sends and installs them.
//!
//! Source: openraft 0.10, `engine/handler/{following_handler,log_handler}`, `progress/entry`, and the
//! store's `consensus/storage/machine.rs`. A node removes log entries once a snapshot with them is durable, and
//! restarts from that snapshot. A leader that has dropped entries which a follower needs sends its snapshot. The
//! follower ignores it if its own commit index is at least as high. If its log has another entry at the snapshot's end,
//! it first truncates everything that it does not know to be committed; that is durable before the snapshot, so a crash
//! in between leaves less than there was.
//!
//! Until a snapshot is durable, everything that the node writes waits for it, including votes, and so does each
//! response. The model has no entries that the store keeps although a snapshot has them: a log that reaches further
//! back is sent as in the other layers.

use crate::defect::ModelDefect;
use crate::protocol::Transition;
use crate::scope::Scope;
use crate::state::{Log, Node, NodeIndex, OnDisk};

impl Node {
    /// Returns true if the node's commit index is beyond its snapshot.
    pub(crate) fn may_snapshot(&self) -> bool {
        self.on_disk.is_none() && self.commit > self.snapshot
    }

    /// Sets a durable snapshot of entries that are in the log.
    fn set_durable_snapshot(&mut self, last: u8) {
        self.snapshot = last;
        self.commit = self.commit.max(last);
        self.durable = self.durable.max(last);
    }

    /// Replaces the log by a snapshot that is not durable yet. Unsynced data counts as durable here: a crash that loses
    /// it as well might as well have come before the snapshot, since the node has sent nothing since.
    fn replace_log_with_snapshot(&mut self, sent: Log) {
        if self.log.last() >= sent.last() {
            // This truncation is safe: a quorum without this node has the conflicting entry.
            self.log.truncate(self.commit);
        }

        self.on_disk = Some(OnDisk {
            log: self.log,
            snapshot: self.snapshot,
        });
        self.durable = self.log.common(&sent);
        self.log = sent;
        self.snapshot = sent.last();
        self.commit = sent.last();
    }
}

impl Scope {
    /// Returns true if a leader's snapshot may arrive and have an effect. It may arrive late, after the follower has
    /// received the same entries.
    pub(crate) fn may_send_snapshot(&self, leader: &Node, follower: &Node) -> bool {
        let ignores_stale_snapshots = !self.has_defect(ModelDefect::StaleSnapshotInstalled);
        leader.snapshot > if ignores_stale_snapshots { follower.commit } else { 0 }
    }
}

impl Transition<'_> {
    /// Makes a snapshot. It is written beside the log, so a crash before it is durable changes nothing.
    pub(crate) fn take_snapshot(&mut self, node: NodeIndex) {
        let own = self.state.node_mut(node);
        own.set_durable_snapshot(own.commit);
    }

    pub(crate) fn install_snapshot(&mut self, leader: NodeIndex, follower: NodeIndex) {
        if !self.receive_from_leader(leader, follower) {
            return;
        }

        let own = self.state.node(leader);
        let sent = own.log.upto(own.snapshot);
        if self.has_defect(ModelDefect::StaleSnapshotInstalled) && self.state.node(follower).log.starts_with(&sent) {
            self.truncate(follower, sent.last());
        }

        let own = self.state.node_mut(follower);
        if own.commit < sent.last() {
            if own.on_disk.is_some() {
                // The new snapshot waits for the previous one.
                own.sync();
            }
            if own.log.starts_with(&sent) {
                own.set_durable_snapshot(sent.last());
            } else {
                own.replace_log_with_snapshot(sent);
            }
        }

        self.check_log_matching(follower);
        self.check_applied(follower);
        self.confirm_read(leader, follower);
    }
}
