//! The handle through which a fault acts on a cluster.

use std::collections::BTreeSet;

use tribunal_history::fault::Injected;
use tribunal_history::{Direction, DiskEffect, Fault as Primitive, FaultKind, LinkEffect, NodeId, Select};
use tribunal_nemesis::{View, resolve};

use crate::config::Fault;

/// The hosts, links and disks of a cluster, as [`Fault::inject`] sees them.
///
/// Each method adds an action to the fault, and does nothing if it gets no nodes. The fault has taken effect once every
/// action has. All actions are undone in reverse order when the fault ends, on every exit path.
#[derive(Debug)]
pub struct Injection<'a> {
    scheduled: &'a Primitive,
    members: &'a [NodeId],
    targets: &'a [NodeId],
    actions: Vec<FaultAction>,
}

/// One part of a fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FaultAction {
    /// The world applies a primitive fault to these nodes.
    Apply(Primitive, Vec<NodeId>),
    /// [`Fault::start`] is called for this node.
    Start(NodeId),
}

impl<'a> Injection<'a> {
    /// Returns the actions of `fault` when a step of the schedule starts it on `targets`.
    pub(crate) fn collect_actions(
        fault: &dyn Fault,
        scheduled: &'a Primitive,
        members: &'a [NodeId],
        targets: &'a [NodeId],
    ) -> Vec<FaultAction> {
        let mut injection = Self {
            scheduled,
            members,
            targets,
            actions: Vec::new(),
        };
        fault.inject(&mut injection);
        injection.actions
    }

    /// Returns the nodes that the nemesis chose for this fault. They respect `--exclude`.
    pub fn targets(&self) -> &'a [NodeId] {
        self.targets
    }

    /// Returns the members of the cluster that are not targets, in order.
    pub fn others(&self) -> Vec<NodeId> {
        let others = self.members.iter().filter(|node| !self.targets.contains(node));
        others.copied().collect()
    }

    /// Kills the nodes at the same instant. They restart when the fault ends.
    pub fn kill(&mut self, nodes: &[NodeId]) {
        self.apply(Primitive::Kill { select: Select::All }, nodes);
    }

    /// Pauses the nodes.
    pub fn pause(&mut self, nodes: &[NodeId]) {
        self.apply(Primitive::Pause { select: Select::All }, nodes);
    }

    /// Blocks all traffic between these nodes and the other nodes. Clients still reach every node.
    pub fn partition(&mut self, nodes: &[NodeId]) {
        self.apply(Primitive::Split { select: Select::All }, nodes);
    }

    /// Blocks the traffic of each link from its first node to its second. This takes effect once any of them has
    /// blocked something.
    pub fn cut_links(&mut self, links: impl IntoIterator<Item = (NodeId, NodeId)>) {
        self.degrade_links(links, tribunal_nemesis::links::CUT);
    }

    /// Delays, drops or otherwise impairs the traffic of each link from its first node to its second.
    pub fn degrade_links(&mut self, links: impl IntoIterator<Item = (NodeId, NodeId)>, effect: LinkEffect) {
        let ends: Vec<NodeId> = links.into_iter().flat_map(<[NodeId; 2]>::from).collect();
        let from = Select::All;
        let to = Select::All;
        self.apply(Primitive::DirectedLink { from, to, effect }, &ends);
    }

    /// Makes the disks of the nodes slow, full or faulty.
    pub fn degrade_disks(&mut self, nodes: &[NodeId], effect: DiskEffect) {
        let select = Select::All;
        self.apply(Primitive::Disk { select, effect }, nodes);
    }

    /// Calls [`Fault::start`] for each of the nodes, and [`Fault::stop`] when the fault ends.
    pub fn start_on(&mut self, nodes: &[NodeId]) {
        self.actions.extend(nodes.iter().copied().map(FaultAction::Start));
    }

    /// Passes the step of the schedule on to the world, with the parameters that were drawn for it.
    pub(crate) fn apply_scheduled(&mut self) {
        let action = FaultAction::Apply(self.scheduled.clone(), self.targets.to_vec());
        self.actions.push(action);
    }

    pub(crate) fn apply(&mut self, fault: Primitive, nodes: &[NodeId]) {
        if !nodes.is_empty() {
            let action = FaultAction::Apply(fault.aimed_at(nodes.to_vec()), nodes.to_vec());
            self.actions.push(action);
        }
    }
}

/// Returns a fault of this kind without a target, or `None` if the kind is not a kill, a pause or an isolation.
pub fn untargeted_node_fault(kind: FaultKind) -> Option<Primitive> {
    let select = Select::Nodes { nodes: Vec::new() };
    let direction = match kind {
        FaultKind::Kill => return Some(Primitive::Kill { select }),
        FaultKind::Pause => return Some(Primitive::Pause { select }),
        FaultKind::Isolate => Direction::Both,
        FaultKind::IsolateInbound => Direction::Inbound,
        FaultKind::IsolateOutbound => Direction::Outbound,
        _ => return None,
    };
    Some(Primitive::Isolate { select, direction })
}

/// Returns the built-in kinds that a custom fault uses in a cluster of this size, whichever node leads it.
pub(crate) fn kinds_used_by(fault: &dyn Fault, nodes: u16) -> BTreeSet<FaultKind> {
    let scheduled = Injected::Named(fault.name()).to_fault();
    let members = Vec::from_iter((1..=nodes).map(NodeId));
    let mut kinds = BTreeSet::new();
    for &leader in &members {
        let view = View {
            members: members.clone(),
            spares: Vec::new(),
            leader: Some(leader),
            restarted: None,
        };
        // A target that does not exist is reported when the fault starts.
        let targets = resolve(&fault.target().select(leader), &view).unwrap_or_default();
        for action in Injection::collect_actions(fault, &scheduled, &members, &targets) {
            if let FaultAction::Apply(primitive, _) = action {
                kinds.insert(primitive.kind());
            }
        }
    }
    kinds.remove(&FaultKind::Recorded);
    kinds
}
