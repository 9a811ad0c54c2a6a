//! Faults of data directories: changes to files while the node is down.

use serde::{Deserialize, Serialize};

use super::FaultKind;

/// A change that an operator makes to the data directory of a node that is down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(tag = "what", rename_all = "kebab-case", deny_unknown_fields)]
pub enum FolderEffect {
    /// Everything in it is deleted.
    Wiped,
    /// Some files are deleted.
    Deleted {
        /// The deleted part.
        part: FolderPart,
    },
    /// A file is truncated.
    Cut {
        /// The part with the file; its last file if there are several.
        part: FolderPart,
        /// Percentage of the written data that is left.
        percent: u32,
    },
    /// Some files are replaced by older copies.
    Restored {
        /// The replaced part.
        part: FolderPart,
    },
}

/// A part of a node's data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FolderPart {
    /// The log.
    Log,
    /// The snapshot.
    Snapshot,
    /// The node's identity.
    Identity,
}

impl FolderPart {
    /// Returns the name in files.
    pub fn name(self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::Snapshot => "snapshot",
            Self::Identity => "identity",
        }
    }
}

impl FolderEffect {
    pub(super) fn kind(self) -> FaultKind {
        match self {
            Self::Wiped => FaultKind::WipedFolder,
            Self::Deleted { .. } => FaultKind::DeletedFiles,
            Self::Cut { .. } => FaultKind::CutFile,
            Self::Restored { .. } => FaultKind::OldFiles,
        }
    }

    pub(super) fn describe_parameters(self) -> Option<String> {
        match self {
            Self::Wiped => None,
            Self::Deleted { part } | Self::Restored { part } => Some(part.name().to_owned()),
            Self::Cut { part, percent } => Some(format!("{}, to {percent} %", part.name())),
        }
    }
}
