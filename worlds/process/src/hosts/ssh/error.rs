//! The reasons why an SSH host cannot be used.

use std::io;
use std::path::PathBuf;

use super::upload::ENTRIES_MAX;
use crate::support::error::WorldError;

/// An error on one host. [`SshError`](super::SshError) adds the name of the host.
#[derive(Debug, thiserror::Error)]
pub(super) enum HostError {
    #[error(transparent)]
    Local(#[from] io::Error),
    #[error(transparent)]
    Spawn(#[from] WorldError),
    #[error("there is no `ssh` in PATH; install the OpenSSH client")]
    NoSshClient,
    #[error("no response within {seconds} s")]
    TimedOut { seconds: u64 },
    /// The last words of `ssh`, of a command on the host, or of the agent.
    #[error("{0}")]
    Remote(String),
    #[error("cannot log in: {cause}\ncheck that `ssh {destination} true` works without a prompt")]
    Login { destination: String, cause: Box<Self> },
    #[error("nodes need Linux, but `uname` printed {0:?}")]
    NotLinux(String),
    #[error("its SSH server does not report its address; use --network private")]
    NoAddress,
    #[error("{}", crate::support::helper::INSTALL)]
    NoAgent,
    #[error("cannot read the agent {0:?}: {1}")]
    AgentUnreadable(PathBuf, io::Error),
    #[error(
        "it is an {host} machine, but the agent is built for {agent}; build one with `cargo build --release -p \
         tribunal-agent --target {host}-unknown-linux-musl`, and set `agent` in [ssh] to its path"
    )]
    AgentArchitecture { host: String, agent: &'static str },
    #[error("cannot copy the agent to {0}: {1}")]
    AgentCopy(String, Box<Self>),
    #[error("the agent does not start: {0}; if its directory is mounted `noexec`, set `agent_directory` in [ssh]")]
    AgentStart(Box<Self>),
    #[error(transparent)]
    Pattern(#[from] glob::PatternError),
    #[error("`upload` has {pattern:?}, which matches no file in {directory:?}")]
    NothingToUpload { pattern: String, directory: PathBuf },
    #[error("`upload` matches more than {ENTRIES_MAX} files; install large programs on the hosts instead")]
    TooManyUploads,
    #[error("cannot read {0:?}: {1}")]
    Unreadable(PathBuf, io::Error),
    #[error("cannot upload {0:?}: {1}")]
    Upload(PathBuf, String),
}
