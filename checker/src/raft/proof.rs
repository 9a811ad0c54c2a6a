//! Proves for each acknowledged write of a run on real processes that it was committed before it was acknowledged, and
//! that a majority of the voters durably held it.
//!
//! The proof is based on files of evidence, each in the order of its node. An entry that a node reported as durable
//! counts, unless a later incarnation recovers less: then the report was wrong, which is a finding too. At the end the
//! disks themselves are read, if possible, by a reader that shares no code with the store.
//!
//! A leader must have committed the entry before it answers. All nodes of a run share one clock, so entries that became
//! durable after the response do not count.
//!
//! The [`Auditor`](super::Auditor) cannot prove this: it needs one order of all events, and keeps only the present
//! state of each member. Here each report keeps its time.
//!
//! Blind spot: entries that a member got in a snapshot only count for it at the end.

use std::collections::{BTreeMap, BTreeSet};

use itertools::Itertools as _;
use tribunal_history::evidence::{Configuration, Position, Stamped};
use tribunal_history::picture::{Holding, MemberPicture, Picture};
use tribunal_history::{
    AnomalyClass, Evidence, Finding, Incarnation, LogIndex, MemberId, NodeId, Revision, Term, text,
};

use super::DurableLog;
use super::acknowledged::write_seen_by_node;
use super::cluster_state::member_status;

/// The events of one incarnation of a node.
#[derive(Clone, Debug)]
pub struct IncarnationEvents {
    /// The node.
    pub node: NodeId,
    /// The incarnation.
    pub incarnation: Incarnation,
    /// Its events, in order.
    pub events: Vec<Stamped>,
}

/// The result of [`prove`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Proof {
    /// Number of acknowledged writes.
    pub acknowledged: u64,
    /// Number of them that were proved.
    pub proved: u64,
    /// Number of proved writes that a majority of the disks holds at the end; none if the disks cannot be read.
    pub on_disks: Option<u64>,
    /// Contradicting observations, for people: the first of each kind.
    pub against: Vec<String>,
}

/// Entries that a member reported as durable.
#[derive(Clone, Copy, Debug)]
struct DurableRange {
    from: LogIndex,
    to: LogIndex,
    term: Term,
    at: u64,
}

/// A configuration in the log of a member.
#[derive(Clone, Debug)]
struct ConfigurationEntry {
    index: LogIndex,
    configuration: Configuration,
    /// The time at which the member got it, in nanoseconds.
    from: u64,
    /// The time at which the entry was truncated.
    until: u64,
}

/// The entries that a member reported as durable, and its configurations.
#[derive(Clone, Debug, Default)]
struct ReportedLog {
    node: NodeId,
    claims: Vec<DurableRange>,
    configured: Vec<ConfigurationEntry>,
    /// The terms in which the member was the leader.
    led: BTreeSet<Term>,
}

impl ReportedLog {
    /// Drops the claims on entries after `last`, and ends the configurations in them.
    fn truncate(&mut self, last: Option<LogIndex>, at: u64) {
        let cut = self.configured.iter_mut().filter(|one| Some(one.index) > last);
        cut.for_each(|one| one.until = one.until.min(at));
        self.claims.retain(|claim| Some(claim.from) <= last);
        for claim in &mut self.claims {
            claim.to = claim.to.min(last.unwrap_or_default());
        }
    }

    fn record_configuration(&mut self, index: LogIndex, configuration: &Configuration, at: u64) {
        self.configured.push(ConfigurationEntry {
            index,
            configuration: configuration.clone(),
            from: at,
            until: u64::MAX,
        });
    }

    /// Returns the configurations that can apply to an entry at a time: the one at the entry, and the newest one.
    fn configurations(&self, index: LogIndex, at: u64) -> impl Iterator<Item = &Configuration> {
        let known = |one: &&ConfigurationEntry| one.from <= at && at < one.until;
        let newest = self.configured.iter().filter(known).max_by_key(|one| one.index);
        let up_to_it = self.configured.iter().filter(known).filter(|one| one.index <= index);
        let of_entry = up_to_it.max_by_key(|one| one.index);
        of_entry.into_iter().chain(newest).map(|one| &one.configuration)
    }

