//! Each planted mistake does its harm, and the shortest trace to it is reported.

use std::num::NonZeroUsize;

use tribunal_exploration::{Defect, Search, explore};

fn shortest_counterexample(defect: Defect) -> Vec<String> {
    let search = Search {
        threads: NonZeroUsize::MIN,
        until: Some(defect.harm()),
    };
    let explored = explore(&defect.settings(), search, |_| true).expect("within range");
    let violation = explored
        .violations
        .into_iter()
        .find(|violation| violation.invariant == defect.harm());
    let violation = violation.unwrap_or_else(|| panic!("{defect} is not found"));
    violation.steps.into_iter().map(|taken| taken.sentence).collect()
}

#[test]
fn unpersisted_vote_elects_two_leaders_in_one_term() {
    assert_eq!(
        shortest_counterexample(Defect::VoteNotPersisted),
        [
            "n1 starts an election in term 1",
            "n2 votes for n1 in term 1; n1 becomes the leader of term 1",
            "n2 loses power and restarts",
            "n3 starts an election in term 1",
            "n2 votes for n3 in term 1; n3 becomes the leader of term 1",
        ]
    );
}

#[test]
fn committing_older_term_by_replica_count_loses_entry() {
    assert_eq!(
        shortest_counterexample(Defect::OlderTermByCount),
        [
            "n1 starts an election in term 1",
            "n2 votes for n1 in term 1; n1 becomes the leader of term 1",
            "n2 starts an election in term 2",
            "n1, the leader of term 1, contacts n2 and learns of term 2",
            "n3 votes for n2 in term 2; n2 becomes the leader of term 2",
            "n1 starts an election in term 3",
            "n2, the leader of term 2, contacts n1 and learns of term 3",
            "n3 votes for n1 in term 3; n1 becomes the leader of term 3",
            "n3 receives the entries up to 1 from n1, the leader of term 3",
            "n3 syncs its log up to entry 1",
            "n3 receives a heartbeat from n1, the leader of term 3; n1 commits the entries up to 1",
            "n2 starts an election in term 4",
            "n3 votes for n2 in term 4; n2 becomes the leader of term 4",
        ]
    );
}

#[test]
fn read_without_quorum_is_stale() {
    assert_eq!(
        shortest_counterexample(Defect::ReadWithoutQuorum),
        [
            "n1 starts an election in term 1",
            "n2 votes for n1 in term 1; n1 becomes the leader of term 1",
            "n2 receives the entries up to 1 from n1, the leader of term 1; n1 commits the entries up to 1",
            "n1 transfers leadership to n2, which starts an election in term 2",
            "n1 votes for n2 in term 2; n2 becomes the leader of term 2",
            "a client reads through n2, the leader of term 2",
        ]
    );
}

#[test]
fn ack_before_sync_loses_entry() {
    assert_eq!(
        shortest_counterexample(Defect::AckBeforeSync),
        [
            "n1 starts an election in term 1",
            "n2 votes for n1 in term 1; n1 becomes the leader of term 1",
            "n2 receives the entries up to 1 from n1, the leader of term 1; n1 commits the entries up to 1",
            "n1 loses power and restarts with its log up to entry 0",
            "n1 starts an election in term 2",
            "n3 votes for n1 in term 2; n1 becomes the leader of term 2",
        ]
    );
}

#[test]
fn membership_change_before_first_commit_loses_entry() {
    assert_eq!(
        shortest_counterexample(Defect::ChangeBeforeCommit),
        [
            "n1 starts an election in term 1",
            "n2 votes for n1 in term 1",
            "n3 votes for n1 in term 1; n1 becomes the leader of term 1",
            "n1 appends entry 2, which makes n1, n3 and n4 the voters: n2 leaves",
            "n2 starts an election in term 2",
            "n1, the leader of term 1, contacts n2 and learns of term 2",
            "n3 votes for n2 in term 2",
            "n4 votes for n2 in term 2; n2 becomes the leader of term 2",
            "n3 receives the entries up to 1 from n2, the leader of term 2",
            "n2 appends entry 2, which makes n1, n2 and n3 the voters: n4 leaves; n2 commits the entries up to 1",
            "n1 starts an election in term 3",
            "n4 votes for n1 in term 3; n1 becomes the leader of term 3",
        ]
    );
}

#[test]
fn double_counted_replica_commits_without_quorum() {
    assert_eq!(
        shortest_counterexample(Defect::ProgressMiscounted),
        [
            "n1 starts an election in term 1",
            "n2 votes for n1 in term 1; n1 becomes the leader of term 1",
            "n1 syncs its log up to entry 1; n1 commits the entries up to 1",
            "n2 starts an election in term 2",
            "n3 votes for n2 in term 2; n2 becomes the leader of term 2",
        ]
    );
}

#[test]
fn stale_snapshot_over_newer_log_loses_entry() {
    assert_eq!(
        shortest_counterexample(Defect::SnapshotOverNewerLog),
        [
            "n1 starts an election in term 1",
            "n2 votes for n1 in term 1; n1 becomes the leader of term 1",
            "n2 receives the entries up to 1 from n1, the leader of term 1; n1 commits the entries up to 1",
            "n1 takes a snapshot up to entry 1",
            "n1 appends a client's write as entry 2",
            "n2 receives the entries up to 2 from n1, the leader of term 1; n1 commits the entries up to 2",
            "n2 receives a snapshot up to entry 1 from n1, the leader of term 1, replacing its log up to entry 2",
            "n2 starts an election in term 2",
            "n3 votes for n2 in term 2; n2 becomes the leader of term 2",
        ]
    );
}
