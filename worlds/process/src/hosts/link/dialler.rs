//! Identifies the dialler of a connection: the node whose process has the socket at the other end.
//!
//! The kernel knows the inode of the socket at the dialler's address and port, and `/proc/PID/fd` tells which
//! process has it. This needs no cooperation of the system under test (etcd identifies itself on some of its
//! connections only).
//!
//! Where the kernel lists sockets only in `/proc/net/tcp`, a scan takes up to tens of milliseconds,
//! and nodes that reach no one dial many times per second. So one scan serves all pending requests, and it
//! does not run on the thread that forwards. One scan for each connection would be too slow for five nodes: diallers
//! would give up before their connection is forwarded and dial again, and no connection would ever succeed.
//!
//! A node may be a script that starts servers. These are its descendants, and are scanned if the node itself does
//! not have the socket.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};
use tribunal_history::NodeId;

use super::{PROXY, ProxyState};
use crate::support::harness::Harness;
use crate::support::procfs::{Process, descendants, socket_inodes};

/// The two ends of a connection: the dialler's address, and the dialled one.
pub(super) type AddressPair = (SocketAddr, SocketAddr);

/// A request to identify a dialler.
#[derive(Debug)]
pub(super) struct Lookup {
    ends: AddressPair,
    answer: oneshot::Sender<Option<NodeId>>,
}

/// A handle through which connections ask for their diallers.
#[derive(Clone, Debug)]
pub(super) struct LookupHandle(mpsc::UnboundedSender<Lookup>);

impl LookupHandle {
    /// Returns a handle, and the receiver of its requests.
    pub(super) fn new() -> (Self, mpsc::UnboundedReceiver<Lookup>) {
        let (sender, requests) = mpsc::unbounded_channel();
        (Self(sender), requests)
    }

    /// Returns the node that dialled; none if no node's process has that socket, or no longer has it.
    pub(super) async fn identify(&self, ends: AddressPair) -> Option<NodeId> {
        let (answer, answered) = oneshot::channel();
        self.0.send(Lookup { ends, answer }).ok()?;
        answered.await.ok().flatten()
    }
}

/// Answers requests until all handles are dropped; one scan serves all that are pending.
pub(super) async fn serve_lookups(state: Arc<ProxyState>, mut requests: mpsc::UnboundedReceiver<Lookup>) {
    let mut waiting = Vec::new();
    let mut known = Vec::new();
    while requests.recv_many(&mut waiting, usize::MAX).await > 0 {
        let ends: BTreeSet<AddressPair> = waiting.iter().map(|request| request.ends).collect();
        let for_scan = Arc::clone(&state);
        let scan = Harness::current().spawn_blocking(PROXY, move || {
            let processes = for_scan.processes().clone();
            (identify_diallers(&ends, &processes, &mut known), known)
        });
        // A panic of the scan has been reported.
        let found;
        (found, known) = scan.await.unwrap_or_default();
        for Lookup { ends, answer } in waiting.drain(..) {
            // The requester may be gone.
            let _ = answer.send(found.get(&ends).copied());
        }
    }
}

/// Returns the diallers of these connections, as far as they are known. `known` has the descendants
/// of nodes; it is renewed only if a socket belongs to none of them.
fn identify_diallers(
    ends: &BTreeSet<AddressPair>,
    processes: &BTreeMap<NodeId, Process>,
    known: &mut Vec<(u32, Process)>,
) -> BTreeMap<AddressPair, NodeId> {
    let inodes = socket_inodes(ends);
    let nodes: BTreeMap<u32, NodeId> = processes.iter().map(|(node, process)| (process.pid, *node)).collect();
    let scan = |known: &[(u32, Process)]| {
        let mut holders = BTreeMap::new();
        let leaders = processes.values().map(|process| (process.pid, *process));
        for (leader, process) in known.iter().copied().chain(leaders) {
            let sockets = process.sockets();
            if let Some(node) = nodes.get(&leader).filter(|_| process.is_current()) {
                holders.extend(sockets.into_iter().map(|inode| (inode, *node)));
            }
            if inodes.values().all(|inode| holders.contains_key(inode)) {
                break;
            }
        }
        holders
    };
    let mut holders = scan(known);
    if inodes.values().any(|inode| !holders.contains_key(inode)) {
        *known = descendants(&nodes.keys().copied().collect());
        holders = scan(known);
    }
    let holder = |(ends, inode): (AddressPair, u64)| holders.get(&inode).map(|node| (ends, *node));
    inodes.into_iter().filter_map(holder).collect()
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;
    use crate::hosts::link::LinkTable;

    /// Goal: all concurrent requests are answered, including those whose dialler is unknown. Method: connections of
    /// this process to itself, with the process registered as a node.
    #[tokio::test]
    async fn concurrent_lookups_all_get_a_result() {
        let own = Process::with_pid(std::process::id()).expect("we run");
        let state = Arc::new(ProxyState {
            table: LinkTable::default(),
            processes: std::sync::Mutex::new(BTreeMap::from([(NodeId(7), own)])),
        });
        let (lookups, requests) = LookupHandle::new();
        tokio::spawn(serve_lookups(state, requests));

        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let to = listener.local_addr().expect("bound");
        let streams: Vec<TcpStream> = (0..40).map(|_| TcpStream::connect(to).expect("it listens")).collect();
        let ask = |source| {
            let lookups = lookups.clone();
            tokio::spawn(async move { lookups.identify((source, to)).await })
        };
        let sources = streams.iter().map(|stream| stream.local_addr().expect("connected"));
        let requests: Vec<_> = sources.map(ask).collect();
        let nobody = ask("127.0.0.1:1".parse().expect("an address"));
        for answered in requests {
            assert_eq!(answered.await.expect("no panic"), Some(NodeId(7)));
        }
        assert_eq!(nobody.await.expect("no panic"), None);
    }
}