    fn last_index(&self) -> Option<LogIndex> {
        self.claims.iter().map(|claim| claim.to).max()
    }

    fn was_durable_by(&self, index: LogIndex, term: Term, by: u64) -> bool {
        let covers =
            |claim: &DurableRange| claim.term == term && (claim.from..=claim.to).contains(&index) && claim.at <= by;
        self.claims.iter().any(covers)
    }
}

/// An acknowledged write, with the node that acknowledged it.
struct AcknowledgedWrite {
    node: NodeId,
    operation: u64,
    revision: Revision,
    index: LogIndex,
    term: Term,
    at: u64,
}

/// Proves as many acknowledged writes as possible. The `incarnations` of each node are in order; `disks` has the logs
/// on the nodes' disks at the end, as far as they can be read. Also returns a finding of `property` for a write that
/// could not be proved.
pub fn prove(
    property: &str,
    incarnations: &[IncarnationEvents],
    disks: &BTreeMap<NodeId, DurableLog>,
) -> (Proof, Option<Finding>) {
    let mut members: BTreeMap<MemberId, ReportedLog> = BTreeMap::new();
    let mut writes = Vec::new();
    let mut proof = Proof::default();
    let mut early: BTreeSet<u64> = BTreeSet::new();
    let mut reported: BTreeSet<&'static str> = BTreeSet::new();
    let mut against = |kind: &'static str, what: String| {
        if reported.insert(kind) {
            proof.against.push(what);
        }
    };
    for incarnation in incarnations {
        let node = incarnation.node;
        let mut own = MemberId::default();
        let mut leads = None;
        let mut committed = None;
        for Stamped { time_ns, evidence } in &incarnation.events {
            match evidence {
                Evidence::Boot { member, last, .. } => {
                    own = *member;
                    let known = members.entry(own).or_default();
                    known.node = node;
                    let last = last.map(|last| last.index);
                    if known.last_index() > last {
                        let said = known.last_index().unwrap_or_default();
                        let had = last.map_or_else(|| "nothing".to_owned(), |last| format!("entry {last}"));
                        against(
                            "lost",
                            format!(
                                "{node} reported entry {said} as durable, but after a restart its log ended with \
                                 {had}"
                            ),
                        );
                    }
                    // A configuration is reported before it is durable, so a correct member may lose it.
                    known.truncate(last, *time_ns);
                }
                Evidence::Persist { from, to, term, .. } => members.entry(own).or_default().claims.push(DurableRange {
                    from: *from,
                    to: *to,
                    term: *term,
                    at: *time_ns,
                }),
                Evidence::Truncate { after } => members.entry(own).or_default().truncate(*after, *time_ns),
                Evidence::Vote {
                    term,
                    voted_for,
                    committed,
                } => {
                    leads = (*committed && *voted_for == own).then_some(*term);
                    members.entry(own).or_default().led.extend(leads);
                }
                Evidence::Configured {
                    index, configuration, ..
                }
                | Evidence::Snapshot {
                    last: Position { index, .. },
                    configuration,
                    ..
                } => members
                    .entry(own)
                    .or_default()
                    .record_configuration(*index, configuration, *time_ns),
                Evidence::Commit { index, .. } => committed = committed.max(Some(*index)),
                Evidence::Ack {
                    operation,
                    index,
                    term,
                    revision,
                } => {
                    proof.acknowledged += 1;
                    // A new leader may pass on the response to a request that it had forwarded to the previous one.
                    if leads == Some(*term) && committed < Some(*index) {
                        early.insert(writes.len() as u64);
                        against(
                            "early",
                            format!(
                                "{node}, the leader, acknowledged operation {operation} (entry {index}) before \
                                 it was committed"
                            ),
                        );
                    }
                    writes.push(AcknowledgedWrite {
                        node,
                        operation: *operation,
                        revision: *revision,
                        index: *index,
                        term: *term,
                        at: *time_ns,
                    });
                }
                _ => {}
            }
        }
    }
    let mut on_disks = 0;
    let mut unproved = Vec::new();
    for (number, write) in (0..).zip(&writes) {
        let held = |member: MemberId| {
            let known = members.get(&member);
            known.is_some_and(|known| known.was_durable_by(write.index, write.term, write.at))
        };
        // The voters are in the log before the entry, and so known to its holders. The node that answered may have been
        // behind. The leader counts by its newest configuration, even before it holds the entry itself.
        let is_held = members
            .iter()
            .filter(|(member, known)| held(**member) || known.led.contains(&write.term))
            .flat_map(|(_, known)| known.configurations(write.index, write.at))
            .any(|configuration| configuration.is_quorum(held));
        if !is_held {
            let what = format!(
                "{} acknowledged operation {} (entry {} of term {}) without evidence that it was durable on a \
                 majority",
                write.node, write.operation, write.index, write.term
            );
            against("unheld", what);
        }
        let is_proved = is_held && !early.contains(&number);
        unproved.extend((!is_proved).then_some((write, is_held)));
        proof.proved += u64::from(is_proved);
        on_disks += u64::from(is_proved && is_on_majority_of_disks(write, &members, disks));
    }
    proof.on_disks = (!disks.is_empty()).then_some(on_disks);

    // A write with a revision of its own can be found in the history, and certainly changed something.
    let uses = writes.iter().counts_by(|write| write.revision);
    let clearest = unproved
        .into_iter()
        .min_by_key(|(write, is_held)| (*is_held, uses[&write.revision] > 1, write.at));
    (
        proof,
        clearest.map(|(write, is_held)| unproved_write_finding(property, write, is_held, &members)),
    )
}

