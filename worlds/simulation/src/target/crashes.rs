//! Node crashes: at once, after some polls, or at a named point in the code.

use tribunal_history::{Fault, Moment, NodeId, Outage};
use tribunal_nemesis::{Effect, FaultError};
use tribunal_simulation::Crash;
use tribunal_store::points::{self, Point};

use super::{ActiveFault, SimTarget, format_nodes, require_any_reached};

pub(super) fn outage_to_crash(outage: Outage) -> Crash {
    match outage {
        Outage::Process => Crash::PROCESS,
        Outage::Machine => Crash::MACHINE,
        Outage::Reboot => Crash::REBOOT,
    }
}

impl SimTarget {
    pub(super) fn kill(&self, nodes: &[NodeId], crash: Crash) -> Result<(), FaultError> {
        let what = if crash.loses_unsynced {
            "its power was cut"
        } else {
            "its process was killed"
        };
        let mut reached = false;
        for &node in nodes {
            reached |= self.lifecycles.crash(node, crash, what);
        }
        require_any_reached(reached, nodes)
    }

    pub(super) fn crash(&mut self, nodes: &[NodeId], outage: Outage, moment: &Moment) -> Result<(), FaultError> {
        let crash = outage_to_crash(outage);
        let mut reached = false;
        match moment {
            Moment::Now => return self.kill(nodes, crash),
            Moment::Polls { polls } => {
                for &node in nodes {
                    if self.simulator.crash_after_polls(node, *polls, crash) {
                        self.lifecycles.expect_crash(node, "where it waited".to_owned());
                        reached = true;
                    }
                }
            }
            Moment::Point { point, passes } => {
                let known = points::ALL.iter().find(|known| known.name == *point);
                let Some(known) = known else {
                    return Err(FaultError(format!("the store has no crash point {point:?}")));
                };
                // Existing members seldom reach a rare point such as the installation of a snapshot; new members do.
                let newcomers = if known.is_rare {
                    self.membership.spares()
                } else {
                    Vec::new()
                };
                self.armed_newcomers.extend(&newcomers);
                for &node in nodes.iter().chain(&newcomers) {
                    reached |= self.arm_crash(node, *known, *passes, crash);
                }
                if known.is_of_recovery {
                    self.power_cycle(nodes);
                }
            }
        }
        require_any_reached(reached, nodes)
    }

    /// Makes a node crash at `point`, after it has passed it `passes` times. Returns false if there is no such node.
    pub(super) fn arm_crash(&self, node: NodeId, point: Point, passes: u64, crash: Crash) -> bool {
        let is_armed = self.simulator.crash_at(node, point.name, passes, crash);
        if is_armed {
            self.lifecycles.expect_crash(node, format!("at {}", point.name));
        }
        is_armed
    }

    /// Cuts the power and restores it, so that the nodes reach the points of recovery with a disk that needs it.
    fn power_cycle(&self, nodes: &[NodeId]) {
        for &node in nodes {
            self.lifecycles.crash(
                node,
                Crash::MACHINE,
                "its power was cut, and will be cut again during recovery",
            );
        }
        self.restart(nodes);
    }

    /// Proved if all affected nodes are down; for an armed crash one is enough. A node that another fault has brought
    /// down does not count while its own crash at a point is still armed.
    pub(super) fn crash_effect(&self, active: &ActiveFault) -> Effect {
        let is_at_point = matches!(
            active.fault,
            Fault::Crash {
                moment: Moment::Point { .. },
                ..
            }
        );
        let still_waits = |node: NodeId| {
            is_at_point && self.lifecycles.has_armed_crash(node) || active.provocation.tearing == Some(node)
        };
        let is_down = |node: &&NodeId| !self.simulator.is_up(**node) && !still_waits(**node);
        let down: Vec<NodeId> = active.nodes.iter().filter(is_down).copied().collect();
        let is_enough = match &active.fault {
            Fault::Crash {
                moment: Moment::Polls { .. } | Moment::Point { .. },
                ..
            } => !down.is_empty(),
            _ => down == active.nodes,
        };
        if is_enough {
            return Effect::Proved(format!("{} went down", format_nodes(&down)));
        }
        let up: Vec<NodeId> = active
            .nodes
            .iter()
            .filter(|node| !down.contains(node))
            .copied()
            .collect();
        Effect::NotYet(format!("{} did not reach the crash point", format_nodes(&up)))
    }

    pub(super) fn end_crash_fault(&self, nodes: &[NodeId]) {
        for &node in nodes {
            // Another fault may have armed the crash again. That fault then has no effect, and its proof will say so.
            if self.simulator.disarm(node) {
                self.lifecycles.clear_expected_crash(node);
            }
        }
        self.restart(nodes);
    }

    /// Like [`SimTarget::end_crash_fault`], for a crash at a point.
    pub(super) fn end_crash_at_point(&mut self, nodes: &[NodeId]) {
        let newcomers = std::mem::take(&mut self.armed_newcomers);
        let all: Vec<NodeId> = nodes.iter().copied().chain(newcomers).collect();
        self.apply_active_faults();
        self.end_crash_fault(&all);
    }
}
