//! A healthy cluster, and for each property the smallest change that violates it.

use std::collections::BTreeMap;

use tribunal_history::evidence::{Ballot, Chain, Configuration, Position};
use tribunal_history::picture::{Holding, Standing};
use tribunal_history::{Evidence, Incarnation, LogIndex, MemberId, NodeId, Revision, Term};

use super::{Auditor, DurableLog, LogReader, Moment, Scope};

/// A [`LogReader`] that sees nothing.
struct NoLogReader;

impl LogReader for NoLogReader {
    fn log(&mut self, _node: NodeId) -> Option<&DurableLog> {
        None
    }
}

/// A cluster of n1, n2, n3 with members 11, 12, 13, which reports its events to an auditor.
pub(super) struct Cluster {
    auditor: Auditor,
    incarnations: BTreeMap<u16, u32>,
    time_ns: u64,
}

fn member(node: u16) -> MemberId {
    MemberId(u64::from(node) + 10)
}

fn chain(index: u64, term: u64) -> Chain {
    Chain(u128::from(index + 1) << 64 | u128::from(term))
}

pub(super) fn position(index: u64, term: u64) -> Position {
    Position {
        index: LogIndex(index),
        term: Term(term),
        chain: chain(index, term),
    }
}

pub(super) fn voters(nodes: &[u16]) -> Configuration {
    Configuration {
        voters: vec![nodes.iter().map(|node| member(*node)).collect()],
        learners: Vec::new(),
    }
}

impl Cluster {
    fn without_events(scope: Scope) -> Self {
        Self {
            auditor: Auditor::new(scope),
            incarnations: BTreeMap::new(),
            time_ns: 0,
        }
    }

    /// Creates a cluster in which all nodes have entry 0, the configuration, and n1 leads term 1 and has committed its
    /// blank entry 1.
    pub(super) fn bootstrapped() -> Self {
        let mut cluster = Self::without_events(Scope::Exact);
        for node in 1..=3 {
            cluster.boot(node, None, None);
            cluster.emit(
                node,
                Evidence::Configured {
                    index: LogIndex(0),
                    term: Term(0),
                    configuration: voters(&[1, 2, 3]),
                },
            );
            cluster.persist(node, 0, 0, 0);
        }
        cluster.elect(1, &[1, 2], 1);
        for node in 1..=3 {
            cluster.persist(node, 1, 1, 1);
        }
        cluster.commit(1, 1, 1);
        for node in 1..=3 {
            cluster.apply(node, 0, 0, 1, 0);
            cluster.apply(node, 1, 1, 1, 0);
        }
        cluster.assert_healthy();
        cluster
    }

    pub(super) fn emit(&mut self, node: u16, evidence: Evidence) {
        self.emit_with_logs(node, evidence, &mut NoLogReader);
    }

    fn emit_with_logs(&mut self, node: u16, evidence: Evidence, logs: &mut dyn LogReader) {
        self.time_ns += 1_000;
        let moment = Moment {
            node: NodeId(node),
            incarnation: Incarnation(self.incarnations.get(&node).copied().unwrap_or_default()),
            time_ns: self.time_ns,
            own_ns: self.time_ns,
        };
        self.auditor.hear(moment, &evidence, logs);
    }

    pub(super) fn boot(&mut self, node: u16, vote: Option<Ballot>, last: Option<Position>) {
        if let Some(incarnation) = self.incarnations.get_mut(&node) {
            *incarnation += 1;
        } else {
            self.incarnations.insert(node, 0);
        }
        self.emit(
            node,
            Evidence::Boot {
                node: NodeId(node),
                member: member(node),
                vote,
                last,
                purged: None,
            },
        );
    }

    fn vote(&mut self, node: u16, candidate: u16, term: u64, committed: bool) {
        self.emit(
            node,
            Evidence::Vote {
                term: Term(term),
                voted_for: member(candidate),
                committed,
            },
        );
    }

    fn elect(&mut self, node: u16, by: &[u16], term: u64) {
        for voter in by {
            self.vote(*voter, node, term, false);
        }
        self.vote(node, node, term, true);
    }

    pub(super) fn persist(&mut self, node: u16, from: u64, to: u64, term: u64) {
        self.emit(
            node,
            Evidence::Persist {
                from: LogIndex(from),
                to: LogIndex(to),
                term: Term(term),
                chain: chain(to, term),
                under: Term(term),
            },
        );
    }