fn unproved_write_finding(
    property: &str,
    write: &AcknowledgedWrite,
    is_held: bool,
    members: &BTreeMap<MemberId, ReportedLog>,
) -> Finding {
    let AcknowledgedWrite {
        node,
        operation,
        revision,
        index,
        term,
        at,
    } = *write;
    let leader = members.values().find(|log| log.led.contains(&term));
    let configuration = leader.and_then(|log| log.configurations(index, at).last());

    let drawn = members.iter().map(|(member, log)| MemberPicture {
        node: Some(log.node),
        member: *member,
        standing: member_status(configuration, *member),
        leads: log.led.get(&term).copied(),
        durable_last: log
            .claims
            .iter()
            .filter(|claim| claim.at <= at)
            .map(|claim| claim.to)
            .max(),
        holds: if log.was_durable_by(index, term, at) {
            Holding::Log
        } else {
            Holding::No
        },
        ..MemberPicture::default()
    });
    let missing = if is_held { "committed" } else { "durable on a majority" };
    let sentence =
        text!("{node} acknowledged operation {operation} (entry {index} of term {term}) before it was {missing}");
    Finding {
        operations: vec![write_seen_by_node(node, revision, at)],
        picture: Some(Picture {
            entry: Some(index),
            term: Some(term),
            chain: None,
            members: drawn.sorted_by_key(|member| member.node).collect(),
        }),
        ..Finding::new(property, AnomalyClass::BrokenPromise, sentence)
    }
}

/// Returns whether a majority of the readable disks holds an entry, or a snapshot that covers it.
fn is_on_majority_of_disks(
    write: &AcknowledgedWrite,
    members: &BTreeMap<MemberId, ReportedLog>,
    disks: &BTreeMap<NodeId, DurableLog>,
) -> bool {
    let holds = |log: &DurableLog| {
        let is_in_snapshot = log.snapshot().is_some_and(|snapshot| snapshot.index >= write.index);
        is_in_snapshot
            || log
                .position(write.index)
                .is_some_and(|position| position.term == write.term)
    };
    // Members may change, but those at the end hold everything that was acknowledged.
    let there: BTreeSet<NodeId> = members.values().map(|known| known.node).collect();
    let logs: Vec<&DurableLog> = there.iter().filter_map(|node| disks.get(node)).collect();
    2 * logs.iter().filter(|log| holds(log)).count() > logs.len()
}

