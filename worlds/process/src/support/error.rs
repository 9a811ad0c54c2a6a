//! Errors between Tribunal and the machine; their messages say what to do.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use tribunal_history::NodeId;
use tribunal_history::names::UnknownName;

use super::file_error::SystemFileError;

/// The names of the systems that come with Tribunal. A test in `system/shipped.rs` keeps them equal to `Shipped::ALL`.
pub(crate) const SHIPPED_NAMES: &[&str] = &[
    "kafka",
    "kine",
    "mariadb",
    "mongodb",
    "nats",
    "nats-synced",
    "patroni",
    "postgres",
    "redis",
    "redis-cluster",
    "redis-wait",
    "seaweedfs",
    "zookeeper",
    "zookeeper-local",
];

/// An error in starting or controlling a cluster. None of these says anything about the system's correctness.
#[derive(Debug, thiserror::Error)]
pub enum WorldError {
    /// `--system` has an unknown value.
    #[error("{}", unknown_system(.0))]
    UnknownSystem(String),

    /// `--system` names a file with an error.
    #[error(transparent)]
    SystemFile(#[from] SystemFileError),

    /// The build command of a system failed.
    #[error("the system could not be built: {reason}; the end of {log:?}:\n{tail}")]
    Build {
        /// The result of the command.
        reason: String,
        /// The log with its output.
        log: PathBuf,
        /// The last lines of the log.
        tail: String,
    },

    /// `--disk` has an unknown value.
    #[error("{}", UnknownName::new("disk", .0, ["volatile", "real"]))]
    UnknownDisk(String),

    /// A requested port is not available.
    #[error("cannot listen on {at}: {reason}")]
    PortTaken {
        /// The address.
        at: std::net::SocketAddr,
        /// The reason, and what to do about it.
        reason: String,
    },

    /// `--upgrade-to` was used for a system that a file describes.
    #[error(
        "the other version of {0} must be a system file, or OPTION=VALUE for the same file, and both must start \
         their nodes on this machine"
    )]
    NoOtherVersion(String),

    /// Defects were requested for a system other than the bundled store.
    #[error("defects can be planted only in the bundled store, not in {system}; remove {defects}")]
    NotOurs {
        /// The system, as in `--system`.
        system: String,
        /// The names of the defects.
        defects: String,
    },

    /// The system's program does not exist.
    #[error("there is no {program:?} {place}: install it, or name it with `--system {flag}`")]
    ProgramMissing {
        /// The program.
        program: PathBuf,
        /// The place where it was searched.
        place: &'static str,
        /// An example of a valid `--system`.
        flag: &'static str,
    },

    /// A version of etcd is not installed and cannot be built.
    #[error("etcd {version} is not available: {reason}")]
    NoSuchVersion {
        /// The version.
        version: String,
        /// The reason, and what to do about it.
        reason: String,
    },

    /// The system's program exists but cannot be executed.
    #[error("{program:?} cannot be executed: {reason}")]
    ProgramUnusable {
        /// The path.
        program: PathBuf,
        /// The reason.
        reason: String,
    },

    /// The program does not report an etcd version.
    #[error("{program:?} is not an etcd: `--version` printed {output:?}")]
    NotEtcd {
        /// The path.
        program: PathBuf,
        /// The first line of its output, or the reason why there is none.
        output: String,
    },

    /// The number of nodes is not supported.
    #[error("a cluster has 1 to {max} nodes, not {asked}")]
    NodeCount {
        /// The requested number.
        asked: u16,
        /// The maximum.
        max: u16,
    },

    /// A file or directory of the run could not be created, opened or removed.
    #[error("cannot {action} {path:?}: {source}; is the directory of the run writable and the disk not full?")]
    File {
        /// The operation.
        action: &'static str,
        /// The path.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },

    /// No block of loopback addresses is free.
    #[error("found no free addresses for the nodes: {last}; something listens on all addresses at the ports {ports}")]
    NoAddresses {
        /// The ports that were tried.
        ports: String,
        /// The error of the last attempt.
        last: io::Error,
    },

    /// The proxy between the nodes could not be started.
    #[error("cannot start the links between the nodes: {0}")]
    Links(#[source] io::Error),

    /// A child process could not be started.
    #[error("cannot start {program:?}: {source}")]
    Spawn {
        /// The program.
        program: PathBuf,
        /// The system's error.
        source: io::Error,
    },

    /// A signal could not be sent, or did not have its effect.
    #[error("{signal} to process {pid} failed: {reason}")]
    Signal {
        /// The name of the signal.
        signal: &'static str,
        /// The pid of the process.
        pid: u32,
        /// The reason.
        reason: String,
    },

    /// The cluster has already been shut down.
    #[error("the cluster was taken down")]
    Closed,

    /// A node exited before the cluster was ready.
    #[error("{node} failed to start ({status}); from {log:?}:\n{tail}")]
    DiedAtStart {
        /// The node.
        node: NodeId,
        /// Its exit status.
        status: String,
        /// Its log.
        log: PathBuf,
        /// The last lines of the log.
        tail: String,
    },

    /// The cluster did not become ready in time.
    #[error("the cluster was not ready within {within:?}: {what}; from {log:?}:\n{tail}")]
    NotReady {
        /// The time limit.
        within: Duration,
        /// The missing condition.
        what: String,
        /// The log of a node that was not ready.
        log: PathBuf,
        /// The last lines of the log.
        tail: String,
    },
}

impl WorldError {
    /// Returns a function that makes the error of a file operation.
    pub(crate) fn file_error_mapper(action: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::File { action, path, source }
    }
}

fn unknown_system(text: &str) -> UnknownName {
    let known = ["builtin", "etcd"].into_iter().chain(SHIPPED_NAMES.iter().copied());
    // In `etdc:3.6.17`, only the first part can be compared with the known names.
    let name = text
        .split(':')
        .next()
        .filter(|name| !known.clone().any(|known| known == *name));
    UnknownName::new("system", name.unwrap_or(text), known.chain(["FILE.toml"])).listed_as("systems")
}
