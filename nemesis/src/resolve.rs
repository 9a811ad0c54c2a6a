//! Resolves the target of a fault when it starts.

use std::collections::BTreeSet;

use tribunal_history::{Fault, NodeId, Select};

/// State of a cluster at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct View {
    /// The members, in order.
    pub members: Vec<NodeId>,
    /// Nodes that could become members, in order.
    pub spares: Vec<NodeId>,
    /// The leader, if known.
    pub leader: Option<NodeId>,
    /// The node that was started last; none if all run since the beginning.
    pub restarted: Option<NodeId>,
}

impl View {
    /// Returns the node if it is a member, the next member in order if it could become one, and an error otherwise.
    fn member_or_substitute(&self, node: NodeId) -> Result<NodeId, ResolveError> {
        if self.members.contains(&node) {
            return Ok(node);
        }
        let next = self.members.iter().find(|member| **member > node);
        match next.or(self.members.first()) {
            Some(stand_in) if self.spares.contains(&node) => Ok(*stand_in),
            _ => Err(ResolveError::NoSuchNode {
                node,
                nodes: self.members.clone(),
            }),
        }
    }
}

/// Returns the nodes that `fault` hits at this moment: those of [`resolve()`], or the two ends of a directed link, of
/// which the sender comes first.
pub fn targets(fault: &Fault, view: &View) -> Result<Vec<NodeId>, ResolveError> {
    let Fault::DirectedLink { from, to, .. } = fault else {
        return resolve(fault.select(), view);
    };
    let from = resolve(from, view)?;
    let to = resolve(to, view)?;
    match (from.as_slice(), to.as_slice()) {
        ([one], [other]) if one != other => Ok(vec![*one, *other]),
        _ => Err(ResolveError::NoLink { from, to }),
    }
}

/// Returns the nodes that `select` stands for at this moment, sorted; at least one. The next member stands in for a
/// node that is not a member at the moment.
///
/// A leader that is not a member counts as unknown, since a system under test may report anything.
pub fn resolve(select: &Select, view: &View) -> Result<Vec<NodeId>, ResolveError> {
    let members = &view.members;
    let leader = view.leader.filter(|leader| members.contains(leader));
    let chosen: BTreeSet<NodeId> = match select {
        Select::Nodes { nodes } => nodes
            .iter()
            .map(|node| view.member_or_substitute(*node))
            .collect::<Result<_, _>>()?,
        Select::Leader { otherwise } => [leader.map_or_else(|| view.member_or_substitute(*otherwise), Ok)?].into(),
        Select::Follower { place, otherwise } => {
            let leader = leader.map_or_else(|| view.member_or_substitute(*otherwise), Ok)?;
            let others = members.iter().filter(|member| **member != leader);
            // The followers in order, beginning after the leader.
            let mut followers: Vec<NodeId> = others.copied().collect();
            let before = followers.partition_point(|member| *member < leader);
            followers.rotate_left(before);
            let index = usize::from(place.saturating_sub(1)) % followers.len().max(1);
            followers.get(index).copied().into_iter().collect()
        }
        Select::Restarted { otherwise } => {
            let restarted = view.restarted.filter(|node| members.contains(node));
            [restarted.map_or_else(|| view.member_or_substitute(*otherwise), Ok)?].into()
        }
        Select::Majority { first } => {
            let first = view.member_or_substitute(*first)?;
            let index = members.iter().position(|node| *node == first).unwrap_or_default();
            let others = members.iter().cycle().skip(index).take(members.len()).copied();
            let mut majority: BTreeSet<NodeId> = leader.into_iter().collect();
            for node in others {
                if majority.len() > members.len() / 2 {
                    break;
                }
                majority.insert(node);
            }
            majority
        }
        Select::All => members.iter().copied().collect(),
        Select::Spare => [*view.spares.first().ok_or(ResolveError::NoSpare)?].into(),
    };
    if chosen.is_empty() {
        return Err(ResolveError::Nobody);
    }
    Ok(chosen.into_iter().collect())
}

