//! Reads are confirmed: a leader that gives an index for a linearizable read was elected in this incarnation, has
//! committed an entry of its own term or gives the index of one (the read then waits for its commit), and a majority of
//! each set of voters has answered messages that it sent after the read had arrived. The node that answers the read got
//! its index from such a leader after the read had arrived.
//!
//! Source: Raft dissertation §6.4; etcd #20418 for what happens otherwise. Evidence: arrivals of reads, answers of
//! followers with the time of the message (by the leader's monotonic clock, and compared only with it), and read
//! indexes.
//!
//! The configuration at the time of the read index counts; if the leader appended others while the read was in
//! progress, any of them does.
//!
//! Blind spots: lease reads, which rely on clocks, are not checked. Two events at the same clock reading count as
//! ordered.

use std::collections::BTreeMap;

use tribunal_history::{Evidence, Incarnation, LogIndex, MemberId, NodeId, Term};

use super::{Broken, Invariant, Scene, format_voters};

/// The invariant that a quorum confirms the leader before a linearizable read.
#[derive(Default)]
pub(crate) struct ReadsConfirmed {
    /// Number of events so far, which serves as a logical clock.
    heard: u64,
    /// Arrival time of each read in progress, by the node's clock and by `heard`.
    begun: BTreeMap<(NodeId, Incarnation, u64), (u64, u64)>,
    /// Times at which each node appended its last configurations, by `heard`.
    configured: BTreeMap<NodeId, Vec<u64>>,
    /// The latest message of each leader that a member answered: its term, and the time at which it was sent.
    answers: BTreeMap<(NodeId, Incarnation, MemberId), (Term, u64)>,
    /// Time at which each index was last given for a read, by `heard`.
    named: BTreeMap<(Term, LogIndex), u64>,
}

/// Number of reads that are remembered per incarnation.
const READS_MAX: u64 = 4096;

/// Number of configurations whose time is remembered per node; no read takes longer than so many changes.
const CONFIGURATIONS_MAX: usize = 16;

/// Number of read indexes that are remembered: the highest ones.
const NAMED_MAX: usize = 4096;

impl Invariant for ReadsConfirmed {
    const ID: &'static str = "reads-confirmed";
    const TITLE: &'static str = "a quorum confirms the leader before a linearizable read";
    const NEEDS_ONE_ORDER: bool = true;

    fn observe(&mut self, scene: &mut Scene<'_>, checked: &mut u64) -> Option<Broken> {
        self.heard += 1;
        let node = scene.moment.node;
        let incarnation = scene.moment.incarnation;
        match *scene.evidence {
            Evidence::Configured { .. } => {
                let times = self.configured.entry(node).or_default();
                times.push(self.heard);
                if times.len() > CONFIGURATIONS_MAX {
                    times.remove(0);
                }
                None
            }
            Evidence::Boot { .. } => {
                self.configured.remove(&node);
                self.begun.retain(|(of, _, _), _| *of != node);
                self.answers.retain(|(of, _, _), _| *of != node);
                None
            }
            Evidence::ReadBegun { read } => {
                self.begun
                    .insert((node, incarnation, read), (scene.moment.own_ns, self.heard));
                self.begun.remove(&(node, incarnation, read.saturating_sub(READS_MAX)));
                None
            }
            Evidence::Confirmed { by, term, sent_ns } => {
                let answer = self.answers.entry((node, incarnation, by)).or_default();
                *answer = (*answer).max((term, sent_ns));
                None
            }
            Evidence::ReadIndex {
                read,
                term,
                index,
                lease,
            } => {
                self.named.insert((term, index), self.heard);
                if self.named.len() > NAMED_MAX {
                    self.named.pop_first();
                }
                let begun = *self.begun.get(&(node, incarnation, read))?;
                if lease {
                    return None;
                }
                *checked += 1;
                self.check_read_index(scene, term, index, begun)
            }
            Evidence::Read {
                read: Some(read),
                term,
                read_index,
                operation,
                ..
            } => {
                let (_, begun) = self.begun.remove(&(node, incarnation, read))?;
                *checked += 1;
                let named = self.named.get(&(term, read_index)).copied();
                (named.is_none_or(|named| named < begun)).then(|| {
                    let sentence = format!(
                        "{node} served a linearizable read (operation {operation}) without getting a new read \
                         index from the leader of term {term}; it used index {read_index}"
                    );
                    Broken::at_entry(read_index, None, sentence)
                })
            }
            _ => None,
        }
    }
}

impl ReadsConfirmed {
    fn check_read_index(
        &self,
        scene: &Scene<'_>,
        term: Term,
        index: LogIndex,
        (begun_ns, begun): (u64, u64),
    ) -> Option<Broken> {
        let node = scene.moment.node;
        let incarnation = scene.moment.incarnation;
        let member = scene.view.node(node)?;
        let broken = |why: String| {
            let sentence = format!("{node} approved a linearizable read as the leader of term {term} {why}");
            Some(Broken::at_entry(index, None, sentence))
        };
        if member.leads != Some(term) {
            return broken("without having been elected since its last restart".to_owned());
        }
        // A read that waits for an entry of the leader's own term also waits for its commit.
        let has_committed = member.commit.is_some_and(|(_, committed)| committed == term);
        if !has_committed && Some(index) <= member.elected_at {
            return broken("before it had committed an entry in that term".to_owned());
        }
        let configuration = member.configuration()?;
        let confirms = |voter: MemberId| {
            let answer = self.answers.get(&(node, incarnation, voter));
            voter == member.member || answer.is_some_and(|(of, sent)| *of == term && *sent >= begun_ns)
        };
        let times = self.configured.get(&node).map(Vec::as_slice).unwrap_or_default();
        let since = times.iter().filter(|time| **time > begun).count();
        let mut counted = member.configurations.iter().rev().take(1 + since);
        if counted.any(|(_, configuration)| configuration.is_quorum(confirms)) {
            return None;
        }
        let voters = format_voters(scene.view, configuration);
        let why = format!("without confirming with a majority of {voters} that it was still the leader");
        broken(why).map(|broken| broken.with_configuration(configuration))
    }
}
