//! The nemesis' access to a cluster of processes.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use nix::sys::signal::Signal;
use tribunal_history::{DiskEffect, Fault, FaultKind, NodeId, NodeState};
use tribunal_nemesis::{Effect, FaultError, Target};

use super::admin::ProcessAdmin;
use super::damage::is_damage;
use super::links;
use super::members::{MemberChanges, SETTLE_WITHIN};
use super::node::{Lifecycle, UnexpectedExit};
use super::restarts;
use super::shared::{Shared, State};
use super::status::{NodeStatus, ask};
use crate::error::WorldError;
use crate::network::PRIVATE_FAULTS;
use crate::system::System;
use tribunal_world::operator::{Answer, Change, Operator, Order};

/// A handle to a cluster. Clones refer to the same cluster; none of them keeps it alive.
#[derive(Clone, Debug)]
pub struct ClusterTarget {
    shared: Arc<Shared>,
    operator: Arc<Operator<ProcessAdmin>>,
}

/// A fault that is a request to the store.
#[derive(Debug)]
pub(super) struct PendingRequest {
    fault: Fault,
    nodes: Vec<NodeId>,
    answer: Answer,
    /// The requested change, for a fault that changes members.
    order: Option<Order>,
}

impl ClusterTarget {
    pub(super) fn new(shared: Arc<Shared>, operator: Arc<Operator<ProcessAdmin>>) -> Self {
        Self { shared, operator }
    }

    /// Returns the address at which a node serves clients.
    pub fn endpoint(&self, node: NodeId) -> SocketAddr {
        self.shared.addresses.local(node)
    }

    /// Requests the status of a node, whatever its state; the error is human-readable.
    ///
    /// # Errors
    /// Returns an error if it does not answer within 300 ms.
    pub async fn status(&self, node: NodeId) -> Result<NodeStatus, String> {
        let channel = self.shared.channel(node).ok_or_else(|| format!("there is no {node}"))?;
        ask(channel, self.endpoint(node)).await
    }

    /// Returns the nodes that exited by themselves, in order of time.
    pub fn unexpected_exits(&self) -> Vec<UnexpectedExit> {
        self.shared.unexpected_exits()
    }

    /// Waits until all nodes answer and agree on a leader.
    ///
    /// # Errors
    /// Returns an error if that takes too long.
    pub async fn wait_until_ready(&self, within: Duration) -> Result<(), WorldError> {
        self.shared.wait_until_ready(within, false).await
    }

    async fn kill(&self, nodes: &[NodeId]) -> Result<(), FaultError> {
        let reached = {
            let mut state = self.shared.lock();
            self.shared.reap(&mut state);
            self.shared
                .signal(&mut state, nodes, Signal::SIGKILL, |up| up.killed = true)
                .map_err(failed)?
        };
        reached_some(&reached, nodes)?;
        self.shared.wait_until_reaped(&reached).await.map_err(failed)
    }

    /// Stops nodes of the bundled store so that they record how far their logs go. After a power failure, a log without
    /// its end cannot be told from one whose end was never written.
    async fn stop_cleanly(&self, nodes: &[NodeId]) -> Result<(), FaultError> {
        for &node in nodes {
            if !self.shared.wait_until_serving(node).await {
                return Err(FaultError(format!("{node} does not serve")));
            }
            self.shared.terminate(node).await.map_err(failed)?;
            let mut state = self.shared.lock();
            if !matches!(&state.node(node).lifecycle, Lifecycle::Down { ending, .. } if ending.code() == Some(0)) {
                self.restart(&mut state, nodes, true)?;
                return Err(FaultError(format!("{node} did not stop cleanly")));
            }
        }
        Ok(())
    }

    /// Waits for restarted nodes, unless another fault may keep them from becoming ready: that fault could not end
    /// during the wait.
    async fn wait_unless_disturbed(&self, nodes: &[NodeId]) {
        let is_disturbed = {
            let mut state = self.shared.lock();
            let is_halted = |node: NodeId| state.node(node).up().is_none_or(|up| up.paused);
            self.nodes().into_iter().any(is_halted) || !state.link_faults.is_empty()
        };
        if !is_disturbed {
            self.shared.wait_for_described(nodes).await;
        }
    }

    fn pause(&self, nodes: &[NodeId]) -> Result<(), FaultError> {
        let mut state = self.shared.lock();
        self.shared.reap(&mut state);
        let reached = self
            .shared
            .signal(&mut state, nodes, Signal::SIGSTOP, |up| up.paused = true)
            .map_err(failed)?;
        for node in &reached {
            self.shared.record(&mut state, *node, NodeState::Paused);
        }
        reached_some(&reached, nodes)
    }

