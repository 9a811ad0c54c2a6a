//! A cluster of processes: start, monitoring, faults, heal and shutdown.
//!
//! [`Cluster`] owns the processes: dropping it kills every child. [`ClusterTarget`] is the handle for the nemesis and
//! all others. Behind them, each part owns its state, and lives in one of the lower layers:
//!
//! | Part | Responsibility |
//! |---|---|
//! | `Layout` | the configuration, the addresses and the paths |
//! | `Launcher` | the hosts, and the command lines of the nodes |
//! | `Supervisor` | the processes of the nodes, and whether an exit is a crash |
//! | `ClusterNetwork` | the links and their faults |
//! | `PortGuard` | the proof that the servers on the nodes' ports are the nodes |
//! | `Monitor` | readiness, statuses and leaders, from etcd's API or from `ProbeRunner` |
//! | `CommandRunner`, `ClientFactory` | the commands and the client processes of a system file |
//! | `DiskFaults`, `ClockFaults` and so on | the faults of one kind that are in effect |
//!
//! In the directory of the run, `nodes/<node>/log` has the logs of all incarnations of a node, `nodes/<node>/data` its
//! data, and `evidence/<node>-<incarnation>.bin` its evidence.

pub mod observer;

mod data_files;
mod inspect;
mod recorded;
mod startup;
pub(crate) mod world;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use tokio::task::JoinHandle;
use tribunal_history::crash::NodeExit;
use tribunal_history::status::Status;
use tribunal_history::{MemberId, NodeId};
use tribunal_world::operator::Membership;
use tribunal_world::recorder::ClusterRecorder;

pub use self::inspect::NodeInsight;
pub use self::recorded::RecordedCluster;
use crate::clients::client::TonicClient;
use crate::clients::factory::ClientFactory;
use crate::clients::messages::{KnownLeader, MessageClient, ProtocolErrors};
pub use crate::faults::disks::try_own_disks;
pub use crate::faults::target::ClusterTarget;
use crate::hosts::links::ClusterNetwork;
use crate::hosts::network::{Capture, ClientPartitions, Dialer};
use crate::hosts::{host, open_deployment};
use crate::lifecycle::commands::CommandRunner;
use crate::lifecycle::launcher::Launcher;
pub(crate) use crate::lifecycle::node::UnexpectedExit;
pub use crate::lifecycle::power::PowerLoss;
use crate::lifecycle::supervisor::Supervisor;
use crate::observation::monitor::{self, Monitor};
use crate::observation::probes::Probe;
use crate::observation::probes::ProbeRunner;
use crate::support::children::Spawner;
use crate::support::error::WorldError;
use crate::support::harness::Harness;
pub use crate::support::log_tail::log_tail;
pub use crate::support::status_fields::LeaderAnswer;
use crate::support::status_fields::fields_in;
pub use crate::system::config::ClusterConfig;
pub use crate::system::layout::ASSERTIONS_PREFIX;
use crate::system::layout::Layout;
use crate::system::{DiskMode, System};
pub use tribunal_agent::ThreadTimes;
pub use tribunal_history::crash::{exception_at, stack_trace};

/// Time for nodes to exit on SIGTERM. etcd hands over its leadership within a second or two.
const TERMINATE_TIMEOUT: Duration = Duration::from_secs(3);

/// A running cluster. Dropping it kills its children; [`Cluster::shutdown`] stops it gracefully.
#[derive(Debug)]
pub struct Cluster {
    layout: Arc<Layout>,
    target: ClusterTarget,
    monitor_task: JoinHandle<()>,
}

