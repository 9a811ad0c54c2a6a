//! Clusters of real processes on this machine, connected by links that can be cut.
//!
//! A [`Cluster`] starts the nodes of a [`System`] as child processes. Each has its own addresses, and its peers reach
//! it through [`Links`]. With a [`ClusterTarget`], a nemesis kills, pauses and isolates nodes, and gets proof of each
//! effect: a reaped pid, stopped threads, bytes held back. No child process outlives Tribunal, however that ends
//! ([`children`]). Members are added and removed through the store's API ([`tribunal_world::operator`]).
//!
//! Nodes may also run on other machines ([`ssh`]). Time is the machine's own, so a run can be repeated with the same schedule but not
//! replayed exactly.
#![doc(hidden)]
#![expect(
    clippy::disallowed_methods,
    reason = "processes, sockets and their timeouts are this world's own; no code under simulation is here"
)]

pub mod addresses;
pub mod children;
pub mod client;
pub mod cluster;
pub mod compose;
mod declared;
pub mod embedded;
pub mod env;
pub mod error;
mod harness;
pub mod helper;
mod host;
pub mod link;
pub mod logs;
pub mod messages;
pub mod network;
mod procfs;
pub mod ssh;
mod status_fields;
#[doc(hidden)]
pub mod supervisor;
pub mod system;
mod world;

pub use addresses::Addresses;
pub use children::{
    CANNOT_EXECUTE, Child, ExitStatus, Launch, NOT_FOUND, Process, SpawnOptions, Spawner, own_executable,
};
pub use client::TonicClient;
pub use cluster::{Cluster, ClusterConfig, ClusterTarget, NodeStatus, UnexpectedExit, log_tail, try_own_disks};
pub use env::{ToolClock, ToolEnv, ToolRuntime};
pub use error::WorldError;
#[doc(hidden)]
pub use harness::{Harness, LOG_FILE, StartStep};
pub use link::{BlockedTraffic, LinkConfig, LinkEnd, Links};
pub use messages::{MessageClient, ProtocolErrors};
pub use network::NetworkMode;
pub use system::{Builtin, DiskMode, Etcd, Snapshots, System, SystemFile, sha256_file};
pub use tribunal_disk as disk;
pub use world::{ProcessClient, ProcessWorld};

// Names from earlier releases.
#[cfg(not(without_aliases))]
#[doc(hidden)]
pub use {children::Ending, children::Surroundings, link::Blocked, link::Terms, messages::Troubles};
