//! Finds the shortest cycle of each kind in a dependency graph.
//!
//! The existence of a cycle is decided exactly, in linear time, by the strongly connected components of the graph
//! ([`super::graph::strongly_connected_components`]). The shortest cycle of a component is found by a breadth-first search from each of
//! its transactions, no deeper than the best result so far. If that costs too much, any cycle will do.
//!
//! ```text
//! T1 --ww--> T2 --ww--> T1    G0: only write dependencies
//! T1 --wr--> T2 --ww--> T1    G1c: no anti-dependency
//! T1 --wr--> T2 --rw--> T1    G-single: one anti-dependency
//! T1 --rw--> T2 --rw--> T1    G2-item: adjacent anti-dependencies
//! ```
//!
//! Of the cycles with real-time edges, only those with one such edge are searched: "ended before the other began" is an
//! interval order, so of two such edges in a cycle, one can be replaced by an edge that leads to a shorter cycle.

use std::collections::VecDeque;

use tribunal_history::AnomalyClass;

use super::graph::{Components, Graph, GraphView, NO_KEY, kind, strongly_connected_components};
use crate::consistency::Consistency;

/// The times at which transactions began and ended, by node.
pub(super) struct TransactionTimes {
    /// Positions of the invocations.
    pub began: Vec<u64>,
    /// Positions of the completions; `u64::MAX` for a transaction without one that counts.
    pub ended: Vec<u64>,
}

/// An edge of a cycle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CycleEdge {
    /// The earlier transaction, as a node.
    pub from: u32,
    /// The later transaction.
    pub to: u32,
    /// The reason for the order: one of [`kind`].
    pub kind: u16,
    /// The key that the edge concerns; [`NO_KEY`] if none.
    pub key: u32,
}

/// A cycle of transactions, each of which comes before the next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cycle {
    /// The name of the anomaly.
    pub class: AnomalyClass,
    /// The edges.
    pub steps: Vec<CycleEdge>,
}

/// A restriction on the anti-dependencies (rw edges) in a cycle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CycleRule {
    Any,
    /// At most one anti-dependency.
    AtMostOne,
    /// No two adjacent anti-dependencies.
    NoneAdjacent,
}

/// The names of cycles by their dependencies: alone, with the order of a client, and with real time.
const CLASSES: [[AnomalyClass; 3]; 5] = {
    use AnomalyClass as A;
    [
        [A::G0, A::G0Process, A::G0Realtime],
        [A::G1c, A::G1cProcess, A::G1cRealtime],
        [A::GSingle, A::GSingleProcess, A::GSingleRealtime],
        [A::GNonadjacent, A::GNonadjacentProcess, A::GNonadjacentRealtime],
        [A::G2Item, A::G2ItemProcess, A::G2ItemRealtime],
    ]
};

/// One search for a kind of cycle. Those that more models forbid come first.
struct SearchStage {
    class: AnomalyClass,
    kinds: u16,
    rule: CycleRule,
}

fn search_stages() -> impl Iterator<Item = SearchStage> {
    // Real time implies the order of each client.
    let by_time = kind::TIME | kind::BY_TIME | kind::BY_PROCESS;
    let levels = [0, kind::PROCESS | kind::BY_PROCESS, by_time];
    let writes = kind::WW | kind::WW_ON;
    let rules = [
        (writes, CycleRule::Any),
        (READ_COMMITTED_EDGES, CycleRule::Any),
        (SNAPSHOT_EDGES, CycleRule::AtMostOne),
        (SNAPSHOT_EDGES, CycleRule::NoneAdjacent),
        (SERIAL_EDGES, CycleRule::Any),
    ];
    levels.into_iter().enumerate().flat_map(move |(level, more)| {
        CLASSES
            .iter()
            .zip(rules)
            .map(move |(classes, (kinds, rule))| SearchStage {
                class: classes[level],
                kinds: kinds | more,
                rule,
            })
    })
}

/// The edges that count if each read returns committed values.
const READ_COMMITTED_EDGES: u16 = kind::WW | kind::WW_ON | kind::WR | kind::BY_LATER_READ;
/// The edges that count if each transaction reads from one snapshot.
const SNAPSHOT_EDGES: u16 = kind::DEPENDENCIES | kind::FIRST_WINS;
/// The edges that count if one order explains everything.
const SERIAL_EDGES: u16 = kind::DEPENDENCIES;