    fn resume(&self, state: &mut State, nodes: &[NodeId]) -> Result<(), FaultError> {
        self.shared.reap(state);
        let paused: Vec<NodeId> = nodes
            .iter()
            .copied()
            .filter(|id| state.node(*id).up().is_some_and(|up| up.paused))
            .collect();
        let reached = self
            .shared
            .signal(state, &paused, Signal::SIGCONT, |up| up.paused = false)
            .map_err(failed)?;
        for node in reached {
            self.shared.record(state, node, NodeState::Resumed);
        }
        Ok(())
    }

    /// Starts those of `nodes` that are down, or only those that we ended.
    fn restart(&self, state: &mut State, nodes: &[NodeId], only_killed: bool) -> Result<(), FaultError> {
        self.shared.reap(state);
        let mut result = Ok(());
        for &id in nodes {
            let restart = match state.node(id).lifecycle {
                Lifecycle::Down { by_us, .. } => by_us || !only_killed,
                Lifecycle::Up(_) | Lifecycle::Unborn | Lifecycle::Gone => false,
            };
            // A node whose member was removed is never started with its old data.
            if restart && self.shared.membership.member(id).is_some() {
                result = self.shared.start_node(state, id).map_err(failed).and(result);
            }
        }
        result
    }
}

/// Faults that are requests to the store.
impl ClusterTarget {
    /// Returns true if the fault changes the members through the commands of a system file.
    fn is_commanded_change(&self, fault: &Fault) -> bool {
        self.shared.details.membership.is_some() && fault.kind().group() == "membership"
    }

    fn ask(&self, fault: &Fault, nodes: &[NodeId]) {
        let change = match fault {
            Fault::MemberReplace { .. } => Some(Change::Replace),
            Fault::MemberGrow { .. } => Some(Change::Grow),
            Fault::MemberShrink { .. } => Some(Change::Shrink),
            _ => None,
        };
        let order = change
            .zip(nodes.first())
            .map(|(change, node)| self.operator.order(change, *node));
        let answer = match &order {
            Some(order) => order.answer.clone(),
            None => self.operator.look_after(fault, nodes),
        };
        self.shared.lock().requests.push(PendingRequest {
            fault: fault.clone(),
            nodes: nodes.to_vec(),
            answer,
            order,
        });
    }

    fn answer(&self, fault: &Fault, nodes: &[NodeId]) -> Effect {
        let state = self.shared.lock();
        match state.requests.iter().rfind(|request| request.is(fault, nodes)) {
            Some(request) => request.answer.get(),
            None => Effect::NotYet("it is not in force".to_owned()),
        }
    }

    fn end_of_asking(&self, fault: &Fault, nodes: &[NodeId]) {
        let mut state = self.shared.lock();
        if let Some(index) = state.requests.iter().rposition(|request| request.is(fault, nodes)) {
            state.requests.remove(index).end();
        }
    }
}

impl PendingRequest {
    fn is(&self, fault: &Fault, nodes: &[NodeId]) -> bool {
        self.fault == *fault && self.nodes == nodes
    }

    /// Cancels the requested change, if there is one.
    fn end(&self) {
        if let Some(order) = &self.order {
            order.end();
        }
    }
}

/// Returns whether a fault is an administrator's request to the store.
fn is_admin_request(fault: &Fault) -> bool {
    ["membership", "maintenance"].contains(&fault.kind().group())
}

impl Target for ClusterTarget {
    fn nodes(&self) -> Vec<NodeId> {
        self.shared.membership.members().into_keys().collect()
    }

    fn spares(&self) -> Vec<NodeId> {
        self.shared.membership.spares()
    }

    fn settles_within(&self) -> Duration {
        match self.shared.details.membership {
            Some(_) => SETTLE_WITHIN,
            None => self.operator.settles_within(),
        }
    }

    fn may_hit(&self, fault: &Fault, node: NodeId) -> bool {
        let roles = &self.shared.details.roles;
        roles.allows(node, |name| tribunal_nemesis::is_called(fault, name))
    }

