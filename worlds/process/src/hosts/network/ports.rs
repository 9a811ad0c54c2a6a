//! Keeps a test away from servers that it did not start.
//!
//! Without the private network, another program can take a node's port: before the node starts, while it is slow to
//! bind, or while it is down. With `SO_REUSEPORT` it can even join a running node. Finding the port free once therefore
//! proves nothing, and the guard asks the node's machine who owns the sockets that listen there.
//!
//! Tribunal's own connections are checked after they are established, and before their first byte. The user's commands
//! and client processes open their own, so all nodes are checked before each command and request. A server that appears
//! during that command or request can still receive it. The first conflict ends the run, and nothing is sent after it.
//!
//! The guard also checks before each start, and several times per second. Until it notices a server, that server can
//! receive traffic from the other nodes. A fault's `stop` command always runs. With `node.detached`, the ports are
//! checked only before the first start.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpStream};
use std::panic::RefUnwindSafe;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};
use std::{fmt, io, thread};

use futures_util::future::try_join_all;
use tribunal_agent::{Listener, SocketOwner};
use tribunal_history::NodeId;

use crate::support::error::WorldError;
use crate::support::harness::Harness;

/// Time for which a running node that held its client port is not checked again for commands and client processes.
const PROOF_LIFETIME: Duration = Duration::from_millis(100);

/// Number of scans that must find another owner. One scan can miss a process of the node that forks or exits.
const CONFIRMATIONS: u32 = 10;

const SCAN_INTERVAL: Duration = Duration::from_millis(25);

/// Time for an exiting process to release its sockets. It may be in an fsync.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout for connecting to another machine.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The network of a machine on which other programs could take a node's ports.
pub(crate) trait SharedNetwork: fmt::Debug + Send + Sync + RefUnwindSafe {
    /// Returns the name of the machine, unless it is this one.
    fn remote_name(&self) -> Option<&str>;

    /// Returns the sockets that listen on these addresses. It blocks.
    fn listeners(&self, addresses: &[SocketAddr]) -> io::Result<Vec<Listener>>;
}

/// The ports of a node that shares its network with other programs.
#[derive(Debug)]
pub(crate) struct NodePorts {
    pub(crate) network: Arc<dyn SharedNetwork>,
    /// The client address, followed by those for peers.
    pub(crate) addresses: Vec<SocketAddr>,
    /// True if a service starts the server for the node, so that only the check before its first start is possible.
    pub(crate) is_detached: bool,
}

/// The state of a node's client port, when no other program has any of its ports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientPort {
    /// The node listens on it.
    Open,
    Closed,
    /// The guard does not watch this node.
    Unwatched,
}

/// An address that cannot be shown to be free or the node's.
#[derive(Clone, Debug)]
struct PortConflict {
    at: SocketAddr,
    reason: String,
}

impl From<PortConflict> for WorldError {
    fn from(PortConflict { at, reason }: PortConflict) -> Self {
        Self::PortTaken { at, reason }
    }
}

/// The guard of a cluster's ports. The default guards nothing.
#[derive(Debug, Default)]
pub(crate) struct PortGuard {
    nodes: BTreeMap<NodeId, NodePorts>,
    /// The nodes whose ports were free before their first start.
    claimed: Mutex<BTreeMap<NodeId, PortHistory>>,
    conflict: OnceLock<PortConflict>,
    /// The receiver of that conflict. None once the cluster is closed.
    harness: Mutex<Option<Harness>>,
}

#[derive(Clone, Copy, Debug, Default)]
struct PortHistory {
    starts: u32,
    /// None while the node is down, or is being stopped.
    started: Option<Instant>,
    /// The start of the last scan that found the node on its client port.
    proved: Option<Instant>,
}

impl PortHistory {
    fn has_recent_proof(&self) -> bool {
        let times = self.started.zip(self.proved);
        times.is_some_and(|(started, proved)| started < proved && proved.elapsed() < PROOF_LIFETIME)
    }
}

impl PortGuard {
    pub(crate) fn new(nodes: BTreeMap<NodeId, NodePorts>) -> Self {
        Self {
            nodes,
            harness: Mutex::new(Some(Harness::current())),
            ..Self::default()
        }
    }

    /// Checks the ports of a node that is about to be prepared or started, and watches them from now on. It blocks.
    pub(crate) fn claim(&self, node: NodeId) -> Result<(), WorldError> {
        let Some(ports) = self.nodes.get(&node).filter(|_| self.history(node).is_none()) else {
            return self.check_blocking(node).map(drop);
        };
        let client_port = self.scan(node, ports)?;

        // Behind a jump host or an address translation, a host's address may mean another machine to us.
        let at = ports.addresses[0];
        if let Some(host) = ports.network.remote_name()
            && client_port == ClientPort::Closed
            && TcpStream::connect_timeout(&at, CONNECT_TIMEOUT).is_ok()
        {
            let reason = format!(
                "from this machine, that address leads to another server, not to {node} on {host}; use the private network"
            );
            return Err(self.fail(at, reason));
        }

        lock(&self.claimed).entry(node).or_default();
        Ok(())
    }

    /// Records that a node has been started.
    pub(crate) fn mark_started(&self, node: NodeId) {
        if let Some(history) = lock(&self.claimed).get_mut(&node) {
            history.starts += 1;
            history.started = Some(Instant::now());
        }
    }