/// Returns the view of the graph in which any cycle violates the model.
pub(super) fn view_for_model(model: Consistency) -> GraphView {
    const SESSION_EDGES: u16 = kind::PROCESS | kind::BY_PROCESS;
    const REAL_TIME_EDGES: u16 = SESSION_EDGES | kind::TIME | kind::BY_TIME;
    let (kinds, is_split) = match model {
        Consistency::ReadUncommitted => (kind::WW | kind::WW_ON, false),
        Consistency::ReadCommitted => (READ_COMMITTED_EDGES, false),
        Consistency::SnapshotIsolation => (SNAPSHOT_EDGES, true),
        Consistency::StrongSessionSnapshotIsolation => (SNAPSHOT_EDGES | SESSION_EDGES, true),
        Consistency::StrongSnapshotIsolation => (SNAPSHOT_EDGES | REAL_TIME_EDGES, true),
        Consistency::Serializable => (SERIAL_EDGES, false),
        Consistency::StrongSessionSerializable => (SERIAL_EDGES | SESSION_EDGES, false),
        _ => (SERIAL_EDGES | REAL_TIME_EDGES, false),
    };
    GraphView { kinds, is_split }
}

/// Returns whether the graph has no cycle that the model forbids.
pub(super) fn has_no_forbidden_cycle(graph: &Graph, model: Consistency) -> bool {
    strongly_connected_components(graph, view_for_model(model)).is_acyclic()
}

/// A finding that is known already: its class, and its transactions.
pub(super) type ReportedAnomaly = (AnomalyClass, Vec<u32>);

/// Returns at most `max` cycles that the model forbids, and the number of further components that have one. Components
/// explained by a `known` finding or by an earlier cycle are skipped.
pub(super) fn find_forbidden_cycles(
    graph: &Graph,
    times: &TransactionTimes,
    model: Consistency,
    mut known: Vec<ReportedAnomaly>,
    max: usize,
    steps: u64,
) -> (Vec<Cycle>, usize) {
    let mut search = CycleSearch::new(graph, times, steps);
    let mut found: Vec<Cycle> = Vec::new();
    let mut more = 0;
    let mut last: Option<(GraphView, Components)> = None;

    for stage in search_stages().filter(|stage| model.forbids(stage.class)) {
        let view = GraphView {
            kinds: stage.kinds,
            is_split: matches!(stage.rule, CycleRule::AtMostOne | CycleRule::NoneAdjacent),
        };
        // Consecutive stages may have the same view, and then share its components.
        let sccs = match last.take() {
            Some((same, sccs)) if same == view => sccs,
            _ => strongly_connected_components(graph, view),
        };

        for (component, members) in sccs.cyclic_component_members() {
            let is_explained = known.iter().any(|(class, transactions)| {
                is_at_least_as_severe(*class, stage.class)
                    && transactions.iter().all(|node| sccs.contains_node(component, *node))
            });
            if is_explained {
                continue;
            }
            if found.len() >= max {
                more += 1;
                continue;
            }

            let cycle = search.shortest_in_component(&stage, &sccs, component, &members);
            if let Some(cycle) = cycle.filter(|cycle| !found.contains(cycle)) {
                known.push((cycle.class, cycle.steps.iter().map(|step| step.from).collect()));
                found.push(cycle);
            }
        }
        last = Some((view, sccs));
    }

    (found, more)
}

/// Returns whether every model that forbids `less` forbids `more`.
fn is_at_least_as_severe(more: AnomalyClass, less: AnomalyClass) -> bool {
    Consistency::OF_TRANSACTIONS
        .into_iter()
        .all(|model| !model.forbids(less) || model.forbids(more))
}

/// The last edge on the way to a state.
#[derive(Clone, Copy, Default)]
struct ParentEdge {
    from: u32,
    kind: u16,
    key: u32,
}

/// Number of members of a component from which a search starts when the budget is used up.
const TRIED_WITHOUT_BUDGET: usize = 64;

