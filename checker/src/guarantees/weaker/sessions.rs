//! The four session guarantees (Terry et al., 1994), each checked separately, key by key.
//!
//! Each guarantee restricts the order of a key's versions. The version that a client reads is not older than those that
//! it read before (*monotonic reads*) or wrote before (*read your writes*); the version that it writes is newer than
//! those that it wrote before (*monotonic writes*) or read before (*writes follow reads*). The initial version is the
//! oldest, and a compare-and-set finds an older version than it sets. Read your writes also orders a client's own
//! writes once it reads one of them, so that it cannot read a value that it has overwritten itself.
//!
//! A guarantee holds if there is an order of each
//! key's versions that satisfies all this, so it is violated exactly if "older than" has a cycle.
//!
//! Left out: session guarantees across keys, which need an order of the versions of all keys.

use std::collections::{BTreeMap, VecDeque};

use itertools::Itertools;
use tribunal_history::ProcessId;

use super::values::{Action, ValueHistory};
use crate::consistency::Consistency;
use crate::guarantees::transactions::graph::{GraphBuilder, GraphView, NO_KEY, kind, strongly_connected_components};

/// The reason why one version is older than another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OrderReason {
    /// It is the initial version.
    Initial,
    /// This compare-and-set found it and set the other.
    Swapped(usize),
    /// A client performed the first operation and then the second.
    Session(usize, usize),
}

/// A cycle of versions of a key, each of which is older than the next.
pub(super) struct VersionCycle {
    /// The key.
    pub key: u32,
    /// Each version, with the reason why it is older than the next.
    pub steps: Vec<(u32, OrderReason)>,
}

/// The "older than" relation of a key. Versions come first, then helper nodes, each of which stands for all operations
/// of a client on the key up to some point, so that the number of edges is linear in the number of operations.
struct VersionOrder {
    edges: Vec<Vec<(u32, OrderReason)>>,
    versions: u32,
}

impl VersionOrder {
    fn add_edge(&mut self, from: u32, to: u32, why: OrderReason) {
        if from != to {
            self.edges[from as usize].push((to, why));
        }
    }

    fn add_helper_node(&mut self) -> u32 {
        self.edges.push(Vec::new());
        self.edges.len() as u32 - 1
    }
}

/// Returns the shortest cycle of versions for each key that has one.
pub(super) fn find_version_cycles(values: &ValueHistory, guarantee: Consistency) -> Vec<VersionCycle> {
    let older = version_orders(values, guarantee);
    (0..)
        .zip(&older)
        .filter_map(|(key, older)| {
            let steps = shortest_cycle(older)?;
            Some(VersionCycle { key, steps })
        })
        .collect()
}

/// The earlier operations of a client on a key that matter for the guarantee.
#[derive(Default)]
struct Session {
    /// The values, with the operations that read or wrote them.
    before: Vec<(u32, usize)>,
    /// The index of each value in `before`.
    indexes: BTreeMap<u32, usize>,
    /// The helper nodes, each of which stands for all values up to its index.
    helpers: Vec<u32>,
}

/// Stands for an operation that the other end of an edge through a helper names.
const ELSEWHERE: usize = usize::MAX;

fn version_orders(values: &ValueHistory, guarantee: Consistency) -> Vec<VersionOrder> {
    let of_key = |all: &Vec<tribunal_history::Value>| VersionOrder {
        edges: vec![Vec::new(); all.len()],
        versions: all.len() as u32,
    };
    let mut older: Vec<VersionOrder> = values.values.iter().map(of_key).collect();
    let mut sessions: BTreeMap<(ProcessId, u32), Session> = BTreeMap::new();
    for done in &values.done {
        let older = &mut older[done.key as usize];
        if let Some(made) = done.action.written_value() {
            older.add_edge(0, made, OrderReason::Initial);
        }
        if let Action::Update(from, to) = done.action {
            older.add_edge(from, to, OrderReason::Swapped(done.id));
        }
        let session = sessions.entry((done.process, done.key)).or_default();
        let now = match guarantee {
            Consistency::MonotonicReads | Consistency::ReadYourWrites => done.action.observed_value(),
            _ => done.action.written_value(),
        };
        let next = match guarantee {
            Consistency::MonotonicReads | Consistency::WritesFollowReads => done.action.observed_value(),
            _ => done.action.written_value(),
        };
        // Successive reads order each other, and so do successive writes: the last one is enough.
        let is_chain = matches!(guarantee, Consistency::MonotonicReads | Consistency::MonotonicWrites);
        if let Some(now) = now {
            session.order_before(older, now, done.id, is_chain, guarantee == Consistency::ReadYourWrites);
        }
        // An indeterminate operation may have taken effect after the client's next one.
        if let Some(next) = next.filter(|_| done.is_certain) {
            session.record_version(older, next, done.id, is_chain);
        }
    }
    older
}