    pub(super) fn commit(&mut self, node: u16, index: u64, term: u64) {
        self.emit(
            node,
            Evidence::Commit {
                index: LogIndex(index),
                term: Term(term),
                chain: Some(chain(index, term)),
            },
        );
    }

    fn apply(&mut self, node: u16, index: u64, term: u64, revision: i64, operation: u64) {
        self.emit(
            node,
            Evidence::Apply {
                index: LogIndex(index),
                term: Term(term),
                revision: Revision(revision),
                operation,
            },
        );
    }

    pub(super) fn ack(&mut self, node: u16, index: u64, term: u64, operation: u64) {
        self.emit(
            node,
            Evidence::Ack {
                operation,
                index: LogIndex(index),
                term: Term(term),
                revision: Revision(2),
            },
        );
    }

    /// Reads on the leader n1. n2 confirms with a response to a message sent after the read arrived, or long before.
    fn read(&mut self, read: u64, index: u64, is_confirmed: bool) {
        self.emit(1, Evidence::ReadBegun { read });
        let sent_ns = if is_confirmed { self.time_ns } else { 1 };
        self.emit(
            1,
            Evidence::Confirmed {
                by: member(2),
                term: Term(1),
                sent_ns,
            },
        );
        self.name(read, index);
        self.serve_read(1, read, index);
    }

    fn name(&mut self, read: u64, index: u64) {
        self.emit(
            1,
            Evidence::ReadIndex {
                read,
                term: Term(1),
                index: LogIndex(index),
                lease: false,
            },
        );
    }

    fn serve_read(&mut self, node: u16, read: u64, index: u64) {
        self.emit(
            node,
            Evidence::Read {
                operation: 900 + read,
                read: Some(read),
                term: Term(1),
                read_index: LogIndex(index),
                revision: Revision(2),
            },
        );
    }

    /// A successful write: operation 7 in entry 2.
    fn write(&mut self) {
        self.persist(1, 2, 2, 1);
        self.persist(2, 2, 2, 1);
        self.commit(1, 2, 1);
        self.apply(1, 2, 1, 2, 7);
        self.ack(1, 2, 1, 7);
    }

    #[track_caller]
    pub(super) fn assert_healthy(&self) {
        assert_eq!(self.auditor.findings(), [], "the cluster is healthy");
    }

    /// Returns the violated properties, in order of the violations.
    pub(super) fn violated_properties(&self) -> Vec<&str> {
        let findings = self.auditor.findings();
        findings.iter().map(|finding| finding.property.as_str()).collect()
    }
}

#[test]
fn healthy_cluster_exercises_and_passes_all_invariants() {
    let mut cluster = Cluster::bootstrapped();
    cluster.write();
    cluster.read(1, 2, true);
    cluster.persist(3, 2, 2, 1);
    cluster.apply(3, 2, 1, 2, 7);
    cluster.auditor.failed(8, 0, &mut NoLogReader);
    // The divergent tail of a deposed leader is truncated, as it must be.
    cluster.persist(1, 3, 4, 1);
    cluster.elect(2, &[2, 3], 2);
    cluster.persist(2, 3, 3, 2);
    cluster.persist(3, 3, 3, 2);
    cluster.commit(2, 3, 2);
    cluster.vote(1, 2, 2, true);
    cluster.emit(
        1,
        Evidence::Truncate {
            after: Some(LogIndex(2)),
        },
    );
    cluster.persist(1, 3, 3, 2);
    cluster.boot(
        1,
        Some(Ballot {
            term: Term(2),
            voted_for: member(2),
            committed: true,
        }),
        Some(position(3, 2)),
    );
    cluster.assert_healthy();
    for checked in cluster.auditor.results() {
        assert!(checked.judged > 0, "{} is exercised", checked.id);
    }
}

#[test]
fn detects_ack_before_commit_and_reports_node_states() {
    let mut cluster = Cluster::bootstrapped();
    cluster.persist(1, 2, 2, 1);
    cluster.ack(1, 2, 1, 7);
    assert_eq!(cluster.violated_properties(), ["acknowledged-on-quorum"]);
    let finding = &cluster.auditor.findings()[0];
    assert!(
        finding.sentence.as_str().contains("only n1 has it"),
        "{}",
        finding.sentence
    );
    let state = finding.picture.as_ref().expect("a state");
    assert_eq!(state.entry, Some(LogIndex(2)));
    assert_eq!(state.members.len(), 3);
    assert!(state.members.iter().all(|member| member.standing == Standing::Voter));
    assert_eq!(state.members[1].holds, Holding::No);
}

