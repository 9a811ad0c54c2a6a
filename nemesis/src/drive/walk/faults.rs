//! The faults that a walk consists of.
//!
//! A move cuts off the next minority before it reconnects the last one, so no message passes between two majorities. A
//! restart lies between those two calls, while no majority is connected. Other faults never share a link in that way, and
//! are proved right after their start, which takes too long here. So these faults are not among the driver's active steps.

use tribunal_env::Env;
use tribunal_history::fault::FaultRole;
use tribunal_history::{
    ClockEffect, Direction, DiskEffect, Fault, FaultKind, FolderEffect, LinkEffect, NemesisAction, NodeId, Select,
};

use super::Walker;
use crate::handle::{FaultHandle, PlacedFault, StartError};
use crate::schedule::millis;
use crate::target::{Effect, Target};
use crate::walk::Order;
use crate::walk::plan::{Move, Until};

/// The ways to cut a node off that stand in for one that is unavailable, the best first.
const CUTS: [FaultKind; 2] = [FaultKind::Isolate, FaultKind::Pause];

pub(super) fn is_one_way(cut: &FaultHandle) -> bool {
    matches!(cut.fault(), Fault::Link { direction, .. } if *direction != Direction::Both)
}

impl<E: Env, T: Target> Walker<'_, '_, '_, E, T> {
    /// Cuts these nodes off in place of the last ones. If the exclusions forbid that, all nodes are connected.
    pub(super) async fn move_to(
        &mut self,
        next: &Move,
        nodes: Vec<NodeId>,
        burst: Option<Order>,
        restart: Option<NodeId>,
    ) {
        // Nothing may resume a node that stays cut off, as the end of an earlier pause would.
        let stays = nodes.iter().any(|node| self.cut_off().contains(node));
        let preferred = (next.cut != FaultKind::Pause || !stays).then_some(next.cut);
        let mut kinds = preferred.into_iter().chain(CUTS);
        let cut = kinds.find_map(|kind| self.allowed_fault(kind, &nodes, &[]));

        let previous_replies = std::mem::take(&mut self.replies);
        if next.is_staggered && matches!(cut, Some(Fault::Link { .. })) {
            self.hold_replies(&nodes).await;
        }

        let previous = self.cut.take();
        let has_survived = std::mem::take(&mut self.has_survived_cut);
        if let Some(mut cut) = cut {
            match &mut cut {
                Fault::Link { direction, .. } if !self.replies.is_empty() => *direction = Direction::Outbound,
                Fault::Link { direction, .. } if next.is_one_way => *direction = Direction::Inbound,
                _ => {}
            }
            self.cut = self.start(cut, nodes).await;
        }
        let previous_pause = self.pause.take();
        if next.pauses
            && self
                .cut
                .as_ref()
                .is_some_and(|cut| cut.fault().kind() != FaultKind::Pause)
            && let Some(pause) = self.allowed_fault(FaultKind::Pause, &self.cut_off(), &[])
        {
            self.pause = self.start(pause, self.cut_off()).await;
        }
        self.set_load(next.load);
        self.link.add_orders(burst);

        if let Some(node) = restart
            && let Some(kill) = self.allowed_fault(FaultKind::Kill, &[node], &[&previous, &self.cut])
        {
            let kill = self.start(kill, vec![node]).await;
            self.stop(kill).await;
            self.order_and_wait(Order::AwaitRestart(node)).await;
        }
        self.stop_cut(previous, has_survived).await;
        self.stop_all(previous_replies).await;
        self.end_impairment().await;
        self.stop(previous_pause).await;
    }

    /// Kills a node of a healthy cluster, or else cuts it off. Returns false if neither is allowed.
    pub(super) async fn disable(&mut self, node: NodeId) -> bool {
        let mut kinds = [FaultKind::Kill].into_iter().chain(CUTS);
        if let Some(fault) = kinds.find_map(|kind| self.allowed_fault(kind, &[node], &[])) {
            self.cut = self.start(fault, vec![node]).await;
        }
        self.cut.is_some()
    }

    pub(super) async fn connect_all(&mut self) {
        self.end_impairment().await;
        let cut = self.cut.take();
        let has_survived = std::mem::take(&mut self.has_survived_cut);
        self.stop_cut(cut, has_survived).await;
        let pause = self.pause.take();
        self.stop(pause).await;
        let replies = std::mem::take(&mut self.replies);
        self.stop_all(replies).await;
        let claimed = self.claimed.take();
        self.stop(claimed).await;
    }

    /// Ends the claimed fault of the last move, and starts that of this one on the leader that it has cut off.
    pub(super) async fn replace_claimed_fault(&mut self, kind: Option<FaultKind>, leader: NodeId, shared: NodeId) {
        let previous = self.claimed.take();
        self.stop(previous).await;

        // A clock only jumps forward. That shortens the promise of a voter, but not the lease of the leader.
        let node = if kind == Some(FaultKind::ClockJump) {
            shared
        } else {
            leader
        };
        if let Some(fault) = kind.and_then(|kind| self.allowed_fault(kind, &[node], &[&self.cut])) {
            self.claimed = self.start(fault, vec![node]).await;
        }
    }

    pub(super) async fn impair_links(&mut self, kind: FaultKind, node: NodeId, until: Until) {
        let mut kinds = [kind, FaultKind::LinkDelay].into_iter();
        if let Some(mut fault) = kinds.find_map(|kind| self.allowed_fault(kind, &[node], &[&self.cut])) {
            // The next move should come before a new leader's first message arrives.
            if let (
                Fault::Link {
                    effect: LinkEffect::Delay { min_ms, max_ms },
                    ..
                },
                Until::Election,
            ) = (&mut fault, until)
            {
                *min_ms = *max_ms;
                *max_ms += *max_ms / 2;
            }
            self.impairment = self.start(fault, vec![node]).await;
        }
    }

    pub(super) async fn end_impairment(&mut self) {
        let impairment = self.impairment.take();
        self.stop(impairment).await;
    }

    pub(super) async fn check_effects(&mut self) {
        for handle in [self.cut.clone(), self.pause.clone()].iter().flatten() {
            self.check_effect(handle).await;
        }
    }

    /// Returns the members that no fault may cut off.
    pub(super) fn protected_nodes(&self) -> Vec<NodeId> {
        let is_protected = |node: &NodeId| {
            CUTS.iter()
                .all(|kind| self.allowed_fault(*kind, &[*node], &[]).is_none())
        };
        self.members.iter().copied().filter(is_protected).collect()
    }

    /// Returns a fault of this kind, if the cluster supports it and allows it `beside` these others.
    pub(super) fn allowed_fault(
        &self,
        kind: FaultKind,
        nodes: &[NodeId],
        beside: &[&Option<FaultHandle>],
    ) -> Option<Fault> {
        let target = &self.driver.nemesis.target;
        let fault = self.fault_of_kind(kind, nodes)?;
        let may_hit = |node: &NodeId| target.may_hit(&fault, *node);
        if nodes.is_empty() || !target.abilities().contains(&kind) || !nodes.iter().all(may_hit) {
            return None;
        }

        // A node that is leaving or joining may have no process.
        let is_changing = |node| self.change.as_ref().is_some_and(|change| change.nodes().contains(node));
        if !["partition", "link"].contains(&kind.group()) && nodes.iter().any(is_changing) {
            return None;
        }

        // A hold and a pause stand in for an isolation, so its exclusions apply to them too.
        let isolation = self.fault_of_kind(FaultKind::Isolate, nodes)?;
        let isolates = |kind| matches!(kind, FaultKind::LinkHold | FaultKind::Pause);
        let mut names = vec![&fault, self.walk_fault()];
        names.extend(isolates(kind).then_some(&isolation));

        let mut others = Vec::new();
        for other in beside.iter().copied().flatten() {
            others.push((other.fault(), other.nodes()));
            others.extend(isolates(other.fault().kind()).then_some((&isolation, other.nodes())));
        }
        let context = crate::FaultContext::new(&self.members, self.leader, &others);
        let mut exclusions = target.exclusions(false).into_iter();
        let is_forbidden = exclusions.any(|one| names.iter().any(|name| one.forbids_together(name, nodes, context)));
        (!is_forbidden).then_some(fault)
    }

    fn fault_of_kind(&self, kind: FaultKind, nodes: &[NodeId]) -> Option<Fault> {
        let select = Select::Nodes { nodes: nodes.to_vec() };
        let direction = Direction::Both;
        let ms = |factor| millis(self.scaled(factor)).min(100);
        let clock = |select, effect| Some(Fault::Clock { select, effect });
        let disk = |select, effect| Some(Fault::Disk { select, effect });
        let effect = match kind {
            FaultKind::MemberGrow => return Some(Fault::MemberGrow { select }),
            FaultKind::MemberShrink => return Some(Fault::MemberShrink { select }),
            FaultKind::MemberReplace => return Some(Fault::MemberReplace { select }),
            FaultKind::TransferLeader => return Some(Fault::TransferLeader { select }),
            FaultKind::Upgrade => return Some(Fault::Upgrade { select }),
            FaultKind::WipedFolder => {
                let effect = FolderEffect::Wiped;
                return Some(Fault::Folder { select, effect });
            }
            // Each of these makes a lease last longer for its holder than for the others.
            FaultKind::ClockDrift => return clock(select, ClockEffect::Drift { ppm: -300_000 }),
            FaultKind::ClockJump => return clock(select, ClockEffect::Jump { by_ms: 60_000 }),
            FaultKind::WallJump => return clock(select, ClockEffect::WallJump { by_ms: -60_000 }),
            FaultKind::SyncError => return disk(select, DiskEffect::SyncError { percent: 100 }),
            FaultKind::WriteError => return disk(select, DiskEffect::WriteError { percent: 100 }),
            FaultKind::DiskFull => return disk(select, DiskEffect::Full),
            FaultKind::Kill => return self.link.rules.may_restart.then_some(Fault::Kill { select }),
            FaultKind::Pause => return Some(Fault::Pause { select }),
            FaultKind::Isolate => return Some(Fault::Isolate { select, direction }),
            FaultKind::LinkHold => LinkEffect::Hold,
            FaultKind::LinkRefuse => LinkEffect::Refuse,
            FaultKind::LinkDelay => LinkEffect::Delay {
                min_ms: 1,
                max_ms: ms(0.06),
            },
            // These two stall single connections, so that messages on others overtake them.
            FaultKind::LinkReorder => LinkEffect::Reorder {
                percent: 30,
                max_ms: ms(0.1),
            },
            FaultKind::LinkLoss => LinkEffect::Loss { percent: 10 },
            _ => return None,
        };
        Some(Fault::Link {
            select,
            direction,
            effect,
        })
    }

    /// Returns `None` if the fault could not start.
    pub(super) async fn start(&mut self, fault: Fault, nodes: Vec<NodeId>) -> Option<FaultHandle> {
        self.start_placed(PlacedFault::new(fault, nodes)).await
    }

    pub(super) async fn start_placed(&mut self, placed: PlacedFault) -> Option<FaultHandle> {
        self.driver.inner_steps += 1;
        let step = FaultRole::WalkMove.step(self.driver.inner_steps);
        match self.driver.nemesis.start(placed.in_step(step)).await {
            Ok(handle) => Some(handle),
            Err(StartError { handle, .. }) => {
                self.undo(&handle).await;
                None
            }
        }
    }

    pub(super) async fn stop_all(&mut self, handles: Vec<FaultHandle>) {
        for handle in handles {
            self.stop(Some(handle)).await;
        }
    }

    pub(super) async fn stop(&mut self, handle: Option<FaultHandle>) {
        let Some(handle) = handle else { return };
        self.check_effect(&handle).await;
        self.undo(&handle).await;
    }

    /// Ends a cut. If the other nodes have served meanwhile, the cluster has shown that it can do without its nodes.
    async fn stop_cut(&mut self, cut: Option<FaultHandle>, has_survived: bool) {
        self.stop(cut.clone()).await;
        if let Some(cut) = cut.filter(|cut| has_survived && cut.is_proved()) {
            self.link.result().dispensable.extend(cut.nodes());
        }
    }

    async fn undo(&mut self, handle: &FaultHandle) {
        if let Err(error) = self.driver.nemesis.undo(handle).await {
            self.error.get_or_insert(error);
        }
    }

    /// Looks for proof once, unless the fault has some. The first cut that is proved also proves the walk.
    pub(super) async fn check_effect(&mut self, handle: &FaultHandle) {
        if handle.is_proved() {
            return;
        }
        let effect = self.driver.nemesis.look_for_proof(handle).await;

        let decides_walk = match handle.fault().kind() {
            _ if matches!(handle.fault(), Fault::DirectedLink { .. }) => false,
            FaultKind::Isolate | FaultKind::LinkHold => {
                !std::mem::replace(&mut self.has_cut_network, true) || self.proof.is_err()
            }
            FaultKind::Pause => !self.has_cut_network && self.proof.is_err(),
            _ => false,
        };
        match effect {
            _ if !decides_walk => {}
            Effect::Proved(proof) => {
                if self.has_cut_network {
                    self.driver.record_step(self.number, NemesisAction::Effective, &proof);
                }
                self.proof = Ok(proof);
            }
            Effect::NotYet(reason) => self.proof = Err(Some(reason)),
        }
    }
}
