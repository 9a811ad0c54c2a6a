//! Each planted mistake does its harm, and the shortest trace to it is reported.

use std::num::NonZeroUsize;

use tribunal_exploration::{Defect, Search, explore};

fn shortest(defect: Defect) -> Vec<String> {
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
fn a_forgotten_vote_gives_a_term_two_leaders() {
    assert_eq!(
        shortest(Defect::VoteNotPersisted),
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
fn an_older_term_committed_by_count_is_lost() {
    assert_eq!(
        shortest(Defect::OlderTermByCount),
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
fn a_read_without_a_quorum_is_stale() {
    assert_eq!(
        shortest(Defect::ReadWithoutQuorum),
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
fn an_entry_acknowledged_before_its_sync_is_lost() {
    assert_eq!(
        shortest(Defect::AckBeforeSync),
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
fn members_changed_before_a_commit_lose_an_entry() {
    assert_eq!(
        shortest(Defect::ChangeBeforeCommit),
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
fn a_copy_counted_twice_is_no_quorum() {
    assert_eq!(
        shortest(Defect::ProgressMiscounted),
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
fn a_late_snapshot_in_place_of_a_newer_log_loses_an_entry() {
    assert_eq!(
        shortest(Defect::SnapshotOverNewerLog),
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
