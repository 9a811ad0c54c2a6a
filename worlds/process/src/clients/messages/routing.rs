//! Moves a client to the leader, for systems in which only the leader serves.
//!
//! A request is never repeated: a client moves between two operations, and has a separate transport for each node. Clients
//! with an odd number move as soon as there is a new leader. The others stay until their node fails a request, so that
//! an old leader and a new one are both tested.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::time::{Duration, Instant};

use tribunal_history::NodeId;

use super::{MessageClient, Transport};

/// The time without a known leader after which a client tries the nodes in turn.
const LEADER_PATIENCE: Duration = Duration::from_secs(2);

/// The leader that the cluster has seen last.
#[derive(Clone, Debug, Default)]
pub(crate) struct KnownLeader {
    current: Arc<AtomicU16>,
    /// False until there has been one. A status need not name the leader at all.
    was_known: Arc<AtomicBool>,
}

impl KnownLeader {
    pub(crate) fn get(&self) -> Option<NodeId> {
        Some(NodeId(self.current.load(Ordering::Relaxed))).filter(|node| node.0 != 0)
    }

    pub(crate) fn set(&self, leader: Option<NodeId>) {
        self.current.store(leader.map_or(0, |node| node.0), Ordering::Relaxed);
        self.was_known.fetch_or(leader.is_some(), Ordering::Relaxed);
    }
}

/// Decides when a client moves.
#[derive(Debug)]
pub(super) struct Router {
    /// `None` if the system cannot name its leader, so that the client tries the nodes in turn.
    leader: Option<KnownLeader>,
    follows_leader_at_once: bool,
    /// False if the client must never ask a node that is not known to lead.
    may_try_followers: bool,
    /// The time since which it has been without a leader.
    leaderless_since: Option<Instant>,
    /// True if the client has not chosen a node yet, or its node has failed a request.
    pub(super) must_choose: bool,
}

impl MessageClient {
    /// Lets the client move between the nodes in `transports`.
    pub(crate) fn with_routing(
        mut self,
        transports: BTreeMap<NodeId, Transport>,
        leader: Option<KnownLeader>,
        number: u32,
        may_try_followers: bool,
    ) -> Self {
        self.transports.extend(transports);
        self.router = Some(Router {
            must_choose: leader.is_some(),
            leader,
            follows_leader_at_once: number % 2 == 1,
            may_try_followers,
            leaderless_since: None,
        });
        self
    }

    /// Moves to the node that should get the next request.
    pub(super) fn select_next_node(&mut self) {
        let Some(router) = &mut self.router else { return };
        let known = router.leader.as_ref();
        let is_leaderless = known.is_some_and(|leader| leader.get().is_none());
        router.leaderless_since = is_leaderless.then(|| router.leaderless_since.unwrap_or_else(Instant::now));

        // The new leader may serve without saying so. The cluster must not get the blame for requests that it never got.
        let is_overdue = router
            .leaderless_since
            .is_some_and(|since| since.elapsed() > LEADER_PATIENCE);
        let must_search = is_overdue && router.may_try_followers;
        let next = match known.filter(|leader| leader.was_known.load(Ordering::Relaxed) && !must_search) {
            Some(leader) => leader
                .get()
                .filter(|_| router.must_choose || router.follows_leader_at_once),
            None => {
                let mut nodes = self
                    .transports
                    .keys()
                    .filter(|node| **node > self.node)
                    .chain(self.transports.keys());
                nodes.next().copied().filter(|_| router.must_choose)
            }
        };
        if let Some(node) = next.filter(|node| self.transports.contains_key(node)) {
            self.node = node;
            router.must_choose = false;
        }
    }
}
