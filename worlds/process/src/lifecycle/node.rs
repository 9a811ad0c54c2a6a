//! The state of a node: up with a child process, or down.

use std::path::PathBuf;
use std::sync::Arc;

use tribunal_history::{Incarnation, NodeId, Text, text};

use super::file_changes::NodeFileDamage;
use crate::hosts::host::RunningProgram;
use crate::support::children::ExitStatus;

/// A node of the cluster and its state.
#[derive(Debug, Default)]
pub(crate) struct Node {
    pub(crate) id: NodeId,
    /// The current incarnation, or the last one.
    pub(crate) incarnation: Incarnation,
    pub(crate) lifecycle: Lifecycle,
    /// The size of its log when that incarnation started.
    pub(crate) log_start: u64,
    /// True if its member was added to a running cluster, and is not a founder.
    pub(crate) has_joined: bool,
    /// True until a new member of etcd has responded. It exits if it cannot get the current members from a peer.
    pub(crate) is_joining: bool,
    /// True if its member is being removed, so that the node may exit by itself.
    pub(crate) is_leaving: bool,
    /// True if it runs the other version of the system from its next start on.
    pub(crate) is_upgraded: bool,
    /// True from its upgrade until that start, which brings the `files` of the other version.
    pub(crate) has_old_files: bool,
    /// True if its last process was ready before it ended.
    pub(crate) was_ready: bool,
    /// Number of disk faults in effect because of which a correct node may exit.
    pub(crate) failing_disk_faults: u32,
    /// The damage to its files that has not been undone. A correct node may exit because of it.
    pub(crate) damage: Option<NodeFileDamage>,
}

/// The state of a node's process.
#[derive(Debug, Default)]
pub(crate) enum Lifecycle {
    #[default]
    NotStarted,
    /// Its member was removed. The node may be started again as another member, without the old data.
    Removed,
    /// It has a process that has not been reaped.
    Up(NodeProcess),
    /// Its process has been reaped.
    Down {
        pid: u32,
        status: ExitStatus,
        /// True if a fault or the shutdown explains the exit.
        is_expected: bool,
    },
}

/// The process of a node that is up.
#[derive(Debug)]
pub(crate) struct NodeProcess {
    pub(crate) program: Arc<dyn RunningProgram>,
    /// True once it has responded.
    pub(crate) is_ready: bool,
    /// True if we sent SIGSTOP.
    pub(crate) is_paused: bool,
    /// True if we sent SIGKILL, so that it exits at any moment.
    pub(crate) is_killed: bool,
    /// True if we sent SIGTERM and start the node again once it has exited.
    pub(super) is_terminated: bool,
    /// What its volatile disk has lost in the power failure that precedes its kill.
    pub(super) power_loss: Option<String>,
}

impl NodeProcess {
    pub(super) fn new(program: Arc<dyn RunningProgram>) -> Self {
        Self {
            program,
            is_ready: false,
            is_paused: false,
            is_killed: false,
            is_terminated: false,
            power_loss: None,
        }
    }

    pub(crate) fn is_running(&self) -> bool {
        !self.is_paused && !self.is_killed
    }
}

impl Node {
    pub(super) fn new(id: NodeId) -> Self {
        Self { id, ..Self::default() }
    }

    pub(crate) fn process(&self) -> Option<&NodeProcess> {
        match &self.lifecycle {
            Lifecycle::Up(process) => Some(process),
            _ => None,
        }
    }

    pub(super) fn process_mut(&mut self) -> Option<&mut NodeProcess> {
        match &mut self.lifecycle {
            Lifecycle::Up(process) => Some(process),
            _ => None,
        }
    }

    pub(crate) fn is_up(&self) -> bool {
        self.process().is_some()
    }
}

/// The exit of a node that we did not end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnexpectedExit {
    /// The node.
    pub node: NodeId,
    /// The incarnation that ended.
    pub incarnation: Incarnation,
    /// The exit status.
    pub ending: ExitStatus,
    /// The cause according to its log: the exception or panic, or else the last line.
    pub last_line: String,
    /// The path of its log.
    pub log: PathBuf,
}

impl UnexpectedExit {
    /// Describes it in a clause.
    pub fn describe(&self) -> Text {
        let when = if self.incarnation == Incarnation(0) {
            ""
        } else {
            " after a restart"
        };
        let exit = text!("{} exited unexpectedly{when} ({})", self.node, self.ending);
        match self.last_line.is_empty() {
            true => exit,
            false => exit + ": " + Text::quote(&self.last_line),
        }
    }
}

impl std::fmt::Display for UnexpectedExit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.describe().as_str())
    }
}