#[test]
fn detects_ack_of_durable_but_uncommitted_entry() {
    let mut cluster = Cluster::bootstrapped();
    cluster.persist(1, 2, 2, 1);
    cluster.persist(2, 2, 2, 1);
    cluster.ack(1, 2, 1, 7);
    assert_eq!(cluster.violated_properties(), ["acknowledged-on-quorum"]);
}

#[test]
fn commit_quorum_counts_only_durable_untruncated_entries() {
    let mut cluster = Cluster::bootstrapped();
    cluster.persist(2, 2, 2, 1);
    cluster.emit(
        2,
        Evidence::Truncate {
            after: Some(LogIndex(1)),
        },
    );
    cluster.persist(1, 2, 2, 1);
    cluster.commit(1, 2, 1);
    assert_eq!(cluster.violated_properties(), ["committed-on-quorum"]);
}

#[test]
fn commit_quorum_need_not_include_leader() {
    let mut cluster = Cluster::bootstrapped();
    cluster.persist(2, 2, 2, 1);
    cluster.persist(3, 2, 2, 1);
    cluster.commit(1, 2, 1);
    cluster.assert_healthy();
}

#[test]
fn learner_does_not_count_toward_quorum() {
    let mut cluster = Cluster::bootstrapped();
    let mut configuration = voters(&[1, 2]);
    configuration.learners = vec![member(3)];
    cluster.emit(
        1,
        Evidence::Configured {
            index: LogIndex(2),
            term: Term(1),
            configuration,
        },
    );
    cluster.persist(1, 2, 2, 1);
    cluster.persist(3, 2, 2, 1);
    cluster.commit(1, 2, 1);
    assert_eq!(cluster.violated_properties(), ["committed-on-quorum"]);
}

#[test]
fn joint_configuration_needs_both_majorities() {
    let mut cluster = Cluster::bootstrapped();
    let mut configuration = voters(&[1, 2, 3]);
    configuration.voters.push(vec![member(3)]);
    cluster.emit(
        1,
        Evidence::Configured {
            index: LogIndex(2),
            term: Term(1),
            configuration,
        },
    );
    cluster.persist(1, 2, 2, 1);
    cluster.persist(2, 2, 2, 1);
    cluster.commit(1, 2, 1);
    assert_eq!(cluster.violated_properties(), ["committed-on-quorum"]);
}

#[test]
fn two_entries_cannot_be_committed_at_one_index() {
    let mut cluster = Cluster::bootstrapped();
    cluster.write();
    cluster.commit(3, 2, 2);
    assert!(
        cluster.violated_properties().contains(&"committed-on-quorum"),
        "{:?}",
        cluster.violated_properties()
    );
}

#[test]
fn older_term_entry_cannot_be_committed_by_counting_replicas() {
    let mut cluster = Cluster::bootstrapped();
    cluster.persist(1, 2, 2, 1);
    cluster.persist(2, 2, 2, 1);
    cluster.elect(2, &[2, 3], 2);
    cluster.commit(2, 2, 1);
    assert_eq!(cluster.violated_properties(), ["commits-own-term"]);
}

#[test]
fn detects_two_leaders_in_one_term() {
    let mut cluster = Cluster::bootstrapped();
    cluster.vote(3, 3, 1, true);
    assert!(
        cluster.violated_properties().contains(&"one-leader"),
        "{:?}",
        cluster.violated_properties()
    );
}

#[test]
fn a_leader_needs_durable_votes_of_a_majority() {
    let mut cluster = Cluster::bootstrapped();
    cluster.elect(2, &[2], 2);
    assert_eq!(cluster.violated_properties(), ["one-leader"]);
}

#[test]
fn detects_two_votes_in_one_term() {
    let mut cluster = Cluster::bootstrapped();
    cluster.vote(3, 2, 2, false);
    cluster.assert_healthy();
    cluster.vote(3, 3, 2, false);
    assert_eq!(cluster.violated_properties(), ["votes-kept"]);
}

