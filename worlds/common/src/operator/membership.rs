//! The members of a cluster and their nodes.
//!
//! A node keeps its machine, disk and links when its member is replaced. A removed member never returns; the next
//! member on the node has another id and starts with an empty disk.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tribunal_history::{Fault, MemberId, NodeId};

/// The nodes of a cluster, with and without a member; shared by all tasks.
#[derive(Debug, Default)]
pub struct Membership {
    state: Mutex<MembershipState>,
}

#[derive(Debug, Default)]
struct MembershipState {
    hosts: BTreeSet<NodeId>,
    members: BTreeMap<NodeId, MemberId>,
    /// Nodes whose member has a vote.
    voters: BTreeSet<NodeId>,
    /// Nodes whose membership is being changed, or is about to be.
    changing: BTreeSet<NodeId>,
}

impl Membership {
    /// Creates the state of a cluster with these founding members and these nodes without a member.
    pub fn new(founders: BTreeMap<NodeId, MemberId>, spares: impl IntoIterator<Item = NodeId>) -> Self {
        let hosts = founders.keys().copied().chain(spares).collect();
        Self {
            state: Mutex::new(MembershipState {
                hosts,
                voters: founders.keys().copied().collect(),
                members: founders,
                changing: BTreeSet::new(),
            }),
        }
    }

    fn lock(&self) -> MutexGuard<'_, MembershipState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns all nodes, in order.
    pub fn hosts(&self) -> Vec<NodeId> {
        self.lock().hosts.iter().copied().collect()
    }

    /// Returns the nodes that have a member, in order, with the members' ids.
    pub fn members(&self) -> BTreeMap<NodeId, MemberId> {
        self.lock().members.clone()
    }

    /// Returns the nodes whose links a fault may affect: only members for faults that divide the members, and all nodes
    /// for others, since an isolated node is isolated from every other.
    pub fn concerned(&self, fault: &Fault) -> Vec<NodeId> {
        match fault {
            Fault::Bridge { .. } | Fault::Ring { .. } => self.members().into_keys().collect(),
            _ => self.hosts(),
        }
    }

    /// Returns the id of the member on a node, if any.
    pub fn member(&self, node: NodeId) -> Option<MemberId> {
        self.lock().members.get(&node).copied()
    }

    /// Returns `node` if it has a member, or else the next node in order that has one.
    pub fn member_from(&self, node: NodeId) -> Option<(NodeId, MemberId)> {
        let state = self.lock();
        let found = state
            .members
            .range(node..)
            .next()
            .or_else(|| state.members.iter().next());
        found.map(|(node, member)| (*node, *member))
    }

    /// Like [`Membership::member_from`], but only for members that have a vote: the others do not answer requests yet.
    pub fn voter_from(&self, node: NodeId) -> Option<NodeId> {
        let state = self.lock();
        let found = state.voters.range(node..).next().or_else(|| state.voters.first());
        found.copied()
    }

    /// Returns the nodes without a member, in order; those that are about to get one come last.
    pub fn spares(&self) -> Vec<NodeId> {
        let state = self.lock();
        let spare = state.hosts.iter().filter(|node| !state.members.contains_key(node));
        let (busy, free): (Vec<NodeId>, Vec<NodeId>) = spare.copied().partition(|node| state.changing.contains(node));
        free.into_iter().chain(busy).collect()
    }

    /// Returns the nodes that have a member and whose membership is not being changed.
    pub fn settled(&self) -> BTreeSet<NodeId> {
        let state = self.lock();
        let members = state.members.keys().copied();
        members.filter(|node| !state.changing.contains(node)).collect()
    }

    /// Marks the start or the end of a change to this node's membership.
    pub fn set_changing(&self, node: NodeId, is_changing: bool) {
        let mut state = self.lock();
        if is_changing {
            state.changing.insert(node);
        } else {
            state.changing.remove(&node);
        }
    }

    /// Records a member that the cluster has accepted; it has no vote yet.
    pub fn add(&self, node: NodeId, member: MemberId) {
        self.lock().members.insert(node, member);
    }

    /// Records that a member has got its vote.
    pub fn promote(&self, node: NodeId) {
        let mut state = self.lock();
        if state.members.contains_key(&node) {
            state.voters.insert(node);
        }
    }

    /// Records that the cluster has removed a member.
    pub fn remove(&self, node: NodeId) {
        let mut state = self.lock();
        state.members.remove(&node);
        state.voters.remove(&node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spare_node_resolves_to_next_member_until_it_joins() {
        let node = NodeId;
        let founders = (1..=3)
            .map(|number| (node(number), MemberId(u64::from(number) * 10)))
            .collect();
        let membership = Membership::new(founders, [node(4), node(5)]);
        assert_eq!(membership.member_from(node(2)), Some((node(2), MemberId(20))));
        assert_eq!(
            membership.member_from(node(4)),
            Some((node(1), MemberId(10))),
            "it goes on at the beginning"
        );
        membership.set_changing(node(4), true);
        membership.set_changing(node(2), true);
        assert_eq!(
            membership.spares(),
            [node(5), node(4)],
            "one that is being added is taken last"
        );
        assert_eq!(membership.settled(), [node(1), node(3)].into());
        membership.remove(node(2));
        assert_eq!(membership.member_from(node(2)), Some((node(3), MemberId(30))));
        assert_eq!(membership.spares(), [node(5), node(2), node(4)]);
        membership.add(node(2), MemberId(21));
        membership.set_changing(node(2), false);
        assert_eq!(membership.member(node(2)), Some(MemberId(21)));
        assert_eq!(membership.voter_from(node(2)), Some(node(3)), "it has no vote yet");
        membership.promote(node(2));
        membership.promote(node(5));
        assert_eq!(membership.voter_from(node(2)), Some(node(2)));
        assert_eq!(
            membership.voter_from(node(4)),
            Some(node(1)),
            "one that is no member gets no vote"
        );
        assert_eq!(membership.hosts(), (1..=5).map(node).collect::<Vec<_>>());
    }
}
