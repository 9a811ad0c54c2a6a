//! The interface of the environments in which a cluster can run.
//!
//! A world starts the nodes, injects faults into them, and reports their states. Workloads, nemesis, checks and reports
//! are the same in all worlds; they use a world through [`World`].
#![doc(hidden)]

pub mod operator;
pub mod recorder;

use std::future::Future;

use tribunal_env::Env;
use tribunal_history::NodeId;
use tribunal_nemesis::Target;
use tribunal_workload::Client;

pub use recorder::{ClusterRecorder, NoRecorder};

/// A running cluster with its clients, as used by the phases of a campaign.
pub trait World {
    /// The environment of clients and nemesis.
    type Env: Env;
    /// A client of one node.
    type Client: Client;
    /// The target of the nemesis.
    type Target: Target;

    /// Returns the nodes that are members at present, in order.
    fn nodes(&self) -> Vec<NodeId>;

    /// Returns the nodes over which the clients of the safety phase are spread, in order; some may become members
    /// later.
    fn homes(&self) -> Vec<NodeId> {
        self.nodes()
    }

    /// Returns the environment of the nemesis.
    fn env(&self) -> &Self::Env;

    /// Returns a handle for the nemesis.
    fn target(&self) -> Self::Target;

    /// Returns the environment of client `number` and its client of `node`, not connected yet.
    fn client(&self, number: u32, node: NodeId) -> (Self::Env, Self::Client);

    /// Returns a client for a workload beside that of the run. Only clients that depend on their workload differ.
    fn client_for(&self, _workload: &str, number: u32, node: NodeId) -> (Self::Env, Self::Client) {
        self.client(number, node)
    }

    /// Spawns a task of client `number`.
    fn spawn<T>(&self, number: u32, task: T) -> impl Future<Output = Result<T::Output, TaskLost>>
    where
        T: Future + Send + 'static,
        T::Output: Send + 'static;
}

/// The error for a task of ours that panicked or was cancelled, and so has no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("one of Tribunal's clients panicked; see standard error for its message")]
pub struct TaskLost;
