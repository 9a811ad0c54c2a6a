//! The client of one node.

use std::sync::Arc;
use std::time::Duration;

use tribunal_history::NodeId;
use tribunal_workload::classify::of_message;
use tribunal_workload::{Call, Client, Failure, Response};

use crate::nodes::Nodes;

/// A client that sends requests to one node through the cluster's network.
pub struct NodeClient {
    pub(crate) number: u32,
    pub(crate) node: NodeId,
    pub(crate) nodes: Arc<Nodes>,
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
        let request = self.nodes.network.send_request(self.number, self.node, body);
        match tokio::time::timeout(within, request.response()).await {
            Ok(Some(body)) => of_message(body),
            Ok(None) => Err(Failure::Broken(format!("{} is down", self.node))),
            Err(_) => Err(Failure::Deadline),
        }
    }
}
