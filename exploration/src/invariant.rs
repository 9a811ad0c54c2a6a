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
        AcknowledgedOnQuorum = "acknowledged-on-quorum" => "acknowledged writes are durable on a quorum",
        /// A committed entry is durable on a quorum.
        CommittedOnQuorum = "committed-on-quorum" => "committed entries are durable on a quorum",
        /// A leader commits by counting only in its own term.
        CommitsOwnTerm = "commits-own-term" => "a leader counts replicas only for entries of its own term",
        /// A term has one leader.
        OneLeader = "one-leader" => "each term has at most one leader, elected by a majority",
        /// A member votes once in a term, and its votes never go back.
        VotesKept = "votes-kept" => "members vote once per term and never forget a vote",
        /// Two logs with the same index and term are equal up to there.
        LogsMatch = "logs-match" => "logs that share an entry are identical up to that entry",
        /// A leader has everything that was committed before.
        LeaderHasAll = "leader-completeness" => "every leader has all previously committed entries",
        /// No committed entry is truncated.
        CommittedKept = "committed-kept" => "committed entries are never truncated",
        /// A node recovers everything that it reported as durable.
        BootIsFold = "boot-is-fold" => "nodes recover everything that they reported as durable",
        /// Nodes agree on the committed entries.
        AppliedAgree = "applied-agree" => "all nodes commit the same entries",
        /// A linearizable read waits for all acknowledged writes.
        ReadIndexFresh = "read-index-fresh" => "linearizable reads include all acknowledged writes",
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

    /// Describes a violation by `node`, which is a name or "a node".
    pub fn violation(self, node: &str) -> String {
        let what = match self {
            Self::AcknowledgedOnQuorum => "acknowledged a write that was not durable on a quorum",
            Self::CommittedOnQuorum => "committed an entry that was not durable on a quorum",
            Self::CommitsOwnTerm => "committed an entry of an earlier term by counting replicas",
            Self::OneLeader => "became leader of a term that another node had won",
            Self::VotesKept => "forgot or changed its vote",
            Self::LogsMatch => "shares an entry with another node, but not the entries before it",
            Self::LeaderHasAll => "became leader although its log lacked a committed entry",
            Self::CommittedKept => "truncated a committed entry",
            Self::BootIsFold => "lost data that it had reported as durable",
            Self::AppliedAgree => "committed a different entry than another node",
            Self::ReadIndexFresh => "served a linearizable read that missed an acknowledged write",
            Self::ReadsConfirmed => "served a read without confirming that it was still the leader",
        };
        format!("{node} {what}")
    }

    /// Returns the bit in [`State::violated`](crate::State::violated).
    pub(crate) fn bit(self) -> u16 {
        1 << self as u16
    }
}
