//! The dependency graph of transactions, and its strongly connected components.
//!
//! Nodes are transactions and helpers. A helper replaces many edges: "each of these before each of those" takes one
//! helper, and "ended before the other began" a chain of them. So the number of edges is linear in the number of steps,
//! not in the number of pairs of transactions.
//!
//! ```text
//! R1 --+             +--> W1
//! R2 --+--> helper --+--> W2      6 edges instead of 9
//! R3 --+             +--> W3
//! ```

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::iter;

use super::groups::GroupedItems;

/// Kinds of edges.
pub(crate) mod kind {
    use tribunal_history::finding::DependencyKind;

    /// The target overwrote what the source wrote.
    pub(crate) const WW: u16 = 1;
    /// The target read what the source wrote.
    pub(crate) const WR: u16 = 1 << 1;
    /// The target overwrote what the source read (an anti-dependency).
    pub(crate) const RW: u16 = 1 << 2;
    /// An edge from a helper to which [`RW`] edges lead.
    pub(crate) const RW_ON: u16 = 1 << 3;
    /// An edge from a helper to which [`WW`] edges lead.
    pub(crate) const WW_ON: u16 = 1 << 4;
    /// The source is the previous transaction of the same client.
    pub(crate) const PROCESS: u16 = 1 << 5;
    /// The source ended before the target began. Such edges lead to and from helpers.
    pub(crate) const TIME: u16 = 1 << 6;
    /// A flag: this edge is only known from real time.
    pub(crate) const BY_TIME: u16 = 1 << 7;

    /// A flag: this edge is only known from the order of a client's own transactions.
    pub(crate) const BY_PROCESS: u16 = 1 << 8;
    /// The source missed a write of the target, and both wrote the key. Under snapshot isolation, the later of two
    /// transactions that write a key has seen the earlier one, so the source is the earlier one.
    pub(crate) const FIRST_WINS: u16 = 1 << 9;
    /// A flag: this edge only exists if each transaction reads from one snapshot.
    pub(crate) const BY_SNAPSHOT: u16 = 1 << 10;

    /// A flag: the target saw the write only in a later read, after a different first one. If each transaction reads
    /// from one snapshot, that is an anomaly by itself and says nothing about the order.
    pub(crate) const BY_LATER_READ: u16 = 1 << 12;

    /// All flags.
    pub(crate) const FLAGS: u16 = BY_TIME | BY_PROCESS | BY_SNAPSHOT | BY_LATER_READ;

    /// Any dependency.
    pub(crate) const DEPENDENCIES: u16 = WW | WR | RW | RW_ON | WW_ON;

    /// Returns the name of a kind of edge in findings.
    pub(crate) fn dependency(kind: u16) -> DependencyKind {
        let kinds = [
            (PROCESS, DependencyKind::Session),
            (TIME, DependencyKind::RealTime),
            (RW | RW_ON, DependencyKind::ReadWrite),
            (WR, DependencyKind::WriteRead),
        ];
        let found = kinds.into_iter().find(|(bits, _)| kind & bits != 0);
        found.map_or(DependencyKind::WriteWrite, |(_, dependency)| dependency)
    }
}

/// An edge of a [`Graph`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Edge {
    /// The target.
    pub to: u32,
    /// The key that the edge concerns; [`NO_KEY`] if none.
    pub key: u32,
    /// One of [`kind`], possibly with some of the flags in [`kind::FLAGS`].
    pub kind: u16,
}

/// The key of an edge that concerns none.
pub(crate) const NO_KEY: u32 = u32::MAX;

/// Builds a graph from edges.
pub(crate) struct GraphBuilder {
    /// The number of nodes that are transactions; they come first.
    transactions: u32,
    nodes: u32,
    /// The edges with their sources.
    edges: Vec<(u32, Edge)>,
}

impl GraphBuilder {
    /// Creates a graph of `transactions` without edges.
    pub(crate) fn new(transactions: usize) -> Self {
        Self {
            transactions: transactions as u32,
            nodes: transactions as u32,
            edges: Vec::new(),
        }
    }

    /// Adds a helper node.
    pub(crate) fn add_helper_node(&mut self) -> u32 {
        self.nodes += 1;
        self.nodes - 1
    }

    /// Adds an edge, unless it leads back to its source.
    pub(crate) fn add_edge(&mut self, from: u32, to: u32, kind: u16, key: u32) {
        if from != to {
            self.edges.push((from, Edge { to, key, kind }));
        }
    }

    /// Builds the graph.
    pub(crate) fn build(&self) -> Graph {
        Graph {
            transactions: self.transactions,
            edges: GroupedItems::new(self.nodes as usize, || self.edges.iter().copied()),
        }
    }
}

