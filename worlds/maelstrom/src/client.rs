//! The client of one node.

use std::sync::Arc;
use std::time::Duration;

use tribunal_history::NodeId;
use tribunal_workload::classify::of_message;
use tribunal_workload::{Call, Client, Failure, Response};

use crate::network::Network;
use crate::nodes::Nodes;

/// A client that sends requests to one node through the cluster's network.
pub struct NodeClient {
    number: u32,
    node: NodeId,
    nodes: Arc<Nodes>,
    network: Network,
}

impl NodeClient {
    pub(crate) fn new(number: u32, node: NodeId, nodes: Arc<Nodes>, network: Network) -> Self {
        Self {
            number,
            node,
            nodes,
            network,
        }
    }
}

impl Client for NodeClient {
    fn node(&self) -> NodeId {
        self.node
    }

    async fn connect(&mut self, _: Duration) -> Result<(), Failure> {
        match self.nodes.is_ready(self.node) {
            true => Ok(()),
            false => Err(Failure::NotSent(format!("{} is down", self.node))),
        }
    }

    async fn call(&mut self, call: Call, within: Duration) -> Result<Response, Failure> {
        let Call::Message(body) = call else {
            return Err(Failure::NotSent("Maelstrom's nodes only accept messages".to_owned()));
        };
        let request = self.network.request(self.number, self.node, body);
        match tokio::time::timeout(within, request.response()).await {
            Ok(Some(body)) => of_message(body),
            Ok(None) => Err(Failure::Broken(format!("{} is down", self.node))),
            Err(_) => Err(Failure::Deadline),
        }
    }
}
