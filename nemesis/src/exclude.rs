//! Targets that faults must avoid, such as all nodes at once for a store that keeps its data in memory.
//!
//! [`Exclusion::forbids`] is the rule, and the driver applies it to every fault that it injects. The rest of this module
//! aims faults elsewhere in advance, so that few of them are refused.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use tribunal_history::{ClockEffect, Fault, FaultKind, Needs, NodeId, Schedule, Select, Step};

use crate::overlap::fault_name;
use crate::resolve::with_target;

/// Returns true if `word` is the name of the fault or of its group.
pub fn is_called(fault: &Fault, word: &str) -> bool {
    fault_name(fault) == word || fault.injected().is_built_in() && fault.kind().selectors().contains(&word)
}

/// A target that faults must avoid, written as `TARGET` or `FAULT:TARGET`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exclusion {
    /// The kind, group or name of the faults; `None` for all faults.
    fault: Option<String>,
    target: ExcludedTarget,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ExcludedTarget {
    All,
    /// Includes all nodes.
    Majority,
    /// Includes a majority and all nodes, since both contain the leader.
    Leader,
    Node(NodeId),
}

/// The state of a cluster in which a fault is about to start.
#[derive(Clone, Copy, Debug)]
pub struct FaultContext<'a> {
    members: &'a [NodeId],
    leader: Option<NodeId>,
    active: &'a [(&'a Fault, &'a [NodeId])],
}

impl<'a> FaultContext<'a> {
    /// Describes a cluster in which the `active` faults are in effect on their nodes.
    pub fn new(members: &'a [NodeId], leader: Option<NodeId>, active: &'a [(&'a Fault, &'a [NodeId])]) -> Self {
        Self {
            members,
            leader,
            active,
        }
    }
}

impl FromStr for Exclusion {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (fault, target) = match text.trim().split_once(':') {
            Some((fault, target)) => (Some(fault.trim().to_owned()), target.trim()),
            None => (None, text.trim()),
        };
        let target = match target {
            "all" => ExcludedTarget::All,
            "majority" => ExcludedTarget::Majority,
            "leader" => ExcludedTarget::Leader,
            other => ExcludedTarget::Node(parse_node_name(other).ok_or_else(|| {
                format!(
                    "cannot exclude {other:?}; expected all, majority, leader or a node, as in \"kill:all\" or \"n1\""
                )
            })?),
        };
        Ok(Self { fault, target })
    }
}

/// Parses the name of a node, such as `n2`.
pub(crate) fn parse_node_name(text: &str) -> Option<NodeId> {
    let number = text.strip_prefix('n')?.parse().ok()?;
    (number > 0).then_some(NodeId(number))
}

impl fmt::Display for Exclusion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(fault) = &self.fault {
            write!(f, "{fault}:")?;
        }
        match self.target {
            ExcludedTarget::All => f.write_str("all"),
            ExcludedTarget::Majority => f.write_str("majority"),
            ExcludedTarget::Leader => f.write_str("leader"),
            ExcludedTarget::Node(node) => node.fmt(f),
        }
    }
}

impl Exclusion {
    /// Returns the kind, group or name of the faults that it applies to; `None` if it applies to all.
    pub fn fault(&self) -> Option<&str> {
        self.fault.as_deref()
    }

    /// Returns the node that it protects, if it names one.
    pub fn node(&self) -> Option<NodeId> {
        match self.target {
            ExcludedTarget::Node(node) => Some(node),
            _ => None,
        }
    }

    /// Returns true if it protects the leader.
    pub fn is_leader(&self) -> bool {
        self.target == ExcludedTarget::Leader
    }

    /// Returns true if it applies to `fault`.
    pub fn applies_to(&self, fault: &Fault) -> bool {
        self.fault.as_deref().is_none_or(|word| is_called(fault, word))
    }

    /// Returns true if `fault` must not start on `nodes`. The nodes of its other active faults count toward a majority.
    pub fn forbids(&self, fault: &Fault, nodes: &[NodeId], context: FaultContext<'_>) -> bool {
        let protected = self.node().or(context.leader.filter(|_| self.is_leader()));
        let active = context.active.iter().filter(|(other, _)| self.limits_target_of(other));
        let mut hit: BTreeSet<&NodeId> = active.flat_map(|(_, nodes)| *nodes).chain(nodes).collect();
        hit.retain(|node| context.members.contains(node));

        let is_too_wide = hit.len() > self.nodes_max(context.members.len() as u16).into();
        self.limits_target_of(fault) && (is_too_wide || protected.is_some_and(|node| nodes.contains(&node)))
    }

