//! Bugs planted in the bundled store on purpose, to test Tribunal.
//!
//! A node has none unless it is started with `--defect NAME`. Each defect acts at one point, named below. While it is
//! off, that point costs one comparison; its code is in a separate function. They are bugs that stores have had, or
//! could well have: most do no harm until a fault occurs at the right moment.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use tribunal_history::named_enum;
use tribunal_history::names::UnknownName;

named_enum! {
    /// A planted defect.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum Defect: (&'static str, &'static [&'static str]) {
        /// A node that believes it leads answers linearizable reads, its own and forwarded ones, without confirming
        /// with a quorum that it still leads. Acts in `requests::read`, before ReadIndex.
        ReadWithoutQuorum = "read-without-quorum" => (
            "a deposed leader serves linearizable reads without confirming its leadership",
            &[PROCESS, SIMULATION],
        ),
        /// The leader answers a put or a delete once its own log holds it durably, before a quorum does, as if that
        /// alone committed it. Transactions wait for their commit, and reads for everything that the leader
        /// acknowledged. So nothing is wrong until a leader is deposed, killed or partitioned while only it has an
        /// entry: the acknowledged write is lost. Acts in `requests::write`, in place of waiting for the commit.
        AckBeforeQuorum = "ack-before-quorum" => (
            "the leader acknowledges a put before a quorum has it",
            &[PROCESS, SIMULATION],
        ),
        /// Every node reports log entries as durable before they are; the sync follows within 250 ms. Votes and
        /// truncations are synced correctly. Acts in the writer of the log (`wal::writer`). Killing a node shows it
        /// only with `--disk volatile`, since the page cache outlives a process.
        AckBeforeSync = "ack-before-sync" => (
            "log entries are acknowledged up to 250 ms before they are durable",
            &[PROCESS, SIMULATION],
        ),
        /// A follower answers the leader before the entries are durable, and syncs them within 250 ms; the leader
        /// itself syncs correctly. A follower that loses power in between forgets entries that the leader has counted
        /// it for. Acts in the writer of the log (`wal::writer`).
        CountUnsyncedFollower = "count-unsynced-follower" => (
            "a follower acknowledges entries up to 250 ms before they are durable",
            &[PROCESS, SIMULATION],
        ),
        /// A vote is written to the log but not synced: the next sync covers it, at the latest after 250 ms. A node
        /// that loses power in between has forgotten its vote, and may vote again in the same term. Acts in the writer
        /// of the log (`wal::writer`).
        VoteNotSynced = "vote-not-synced" => ("a vote is granted up to 250 ms before it is durable", &[SIMULATION]),
        /// A follower that knows a leader answers linearizable reads from its own state, as if they were serializable.
        /// Acts in `requests::read`, in place of asking the leader.
        FollowerServesLinearizableRead = "follower-serves-linearizable-read" => (
            "a follower serves linearizable reads from its local state",
            &[PROCESS, SIMULATION],
        ),
        /// A read waits for the leader's confirmation, but not until the read index is applied locally. Acts in
        /// `requests::read`, after the confirmation.
        ReadBeforeApply = "read-before-apply" => (
            "a linearizable read does not wait for its read index to be applied",
            &[SIMULATION],
        ),
        /// The leader answers linearizable reads without a quorum for as long as, by its own clock, no follower can
        /// have stood for election since a quorum last answered: one and a half election timeouts, with no margin for
        /// clocks that run at different speeds. Acts in `requests::read`, before ReadIndex.
        LeaseRead = "lease-read" => (
            "the leader serves reads under a lease that has no margin for clock drift",
            &[SIMULATION],
        ),
        /// A leader that restarts before it learns of a later term continues to lead in its old one, with a state that
        /// lags behind what it had acknowledged, and answers linearizable reads from it. Acts in `consensus::node`, where
        /// a member looks up the leader.
        LeaderRestore = "leader-restore" => (
            "a restarted leader resumes its term with stale state",
            &[SIMULATION],
        ),
        /// A follower whose forwarded write is not answered within an election timeout sends it again, although the
        /// first one may still take effect. Acts in `requests::write`, where writes are forwarded.
        ForwardTwice = "forward-twice" => ("a follower forwards a write again if the leader does not respond", &[SIMULATION]),
        /// A follower that gets no response to a forwarded write, because the leader died or time ran out, tells the
        /// client that the write was refused (`too many requests`), although it may take effect. Acts in
        /// `requests::write`, where writes are forwarded.
        TimeoutReportedAsFailure = "timeout-reported-as-failure" => (
            "a forwarded write is reported as failed if its response is lost",
            &[SIMULATION],
        ),
        /// A transaction's conditions are evaluated when it is proposed, against the leader's state at that moment, and
        /// only the chosen branch goes through the log: concurrent writes in between are ignored. Acts in
        /// `requests::write`, before the proposal.
        TxnNotAtomic = "txn-not-atomic" => (
            "a transaction's conditions are evaluated before it is ordered in the log",
            &[SIMULATION],
        ),
        /// The metadata of a snapshot is taken when it is saved, its state when it is begun: the metadata covers
        /// entries that were applied meanwhile, but the state lacks them. A member that starts from the snapshot never
        /// gets them. Acts in `storage::machine`, where snapshots are built.
        SnapshotWithoutLogTail = "snapshot-without-log-tail" => (
            "a snapshot claims to include entries that it lacks",
            &[SIMULATION],
        ),
        /// A snapshot is labelled with the entry before the last one in its state. A member that starts from it, after
        /// a restart or because it lagged, applies that entry a second time. Acts in `storage::machine`, where the
        /// state is frozen.
        ApplyTwiceAfterRestart = "apply-twice-after-restart" => (
            "a snapshot records too low an index, so entries are applied twice after a restart",
            &[SIMULATION],
        ),
        /// A snapshot sent by another member is installed even if the local state is newer: a duplicate or late message
        /// reverts the state, and later entries are applied to the old one. Acts in `peer::handler`, where
        /// snapshots arrive.
        StaleSnapshotInstalled = "stale-snapshot-installed" => (
            "a delayed snapshot overwrites newer state",
            &[SIMULATION],
        ),
        /// A state loaded from a snapshot omits deleted keys, and takes its revision from the remaining ones. If the
        /// last change before the snapshot was a delete, revisions are reused. Acts in `storage::machine`, where a
        /// snapshot is loaded.
        ReusedRevision = "reused-revision" => (
            "a revision is reused after a snapshot is loaded",
            &[SIMULATION],
        ),
        /// The directory is not synced when the log starts a new segment: a node that loses power loses the whole
        /// segment, however often the file itself was synced. Acts in the writer of the log (`wal::writer`), where
        /// segments are created.
        LostDirectorySync = "lost-directory-sync" => (
            "the directory is not synced after a log segment is created",
            &[SIMULATION],
        ),
        /// Recovery ignores the checksums of the last batch's records, so that a batch torn by a crash is accepted with
        /// whatever it contains. Acts in `wal::recovery`, at the end of the last segment.
        TornRecordAccepted = "torn-record-accepted" => (
            "recovery accepts a torn batch at the end of the log",
            &[SIMULATION],
        ),
        /// Recovery takes damage in the last segment for the end of the log: everything after it is dropped, although
        /// it was durable and others rely on it. Acts in `wal::recovery`.
        RecoveryStopsAtCorruption = "recovery-stops-at-corruption" => (
            "recovery drops all entries after a corrupt batch",
            &[SIMULATION],
        ),
        /// A truncation happens in memory but is not written. Entries appended afterwards replace the truncated ones
        /// with the same index, and the rest of the old tail returns after a restart. Acts in the writer of the log
        /// (`wal::writer`) and, in the same way, in recovery.
        TruncationNotLogged = "truncation-not-logged" => (
            "truncated log entries reappear after a restart",
            &[SIMULATION],
        ),
        /// The leader counts removed members as if they had acknowledged every entry: if it and they would make a
        /// majority of the voters, it answers a put or a delete once its own log holds it. Without a removal nothing is
        /// wrong. Acts in `requests::write`, in place of waiting for the commit.
        RemovedNodeStillCounted = "removed-node-still-counted" => (
            "a member that was removed still counts toward the quorum of a write",
            &[SIMULATION],
        ),
        /// A member starts from its directory without checking it. If the directory was emptied, or its log was
        /// truncated or replaced by an older copy, the member votes and acknowledges as if it had never promised
        /// anything else. Acts in `consensus::node`, where the directory is opened.
        DataDirectoryNotChecked = "data-directory-not-checked" => (
            "a member starts from an emptied, truncated or outdated data directory",
            &[SIMULATION],
        ),
        /// A member that has applied other entries than its leader goes on as if they were the same, and keeps their
        /// effects: from then on the members differ. This requires directories that were replaced by older copies. Acts
        /// in `storage::log`, where a leader's entries are compared with the committed ones.
        DivergedStateKept = "diverged-state-kept" => (
            "a member keeps the effects of applied entries that differ from its leader's",
            &[SIMULATION],
        ),
        /// A transaction that reads a compacted or future revision is refused by the member that answers it. The
        /// others, which need not answer, omit the reads and apply the rest: from then on the members differ. etcd up
        /// to 3.6 has this bug (issue 18667). Acts where commands are applied (`storage::planted`).
        RefusedByOneMember = "refused-by-one-member" => (
            "one member rejects a transaction, and the others apply it",
            &[PROCESS, SIMULATION],
        ),
        /// A compaction removes the states before its revision, but the revision is not recorded: a read at an earlier
        /// revision is answered from the remaining data instead of being refused. Acts where commands are applied
        /// (`storage::planted`).
        CompactedReadAnswered = "compacted-read-answered" => (
            "a read at a compacted revision returns partial data instead of an error",
            &[PROCESS, SIMULATION],
        ),
        /// A watch that begins at a future revision receives all events from now on. etcd up to 3.5.21 has a bug of
        /// this kind (issue 20221). Acts in `service::watch`, where watches are created.
        FutureWatchBeginsNow = "future-watch-begins-now" => (
            "a watch that starts at a future revision receives earlier events",
            &[PROCESS, SIMULATION],
        ),
        /// The last event of each watch response is sent again in a separate response. Acts in `service::planted`,
        /// where events are sent.
        DuplicateEvent = "duplicate-event" => (
            "a watch receives the last change of each response again",
            &[PROCESS, SIMULATION],
        ),
        /// The events of a response are ordered by key instead of by revision. Acts in `service::planted`.
        EventsByKey = "events-by-key" => (
            "a watch receives pending changes in the order of their keys",
            &[PROCESS, SIMULATION],
        ),
        /// Each event of a watch is sent in a separate response, even those of one revision. Acts in
        /// `service::planted`.
        RevisionSplit = "revision-split" => (
            "a watch receives the changes of one transaction one by one",
            &[PROCESS, SIMULATION],
        ),
        /// A watch from the compacted revision on does not receive deletes at that revision. etcd up to 3.5.15 has this
        /// bug (issue 18089). Acts in `service::planted`.
        CompactedDeleteMissed = "compacted-delete-missed" => (
            "a watch that begins at the compacted revision misses its deletes",
            &[PROCESS, SIMULATION],
        ),
        /// Of several changes to one key in a response, a watch receives only the last one. Acts in `service::planted`.
        EventsCoalesced = "events-coalesced" => (
            "a watch receives only the last of several pending changes of a key",
            &[PROCESS, SIMULATION],
        ),
        /// A progress request is answered at once, although some watches of the stream have not received all events up
        /// to that revision. etcd up to 3.5.7 has this bug (issue 15220). Acts in `service::watch`.
        ProgressAhead = "progress-ahead" => (
            "a watch receives a progress notification before it has caught up",
            &[PROCESS, SIMULATION],
        ),
        /// The previous key-value pair of an event is the current one. Acts in `service::planted`.
        PreviousIsCurrent = "previous-is-current" => (
            "an event reports the new value of its key as the previous value",
            &[PROCESS, SIMULATION],
        ),
        /// A lock or an election does not wait until older claims are gone, so several clients hold it. Acts in
        /// `service::claim`.
        LockHeldTwice = "lock-held-twice" => (
            "a lock is granted to every client that requests it",
            &[PROCESS, SIMULATION],
        ),
        /// A new leader ends all leases instead of renewing them. Acts in `requests::lease`, where deadlines are kept.
        NewLeaderEndsLeases = "new-leader-ends-leases" => (
            "a new leader revokes leases that the previous leader renewed",
            &[PROCESS, SIMULATION],
        ),
        /// An append is sent in one call with a fixed timeout, and then again from its start. If it takes longer to
        /// transmit, it never succeeds. Acts in `peer::network`.
        FixedAppendDeadline = "fixed-append-deadline" => (
            "an append has a fixed deadline, so a large entry stops all writes on a slow link",
            &[PROCESS, SIMULATION],
        ),
        /// A leader that has lost its quorum keeps sending. The followers that it still reaches never vote, so a majority
        /// that needs one of them cannot elect a leader (openraft issue 2080). Acts in `peer::silence`.
        OldLeaderBlocksMajority = "old-leader-blocks-majority" => (
            "a leader without a quorum keeps the followers that it reaches from electing another one",
            &[PROCESS, SIMULATION],
        ),
        /// Calls between members do not say which cluster they belong to. After a restore, a leader of the old cluster
        /// takes over the restored members, or stops them. Acts in `peer::boundary` and `cluster::admission`.
        OldClusterObeyed = "old-cluster-obeyed" => (
            "members that were restored from a snapshot accept calls from the cluster that they replace",
            &[SIMULATION],
        ),
    }
}