#[test]
fn vote_must_survive_restart_unless_disk_is_faulty() {
    for lied in [false, true] {
        let mut cluster = Cluster::bootstrapped();
        cluster.vote(3, 2, 2, false);
        if lied {
            cluster
                .auditor
                .suspect(NodeId(3), Some("it lied about a sync".to_owned()));
        }
        cluster.boot(3, None, Some(position(1, 1)));
        let expected: &[&str] = if lied { &[] } else { &["votes-kept"] };
        assert_eq!(cluster.violated_properties(), expected);
    }
}

#[test]
fn equal_index_and_term_require_equal_hash_chains() {
    let mut cluster = Cluster::bootstrapped();
    cluster.persist(1, 2, 2, 1);
    cluster.emit(
        2,
        Evidence::Persist {
            from: LogIndex(2),
            to: LogIndex(2),
            term: Term(1),
            chain: Chain(5),
            under: Term(1),
        },
    );
    assert_eq!(cluster.violated_properties(), ["logs-match"]);
}

#[test]
fn detects_leader_elected_without_committed_entry() {
    let mut cluster = Cluster::bootstrapped();
    cluster.write();
    cluster.elect(3, &[2, 3], 2);
    assert_eq!(cluster.violated_properties(), ["leader-completeness"]);
}

/// n3 was elected in term 2, but learns of it only after n1 has led term 3 and committed an entry there.
#[test]
fn stale_leader_need_not_hold_commits_of_later_terms() {
    let mut cluster = Cluster::bootstrapped();
    cluster.vote(2, 3, 2, false);
    cluster.vote(3, 3, 2, false);
    cluster.elect(1, &[1, 2], 3);
    cluster.persist(1, 2, 2, 3);
    cluster.persist(2, 2, 2, 3);
    cluster.commit(1, 2, 3);
    cluster.vote(3, 3, 2, true);
    cluster.assert_healthy();
}

#[test]
fn detects_truncation_of_committed_entry() {
    let mut cluster = Cluster::bootstrapped();
    cluster.write();
    cluster.emit(
        2,
        Evidence::Truncate {
            after: Some(LogIndex(1)),
        },
    );
    assert_eq!(cluster.violated_properties(), ["committed-kept"]);
}

/// n2 has an entry of a deposed leader where n1 and n3 committed another one. Its copies before that index are not
/// needed.
#[test]
fn divergent_log_may_be_truncated_before_divergence_point() {
    let mut cluster = Cluster::bootstrapped();
    cluster.write();
    cluster.persist(3, 2, 2, 1);
    cluster.persist(2, 3, 3, 1);
    cluster.elect(3, &[1, 3], 2);
    cluster.persist(1, 3, 3, 2);
    cluster.persist(3, 3, 3, 2);
    cluster.commit(3, 3, 2);
    cluster.emit(
        2,
        Evidence::Truncate {
            after: Some(LogIndex(1)),
        },
    );
    cluster.assert_healthy();
}

/// n1 proposed entry 2 in term 1 and committed it in term 3. n4 has it from term 1, and is in contact only with n2,
/// which leads term 2 without it.
#[test]
fn replica_outside_commit_quorum_may_be_truncated() {
    let mut cluster = Cluster::bootstrapped();
    cluster.boot(4, None, None);
    cluster.persist(4, 0, 0, 0);
    cluster.persist(4, 1, 1, 1);
    cluster.persist(1, 2, 2, 1);
    cluster.persist(4, 2, 2, 1);
    cluster.elect(2, &[2, 3], 2);
    cluster.persist(2, 2, 2, 2);
    cluster.elect(1, &[1, 3], 3);
    cluster.persist(1, 3, 3, 3);
    cluster.persist(3, 2, 2, 1);
    cluster.persist(3, 3, 3, 3);
    cluster.commit(1, 3, 3);
    cluster.apply(1, 2, 1, 2, 7);
    cluster.vote(4, 2, 2, true);
    cluster.emit(
        4,
        Evidence::Truncate {
            after: Some(LogIndex(1)),
        },
    );
    cluster.assert_healthy();
}

#[test]
fn detects_truncation_of_applied_entry() {
    let mut cluster = Cluster::bootstrapped();
    cluster.emit(3, Evidence::Truncate { after: None });
    assert_eq!(cluster.violated_properties(), ["committed-kept"]);
}

