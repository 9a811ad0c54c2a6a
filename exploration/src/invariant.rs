//! Invariants of every state. Their names are those of the auditor for the running store (`checker/src/raft/`), so
//! that a counterexample here and a finding there refer to the same invariant.
//!
//! Two of the auditor's invariants have no counterpart here, since they concern the numbers of clients' operations,
//! above the protocol: `committed-once` and `failed-stays-out`.

use tribunal_history::named_enum;

named_enum! {
    /// An invariant.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub enum Invariant: &'static str {
        /// An acknowledged write is durable on a quorum.
        AcknowledgedOnQuorum = "acknowledged-on-quorum" => "an acknowledged write is durable on a quorum",
        /// A committed entry is durable on a quorum.
        CommittedOnQuorum = "committed-on-quorum" => "a committed entry is durable on a quorum",
        /// A leader commits by counting only in its own term.
        CommitsOwnTerm = "commits-own-term" => "a leader commits by counting only in its own term",
        /// A term has one leader.
        OneLeader = "one-leader" => "one leader in a term, elected by a majority",
        /// A member votes once in a term, and its votes never go back.
        VotesKept = "votes-kept" => "a member votes once in a term and never goes back",
        /// Two logs with the same index and term are equal up to there.
        LogsMatch = "logs-match" => "equal index and term mean equal logs",
        /// A leader has everything that was committed before.
        LeaderHasAll = "leader-completeness" => "a leader holds all that was committed before",
        /// No committed entry is truncated.
        CommittedKept = "committed-kept" => "no committed entry is cut off",
        /// A node recovers everything that it reported as durable.
        BootIsFold = "boot-is-fold" => "a node recovers all that it said was durable",
        /// Nodes agree on the committed entries.
        AppliedAgree = "applied-agree" => "all nodes take the same entries as committed",
        /// A linearizable read waits for all acknowledged writes.
        ReadIndexFresh = "read-index-fresh" => "a linearizable read waits for all that was acknowledged",
        /// A quorum confirms the leader before a linearizable read.
        ReadsConfirmed = "reads-confirmed" => "a quorum confirms the leader before a linearizable read",
    }
}

impl Invariant {
    /// Returns the id, which is the same as the auditor's.
    pub fn id(self) -> &'static str {
        self.name()
    }

    /// Returns the statement of the invariant, for display.
    pub fn title(self) -> &'static str {
        self.details()
    }

    /// Returns the bit in [`State::violated`](crate::State::violated).
    pub(crate) fn bit(self) -> u16 {
        1 << self as u16
    }
}
