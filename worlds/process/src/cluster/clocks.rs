//! Clock faults. The node's host changes the clocks of all of its processes.

use std::collections::BTreeMap;
use std::io;
use std::sync::Mutex;

use tribunal_history::{ClockEffect, NodeId};
use tribunal_nemesis::{Effect, FaultError};

use super::slow::SlowFaults;
use super::supervisor::Supervisor;
use super::{fault_error, lock};
use crate::host::ClockChange;

/// The nodes whose clocks are skewed.
#[derive(Debug, Default)]
pub(super) struct ClockFaults(Mutex<BTreeMap<NodeId, ClockEffect>>);

impl ClockFaults {
    pub(super) async fn start(
        &self,
        supervisor: &Supervisor,
        slow: &SlowFaults,
        effect: ClockEffect,
        nodes: &[NodeId],
    ) -> Result<(), FaultError> {
        for &node in nodes {
            // The clocks are patched only while no thread is reading them, which the stops of a slowed node may prevent.
            if slow.affects(node) || lock(&self.0).contains_key(&node) {
                return Err(FaultError(format!("another fault slows {node} or skews its clocks")));
            }
            // A node that writes evidence compares its clocks while it starts.
            let needs_ready = supervisor.layout.config.system.writes_evidence();
            if needs_ready {
                supervisor.wait_until_serving(node).await;
            }
            let program = {
                let mut table = supervisor.reap();
                match table.node(node).process() {
                    process if needs_ready && process.is_none_or(|process| !process.is_ready) => {
                        return Err(FaultError(format!("{node} is not serving")));
                    }
                    Some(process) if process.is_running() => process.program.clone(),
                    _ => continue,
                }
            };
            // Recorded before it starts, so that it is undone even if only a part of it succeeded.
            lock(&self.0).insert(node, effect);
            if let Err(error) = program.clocks(ClockChange::Skew(effect)).await {
                self.stop(supervisor, nodes).await?;
                return Err(FaultError(format!("cannot set the clock of {node}: {error}")));
            }
        }
        Ok(())
    }

    /// Returns whether every affected node has clocks of its own.
    pub(super) async fn effect(&self, supervisor: &Supervisor, nodes: &[NodeId]) -> Effect {
        let mut pids = Vec::new();
        for &node in nodes {
            if !lock(&self.0).contains_key(&node) {
                continue;
            }
            match change_clocks(supervisor, node, ClockChange::Nothing).await {
                Ok(skewed) if skewed.is_empty() => return Effect::NotYet(format!("{node} has the system's clocks")),
                Ok(skewed) => pids.extend(skewed.iter().map(u32::to_string)),
                Err(error) => return Effect::NotYet(format!("{node}: {error}")),
            }
        }
        match pids.len() {
            0 => Effect::NotYet("no clock was set".to_owned()),
            1..=3 => Effect::Proved(format!("skewed clocks in process {}", pids.join(" and "))),
            count => Effect::Proved(format!("skewed clocks in {count} processes")),
        }
    }

    /// Restores the clocks of these nodes. A monotonic clock must never go back, so a node whose monotonic clock is
    /// ahead is restarted.
    pub(super) async fn stop(&self, supervisor: &Supervisor, nodes: &[NodeId]) -> Result<(), FaultError> {
        let mut result = Ok(());
        for &node in nodes {
            let Some(effect) = lock(&self.0).get(&node).copied() else {
                continue;
            };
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

/// Returns the pids of the node's processes that have skewed clocks after the change.
async fn change_clocks(supervisor: &Supervisor, node: NodeId, change: ClockChange) -> io::Result<Vec<u32>> {
    match supervisor.program(node) {
        Some(program) => program.clocks(change).await,
        None => Ok(Vec::new()),
    }
}
