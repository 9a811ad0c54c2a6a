//! Decides on which side of a network fault the services are that are not nodes.
//!
//! A proxy or a coordinator that reached both sides could carry traffic around the fault. The services therefore share
//! the links of one node. That is the least affected one, so they stay with the majority.

use std::collections::BTreeSet;

use tribunal_history::NodeId;

/// The place of the services during one fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ServicePlacement {
    /// The node whose links they share.
    pub(super) node: NodeId,
    /// True if they still connect the two ends of an impaired link, as that node does.
    pub(super) can_relay: bool,
}

impl ServicePlacement {
    /// Places the services for a fault that impairs `pairs` and is aimed at `targets`.
    pub(super) fn choose(
        nodes: impl Iterator<Item = NodeId>,
        pairs: &BTreeSet<(NodeId, NodeId)>,
        targets: &[NodeId],
    ) -> Option<Self> {
        let impaired = |node| pairs.iter().filter(|(from, to)| [*from, *to].contains(&node)).count();
        let node = nodes.min_by_key(|node| (impaired(*node), targets.contains(node)))?;
        let can_relay = pairs
            .iter()
            .any(|&(from, to)| !pairs.contains(&(from, node)) && !pairs.contains(&(node, to)));
        Some(Self { node, can_relay })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn helper_services_join_majority_and_relay_only_partial_partitions() {
        for (count, pairs, expected) in [
            (3, &[(1, 2), (2, 1), (1, 3), (3, 1)][..], (2, false)),
            (3, &[(2, 1), (3, 1)], (2, false)),
            (2, &[(1, 2), (2, 1)], (2, false)),
            (5, &[(1, 3), (1, 4), (1, 5), (2, 3), (2, 4), (2, 5)], (3, false)),
            (3, &[(1, 2), (2, 1)], (3, true)),
        ] {
            let pairs = pairs.iter().map(|&(from, to)| (NodeId(from), NodeId(to))).collect();
            let placed = ServicePlacement::choose((1..=count).map(NodeId), &pairs, &[NodeId(1)]).expect("a node");
            assert_eq!((placed.node.0, placed.can_relay), expected, "{pairs:?}");
        }
    }
}
