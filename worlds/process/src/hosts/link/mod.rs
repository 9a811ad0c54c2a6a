//! Links between nodes: a proxy in front of each node's peer listener, on which directed links can be cut.
//!
//! A node advertises its link instead of its own address, so all traffic between nodes passes through the proxy. The
//! dialler of each connection is identified (`link/dialler.rs`), so both directions are known: data from the dialler A
//! to the owner B of the link belongs to A→B, the responses belong to B→A. That works for any system, whichever side
//! dials.
//!
//! A cut of A→B holds A's bytes, whichever node dialled: at most one buffer is read, as proof that there is something
//! to hold, and then no more, so that the sender sees the back pressure of a dead link. Since a TCP handshake needs
//! both directions, a new connection between the two is accepted and left hanging. At the heal each connection on which
//! something was held is reset, so that both sides dial again at once; a stream never continues with bytes missing. A
//! connection on which nothing was held continues as before.
//!
//! A connection whose dialler is unknown is held while any link of its node is cut.
//!
//! The proxy has a thread and a runtime of its own, so that a busy harness does not slow the nodes.
//!
//! A degraded link ([`LinkConfig`]) delivers every byte, in order but late, as nodes see a bad network through TCP.
//!
//! Limitation: bytes that are already in a node's receive buffer when a link is cut are still delivered.

pub(crate) mod bypass;
mod config;
mod connection;
mod delayed;
mod dialler;
mod table;

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;

use tokio::sync::oneshot;
use tribunal_history::NodeId;

use crate::support::harness::Harness;
use crate::support::procfs::Process;
pub use config::LinkConfig;
pub(crate) use connection::accept;
pub use table::BlockedTraffic;
use table::{LinkTable, Route};

pub use tribunal_nemesis::links::Pair;

/// The name of the proxy in harness errors.
const PROXY: &str = "the proxy";

/// The two ends of the link to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkEnd {
    /// The node.
    pub node: NodeId,
    /// The address that the node's peers use; the link listens on it.
    pub listen: SocketAddr,
    /// The address on which the node itself listens.
    pub forward: SocketAddr,
}

/// The links of a cluster. Dropping it ends all connections.
#[derive(Debug)]
pub struct Links {
    state: Arc<ProxyState>,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct ProxyState {
    table: LinkTable,
    processes: Mutex<BTreeMap<NodeId, Process>>,
}

impl ProxyState {
    fn processes(&self) -> MutexGuard<'_, BTreeMap<NodeId, Process>> {
        self.processes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Links {
    /// Listens on each link and starts to forward.
    ///
    /// # Errors
    /// Returns an error if an address is taken, or no thread can be created.
    pub fn new(ends: &[LinkEnd]) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let mut listeners = Vec::with_capacity(ends.len());
        for end in ends {
            let listener = TcpListener::bind(end.listen)?;
            listener.set_nonblocking(true)?;
            let _of_runtime = runtime.enter();
            listeners.push((*end, tokio::net::TcpListener::from_std(listener)?));
        }
        let state = Arc::new(ProxyState {
            table: LinkTable::default(),
            processes: Mutex::default(),
        });
        let (stop, stopped) = oneshot::channel::<()>();
        let for_thread = Arc::clone(&state);
        let thread = Harness::current().spawn_thread(PROXY, move || {
            runtime.block_on(async {
                let harness = Harness::current();
                let (lookups, requests) = dialler::LookupHandle::new();
                harness.spawn(PROXY, dialler::serve_lookups(Arc::clone(&for_thread), requests));
                for (end, listener) in listeners {
                    harness.spawn(
                        PROXY,
                        connection::serve(Arc::clone(&for_thread), lookups.clone(), end, listener),
                    );
                }
                // Returns when `Links` is dropped.
                let _ = stopped.await;
            });
            // Dropping the runtime drops its tasks and their sockets.
        })?;
        Ok(Self {
            state,
            stop: Some(stop),
            thread: Some(thread),
        })
    }

    /// Sets the process of a node; none while it is down.
    pub fn set_process(&self, node: NodeId, process: Option<Process>) {
        match process {
            Some(process) => self.state.processes().insert(node, process),
            None => self.state.processes().remove(&node),
        };
    }

    /// Returns the process of each node that is up.
    pub(crate) fn processes(&self) -> BTreeMap<NodeId, Process> {
        self.state.processes().clone()
    }

    /// Returns the number of bytes that were forwarded to a node on links that were not impaired.
    pub(crate) fn received_bytes(&self, node: NodeId) -> u64 {
        self.state.table.received_byte_counts().get(&node).copied().unwrap_or(0)
    }

    /// Cuts these directed links. Links that are already cut stay so and keep their counters.
    pub fn cut(&self, links: &[Pair]) {
        self.state.table.partition(links);
    }

    /// Heals these directed links.
    pub fn heal(&self, links: &[Pair]) {
        self.state.table.heal(links);
    }

    /// Sets how each of these links is degraded, and restores all others.
    pub fn set_configs(&self, config: BTreeMap<Pair, LinkConfig>) {
        self.state.table.set_configs(config);
    }

    /// Returns what a degraded link has affected since it was degraded: bytes that were late, and connections that were
    /// refused or reset.
    pub fn touched(&self, from: NodeId, to: NodeId) -> BlockedTraffic {
        self.state.table.degraded_traffic(Route::Link((from, to)))
    }

    /// Heals every link; delayed bytes are sent on.
    pub fn heal_all(&self) {
        self.state.table.heal_all();
    }

    /// Returns what a link has held back since it was cut; after the heal, the final values.
    pub fn blocked(&self, from: NodeId, to: NodeId) -> BlockedTraffic {
        self.state.table.blocked_traffic(Route::Link((from, to)))
    }

    /// Returns what was held back in total on connections to a node whose dialler is unknown. This proves nothing about
    /// any single link.
    pub fn blocked_unidentified(&self, node: NodeId) -> BlockedTraffic {
        self.state.table.blocked_traffic(Route::Unknown(node))
    }
}

impl Drop for Links {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take() {
            // It ends soon, since none of its tasks blocks. A panic has been reported.
            let _ = thread.join();
        }
    }
}