/// A graph, with its edges sorted by their sources.
pub(crate) struct Graph {
    /// The number of nodes that are transactions; they come first.
    pub transactions: u32,
    edges: GroupedItems<Edge>,
}

impl Graph {
    /// Returns the number of nodes, including helpers.
    pub(crate) fn node_count(&self) -> usize {
        self.edges.len()
    }

    /// Returns the edges that leave a node.
    pub(crate) fn outgoing_edges(&self, node: u32) -> &[Edge] {
        self.edges.get(node)
    }

    /// Returns whether a node is a helper.
    pub(crate) fn is_helper(&self, node: u32) -> bool {
        node >= self.transactions
    }
}

/// A selection of the edges of a graph.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct GraphView {
    /// The kinds of edges that count. An edge with some of the flags in [`kind::FLAGS`] counts only if they are among
    /// them.
    pub kinds: u16,
    /// True if each transaction is split into its begin and its commit. Anti-dependencies lead from begin to commit,
    /// and all other edges from commit to begin: then exactly those cycles remain that have no two adjacent
    /// anti-dependencies.
    pub is_split: bool,
}

impl GraphView {
    /// Returns whether an edge of this kind counts.
    pub(crate) fn includes_edge_kind(self, kind: u16) -> bool {
        let flags = kind & kind::FLAGS;
        (kind & !flags) & self.kinds != 0 && self.kinds & flags == flags
    }
}

/// The strongly connected components of a view.
pub(crate) struct Components {
    /// The component of each node; in a split view, of its begin and its commit, one after the other.
    component_of: Vec<u32>,
    is_split: bool,
    transactions: u32,
    /// The number of transactions in each component, or of their halves. Helpers do not count.
    sizes: Vec<u32>,
}

impl Components {
    /// Returns the components that have a cycle.
    pub(crate) fn cyclic_components(&self) -> impl Iterator<Item = u32> {
        (0..self.sizes.len() as u32).filter(|component| self.sizes[*component as usize] > 1)
    }

    /// Returns whether there is no cycle.
    pub(crate) fn is_acyclic(&self) -> bool {
        self.cyclic_components().next().is_none()
    }

    /// Returns whether a node, or one half of it, is in the component.
    pub(crate) fn contains_node(&self, component: u32, node: u32) -> bool {
        self.components_of_node(node).contains(&component)
    }

    /// Returns the component of a node, or those of its two halves.
    fn components_of_node(&self, node: u32) -> &[u32] {
        let count = if self.is_split { 2 } else { 1 };
        &self.component_of[count * node as usize..][..count]
    }

    /// Returns the transactions of each component that has a cycle.
    pub(crate) fn cyclic_component_members(&self) -> Vec<(u32, Vec<u32>)> {
        let mut at = vec![u32::MAX; self.sizes.len()];
        let mut members: Vec<(u32, Vec<u32>)> = Vec::new();
        for component in self.cyclic_components() {
            at[component as usize] = members.len() as u32;
            members.push((component, Vec::new()));
        }

        for node in 0..self.transactions {
            let halves = self.components_of_node(node);
            for (number, component) in halves.iter().enumerate() {
                let at = at[*component as usize];
                if at != u32::MAX && (number == 0 || halves[0] != *component) {
                    members[at as usize].1.push(node);
                }
            }
        }
        members
    }
}

/// Finds the strongly connected components (Tarjan 1972), without recursion.
pub(crate) fn strongly_connected_components(graph: &Graph, view: GraphView) -> Components {
    const UNSET: u32 = u32::MAX;
    let halves = if view.is_split { 2 } else { 1 };
    let states = graph.node_count() * halves;
    let is_transaction = |state: u32| state / (halves as u32) < graph.transactions;

    let mut index = vec![UNSET; states];
    let mut low = vec![0u32; states];
    let mut component_of = vec![UNSET; states];
    let mut sizes: Vec<u32> = Vec::new();
    let mut stack: Vec<u32> = Vec::new();
    // The call stack of the depth-first search: each state with the index of its next edge.
    let mut path: Vec<(u32, u32)> = Vec::new();
    let mut counter = 0;

    for start in 0..states as u32 {
        if index[start as usize] != UNSET {
            continue;
        }
        path.push((start, 0));
        while let Some(&mut (state, ref mut next)) = path.last_mut() {
            let at = state as usize;
            if *next == 0 && index[at] == UNSET {
                index[at] = counter;
                low[at] = counter;
                counter += 1;
                stack.push(state);
            }

            match next_successor(graph, view, state, next) {
                Some(to) => {
                    let to_at = to as usize;
                    if index[to_at] == UNSET {
                        path.push((to, 0));
                    } else if component_of[to_at] == UNSET {
                        // A visited state without a component is still on the stack.
                        low[at] = low[at].min(index[to_at]);
                    }
                }
                None => {
                    path.pop();
                    if let Some(&(parent, _)) = path.last() {
                        low[parent as usize] = low[parent as usize].min(low[at]);
                    }

                    // This state reaches nothing older on the stack, so it is the root of a component.
                    if low[at] == index[at] {
                        let component = sizes.len() as u32;
                        let mut size = 0;
                        while let Some(member) = stack.pop() {
                            component_of[member as usize] = component;
                            size += u32::from(is_transaction(member));
                            if member == state {
                                break;
                            }
                        }
                        sizes.push(size);
                    }
                }
            }
        }
    }

    Components {
        component_of,
        is_split: view.is_split,
        transactions: graph.transactions,
        sizes,
    }
}

