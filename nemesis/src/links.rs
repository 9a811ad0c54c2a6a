//! The links that a fault affects.

use std::collections::BTreeSet;

use tribunal_history::{Direction, Fault, LinkEffect, NodeId};

/// One direction of a link: from the first node to the second.
pub type Pair = (NodeId, NodeId);

/// The effect that makes a [`Fault::DirectedLink`] a partition of its links.
pub const CUT: LinkEffect = LinkEffect::Loss { percent: 100 };

/// Returns the links that `fault` affects when it hits `nodes`, out of `all`; none if it is not a fault of links.
pub fn pairs(fault: &Fault, nodes: &[NodeId], all: &[NodeId]) -> BTreeSet<Pair> {
    match fault {
        Fault::Isolate { direction, .. } | Fault::Link { direction, .. } => links_of_nodes(nodes, *direction, all),
        // Each link is a sender followed by its receiver. A schedule has one, and a custom fault may have several.
        Fault::DirectedLink { .. } => nodes.as_chunks::<2>().0.iter().map(|ends| (ends[0], ends[1])).collect(),
        Fault::Split { .. } => {
            let rest: Vec<NodeId> = all.iter().filter(|node| !nodes.contains(node)).copied().collect();
            links_between(nodes, &rest)
        }
        Fault::Bridge { .. } => {
            let others: Vec<NodeId> = all.iter().filter(|node| !nodes.contains(node)).copied().collect();
            let (left, right) = others.split_at(others.len() / 2);
            links_between(left, right)
        }
        Fault::Ring { .. } => links_outside_ring(all),
        _ => BTreeSet::new(),
    }
}

fn links_of_nodes(nodes: &[NodeId], direction: Direction, all: &[NodeId]) -> BTreeSet<Pair> {
    let mut pairs = BTreeSet::new();
    for &node in nodes {
        for &other in all.iter().filter(|other| **other != node) {
            if direction != Direction::Outbound {
                pairs.insert((other, node));
            }
            if direction != Direction::Inbound {
                pairs.insert((node, other));
            }
        }
    }
    pairs
}

fn links_between(left: &[NodeId], right: &[NodeId]) -> BTreeSet<Pair> {
    left.iter()
        .flat_map(|one| right.iter().flat_map(move |other| [(*one, *other), (*other, *one)]))
        .collect()
}

/// Returns all links except those between near neighbours, which are a majority together with the node itself.
fn links_outside_ring(all: &[NodeId]) -> BTreeSet<Pair> {
    let count = all.len();
    let majority = count / 2 + 1;
    let near = (majority - 1).div_ceil(2);
    let mut pairs = BTreeSet::new();
    for (index, one) in all.iter().enumerate() {
        for (other_index, other) in all.iter().enumerate() {
            let apart = index.abs_diff(other_index);
            if apart.min(count - apart) > near {
                pairs.insert((*one, *other));
            }
        }
    }
    pairs
}

#[cfg(test)]
mod tests {
    use tribunal_history::Select;

    use super::*;

    fn nodes(count: u16) -> Vec<NodeId> {
        (1..=count).map(NodeId).collect()
    }

    fn reachable_peers(pairs: &BTreeSet<Pair>, node: NodeId, all: &[NodeId]) -> BTreeSet<NodeId> {
        let others = all.iter().filter(|other| !pairs.contains(&(**other, node)));
        others.copied().collect()
    }

    #[test]
    fn ring_gives_each_node_a_distinct_majority() {
        for count in 4..=9 {
            let all = nodes(count);
            let pairs = links_outside_ring(&all);
            let heard: BTreeSet<BTreeSet<NodeId>> =
                all.iter().map(|node| reachable_peers(&pairs, *node, &all)).collect();
            assert_eq!(heard.len(), all.len(), "{count} nodes");
            for group in heard {
                assert!(group.len() > all.len() / 2, "{count} nodes: {group:?}");
                assert!(group.len() < all.len(), "{count} nodes: {group:?}");
            }
        }
    }

    #[test]
    fn only_bridge_node_reaches_both_halves() {
        let all = nodes(5);
        let select = Select::Nodes { nodes: vec![NodeId(3)] };
        let pairs = pairs(&Fault::Bridge { select }, &[NodeId(3)], &all);
        assert_eq!(reachable_peers(&pairs, NodeId(3), &all).len(), 5);
        for node in [1, 2, 4, 5] {
            assert_eq!(reachable_peers(&pairs, NodeId(node), &all).len(), 3, "n{node}");
        }
    }
}
