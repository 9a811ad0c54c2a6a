//! The nemesis' access to a cluster of processes.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tribunal_history::{DiskEffect, Fault, FaultKind, NodeId};
use tribunal_nemesis::{Effect, FaultError, OpenChange, Permit, Target, fault_name};

use super::admin::AdminRequests;
use super::clocks::ClockFaults;
use super::command_faults::{CommandFaults, FaultCommands};
use super::damage::{self, is_damage_fault};
use super::disks::DiskFaults;
use super::kill_and_pause;
use super::members::{MemberChanges, SETTLE_TIMEOUT};
use super::restarts::RestartFaults;
use super::slow_process::SlowFaults;
use crate::hosts::links::is_link_fault;
use crate::hosts::network::PRIVATE_FAULTS;
use crate::lifecycle::node::{Lifecycle, UnexpectedExit};
use crate::lifecycle::supervisor::Supervisor;
use crate::observation::monitor::Monitor;
use crate::observation::status::NodeStatus;
use crate::support::error::WorldError;
use crate::support::fault_error;
use crate::system::System;
use crate::system::SystemFile;

/// A handle to a cluster. Clones refer to the same cluster; none of them keeps it alive.
#[derive(Clone, Debug)]
pub struct ClusterTarget {
    pub(crate) supervisor: Arc<Supervisor>,
    pub(crate) monitor: Arc<Monitor>,
    requests: Arc<AdminRequests>,
    faults: Arc<NodeFaults>,
}

/// The faults in effect on the nodes, by kind.
#[derive(Debug, Default)]
struct NodeFaults {
    clocks: ClockFaults,
    commands: CommandFaults,
    disks: DiskFaults,
    members: MemberChanges,
    restarts: RestartFaults,
    slow: SlowFaults,
}

impl ClusterTarget {
    pub(crate) fn new(monitor: Arc<Monitor>) -> Self {
        Self {
            supervisor: Arc::clone(&monitor.supervisor),
            requests: Arc::new(AdminRequests::new(Arc::clone(&monitor))),
            faults: Arc::default(),
            monitor,
        }
    }

    /// Returns the address at which a node serves clients.
    pub fn endpoint(&self, node: NodeId) -> SocketAddr {
        self.supervisor.layout.addresses.local_client(node)
    }

    /// Requests the status of a node, whatever its state; the error is human-readable.
    ///
    /// # Errors
    /// Returns an error if it does not respond within 300 ms.
    pub async fn status(&self, node: NodeId) -> Result<NodeStatus, String> {
        self.monitor.status(node).await.map_err(|error| error.to_string())
    }

    /// Returns the nodes that exited by themselves, in order of time.
    pub fn unexpected_exits(&self) -> Vec<UnexpectedExit> {
        self.supervisor.unexpected_exits()
    }

    /// Describes each fault and node for which the system file's `check` could not tell whether the fault took effect.
    pub fn blind_checks(&self) -> Vec<String> {
        self.faults.commands.blind_checks()
    }

    /// Waits until all nodes respond and agree on a leader.
    ///
    /// # Errors
    /// Returns an error if that takes too long.
    pub async fn wait_until_ready(&self, within: Duration) -> Result<(), WorldError> {
        self.monitor.wait_until_ready(within, false).await
    }

    /// Returns whether a fault acts on everything that happens from now on. That can be known before [`Target::effect`],
    /// which waits for traffic and looks for ways around the fault.
    pub async fn onset(&mut self, fault: &Fault, nodes: &[NodeId]) -> Effect {
        let is_own = FaultCommands::for_fault(&self.supervisor.layout, fault).is_none();
        match fault {
            Fault::Pause { .. } if is_own => kill_and_pause::stopped_threads(&self.supervisor, nodes).await,
            Fault::Isolate { .. } if is_own => Effect::Proved("its links are cut".to_owned()),
            _ => self.effect(fault, nodes).await,
        }
    }

    async fn kill(&self, nodes: &[NodeId]) -> Result<(), FaultError> {
        require_any_signaled(self.supervisor.kill(nodes).await, nodes)
    }

    /// Starts those of `nodes` that are down because of a fault.
    fn restart(&self, nodes: &[NodeId]) -> Result<(), FaultError> {
        self.supervisor.restart(nodes, false).map_err(fault_error)
    }

    async fn repair_files(&self, nodes: &[NodeId]) -> Result<(), FaultError> {
        damage::repair_and_restart(&self.supervisor, nodes)
            .await
            .map_err(fault_error)
    }

