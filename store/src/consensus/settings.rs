//! The settings of a member, and the errors of its start.

use std::time::Duration;

use openraft::ConfigError;

use super::cluster::identity::{Identity, Peer};
use crate::defect::Defects;
use crate::wal::{self, WalError};

/// Default number of entries that stay in the log after a snapshot, so that a member that is a little behind needs no
/// snapshot; as in etcd.
pub const ENTRIES_KEPT: u64 = 5_000;

/// Default quota in bytes for keys and values with their history: the most that etcd recommends.
pub const QUOTA_BYTES: u64 = 8 << 30;

/// Configuration of a member.
#[derive(Clone, Debug)]
pub struct NodeSettings {
    /// The member's name, which must be one of `peers`.
    pub name: String,
    /// The initial cluster; the same on all its members. For a member that joins: the current members and itself.
    pub peers: Vec<Peer>,
    /// The initial cluster's token.
    pub token: String,
    /// URLs for clients.
    pub client_urls: Vec<String>,
    /// Time between a leader's heartbeats.
    pub heartbeat: Duration,
    /// The election timeout; more than two heartbeats. A follower stands for election after 1.5 to 2 of these without a
    /// heartbeat.
    pub election: Duration,
    /// The identity of a member that joins an existing cluster, and waits for its log. `None` for a member of the
    /// initial cluster, whose id follows from its entry in `peers`.
    pub joining: Option<Identity>,
    /// Entries between snapshots.
    pub snapshot_count: u64,
    /// Entries that stay in the log after a snapshot.
    pub entries_kept: u64,
    /// Limit on the size of the database: keys and values with their history.
    pub quota_bytes: u64,
    /// Settings of the log.
    pub wal: wal::Settings,
    /// True if the member goes on alone from its directory: the others are permanently lost.
    pub forces_new_cluster: bool,
    /// Planted defects.
    pub defects: Defects,
}

/// An error in starting a member.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The member's name is not in the initial cluster.
    #[error("member {name:?} is not in the initial cluster, which has {known}")]
    NotAMember {
        /// The name.
        name: String,
        /// The names in the initial cluster.
        known: String,
    },
    /// The disk cannot be read or written.
    #[error(transparent)]
    Wal(#[from] WalError),
    /// The directory is damaged, incomplete, or another member's.
    #[error("{why}. {remedy}")]
    Folder {
        /// The problem.
        why: String,
        /// Advice on how to recover.
        remedy: String,
    },
    /// A new cluster was to be forced from an empty directory.
    #[error(
        "`--force-new-cluster` goes on from what the data folder holds, and it holds nothing: name the folder of the member that \
         has most of the data, or leave the flag out"
    )]
    NothingToForce,
    /// Heartbeat interval and election timeout do not fit.
    #[error("heartbeat interval and election timeout do not fit: {0}")]
    Timers(#[from] ConfigError),
    /// openraft could not start.
    #[error("consensus cannot start: {0}")]
    Consensus(String),
}