impl Cluster {
    /// Starts the nodes and waits until all of them respond and agree on a leader.
    ///
    /// # Errors
    /// Returns an error if this machine does not allow the network, no addresses are free, a directory cannot be created, a
    /// child exits, or the start takes too long. Everything that was started is stopped first.
    pub async fn start(mut config: ClusterConfig, recorder: Arc<dyn ClusterRecorder>) -> Result<Self, WorldError> {
        if config.own_disks {
            // One simulated disk is enough. The store's own keeps synced data on a disk below it.
            for system in [Some(&mut config.system), config.upgrade_to.as_mut()]
                .into_iter()
                .flatten()
            {
                if let System::Builtin(builtin) = system {
                    builtin.disk = DiskMode::Real;
                }
            }
        }
        let harness = Harness::current();
        // Opening a network or a host blocks.
        let opened = harness.spawn_blocking("the cluster's start", move || Self::open(config, recorder));
        let (monitor, after_build) = opened.await.unwrap_or(Err(WorldError::Closed))?;
        // From here on, dropping this kills what was started.
        let cluster = Self {
            layout: Arc::clone(&monitor.supervisor.layout),
            target: ClusterTarget::new(Arc::clone(&monitor)),
            monitor_task: harness.spawn("the cluster's monitor", Arc::clone(&monitor).run()),
        };
        monitor.probes.commands.run_build_command().await?;
        harness.record_start_step("the hosts of the nodes");
        harness
            .spawn_blocking("the start of the hosts", after_build)
            .await
            .unwrap_or(Err(WorldError::Closed))?;
        startup::start_nodes(&monitor).await?;
        monitor.supervisor.launcher.mark_ready();
        Ok(cluster)
    }

    /// Opens the hosts and the network, and assembles the parts of a cluster. No node is started yet.
    fn open(
        config: ClusterConfig,
        recorder: Arc<dyn ClusterRecorder>,
    ) -> Result<(Arc<Monitor>, host::StartHook), WorldError> {
        let nodes: Vec<NodeId> = (1..=config.nodes.saturating_add(config.spares)).map(NodeId).collect();
        let deployment = open_deployment(&config, config.network, &nodes)?;
        let spawner = Arc::new(Spawner::of_trees(config.trampoline.clone())?);
        let (founders, spares) = nodes.split_at(usize::from(config.nodes));
        // The founders report their ids once they respond.
        let founders = founders.iter().map(|&id| (id, MemberId::default())).collect();
        let layout = Arc::new(Layout {
            roles: config.system.roles_for(config.nodes)?,
            upgraded_roles: config
                .upgrade_to
                .as_ref()
                .map(|other| other.roles_for(config.nodes))
                .transpose()?,
            addresses: deployment.wiring.addresses,
            membership: Arc::new(Membership::new(founders, spares.iter().copied())),
            nodes,
            config,
        });
        let launcher = Arc::new(Launcher::new(
            Arc::clone(&layout),
            deployment.hosts,
            layout.config.etcd_flags.clone(),
            layout.config.workload.clone(),
        ));
        let network = ClusterNetwork::new(
            layout,
            deployment.wiring.links,
            Arc::clone(&launcher.ports),
            launcher.layout.config.lacks_private_network,
        );
        let mut clients = ClientFactory {
            launcher: Arc::clone(&launcher),
            spawner: Arc::clone(&spawner),
            dialer: network.dialer.clone(),
            built_in: launcher.layout.config.built_in.clone(),
            declared: None,
            errors: ProtocolErrors::default(),
            leader: KnownLeader::default(),
        };
        clients.configure_declared_client();
        clients
            .configure_built_in_client()
            .map_err(|error| launcher.layout.client_error(&error))?;
        let probes = ProbeRunner::new(CommandRunner::new(Arc::clone(&launcher), spawner), clients);
        let supervisor = Arc::new(Supervisor::new(launcher, network, recorder));
        Ok((Arc::new(Monitor::new(supervisor, probes)), deployment.after_build))
    }

    /// Returns a handle, for the nemesis and all others.
    pub fn target(&self) -> ClusterTarget {
        self.target.clone()
    }

    /// Returns the nodes that are members at present, in order.
    pub fn nodes(&self) -> Vec<NodeId> {
        self.layout.members()
    }

    /// Returns all nodes, in order: members and those that can become members.
    pub fn hosts(&self) -> Vec<NodeId> {
        self.layout.nodes.clone()
    }

    /// Returns true if clients connect to a node; nodes of some roles only support the others.
    pub fn serves_clients(&self, node: NodeId) -> bool {
        self.layout.roles.serves_clients(node)
    }