    /// Records that a node may release its ports at any moment.
    pub(crate) fn mark_stopping(&self, node: NodeId) {
        if let Some(history) = lock(&self.claimed).get_mut(&node) {
            history.started = None;
        }
    }

    /// Stops reporting conflicts, since the cluster is giving up its ports.
    pub(crate) fn close(&self) {
        *lock(&self.harness) = None;
    }

    /// Returns the first conflict so far.
    pub(crate) fn require_no_conflict(&self) -> Result<(), WorldError> {
        self.conflict
            .get()
            .map_or(Ok(()), |conflict| Err(conflict.clone().into()))
    }

    /// Checks every node, before a program runs that could connect to any of them.
    pub(crate) async fn check_all(self: &Arc<Self>) -> Result<(), WorldError> {
        let is_due = |node: &&NodeId| self.history(**node).is_some_and(|history| !history.has_recent_proof());
        let checks: Vec<_> = self.nodes.keys().filter(is_due).map(|node| self.check(*node)).collect();
        try_join_all(checks).await?;
        self.require_no_conflict()
    }

    /// Checks that no other program listens on a node's ports at present.
    pub(crate) async fn check(self: &Arc<Self>, node: NodeId) -> Result<ClientPort, WorldError> {
        if self.watched(node).is_none() {
            return self.check_blocking(node);
        }
        let guard = Arc::clone(self);
        let check =
            Harness::current().spawn_blocking("the check of a node's ports", move || guard.check_blocking(node));
        check.await.unwrap_or(Err(WorldError::Closed))
    }

    /// Like [`PortGuard::check`], but blocks.
    pub(crate) fn check_blocking(&self, node: NodeId) -> Result<ClientPort, WorldError> {
        self.require_no_conflict()?;
        self.watched(node)
            .map_or(Ok(ClientPort::Unwatched), |ports| self.scan(node, ports))
    }

    /// Returns true if a node that started less than `patience` ago has yet to open its client port. Not every node has
    /// one: `is_expected` is the guess for its first start, and later starts go by the earlier ones.
    pub(crate) async fn is_opening(self: &Arc<Self>, node: NodeId, is_expected: bool, patience: Duration) -> bool {
        let history = self.history(node).unwrap_or_default();
        let uses_port = history.proved.is_some() || is_expected && history.starts == 1;
        let is_new = |started: Instant| started.elapsed() < patience && history.proved < Some(started);
        uses_port && history.started.is_some_and(is_new) && matches!(self.check(node).await, Ok(ClientPort::Closed))
    }

    fn watched(&self, node: NodeId) -> Option<&NodePorts> {
        self.nodes.get(&node).filter(|ports| !ports.is_detached)
    }

    fn history(&self, node: NodeId) -> Option<PortHistory> {
        lock(&self.claimed).get(&node).copied()
    }

    fn scan(&self, node: NodeId, ports: &NodePorts) -> Result<ClientPort, WorldError> {
        let host = ports.network.remote_name().unwrap_or("this machine");
        let client = ports.addresses[0];
        let unlisted = |error| self.fail(client, format!("cannot list the sockets of {host}: {error}"));
        let began = Instant::now();

        let mut sightings = 0;
        let listeners = loop {
            let listeners = ports.network.listeners(&ports.addresses).map_err(unlisted)?;
            let Some(foreign) = self.first_foreign(&listeners).map_err(unlisted)? else {
                break listeners;
            };
            sightings += u32::from(foreign.owner == SocketOwner::Other);
            if sightings == CONFIRMATIONS || foreign.owner == SocketOwner::Unknown && began.elapsed() > EXIT_TIMEOUT {
                return Err(self.fail(foreign.address, self.describe_taken_port(node, host)));
            }
            thread::sleep(SCAN_INTERVAL);
        };

        if listeners.iter().all(|listener| listener.address != client) {
            return Ok(ClientPort::Closed);
        }
        if let Some(history) = lock(&self.claimed).get_mut(&node) {
            history.proved = Some(began);
        }
        Ok(ClientPort::Open)
    }

    /// Returns a listener that belongs to no node. A node that binds a wildcard also covers the addresses of the others.
    fn first_foreign(&self, listeners: &[Listener]) -> io::Result<Option<Listener>> {
        let mut suspects = listeners.to_vec();
        suspects.retain(|listener| listener.owner != SocketOwner::Node);
        for ports in self.nodes.values() {
            if suspects.is_empty() {
                break;
            }
            let addresses: Vec<_> = suspects.iter().map(|suspect| suspect.address).collect();
            for seen in ports.network.listeners(&addresses)? {
                suspects.retain(|suspect| seen.owner != SocketOwner::Node || seen.inode != suspect.inode);
            }
        }
        Ok(suspects.first().copied())
    }

    fn describe_taken_port(&self, node: NodeId, host: &str) -> String {
        let mut reason =
            format!("another program on {host} has this port of {node}; stop that program, or use the private network");
        if self.history(node).is_some_and(|history| history.starts > 0) {
            reason += "; if a service starts it for the node's command, set `node.detached = true` in the system file";
        }
        reason
    }

    /// Ends the run, and returns its first conflict.
    fn fail(&self, at: SocketAddr, reason: String) -> WorldError {
        let error = WorldError::from(self.conflict.get_or_init(|| PortConflict { at, reason }).clone());
        if let Some(harness) = &*lock(&self.harness) {
            harness.report(&error);
        }
        error
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
