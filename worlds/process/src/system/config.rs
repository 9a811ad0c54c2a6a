//! The configuration of a cluster.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tribunal_clients::BuiltInClient;

use super::network_mode::NetworkMode;
use super::{Snapshots, System};

/// The configuration of a cluster.
#[derive(Clone, Debug)]
pub struct ClusterConfig {
    /// The system under test.
    pub system: System,
    /// Number of members at the start, 1 to [`NODES_MAX`](crate::addresses::NODES_MAX) together with the spares.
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
    /// The client port of n1 on 127.0.0.1; see `Addresses::claim_with_ports`.
    pub base_port: Option<u16>,
    /// True if nodes connect to each other directly, so that they cannot be isolated.
    pub bypass_links: bool,
    /// True if each node has a simulated disk, which can fail and which loses unsynced data when the node is killed: a
    /// file system in user space over its data directory.
    pub own_disks: bool,
    /// True if nodes of the bundled store write no evidence, whose cost would distort a measurement.
    pub no_evidence: bool,
    /// True if the private network keeps the latest packets between the nodes.
    pub captures_traffic: bool,
    /// True if data directories are kept after the shutdown.
    pub keep_data: bool,
    /// Time limit for the start, until all nodes respond and agree on a leader.
    pub start_timeout: Duration,
    /// The network between the nodes.
    pub network: NetworkMode,
    /// True if this machine is known not to allow the private network, so that messages do not recommend it.
    pub lacks_private_network: bool,
    /// The built-in client that the system file names. On nodes that are already running, the caller must tear it down.
    pub built_in: Option<Arc<BuiltInClient>>,
    /// Flags that each node of etcd or of the bundled store gets after Tribunal's own.
    pub etcd_flags: Vec<String>,
    /// The name of the workload, for an embedded engine.
    pub workload: Option<String>,
    /// True if member changes may begin during faults, leave a removed node running, and crash a new one.
    pub disturbs_member_changes: bool,
}

impl ClusterConfig {
    /// Returns the default configuration for a system: etcd's timers, links that can be cut, 30 seconds to start, or the
    /// time that the system's file allows.
    pub fn new(system: System, nodes: u16, run_dir: impl Into<PathBuf>) -> Self {
        let start_timeout = system
            .file()
            .map_or(Duration::from_secs(30), |file| file.timeouts.start);
        let api = system.file().and_then(|file| file.client.api.clone());
        Self {
            network: NetworkMode::of(&system).unwrap_or_default(),
            lacks_private_network: false,
            built_in: api.map(|settings| Arc::new(BuiltInClient::new(settings.api, settings.options, None))),
            etcd_flags: Vec::new(),
            workload: None,
            disturbs_member_changes: false,
            system,
            nodes,
            spares: 0,
            seed: 0,
            run_dir: run_dir.into(),
            trampoline: crate::support::helper::path(),
            heartbeat: Duration::from_millis(100),
            election: Duration::from_secs(1),
            snapshots: Snapshots::default(),
            upgrade_to: None,
            no_evidence: false,
            base_port: None,
            bypass_links: false,
            own_disks: false,
            captures_traffic: false,
            keep_data: false,
            start_timeout,
        }
    }
}
