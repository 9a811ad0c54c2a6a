//! Chooses the nodes of a step when it starts, among those that the fault may hit.

use tribunal_history::{Fault, Needs, NodeId, Select};

use crate::resolve::{ResolveError, View, resolve, targets};

/// The circumstances in which a fault starts.
pub(crate) struct PlacementContext<'a> {
    pub view: View,
    /// The members that the fault may hit, in order.
    pub permitted: Vec<NodeId>,
    /// Returns true if the fault on this node would conflict with an active one.
    pub is_busy: &'a dyn Fn(NodeId) -> bool,
}

/// The reason why a fault has no nodes to hit.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PlacementError {
    #[error("this fault is excluded for every node")]
    Excluded,
    #[error(transparent)]
    Unresolved(#[from] ResolveError),
}

impl PlacementContext<'_> {
    /// Returns the nodes that `fault` hits when it is aimed at `select`.
    ///
    /// A target that means "any such node" (a follower, the stand-in for an unknown leader, the turn of a named fault)
    /// moves to the next node that is not busy. All other targets stay, and the driver ends the conflicting fault.
    pub(crate) fn choose_target_nodes(&self, fault: &Fault, select: &Select) -> Result<Vec<NodeId>, PlacementError> {
        let is_restricted = self.permitted.len() < self.view.members.len();
        if self.permitted.is_empty() && is_restricted {
            return Err(PlacementError::Excluded);
        }
        let mut nodes = self.resolve_selector(fault, select)?;
        if fault.kind().declaration().needs == Needs::FaultyMinority {
            if is_restricted {
                // Always the same few, so that most of the permitted nodes keep their data.
                let minority = ((self.permitted.len() - 1) / 2).max(1);
                nodes = vec![self.permitted[usize::from(nodes[0].0) % minority]];
            }
            return Ok(nodes);
        }
        let is_movable = match select {
            Select::Follower { .. } | Select::Restarted { .. } => true,
            Select::Leader { .. } => self.view.leader.is_none(),
            Select::Nodes { .. } => !fault.injected().is_built_in(),
            Select::Majority { .. } | Select::All | Select::Spare => false,
        };
        if let (true, [node]) = (is_movable, nodes.as_mut_slice()) {
            *node = self.best_permitted_node(*node, matches!(select, Select::Follower { .. }));
        }
        Ok(nodes)
    }

    fn resolve_selector(&self, fault: &Fault, select: &Select) -> Result<Vec<NodeId>, ResolveError> {
        // The next permitted member stands in for any other, as it does for a node that is not a member.
        let others = self.view.members.iter().filter(|node| !self.permitted.contains(node));
        let restricted = View {
            members: self.permitted.clone(),
            spares: self.view.spares.iter().chain(others).copied().collect(),
            ..self.view.clone()
        };
        match (fault, select) {
            (Fault::DirectedLink { to, effect, .. }, _) => {
                let from = select.clone();
                let to = to.clone();
                let effect = *effect;
                targets(&Fault::DirectedLink { from, to, effect }, &restricted)
            }
            (_, Select::Follower { .. } | Select::Spare) => resolve(select, &self.view),
            _ => resolve(select, &restricted),
        }
    }

    /// Returns the best permitted node, beginning with `first`.
    fn best_permitted_node(&self, first: NodeId, avoids_leader: bool) -> NodeId {
        let rank = |node: &NodeId| {
            let is_leader = avoids_leader && self.view.leader == Some(*node);
            (is_leader, (self.is_busy)(*node), *node < first, *node)
        };
        self.permitted.iter().copied().min_by_key(rank).unwrap_or(first)
    }
}
