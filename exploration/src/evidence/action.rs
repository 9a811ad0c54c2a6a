//! Actions of a node that its evidence can show: its own part of the model's steps.

use tribunal_history::named_enum;

named_enum! {
    /// An action of a node, by its evidence. Steps that leave the same evidence are one action.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub enum Action {
        /// Stands for election, after a timeout or a transfer of leadership.
        Stand = "stand",
        /// Votes for another node.
        Vote = "vote",
        /// Becomes the leader, since a quorum has voted for it.
        Lead = "lead",
        /// Learns of a later term, in which it has not voted.
        Learn = "learn",
        /// Hears from the leader of a term for the first time.
        Follow = "follow",
        /// Makes entries from the leader durable.
        Append = "append",
        /// Truncates entries that a leader contradicts.
        Cut = "cut",
        /// As the leader, makes entries durable beyond the first one of its term.
        Write = "write",
        /// As the leader, changes the voters.
        Change = "change",
        /// As the leader, commits what a quorum has.
        Commit = "commit",
        /// Learns from the leader what is committed.
        HearCommit = "hear-commit",
        /// Builds a snapshot of the applied entries.
        Snapshot = "snapshot",
        /// Installs a snapshot from the leader.
        Install = "install",
        /// As the leader, determines the index for which a linearizable read waits.
        Read = "read",
        /// Restarts with the content of its disk.
        Crash = "crash",
    }
}
