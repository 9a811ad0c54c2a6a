//! The interface to the places where nodes run.
//!
//! The cluster uses only [`HostKind`], [`Host`] and [`RunningProgram`]. To add a kind of host, implement them in a module of
//! its own, put its settings into `SystemFile`, and add it to `open_deployment` and `SystemFile::has_other_hosts`.

mod connection;
pub(super) mod local;

use std::fmt;
use std::io;
use std::panic::RefUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use nix::sys::signal::Signal;
pub(crate) use tribunal_agent::{Activity, Job, Listener, ProcessState};
use tribunal_history::{ClockEffect, FaultKind, NodeId};

pub(crate) use self::connection::{Connection, describe_unexpected_reply};
use crate::hosts::network::{NetworkWiring, SharedNetwork};
use crate::support::children::{ExitStatus, Process};
use crate::support::error::WorldError;
use crate::system::config::ClusterConfig;
use crate::system::network_mode::NetworkMode;

/// A kind of host, with the settings that a system file has for it.
pub(crate) trait HostKind: fmt::Debug + Send + Sync + RefUnwindSafe {
    /// Connects the nodes, and opens a host for each of them. It may block.
    fn open(&self, config: &ClusterConfig, mode: NetworkMode, nodes: &[NodeId]) -> Result<Deployment, WorldError>;
}

/// A step of the start that may block.
pub(crate) type StartHook = Box<dyn FnOnce() -> Result<(), WorldError> + Send>;

/// The hosts of a cluster, and the network between them.
pub(crate) struct Deployment {
    /// One host for each node, in order.
    pub(crate) hosts: Vec<Box<dyn Host>>,
    pub(crate) wiring: NetworkWiring,
    /// Runs after the system's build command, and before the first node starts.
    pub(crate) after_build: StartHook,
}

impl Deployment {
    pub(crate) fn new(wiring: NetworkWiring, hosts: Vec<Box<dyn Host>>) -> Self {
        Self {
            hosts,
            wiring,
            after_build: Box::new(|| Ok(())),
        }
    }
}

/// The place where one node runs. It outlasts the node's restarts. Dropping it stops everything that runs there.
///
/// A host that loses control of its node reports that to the [`Harness`](crate::Harness), before the program counts as
/// exited.
pub(crate) trait Host: fmt::Debug + Send + Sync {
    /// Starts the node's program. Its output is appended to the job's log.
    fn start(&self, job: Job) -> Result<Arc<dyn RunningProgram>, WorldError>;

    /// Runs a command to its end, with the same view of processes and files as the node's program, whether or not that
    /// is up. Its standard error is appended to the job's log. Dropping the future kills the command.
    fn run(&self, job: Job, limits: CommandLimits) -> BoxFuture<'_, Result<CommandOutput, WorldError>>;

    /// Creates a file. One that exists stays as it is, unless this `replaces` it, which is durable at once.
    fn write_file(&self, path: &Path, contents: &[u8], replaces: bool) -> Result<(), WorldError>;

    /// Returns what a fault would need that this host does not have; none if the fault is possible.
    fn lacks(&self, fault: FaultKind) -> Option<String>;

    /// Returns the network that the node shares with other programs; none if it has a network namespace of its own.
    fn shared_network(&self) -> Option<Arc<dyn SharedNetwork>>;

    /// Translates a path in the run directory or the system's directory to the one that the node's commands see.
    fn locate(&self, path: &Path) -> PathBuf {
        path.to_owned()
    }

    /// Returns true if `name` is a host name of the node, other than n1, n2 and so on.
    fn has_name(&self, _name: &str) -> bool {
        false
    }

    /// Tells the host that the whole cluster has started.
    fn mark_ready(&self) {}

    /// Stops everything that runs here, and waits for that. Nothing can be started afterwards.
    fn close(&self);
}

/// One incarnation of a node's program, with all of its descendants.
pub(crate) trait RunningProgram: fmt::Debug + Send + Sync {
    /// Returns the pid of the first process, on the node's machine.
    fn pid(&self) -> u32;

    /// Returns the ancestor of all processes, if they run on this machine.
    fn root(&self) -> Option<Process>;

    /// Returns the exit status, once no process is left. It does not wait.
    fn poll(&self) -> Option<ExitStatus>;

    /// Sends a signal to every process. It does not wait, and signals arrive in order.
    fn signal(&self, signal: Signal) -> Result<(), WorldError>;

    /// Returns the living processes.
    fn processes(&self) -> BoxFuture<'_, io::Result<Vec<ProcessState>>>;

    /// Returns the stacks at both ends of an interval, and the CPU use in between. The host may fail to respond.
    fn observe(&self, interval: Duration) -> BoxFuture<'_, Option<Activity>>;

    /// Changes the clocks of every process, and returns the pids of those whose clocks are skewed afterwards.
    fn clocks(&self, change: ClockChange) -> BoxFuture<'_, io::Result<Vec<u32>>>;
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
pub(crate) struct CommandLimits {
    /// The timeout.
    pub(crate) within: Duration,
    /// Maximum size of its output, in bytes; the rest is dropped.
    pub(crate) output_max: usize,
}

/// The result of a command.
#[derive(Debug)]
pub(crate) struct CommandOutput {
    /// The exit status; none if the command timed out.
    pub(crate) ending: Option<ExitStatus>,
    pub(crate) stdout: Vec<u8>,
}
