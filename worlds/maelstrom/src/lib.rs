//! Clusters of nodes that were written for [Maelstrom](https://github.com/jepsen-io/maelstrom).
//!
//! Each node is a child process that reads messages from standard input and writes messages to standard output. All
//! messages go through a network in Tribunal's own process, which delays and drops them, records them in a [`journal`],
//! and provides Maelstrom's key-value services. A [`Cluster`] is a [`World`], and its [`Faults`] are the nemesis' target.
#![doc(hidden)]
#![expect(
    clippy::disallowed_methods,
    reason = "nodes are real processes; no simulated code is in this crate"
)]

mod client;
pub mod example;
mod faults;
pub mod journal;
mod network;
mod nodes;
mod numbers;
mod services;
mod topology;

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::task::AbortHandle;
use tribunal_history::NodeId;
use tribunal_world::{ClusterRecorder, TaskLost, World};
use tribunal_world_process::{Harness, ToolEnv};

pub(crate) use self::client::NodeClient;
pub use self::faults::{Faults, schedule};
use self::journal::Journal;
use self::network::Network;
pub use self::network::{Distribution, Statistics};
use self::nodes::Nodes;
pub use self::topology::Topology;

/// A function that prints a line for the user.
pub type Printer = fn(&str);

/// The settings of a cluster. Start with `Config::default()` and set the program, the nodes and what else differs.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Config {
    /// The program of a node.
    pub program: PathBuf,
    /// The program's arguments.
    pub arguments: Vec<OsString>,
    /// The names of the nodes.
    pub nodes: Vec<NodeId>,
    /// The topology that nodes receive after `init`, if any.
    pub topology: Option<Topology>,
    /// The mean latency of messages between nodes, and between nodes and services.
    pub latency: Duration,
    /// The distribution of latencies.
    pub distribution: Distribution,
    /// The fraction of those messages that is lost, from 0 to 1.
    pub loss: f64,
    /// Receives the standard error of the nodes.
    pub log_stderr: Option<Printer>,
    /// Receives each message when it is sent.
    pub log_sent: Option<Printer>,
    /// Receives each message when it arrives.
    pub log_received: Option<Printer>,
}

/// Running nodes and their network. The nodes are killed when it is dropped.
pub struct Cluster {
    env: ToolEnv,
    nodes: Arc<Nodes>,
    delivery: AbortHandle,
}

impl Cluster {
    /// Starts the nodes on the current tokio runtime, with their logs and the journal in `dir`. The run's clients have
    /// numbers below `clients`, and its history begins at the time `origin` on the clock of `env`.
    pub fn start(
        config: &Config,
        (env, origin): (ToolEnv, Duration),
        dir: &Path,
        clients: u32,
        recorder: Arc<dyn ClusterRecorder>,
    ) -> io::Result<Self> {
        let network = Network::new(config, &env, origin, Journal::create(dir)?);
        let cluster = Self {
            nodes: Nodes::new(config, dir, clients, network.clone(), recorder)?,
            delivery: Harness::current()
                .spawn("the network", network.run_delivery_loop())
                .abort_handle(),
            env,
        };
        cluster.nodes.start(&config.nodes)?;
        Ok(cluster)
    }

    /// Waits until every node has acknowledged `init`. The error says which node did not, and why.
    pub async fn ready(&self) -> Result<(), String> {
        self.nodes.wait_until_ready().await.map_err(|error| error.to_string())
    }

    /// Watches the logs of the nodes, and returns when a node has exited or filled its log.
    pub async fn supervise(&self) {
        self.nodes.supervise().await;
    }

    /// Describes the nodes that exited unexpectedly or violated the protocol at a restart.
    pub fn failures(&self) -> Vec<String> {
        self.nodes.failures()
    }

    /// Returns the exits that [`Self::failures`] describes.
    pub fn crashes(&self) -> Vec<tribunal_history::crash::NodeExit> {
        self.nodes.crashes()
    }

    /// Kills the nodes, closes the journal, and returns the network's counts.
    pub fn shutdown(self) -> io::Result<Statistics> {
        self.nodes.shutdown();
        self.nodes.network.close()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.nodes.shutdown();
        self.delivery.abort();
    }
}

impl World for Cluster {
    type Env = ToolEnv;
    type Client = NodeClient;
    type Target = Faults;

    fn nodes(&self) -> Vec<NodeId> {
        self.nodes.node_ids().to_vec()
    }

    fn env(&self) -> &ToolEnv {
        &self.env
    }

    fn target(&self) -> Faults {
        let nodes = Arc::clone(&self.nodes);
        Faults {
            nodes,
            partitions: Vec::new(),
        }
    }

    fn client(&self, number: u32, node: NodeId) -> (ToolEnv, NodeClient) {
        let nodes = Arc::clone(&self.nodes);
        (self.env.clone(), NodeClient { number, node, nodes })
    }

    fn spawn<T>(&self, _: u32, task: T) -> impl Future<Output = Result<T::Output, TaskLost>>
    where
        T: Future + Send + 'static,
        T::Output: Send + 'static,
    {
        let handle = Harness::current().spawn("a client", task);
        async move { handle.await.map_err(|_| TaskLost) }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