/// Returns true if the leader must be known to resolve `select`.
pub(crate) fn needs_leader(select: &Select) -> bool {
    match select {
        Select::Leader { .. } | Select::Follower { .. } | Select::Majority { .. } => true,
        Select::Nodes { .. } | Select::Restarted { .. } | Select::All | Select::Spare => false,
    }
}

/// Returns true if the leader must be known to resolve the [`targets`] of `fault`.
pub(crate) fn targets_need_leader(fault: &Fault) -> bool {
    match fault {
        Fault::DirectedLink { from, to, .. } => needs_leader(from) || needs_leader(to),
        other => needs_leader(other.select()),
    }
}

/// Returns the same fault with another target; for a directed link, with another sender.
pub(crate) fn with_target(mut fault: Fault, target: Select) -> Fault {
    match &mut fault {
        Fault::Kill { select }
        | Fault::Crash { select, .. }
        | Fault::Pause { select }
        | Fault::Slow { select, .. }
        | Fault::Restart { select }
        | Fault::Upgrade { select }
        | Fault::Isolate { select, .. }
        | Fault::CutClients { select, .. }
        | Fault::Split { select }
        | Fault::Bridge { select }
        | Fault::Ring { select }
        | Fault::Link { select, .. }
        | Fault::DirectedLink { from: select, .. }
        | Fault::Disk { select, .. }
        | Fault::Folder { select, .. }
        | Fault::Clock { select, .. }
        | Fault::MemberReplace { select }
        | Fault::MemberGrow { select }
        | Fault::MemberShrink { select }
        | Fault::TransferLeader { select }
        | Fault::Compact { select, .. }
        | Fault::Snapshot { select } => *select = target,
        Fault::Recorded { .. } => {}
    }
    fault
}

/// Error for a schedule that does not fit the cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ResolveError {
    /// The schedule names a node that does not exist.
    #[error("the schedule names {node}, but the nodes are {}", format_nodes(.nodes))]
    NoSuchNode {
        /// The named node.
        node: NodeId,
        /// The existing nodes.
        nodes: Vec<NodeId>,
    },
    /// The schedule needs a new member, and every node is one already.
    #[error("every node is a member already")]
    NoSpare,
    /// The schedule names no node.
    #[error("the schedule names no node")]
    Nobody,
    /// The schedule names a link that does not lead from one node to another.
    #[error("a link leads from one node to another, not from {} to {}", format_nodes(.from), format_nodes(.to))]
    NoLink {
        /// The nodes that send.
        from: Vec<NodeId>,
        /// The nodes that receive.
        to: Vec<NodeId>,
    },
}

