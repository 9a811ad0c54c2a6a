//! Mistakes that can be planted in the protocol. Implementations of Raft have made each of them, and each shows that
//! the model and its invariants would detect it.

use std::str::FromStr;

use tribunal_history::named_enum;

use crate::invariant::Invariant;
use crate::settings::{Layer, Settings};

named_enum! {
    /// A mistake in the protocol.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub enum Defect: &'static str {
        /// A restarted node remembers its term, but not its vote.
        VoteNotPersisted = "vote-not-persisted" => "a node forgets its vote when it restarts",
        /// A leader commits an entry of an earlier term once a majority has it (Raft paper, figure 8).
        OlderTermByCount = "older-term-by-count" => "a leader commits an entry of an earlier term by counting replicas",
        /// A leader answers reads without checking that it still leads.
        ReadWithoutQuorum = "read-without-quorum" => "a leader serves reads without confirming that it is still the leader",
        /// Entries are reported as durable before they are.
        AckBeforeSync = "ack-before-sync" => "entries are acknowledged before they are durable",
        /// A leader changes the members before an entry of its own term is committed (Ongaro, "bug in single-server
        /// membership changes", raft-dev 2015).
        ChangeBeforeCommit = "change-before-commit"
            => "membership changes before the leader has committed an entry of its own term",
        /// A leader counts its own copy twice.
        ProgressMiscounted = "progress-miscounted" => "a leader counts its own copy of an entry twice",
        /// A late snapshot replaces a log that continues after it.
        SnapshotOverNewerLog = "snapshot-over-newer-log" => "a late snapshot replaces a newer log",
    }
}

impl Defect {
    /// Returns a description in one sentence.
    pub fn summary(self) -> &'static str {
        self.details()
    }

    /// Returns the invariant that the defect finally violates, for which a search looks. Others are violated on the
    /// way.
    pub fn harm(self) -> Invariant {
        match self {
            Self::VoteNotPersisted => Invariant::OneLeader,
            Self::ReadWithoutQuorum => Invariant::ReadIndexFresh,
            Self::OlderTermByCount
            | Self::AckBeforeSync
            | Self::ChangeBeforeCommit
            | Self::ProgressMiscounted
            | Self::SnapshotOverNewerLog => Invariant::LeaderHasAll,
        }
    }

    /// Returns the smallest bounds in which the defect causes that violation.
    pub fn settings(self) -> Settings {
        let (layer, nodes, terms, entries) = match self {
            Self::VoteNotPersisted => (Layer::Basic, 3, 1, 1),
            Self::OlderTermByCount => (Layer::Core, 3, 4, 2),
            Self::ReadWithoutQuorum => (Layer::Reads, 3, 2, 2),
            Self::AckBeforeSync | Self::ProgressMiscounted => (Layer::Core, 3, 2, 2),
            Self::ChangeBeforeCommit => (Layer::Members, 4, 3, 3),
            Self::SnapshotOverNewerLog => (Layer::Snapshots, 3, 2, 2),
        };
        Settings {
            nodes,
            founders: nodes,
            terms,
            entries,
            defect: Some(self),
            ..layer.settings()
        }
    }
}

impl FromStr for Defect {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let names = Self::ALL.map(Self::name);
        let found = Self::ALL.into_iter().find(|defect| defect.name() == text);
        found.ok_or_else(|| tribunal_history::names::UnknownName::new("defect", text, names).to_string())
    }
}