    fn abilities(&self) -> BTreeSet<FaultKind> {
        let links = self.shared.has_links() && self.shared.hosts().len() > 1;
        let mut kinds = self.shared.config.system.kinds();
        kinds.extend(self.shared.dialer.network().iter().flat_map(|_| PRIVATE_FAULTS));
        kinds
            .into_iter()
            .filter(|kind| links || !["partition", "link"].contains(&kind.group()))
            .filter(|kind| self.shared.config.own_disks || kind.group() != "disk" || *kind == FaultKind::BitRot)
            .filter(|kind| self.shared.config.upgrade_to.is_some() || *kind != FaultKind::Upgrade)
            .filter(|kind| self.shared.lacks(*kind).is_none())
            .collect()
    }

    async fn leader(&mut self) -> Option<NodeId> {
        self.shared.leader().await
    }

    fn restarted(&self) -> Option<NodeId> {
        self.shared.lock().restarted
    }

    async fn start(&mut self, fault: &Fault, nodes: &[NodeId]) -> Result<(), FaultError> {
        self.shared
            .harness
            .log(|| tracing::info!(kind = %fault.kind(), ?nodes, "starting a fault"));
        if self.shared.is_commanded(fault) {
            return self.shared.start_commanded(fault, nodes).await;
        }
        match fault {
            Fault::Kill { .. } => self.kill(nodes).await,
            Fault::Pause { .. } => self.pause(nodes),
            Fault::Slow { percent, .. } => {
                restarts::slow(&self.shared, fault, *percent, nodes);
                Ok(())
            }
            Fault::Restart { .. } => self.shared.renew(fault, nodes).await,
            Fault::Upgrade { .. } if self.shared.config.upgrade_to.is_none() => {
                Err(FaultError("there is no other version to run".to_owned()))
            }
            Fault::Upgrade { .. } => {
                self.shared.set_upgraded(nodes, true);
                self.shared.renew(fault, nodes).await
            }
            damage if is_damage(damage) => {
                if damage.kind() == FaultKind::OldFiles {
                    self.shared.copy_files(nodes).await.map_err(failed)?;
                }
                if damage.kind() != FaultKind::BitRot && matches!(self.shared.config.system, System::Builtin(_)) {
                    self.stop_cleanly(nodes).await?;
                } else {
                    self.kill(nodes).await?;
                }
                nodes.iter().for_each(|node| self.shared.damage(*node, damage));
                self.restart(&mut self.shared.lock(), nodes, true)
            }
            of_links if links::is_of_links(of_links) => links::begin(&self.shared, of_links, nodes),
            // A running node reads from its cache.
            Fault::Disk { effect, .. } if fault.kind() == FaultKind::LatentSector => {
                self.kill(nodes).await?;
                let begun = self.shared.begin_disk_fault(fault, *effect, nodes);
                begun.and(self.restart(&mut self.shared.lock(), nodes, true))
            }
            Fault::Disk { effect, .. } => self.shared.begin_disk_fault(fault, *effect, nodes),
            Fault::Clock { effect, .. } => self.shared.begin_clock_fault(*effect, nodes).await,
            Fault::CutClients { direction, .. } => {
                self.shared.client_cuts.cut(nodes, *direction);
                Ok(())
            }
            change if let (true, &[node]) = (self.is_commanded_change(change), nodes) => {
                MemberChanges::start(&self.shared, change.kind(), node);
                Ok(())
            }
            request if is_admin_request(request) => {
                self.ask(request, nodes);
                Ok(())
            }
            other => Err(FaultError(impossible(other))),
        }
    }

    async fn effect(&mut self, fault: &Fault, nodes: &[NodeId]) -> Effect {
        if self.shared.is_commanded(fault) {
            return self.shared.commanded_effect(fault, nodes).await;
        }
        match fault {
            Fault::Kill { .. } => self.shared.kill_effect(nodes).await,
            Fault::Pause { .. } => self.shared.pause_effect(nodes).await,
            Fault::Slow { .. } => self.shared.slow_effect(fault, nodes),
            Fault::Restart { .. } | Fault::Upgrade { .. } => self.shared.renewed_effect(fault, nodes),
            damage if is_damage(damage) => self.shared.damage_effect(nodes),
            of_links if links::is_of_links(of_links) => links::effect(&self.shared, of_links, nodes).await,
            Fault::Disk { .. } => self.shared.disk_effect(fault, nodes),
            Fault::Clock { .. } => self.shared.clock_effect(nodes).await,
            Fault::CutClients { .. } => self.shared.client_cuts.effect(nodes),
            change if self.is_commanded_change(change) => self.shared.member_changes.effect(),
            request if is_admin_request(request) => self.answer(request, nodes),
            other => Effect::NotYet(impossible(other)),
        }
    }