struct CycleSearch<'a> {
    graph: &'a Graph,
    times: &'a TransactionTimes,
    /// The last search that visited each state, which is a node and a flag.
    seen: Vec<u32>,
    parents: Vec<ParentEdge>,
    stamp: u32,
    queue: VecDeque<(u32, u32)>,
    /// Stack for following helper nodes within one step.
    helper_stack: Vec<u32>,
    steps_left: u64,
}

impl<'a> CycleSearch<'a> {
    fn new(graph: &'a Graph, times: &'a TransactionTimes, steps: u64) -> Self {
        Self {
            graph,
            times,
            seen: vec![0; 2 * graph.node_count()],
            parents: vec![ParentEdge::default(); 2 * graph.node_count()],
            stamp: 0,
            queue: VecDeque::new(),
            helper_stack: Vec::new(),
            steps_left: steps,
        }
    }

    /// Returns the shortest cycle of a stage in a component; none if there is none of this kind.
    fn shortest_in_component(
        &mut self,
        stage: &SearchStage,
        sccs: &Components,
        component: u32,
        members: &[u32],
    ) -> Option<Cycle> {
        let mut best: Option<Vec<CycleEdge>> = None;
        // Short cycles first, so that no search goes deep if there is a short cycle elsewhere.
        let mut max_length = 2;
        loop {
            for &start in members {
                if self.steps_left == 0 {
                    break;
                }
                let limit = best
                    .as_ref()
                    .map_or(max_length, |best| max_length.min(best.len() as u32 - 1));
                if let Some(steps) = self.shortest_through(stage, sccs, component, start, limit) {
                    best = Some(steps);
                }
            }
            let is_done = best.as_ref().is_some_and(|best| best.len() as u32 <= max_length);
            if is_done || self.steps_left == 0 || max_length as usize > members.len() {
                break;
            }
            max_length = max_length.saturating_mul(2);
        }

        if best.is_none() && self.steps_left == 0 {
            best = members
                .iter()
                .take(TRIED_WITHOUT_BUDGET)
                .find_map(|&start| self.shortest_through(stage, sccs, component, start, u32::MAX));
        }

        let steps = merge_session_edges(best?);
        Some(Cycle {
            class: classify_cycle(&steps),
            steps,
        })
    }

    /// Returns the shortest cycle through `start` of at most `limit` transactions.
    fn shortest_through(
        &mut self,
        stage: &SearchStage,
        sccs: &Components,
        component: u32,
        start: u32,
        limit: u32,
    ) -> Option<Vec<CycleEdge>> {
        let is_timed = stage.kinds & kind::TIME != 0;
        self.stamp += 1;
        self.queue.clear();
        // A state is `2 * node + flag`. The flag says that the path has an rw edge (`AtMostOne`), or that it ends with
        // one (`NoneAdjacent`).
        let first = 2 * start;
        let mut at = (first, 0);
        let mut is_first = true;

        loop {
            let (state, cost) = at;
            let node = state / 2;
            let flag = state % 2;
            if !is_first {
                let by_time =
                    is_timed && node != start && self.times.ended[node as usize] < self.times.began[start as usize];
                // Edges that follow from real time may close a cycle without another time edge.
                // Under `NoneAdjacent` the last edge must not be rw, since the first may be. Such a cycle is found from
                // another start.
                let by_itself = node == start && (stage.rule != CycleRule::NoneAdjacent || flag == 0);
                let length = cost + u32::from(by_time);
                if (by_time || by_itself) && length <= limit {
                    return Some(self.reconstruct_path(first, state, by_time));
                }
            }

            if (is_first || node != start) && cost < limit {
                self.enqueue_successors(stage, sccs, component, state, cost + 1);
            }
            is_first = false;
            at = self.queue.pop_front()?;
        }
    }