/// The planted defects of a node.
pub type Defects = BTreeSet<Defect>;

/// The name of runs with real processes.
const PROCESS: &str = "process";
/// The name of runs in virtual time.
const SIMULATION: &str = "simulation";

impl Defect {
    /// Returns true if the defect makes a member forget durable data, or others rely on data that was never durable. A
    /// member that checks its log against its watermark would refuse to start, and the bug would not show.
    pub(crate) fn hides_data_loss(self) -> bool {
        matches!(
            self,
            Self::AckBeforeSync
                | Self::CountUnsyncedFollower
                | Self::VoteNotSynced
                | Self::LostDirectorySync
                | Self::TornRecordAccepted
                | Self::RecoveryStopsAtCorruption
                | Self::TruncationNotLogged
                | Self::DataDirectoryNotChecked
        )
    }

    /// Describes the defect in one sentence.
    pub fn summary(self) -> &'static str {
        self.details().0
    }

    /// Returns the names of the worlds in which the defect can show (`docs/internals/architecture.md`).
    pub fn worlds(self) -> &'static [&'static str] {
        self.details().1
    }

    /// Returns the name of the workload that shows the defect, or `None` if registers do.
    pub fn workload(self) -> Option<&'static str> {
        match self {
            Self::RefusedByOneMember | Self::CompactedReadAnswered => Some("requests"),
            Self::FutureWatchBeginsNow
            | Self::DuplicateEvent
            | Self::EventsByKey
            | Self::RevisionSplit
            | Self::CompactedDeleteMissed
            | Self::EventsCoalesced
            | Self::ProgressAhead
            | Self::PreviousIsCurrent => Some("watch"),
            Self::LockHeldTwice => Some("lock"),
            Self::NewLeaderEndsLeases => Some("lease"),
            _ => None,
        }
    }

    /// Returns the flags of `tribunal run` that the defect needs to show with real processes, if any.
    pub fn flags(self) -> Option<&'static str> {
        match self {
            Self::ReusedRevision => Some("-w requests --snapshot-count 100 --snapshot-catchup-entries 20"),
            _ => None,
        }
    }
}

