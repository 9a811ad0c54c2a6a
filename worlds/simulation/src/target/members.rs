//! Membership changes as faults, and the replacement of lost members.
//!
//! A node that lost acknowledged data must not return as the same member, so its member is replaced. While a member is
//! lost, because its disk lied or its directory was damaged, there are no other membership changes. The operator does the
//! work ([`tribunal_world::operator`]).

use tribunal_history::{DiskEffect, Fault, NodeId};
use tribunal_nemesis::Effect;
use tribunal_simulation::Crash;

use super::{ActiveFault, SimTarget};
use tribunal_world::operator::Change;

impl SimTarget {
    /// Starts a membership change.
    pub(super) fn start_member_change(&mut self, change: Change, nodes: &[NodeId]) {
        let Some(node) = nodes.first() else { return };
        if self.has_lost_member() {
            self.set_last_effect(Effect::NotYet(
                "a member that lost its data must be replaced first".to_owned(),
            ));
            return;
        }
        let order = self.operator.order(change, *node);
        if let Some(active) = self.in_force.last_mut() {
            active.answer = Some(order.answer.clone());
            active.order = Some(order);
        }
    }

    /// Returns whether a member is lost, or may be soon, and still has to be replaced. There are no other membership
    /// changes during that time: the store adds no member while a voter is gone permanently, so two changes would wait for
    /// each other.
    fn has_lost_member(&self) -> bool {
        let loses = |active: &ActiveFault| may_lose_durable_data(&active.fault);
        let members = self.membership.members();
        self.in_force.iter().any(loses) || members.keys().any(|node| self.lifecycles.has_lost_data(*node))
    }

    /// Returns whether these nodes may lose durable data: one fault at a time, while no membership is changing, and
    /// fewer than half of the voters.
    pub(super) fn can_tolerate_data_loss(&self, nodes: &[NodeId]) -> bool {
        let members = self.membership.members();
        let is_settled = self.membership.settled().len() == members.len() && self.operator.is_idle();
        is_settled && !self.has_lost_member() && nodes.len() * 2 < members.len()
    }

    /// Cuts the power of lost nodes and has their members replaced, since their durable data is gone. A node whose
    /// directory was damaged and that has still not started from it is lost as well.
    pub(super) fn replace_lost_members(&mut self, nodes: &[NodeId]) {
        for &node in nodes {
            self.lifecycles.give_up_damaged(node);
            if self.lifecycles.has_lost_data(node) {
                let (why, count) = if self.lifecycles.has_faked_sync(node) {
                    ("its power was cut after its disk had skipped syncs", "liars-replaced")
                } else {
                    (
                        "its power was cut, and its data directory was damaged",
                        "damaged-members-replaced",
                    )
                };
                self.lifecycles.crash(node, Crash::MACHINE, why);
                self.lifecycles.count_rare_event(count);
                drop(self.operator.order(Change::ReplaceLost, node));
            }
        }
    }
}

/// Returns whether a node may lose acknowledged data under a fault.
pub(super) fn may_lose_durable_data(fault: &Fault) -> bool {
    matches!(
        fault,
        Fault::Folder { .. }
            | Fault::Disk {
                effect: DiskEffect::LyingSync { .. },
                ..
            }
    )
}
