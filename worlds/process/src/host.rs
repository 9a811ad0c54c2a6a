//! The interface to the place where a node runs: this machine, a container, or a machine reached by SSH.
//!
//! The cluster and the nemesis use only [`Host`] and [`Running`], and do not know which kind they have.

mod connection;
mod local;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use nix::sys::signal::Signal;
pub(crate) use tribunal_agent::{Job, ProcessState};
use tribunal_history::{ClockEffect, FaultKind};

pub(crate) use self::connection::{Connection, reason};
pub(crate) use self::local::Local;
use crate::children::{Ending, Process};
use crate::error::WorldError;

/// The place where one node runs. It outlasts the node's restarts. Dropping it stops everything that runs there.
///
/// A host that loses control of its node reports that to the [`Harness`](crate::Harness), before the program counts as
/// exited.
pub(crate) trait Host: fmt::Debug + Send + Sync {
    /// Starts the node's program. Its output is appended to the job's log.
    fn start(&self, job: Job) -> Result<Arc<dyn Running>, WorldError>;

    /// Runs a command to its end, with the same view of processes and files as the node's program, whether or not that
    /// is up. Its standard error is appended to the job's log. Dropping the future kills the command.
    fn run(&self, job: Job, limits: Limits) -> BoxFuture<'_, Result<Output, WorldError>>;

    /// Creates a file, unless it exists.
    fn write_new(&self, path: &Path, contents: &[u8]) -> Result<(), WorldError>;

    /// Returns what a fault would need that this host does not have; none if the fault is possible.
    fn lacks(&self, fault: FaultKind) -> Option<String>;

    /// Returns the path under which the node's commands find a path of the run directory or the system's directory.
    fn locate(&self, path: &Path) -> PathBuf {
        path.to_owned()
    }

    /// Stops everything that runs here, and waits for that. Nothing can be started afterwards.
    fn close(&self);
}

/// One incarnation of a node's program, with all of its descendants.
pub(crate) trait Running: fmt::Debug + Send + Sync {
    /// Returns the pid of the first process, on the node's machine.
    fn pid(&self) -> u32;

    /// Returns the ancestor of all processes, if they run on this machine.
    fn root(&self) -> Option<Process>;

    /// Returns the exit status, once no process is left. It does not wait.
    fn poll(&self) -> Option<Ending>;

    /// Sends a signal to every process. It does not wait, and signals arrive in order.
    fn signal(&self, signal: Signal) -> Result<(), WorldError>;

    /// Returns the living processes. The errors of this function and the following ones are human-readable.
    fn processes(&self) -> BoxFuture<'_, Result<Vec<ProcessState>, String>>;

    /// Changes the clocks of every process, and returns the pids of those whose clocks are skewed afterwards.
    fn clocks(&self, change: ClockChange) -> BoxFuture<'_, Result<Vec<u32>, String>>;
}

/// A change to the clocks of a node.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ClockChange {
    Skew(ClockEffect),
    Restore,
    Nothing,
}

/// The limits of a command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// The timeout.
    pub(crate) within: Duration,
    /// Maximum size of its output, in bytes; the rest is dropped.
    pub(crate) output_max: usize,
}

/// The result of a command.
#[derive(Debug)]
pub(crate) struct Output {
    /// The exit status; none if the command timed out.
    pub(crate) ending: Option<Ending>,
    pub(crate) stdout: Vec<u8>,
}
