//! The part of the model that one search covers: a layer, its bounds, and a planted defect.
//!
//! A defect never changes the bounds. Finding it thus shows that the same search of the correct protocol could have
//! failed.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use tribunal_history::named_enum;
use tribunal_history::names::UnknownName;
use tribunal_history::text::plural;

use crate::defect::ModelDefect;
use crate::event::ModelState;
use crate::invariant::Invariant;
use crate::state::{ENTRIES_MAX, NODES_MAX, Nodes, State, TERMS_MAX};

named_enum! {
    /// Part of the protocol that is explored together. Each has its own bounds, since everything at once could only be
    /// explored superficially.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum ModelLayer {
        /// Elections, replication and commits, with disks that sync at once and messages that carry all entries. Each
        /// of its steps can be replayed on the store.
        Basic = "basic",
        /// With writes of clients, slow disks and responses, and messages that carry a part of the entries.
        Core = "core",
        /// Like `Core`, with shorter logs and the fourth term that figure 8 of the Raft paper needs.
        Failovers = "failovers",
        /// With linearizable reads and leadership transfers.
        Reads = "reads",
        /// With membership changes.
        Members = "members",
        /// With snapshots that replace the beginning of the log.
        Snapshots = "snapshots",
        /// Like `Core`, with reads, and one message at a time that is delayed, duplicated or lost.
        Messages = "messages",
    }
}

impl ModelLayer {
    /// The layers of the default check. Each of them has the steps of `Basic`.
    pub const DEFAULT: &[Self] = &[
        Self::Core,
        Self::Failovers,
        Self::Reads,
        Self::Members,
        Self::Snapshots,
        Self::Messages,
    ];

    /// Returns the layer with its default bounds.
    pub fn scope(self) -> Scope {
        let basic = Scope {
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
            has_delays: false,
            varies_founders: false,
            defect: None,
        };
        let short = Scope {
            terms: 3,
            entries: 3,
            ..basic
        };
        let core = Scope {
            has_writes: true,
            is_slow: true,
            ..short
        };
        match self {
            Self::Basic => basic,
            Self::Core => core,
            Self::Failovers => Scope {
                terms: 4,
                entries: 2,
                ..core
            },
            Self::Reads => Scope {
                has_writes: true,
                has_reads: true,
                ..short
            },
            Self::Members => Scope {
                nodes: 4,
                has_changes: true,
                varies_founders: true,
                ..short
            },
            Self::Snapshots => Scope {
                has_writes: true,
                has_snapshots: true,
                ..short
            },
            Self::Messages => Scope {
                terms: 2,
                entries: 2,
                has_reads: true,
                has_delays: true,
                ..core
            },
        }
    }
}

impl FromStr for ModelLayer {
    type Err = UnknownName;

    fn from_str(text: &str) -> Result<Self, UnknownName> {
        let found = Self::ALL.into_iter().find(|layer| layer.name() == text);
        found.ok_or_else(|| UnknownName::new("layer", text, Self::ALL.map(Self::name)))
    }
}

/// A cluster, the events that are possible, and the bounds of the exploration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scope {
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
    /// True if a message can stay in flight while other events happen.
    pub has_delays: bool,
    /// True if the cluster can also start with one more voter. Concurrent membership changes lead to disjoint quorums
    /// only if the number of voters is even.
    pub varies_founders: bool,
    /// The mistake planted in the protocol.
    pub defect: Option<ModelDefect>,
}

/// Error for bounds that cannot be explored.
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

impl Scope {
    /// Checks that the model has the capacity for these bounds.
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

    /// Returns the same bounds with this planted defect, or with none.
    #[must_use]
    pub fn with_defect(self, defect: Option<ModelDefect>) -> Self {
        Self { defect, ..self }
    }

    /// Returns true if the scope has the operations that an invariant is about.
    pub fn exercises(&self, invariant: Invariant) -> bool {
        match invariant {
            Invariant::ReadIndexFresh | Invariant::ReadsConfirmed => self.has_reads,
            Invariant::AcknowledgedOnQuorum => self.has_writes,
            _ => true,
        }
    }

    /// Returns false if the planted defect acts in a part of the protocol that this scope leaves out.
    pub fn reaches_defect(&self) -> bool {
        self.defect.is_none_or(|defect| {
            let has_part = match defect.layer() {
                ModelLayer::Members => self.has_changes,
                ModelLayer::Snapshots => self.has_snapshots,
                ModelLayer::Messages => self.has_delays,
                _ => true,
            };
            has_part && self.exercises(defect.harm())
        })
    }

    /// Returns the states in which the cluster can start.
    pub(crate) fn initial_states(&self) -> Vec<ModelState> {
        self.founders()
            .map(|count| State::founded(Nodes::first(count)).into())
            .collect()
    }

    fn founders(&self) -> RangeInclusive<u8> {
        self.founders..=self.founders + u8::from(self.varies_founders && self.founders < self.nodes)
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bounds = [(self.nodes, "node"), (self.terms, "term"), (self.entries, "entry")];
        f.write_str(&bounds.map(|(count, noun)| plural(count, noun)).join(", "))?;

        let (fewest, most) = self.founders().into_inner();
        if fewest == most && fewest != self.nodes {
            write!(f, ", {} initially voting", plural(fewest, "voter"))?;
        }
        if !self.pre_vote {
            f.write_str(", without pre-vote")?;
        }
        if fewest < most {
            write!(f, ", {fewest} or {most} initial voters")?;
        }
        if self.has_delays {
            f.write_str(", 1 message in flight")?;
        }
        match self.defect {
            Some(defect) => write!(f, ", with the planted defect {defect}"),
            None => Ok(()),
        }
    }
}
