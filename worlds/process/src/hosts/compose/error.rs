//! The errors of a Compose project and its engine. None of them says anything about the system under test.

use std::io;
use std::time::Duration;

use tribunal_history::NodeId;
use tribunal_switch::SetupError;

use super::mounts::MountError;

/// The engine is not available, or one of its commands failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum EngineError {
    #[error("no container engine is available; install and start Docker or Podman{}", format_indented(.0))]
    NoneAvailable(Vec<Self>),
    #[error("{0} is not in PATH")]
    NotInstalled(&'static str),
    #[error("{0} names a remote engine, but the containers must run on this machine; unset it")]
    Remote(&'static str),
    #[error("Compose needs Podman's socket {0}; start it with `systemctl start podman.socket`")]
    NoPodmanSocket(String),
    #[error("neither `docker compose` nor `docker-compose` runs; install Docker Compose 2 or later")]
    NoCompose,
    #[error("cannot run `{command}`: {error}")]
    CannotRun { command: String, error: io::Error },
    #[error("`{command}` failed: {message}")]
    Failed { command: String, message: String },
    #[error("`{command}` did not finish within {within:?}")]
    TimedOut { command: String, within: Duration },
}

/// A project cannot be started, or Tribunal has lost control of one of its containers.
#[derive(Debug, thiserror::Error)]
pub(super) enum ComposeError {
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error(transparent)]
    Mount(#[from] MountError),
    #[error(transparent)]
    Switch(#[from] SetupError),
    #[error("cannot {0}: {1}")]
    Io(&'static str, io::Error),
    #[error("attaching the switch to containers needs root; run this command with sudo")]
    NeedsRoot,
    #[error("`compose config` printed invalid JSON ({0}); install Compose 2 or later")]
    InvalidConfig(#[from] serde_json::Error),
    #[error(
        "the image {image} is for {found}, and this machine is {own}; use an image for {own}, or set `platform` in the \
         service to emulate it"
    )]
    ForeignArchitecture {
        image: String,
        found: String,
        own: &'static str,
    },
    #[error("volumes.{0} is external, and a test must not change it; remove `external` in the Compose file")]
    ExternalVolume(String),
    #[error(
        "the Compose file has no active service {0:?}; correct `services`, or activate its profile with COMPOSE_PROFILES"
    )]
    UnknownService(String),
    #[error("the service {0:?} has replicas; list them in `services` as \"{0}-1\", \"{0}-2\" and so on")]
    UnlistedReplicas(String),
    #[error("the service {0:?} has no network of its own; remove `network_mode`")]
    NoOwnNetwork(String),
    #[error("the nodes use the networks {0:?}; put them all on exactly one")]
    SeveralNetworks(Vec<String>),
    #[error(
        "the host name {0} belongs to a service that is not the node {0}; rename it, or put it at that position of \
         `services`"
    )]
    ReservedName(NodeId),
    #[error("10.128.0.0/9 has no free network; set a `subnet` for the network in the Compose file")]
    NoFreeSubnet,
    #[error("the subnet of the network {0:?} is too small; use a shorter prefix")]
    SubnetTooSmall(String),
    #[error("Compose created no container for the service {0:?}")]
    NoContainer(String),
    #[error(
        "the container's process is not visible here, so the switch cannot be attached; use an engine that runs on this \
         machine, not in a virtual machine as Docker Desktop does"
    )]
    ProcessNotVisible,
    #[error("the engine returned the exit code {0:?}")]
    InvalidExitCode(String),
}

impl ComposeError {
    /// Returns a function that wraps the error of `action`, such as "write a temporary file".
    pub(super) fn io(action: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |error| Self::Io(action, error)
    }
}

fn format_indented(errors: &[EngineError]) -> String {
    errors.iter().map(|error| format!("\n  {error}")).collect()
}