    /// Starts the nodes of a system file again without their data, as the same members.
    async fn restart_empty(&self, nodes: &[NodeId]) -> Result<(), WorldError> {
        let supervisor = &self.supervisor;
        let file = supervisor.layout.system_file().ok_or(WorldError::Closed)?;
        for &node in nodes {
            supervisor.wipe(node).await?;
            self.monitor.probes.commands.prepare_node(file, node).await?;
            supervisor.start(&mut supervisor.lock(), node)?;
        }
        Ok(())
    }

    /// Stops the nodes, damages their files, and starts them again.
    async fn damage_files(&self, fault: &Fault, nodes: &[NodeId]) -> Result<(), FaultError> {
        if fault.kind() == FaultKind::OldFiles {
            damage::copy_files(&self.supervisor, nodes).await.map_err(fault_error)?;
        }
        if fault.kind() != FaultKind::BitRot && matches!(self.supervisor.layout.config.system, System::Builtin(_)) {
            self.stop_cleanly(nodes).await?;
        } else {
            self.kill(nodes).await?;
        }
        nodes
            .iter()
            .for_each(|node| damage::damage_node_files(&self.supervisor, *node, fault));
        self.restart(nodes)
    }

    /// Stops nodes of the bundled store so that they record how far their logs go. After a power failure, a truncated
    /// log cannot be told from one whose end was never written.
    async fn stop_cleanly(&self, nodes: &[NodeId]) -> Result<(), FaultError> {
        for &node in nodes {
            if !self.supervisor.wait_until_serving(node).await {
                return Err(FaultError(format!("{node} does not serve")));
            }
            self.supervisor.terminate(node).await.map_err(fault_error)?;
            let is_clean = matches!(self.supervisor.lock().node(node).lifecycle, Lifecycle::Down { status, .. } if status.code() == Some(0));
            if !is_clean {
                self.restart(nodes)?;
                return Err(FaultError(format!("{node} did not stop cleanly")));
            }
        }
        Ok(())
    }

    /// Waits for restarted nodes, unless another fault may keep them from becoming ready: that fault could not end
    /// during the wait.
    async fn wait_until_ready_unless_faulted(&self, nodes: &[NodeId]) {
        let members = self.nodes();
        let are_all_up = self
            .supervisor
            .lock()
            .filter_up_nodes(&members, |process| !process.is_paused)
            == members;
        if are_all_up && !self.supervisor.network.has_faults() {
            self.supervisor.wait_for_slow_starts(nodes).await;
        }
    }

    /// Returns true if the fault changes the members through the commands of a system file.
    fn is_member_change_by_command(&self, fault: &Fault) -> bool {
        self.supervisor.layout.declares(SystemFile::has_membership) && fault.kind().group() == "membership"
    }
}

/// Returns whether a fault is an administrator's request to the store.
fn is_admin_request(fault: &Fault) -> bool {
    ["membership", "maintenance"].contains(&fault.kind().group())
}

impl Target for ClusterTarget {
    fn nodes(&self) -> Vec<NodeId> {
        self.supervisor.layout.members()
    }

    fn spares(&self) -> Vec<NodeId> {
        self.supervisor.layout.membership.spares()
    }

    fn fault_timeout(&self) -> Duration {
        self.supervisor.layout.timeouts().fault
    }

    fn settles_within(&self) -> Duration {
        match self.supervisor.layout.declares(SystemFile::has_membership) {
            true => SETTLE_TIMEOUT.max(self.supervisor.layout.timeouts().recovery.unwrap_or_default()),
            false => self.requests.operator.settles_within(),
        }
    }

    fn open_change(&self) -> Option<OpenChange> {
        let by_command = self.faults.members.open_change();
        by_command.or_else(|| self.requests.operator.open_change())
    }

    fn give_up_changes(&mut self) {
        let Some(change) = self.open_change() else { return };
        self.faults.members.give_up();
        self.requests.operator.give_up();

        // The store may have removed it, so it need not serve.
        self.supervisor.layout.membership.remove(change.node);
    }

    fn may_hit(&self, fault: &Fault, node: NodeId) -> bool {
        let roles = &self.supervisor.layout.roles;
        roles.allows(node, |name| tribunal_nemesis::is_called(fault, name))
    }