    async fn stop(&mut self, fault: &Fault, nodes: &[NodeId]) -> Result<(), FaultError> {
        self.shared
            .harness
            .log(|| tracing::info!(kind = %fault.kind(), ?nodes, "ending a fault"));
        if self.shared.is_commanded(fault) {
            return self.shared.stop_commanded(fault, nodes).await;
        }
        match fault {
            Fault::Kill { .. } => {
                let restarted = self.restart(&mut self.shared.lock(), nodes, true);
                self.wait_unless_disturbed(nodes).await;
                // A node may refuse files that were damaged earlier.
                restarted.and(self.shared.repair(nodes).await.map_err(failed))
            }
            Fault::Pause { .. } => self.resume(&mut self.shared.lock(), nodes),
            Fault::Slow { .. } => {
                self.shared.end_slow(Some((fault, nodes))).await;
                Ok(())
            }
            Fault::Restart { .. } | Fault::Upgrade { .. } => {
                self.shared.lock().renewed.retain(|renewed| !renewed.is(fault, nodes));
                let ended = self.shared.end_upgrades(nodes).await;
                // Also starts nodes that could not be started at once.
                ended.and(self.restart(&mut self.shared.lock(), nodes, true))
            }
            of_links if links::is_of_links(of_links) => {
                links::end(&self.shared, of_links, nodes);
                Ok(())
            }
            damage if is_damage(damage) => self.shared.repair(nodes).await.map_err(failed),
            Fault::Clock { .. } => self.shared.end_clock_faults(nodes).await,
            Fault::CutClients { .. } => {
                self.shared.client_cuts.heal(nodes);
                Ok(())
            }
            // Slow syncs stop no node. One that is down was killed by another fault, which restarts it.
            slow if slow.kind() == FaultKind::SlowSync => self.shared.end_disk_fault(slow, nodes).await,
            Fault::Disk { effect, .. } => {
                // A node that continued after a failed sync must not rely on unsynced data that the simulated disk
                // still has. One that could not read its files may be about to exit.
                if matches!(effect, DiskEffect::SyncError { .. } | DiskEffect::LatentSector { .. }) {
                    let _ = self.kill(nodes).await;
                }
                let ended = self.shared.end_disk_fault(fault, nodes).await;
                let restarted = self.restart(&mut self.shared.lock(), nodes, true);
                self.wait_unless_disturbed(nodes).await;
                ended.and(restarted)
            }
            change if self.is_commanded_change(change) => {
                self.shared.member_changes.abandon();
                Ok(())
            }
            request if is_admin_request(request) => {
                self.end_of_asking(request, nodes);
                Ok(())
            }
            other => Err(FaultError(impossible(other))),
        }
    }

    /// Also starts nodes that exited by themselves; one that exits again stays down. Membership changes in progress are
    /// completed.
    async fn heal(&mut self) -> Result<(), FaultError> {
        let nodes = self.shared.hosts();
        self.shared.client_cuts.heal(&nodes);
        self.shared.end_slow(None).await;
        let upgraded = self.shared.end_upgrades(&nodes).await;
        let commanded = self.shared.undo_commanded().await.and(upgraded);
        let commanded = commanded.and(self.shared.end_clock_faults(&nodes).await);
        let commanded = commanded.and(self.shared.end_disk_faults());
        // An interrupted kill may still be in progress.
        self.shared.wait_until_reaped(&nodes).await.map_err(failed)?;
        let undone = {
            let mut state = self.shared.lock();
            state.link_faults.clear();
            if let Some(links) = &state.links {
                links.heal_all();
            }
            for request in state.requests.drain(..) {
                request.end();
            }
            let resumed = self.resume(&mut state, &nodes);
            let restarted = self.restart(&mut state, &nodes, false);
            resumed.and(restarted)
        };
        let mended = self.shared.repair(&nodes).await.map_err(failed);
        let settled = self
            .operator
            .settle()
            .await
            .and(self.shared.member_changes.settle().await);
        settled.and(undone).and(mended).and(commanded)
    }
}

fn impossible(fault: &Fault) -> String {
    format!("{} is not possible with processes", fault.kind())
}

fn failed(error: WorldError) -> FaultError {
    FaultError(error.to_string())
}

fn reached_some(reached: &[NodeId], nodes: &[NodeId]) -> Result<(), FaultError> {
    if reached.is_empty() {
        let names: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
        return Err(FaultError(format!("{} was not running", names.join(" "))));
    }
    Ok(())
}
