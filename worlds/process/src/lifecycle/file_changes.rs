//! The record of the damage to the files of a node. `faults/damage.rs` causes and undoes it.

use std::path::PathBuf;

use tribunal_nemesis::Effect;

/// The damage to the files of one node that has not been undone.
#[derive(Debug, Default)]
pub(crate) struct NodeFileDamage {
    pub(crate) changes: Vec<FileChange>,
    /// The effect of the last attempt to damage a file.
    pub(crate) last_effect: Option<Effect>,
}

/// A change to a file, with the data needed to undo it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum FileChange {
    /// A byte with another value.
    Flipped {
        path: PathBuf,
        offset: u64,
        before: u8,
        after: u8,
    },
    /// A file that was truncated to `length`; the rest is kept in another file.
    Truncated { path: PathBuf, length: u64, rest: PathBuf },
    /// A file that was replaced by a copy with this digest; the original is kept as `newer`.
    Replaced {
        path: PathBuf,
        digest: [u8; 32],
        newer: PathBuf,
    },
}
