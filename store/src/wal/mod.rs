//! The write-ahead log: everything that a node must not forget.
//!
//! The log is one ordered stream of records (votes, entries, commit points, truncations, purges) in numbered segment
//! files. The stream keeps the order in which consensus made its requests; a vote is never reordered with an entry. One
//! task ([`writer`]) drains the whole queue into one batch, writes it with one write, makes it durable with one sync,
//! and only then completes the callbacks: one sync covers all requests that have arrived meanwhile.
//!
//! Every record has a crc32c, every batch a number and an end mark, and every entry a hash chain over all entries
//! before it, so that recovery ([`recovery`]) can tell a torn write from damage. A torn write is accepted only as the
//! last batch of the last segment, which was never reported as durable; anything else is an error that names file and
//! offset. After a failed sync it is unknown what is durable (the kernel may have dropped the dirty pages and forgotten
//! the error), so the log never tries again: it fails permanently and the node stops.
//!
//! A segment is extended to its full size with `set_len` when it is created, so that later syncs need not write a new
//! file length; the unwritten part reads as zeros, and zeros end the log. Each segment starts with a copy of the state
//! that earlier ones established; segments whose entries are all purged are removed.
//!
//! Limitation: the log cannot tell that its own end is missing, whether sectors of the last batch or the last segment.
//! The watermark outside of it can (`crate::folder`). Snapshots are separate files ([`snapshot`]).
//!
//! `format.md` in this directory specifies the bytes of all files.

mod batch_effects;
pub mod frame;
mod reader;
pub mod record;
pub mod recovery;
pub mod snapshot;
pub mod writer;

use std::io;

use tribunal_history::{LogIndex, MemberId, Term};
use xxhash_rust::xxh3::Xxh3;

use crate::defect::Defects;

pub(crate) use reader::EntryReader;
pub use record::{Ballot, Entry, Position, Record};
pub use recovery::LogImage;
pub use snapshot::SnapshotStore;
pub use tribunal_history::evidence::Chain;
pub use writer::{DurableCallback, Wal};

/// The directory of the segments, relative to the data directory.
pub const FOLDER: &str = "wal";

/// Settings of the log.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Size of a segment file in bytes; a batch that is larger gets a segment of its own size.
    pub segment_bytes: u64,
    /// Planted defects; those of the log act here.
    pub defects: Defects,
    /// The member that owns the log, for a planted defect that only followers have.
    pub member: MemberId,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            segment_bytes: 16 << 20,
            defects: Defects::new(),
            member: MemberId::default(),
        }
    }
}

/// An error in opening or writing the log.
#[derive(Clone, Debug, thiserror::Error)]
pub enum WalError {
    /// An operation on the disk failed.
    #[error("cannot {what} {path}: {message}")]
    Io {
        /// The operation.
        what: &'static str,
        /// The file or directory, relative to the data directory.
        path: String,
        /// The system's error message.
        message: String,
        /// The kind of error, which tells a full disk from a broken one.
        kind: io::ErrorKind,
    },
    /// A file does not hold what was written to it.
    #[error("{path} is damaged at byte {offset}: {what}")]
    Corrupt {
        /// The file, relative to the data directory.
        path: String,
        /// The offset of the damage.
        offset: u64,
        /// The kind of damage.
        what: String,
    },
    /// A file was written by another version of this program.
    #[error("{path} has format version {found}; this program reads version {expected}")]
    Version {
        /// The file.
        path: String,
        /// The version in the file.
        found: u8,
        /// The version that this program reads.
        expected: u8,
    },
    /// The log holds less than was durable.
    #[error(
        "the log ends with batch {found}, and batch {reached} was durable: a file in {FOLDER}/ is missing, cut, or an \
         older copy"
    )]
    Short {
        /// The last batch in the log.
        found: u64,
        /// The last batch that was durable.
        reached: u64,
    },
    /// The log failed before, or its writer is gone.
    #[error("the write-ahead log has stopped: {0}")]
    Stopped(String),
}

impl WalError {
    /// Wraps an error of the disk.
    pub fn io(what: &'static str, path: &str, error: &io::Error) -> Self {
        Self::Io {
            what,
            path: path.to_owned(),
            message: error.to_string(),
            kind: error.kind(),
        }
    }

    /// Returns true if the disk or the user's quota is full.
    pub(crate) fn is_out_of_space(&self) -> bool {
        let kinds = [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded];
        matches!(self, Self::Io { kind, .. } if kinds.contains(kind))
    }

    /// Describes the error, with advice if the disk is full.
    pub(crate) fn message_with_advice(&self) -> String {
        if self.is_out_of_space() {
            return format!("{self}. The data is intact; free some disk space");
        }
        self.to_string()
    }
}

impl From<WalError> for io::Error {
    fn from(error: WalError) -> Self {
        let kind = match &error {
            WalError::Io { kind, .. } => *kind,
            WalError::Corrupt { .. } | WalError::Version { .. } | WalError::Short { .. } => io::ErrorKind::InvalidData,
            WalError::Stopped(_) => io::ErrorKind::BrokenPipe,
        };
        Self::new(kind, error)
    }
}

/// Returns the hash chain after an entry: `xxh3_128(previous, term, index, payload)`, numbers in little-endian. Two
/// logs with equal chains at an index hold the same entries up to it.
pub fn chain(previous: Chain, term: Term, index: LogIndex, payload: &[u8]) -> Chain {
    let mut hash = Xxh3::new();
    hash.update(&previous.0.to_le_bytes());
    hash.update(&term.0.to_le_bytes());
    hash.update(&index.0.to_le_bytes());
    hash.update(payload);
    Chain(hash.digest128())
}
