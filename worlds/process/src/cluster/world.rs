//! The [`World`] of a cluster of processes.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use tribunal_history::NodeId;
use tribunal_workload::{Call, Client, Exchange, Failure, FaultyClient, Lie, Response, Service, ServiceResponse};

use crate::clients::client::TonicClient;
use crate::clients::messages::MessageClient;
use crate::cluster::{Cluster, ClusterTarget};
use crate::support::env::ToolEnv;
use tribunal_world::{TaskLost, World};

/// A client of a node, of the kind that the system needs.
#[derive(Debug)]
pub enum ProcessClient {
    /// A client of etcd's API.
    Etcd(Box<TonicClient>),
    /// A process that uses Maelstrom's messages.
    Messages(Box<MessageClient>),
}

impl ProcessClient {
    /// Tells a client that is a process which workload it serves, since several have a request `read`.
    #[must_use]
    pub fn for_workload(mut self, name: &str) -> Self {
        if let Self::Messages(client) = &mut self {
            client.set_workload(name);
        }
        self
    }
}

impl Client for ProcessClient {
    fn node(&self) -> NodeId {
        match self {
            Self::Etcd(client) => client.node(),
            Self::Messages(client) => client.node(),
        }
    }

    fn redirected_to(&self) -> Option<NodeId> {
        match self {
            Self::Etcd(_) => None,
            Self::Messages(client) => client.redirected_to(),
        }
    }

    fn last_exchange(&self) -> Option<Exchange> {
        match self {
            Self::Etcd(_) => None,
            Self::Messages(client) => client.last_exchange(),
        }
    }

    fn stay_at_node(&mut self) {
        if let Self::Messages(client) = self {
            client.stay_at_node();
        }
    }

    async fn connect(&mut self, within: Duration) -> Result<(), Failure> {
        match self {
            Self::Etcd(client) => client.connect(within).await,
            Self::Messages(client) => client.connect(within).await,
        }
    }

    async fn call(&mut self, call: Call, within: Duration) -> Result<Response, Failure> {
        match self {
            Self::Etcd(client) => client.call(call, within).await,
            Self::Messages(client) => client.call(call, within).await,
        }
    }

    async fn serve(&mut self, service: Service, within: Duration) -> Result<ServiceResponse, Failure> {
        match self {
            Self::Etcd(client) => client.serve(service, within).await,
            Self::Messages(client) => client.serve(service, within).await,
        }
    }
}

/// A running cluster with clients in real time.
#[derive(Debug)]
pub struct ProcessWorld<'a> {
    env: ToolEnv,
    cluster: &'a Cluster,
    /// Numbers the operations of all clients, for the nodes' evidence.
    operations: Arc<AtomicU64>,
    lie: Option<Lie>,
}

impl<'a> ProcessWorld<'a> {
    /// Creates the world of `cluster`.
    pub fn new(env: ToolEnv, cluster: &'a Cluster) -> Self {
        Self {
            env,
            cluster,
            operations: Arc::default(),
            lie: None,
        }
    }

    /// Returns the same world, with clients that inject wrong responses of this kind.
    #[must_use]
    pub fn lying(self, lie: Option<Lie>) -> Self {
        Self { lie, ..self }
    }

    /// Returns those of `nodes` to which clients connect.
    fn serving_nodes(&self, mut nodes: Vec<NodeId>) -> Vec<NodeId> {
        nodes.retain(|node| self.cluster.serves_clients(*node));
        nodes
    }

    /// Returns a client that always uses the same node, whatever happens to it.
    pub fn pinned(&self, node: NodeId) -> TonicClient {
        self.cluster.etcd_client(node, self.operations.clone())
    }

    /// Returns client `number` of the run, without injected errors.
    pub fn honest_client(&self, number: u32, node: NodeId) -> ProcessClient {
        if let Some(client) = self.cluster.message_client(node, number) {
            return ProcessClient::Messages(Box::new(client));
        }
        if let Some(url) = self.cluster.system_file_etcd_url(node) {
            let client = TonicClient::new(node, &url, self.operations.clone());
            let client = client.unwrap_or_else(|error| panic!("{url} was looked at when its file was read: {error}"));
            return ProcessClient::Etcd(Box::new(client.with_partitions(self.cluster.client_partitions())));
        }
        let target = self.cluster.target();
        let url = |node| format!("http://{}", target.endpoint(node));
        let urls = self.cluster.hosts().into_iter().map(|node| (node, url(node)));
        let client = TonicClient::new(node, &url(node), self.operations.clone())
            .and_then(|client| client.moving(self.cluster.membership(), urls))
            .unwrap_or_else(|error| panic!("{} is made by us: {error}", url(node)));
        ProcessClient::Etcd(Box::new(client.with_partitions(self.cluster.client_partitions())))
    }
}

impl World for ProcessWorld<'_> {
    type Env = ToolEnv;
    type Client = FaultyClient<ProcessClient>;
    type Target = ClusterTarget;

    fn nodes(&self) -> Vec<NodeId> {
        self.serving_nodes(self.cluster.nodes())
    }

    fn homes(&self) -> Vec<NodeId> {
        self.serving_nodes(self.cluster.hosts())
    }

    fn env(&self) -> &ToolEnv {
        &self.env
    }

    fn target(&self) -> ClusterTarget {
        self.cluster.target()
    }

    fn client(&self, number: u32, node: NodeId) -> (ToolEnv, FaultyClient<ProcessClient>) {
        (
            self.env.clone(),
            FaultyClient::new(self.honest_client(number, node), self.lie),
        )
    }

    fn spawn<T>(&self, _: u32, task: T) -> impl Future<Output = Result<T::Output, TaskLost>>
    where
        T: Future + Send + 'static,
        T::Output: Send + 'static,
    {
        let handle = self.cluster.harness().spawn("a client", task);
        async move { handle.await.map_err(|_| TaskLost) }
    }
}
