//! Identifies the dialler of a connection: the node whose process has the socket at the other end.
//!
//! The kernel knows the inode of the socket at the dialler's address and port, and `/proc/PID/fd` tells which
//! process has it. This needs no cooperation of the system under test (etcd identifies itself on some of its
//! connections only).
//!
//! Where the kernel lists sockets only in `/proc/net/tcp`, a scan takes up to tens of milliseconds,
//! and nodes that reach nobody dial many times per second. So one scan serves all pending requests, and it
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

use super::{PROXY, Shared};
use crate::harness::Harness;
use crate::procfs::{Process, followers, socket_inodes};

/// The two ends of a connection: the dialler's address, and the dialled one.
pub(super) type Ends = (SocketAddr, SocketAddr);

/// A request to identify a dialler.
#[derive(Debug)]
pub(super) struct Question {
    ends: Ends,
    answer: oneshot::Sender<Option<NodeId>>,
}

/// A handle for such requests.
#[derive(Clone, Debug)]
pub(super) struct Desk(mpsc::UnboundedSender<Question>);

impl Desk {
    /// Returns a handle, and the receiver of its requests.
    pub(super) fn new() -> (Self, mpsc::UnboundedReceiver<Question>) {
        let (sender, questions) = mpsc::unbounded_channel();
        (Self(sender), questions)
    }

    /// Returns the node that dialled; none if no node's process has that socket, or no longer has it.
    pub(super) async fn identify(&self, ends: Ends) -> Option<NodeId> {
        let (answer, answered) = oneshot::channel();
        self.0.send(Question { ends, answer }).ok()?;
        answered.await.ok().flatten()
    }
}

/// Answers requests until all handles are dropped; one scan serves all that are pending.
pub(super) async fn answer(shared: Arc<Shared>, mut questions: mpsc::UnboundedReceiver<Question>) {
    let (mut waiting, mut known) = (Vec::new(), Vec::new());
    while questions.recv_many(&mut waiting, usize::MAX).await > 0 {
        let ends: BTreeSet<Ends> = waiting.iter().map(|question| question.ends).collect();
        let of_look = Arc::clone(&shared);
        let look = Harness::current().spawn_blocking(PROXY, move || {
            let processes = of_look.processes().clone();
            (diallers(&ends, &processes, &mut known), known)
        });
        // A panic of the scan has been reported.
        let found;
        (found, known) = look.await.unwrap_or_default();
        for Question { ends, answer } in waiting.drain(..) {
            // The requester may be gone.
            let _ = answer.send(found.get(&ends).copied());
        }
    }
}

/// Returns the diallers of these connections, as far as they are known. `known` has the descendants
/// of nodes; it is renewed only if a socket belongs to none of them.
fn diallers(
    ends: &BTreeSet<Ends>,
    processes: &BTreeMap<NodeId, Process>,
    known: &mut Vec<(u32, Process)>,
) -> BTreeMap<Ends, NodeId> {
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
        *known = followers(&nodes.keys().copied().collect());
        holders = scan(known);
    }
    let holder = |(ends, inode): (Ends, u64)| holders.get(&inode).map(|node| (ends, *node));
    inodes.into_iter().filter_map(holder).collect()
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;
    use crate::link::Gates;

    /// Goal: all concurrent requests are answered, including those whose dialler is unknown. Method: connections of
    /// this process to itself, with the process registered as a node.
    #[tokio::test]
    async fn all_who_ask_at_once_are_answered() {
        let own = Process::with_pid(std::process::id()).expect("we run");
        let shared = Arc::new(Shared {
            gates: Gates::default(),
            processes: std::sync::Mutex::new(BTreeMap::from([(NodeId(7), own)])),
        });
        let (desk, questions) = Desk::new();
        tokio::spawn(answer(shared, questions));

        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let to = listener.local_addr().expect("bound");
        let streams: Vec<TcpStream> = (0..40).map(|_| TcpStream::connect(to).expect("it listens")).collect();
        let ask = |source| {
            let desk = desk.clone();
            tokio::spawn(async move { desk.identify((source, to)).await })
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
