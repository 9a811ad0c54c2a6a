//! etcd's services on plain messages: validation, reads, proposals, headers. Independent of transport and gRPC library.
//!
//! A service belongs to one member and is generic over [`Consensus`], so that it can be tested without a cluster.
//! Errors are [`ApiError`]s with etcd's codes and messages, which clients compare.

mod auth;
mod claim;
mod cluster;
pub mod consensus;
pub mod dispatch;
pub mod error;
mod header;
mod kv;
mod lease;
mod limits;
mod maintenance;
mod planted;
mod range_stream;
mod snapshot;
mod state;
pub mod validate;
mod watch;

pub use auth::AuthService;
pub(crate) use claim::ClaimService;
pub use cluster::ClusterService;
pub(crate) use consensus::ChangedMembers;
pub use consensus::{Applied, Barrier, Consensus, Context, MemberChange, MemberInfo, NodeStatus};
pub use dispatch::{dispatch, method};
pub use error::{ApiError, Code};
pub use kv::KvService;
pub use lease::LeaseService;
pub(crate) use limits::REQUEST_BYTES_CEILING;
pub use limits::RequestLimits;
pub use maintenance::{ETCD_VERSION, MaintenanceService};
pub(crate) use range_stream::range_stream;
pub use snapshot::SnapshotFile;
pub(crate) use state::is_served_at_once;
pub use state::{MemberState, admit};
pub use watch::{WatchService, WatchSettings};
