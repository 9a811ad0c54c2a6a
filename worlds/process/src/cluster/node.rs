//! The state of a node: up with a child process, or down.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tribunal_history::{Incarnation, NodeId};

use super::damage::NodeFileDamage;
use crate::children::ExitStatus;
use crate::host::RunningProgram;

/// A node of the cluster and its state.
#[derive(Debug, Default)]
pub(super) struct Node {
    pub(super) id: NodeId,
    /// The current incarnation, or the last one.
    pub(super) incarnation: Incarnation,
    pub(super) lifecycle: Lifecycle,
    /// The size of its log when that incarnation started.
    pub(super) log_start: u64,
    /// True if its member was added to a running cluster, and is not a founder.
    pub(super) has_joined: bool,
    /// True if its member is being removed, so that the node may exit by itself.
    pub(super) is_leaving: bool,
    /// True if it runs the other version of the system from its next start on.
    pub(super) is_upgraded: bool,
    /// Number of disk faults in effect because of which a correct node may exit.
    pub(super) failing_disk_faults: u32,
    /// The damage to its files that has not been undone. A correct node may exit because of it.
    pub(super) damage: Option<NodeFileDamage>,
}

/// The state of a node's process.
#[derive(Debug, Default)]
pub(super) enum Lifecycle {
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
pub(super) struct NodeProcess {
    pub(super) program: Arc<dyn RunningProgram>,
    /// True once it has responded.
    pub(super) is_ready: bool,
    /// True if we sent SIGSTOP.
    pub(super) is_paused: bool,
    /// True if we sent SIGKILL, so that it exits at any moment.
    pub(super) is_killed: bool,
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

    pub(super) fn is_running(&self) -> bool {
        !self.is_paused && !self.is_killed
    }
}

impl Node {
    pub(super) fn new(id: NodeId) -> Self {
        Self { id, ..Self::default() }
    }

    pub(super) fn process(&self) -> Option<&NodeProcess> {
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

    pub(super) fn is_up(&self) -> bool {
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

impl std::fmt::Display for UnexpectedExit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let when = if self.incarnation == Incarnation(0) {
            ""
        } else {
            " after a restart"
        };
        write!(f, "{} exited unexpectedly{when} ({})", self.node, self.ending)?;
        if !self.last_line.is_empty() {
            write!(f, ": {}", self.last_line)?;
        }
        Ok(())
    }
}

/// Size of the part of a log that is read from its end: more than 20 lines of any readable length.
const TAIL_BYTES: u64 = 16 << 10;

/// Returns the last `lines` lines of a log; empty if there is none. The output of a system under test need not be text.
pub fn log_tail(log: &Path, lines: usize) -> String {
    let text = read_tail(log, TAIL_BYTES);
    let all: Vec<&str> = text.lines().collect();
    all[all.len().saturating_sub(lines)..].join("\n")
}

/// Returns at most the last `size` bytes of a log; empty if there is none.
pub(super) fn read_tail(log: &Path, size: u64) -> String {
    let read = || -> std::io::Result<Vec<u8>> {
        let mut file = File::open(log)?;
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(length.saturating_sub(size)))?;
        let mut bytes = Vec::new();
        file.take(size).read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    String::from_utf8_lossy(&read().unwrap_or_default()).into_owned()
}

/// Returns the size of a log; 0 if there is none.
pub(super) fn log_size(log: &Path) -> u64 {
    log.metadata().map_or(0, |metadata| metadata.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_tail_returns_last_lines_of_any_content() {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        assert_eq!(log_tail(file.path(), 2), "");
        std::fs::write(file.path(), b"one\ntwo\nthr\xffee\n").expect("written");
        assert_eq!(log_tail(file.path(), 2), "two\nthr\u{fffd}ee");
        assert_eq!(log_tail(Path::new("/no/such/log"), 2), "");
        std::fs::write(file.path(), "x".repeat(100_000)).expect("written");
        assert_eq!(log_tail(file.path(), 1).len(), 16 << 10);
    }
}