    fn abilities(&self) -> BTreeSet<FaultKind> {
        let config = &self.supervisor.layout.config;
        let network = &self.supervisor.network;
        let mut kinds = config.system.kinds();
        kinds.extend(network.dialer.network().iter().flat_map(|_| PRIVATE_FAULTS));
        let owns_data = config.system.file().is_some() && config.system.require_local_nodes().is_ok();
        kinds.extend(
            [FaultKind::WipedFolder, FaultKind::Upgrade]
                .into_iter()
                .filter(|_| owns_data),
        );
        kinds
            .into_iter()
            .filter(|kind| network.has_links() || !["partition", "link"].contains(&kind.group()))
            .filter(|kind| config.own_disks || kind.group() != "disk" || *kind == FaultKind::BitRot)
            .filter(|kind| config.upgrade_to.is_some() || *kind != FaultKind::Upgrade)
            .filter(|kind| self.supervisor.launcher.supports(*kind))
            .collect()
    }

    async fn leader(&mut self) -> Option<NodeId> {
        self.monitor.leader().await
    }

    fn restarted(&self) -> Option<NodeId> {
        self.supervisor.lock().restarted
    }

    async fn start(&mut self, fault: &Fault, nodes: &[NodeId], _: Permit) -> Result<(), FaultError> {
        let supervisor = &self.supervisor;
        let faults = &self.faults;
        supervisor
            .harness
            .log(|| tracing::info!(kind = %fault_name(fault), ?nodes, "starting a fault"));
        if let Some(commands) = FaultCommands::for_fault(&supervisor.layout, fault) {
            return faults.commands.start(&self.monitor, commands, fault, nodes).await;
        }
        match fault {
            Fault::Kill { .. } => self.kill(nodes).await?,
            Fault::Pause { .. } => require_any_signaled(supervisor.pause(nodes), nodes)?,
            Fault::Slow { percent, .. } => faults.slow.start(supervisor, fault, *percent, nodes),
            Fault::Restart { .. } | Fault::Upgrade { .. } => faults.restarts.start(supervisor, fault, nodes).await?,
            _ if fault.kind() == FaultKind::WipedFolder => self.restart_empty(nodes).await.map_err(fault_error)?,
            _ if is_damage_fault(fault) => self.damage_files(fault, nodes).await?,
            _ if is_link_fault(fault) => supervisor.network.start(fault, nodes)?,
            // A running node reads from its cache.
            Fault::Disk { effect, .. } if fault.kind() == FaultKind::LatentSector => {
                self.kill(nodes).await?;
                faults
                    .disks
                    .start(supervisor, fault, *effect, nodes)
                    .and(self.restart(nodes))?;
            }
            Fault::Disk { effect, .. } => faults.disks.start(supervisor, fault, *effect, nodes)?,
            Fault::Clock { effect, .. } => faults.clocks.start(supervisor, &faults.slow, *effect, nodes).await?,
            Fault::CutClients { direction, .. } => supervisor.network.client_cuts.partition(nodes, *direction),
            _ if let (true, &[node]) = (self.is_member_change_by_command(fault), nodes) => {
                faults.members.start(&self.monitor, fault.kind(), node);
            }
            _ if is_admin_request(fault) => self.requests.start(fault, nodes),
            _ => return Err(FaultError(unsupported_message(fault))),
        }
        Ok(())
    }

    async fn effect(&mut self, fault: &Fault, nodes: &[NodeId]) -> Effect {
        let supervisor = &self.supervisor;
        let faults = &self.faults;
        if let Some(commands) = FaultCommands::for_fault(&supervisor.layout, fault) {
            return faults
                .commands
                .observed_effect(&self.monitor, &commands, fault, nodes)
                .await;
        }
        match fault {
            Fault::Kill { .. } => kill_and_pause::kill_effect(supervisor, nodes).await,
            Fault::Pause { .. } => kill_and_pause::pause_effect(supervisor, nodes).await,
            Fault::Slow { .. } => faults.slow.observed_effect(fault, nodes),
            Fault::Restart { .. } | Fault::Upgrade { .. } => faults.restarts.observed_effect(fault, nodes),
            _ if fault.kind() == FaultKind::WipedFolder => Effect::Proved("its data directory was emptied".to_owned()),
            _ if is_damage_fault(fault) => damage::observed_effect(supervisor, nodes),
            _ if is_link_fault(fault) => {
                supervisor
                    .network
                    .observed_effect(&supervisor.harness, fault, nodes)
                    .await
            }
            Fault::Disk { .. } => faults.disks.observed_effect(supervisor, fault, nodes),
            Fault::Clock { .. } => faults.clocks.observed_effect(supervisor, nodes).await,
            Fault::CutClients { .. } => supervisor.network.client_cuts.observed_effect(nodes),
            _ if self.is_member_change_by_command(fault) => faults.members.latest_effect(),
            _ if is_admin_request(fault) => self.requests.observed_effect(fault, nodes),
            _ => Effect::NotYet(unsupported_message(fault)),
        }
    }

