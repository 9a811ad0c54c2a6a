//! Partitions, kills and pauses.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use itertools::Itertools as _;
use tribunal_history::{Fault, FaultKind, NodeId, Schedule, Select};
use tribunal_nemesis::links::{Pair, pairs};
use tribunal_nemesis::{Effect, FaultError, Permit, Plan, Target};

use crate::nodes::Nodes;

/// The nemesis' handle on a cluster.
pub struct Faults {
    pub(crate) nodes: Arc<Nodes>,
    /// The links of each active partition.
    pub(crate) partitions: Vec<BTreeSet<Pair>>,
}

impl Faults {
    /// Returns the kinds of faults that a cluster supports.
    pub fn kinds() -> BTreeSet<FaultKind> {
        use FaultKind::{Isolate, Kill, Pause, Ring, Split};
        [Kill, Pause, Isolate, Split, Ring].into()
    }

    fn apply_partitions(&self) {
        self.nodes
            .network
            .partition(self.partitions.iter().flatten().copied().collect());
    }
}

impl Target for Faults {
    fn nodes(&self) -> Vec<NodeId> {
        self.nodes.node_ids().iter().copied().sorted().collect()
    }

    fn abilities(&self) -> BTreeSet<FaultKind> {
        Self::kinds()
    }

    /// Maelstrom's protocol has no way to find a leader.
    async fn leader(&mut self) -> Option<NodeId> {
        None
    }

    async fn start(&mut self, fault: &Fault, nodes: &[NodeId], _: Permit) -> Result<(), FaultError> {
        match fault {
            Fault::Kill { .. } => self.nodes.kill(nodes),
            Fault::Pause { .. } => self.nodes.set_paused(nodes, true),
            _ if Self::kinds().contains(&fault.kind()) => {
                self.partitions.push(pairs(fault, nodes, &self.nodes()));
                self.apply_partitions();
            }
            _ => return Err(FaultError(format!("Maelstrom's nodes do not support {}", fault.kind()))),
        }
        Ok(())
    }

    async fn effect(&mut self, fault: &Fault, nodes: &[NodeId]) -> Effect {
        let (is_proved, state) = match fault {
            Fault::Kill { .. } => (nodes.iter().all(|node| self.nodes.has_exited(*node)), "exited"),
            Fault::Pause { .. } => (nodes.iter().all(|node| self.nodes.is_stopped(*node)), "stopped"),
            // No message can bypass this network, and correct nodes need not send any.
            _ => {
                return match pairs(fault, nodes, &self.nodes()).len() {
                    0 => Effect::NotYet("there is no link to block".to_owned()),
                    links => Effect::Proved(format!("the network blocks {links} directed links")),
                };
            }
        };
        match is_proved {
            true => Effect::Proved(format!("every process has {state}")),
            false => Effect::NotYet(format!("a process has not {state}")),
        }
    }

    async fn stop(&mut self, fault: &Fault, nodes: &[NodeId]) -> Result<(), FaultError> {
        match fault {
            Fault::Kill { .. } => return self.nodes.restart(nodes).map_err(|error| FaultError(error.to_string())),
            Fault::Pause { .. } => self.nodes.set_paused(nodes, false),
            _ => {
                let links = pairs(fault, nodes, &self.nodes());
                if let Some(index) = self.partitions.iter().position(|active| *active == links) {
                    self.partitions.remove(index);
                }
                self.apply_partitions();
            }
        }
        Ok(())
    }

    async fn heal(&mut self) -> Result<(), FaultError> {
        self.partitions.clear();
        self.apply_partitions();
        self.nodes.set_paused(self.nodes.node_ids(), false);
        let restarted = self.nodes.restart(self.nodes.node_ids());
        restarted.map_err(|error| FaultError(error.to_string()))
    }
}

/// The time of a run that the nemesis leaves free of faults.
const QUIET: Duration = Duration::from_secs(2);

/// Draws the faults of a run, one at a time. `interval` is Maelstrom's: about the time for which a fault lasts, and
/// the time until the next one. It is shortened until a fault of each requested group fits into `time_limit`.
pub fn schedule(
    seed: u64,
    nodes: &[NodeId],
    kinds: &BTreeSet<FaultKind>,
    time_limit: Duration,
    interval: Duration,
) -> Schedule {
    let count = u16::try_from(nodes.len()).unwrap_or(u16::MAX);
    let mut plan = Plan::new(seed, count, kinds.clone(), time_limit);
    plan.kinds = plan.applicable();
    let turns = match plan.kinds.iter().map(|kind| kind.group()).all_equal() {
        true => 1,
        false => plan.kinds.iter().map(|_| 1).sum(),
    };
    plan.interval = Some(interval.saturating_mul(2).min(time_limit.saturating_sub(QUIET) / turns));
    let mut schedule = tribunal_nemesis::draw(&plan, &[]);
    // The nemesis numbers nodes from n1.
    let rename = |node: &mut NodeId| *node = nodes[usize::from(node.0) - 1];
    for step in &mut schedule.steps {
        if let Fault::Kill { select }
        | Fault::Pause { select }
        | Fault::Isolate { select, .. }
        | Fault::Split { select } = &mut step.fault
        {
            match select {
                Select::Nodes { nodes } => nodes.iter_mut().for_each(rename),
                Select::Leader { otherwise: node } | Select::Majority { first: node } => rename(node),
                _ => {}
            }
        }
    }
    schedule
}

#[cfg(test)]
mod tests {
    use tribunal_nemesis::{View, targets};

    use super::*;

    #[test]
    fn short_run_injects_every_fault_kind_on_existing_nodes() {
        let nodes = [0, 7, 8, 20, 21].map(NodeId);
        let view = View {
            members: nodes.into(),
            ..View::default()
        };
        for seed in 0..200 {
            let ten = Duration::from_secs(10);
            let drawn = schedule(seed, &nodes, &Faults::kinds(), ten, ten);
            assert_eq!(drawn.not_tried, [], "seed {seed}");
            for step in &drawn.steps {
                assert!(targets(&step.fault, &view).is_ok(), "seed {seed}: {step:?}");
            }
        }
    }
}
