//! Moves a client to the leader, for systems in which only the leader serves.
//!
//! A request is never repeated: a client moves between two operations, and has a separate process for each node. Clients
//! with an odd number move as soon as there is a new leader. The others stay until their node fails a request, so that
//! an old leader and a new one are both tested.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use tribunal_history::NodeId;

use super::{ClientProcess, ClientStart, MessageClient};

/// The leader that the cluster has seen last.
#[derive(Clone, Debug, Default)]
pub(crate) struct KnownLeader(Arc<AtomicU16>);

impl KnownLeader {
    pub(crate) fn get(&self) -> Option<NodeId> {
        Some(NodeId(self.0.load(Ordering::Relaxed))).filter(|node| node.0 != 0)
    }

    pub(crate) fn set(&self, leader: Option<NodeId>) {
        self.0.store(leader.map_or(0, |node| node.0), Ordering::Relaxed);
    }
}

/// The nodes to which a client can move.
#[derive(Debug)]
pub(super) struct Router {
    starts: BTreeMap<NodeId, ClientStart>,
    /// The processes for the nodes that the client has left.
    idle: BTreeMap<NodeId, ClientProcess>,
    /// `None` if the system cannot name its leader, so that the client tries the nodes in turn.
    leader: Option<KnownLeader>,
    follows_leader_at_once: bool,
    /// True if the client has not chosen a node yet, or its node has failed a request.
    pub(super) must_choose: bool,
}

impl MessageClient {
    /// Lets the client move between the nodes in `starts`.
    pub(crate) fn routed(
        mut self,
        starts: BTreeMap<NodeId, ClientStart>,
        leader: Option<KnownLeader>,
        number: u32,
    ) -> Self {
        self.router = Some(Router {
            starts,
            idle: BTreeMap::new(),
            must_choose: leader.is_some(),
            leader,
            follows_leader_at_once: number % 2 == 1,
        });
        self
    }

    /// Moves to the node that should get the next request.
    pub(super) fn route(&mut self) {
        let Some(router) = &mut self.router else { return };
        let next = match &router.leader {
            Some(leader) => leader
                .get()
                .filter(|_| router.must_choose || router.follows_leader_at_once),
            None => {
                let mut nodes = router
                    .starts
                    .keys()
                    .filter(|node| **node > self.node)
                    .chain(router.starts.keys());
                nodes.next().copied().filter(|_| router.must_choose)
            }
        };
        let Some((node, start)) = next.and_then(|node| Some((node, router.starts.get(&node)?))) else {
            return;
        };
        router.must_choose = false;
        if node != self.node {
            router
                .idle
                .extend(self.running.take().map(|running| (self.node, running)));
            (self.node, self.start, self.running) = (node, start.clone(), router.idle.remove(&node));
        }
    }
}