#[cfg(test)]
mod tests {
    use tribunal_history::Revision;
    use tribunal_history::evidence::{Chain, Position};

    use super::*;

    fn member(node: u16) -> MemberId {
        MemberId(u64::from(node) + 10)
    }

    /// Incarnations in which nodes persist entry 1 of term 1.
    struct Incarnations(Vec<IncarnationEvents>);

    impl Incarnations {
        /// Starts with n1 as the leader, and n1, n2 and n3 as voters.
        fn with_three_voters() -> Self {
            let mut incarnations = Self(Vec::new());
            for node in 1..=3 {
                incarnations.boot(node, None);
                let voters = vec![vec![member(1), member(2), member(3)]];
                incarnations.emit(
                    node,
                    0,
                    Evidence::Configured {
                        index: LogIndex(0),
                        term: Term(0),
                        configuration: Configuration {
                            voters,
                            learners: Vec::new(),
                        },
                    },
                );
            }
            incarnations.emit(
                1,
                0,
                Evidence::Vote {
                    term: Term(1),
                    voted_for: member(1),
                    committed: true,
                },
            );
            incarnations
        }

        fn boot(&mut self, node: u16, last: Option<u64>) {
            let before = self
                .0
                .iter()
                .filter(|incarnation| incarnation.node == NodeId(node))
                .count();
            self.0.push(IncarnationEvents {
                node: NodeId(node),
                incarnation: Incarnation(before as u32),
                events: Vec::new(),
            });
            let last = last.map(|index| Position {
                index: LogIndex(index),
                term: Term(1),
                chain: Chain(0),
            });
            self.emit(
                node,
                0,
                Evidence::Boot {
                    node: NodeId(node),
                    member: member(node),
                    vote: None,
                    last,
                    purged: None,
                },
            );
        }

        fn emit(&mut self, node: u16, time_ms: u64, evidence: Evidence) {
            let incarnation = self
                .0
                .iter_mut()
                .rev()
                .find(|incarnation| incarnation.node == NodeId(node));
            incarnation.expect("it has booted").events.push(Stamped {
                time_ns: time_ms * 1_000_000,
                evidence,
            });
        }

        fn persist(&mut self, node: u16, time_ms: u64) {
            self.emit(
                node,
                time_ms,
                Evidence::Persist {
                    from: LogIndex(1),
                    to: LogIndex(1),
                    term: Term(1),
                    chain: Chain(1),
                    under: Term(1),
                },
            );
        }

        fn commit(&mut self) {
            self.emit(
                1,
                2,
                Evidence::Commit {
                    index: LogIndex(1),
                    term: Term(1),
                    chain: None,
                },
            );
        }

        fn ack(&mut self, node: u16) {
            self.emit(
                node,
                3,
                Evidence::Ack {
                    operation: 7,
                    index: LogIndex(1),
                    term: Term(1),
                    revision: Revision(2),
                },
            );
        }

        fn proof(&self) -> (u64, u64, Vec<String>) {
            let (proof, _) = prove("", &self.0, &BTreeMap::new());
            assert_eq!(proof.on_disks, None);
            (proof.proved, proof.acknowledged, proof.against)
        }
    }

    /// Three followers are a majority of five, even if only the leader knows yet that two of them vote.
    #[test]
    fn quorum_uses_leaders_unpersisted_configuration() {
        for (knows, proved) in [(1, 1), (2, 0)] {
            let mut incarnations = Incarnations::with_three_voters();
            incarnations.boot(4, None);
            incarnations.boot(5, None);
            let configuration = Configuration {
                voters: vec![(1..=5).map(member).collect()],
                learners: Vec::new(),
            };
            let index = LogIndex(2);
            let term = Term(1);
            incarnations.emit(
                knows,
                1,
                Evidence::Configured {
                    index,
                    term,
                    configuration,
                },
            );
            (3..=5).for_each(|node| incarnations.persist(node, 1));
            incarnations.commit();
            incarnations.ack(1);
            assert_eq!(incarnations.proof().0, proved, "n{knows} has the configuration");
        }
    }