/// A log reader for which every disk is empty.
struct EmptyDisks(DurableLog);

impl LogReader for EmptyDisks {
    fn log(&mut self, _node: NodeId) -> Option<&DurableLog> {
        Some(&self.0)
    }
}

#[test]
fn recovered_state_must_match_disk() {
    for (last, expected) in [(None, &[][..]), (Some(position(1, 1)), &["boot-is-fold"][..])] {
        let mut cluster = Cluster::without_events(Scope::Exact);
        cluster.emit_with_logs(
            1,
            Evidence::Boot {
                node: NodeId(1),
                member: member(1),
                vote: None,
                last,
                purged: None,
            },
            &mut EmptyDisks(DurableLog::default()),
        );
        assert_eq!(cluster.violated_properties(), expected, "{last:?}");
    }
}

#[test]
fn durable_entry_must_survive_restart() {
    let vote = Some(Ballot {
        term: Term(1),
        voted_for: member(1),
        committed: true,
    });
    let mut cluster = Cluster::bootstrapped();
    cluster.persist(2, 2, 4, 1);
    // This truncation may or may not have reached the disk before the crash.
    cluster.emit(
        2,
        Evidence::Truncate {
            after: Some(LogIndex(3)),
        },
    );
    cluster.boot(2, vote, Some(position(4, 1)));
    cluster.assert_healthy();
    cluster.boot(2, vote, Some(position(2, 1)));
    assert_eq!(cluster.violated_properties(), ["boot-is-fold"]);
}

#[test]
fn purged_entries_cannot_be_reapplied_without_snapshot() {
    let mut cluster = Cluster::bootstrapped();
    cluster.boot(
        3,
        Some(Ballot {
            term: Term(2),
            voted_for: member(1),
            committed: false,
        }),
        Some(position(1, 1)),
    );
    cluster.apply(3, 1, 1, 1, 0);
    assert_eq!(cluster.violated_properties(), ["boot-is-fold"]);
}

#[test]
fn nodes_must_apply_same_entries_with_same_results() {
    let mut cluster = Cluster::bootstrapped();
    cluster.write();
    cluster.apply(2, 2, 1, 3, 7);
    assert_eq!(cluster.violated_properties(), ["applied-agree"]);
}

#[test]
fn detects_repeated_or_skipped_apply() {
    for index in [1, 3] {
        let mut cluster = Cluster::bootstrapped();
        cluster.write();
        cluster.apply(2, index, 1, 2, 0);
        assert_eq!(
            cluster.violated_properties(),
            ["applied-agree"],
            "after entry 1 entry {index}"
        );
    }
}

#[test]
fn read_index_must_cover_acknowledged_writes() {
    let mut cluster = Cluster::bootstrapped();
    cluster.write();
    cluster.read(1, 1, true);
    assert_eq!(cluster.violated_properties(), ["read-index-fresh"]);
}

#[test]
fn detects_read_served_before_read_index_is_applied() {
    let mut cluster = Cluster::bootstrapped();
    cluster.persist(1, 2, 2, 1);
    cluster.persist(2, 2, 2, 1);
    cluster.commit(1, 2, 1);
    cluster.read(1, 2, true);
    assert_eq!(cluster.violated_properties(), ["read-index-fresh"]);
}

#[test]
fn detects_read_without_quorum_confirmation() {
    let mut cluster = Cluster::bootstrapped();
    cluster.read(1, 1, true);
    cluster.assert_healthy();
    cluster.read(2, 1, false);
    assert_eq!(cluster.violated_properties(), ["reads-confirmed"]);
}

#[test]
fn detects_read_index_issued_before_read_arrived() {
    let mut cluster = Cluster::bootstrapped();
    cluster.read(1, 1, true);
    cluster.emit(2, Evidence::ReadBegun { read: 1 });
    cluster.serve_read(2, 1, 1);
    assert_eq!(cluster.violated_properties(), ["reads-confirmed"]);
}

