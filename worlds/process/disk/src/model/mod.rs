//! What a disk may hold after a power failure.
//!
//! The model is a pure function. [`DiskModel`] takes recorded file operations, and keeps the list of the changes that
//! no sync has made durable. A [`Loss`] gives some of them a [`Fate`], and determines one crash state.
//!
//! | Rule | `posix` | `ext4` | Source |
//! |---|---|---|---|
//! | A sync of a file keeps its data, its length and its attributes. | yes | yes | 1 |
//! | A write with `O_SYNC` or `O_DSYNC` keeps only its own pages. | yes | yes | 8 |
//! | A sync of a directory keeps the name changes in it. | yes | yes | 1 |
//! | Each unsynced sector holds any of its versions, in any file. | yes | yes | 2, 3 |
//! | A rename is atomic, and changes of one name stay in order. | yes | yes | 2 |
//! | A failed sync marks its pages clean, so later syncs skip them. | yes | yes | 4 |
//! | Changes of names, lengths and attributes stay in order, and are durable after 5 seconds. | no | yes | 2, 5 |
//! | A sync keeps those up to its file's last one, and all if it allocates blocks. | no | yes | 9 |
//! | Data is written back after 30 seconds. | no | yes | 6 |
//! | An append never shows garbage. Zeros fill only whole new pages, or the rest of the old last page. | no | yes | 2, 5, 7, 10 |
//! | An append is cut only at the end of a page. | no | yes | 2 |
//!
//! 1. fsync(2).
//! 2. Pillai et al., "All File Systems Are Not Created Equal", OSDI 2014, table 1 and section 3.
//! 3. SQLite, "Atomic Commit In SQLite", section 2. It also allows tears within a sector, which are an option here.
//! 4. Rebello et al., "Can Applications Recover from fsync Failures?", ATC 2020, section 3.
//! 5. ext4(5), the options `data=ordered` and `commit`.
//! 6. Linux, `Documentation/admin-guide/sysctl/vm.rst`, `dirty_expire_centisecs`.
//! 7. Linux, `fs/xfs/xfs_aops.c`: the length grows when any write at the end completes.
//! 8. open(2).
//! 9. Linux, `fs/ext4/fsync.c`: a sync waits for the transaction in the inode's `i_sync_tid` or `i_datasync_tid`.
//! 10. Linux, `fs/ext4/inode.c`: `ext4_da_do_write_end` raises `i_disksize` at once if the last block is allocated.
//!
//! `ext4` allows a state if either file system does. For example, only ext4 flushes a file that is renamed over another,
//! so that file may be empty. Where a rule depends on the kernel's version, `ext4` allows the fewer states.

mod choices;
mod describe;
mod replay;
#[cfg(test)]
mod tests;
mod tree;
mod unsynced;

pub use choices::LossPattern;
pub use replay::{DiskModel, UnknownPath};
pub use tree::FileTree;
pub(crate) use unsynced::{ChangeEffect, ChangeOrigin};
pub use unsynced::{Fate, Level, Loss, Unsynced};

/// The unit in which the kernel caches a file.
pub(crate) const PAGE: u64 = 4096;

/// The unit that a disk writes atomically.
pub(crate) const SECTOR: u64 = 512;
