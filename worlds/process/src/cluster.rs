//! A cluster of processes: start, monitoring, faults, heal and shutdown.
//!
//! [`Cluster`] owns the processes: dropping it kills every child. [`ClusterTarget`] is the handle for the nemesis and
//! all others. Both use one state behind one lock, which is held only briefly. A monitor reaps children that exit by
//! themselves, and reports nodes that become ready and leaders that change.
//!
//! In the directory of the run, `nodes/<node>/log` has the logs of all incarnations of a node, `nodes/<node>/data` its
//! data, and `evidence/<node>-<incarnation>.bin` its evidence.

pub mod observer;

mod admin;
mod clocks;
mod commanded;
mod containers;
mod damage;
mod described;
mod disks;
mod halts;
mod leaders;
mod lifecycle;
mod links;
mod log_summary;
mod members;
mod named;
mod node;
mod places;
mod probes;
mod ready;
mod restarts;
mod shared;
mod status;
mod target;
mod wiring;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::JoinHandle;
use tribunal_history::NodeId;

use super::client::ClientCuts;
use super::error::WorldError;
use super::harness::Harness;
use super::messages::{MessageClient, Troubles};
use super::network::NetworkMode;
use super::system::{DiskMode, Snapshots, System};
use admin::ProcessAdmin;
pub use disks::try_own_disks;
pub use node::UnexpectedExit;
pub use node::log_tail;
use shared::Shared;
pub use status::NodeStatus;
pub use target::ClusterTarget;
use tribunal_world::operator::{Membership, Operator};
use tribunal_world::recorder::ClusterRecorder;

/// Start of the names of the files in a node's directory to which an Antithesis SDK writes assertions.
pub const ASSERTIONS_PREFIX: &str = "assertions-";

/// Interval at which the nodes are polled; a leader that lasts for one election timeout is seen several times.
const MONITOR_INTERVAL: Duration = Duration::from_millis(100);

/// Time for nodes to exit on SIGTERM. etcd hands over its leadership within a second or two.
const TERMINATE_TIMEOUT: Duration = Duration::from_secs(3);

/// The configuration of a cluster.
#[derive(Clone, Debug)]
pub struct ClusterConfig {
    /// The system under test.
    pub system: System,
    /// Number of members at the start, 1 to [`NODES_MAX`](super::addresses::NODES_MAX) together with the spares.
    pub nodes: u16,
    /// Number of further nodes that can become members.
    pub spares: u16,
    /// The seed of the operator's random numbers.
    pub seed: u64,
    /// Directory of the run; created if missing.
    pub run_dir: PathBuf,
    /// The [helper](crate::helper) through which children start.
    pub trampoline: PathBuf,
    /// Interval between a leader's heartbeats.
    pub heartbeat: Duration,
    /// Time without a heartbeat after which a follower stands for election.
    pub election: Duration,
    /// Settings for snapshots and log compaction.
    pub snapshots: Snapshots,
    /// Another version of the system, which nodes run during the fault `upgrade`.
    pub upgrade_to: Option<System>,
    /// The client port of n1 on 127.0.0.1; see [`Addresses::claim_with_ports`](super::Addresses::claim_with_ports).
    pub base_port: Option<u16>,
    /// True if nodes connect to each other directly, so that they cannot be isolated.
    pub bypass_links: bool,
    /// True if each node has a simulated disk, which can fail and which loses unsynced data when the node is killed: a
    /// file system in user space over its data folder.
    pub own_disks: bool,
    /// True if nodes of the bundled store write no evidence, whose cost would distort a measurement.
    pub no_evidence: bool,
    /// True if data directories are kept after the shutdown.
    pub keep_data: bool,
    /// Time limit for the start, until all nodes answer and agree on a leader.
    pub start_timeout: Duration,
}

