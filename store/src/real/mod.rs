//! The real environment: a member as a process, with the system's clock, files and network.
//!
//! All blocking code is here. Reads, writes to the page cache and most directory operations run on the calling thread,
//! since passing them to another thread costs more than they do. Syncs and removals on the real disk, which wait for
//! the device, run on other threads.

#![expect(
    clippy::disallowed_methods,
    reason = "this is the implementation of Env for real processes: clock, tasks and time come from the system here"
)]

mod authority;
mod calls;
mod client_servers;
mod clock;
mod compactor;
mod config;
mod credentials;
mod deferred;
mod descriptors;
mod disk;
mod env;
mod etcd_data;
mod evidence;
mod jwt_crypto;
mod layout;
mod link_error;
mod listener;
mod log;
mod metrics;
mod monitor;
mod privacy;
mod restore;
mod run;
mod server;
mod shared_calls;
mod sync_thread;
mod systemd;
#[cfg(test)]
mod tests;
mod tls;
mod token_kind;
mod transport;
mod volatile;
mod wal_dir;

pub use clock::RealClock;
pub use compactor::Retention;
pub use config::{DiskKind, NodeConfig};
pub use credentials::{BCRYPT_COST, Credentials};
pub use disk::AnyDisk;
pub use env::RealEnv;
pub use evidence::EvidenceFile;
pub use log::{LogFormat, LogLevel, Logging};
pub use restore::{RestoreConfig, RestoreError, Restored, SnapshotStatus, restore, snapshot_status};
pub use run::run;
pub use server::{AcceptedStream, CallHandler, serve_peers};
pub use tls::{TlsFiles, TlsLimits, TlsPolicy};
pub use token_kind::TokenKind;
pub use transport::GrpcTransport;
