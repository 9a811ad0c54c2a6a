//! Finds the fewest transactions over registers that have no legal order.
//!
//! A dependency that follows from several others explains nothing to people. So the transactions that it rests on are
//! taken together, and every order of them is tried, given only what each client saw and when. Then those are dropped
//! without which there is still no legal order.

use std::collections::{BTreeSet, VecDeque};

use tribunal_history::{AnomalyClass, Operation};

use super::cycles::{Cycle, view_of};
use super::graph::{Builder, Graph, View, successors};
use super::nodes::Nodes;
use super::order::{OrderResult, search};
use super::versions::{Accesses, INITIAL, InferredEdge};
use crate::consistency::Consistency;
use crate::minimise;

/// Maximum number of transactions whose orders are tried.
const TRIED_MAX: usize = 256;

/// Returns as few as possible of the transactions `among` that have no legal order; none if there is one, or if there
/// are too many to try.
pub(super) fn smallest(
    operations: &[Operation],
    nodes: &Nodes,
    accesses: &Accesses,
    model: Consistency,
    among: impl IntoIterator<Item = u32>,
) -> Option<Vec<u32>> {
    // Reads from transactions outside this set are ignored.
    let has_none = |kept: &[u32]| {
        let nodes = nodes.only(kept);
        let mut builder = Builder::new(kept.len());
        nodes.order_of_clients(operations, &mut builder);
        let times = nodes.times(operations);
        if model.implies(Consistency::StrongSnapshotIsolation) {
            nodes.order_of_time(&times, &mut builder);
        }
        search(&accesses.only(kept), &builder.build(), view_of(model), &times.ended) == OrderResult::None
    };
    let left: Vec<u32> = among.into_iter().take(TRIED_MAX + 1).collect();
    if left.len() > TRIED_MAX || !has_none(&left) {
        return None;
    }
    Some(minimise::smallest(left, |fewer| Some(has_none(fewer))))
}

/// Returns the weakest model that forbids an anomaly.
pub(super) fn weakest_forbidding(class: AnomalyClass) -> Option<Consistency> {
    let mut models = Consistency::OF_TRANSACTIONS.into_iter();
    models.find(|model| model.forbids(class))
}

/// Names the anomaly of a history that has no legal order under a model, but no cycle either.
pub(super) fn class_of(model: Consistency) -> AnomalyClass {
    match model {
        Consistency::SnapshotIsolation => AnomalyClass::GNonadjacent,
        Consistency::StrongSessionSnapshotIsolation => AnomalyClass::GNonadjacentProcess,
        Consistency::StrongSnapshotIsolation => AnomalyClass::GNonadjacentRealtime,
        Consistency::Serializable => AnomalyClass::G2Item,
        Consistency::StrongSessionSerializable => AnomalyClass::G2ItemProcess,
        _ => AnomalyClass::G2ItemRealtime,
    }
}

/// Returns the transactions that a cycle rests on. `builder` has the edges in the order in which they were found.
pub(super) fn support(
    accesses: &Accesses,
    cycle: &Cycle,
    inferred: &[InferredEdge],
    builder: &Builder,
) -> BTreeSet<u32> {
    let view = view_of(weakest_forbidding(cycle.class).unwrap_or(Consistency::StrictSerializable));
    let mut support: BTreeSet<u32> = cycle.steps.iter().map(|step| step.from).collect();
    let of = |from: u32, to: u32| inferred.iter().find(|one| (one.from, one.to) == (from, to));
    let steps = cycle.steps.iter().filter_map(|step| of(step.from, step.to));
    let mut open: Vec<&InferredEdge> = steps.collect();
    // A dependency rests only on those that were found before it.
    while let Some(last) = (0..open.len()).max_by_key(|at| open[*at].known)
        && support.len() <= TRIED_MAX
    {
        let one = open.swap_remove(last);
        let path = path(&builder.build_first(one.known), view, one.because);
        support.extend([one.from, one.to]);
        for pair in path.windows(2) {
            support.extend(pair);
            let known = of(pair[0], pair[1]).filter(|other| other.known < one.known);
            open.extend(known.filter(|known| !open.contains(known)));
        }
        support.extend(path);
    }
    // Transactions that they read from, or that read from them, explain some of their dependencies.
    let read = support
        .iter()
        .flat_map(|node| accesses.reads(*node))
        .map(|(_, writer)| *writer);
    let mut whole: BTreeSet<u32> = read.filter(|writer| *writer != INITIAL).collect();
    let reads_them = |node: &u32| accesses.reads(*node).iter().any(|(_, writer)| support.contains(writer));
    whole.extend((0..accesses.len() as u32).filter(reads_them).take(TRIED_MAX));
    whole.extend(support);
    whole
}

/// Returns the transactions on a shortest path from one state to another.
fn path(graph: &Graph, view: View, (from, to): (u32, u32)) -> Vec<u32> {
    const NEW: u32 = u32::MAX;
    let halves = if view.is_split { 2 } else { 1 };
    let mut came = vec![NEW; graph.nodes() * halves as usize];
    let mut queue = VecDeque::from([from]);
    came[from as usize] = from;
    while let Some(state) = queue.pop_front() {
        if state == to {
            break;
        }
        for after in successors(graph, view, state) {
            if came[after as usize] == NEW {
                came[after as usize] = state;
                queue.push_back(after);
            }
        }
    }
    let mut path = Vec::new();
    let mut state = to;
    while came[state as usize] != NEW {
        let node = state / halves;
        if !graph.is_helper(node) && path.last() != Some(&node) {
            path.push(node);
        }
        if state == from {
            break;
        }
        state = came[state as usize];
    }
    path.reverse();
    path
}
