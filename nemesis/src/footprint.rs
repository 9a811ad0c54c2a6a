//! The parts of a cluster that a fault occupies while it lasts.
//!
//! Two active faults never occupy the same part. Otherwise the end of one would undo the other, and the proof of one
//! would count for both: bytes that the first cut of a link held say nothing about the second.

use std::collections::BTreeSet;

use tribunal_history::{ClockEffect, Fault, FaultKind, NodeId};

use crate::links::{CUT, Pair, pairs};

/// The parts of a cluster that a fault occupies. The default is empty, and conflicts with nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Footprint {
    resources: BTreeSet<Resource>,
    /// The nodes that do not run at all.
    halted: BTreeSet<NodeId>,
    /// The nodes that must run for the fault to have an effect; one of them is enough.
    needed: BTreeSet<NodeId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Resource {
    Process(NodeId),
    Disk(NodeId),
    Clients(NodeId),
    Cut(Pair),
    /// The delay, loss and bandwidth of a link. They are counted separately from a cut, so a link can have both.
    Quality(Pair),
}

/// The kind of resource that a fault mainly occupies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResourceKind {
    /// The fault signals or restarts the node, or may cause it to exit.
    Process,
    Disk,
    Clients,
    Cut,
    Quality,
    /// The fault is a request to the store, and occupies nothing.
    Request,
}

impl ResourceKind {
    pub(crate) fn from_fault_kind(kind: FaultKind) -> Self {
        match kind.group() {
            "partition" => Self::Cut,
            "link" => Self::Quality,
            "client" => Self::Clients,
            "membership" | "maintenance" => Self::Request,
            _ if kind == FaultKind::SlowSync => Self::Disk,
            _ => Self::Process,
        }
    }
}

/// Returns true for a slow clock. On real processes, the clocks of the other nodes are sped up instead.
fn skews_other_nodes(fault: &Fault) -> bool {
    matches!(
        fault,
        Fault::Clock {
            effect: ClockEffect::Drift { ppm: ..0 },
            ..
        }
    )
}

impl Footprint {
    /// Returns the footprint of `fault` on `nodes`, in a cluster of `all`.
    pub fn of(fault: &Fault, nodes: &[NodeId], all: &[NodeId]) -> Self {
        let kind = fault.kind();
        let hit = nodes.iter().copied();
        let links = pairs(fault, nodes, all).into_iter();
        let mut resources: BTreeSet<Resource> = match ResourceKind::from_fault_kind(kind) {
            _ if matches!(fault, Fault::DirectedLink { effect: CUT, .. }) => links.map(Resource::Cut).collect(),
            _ if skews_other_nodes(fault) => all.iter().copied().map(Resource::Process).collect(),
            ResourceKind::Process => hit.clone().map(Resource::Process).collect(),
            ResourceKind::Disk => hit.clone().map(Resource::Disk).collect(),
            ResourceKind::Clients => hit.clone().map(Resource::Clients).collect(),
            ResourceKind::Cut => links.map(Resource::Cut).collect(),
            ResourceKind::Quality => links.map(Resource::Quality).collect(),
            ResourceKind::Request => return Self::default(),
        };
        if kind.group() == "disk" {
            resources.extend(hit.clone().map(Resource::Disk));
        }
        let halts = matches!(kind, FaultKind::Kill | FaultKind::Pause);
        Self {
            resources,
            halted: hit.clone().filter(|_| halts).collect(),
            needed: hit.filter(|_| !halts).collect(),
        }
    }

    /// Returns the footprint of a fault that consists of both.
    #[must_use]
    pub fn and(mut self, other: Self) -> Self {
        self.resources.extend(other.resources);
        self.halted.extend(other.halted);
        self.needed.extend(other.needed);
        self
    }

    /// Returns true if the two faults cannot be active at the same time.
    pub fn conflicts_with(&self, other: &Self) -> bool {
        !self.resources.is_disjoint(&other.resources)
    }

    /// Returns true if `others` have killed or paused every node of this fault. It has no effect of its own then, even
    /// if it holds the connection attempts of the remaining nodes.
    pub(crate) fn is_masked_by<'a>(&self, others: impl Iterator<Item = &'a Self>) -> bool {
        let halted: BTreeSet<NodeId> = others.flat_map(|other| &other.halted).copied().collect();
        !self.needed.is_empty() && self.needed.is_subset(&halted)
    }
}
