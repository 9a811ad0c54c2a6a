//! Clock faults. The node's host changes the clocks of all of its processes.

use tribunal_history::{ClockEffect, NodeId};
use tribunal_nemesis::{Effect, FaultError};

use super::shared::Shared;
use crate::host::ClockChange;

impl Shared {
    pub(super) async fn begin_clock_fault(&self, effect: ClockEffect, nodes: &[NodeId]) -> Result<(), FaultError> {
        for &node in nodes {
            // A slowed node is stopped too often for its threads to get out of the way.
            if self.is_slowed(node) || self.lock().skewed.contains_key(&node) {
                return Err(FaultError(format!("another fault slows {node} or skews its clocks")));
            }
            // A node that writes evidence compares its clocks while it starts.
            let needs_ready = self.config.system.writes_evidence();
            if needs_ready {
                self.wait_until_serving(node).await;
            }
            let program = {
                let mut state = self.lock();
                self.reap(&mut state);
                let up = state.node(node).up();
                if needs_ready && up.is_none_or(|up| !up.ready) {
                    return Err(FaultError(format!("{node} is not serving")));
                }
                let Some(up) = up.filter(|up| !up.paused && !up.killed) else {
                    continue;
                };
                let program = up.child.clone();
                // Recorded before it starts, so that it is undone even if only a part of it succeeded.
                state.skewed.insert(node, effect);
                program
            };
            if let Err(error) = program.clocks(ClockChange::Skew(effect)).await {
                self.end_clock_faults(nodes).await?;
                return Err(FaultError(format!("cannot set the clock of {node}: {error}")));
            }
        }
        Ok(())
    }

    /// Returns whether every affected node has clocks of its own.
    pub(super) async fn clock_effect(&self, nodes: &[NodeId]) -> Effect {
        let mut pids = Vec::new();
        for &node in nodes {
            if !self.lock().skewed.contains_key(&node) {
                continue;
            }
            match self.change_clocks(node, ClockChange::Nothing).await {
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
    pub(super) async fn end_clock_faults(&self, nodes: &[NodeId]) -> Result<(), FaultError> {
        let mut result = Ok(());
        for &node in nodes {
            let Some(effect) = self.lock().skewed.get(&node).copied() else {
                continue;
            };
            let change = match effect {
                ClockEffect::Jump { .. } | ClockEffect::Drift { ppm: 1.. } => ClockChange::Nothing,
                _ => ClockChange::Restore,
            };
            // If this fails, the restart restores the clocks.
            if !self.change_clocks(node, change).await.is_ok_and(|left| left.is_empty()) {
                let restarted = self.renew_one(node).await;
                result = result.and(restarted.map(drop).map_err(|error| FaultError(error.to_string())));
            }
            self.lock().skewed.remove(&node);
        }
        result
    }

    /// Returns the pids of the node's processes that have skewed clocks after the change.
    async fn change_clocks(&self, node: NodeId, change: ClockChange) -> Result<Vec<u32>, String> {
        match self.running(node) {
            Some(program) => program.clocks(change).await,
            None => Ok(Vec::new()),
        }
    }
}
