//! The ways in which an event can contradict the model.

use tribunal_history::{LogIndex, Term};

/// The reason why no step of the model explains an event. In the messages, "it" is the node that reported the event.
#[derive(Debug, thiserror::Error)]
pub(super) enum Mismatch {
    #[error("other nodes have a different log up to entry {index} of term {term}")]
    LogsDiverge { index: LogIndex, term: Term },
    #[error("a new member has neither a vote nor a log")]
    NewMemberHasState,
    #[error("its vote for {candidate} in term {term} was durable")]
    VoteLost { candidate: String, term: Term },
    #[error("its log up to entry {index} was durable")]
    EntriesLost { index: LogIndex },
    #[error("entry {index} of its log was from term {term}")]
    EntryChanged { index: LogIndex, term: Term },
    #[error("it had followed {name} in term {term}")]
    AlreadyFollowed { name: String, term: Term },
    #[error("it had voted for {name} in term {term}")]
    AlreadyVoted { name: String, term: Term },
    #[error("{name} is the leader of term {term}")]
    OtherLeader { name: String, term: Term },
    #[error("{name} is not the leader of term {term}")]
    FollowedNonLeader { name: String, term: Term },
    #[error("{name} was not a candidate in term {term}")]
    VotedForNonCandidate { name: String, term: Term },
    #[error("its last vote was in term {term}, so its next election must be in the following term")]
    WrongElectionTerm { term: Term },
    #[error("it is not a voter")]
    NotVoter,
    #[error("it was not a candidate in term {term}")]
    NotCandidate { term: Term },
    #[error("{shortfall} by then")]
    NoQuorum { shortfall: String },
    #[error("it has no leader")]
    NoLeader,
    #[error("the next entry of its log is {index}")]
    WrongNextIndex { index: LogIndex },
    #[error("its last vote was in term {term}")]
    WrongAppendTerm { term: Term },
    #[error("the leader of term {term} only appends entries of that term")]
    LeaderAppendedOtherTerm { term: Term },
    #[error("the leader of term {term} has an entry {index} of term {entry_term}")]
    EntryDiffersFromLeader {
        term: Term,
        index: LogIndex,
        entry_term: Term,
    },
    #[error("its log ends there")]
    NothingToTruncate,
    #[error("its entry {index} matches that of the leader of term {term}")]
    TruncatedMatchingEntry { index: LogIndex, term: Term },
    #[error("the configuration in entry {index} is not committed yet")]
    ConfigurationPending { index: LogIndex },
    #[error("it has not committed an entry in term {term} yet")]
    NoCommitInTerm { term: Term },
    #[error("it had committed up to entry {index}")]
    AlreadyCommitted { index: LogIndex },
    #[error("the leader of term {term} may only commit entries of that term by counting replicas")]
    CommittedOtherTerm { term: Term },
    #[error("no leader had committed entry {index} of term {term} by then")]
    NotCommitted { index: LogIndex, term: Term },
    #[error("it had applied the entries up to {applied}")]
    AppliedOutOfOrder { applied: LogIndex },
    #[error("it had only applied the entries up to {applied}")]
    SnapshotBeyondApplied { applied: LogIndex },
    #[error("it had applied nothing")]
    NothingApplied,
    #[error("it had already applied the entries up to {applied}")]
    StaleSnapshot { applied: LogIndex },
    #[error("its snapshot only covers the entries up to {index}")]
    PurgedBeyondSnapshot { index: LogIndex },
    #[error("it has no snapshot")]
    NoSnapshot,
    #[error("it is the leader of term {term}, and had not committed entry {index} yet")]
    AcknowledgedBeforeCommit { term: Term, index: LogIndex },
    #[error("a leader must confirm its leadership with a quorum and may not rely on its clock")]
    LeaseRead,
    #[error("it is not the leader of term {term}")]
    NotLeader { term: Term },
    #[error("a read must wait for at least the first entry of term {term}")]
    StaleReadIndex { term: Term },
    #[error("no such read had started")]
    UnknownRead,
    #[error("{shortfall} since the read started")]
    ReadNotConfirmed { shortfall: String },
}
