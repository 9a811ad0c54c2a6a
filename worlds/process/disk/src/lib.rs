//! A file system that loses unsynced data when its program is killed, for programs of any kind.
//!
//! [`run`] gives a program its own disk: in its mount namespace, a file system in user space (FUSE) covers its data
//! folder. Writes stay in the memory of the process that serves the file system until they are synced to the underlying
//! folder. A kill of the program also kills that process, and unsynced data is gone, as after a power failure. A
//! program that ends by itself loses nothing, since its machine goes on.
//!
//! Name changes are durable at once: a file that was created, renamed or deleted stays so. A sync that is interrupted
//! by the kill leaves torn writes.
//!
//! The namespace and its mount end with the last process in it, however that ends. The file system is invisible
//! outside, and needs no root where users may create namespaces and open `/dev/fuse`.
//!
//! Not supported: hard links, extended attributes, devices.
#![expect(
    clippy::disallowed_methods,
    reason = "a process of its own, with real time and threads: it serves other programs"
)]

mod contents;
mod faults;
mod host;
mod nodes;
mod serve;

pub use faults::{Control, Counts, Faults};
pub use host::{DiskError, run};
