//! Settings of an exploration: size of the cluster, limits of terms and logs, and possible events.

use std::fmt;
use std::str::FromStr;

use tribunal_history::named_enum;

use crate::compat::Defect;
use crate::state::{ENTRIES_MAX, NODES_MAX, TERMS_MAX};

named_enum! {
    /// Part of the protocol that is explored together. Each has its own bounds, since everything at once could only be
    /// explored superficially.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub enum Layer: &'static str {
        /// Elections, replication and commits, with disks that sync at once and messages that carry all entries. Each
        /// of its steps can be replayed on the store.
        Basic = "basic" => "elections with pre-vote, replication, commits and crashes",
        /// With writes of clients, slow disks and responses, and messages that carry a part of the entries.
        Core = "core" => "the same with writes, unsynced entries, lost responses and partial replication",
        /// With linearizable reads and leadership transfers.
        Reads = "reads" => "linearizable reads and leadership transfers",
        /// With membership changes.
        Members = "members" => "membership changes that add or remove one voter at a time",
        /// With snapshots that replace the beginning of the log.
        Snapshots = "snapshots" => "snapshots that are taken, sent and installed in place of a log",
    }
}

impl Layer {
    /// Returns a short description.
    pub fn summary(self) -> &'static str {
        self.details()
    }

    /// Returns the usual bounds.
    pub fn settings(self) -> Settings {
        let basic = Settings {
            nodes: 3,
            founders: 3,
            terms: 4,
            entries: 4,
            pre_vote: true,
            has_writes: false,
            is_slow: false,
            has_reads: false,
            has_changes: false,
            has_snapshots: false,
            defect: None,
        };
        match self {
            Self::Basic => basic,
            Self::Core => Settings {
                terms: 3,
                entries: 3,
                has_writes: true,
                is_slow: true,
                ..basic
            },
            Self::Reads => Settings {
                terms: 3,
                entries: 3,
                has_writes: true,
                has_reads: true,
                ..basic
            },
            Self::Members => Settings {
                nodes: 4,
                terms: 3,
                entries: 3,
                has_changes: true,
                ..basic
            },
            Self::Snapshots => Settings {
                terms: 3,
                entries: 3,
                has_writes: true,
                has_snapshots: true,
                ..basic
            },
        }
    }
}

impl FromStr for Layer {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let names = Self::ALL.map(Self::name);
        let found = Self::ALL.into_iter().find(|layer| layer.name() == text);
        found.ok_or_else(|| tribunal_history::names::UnknownName::new("layer", text, names).to_string())
    }
}

/// A cluster, the events that are possible, and the bounds of the exploration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Number of nodes.
    pub nodes: u8,
    /// Number of nodes that vote at first.
    pub founders: u8,
    /// Last term in which an election may begin.
    pub terms: u8,
    /// Most entries in a log.
    pub entries: u8,
    /// True if a node stands only if a quorum would vote for it. Without it more elections are possible, including all
    /// that are possible with it.
    pub pre_vote: bool,
    /// True if clients write: a term may have entries besides the one with which its leader begins.
    pub has_writes: bool,
    /// True if disks and responses are slow: a crash loses unsynced data, a response to a vote request may be lost, and
    /// a message may carry a part of the log.
    pub is_slow: bool,
    /// True if clients read, and leaders transfer their leadership.
    pub has_reads: bool,
    /// True if voters are added and removed.
    pub has_changes: bool,
    /// True if nodes make snapshots, and drop the entries in them.
    pub has_snapshots: bool,
    /// The mistake planted in the protocol.
    pub defect: Option<Defect>,
}

/// Error for settings that cannot be explored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what} must be between {least} and {most}, not {given}")]
pub struct OutOfRange {
    /// The setting that is out of range.
    pub what: &'static str,
    /// The smallest possible value.
    pub least: u8,
    /// The largest possible value.
    pub most: u8,
    /// The given value.
    pub given: u8,
}

impl Settings {
    /// Checks that the model has the capacity for these settings.
    ///
    /// # Errors
    /// If a bound is out of range; the first one is returned.
    pub fn check(&self) -> Result<(), OutOfRange> {
        let ranges = [
            ("the number of nodes", 1, NODES_MAX as u8, self.nodes),
            ("the number of initial voters", 1, self.nodes, self.founders),
            ("the number of terms", 1, TERMS_MAX, self.terms),
            ("the number of entries", 1, ENTRIES_MAX as u8, self.entries),
        ];
        for (what, least, most, given) in ranges {
            if !(least..=most).contains(&given) {
                return Err(OutOfRange {
                    what,
                    least,
                    most,
                    given,
                });
            }
        }
        Ok(())
    }
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plural = |count: u8, one: &str, more: &str| format!("{count} {}", if count == 1 { one } else { more });
        write!(
            f,
            "{}, {}, {}",
            plural(self.nodes, "node", "nodes"),
            plural(self.terms, "term", "terms"),
            plural(self.entries, "entry", "entries")
        )?;
        if self.founders != self.nodes {
            write!(f, ", {} initially voting", plural(self.founders, "voter", "voters"))?;
        }
        if !self.pre_vote {
            f.write_str(", without pre-vote")?;
        }
        match self.defect {
            Some(defect) => write!(f, ", with the planted defect {defect}"),
            None => Ok(()),
        }
    }
}
