//! Clock faults. The node's host changes the clocks of all of its processes.
//!
//! No monotonic clock is ever slowed down. The kernel compares absolute deadlines with the true time, so a sleep would
//! end early on the node's own clock, and a store that waits out a lease would be blamed. A node with a slow clock is
//! modeled by speeding up the clocks of the other nodes.

use std::collections::BTreeMap;
use std::io;
use std::sync::Mutex;

use tribunal_history::{ClockEffect, FaultKind, NodeId};
use tribunal_nemesis::{Effect, FaultError};

use super::slow_process::SlowFaults;
use crate::hosts::host::ClockChange;
use crate::lifecycle::supervisor::Supervisor;
use crate::support::{fault_error, lock};

/// The nodes whose clocks are skewed, each with the effect and with the targets of the fault that caused it.
#[derive(Debug, Default)]
pub(super) struct ClockFaults(Mutex<BTreeMap<NodeId, (ClockEffect, Vec<NodeId>)>>);

impl ClockFaults {
    /// Returns the nodes whose clocks are skewed by faults on `targets`.
    fn nodes_skewed_for(&self, targets: &[NodeId]) -> Vec<(NodeId, ClockEffect)> {
        let skewed = lock(&self.0);
        let caused = skewed
            .iter()
            .filter(|(_, (_, cause))| cause.iter().all(|node| targets.contains(node)));
        caused.map(|(node, (effect, _))| (*node, *effect)).collect()
    }

    pub(super) async fn start(
        &self,
        supervisor: &Supervisor,
        slow: &SlowFaults,
        effect: ClockEffect,
        nodes: &[NodeId],
    ) -> Result<(), FaultError> {
        let (effect, skewed) = match effect {
            ClockEffect::Drift { ppm: ppm @ ..0 } => {
                let members = supervisor.layout.members();
                let is_other = |node: &NodeId| {
                    let allows =
                        |name: &str| [FaultKind::ClockDrift.name(), FaultKind::ClockDrift.group()].contains(&name);
                    !nodes.contains(node) && supervisor.layout.roles.allows(*node, allows)
                };
                let others: Vec<NodeId> = members.into_iter().filter(is_other).collect();
                // Without peers, a node can only differ from its clients.
                let skewed = if others.is_empty() { nodes.to_vec() } else { others };
                (
                    ClockEffect::Drift {
                        ppm: inverse_drift(ppm),
                    },
                    skewed,
                )
            }
            _ => (effect, nodes.to_vec()),
        };
        for node in skewed {
            // The clocks are patched only while no thread is reading them, which the stops of a slowed node may prevent.
            if slow.affects(node) || lock(&self.0).contains_key(&node) {
                return Err(FaultError(format!("another fault slows {node} or skews its clocks")));
            }
            // The bundled store is ready within moments, and is then sure to be the program that gets patched.
            let needs_ready = supervisor.layout.config.system.writes_evidence();
            if needs_ready {
                supervisor.wait_until_serving(node).await;
            }
            let program = {
                let mut table = supervisor.lock_and_reap();
                match table.node(node).process() {
                    process if needs_ready && process.is_none_or(|process| !process.is_ready) => {
                        return Err(FaultError(format!("{node} is not serving")));
                    }
                    Some(process) if process.is_running() => process.program.clone(),
                    _ => continue,
                }
            };
            // Recorded before it starts, so that it is undone even if only a part of it succeeded.
            lock(&self.0).insert(node, (effect, nodes.to_vec()));
            if let Err(error) = program.clocks(ClockChange::Skew(effect)).await {
                self.stop(supervisor, nodes).await?;
                return Err(FaultError(format!("cannot set the clock of {node}: {error}")));
            }
        }
        Ok(())
    }

    /// Returns whether every affected node has clocks of its own.
    pub(super) async fn observed_effect(&self, supervisor: &Supervisor, nodes: &[NodeId]) -> Effect {
        let mut pids = Vec::new();
        let mut others = Vec::new();
        for (node, _) in self.nodes_skewed_for(nodes) {
            others.extend((!nodes.contains(&node)).then(|| node.to_string()));
            match change_clocks(supervisor, node, ClockChange::Nothing).await {
                Ok(skewed) if skewed.is_empty() => return Effect::NotYet(format!("{node} has the system's clocks")),
                Ok(skewed) => pids.extend(skewed.iter().map(u32::to_string)),
                Err(error) => return Effect::NotYet(format!("{node}: {error}")),
            }
        }
        let proof = match others.is_empty() {
            true => "skewed clocks in".to_owned(),
            false => format!("the clocks of {} run faster: skewed clocks in", others.join(" and ")),
        };
        match pids.len() {
            0 => Effect::NotYet("no clock was set".to_owned()),
            1..=3 => Effect::Proved(format!("{proof} process {}", pids.join(" and "))),
            count => Effect::Proved(format!("{proof} {count} processes")),
        }
    }

    /// Restores the clocks that faults on these nodes have skewed. A monotonic clock must never go back, so a node whose monotonic clock is
    /// ahead is restarted.
    pub(super) async fn stop(&self, supervisor: &Supervisor, nodes: &[NodeId]) -> Result<(), FaultError> {
        let mut result = Ok(());
        for (node, effect) in self.nodes_skewed_for(nodes) {
            let change = match effect {
                ClockEffect::Jump { .. } | ClockEffect::Drift { ppm: 1.. } => ClockChange::Nothing,
                _ => ClockChange::Restore,
            };
            // If this fails, the restart restores the clocks.
            if !change_clocks(supervisor, node, change)
                .await
                .is_ok_and(|left| left.is_empty())
            {
                let restarted = supervisor.restart_gracefully(node).await;
                result = result.and(restarted.map(drop).map_err(fault_error));
            }
            lock(&self.0).remove(&node);
        }
        result
    }
}

/// Returns the drift of the other clocks as seen from a clock with this negative drift, both in parts per million.
fn inverse_drift(ppm: i32) -> i32 {
    const MILLION: i64 = 1_000_000;
    let rate = (MILLION + i64::from(ppm)).max(1);
    i32::try_from(MILLION * MILLION / rate - MILLION).unwrap_or(i32::MAX)
}

/// Returns the pids of the node's processes that have skewed clocks after the change.
async fn change_clocks(supervisor: &Supervisor, node: NodeId, change: ClockChange) -> io::Result<Vec<u32>> {
    match supervisor.program(node) {
        Some(program) => program.clocks(change).await,
        None => Ok(Vec::new()),
    }
}
