//! Clients of a cluster of processes: the built-in ones, and your own.

use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tribunal_clients::{Api, Options};
use tribunal_history::NodeId;
use tribunal_workload::classify::of_message;
use tribunal_workload::definition::Protocol;
use tribunal_workload::{Call, Client, Exchange, Failure, Response, Service, ServiceResponse};
use tribunal_world_process::{Cluster, ProcessWorld};

/// A node of the running cluster.
#[derive(Clone, Debug)]
pub struct Node {
    id: NodeId,
    address: String,
    data_dir: PathBuf,
}

impl Node {
    #[doc(hidden)]
    pub fn from_cluster(cluster: &Cluster, id: NodeId) -> Self {
        Self {
            id,
            address: cluster.client_address(id),
            data_dir: cluster.data_dir(id),
        }
    }

    /// Returns its name, which displays as `n1`, `n2` and so on.
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// Returns the `HOST:PORT` at which it serves clients: `{client}` in a system file.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Returns its data directory: `{data}` in a system file.
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }
}

/// A kind of client. Implement it to reach your store through its Rust driver instead of a client process.
pub trait ClientFactory: Send + Sync + 'static {
    /// Returns the name in the registry.
    fn name(&self) -> &str;

    /// Returns the kind of requests that its clients understand.
    fn protocol(&self) -> Protocol {
        Protocol::Messages
    }

    /// Creates a client that is not connected yet. It runs on a Tokio runtime.
    fn client(&self, context: &ClientContext<'_>) -> BoxClient;
}

/// What a [`ClientFactory`] knows about the client that it creates.
#[derive(Debug)]
pub struct ClientContext<'a> {
    #[doc(hidden)]
    pub world: &'a ProcessWorld<'a>,
    #[doc(hidden)]
    pub number: u32,
    #[doc(hidden)]
    pub node: Node,
    #[doc(hidden)]
    pub workload: &'a str,
}

impl ClientContext<'_> {
    /// Returns the node to which the client sends its requests.
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// Returns the name of the run's workload.
    pub fn workload(&self) -> &str {
        self.workload
    }

    /// Returns the client's number, which is unique in the run.
    pub fn number(&self) -> u32 {
        self.number
    }
}

/// A client that the system comes with: gRPC for etcd's API, or the command in a system file.
pub(crate) struct SystemClient(pub Protocol);

impl SystemClient {
    pub(crate) fn name_for(protocol: Protocol) -> &'static str {
        if protocol == Protocol::Etcd { "etcd" } else { "command" }
    }
}

impl ClientFactory for SystemClient {
    fn name(&self) -> &str {
        Self::name_for(self.0)
    }

    fn protocol(&self) -> Protocol {
        self.0
    }

    fn client(&self, context: &ClientContext<'_>) -> BoxClient {
        let client = context.world.honest_client(context.number, context.node.id);
        BoxClient::new(client.for_workload(context.workload))
    }
}

/// A [`Client`] of any type.
pub struct BoxClient(Box<dyn ErasedClient>);

impl BoxClient {
    /// Wraps a client.
    pub fn new(client: impl Client) -> Self {
        Self(Box::new(client))
    }
}

impl Client for BoxClient {
    fn node(&self) -> NodeId {
        self.0.erased_node()
    }

    fn redirected_to(&self) -> Option<NodeId> {
        self.0.erased_redirected_to()
    }

    fn last_exchange(&self) -> Option<Exchange> {
        self.0.erased_last_exchange()
    }

    fn stay_at_node(&mut self) {
        self.0.erased_stay_at_node();
    }

    fn connect(&mut self, within: Duration) -> impl Future<Output = Result<(), Failure>> + Send {
        self.0.erased_connect(within)
    }

    async fn call(&mut self, call: Call, within: Duration) -> Result<Response, Failure> {
        match self.0.erased_call(call, within).await? {
            // Otherwise an error such as `timeout` would count as a definite failure and cause false violations.
            Response::Message(body) => of_message(body),
            response => Ok(response),
        }
    }

    fn serve(
        &mut self,
        service: Service,
        within: Duration,
    ) -> impl Future<Output = Result<ServiceResponse, Failure>> + Send {
        self.0.erased_serve(service, within)
    }
}

/// [`Client`] with boxed futures, so that it can be a trait object.
trait ErasedClient: Send {
    fn erased_node(&self) -> NodeId;
    fn erased_redirected_to(&self) -> Option<NodeId>;
    fn erased_last_exchange(&self) -> Option<Exchange>;
    fn erased_stay_at_node(&mut self);
    fn erased_connect(&mut self, within: Duration) -> BoxFuture<'_, Result<(), Failure>>;
    fn erased_call(&mut self, call: Call, within: Duration) -> BoxFuture<'_, Result<Response, Failure>>;
    fn erased_serve(&mut self, service: Service, within: Duration) -> BoxFuture<'_, Result<ServiceResponse, Failure>>;
}

impl<C: Client> ErasedClient for C {
    fn erased_node(&self) -> NodeId {
        self.node()
    }

    fn erased_redirected_to(&self) -> Option<NodeId> {
        self.redirected_to()
    }

    fn erased_last_exchange(&self) -> Option<Exchange> {
        self.last_exchange()
    }

    fn erased_stay_at_node(&mut self) {
        self.stay_at_node();
    }

    fn erased_connect(&mut self, within: Duration) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(self.connect(within))
    }

    fn erased_call(&mut self, call: Call, within: Duration) -> BoxFuture<'_, Result<Response, Failure>> {
        Box::pin(self.call(call, within))
    }

    fn erased_serve(&mut self, service: Service, within: Duration) -> BoxFuture<'_, Result<ServiceResponse, Failure>> {
        Box::pin(self.serve(service, within))
    }
}

/// A built-in client, with the defaults of its system.
#[derive(Clone, Debug)]
pub struct ClientChoice {
    pub api: &'static Api,
    pub options: Options,
}