impl ClusterConfig {
    /// Returns the default configuration for a system: etcd's timers, links that can be cut, 30 seconds to start, or the
    /// time that the system's file allows.
    pub fn new(system: System, nodes: u16, run_dir: impl Into<PathBuf>) -> Self {
        let start_timeout = match system.file() {
            Some(file) => file.details().unwrap_or_default().timeouts.start,
            None => Duration::from_secs(30),
        };
        Self {
            system,
            nodes,
            spares: 0,
            seed: 0,
            run_dir: run_dir.into(),
            trampoline: crate::helper::path(),
            heartbeat: Duration::from_millis(100),
            election: Duration::from_secs(1),
            snapshots: Snapshots::default(),
            upgrade_to: None,
            no_evidence: false,
            base_port: None,
            bypass_links: false,
            own_disks: false,
            keep_data: false,
            start_timeout,
        }
    }
}

/// A running cluster. Dropping it kills its children; [`Cluster::shutdown`] stops it gracefully.
#[derive(Debug)]
pub struct Cluster {
    shared: Arc<Shared>,
    operator: Arc<Operator<ProcessAdmin>>,
    monitor: JoinHandle<()>,
}

impl Cluster {
    /// Starts the nodes and waits until all of them answer and agree on a leader.
    ///
    /// # Errors
    /// Returns an error if no addresses are free, a directory cannot be created, a child exits, or the start takes too
    /// long. Everything that was started is stopped first.
    pub async fn start(config: ClusterConfig, recorder: Arc<dyn ClusterRecorder>) -> Result<Self, WorldError> {
        let mode = NetworkMode::of(&config.system).unwrap_or_default();
        Self::start_on(config, mode, recorder).await
    }

    /// Like [`Cluster::start`], on this network instead of the one that the system asks for.
    ///
    /// # Errors
    /// Returns the errors of [`Cluster::start`], and an error if this machine does not allow the network.
    pub async fn start_on(
        mut config: ClusterConfig,
        mode: NetworkMode,
        recorder: Arc<dyn ClusterRecorder>,
    ) -> Result<Self, WorldError> {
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
        let timeout = config.start_timeout;
        // Setting up a network or a container engine blocks.
        let harness = Harness::current();
        let shared = harness.spawn_blocking("the cluster's start", move || Shared::new(config, mode, recorder));
        let shared = shared.await;
        let shared = Arc::new(shared.unwrap_or(Err(WorldError::Closed))?);
        let monitor = harness.spawn("the cluster's monitor", monitor(Arc::clone(&shared)));
        // From here on, dropping this kills what was started.
        let operator = Operator::new(ProcessAdmin::new(Arc::clone(&shared)));
        let cluster = Self {
            shared,
            operator,
            monitor,
        };
        cluster.shared.build().await?;
        cluster.shared.start_containers().await?;
        cluster.shared.start_cluster(timeout).await?;
        cluster.shared.project.iter().for_each(|project| project.mark_ready());
        Ok(cluster)
    }

    /// Returns a handle, for the nemesis and all others.
    pub fn target(&self) -> ClusterTarget {
        ClusterTarget::new(Arc::clone(&self.shared), Arc::clone(&self.operator))
    }

    /// Returns the nodes that are members at present, in order.
    pub fn nodes(&self) -> Vec<NodeId> {
        self.shared.membership.members().into_keys().collect()
    }

    /// Returns all nodes, in order: members and those that can become members.
    pub fn hosts(&self) -> Vec<NodeId> {
        self.shared.hosts()
    }

    /// Returns true if clients connect to a node; nodes of some roles only support the others.
    pub fn serves_clients(&self, node: NodeId) -> bool {
        self.shared.details.roles.serves_clients(node)
    }

    /// Returns the membership state.
    pub fn membership(&self) -> Arc<Membership> {
        Arc::clone(&self.shared.membership)
    }

    /// Deprecated alias of [`Cluster::hosts`].
    #[deprecated(note = "use `hosts`")]
    pub fn places(&self) -> Vec<NodeId> {
        self.hosts()
    }

    /// Deprecated alias of [`Cluster::membership`].
    #[deprecated(note = "use `membership`")]
    pub fn roster(&self) -> Arc<Membership> {
        self.membership()
    }

