//! The released interface to a [`RecordedCluster`] of one node.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tribunal_clients::BuiltInClient;
use tribunal_disk::model::FileTree;
use tribunal_disk::{Control, RecordingSettings};
use tribunal_history::NodeId;

use super::{Cluster, RecordedCluster, StartOptions};
use crate::support::error::WorldError;
use crate::system::System;
use crate::system::config::ClusterConfig;
use crate::system::network_mode::NetworkMode;

const NODE: NodeId = NodeId(1);

/// A cluster of one node, which nothing monitors or restarts.
#[derive(Debug)]
pub struct SingleNode(RecordedCluster);

impl SingleNode {
    /// Returns true if a node of this system can run alone on this machine.
    pub fn is_possible(system: &System) -> bool {
        system.require_local_nodes().is_ok() && system.require_size(1).is_ok()
    }

    /// Claims the node's addresses, on the network that the system asks for. `built_in` is the client that the system file
    /// names with `api`. This blocks, and must be called in a Tokio runtime.
    ///
    /// # Errors
    /// Returns an error if no addresses are free, or if this machine does not allow the network.
    pub fn open(config: ClusterConfig, built_in: Option<Arc<BuiltInClient>>) -> Result<Self, WorldError> {
        let network = NetworkMode::of(&config.system).unwrap_or_default();
        RecordedCluster::open(config, network, StartOptions::default().client(built_in)).map(Self)
    }

    /// Returns the cluster, for clients.
    pub fn cluster(&self) -> &Cluster {
        self.0.cluster()
    }

    /// Runs the system's build command, if it has one.
    ///
    /// # Errors
    /// Returns an error if the command fails.
    pub async fn build(&self) -> Result<(), WorldError> {
        self.0.build().await
    }

    /// Does what precedes the test, and returns the files that it leaves: those of `init`, or, if the system file has a
    /// `setup`, a built-in client or a special first start, those after a first run.
    ///
    /// # Errors
    /// Returns an error if a command or that run fails.
    pub async fn prepare(&self) -> Result<FileTree, WorldError> {
        Ok(self.0.prepare().await?[&NODE].clone())
    }

    /// Starts the node on these files, with empty logs. It must be down.
    ///
    /// # Errors
    /// Returns an error if the files cannot be written, or no process can be created.
    pub fn start(&self, files: &FileTree, settings: &RecordingSettings) -> Result<(), WorldError> {
        self.0.clear_logs()?;
        self.0.start(NODE, files, settings)
    }

    /// Probes the node once, and returns the reason if it is not ready.
    pub async fn unready(&self) -> Option<String> {
        self.0.unready(NODE).await
    }

    /// Returns the exit status and the last message of the node, if it is down.
    pub fn exit(&self) -> Option<String> {
        self.0.exit(NODE)
    }

    /// Kills the node, and waits until it is gone.
    ///
    /// # Errors
    /// Returns an error if it does not go.
    pub async fn kill(&self) -> Result<(), WorldError> {
        self.0.kill(&[NODE]).await
    }

    /// Runs the system file's `integrity` command, and returns its error.
    pub async fn check_integrity(&self, within: Duration) -> Option<String> {
        self.0.check_integrity(NODE, within).await
    }

    /// Returns the control files of the node's disk.
    pub fn control(&self) -> Control {
        self.0.control(NODE)
    }

    /// Returns the path of the node's output since its last start.
    pub fn log(&self) -> PathBuf {
        self.0.log(NODE)
    }

    /// Returns the number of bytes that the node and its client have printed since its last start.
    pub fn printed_bytes(&self) -> u64 {
        self.0.printed_bytes(NODE)
    }

    /// Returns the time that the first start may take.
    pub fn start_timeout(&self) -> Duration {
        self.0.start_timeout()
    }

    /// Returns the first failure of Tribunal's own parts, or of a command that cannot work.
    pub fn harness_error(&self) -> Option<String> {
        self.0.harness_error()
    }
}