    /// Returns the membership state.
    pub fn membership(&self) -> Arc<Membership> {
        Arc::clone(&self.layout.membership)
    }

    /// Returns the protocol errors of client processes so far.
    pub fn troubles(&self) -> ProtocolErrors {
        self.target.monitor.probes.clients.errors.clone()
    }

    /// Returns the requests of a declared client since the last call, each with its response and the rule that matched.
    pub fn take_transcript(&self) -> Vec<String> {
        let declared = self.target.monitor.probes.clients.declared.as_ref();
        declared.map(|client| client.take_transcript()).unwrap_or_default()
    }

    /// Runs the system file's `leader` on one node.
    pub async fn ask_for_leader(&self, file: &crate::system::file::SystemFile, node: NodeId) -> LeaderAnswer {
        let answer = self.target.monitor.probes.ask_for_leader(file, node).await;
        answer.unwrap_or_else(|error| LeaderAnswer::Unknown(error.to_string()))
    }

    /// Runs the system file's `status` on one node. The error is human-readable.
    pub async fn ask_for_status(&self, file: &crate::system::file::SystemFile, node: NodeId) -> Result<Status, String> {
        let status = self.target.monitor.fetch_status(file, node).await;
        status.map_err(|error| error.to_string())
    }

    /// Returns the names of the fields that the system file's `status` selects on one node; none if it fails.
    pub async fn status_field_names(&self, file: &crate::system::file::SystemFile, node: NodeId) -> Vec<String> {
        let output = self.target.monitor.probes.run(file, Probe::Status, node).await;
        let fields = output.iter().flat_map(|output| fields_in(output));
        fields
            .filter(|(_, value)| !value.is_null())
            .map(|(name, _)| name)
            .collect()
    }

    /// Returns the cuts between clients and nodes.
    pub(crate) fn client_partitions(&self) -> ClientPartitions {
        self.target.supervisor.network.client_cuts.clone()
    }

    /// Returns client `number` of a node, if the system's clients are processes.
    pub(crate) fn message_client(&self, node: NodeId, number: u32) -> Option<MessageClient> {
        self.target.monitor.probes.clients.workload_client(node, number)
    }

    /// Returns the URL at which a node serves etcd's API, if the system is described by a file.
    pub(crate) fn system_file_etcd_url(&self, node: NodeId) -> Option<String> {
        self.layout.system_file()?;
        Some(format!("http://{}", self.client_address(node)))
    }

    /// Returns the `HOST:PORT` at which a node serves clients.
    pub fn client_address(&self, node: NodeId) -> String {
        let endpoint = self.layout.system_file().and_then(|file| file.endpoint(node));
        endpoint.map_or_else(|| self.layout.addresses.local_client(node).to_string(), str::to_owned)
    }

    /// Returns the data directory of a node.
    pub fn data_dir(&self, node: NodeId) -> PathBuf {
        self.layout.data_dir(node)
    }

    /// Returns the client address of each member, in order.
    pub fn endpoints(&self) -> Vec<(NodeId, SocketAddr)> {
        self.nodes()
            .into_iter()
            .map(|node| (node, self.layout.addresses.local_client(node)))
            .collect()
    }

    /// Returns the data that each node holds, line by line, if the system is described by a file with a command for it.
    /// The errors are human-readable.
    pub async fn holdings(&self) -> Option<BTreeMap<NodeId, Result<Vec<String>, String>>> {
        let dumps = self.target.monitor.probes.dump_members().await?.into_iter();
        let lines = |text: String| text.lines().map(str::to_owned).collect();
        Some(
            dumps
                .map(|(node, dump)| (node, dump.map(lines).map_err(|error| error.to_string())))
                .collect(),
        )
    }

    /// Returns the CPU time that the running nodes have used since their start.
    ///
    /// # Errors
    /// Returns an error if the system does not provide it.
    pub fn processor_time(&self) -> io::Result<Duration> {
        self.target.supervisor.cpu_time()
    }

    /// Returns the total time that each thread of the nodes has waited for a CPU, by node and thread id. It covers the
    /// nodes that run on this machine.
    pub(crate) fn cpu_waits(&self) -> BTreeMap<(NodeId, u32), Duration> {
        let threads = self.thread_times().into_iter();
        threads.map(|(thread, times)| (thread, times.waited)).collect()
    }