impl Session {
    /// Makes all earlier versions older than `now`.
    fn order_before(&self, older: &mut VersionOrder, now: u32, id: usize, is_chain: bool, lists_writes: bool) {
        let Some((last, by)) = self.before.last() else { return };
        if is_chain {
            older.add_edge(*last, now, OrderReason::Session(*by, id));
            return;
        }
        // If the value itself is among them, one helper covers those before it, and single edges those after it.
        let index = self.indexes.get(&now).copied();
        let helper = match index {
            None => self.helpers.last(),
            Some(index) => index.checked_sub(1).and_then(|before| self.helpers.get(before)),
        };
        if let Some(helper) = helper {
            older.add_edge(*helper, now, OrderReason::Session(ELSEWHERE, id));
        }
        for (value, by) in index.into_iter().flat_map(|index| &self.before[index + 1..]) {
            older.add_edge(*value, now, OrderReason::Session(*by, id));
        }

        // The client has overwritten the value that it reads.
        if lists_writes && let Some(index) = index {
            older.add_edge(now, *last, OrderReason::Session(self.before[index].1, *by));
        }
    }

    fn record_version(&mut self, older: &mut VersionOrder, value: u32, id: usize, is_chain: bool) {
        if is_chain {
            self.before = vec![(value, id)];
            return;
        }
        if self.indexes.contains_key(&value) {
            return;
        }
        let helper = older.add_helper_node();
        if let Some(last) = self.helpers.last() {
            older.add_edge(*last, helper, OrderReason::Session(ELSEWHERE, ELSEWHERE));
        }
        older.add_edge(value, helper, OrderReason::Session(id, ELSEWHERE));
        self.helpers.push(helper);
        self.indexes.insert(value, self.before.len());
        self.before.push((value, id));
    }
}

/// Returns the shortest cycle, searching breadth first from each version that may be in one.
fn shortest_cycle(older: &VersionOrder) -> Option<Vec<(u32, OrderReason)>> {
    let starts = nodes_in_cycles(older)
        .into_iter()
        .filter(|start| *start < older.versions);
    let cycles = starts
        .filter_map(|start| shortest_cycle_through(older, start))
        .take(STARTS_MAX);
    // No cycle is shorter than two versions.
    let cycles = cycles.take_while_inclusive(|steps| steps.len() > 2);
    cycles.min_by_key(Vec::len)
}

/// Number of versions from which the shortest cycle is searched; after that, any cycle will do.
const STARTS_MAX: usize = 256;

/// Returns the nodes that are in cycles.
fn nodes_in_cycles(older: &VersionOrder) -> Vec<u32> {
    let mut builder = GraphBuilder::new(older.edges.len());
    for (from, edges) in (0..).zip(&older.edges) {
        for (to, _) in edges {
            builder.add_edge(from, *to, kind::WW, NO_KEY);
        }
    }
    let view = GraphView {
        kinds: kind::WW,
        is_split: false,
    };
    let parts = strongly_connected_components(&builder.build(), view).cyclic_component_members();
    parts.into_iter().flat_map(|(_, nodes)| nodes).sorted().collect()
}

/// Returns the shortest cycle through a version, by the number of edges.
fn shortest_cycle_through(older: &VersionOrder, start: u32) -> Option<Vec<(u32, OrderReason)>> {
    let mut came: BTreeMap<u32, (u32, OrderReason)> = BTreeMap::new();
    let mut queue = VecDeque::from([start]);
    while let Some(node) = queue.pop_front() {
        for (to, why) in &older.edges[node as usize] {
            if *to == start {
                let mut steps = vec![(node, *why)];
                let mut at = node;
                while at != start {
                    let (from, why) = came[&at];
                    steps.push((from, why));
                    at = from;
                }
                steps.reverse();
                return Some(merge_helper_edges(older, steps));
            }
            if !came.contains_key(to) {
                came.insert(*to, (node, *why));
                queue.push_back(*to);
            }
        }
    }
    None
}

/// Merges edges through helpers: the first one names the older operation, the last one the newer.
fn merge_helper_edges(older: &VersionOrder, steps: Vec<(u32, OrderReason)>) -> Vec<(u32, OrderReason)> {
    let mut merged: Vec<(u32, OrderReason)> = Vec::new();
    for (node, why) in steps {
        if node < older.versions {
            merged.push((node, why));
        } else if let (Some((_, OrderReason::Session(_, newer))), OrderReason::Session(_, to)) =
            (merged.last_mut(), why)
        {
            *newer = to;
        }
    }
    merged
}
