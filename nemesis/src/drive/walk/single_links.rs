//! The moves in which links fail one direction at a time.

use tribunal_env::Env;
use tribunal_history::{Fault, FaultKind, LinkEffect, NodeId, Select};

use super::Walker;
use crate::handle::FaultHandle;
use crate::links::{CUT, Pair};
use crate::target::Target;
use crate::walk::Load;
use crate::walk::plan::{Fate, WalkPlan};

/// The time for which requests still arrive while their replies are held. That is usually a heartbeat or two.
const REPLIES_FIRST: f64 = 0.3;

impl<E: Env, T: Target> Walker<'_, '_, '_, E, T> {
    /// Holds all that the members send to the nodes that are about to be cut off, each link on its own.
    pub(super) async fn hold_replies(&mut self, cut_off: &[NodeId]) {
        let senders = self.members.iter().filter(|node| !cut_off.contains(node));
        let links = Vec::from_iter(senders.flat_map(|from| cut_off.iter().map(|to| (*from, *to))));
        for link in links {
            let Some(hold) = self.start_on_link(link, LinkEffect::Hold).await else {
                let started = std::mem::take(&mut self.replies);
                return self.stop_all(started).await;
            };
            self.replies.push(hold);
        }
        self.wait(self.scaled(REPLIES_FIRST), |_| false).await;
    }

    /// Lets the held replies arrive. The new leader's link stays held, since its messages would depose the old one.
    pub(super) async fn release_replies(&mut self) {
        if self.replies.is_empty() {
            return;
        }
        self.find_leader().await;
        let leader = self.leader;
        let released = self
            .replies
            .extract_if(.., |hold| Some(hold.nodes()[0]) != leader)
            .collect();
        self.stop_all(released).await;
    }

    /// Starts short, overlapping faults on the links of `node`, for so many failover times.
    pub(super) async fn flicker(&mut self, plan: &mut WalkPlan, node: NodeId, failovers: f64) {
        let is_allowed = |kind| self.allowed_fault(kind, &[node], &[&self.cut]).is_some();
        if !is_allowed(FaultKind::LinkHold) || !is_allowed(FaultKind::Isolate) {
            return;
        }

        // Only a write that is in flight when its link fails gets retried.
        self.set_load(Load::Rush(node));
        let until = self.now() + self.scaled(failovers);
        let mut next_start = self.now();
        let mut active = Vec::<(_, FaultHandle, _)>::new();
        while self.now() < until && !self.is_stopped() {
            let now = self.now();
            for (_, ended, fate) in Vec::from_iter(active.extract_if(.., |(end, ..)| *end <= now)) {
                if fate == Fate::Reset {
                    let link = (ended.nodes()[0], ended.nodes()[1]);
                    let refusal = self.start_on_link(link, LinkEffect::Refuse).await;
                    active.extend(refusal.map(|inner| (now, inner, Fate::Dropped)));
                }
                self.stop(Some(ended)).await;
            }

            if now >= next_start {
                let flick = plan.next_flick(node);
                next_start = now + self.scaled(flick.gap);
                if active
                    .iter()
                    .all(|(_, other, _)| other.nodes() != [flick.link.0, flick.link.1])
                {
                    let effect = if flick.fate == Fate::Dropped {
                        CUT
                    } else {
                        LinkEffect::Hold
                    };
                    let started = self.start_on_link(flick.link, effect).await;
                    active.extend(started.map(|inner| (now + self.scaled(flick.length), inner, flick.fate)));
                }
            }
            self.wait(self.scaled(0.02), |_| false).await;
        }
        self.stop_all(active.into_iter().map(|(_, inner, _)| inner).collect())
            .await;
    }

    pub(super) async fn start_on_link(&mut self, (from, to): Pair, effect: LinkEffect) -> Option<FaultHandle> {
        // The history names both ends, so neither may be excluded.
        for node in [from, to] {
            self.allowed_fault(FaultKind::LinkHold, &[node], &[])?;
            if effect == LinkEffect::Refuse {
                self.allowed_fault(FaultKind::LinkRefuse, &[node], &[])?;
            }
        }

        let select = |node| Select::Nodes { nodes: vec![node] };
        let fault = Fault::DirectedLink {
            from: select(from),
            to: select(to),
            effect,
        };
        self.start(fault, vec![from, to]).await
    }
}