#[test]
fn restarted_leader_needs_election_before_issuing_read_index() {
    let mut cluster = Cluster::bootstrapped();
    cluster.boot(
        1,
        Some(Ballot {
            term: Term(1),
            voted_for: member(1),
            committed: true,
        }),
        Some(position(1, 1)),
    );
    cluster.apply(1, 0, 0, 1, 0);
    cluster.apply(1, 1, 1, 1, 0);
    cluster.read(1, 1, true);
    assert_eq!(cluster.violated_properties(), ["reads-confirmed"]);
}

#[test]
fn detects_operation_committed_twice() {
    let mut cluster = Cluster::bootstrapped();
    cluster.write();
    cluster.persist(1, 3, 3, 1);
    cluster.persist(2, 3, 3, 1);
    cluster.commit(1, 3, 1);
    cluster.apply(1, 3, 1, 3, 7);
    assert_eq!(cluster.violated_properties(), ["committed-once"]);
}

#[test]
fn failed_operation_must_never_take_effect() {
    let mut cluster = Cluster::bootstrapped();
    cluster.write();
    cluster.auditor.failed(7, 0, &mut NoLogReader);
    assert_eq!(cluster.violated_properties(), ["failed-stays-out"]);

    let mut cluster = Cluster::bootstrapped();
    cluster.auditor.failed(7, 0, &mut NoLogReader);
    cluster.write();
    assert_eq!(cluster.violated_properties(), ["failed-stays-out"]);
}

#[test]
fn recorded_evidence_skips_invariants_that_need_global_order() {
    let mut cluster = Cluster::without_events(Scope::Recorded);
    // All events of n2 come first: its commits precede those of the leader that made them.
    cluster.boot(2, None, None);
    cluster.vote(2, 1, 1, true);
    cluster.persist(2, 0, 0, 0);
    cluster.persist(2, 1, 2, 1);
    cluster.commit(2, 2, 1);
    cluster.apply(2, 0, 0, 1, 0);
    cluster.apply(2, 1, 1, 1, 0);
    cluster.apply(2, 2, 1, 2, 7);
    cluster.boot(1, None, None);
    cluster.elect(1, &[1], 1);
    cluster.persist(1, 0, 0, 0);
    cluster.persist(1, 1, 2, 1);
    cluster.commit(1, 2, 1);
    cluster.apply(1, 0, 0, 1, 0);
    cluster.apply(1, 1, 1, 1, 0);
    cluster.apply(1, 2, 1, 2, 7);
    cluster.assert_healthy();
    let checked: Vec<&str> = cluster.auditor.results().iter().map(|checked| checked.id).collect();
    assert!(!checked.contains(&"acknowledged-on-quorum"), "{checked:?}");
    assert!(checked.contains(&"applied-agree"), "{checked:?}");
}

#[test]
fn empty_durable_log_has_no_entries() {
    let log = DurableLog::default();
    assert_eq!(log.holds(LogIndex(0), chain(0, 0)), None);
    assert_eq!(log.last(), None);
}

#[test]
fn new_leader_cannot_issue_old_term_read_index_before_first_commit() {
    for (index, expected) in [(2, &[][..]), (1, &["reads-confirmed"][..])] {
        let mut cluster = Cluster::bootstrapped();
        cluster.elect(2, &[2, 3], 2);
        cluster.emit(2, Evidence::ReadBegun { read: 1 });
        let sent_ns = cluster.time_ns;
        for by in [1, 3] {
            let by = member(by);
            let term = Term(2);
            cluster.emit(2, Evidence::Confirmed { by, term, sent_ns });
        }
        cluster.emit(
            2,
            Evidence::ReadIndex {
                read: 1,
                term: Term(2),
                index: LogIndex(index),
                lease: false,
            },
        );
        assert_eq!(cluster.violated_properties(), expected, "index {index}");
    }
}

#[test]
fn election_loser_may_follow_only_the_winner() {
    let mut cluster = Cluster::bootstrapped();
    cluster.vote(3, 3, 2, false);
    cluster.elect(2, &[1, 2], 2);
    cluster.vote(3, 2, 2, true);
    cluster.assert_healthy();
    cluster.vote(3, 3, 2, false);
    assert_eq!(cluster.violated_properties(), ["votes-kept"]);
}

#[test]
fn new_leader_may_rely_on_previous_leaders_commit() {
    let mut cluster = Cluster::bootstrapped();
    cluster.write();
    cluster.elect(2, &[2, 3], 2);
    cluster.commit(2, 2, 1);
    cluster.assert_healthy();
}
