//! The state of the cluster according to the events so far, for all properties.

use std::collections::BTreeMap;

use tribunal_history::evidence::{Chain, Member};
use tribunal_history::{Evidence, Incarnation, LogIndex, MemberId, NodeId, Term};

use super::LogReader;

/// The source and the time of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment {
    /// The node.
    pub node: NodeId,
    /// Its incarnation.
    pub incarnation: Incarnation,
    /// Nanoseconds since the start of the run, by the observer's clock.
    pub time_ns: u64,
    /// Nanoseconds of the node's own monotonic clock.
    pub own_ns: u64,
}

/// The state of the cluster according to its events.
#[derive(Clone, Debug, Default)]
pub struct View {
    nodes: BTreeMap<NodeId, Member>,
    node_ids: BTreeMap<MemberId, NodeId>,
    committed: Committed,
}

impl View {
    /// Returns the nodes by number.
    pub fn nodes(&self) -> impl Iterator<Item = (NodeId, &Member)> {
        self.nodes.iter().map(|(node, member)| (*node, member))
    }

    /// Returns a node, if it has reported an event.
    pub fn node(&self, node: NodeId) -> Option<&Member> {
        self.nodes.get(&node)
    }

    /// Returns the node that a member runs on.
    pub(crate) fn node_of(&self, member: MemberId) -> Option<NodeId> {
        self.node_ids.get(&member).copied()
    }

    /// Names a member for people, by its node if that is known.
    pub(super) fn member_name(&self, member: MemberId) -> String {
        let node = self.node_of(member);
        node.map_or_else(|| format!("member {member}"), |node| node.to_string())
    }

    /// Returns the leader of the latest term.
    pub(super) fn leader(&self) -> Option<&Member> {
        let leaders = self.nodes.values().filter(|member| member.leads.is_some());
        leaders.max_by_key(|member| member.leads)
    }

    /// Returns the committed entries.
    pub fn committed(&self) -> &Committed {
        &self.committed
    }

    pub(super) fn set_disk_suspicion(&mut self, node: NodeId, why: Option<String>) {
        self.nodes.entry(node).or_default().suspect = why;
    }

    /// Updates the state with an event.
    pub(super) fn apply_event(&mut self, moment: &Moment, evidence: &Evidence, logs: &mut dyn LogReader) {
        let member = self.nodes.entry(moment.node).or_default();
        member.hear(evidence);
        match evidence {
            Evidence::Boot { member: id, .. } => {
                member.incarnation = moment.incarnation;
                self.node_ids.insert(*id, moment.node);
            }
            Evidence::Commit { index, term, chain } => {
                self.committed
                    .advance_commit_index(*index, *term, *chain, logs, &self.nodes);
            }
            Evidence::Apply { index, term, .. } => self.committed.learn_term(*index, *term),
            _ => {}
        }
    }
}

/// The entries that any node reported as committed. Unless an invariant is violated, they form one log.
#[derive(Clone, Debug, Default)]
pub struct Committed {
    /// Term and chain by index; none if unknown.
    entries: Vec<(Option<Term>, Option<Chain>)>,
}

impl Committed {
    /// Returns the last committed entry with its term, and its chain if that is known.
    pub(crate) fn last(&self) -> Option<(LogIndex, Term, Option<Chain>)> {
        let index = self.entries.len().checked_sub(1)?;
        let (term, chain) = self.entries[index];
        Some((LogIndex(index as u64), term.unwrap_or_default(), chain))
    }

    /// Returns whether an entry is committed.
    pub(crate) fn covers(&self, index: LogIndex) -> bool {
        index.0 < self.entries.len() as u64
    }

    /// Returns the term of a committed entry, if it is known.
    pub(crate) fn term(&self, index: LogIndex) -> Option<Term> {
        self.entries.get(usize::try_from(index.0).ok()?)?.0
    }

    /// Returns the chain up to a committed entry, if it is known.
    pub(crate) fn chain(&self, index: LogIndex) -> Option<Chain> {
        self.entries.get(usize::try_from(index.0).ok()?)?.1
    }

    fn learn_term(&mut self, index: LogIndex, term: Term) {
        let Ok(at) = usize::try_from(index.0) else { return };
        if let Some((known, _)) = self.entries.get_mut(at) {
            known.get_or_insert(term);
        }
    }

    /// Marks the entries up to `index` as committed. Entries in between are read from a disk that holds the last one.
    fn advance_commit_index(
        &mut self,
        index: LogIndex,
        term: Term,
        chain: Option<Chain>,
        logs: &mut dyn LogReader,
        nodes: &BTreeMap<NodeId, Member>,
    ) {
        let Ok(at) = usize::try_from(index.0) else { return };
        // No real log reaches such an index: the system under test reported it wrongly, and it must not fill the
        // memory.
        if at > ENTRIES_MAX {
            return;
        }
        if at < self.entries.len() {
            let (known_term, known_chain) = &mut self.entries[at];
            known_term.get_or_insert(term);
            if known_chain.is_none() && *known_term == Some(term) {
                *known_chain = chain;
            }
            return;
        }
        let first = self.entries.len();
        self.entries.resize(at + 1, (None, None));
        self.entries[at] = (Some(term), chain);
        if let Some(chain) = chain {
            for node in nodes.keys() {
                let Some(log) = logs.log(*node) else { continue };
                if log.position(index).is_some_and(|position| position.chain == chain) {
                    for (at, entry) in self.entries.iter_mut().enumerate().skip(first) {
                        if let Some(position) = log.position(LogIndex(at as u64)) {
                            *entry = (Some(position.term), Some(position.chain));
                        }
                    }
                    break;
                }
            }
        }
    }
}

/// More entries than a run of several days commits.
const ENTRIES_MAX: usize = 1 << 28;