    #[test]
    fn ignores_configuration_lost_in_crash() {
        let mut incarnations = Incarnations::with_three_voters();
        for node in [1, 2] {
            let configuration = Configuration {
                voters: vec![vec![member(1), member(3)]],
                learners: Vec::new(),
            };
            let index = LogIndex(1);
            let term = Term(0);
            incarnations.emit(
                node,
                0,
                Evidence::Configured {
                    index,
                    term,
                    configuration,
                },
            );
            incarnations.boot(node, Some(0));
            incarnations.persist(node, 1);
        }
        incarnations.commit();
        incarnations.ack(1);
        assert_eq!(incarnations.proof(), (1, 1, Vec::new()));
    }

    /// A member that does not know a new voter yet may answer for a leader that counted it.
    #[test]
    fn voters_are_taken_from_nodes_that_held_the_entry() {
        let mut incarnations = Incarnations::with_three_voters();
        incarnations.boot(4, None);
        for node in [1, 4] {
            let voters = vec![(1..=4).map(member).collect()];
            incarnations.emit(
                node,
                0,
                Evidence::Configured {
                    index: LogIndex(0),
                    term: Term(0),
                    configuration: Configuration {
                        voters,
                        learners: Vec::new(),
                    },
                },
            );
        }
        for node in [1, 4] {
            incarnations.persist(node, 1);
        }
        incarnations.commit();
        incarnations.ack(3);
        assert_eq!(incarnations.proof().0, 0, "two of four are no majority");
        incarnations.persist(2, 2);
        assert_eq!(incarnations.proof().0, 1);
    }

    #[test]
    fn write_persisted_on_majority_is_proved_durable() {
        let mut incarnations = Incarnations::with_three_voters();
        incarnations.persist(1, 1);
        incarnations.persist(3, 1);
        incarnations.commit();
        incarnations.ack(1);
        incarnations.ack(2);
        assert_eq!(incarnations.proof(), (2, 2, Vec::new()));
    }

    #[test]
    fn write_persisted_on_one_node_is_not_proved_durable() {
        let mut incarnations = Incarnations::with_three_voters();
        incarnations.persist(1, 1);
        incarnations.commit();
        incarnations.ack(1);
        incarnations.persist(2, 4);
        let (proved, acknowledged, against) = incarnations.proof();
        assert_eq!((proved, acknowledged), (0, 1));
        assert!(
            against[0].contains("without evidence that it was durable on a majority"),
            "{against:?}"
        );
    }

    #[test]
    fn detects_ack_before_commit() {
        let mut incarnations = Incarnations::with_three_voters();
        incarnations.persist(1, 1);
        incarnations.persist(2, 1);
        incarnations.ack(1);
        incarnations.commit();
        let (proved, _, against) = incarnations.proof();
        assert_eq!(proved, 0);
        assert!(against[0].contains("before it was committed"), "{against:?}");
    }

    #[test]
    fn new_leader_may_acknowledge_previous_leaders_commit() {
        let mut incarnations = Incarnations::with_three_voters();
        incarnations.persist(1, 1);
        incarnations.persist(2, 1);
        incarnations.commit();
        let vote = Evidence::Vote {
            term: Term(2),
            voted_for: member(2),
            committed: true,
        };
        incarnations.emit(2, 2, vote);
        incarnations.ack(2);
        assert_eq!(incarnations.proof(), (1, 1, Vec::new()));
    }

    #[test]
    fn entry_missing_after_restart_was_not_durable() {
        let mut incarnations = Incarnations::with_three_voters();
        incarnations.persist(1, 1);
        incarnations.persist(2, 1);
        incarnations.commit();
        incarnations.ack(1);
        incarnations.boot(2, Some(0));
        let (proved, _, against) = incarnations.proof();
        assert_eq!(proved, 0);
        assert!(against[0].contains("its log ended with entry 0"), "{against:?}");
        assert_eq!(against.len(), 2, "{against:?}");
    }
}