/// Returns all states in a topological order (Kahn 1962); none if there is a cycle. Where the edges leave a choice, the
/// state with the lower `priority` comes first.
pub(super) fn topological_order_by(graph: &Graph, view: GraphView, priority: impl Fn(u32) -> u64) -> Option<Vec<u32>> {
    let mut in_degree = vec![0u32; graph.node_count() * if view.is_split { 2 } else { 1 }];
    let states = 0..in_degree.len() as u32;
    for state in states.clone() {
        successors(graph, view, state).for_each(|to| in_degree[to as usize] += 1);
    }

    let entry = |state: u32| Reverse((priority(state), state));
    let mut ready: BinaryHeap<_> = states
        .filter(|state| in_degree[*state as usize] == 0)
        .map(entry)
        .collect();
    let mut order = Vec::with_capacity(in_degree.len());
    while let Some(Reverse((_, state))) = ready.pop() {
        order.push(state);
        for to in successors(graph, view, state) {
            in_degree[to as usize] -= 1;
            if in_degree[to as usize] == 0 {
                ready.push(entry(to));
            }
        }
    }

    // A state on a cycle never becomes ready.
    (order.len() == in_degree.len()).then_some(order)
}

/// Returns the successors of a state; see [`next_successor`].
pub(super) fn successors(graph: &Graph, view: GraphView, state: u32) -> impl Iterator<Item = u32> {
    let mut next = 0;
    iter::from_fn(move || next_successor(graph, view, state, &mut next))
}

/// Returns the next successor of a state and advances `next`. A state is a node, or in a split view its begin (`2 *
/// node`) or its commit (`2 * node + 1`).
fn next_successor(graph: &Graph, view: GraphView, state: u32, next: &mut u32) -> Option<u32> {
    if !view.is_split {
        let edges = graph.outgoing_edges(state);
        while let Some(edge) = edges.get(*next as usize) {
            *next += 1;
            if view.includes_edge_kind(edge.kind) {
                return Some(edge.to);
            }
        }
        return None;
    }

    let node = state / 2;
    let is_commit = state % 2 == 1;
    let is_helper = graph.is_helper(node);

    // Index 0 is the edge from the begin of a transaction to its commit.
    if *next == 0 {
        *next = 1;
        if !is_helper && !is_commit {
            return Some(state + 1);
        }
    }
    if is_helper && is_commit {
        return None;
    }

    let edges = graph.outgoing_edges(node);
    while let Some(edge) = edges.get(*next as usize - 1) {
        *next += 1;
        let is_rw = edge.kind & (kind::RW | kind::RW_ON) != 0;
        if view.includes_edge_kind(edge.kind) && (is_helper || is_rw != is_commit) {
            let to_commit = is_rw && !graph.is_helper(edge.to);
            return Some(2 * edge.to + u32::from(to_commit));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_acyclic(edges: &[(u32, u32, u16)], is_split: bool) -> bool {
        let mut builder = GraphBuilder::new(4);
        for &(from, to, kind) in edges {
            builder.add_edge(from, to, kind, 0);
        }
        let view = GraphView {
            kinds: kind::DEPENDENCIES,
            is_split,
        };
        strongly_connected_components(&builder.build(), view).is_acyclic()
    }

    #[test]
    fn split_graph_ignores_only_cycles_with_adjacent_rw_edges() {
        use kind::{RW, WR, WW};
        assert!(is_acyclic(&[(0, 1, WW), (1, 2, WR), (0, 3, RW)], false));
        assert!(!is_acyclic(&[(0, 1, WW), (1, 2, WR), (2, 0, RW)], false));
        assert!(!is_acyclic(&[(0, 1, WW), (1, 2, WR), (2, 0, RW)], true));
        assert!(!is_acyclic(&[(0, 1, RW), (1, 0, RW)], false));
        assert!(is_acyclic(&[(0, 1, RW), (1, 0, RW)], true));
        assert!(!is_acyclic(&[(0, 1, RW), (1, 2, WR), (2, 3, RW), (3, 0, WW)], true));
        assert!(is_acyclic(&[(0, 1, RW), (1, 2, RW), (2, 3, RW), (3, 0, WW)], true));
    }
}