    /// Queues the states that are one step away. Helper nodes are passed at once, since they cost nothing.
    fn enqueue_successors(&mut self, stage: &SearchStage, sccs: &Components, component: u32, state: u32, cost: u32) {
        let kinds = stage.kinds & !kind::TIME;
        let view = GraphView { kinds, is_split: false };
        self.helper_stack.clear();
        self.helper_stack.push(state);
        while let Some(state) = self.helper_stack.pop() {
            let flag = state % 2;
            for edge in self.graph.outgoing_edges(state / 2) {
                self.steps_left = self.steps_left.saturating_sub(1);
                if !view.includes_edge_kind(edge.kind) || !sccs.contains_node(component, edge.to) {
                    continue;
                }

                let is_rw = edge.kind & kind::RW != 0;
                let continues_edge = edge.kind & (kind::RW_ON | kind::WW_ON) != 0;
                let flag = match stage.rule {
                    CycleRule::Any => 0,
                    CycleRule::AtMostOne | CycleRule::NoneAdjacent if is_rw && flag == 1 => continue,
                    CycleRule::AtMostOne => flag | u32::from(is_rw),
                    CycleRule::NoneAdjacent if continues_edge => flag,
                    CycleRule::NoneAdjacent => u32::from(is_rw),
                };

                let to = 2 * edge.to + flag;
                if self.seen[to as usize] == self.stamp {
                    continue;
                }
                self.seen[to as usize] = self.stamp;
                self.parents[to as usize] = ParentEdge {
                    from: state,
                    kind: edge.kind,
                    key: edge.key,
                };
                if self.graph.is_helper(edge.to) {
                    self.helper_stack.push(to);
                } else {
                    self.queue.push_back((to, cost));
                }
            }
        }
    }

    /// Returns the edges on the path from the first state to the last, with a real-time edge back if `is_timed`.
    fn reconstruct_path(&self, first: u32, last: u32, is_timed: bool) -> Vec<CycleEdge> {
        let mut steps: Vec<CycleEdge> = Vec::new();
        let mut state = last;
        let mut to = last / 2;
        loop {
            let parent = self.parents[state as usize];
            state = parent.from;
            if !self.graph.is_helper(state / 2) {
                steps.push(CycleEdge {
                    from: state / 2,
                    to,
                    kind: parent.kind,
                    key: parent.key,
                });
                to = state / 2;
            }
            if state == first {
                break;
            }
        }

        steps.reverse();
        if is_timed {
            steps.push(CycleEdge {
                from: last / 2,
                to: first / 2,
                kind: kind::TIME,
                key: NO_KEY,
            });
        }
        steps
    }
}

/// Merges consecutive edges of one client.
pub(super) fn merge_session_edges(steps: Vec<CycleEdge>) -> Vec<CycleEdge> {
    let mut merged: Vec<CycleEdge> = Vec::with_capacity(steps.len());
    for step in steps {
        match merged.last_mut() {
            Some(last) if last.kind == kind::PROCESS && step.kind == kind::PROCESS => last.to = step.to,
            _ => merged.push(step),
        }
    }

    // The cycle wraps around, so its last and first edges are consecutive too.
    if let [first, _, .., last] = &mut merged[..]
        && first.kind == kind::PROCESS
        && last.kind == kind::PROCESS
    {
        last.to = first.to;
        merged.remove(0);
    }
    merged
}

/// Names a cycle by its edges, whatever the search was for.
fn classify_cycle(steps: &[CycleEdge]) -> AnomalyClass {
    let is_rw = |step: &CycleEdge| step.kind & (kind::RW | kind::RW_ON) != 0;
    let rw_count = steps.iter().filter(|step| is_rw(step)).count();
    let adjacent = (0..steps.len()).any(|at| is_rw(&steps[at]) && is_rw(&steps[(at + 1) % steps.len()]));
    let rests_on = |kinds: u16| steps.iter().any(|step| step.kind & kinds != 0);
    let reads = steps.iter().any(|step| step.kind & kind::WR != 0);

    // If the order of two writes follows from a later read, that read would otherwise have missed one of them.
    let rw_count = match rests_on(kind::FIRST_WINS | kind::BY_TIME | kind::BY_PROCESS) {
        true => rw_count.max(1),
        false => rw_count,
    };

    let row = match rw_count {
        0 if !reads => 0,
        0 => 1,
        1 => 2,
        _ if !adjacent => 3,
        _ => 4,
    };
    match CLASSES[row] {
        [.., realtime] if rests_on(kind::TIME | kind::BY_TIME) => realtime,
        [_, process, _] if rests_on(kind::PROCESS | kind::BY_PROCESS) => process,
        [plain, ..] => plain,
    }
}
