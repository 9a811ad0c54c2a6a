//! Mistakes that can be planted in the protocol. Implementations of Raft have made each of them, and each shows that
//! the model and its invariants would detect it.

use std::str::FromStr;

use tribunal_history::named_enum;
use tribunal_history::names::UnknownName;

use crate::invariant::Invariant;
use crate::scope::ModelLayer;

named_enum! {
    /// A mistake in the protocol. If the bundled store has the same defect, it has the same name.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub enum ModelDefect: (ModelLayer, Invariant, &'static str) {
        /// A leader responds to a write once its own copy is durable.
        AckBeforeQuorum = "ack-before-quorum" => (
            ModelLayer::Core,
            Invariant::AcknowledgedOnQuorum,
            "a leader acknowledges a write before a quorum has it",
        ),
        /// Every node reports entries as durable before they are.
        AckBeforeSync = "ack-before-sync" => (
            ModelLayer::Core,
            Invariant::LeaderHasAll,
            "entries are acknowledged before they are durable",
        ),
        /// Only followers report entries as durable before they are.
        CountUnsyncedFollower = "count-unsynced-follower" => (
            ModelLayer::Core,
            Invariant::LeaderHasAll,
            "a follower acknowledges entries before they are durable",
        ),
        /// A restarted node remembers its term, but not its vote.
        VoteNotSynced = "vote-not-synced" => (
            ModelLayer::Core,
            Invariant::OneLeader,
            "a node forgets its vote when it restarts",
        ),
        /// A leader commits an entry of an earlier term once a majority has it (Raft paper, figure 8).
        OlderTermByCount = "older-term-by-count" => (
            ModelLayer::Failovers,
            Invariant::LeaderHasAll,
            "a leader commits an entry of an earlier term by counting replicas",
        ),
        /// A leader counts its own copy twice.
        ProgressMiscounted = "progress-miscounted" => (
            ModelLayer::Core,
            Invariant::LeaderHasAll,
            "a leader counts its own copy of an entry twice",
        ),
        /// A leader serves reads without checking that it still leads.
        ReadWithoutQuorum = "read-without-quorum" => (
            ModelLayer::Reads,
            Invariant::ReadIndexFresh,
            "a leader serves reads without confirming that it is still the leader",
        ),
        /// A leader changes the members before an entry of its own term is committed (Ongaro, "bug in single-server
        /// membership changes", raft-dev 2015).
        ChangeBeforeCommit = "change-before-commit" => (
            ModelLayer::Members,
            Invariant::LeaderHasAll,
            "membership changes before the leader has committed an entry of its own term",
        ),
        /// A late snapshot replaces a log that continues after it.
        StaleSnapshotInstalled = "stale-snapshot-installed" => (
            ModelLayer::Snapshots,
            Invariant::LeaderHasAll,
            "a late snapshot replaces a newer log",
        ),
        /// A candidate does not check the term of a vote.
        StaleVoteCounted = "stale-vote-counted" => (
            ModelLayer::Messages,
            Invariant::OneLeader,
            "a candidate counts a delayed vote of an earlier term",
        ),
        /// A leader does not check the term of an append response.
        StaleAckCounted = "stale-ack-counted" => (
            ModelLayer::Messages,
            Invariant::CommittedOnQuorum,
            "a leader counts a delayed append response of an earlier term",
        ),
        /// A follower truncates its log at the end of a delayed append, although no entry conflicts.
        StaleAppendTruncates = "stale-append-truncates" => (
            ModelLayer::Messages,
            Invariant::LeaderHasAll,
            "a delayed append truncates the newer entries of a follower",
        ),
        /// A leader confirms a read with the response to a message that it sent before the read began.
        StaleReadConfirmation = "stale-read-confirmation" => (
            ModelLayer::Messages,
            Invariant::ReadIndexFresh,
            "a leader confirms a read with a delayed response from before the read",
        ),
    }
}

impl ModelDefect {
    /// Returns the layer that exposes the defect within its default bounds.
    pub fn layer(self) -> ModelLayer {
        self.details().0
    }

    /// Returns the invariant that the defect finally violates, for which a search looks. Others may be violated on the
    /// way.
    pub fn harm(self) -> Invariant {
        self.details().1
    }

    /// Returns a description in one sentence.
    pub fn summary(self) -> &'static str {
        self.details().2
    }
}

impl FromStr for ModelDefect {
    type Err = UnknownName;

    fn from_str(text: &str) -> Result<Self, UnknownName> {
        let found = Self::ALL.into_iter().find(|defect| defect.name() == text);
        found.ok_or_else(|| UnknownName::new("defect", text, Self::ALL.map(Self::name)))
    }
}