    /// Returns the protocol errors of client processes so far.
    pub fn troubles(&self) -> Troubles {
        self.shared.troubles.clone()
    }

    /// Returns the cuts between clients and nodes.
    pub(crate) fn client_cuts(&self) -> ClientCuts {
        self.shared.client_cuts.clone()
    }

    /// Returns client `number` of a node, if the system's clients are processes.
    pub fn message_client(&self, node: NodeId, number: u32) -> Option<MessageClient> {
        self.shared.message_client(node, number)
    }

    /// Returns the URL at which a node serves etcd's API, if the system is described by a file.
    pub(crate) fn described_url(&self, node: NodeId) -> Option<String> {
        self.shared.config.system.file()?;
        Some(format!("http://{}", self.client_address(node)))
    }

    /// Returns the `HOST:PORT` at which a node serves clients.
    pub fn client_address(&self, node: NodeId) -> String {
        let endpoint = self.shared.config.system.file().and_then(|file| file.endpoint(node));
        endpoint.map_or_else(|| self.shared.addresses.local(node).to_string(), str::to_owned)
    }

    /// Returns the data directory of a node.
    pub fn data_dir(&self, node: NodeId) -> PathBuf {
        self.shared.data(node)
    }

    /// Returns the client address of each member, in order.
    pub fn endpoints(&self) -> Vec<(NodeId, SocketAddr)> {
        self.nodes()
            .into_iter()
            .map(|node| (node, self.shared.addresses.local(node)))
            .collect()
    }

    /// Returns the data that each node holds, line by line, if the system is described by a file with a command for it.
    /// The errors are human-readable.
    pub async fn holdings(&self) -> Option<BTreeMap<NodeId, Result<Vec<String>, String>>> {
        self.shared.holdings().await
    }

    /// Returns the processor time that the running nodes have used since their start.
    ///
    /// # Errors
    /// Returns an error if the system does not provide it.
    pub fn processor_time(&self) -> io::Result<Duration> {
        self.shared.processor_time()
    }

    /// Returns the nodes that exited by themselves, in order of time. Each is a finding about the system or its
    /// machine.
    pub fn unexpected_exits(&self) -> Vec<UnexpectedExit> {
        self.shared.unexpected_exits()
    }

    /// Returns the first failure of Tribunal's own parts, such as a broken SSH connection or a disk server that has
    /// died. It says nothing about the system, and the run cannot continue.
    pub fn lost_host(&self) -> Option<String> {
        self.harness().errors().into_iter().next()
    }

    pub(crate) fn harness(&self) -> &Harness {
        &self.shared.harness
    }

    /// Waits until all nodes answer and agree on a leader, for example after a heal.
    ///
    /// # Errors
    /// Returns an error if that takes too long; a node that is down does not answer.
    pub async fn wait_until_ready(&self, within: Duration) -> Result<(), WorldError> {
        self.shared.wait_until_ready(within, false).await
    }

    /// Undoes all faults, stops every node, waits for them, and removes their data unless it is to be kept.
    ///
    /// # Errors
    /// Returns an error if data cannot be removed; the children have ended all the same.
    pub async fn shutdown(self) -> Result<(), WorldError> {
        self.monitor.abort();
        self.shared.close();
        self.shared.terminate_all();
        let deadline = Instant::now() + TERMINATE_TIMEOUT;
        while self.shared.any_up() && Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        self.shared.kill_and_reap_all();
        self.shared.remove_data()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.monitor.abort();
        self.shared.close();
        self.shared.kill_and_reap_all();
        // There is nobody to report an error to.
        let _ = self.shared.remove_data();
    }
}

/// Monitors the nodes until the task is aborted.
async fn monitor(shared: Arc<Shared>) {
    let nodes = async {
        loop {
            shared.observe().await;
            tokio::time::sleep(MONITOR_INTERVAL).await;
        }
    };
    let ((), ()) = tokio::join!(nodes, shared.watch_described_leader());
}
