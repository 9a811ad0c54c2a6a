//! Cuts between clients and a node, made at the clients' sockets.
//!
//! During a cut, bytes wait and new connections hang. Afterwards the bytes are delivered, in order, so a node may get a
//! request whose client has given up. A proxy would accept connections to a node that is down, and so make requests
//! indeterminate that were never sent.
//!
//! On the private network, the switch also cuts the node off from the host of client processes.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker, ready};

use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tonic::transport::Uri;
use tribunal_history::{Direction, NodeId};
use tribunal_nemesis::Effect;
use tribunal_switch::Impairment;

use super::{Dialer, NetworkHost, RuleGuard};

/// The cuts in force. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClientPartitions {
    cuts: Arc<Mutex<BTreeMap<NodeId, ClientPartition>>>,
    dialer: Dialer,
}

#[derive(Debug)]
struct ClientPartition {
    /// The direction, seen from the node.
    direction: Direction,
    /// One waker for each connection that is held.
    waiting: Vec<Waker>,
    /// The cut in the switch, on the private network.
    rule: Option<RuleGuard>,
}

impl Drop for ClientPartition {
    fn drop(&mut self) {
        self.waiting.drain(..).for_each(Waker::wake);
    }
}

/// Returns the routes between a node and its clients in this direction.
fn client_routes(node: NodeId, direction: Direction) -> Vec<(NetworkHost, NetworkHost)> {
    let inbound = (NetworkHost::Clients, NetworkHost::Node(node));
    let outbound = (NetworkHost::Node(node), NetworkHost::Clients);
    match direction {
        Direction::Both => vec![inbound, outbound],
        Direction::Inbound => vec![inbound],
        Direction::Outbound => vec![outbound],
    }
}

impl ClientPartitions {
    pub(crate) fn new(dialer: Dialer) -> Self {
        let cuts = Arc::default();
        Self { cuts, dialer }
    }

    /// Cuts these nodes off from their clients.
    pub(crate) fn partition(&self, nodes: &[NodeId], direction: Direction) {
        for node in nodes {
            let network = self.dialer.network();
            let cut = ClientPartition {
                direction,
                waiting: Vec::new(),
                rule: network.map(|network| network.impair(client_routes(*node, direction), Impairment::Cut)),
            };
            self.lock().insert(*node, cut);
        }
    }

    /// Ends the cuts of these nodes.
    pub(crate) fn heal(&self, nodes: &[NodeId]) {
        self.lock().retain(|node, _| !nodes.contains(node));
    }

    /// Returns the traffic that the cuts of these nodes have blocked.
    pub(crate) fn observed_effect(&self, nodes: &[NodeId]) -> Effect {
        let mut connections = 0;
        let mut bytes = 0;
        for (node, cut) in self.lock().iter().filter(|(node, _)| nodes.contains(node)) {
            connections += cut.waiting.len();
            for route in client_routes(*node, cut.direction) {
                bytes += cut.rule.as_ref().map_or(0, |rule| rule.affected_traffic(route).bytes);
            }
        }
        match (connections, bytes) {
            (0, 0) => Effect::NotYet("no client has used the node since the fault began".to_owned()),
            (0, _) => Effect::Proved(format!("dropped {bytes} bytes of client traffic")),
            _ => Effect::Proved(format!("connections of clients held: {connections}")),
        }
    }

    /// Connects to a node as soon as it is not cut off.
    pub(crate) async fn connect(self, node: NodeId, uri: Uri) -> io::Result<TokioIo<PartitionableSocket>> {
        poll_fn(|context| self.poll_unblocked(node, Direction::Both, context)).await;
        let host = uri.host().unwrap_or_default();
        let address = format!("{host}:{}", uri.port_u16().unwrap_or(80));
        let stream = self.dialer.connect(node, &address).await?;
        Ok(TokioIo::new(PartitionableSocket {
            stream,
            node,
            cuts: self,
        }))
    }

    fn poll_unblocked(&self, node: NodeId, needed: Direction, context: &Context<'_>) -> Poll<()> {
        let mut cuts = self.lock();
        let blocks =
            |cut: &&mut ClientPartition| cut.direction == needed || [cut.direction, needed].contains(&Direction::Both);
        let Some(cut) = cuts.get_mut(&node).filter(blocks) else {
            return Poll::Ready(());
        };
        if !cut.waiting.iter().any(|waker| waker.will_wake(context.waker())) {
            cut.waiting.push(context.waker().clone());
        }
        Poll::Pending
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, ClientPartition>> {
        self.cuts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A connection to a node that stalls while the node is cut off.
pub(crate) struct PartitionableSocket {
    stream: TcpStream,
    node: NodeId,
    cuts: ClientPartitions,
}

impl AsyncRead for PartitionableSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // An idle connection does not count as held.
        ready!(self.stream.poll_read_ready(context))?;
        ready!(self.cuts.poll_unblocked(self.node, Direction::Outbound, context));
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for PartitionableSocket {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.cuts.poll_unblocked(self.node, Direction::Inbound, context));
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
