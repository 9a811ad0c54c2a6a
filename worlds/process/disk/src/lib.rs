//! A file system that loses unsynced data when its program is killed, for programs of any kind.
//!
//! `Mounted` covers a data directory with a file system in user space (FUSE), and [`run`] does so for one program in
//! a mount namespace of its own. Writes stay in the memory of the serving process until they are synced to the
//! underlying directory. Killing the program also kills that process, so unsynced data is lost, as after a power
//! failure. A program that exits on its own loses nothing, because its machine keeps running.
//!
//! [`Control`] sets faults and traps from outside. A [`Trap`] holds a file operation, so that the program can be killed
//! at exactly that point. If the disk is told of a kill, at a trap or by [`Control::request_power_failure`], it leaves a
//! state of the [`model`]. Any other kill loses all unsynced data and keeps all names.
//!
//! For crash tests, the disk loses nothing and [records](Control::start_recording) its operations for that model.
//!
//! The mount is invisible outside its namespace and ends with it. It needs no root where users may create namespaces
//! and open `/dev/fuse`.
//!
//! The kernel does not forward `sync(2)` and `syncfs(2)` to such a file system, so they make nothing durable. Extended
//! attributes, device files, `O_TMPFILE` and `RENAME_EXCHANGE` are not supported, and the disk
//! [notes](Control::rejected_calls) each call that it rejects.
#![doc(hidden)]
#![expect(
    clippy::disallowed_methods,
    reason = "a process of its own, with real time and threads: it serves other programs"
)]

mod cluster_names;
mod contents;
mod control;
mod faults;
mod host;
mod inodes;
mod journal;
mod kinds;
pub mod model;
mod power;
mod recording;
mod serve;
mod stalls;
mod state;
mod sync_gate;
mod traps;

pub use self::control::DiscardedChanges;
pub use cluster_names::ClusterNames;
pub use control::Control;
pub use faults::{Counts, Faults};
pub use host::{DiskError, run};
pub use kinds::FileKinds;
pub use recording::{FileOperation, RecordingSettings, monotonic_ns};
pub use sync_gate::{DiskProgress, SyncActivity, SyncGate};
pub use traps::{Held, Matcher, Trap};