/// Formats nodes for display: `n1 n2 n3`.
pub(crate) fn format_nodes(nodes: &[NodeId]) -> String {
    nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use tribunal_history::LinkEffect;

    use super::*;

    fn nodes(ids: impl IntoIterator<Item = u16>) -> Vec<NodeId> {
        ids.into_iter().map(NodeId).collect()
    }

    fn view(members: impl IntoIterator<Item = u16>, leader: Option<NodeId>) -> View {
        View {
            members: nodes(members),
            spares: Vec::new(),
            leader,
            restarted: None,
        }
    }

    #[test]
    fn new_member_resolves_to_first_spare_and_spare_to_next_member() {
        let mut view = View {
            spares: nodes([3, 5]),
            ..view([1, 2, 4], None)
        };
        let named = |node| Select::Nodes { nodes: nodes([node]) };
        assert_eq!(resolve(&Select::Spare, &view), Ok(nodes([3])));
        assert_eq!(resolve(&named(3), &view), Ok(nodes([4])));
        assert_eq!(
            resolve(&named(5), &view),
            Ok(nodes([1])),
            "past the end it goes on at the beginning"
        );
        assert_eq!(resolve(&Select::All, &view), Ok(nodes([1, 2, 4])));
        view.spares.clear();
        assert_eq!(resolve(&Select::Spare, &view), Err(ResolveError::NoSpare));
        assert!(resolve(&named(3), &view).is_err(), "there is no such node at all");
    }

    #[test]
    fn leader_target_resolves_to_leader_or_fallback() {
        let select = Select::Leader { otherwise: NodeId(3) };
        let hit = |leader| resolve(&select, &view(1..=3, leader));
        assert_eq!(hit(Some(NodeId(2))), Ok(nodes([2])));
        assert_eq!(hit(None), Ok(nodes([3])));
        assert_eq!(hit(Some(NodeId(9))), Ok(nodes([3])), "a leader that is no node of ours");
    }

    #[test]
    fn follower_target_resolves_by_offset_from_leader() {
        let hit = |place, leader| {
            let otherwise = NodeId(1);
            resolve(&Select::Follower { place, otherwise }, &view(1..=3, leader))
        };
        assert_eq!(hit(1, Some(NodeId(2))), Ok(nodes([3])));
        assert_eq!(hit(2, Some(NodeId(2))), Ok(nodes([1])));
        assert_eq!(hit(3, Some(NodeId(2))), Ok(nodes([3])), "there are only two");
        assert_eq!(hit(1, None), Ok(nodes([2])), "the stand-in is taken for the leader");
        let alone = Select::Follower {
            place: 1,
            otherwise: NodeId(1),
        };
        assert_eq!(resolve(&alone, &view([1], None)), Err(ResolveError::Nobody));
    }

    #[test]
    fn directed_link_resolves_to_distinct_source_and_destination() {
        let leader = Select::Leader { otherwise: NodeId(1) };
        let follower = Select::Follower {
            place: 1,
            otherwise: NodeId(1),
        };
        let link = |from: &Select, to: &Select| Fault::DirectedLink {
            from: from.clone(),
            to: to.clone(),
            effect: LinkEffect::Hold,
        };
        let view = view(1..=3, Some(NodeId(3)));
        let there = link(&leader, &follower);
        assert!(targets_need_leader(&there));
        assert_eq!(targets(&there, &view), Ok(nodes([3, 1])));
        assert_eq!(targets(&link(&follower, &leader), &view), Ok(nodes([1, 3])));
        let error = targets(&link(&leader, &leader), &view).expect_err("no link");
        assert_eq!(
            error.to_string(),
            "a link leads from one node to another, not from n3 to n3"
        );
        assert!(targets(&link(&leader, &Select::All), &view).is_err());
    }

    #[test]
    fn restarted_target_resolves_to_last_started_node_or_fallback() {
        let select = Select::Restarted { otherwise: NodeId(3) };
        let hit = |restarted| {
            let view = View {
                restarted,
                ..view(1..=3, Some(NodeId(1)))
            };
            resolve(&select, &view)
        };
        assert_eq!(hit(Some(NodeId(2))), Ok(nodes([2])));
        assert_eq!(hit(None), Ok(nodes([3])));
    }

    #[test]
    fn majority_target_includes_leader() {
        for (count, majority) in [(1, 1), (2, 2), (3, 2), (4, 3), (5, 3), (7, 4)] {
            let all = nodes(1..=count);
            for first in &all {
                for leader in all.iter().map(|node| Some(*node)).chain([None]) {
                    let hit = resolve(&Select::Majority { first: *first }, &view(1..=count, leader)).expect("resolves");
                    assert_eq!(hit.len(), majority, "of {count} nodes");
                    assert!(
                        leader.is_none_or(|leader| hit.contains(&leader)),
                        "{leader:?} in {hit:?}"
                    );
                }
            }
        }
        let from_three = Select::Majority { first: NodeId(3) };
        assert_eq!(resolve(&from_three, &view(1..=3, Some(NodeId(2)))), Ok(nodes([2, 3])));
        assert_eq!(resolve(&from_three, &view(1..=3, None)), Ok(nodes([1, 3])));
    }

    #[test]
    fn rejects_schedule_for_different_cluster() {
        let select = Select::Nodes { nodes: nodes([2, 7]) };
        let error = resolve(&select, &view(1..=3, None)).expect_err("n7 is not there");
        assert_eq!(error.to_string(), "the schedule names n7, but the nodes are n1 n2 n3");
        assert_eq!(
            resolve(&Select::Nodes { nodes: Vec::new() }, &view(1..=3, None)),
            Err(ResolveError::Nobody)
        );
        assert!(resolve(&Select::Majority { first: NodeId(9) }, &view(1..=3, None)).is_err());
    }
}