/// The error for an unknown defect name.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub struct UnknownDefect(String);

impl fmt::Display for UnknownDefect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = Defect::ALL.map(Defect::name);
        UnknownName::new("defect", &self.0, names).listed_as("defects").fmt(f)
    }
}

impl FromStr for Defect {
    type Err = UnknownDefect;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::ALL
            .into_iter()
            .find(|defect| defect.name() == text)
            .ok_or_else(|| UnknownDefect(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_defect_names_and_rejects_unknown_ones() {
        for defect in Defect::ALL {
            assert_eq!(defect.name().parse(), Ok(defect));
        }
        let error = "ack-before-snyc".parse::<Defect>().expect_err("unknown").to_string();
        assert!(error.contains("ack-before-sync"), "{error}");
    }

    #[test]
    fn each_defect_is_listed_once_with_description_and_world() {
        let names: BTreeSet<_> = Defect::ALL.map(Defect::name).into();
        assert_eq!(names.len(), Defect::ALL.len());
        for defect in Defect::ALL {
            assert!(!defect.summary().is_empty(), "{defect}");
            let worlds = defect.worlds();
            assert!(worlds.contains(&SIMULATION), "{defect}: simulation reaches every one");
            assert!(worlds.iter().all(|world| [PROCESS, SIMULATION].contains(world)));
        }
    }
}
