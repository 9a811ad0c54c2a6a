//! Each planted mistake does its harm within the bounds of the default check, and the shortest trace to it is reported.

use std::num::NonZeroUsize;

use tribunal_exploration::{ModelDefect, ModelLayer, Search};

fn search_for(defect: ModelDefect) -> Search {
    Search {
        threads: NonZeroUsize::MIN,
        until: Some(defect.harm()),
    }
}

fn shortest_counterexample(defect: ModelDefect) -> Vec<String> {
    let scope = defect.layer().scope().with_defect(Some(defect));
    let explored = scope.explore(search_for(defect), |_| true).expect("within range");
    let violation = explored
        .violations
        .into_iter()
        .find(|violation| violation.invariant == defect.harm());
    let violation = violation.unwrap_or_else(|| panic!("{defect} is not found with {scope}"));
    violation.trace.into_iter().map(|taken| taken.sentence).collect()
}

#[test]
fn default_bounds_catch_every_defect() {
    for defect in ModelDefect::ALL {
        assert!(ModelLayer::DEFAULT.contains(&defect.layer()), "{defect}");
        assert!(!shortest_counterexample(defect).is_empty(), "{defect}");
    }
}

#[test]
fn unpersisted_vote_elects_two_leaders_in_one_term() {
    assert_eq!(
        shortest_counterexample(ModelDefect::VoteNotSynced),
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
        shortest_counterexample(ModelDefect::OlderTermByCount),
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
        shortest_counterexample(ModelDefect::ReadWithoutQuorum),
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
        shortest_counterexample(ModelDefect::AckBeforeSync),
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
        shortest_counterexample(ModelDefect::ChangeBeforeCommit),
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
        shortest_counterexample(ModelDefect::ProgressMiscounted),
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
        shortest_counterexample(ModelDefect::StaleSnapshotInstalled),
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

#[test]
fn ack_before_quorum_needs_no_follower() {
    assert_eq!(
        shortest_counterexample(ModelDefect::AckBeforeQuorum),
        [
            "n1 starts an election in term 1",
            "n2 votes for n1 in term 1; n1 becomes the leader of term 1",
            "n1 appends a client's write as entry 2",
            "n1 syncs its log up to entry 2; the client's write is acknowledged",
        ]
    );
}

#[test]
fn delayed_vote_elects_two_leaders_in_one_term() {
    assert_eq!(
        shortest_counterexample(ModelDefect::StaleVoteCounted),
        [
            "n1 starts an election in term 1",
            "n1 sends n2 its vote request of term 1, which stays in flight",
            "n1 starts an election in term 2",
            "n2 receives n1's vote request of term 1; the response is delayed",
            "n2 starts an election in term 2",
            "n3 votes for n2 in term 2; n2 becomes the leader of term 2",
            "n1 receives n2's vote of term 1; n1 becomes the leader of term 2",
        ]
    );
}

#[test]
fn delayed_append_truncates_committed_entry() {
    assert_eq!(
        shortest_counterexample(ModelDefect::StaleAppendTruncates),
        [
            "n1 starts an election in term 1",
            "n2 votes for n1 in term 1; n1 becomes the leader of term 1",
            "n1 appends a client's write as entry 2",
            "n1 syncs its log up to entry 2",
            "n2 receives the entries up to 2 from n1, the leader of term 1",
            "n2 syncs its log up to entry 2",
            "n1 sends n2 its append of term 1 up to entry 1, which stays in flight",
            "n2 receives a heartbeat from n1, the leader of term 1; n1 commits the entries up to 2",
            "n2 receives n1's append of term 1 up to entry 1; n2 truncates its log from entry 2; \
             the response is delayed",
            "n2 starts an election in term 2",
            "n3 votes for n2 in term 2; n2 becomes the leader of term 2",
        ]
    );
}

#[test]
fn delayed_response_confirms_stale_read() {
    assert_eq!(
        shortest_counterexample(ModelDefect::StaleReadConfirmation),
        [
            "n1 starts an election in term 1",
            "n2 votes for n1 in term 1; n1 becomes the leader of term 1",
            "n2 receives the entries up to 1 from n1, the leader of term 1",
            "n1 transfers leadership to n2, which starts an election in term 2",
            "n1 sends n3 its empty append of term 1, which stays in flight",
            "n3 receives n1's empty append of term 1; the response is delayed",
            "n3 votes for n2 in term 2; n2 becomes the leader of term 2",
            "n2 syncs its log up to entry 2",
            "n3 receives the entries up to 2 from n2, the leader of term 2",
            "n3 syncs its log up to entry 2",
            "n3 receives a heartbeat from n2, the leader of term 2; n2 commits the entries up to 2",
            "a client reads through n1, the leader of term 1",
            "n1 receives n3's heartbeat response of term 1; the read completes or is abandoned",
        ]
    );
}

#[test]
fn delayed_append_response_commits_without_quorum() {
    assert_eq!(
        shortest_counterexample(ModelDefect::StaleAckCounted),
        [
            "n1 starts an election in term 1",
            "n2 votes for n1 in term 1; n1 becomes the leader of term 1",
            "n2 receives the entries up to 1 from n1, the leader of term 1",
            "n2 syncs its log up to entry 1",
            "n1 sends n2 its append of term 1 up to entry 1, which stays in flight",
            "n1 loses power and restarts with its log up to entry 0",
            "n1 starts an election in term 2",
            "n3 votes for n1 in term 2; n1 becomes the leader of term 2",
            "n1 syncs its log up to entry 1",
            "n2 receives n1's append of term 1 up to entry 1; the response is delayed",
            "n1 receives n2's append response of term 1 for entry 1; n1 commits the entries up to 1",
        ]
    );
}