    /// Like [`Exclusion::forbids`], but the nodes of all active faults count together if it applies to any of them.
    pub(crate) fn forbids_together(&self, fault: &Fault, nodes: &[NodeId], context: FaultContext<'_>) -> bool {
        let faults = || context.active.iter().copied().chain([(fault, nodes)]);
        let hit: BTreeSet<&NodeId> = faults().flat_map(|(_, nodes)| nodes).collect();
        let is_too_wide = hit.len() > self.nodes_max(context.members.len() as u16).into();

        // Any node may be the leader while none is known.
        let may_hit_leader = self.is_leader() && context.leader.is_none() && self.applies_to(fault);
        may_hit_leader
            || self.forbids(fault, nodes, context)
            || is_too_wide && faults().any(|(one, _)| self.applies_to(one))
    }

    /// A ring has no target, and a single link is neither end.
    fn limits_target_of(&self, fault: &Fault) -> bool {
        self.applies_to(fault) && !matches!(fault, Fault::Ring { .. } | Fault::DirectedLink { .. })
    }

    /// Returns the largest number of nodes that its faults may hit at the same time.
    fn nodes_max(&self, nodes: u16) -> u16 {
        match self.target {
            ExcludedTarget::All | ExcludedTarget::Leader => nodes.saturating_sub(1),
            ExcludedTarget::Majority => nodes / 2,
            ExcludedTarget::Node(_) => u16::MAX,
        }
    }

    /// Returns a target that respects the exclusion, in a cluster of `nodes`; `None` if there is none.
    pub fn instead_of(&self, select: &Select, nodes: u16) -> Option<Select> {
        let otherwise = match select {
            Select::Leader { otherwise } | Select::Restarted { otherwise } => *otherwise,
            Select::Majority { first } => *first,
            Select::Nodes { nodes } => nodes.first().copied().unwrap_or(NodeId(1)),
            Select::All => NodeId(1),
            Select::Follower { .. } | Select::Spare => return Some(select.clone()),
        };
        let place = 1 + otherwise.0 % nodes.saturating_sub(1).max(1);
        let choices = match self.target {
            ExcludedTarget::Leader => vec![Select::Follower { place, otherwise }],
            _ => vec![
                select.clone(),
                Select::Majority { first: otherwise },
                Select::Leader { otherwise },
            ],
        };
        let mut choices = choices.into_iter();
        choices.find(|choice| node_count(choice, nodes) <= self.nodes_max(nodes))
    }
}

/// Aims the steps of a drawn schedule away from the excluded targets, and removes those that have no other. Excluded
/// nodes are left to [`Target::may_hit`](crate::Target::may_hit), since the leader may be any node.
pub fn exclude(schedule: &mut Schedule, exclusions: &[Exclusion], nodes: u16) {
    let kinds: Vec<FaultKind> = schedule.steps.iter().map(|step| step.fault.kind()).collect();
    for exclusion in exclusions {
        let mut kept: Vec<Step> = Vec::new();
        // The ends and the widths of the steps that the exclusion applies to.
        let mut active: Vec<(u64, u16)> = Vec::new();
        for mut step in std::mem::take(&mut schedule.steps) {
            if exclusion.limits_target_of(&step.fault) {
                let Some(select) = exclusion.instead_of(step.fault.select(), nodes) else {
                    continue;
                };
                // A slow clock is modeled on all other nodes, which include the excluded ones.
                if let Fault::Clock {
                    effect: ClockEffect::Drift { ppm },
                    ..
                } = &mut step.fault
                {
                    *ppm = ppm.saturating_abs();
                }
                active.retain(|(end_ms, _)| *end_ms > step.at_ms);
                let together = active.iter().map(|(_, width)| width).sum::<u16>() + node_count(&select, nodes);
                // Damage must stay on the faulty minority, which may include the leader.
                let is_fixed = step.fault.kind().declaration().needs == Needs::FaultyMinority;
                if together > exclusion.nodes_max(nodes) || is_fixed && exclusion.is_leader() {
                    continue;
                }
                active.push((step.at_ms + step.duration_ms, node_count(&select, nodes)));
                step.fault = with_target(step.fault, select);
            }
            kept.push(step);
        }
        schedule.steps = kept;
    }
    for kind in kinds {
        if !schedule.not_tried.contains(&kind) && schedule.steps.iter().all(|step| step.fault.kind() != kind) {
            schedule.not_tried.push(kind);
        }
    }
}

/// Returns the number of nodes that a target stands for.
fn node_count(select: &Select, nodes: u16) -> u16 {
    match select {
        Select::All => nodes,
        Select::Majority { .. } => nodes / 2 + 1,
        Select::Nodes { nodes } => u16::try_from(nodes.len()).unwrap_or(u16::MAX).max(1),
        Select::Spare => 0,
        Select::Leader { .. } | Select::Follower { .. } | Select::Restarted { .. } => 1,
    }
}
