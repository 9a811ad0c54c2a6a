//! The neighbors of each node, as a broadcast test proposes them.

use std::collections::BTreeMap;

use tribunal_history::{NodeId, named_enum};

named_enum! {
    /// The shape of a topology.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    #[non_exhaustive]
    pub enum Topology {
        /// Rows and columns, with at most four neighbors each.
        Grid = "grid",
        /// A chain.
        Line = "line",
        /// Every node is a neighbor of all others.
        Total = "total",
        /// A tree with two children each.
        Tree = "tree",
        /// The same as [`Topology::Tree`].
        Tree2 = "tree2",
        /// A tree with three children each.
        Tree3 = "tree3",
        /// A tree with four children each.
        Tree4 = "tree4",
    }
}

impl Topology {
    /// Returns the neighbors of each node.
    pub(crate) fn neighbors(self, nodes: &[NodeId]) -> BTreeMap<String, Vec<String>> {
        let side = (1..).find(|side| side * side >= nodes.len()).unwrap_or(1);
        let are_neighbors = |one: usize, other: usize| {
            let low = one.min(other);
            let high = one.max(other);
            let is_child = |children: usize| (high - 1) / children == low;
            match self {
                _ if low == high => false,
                Self::Total => true,
                Self::Line => high - low == 1,
                Self::Grid => high - low == side || high - low == 1 && !high.is_multiple_of(side),
                Self::Tree | Self::Tree2 => is_child(2),
                Self::Tree3 => is_child(3),
                Self::Tree4 => is_child(4),
            }
        };
        let of = |one: usize| {
            let others = nodes.iter().enumerate().filter(|(other, _)| are_neighbors(one, *other));
            others.map(|(_, node)| node.to_string()).collect()
        };
        let named = nodes.iter().enumerate();
        named.map(|(index, node)| (node.to_string(), of(index))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topologies_have_expected_neighbors() {
        let nodes: Vec<NodeId> = (0..5).map(NodeId).collect();
        let of = |topology: Topology| {
            let neighbors = topology.neighbors(&nodes);
            let lists = neighbors.into_values().map(|others| others.join(" "));
            lists.collect::<Vec<_>>().join(" | ")
        };
        // n0 n1 n2
        // n3 n4
        assert_eq!(of(Topology::Grid), "n1 n3 | n0 n2 n4 | n1 | n0 n4 | n1 n3");
        assert_eq!(of(Topology::Line), "n1 | n0 n2 | n1 n3 | n2 n4 | n3");
        assert_eq!(of(Topology::Tree), "n1 n2 | n0 n3 n4 | n0 | n1 | n1");
        assert_eq!(of(Topology::Tree4), "n1 n2 n3 n4 | n0 | n0 | n0 | n0");
        assert_eq!(of(Topology::Total).matches("n0").count(), 4);
        assert_eq!(
            Topology::Grid.neighbors(&nodes[..1]),
            [("n0".to_owned(), Vec::new())].into()
        );
    }
}