    /// Returns the nodes that exited by themselves, in order of time. Each is a finding about the system or its
    /// machine.
    pub fn unexpected_exits(&self) -> Vec<UnexpectedExit> {
        self.target.unexpected_exits()
    }

    /// Like [`Cluster::unexpected_exits`], each with the cause that its output names.
    pub fn crashes(&self) -> Vec<NodeExit> {
        self.target.supervisor.lock_and_reap().crashes.clone()
    }

    /// Restarts the nodes that have crashed after they were ready, a few times each.
    ///
    /// # Errors
    /// Returns an error if a process cannot be started.
    pub fn restart_crashed(&self) -> Result<(), WorldError> {
        self.target.supervisor.restart_crashed()
    }

    /// Returns what each power failure has discarded.
    pub fn power_losses(&self) -> Vec<PowerLoss> {
        self.target.supervisor.lock().power_losses.clone()
    }

    /// Like [`Cluster::cpu_waits`], with the time that each thread has run, and where it may.
    pub fn thread_times(&self) -> BTreeMap<(NodeId, u32), ThreadTimes> {
        self.target.supervisor.thread_times()
    }

    /// Returns the packets between the nodes with the times of `clock`, if they were captured. That ends the capture.
    pub fn take_capture(&self, clock: &dyn Fn() -> Duration) -> Option<Capture> {
        self.target.supervisor.network.take_capture(clock)
    }

    /// Describes a path between two nodes that avoids the proxies, and its remedy. It blocks while it reads their sockets.
    pub fn find_proxy_bypass(&self) -> Option<String> {
        self.target.supervisor.network.find_proxy_bypass()
    }

    /// Describes the first exit that followed a call which the simulated disk lacks. It is not the system's fault.
    pub fn exit_caused_by_disk(&self) -> Option<String> {
        self.target.supervisor.lock_and_reap().exit_caused_by_disk.clone()
    }

    /// Returns the first failure of Tribunal's own parts, such as a broken SSH connection or a disk server that has
    /// died. It says nothing about the system, and the run cannot continue.
    pub fn lost_host(&self) -> Option<String> {
        self.harness().errors().into_iter().next()
    }

    /// Waits until [`Cluster::lost_host`] has a failure.
    pub async fn wait_for_failure(&self) {
        while !self.harness().has_failed() {
            tokio::time::sleep(monitor::POLL_INTERVAL).await;
        }
    }

    /// Returns an etcd client of one node, which no fault cuts off.
    pub fn etcd_client(&self, node: NodeId, operations: Arc<AtomicU64>) -> TonicClient {
        let url = format!("http://{}", self.target.endpoint(node));
        let client = TonicClient::new(node, &url, operations).expect("an address makes a URL");
        let dialer = Dialer::default().guarded_by(Arc::clone(&self.target.supervisor.launcher.ports));
        client.with_partitions(ClientPartitions::new(dialer))
    }

    pub(crate) fn harness(&self) -> &Harness {
        &self.target.supervisor.harness
    }

    /// Waits until all nodes respond and agree on a leader, for example after a heal.
    ///
    /// # Errors
    /// Returns an error if that takes too long; a node that is down does not respond.
    pub async fn wait_until_ready(&self, within: Duration) -> Result<(), WorldError> {
        self.target.wait_until_ready(within).await
    }

    /// Undoes all faults, stops every node, waits for them, and removes their data unless it is to be kept.
    ///
    /// # Errors
    /// Returns an error if data cannot be removed; the children have ended all the same.
    pub async fn shutdown(self) -> Result<(), WorldError> {
        self.monitor_task.abort();
        self.target.supervisor.terminate_all(TERMINATE_TIMEOUT).await;
        self.target.supervisor.close();
        self.layout.remove_data()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.monitor_task.abort();
        self.target.supervisor.close();
        if let Err(error) = self.layout.remove_data() {
            self.harness().log(|| tracing::warn!("{error}"));
        }
    }
}
