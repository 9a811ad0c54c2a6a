//! Lets a node go on one step at a time: to its next kind of file operation, or by one burst of held traffic.
//!
//! Neither needs any knowledge of the protocol, and both leave the node waiting while the walk injects a fault.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tribunal_env::Env;
use tribunal_history::{LinkEffect, NodeId};

use super::{POLL_INTERVAL, Walker};
use crate::handle::FaultHandle;
use crate::target::Target;
use crate::walk::WalkLink;

/// The time for which a link is open in one step. The other direction stays held, so no conversation fits into it.
const STEP_TIME: Duration = Duration::from_millis(5);

/// The wait for the next step, in failovers. An activity without one has ended.
const NEXT_STEP_WITHIN: f64 = 0.15;

/// The most bursts that may leave a node before the first one reaches it.
const OUTBOUND_BURSTS_MAX: u32 = 8;

/// What holds the nodes of an interruption.
#[derive(Default)]
pub(super) struct Brakes {
    /// The disks that have a trap, each with the kinds of operation that it lets pass.
    traps: BTreeMap<NodeId, BTreeSet<String>>,
    /// The holds on single links, the oldest first.
    holds: Vec<FaultHandle>,
}

impl<E: Env, T: Target> Walker<'_, '_, '_, E, T> {
    /// Makes the disks of these nodes, and no others, hold their next operation.
    pub(super) fn set_traps(&mut self, nodes: &[NodeId]) {
        let Some(disks) = self.link.disks() else { return };

        // The new traps come first, since the node that is released may cause their operations.
        for node in nodes {
            disks.set_trap(*node, Some(&BTreeSet::new()));
        }
        let traps = nodes.iter().map(|node| (*node, BTreeSet::new())).collect();
        let previous = std::mem::replace(&mut self.brakes.traps, traps);
        for node in previous.keys().filter(|node| !nodes.contains(node)) {
            disks.set_trap(*node, None);
        }
    }

    /// Waits until a trap holds a kind of operation that `is_wanted`, and lets all others pass. Returns its node and its kind.
    pub(super) async fn await_file_operation(
        &mut self,
        within: Duration,
        is_wanted: impl Fn(&str) -> bool,
        has_ended: impl Fn(&WalkLink<'_>) -> bool,
    ) -> Option<(NodeId, String)> {
        let disks = self.link.disks().filter(|_| !self.brakes.traps.is_empty())?;
        let link = self.link;
        let watch = self.watch().every(POLL_INTERVAL);
        let traps = &mut self.brakes.traps;

        let mut found = None;
        let look = || {
            for (node, passed) in &mut *traps {
                let Some(kind) = disks.held(*node) else { continue };
                passed.insert(kind.clone());
                if is_wanted(&kind) {
                    found = Some((*node, kind));
                    return true;
                }
                disks.set_trap(*node, Some(passed));
            }
            has_ended(link)
        };
        let _ = watch.until(within, look).await;
        found
    }

    /// Moves a node that a trap holds at this `kind` of operation through further ones. Returns the one that it waits at, or
    /// else the number of steps that it had left.
    pub(super) async fn step_disk(&mut self, node: NodeId, mut kind: String, steps: u32) -> Result<String, u32> {
        let disks = self.link.disks().ok_or(0_u32)?;
        for (other, _) in self.brakes.traps.extract_if(.., |other, _| *other != node) {
            disks.set_trap(other, None);
        }

        // The kinds that were passed while the activity had not begun may be part of it too.
        self.brakes.traps.insert(node, [kind.clone()].into());
        for step in 0..steps {
            disks.set_trap(node, self.brakes.traps.get(&node));
            let next = self.await_file_operation(self.scaled(NEXT_STEP_WITHIN), |_| true, |_| false);
            kind = next.await.ok_or(step)?.1;
        }
        Ok(kind)
    }

    /// Holds both directions of the links between `node` and the `others`.
    pub(super) async fn hold_links(&mut self, node: NodeId, others: &[NodeId]) {
        let others = others.iter().filter(|other| **other != node);
        for link in others.flat_map(|other| [(*other, node), (node, *other)]) {
            let hold = self.start_on_link(link, LinkEffect::Hold).await;
            self.brakes.holds.extend(hold);
        }
    }

    /// Releases bursts of held traffic in turn: up to the first one for `node`, and then `steps` more. Returns the sender of that one.
    pub(super) async fn step_links(&mut self, node: NodeId, steps: u32, within: Duration) -> Option<NodeId> {
        for _ in 0..OUTBOUND_BURSTS_MAX {
            let (sender, receiver) = self.release_burst(within).await?;
            if receiver != node {
                continue;
            }
            for _ in 0..steps {
                if self.release_burst(self.scaled(NEXT_STEP_WITHIN)).await.is_none() {
                    break;
                }
            }
            return Some(sender);
        }
        None
    }

    /// Waits until a link holds traffic, lets that pass, and holds the link again. Returns its ends.
    async fn release_burst(&mut self, within: Duration) -> Option<(NodeId, NodeId)> {
        let watch = self.watch().every(STEP_TIME);
        let holds = &self.brakes.holds;
        let nemesis = &mut *self.driver.nemesis;
        let look = async || {
            for hold in holds {
                nemesis.look_for_proof(hold).await;
            }
            holds.iter().any(FaultHandle::is_proved).then_some(()).ok_or(())
        };
        let _ = watch.retry(within, look).await;

        let index = self.brakes.holds.iter().position(FaultHandle::is_proved)?;
        let hold = self.brakes.holds.remove(index);
        let link = (hold.nodes()[0], hold.nodes()[1]);
        self.stop(Some(hold)).await;
        self.wait(STEP_TIME, |_| false).await;

        let hold = self.start_on_link(link, LinkEffect::Hold).await;
        self.brakes.holds.extend(hold);
        Some(link)
    }

    /// Lets all nodes go on.
    pub(super) async fn release_brakes(&mut self) {
        self.set_traps(&[]);
        let holds = std::mem::take(&mut self.brakes.holds);
        self.stop_all(holds).await;
    }
}