    async fn stop(&mut self, fault: &Fault, nodes: &[NodeId]) -> Result<(), FaultError> {
        let supervisor = &self.supervisor;
        let faults = &self.faults;
        supervisor
            .harness
            .log(|| tracing::info!(kind = %fault_name(fault), ?nodes, "ending a fault"));
        if FaultCommands::for_fault(&supervisor.layout, fault).is_some() {
            return faults.commands.stop(&self.monitor.probes.commands, fault, nodes).await;
        }
        match fault {
            Fault::Kill { .. } => {
                let restarted = self.restart(nodes);
                self.wait_until_ready_unless_faulted(nodes).await;
                // A node may reject files that were damaged earlier.
                restarted.and(self.repair_files(nodes).await)?;
            }
            Fault::Pause { .. } => supervisor.resume(nodes).map_err(fault_error)?,
            Fault::Slow { .. } => faults.slow.stop(Some((fault, nodes))).await,
            Fault::Restart { .. } | Fault::Upgrade { .. } => faults.restarts.stop(supervisor, fault, nodes)?,
            _ if is_link_fault(fault) => supervisor.network.stop(fault, nodes),
            _ if fault.kind() == FaultKind::WipedFolder => {}
            _ if is_damage_fault(fault) => self.repair_files(nodes).await?,
            Fault::Clock { .. } => faults.clocks.stop(supervisor, nodes).await?,
            Fault::CutClients { .. } => supervisor.network.client_cuts.heal(nodes),
            // Slow syncs stop no node. One that is down was killed by another fault, which restarts it.
            _ if fault.kind() == FaultKind::SlowSync => faults.disks.stop(supervisor, fault, nodes).await?,
            Fault::Disk { effect, .. } => {
                // A node that continued after a failed sync must not rely on unsynced data that the simulated disk
                // still has. One that could not read its files may be about to exit.
                let killed = match effect {
                    DiskEffect::SyncError { .. } | DiskEffect::LatentSector { .. } => supervisor.kill(nodes).await,
                    _ => Ok(Vec::new()),
                };
                let ended = faults.disks.stop(supervisor, fault, nodes).await;
                let restarted = self.restart(nodes);
                self.wait_until_ready_unless_faulted(nodes).await;
                killed.map_err(fault_error).and(ended).and(restarted)?;
            }
            _ if self.is_member_change_by_command(fault) => faults.members.abandon_queued(),
            _ if is_admin_request(fault) => self.requests.stop(fault, nodes),
            _ => return Err(FaultError(unsupported_message(fault))),
        }
        Ok(())
    }

    /// Also starts nodes that exited unexpectedly; one that exits again stays down. Member changes that have begun
    /// go on.
    async fn heal(&mut self) -> Result<(), FaultError> {
        let supervisor = &self.supervisor;
        let faults = &self.faults;
        let nodes = &self.supervisor.layout.nodes;
        supervisor.network.client_cuts.heal(nodes);
        faults.slow.stop(None).await;
        // Every step runs even if an earlier one has failed, so that as much as possible is undone.
        let undone = faults.commands.stop_all(&self.monitor.probes.commands).await;
        let undone = undone.and(faults.clocks.stop(supervisor, nodes).await);
        let undone = undone.and(faults.disks.stop_all(supervisor));
        // An interrupted kill may still be in progress.
        supervisor.wait_until_reaped(nodes).await.map_err(fault_error)?;
        supervisor.network.heal_all();
        self.requests.stop_all();
        faults.members.abandon_queued();
        let running = supervisor
            .resume(nodes)
            .and(supervisor.restart(nodes, true))
            .map_err(fault_error);
        let repaired = self.repair_files(nodes).await;
        running.and(repaired).and(undone)
    }
}

fn unsupported_message(fault: &Fault) -> String {
    format!("{} is not possible with processes", fault.kind())
}

/// Returns an error unless a signal for `nodes` has reached at least one of them.
fn require_any_signaled(reached: Result<Vec<NodeId>, WorldError>, nodes: &[NodeId]) -> Result<(), FaultError> {
    if reached.map_err(fault_error)?.is_empty() {
        let names: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
        return Err(FaultError(format!("{} was not running", names.join(" "))));
    }
    Ok(())
}
