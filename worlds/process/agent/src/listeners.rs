//! Tells whether the sockets that listen on a node's addresses belong to the node.
//!
//! A socket is the node's if a descendant of its agent has it open. The descriptors of a process that has changed its
//! user may be unreadable. Such a process is taken to own the sockets of its user and of the agent's.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::{fs, io};

use serde::{Deserialize, Serialize};

use crate::process::{Process, open_sockets};
use crate::sockets::listening_sockets;

/// A socket that receives the connections to one of a node's addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Listener {
    /// The node's address. The socket itself may be bound to a wildcard.
    pub address: SocketAddr,
    /// The number that identifies the socket on its machine.
    pub inode: u64,
    /// Its owner.
    pub owner: SocketOwner,
}

/// The owner of a socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SocketOwner {
    /// A process of the node.
    Node,
    /// No process of the node was seen with it.
    Other,
    /// A process of the node is exiting. Its descriptors disappear before its sockets do.
    Unknown,
}

/// Finds the listeners of one node.
#[derive(Debug, Default)]
pub struct ListenerScanner {
    /// The sockets that are known to be the node's, so that its processes are searched once for each.
    own: BTreeSet<u64>,
}

impl ListenerScanner {
    /// Returns the listeners on these addresses. `agent` is the ancestor of the node's processes, once it has started.
    ///
    /// # Errors
    /// Returns an error if the kernel does not list its sockets.
    pub fn scan(&mut self, agent: Option<Process>, addresses: &[SocketAddr]) -> io::Result<Vec<Listener>> {
        let sockets = listening_sockets()?;
        self.own
            .retain(|inode| sockets.iter().any(|socket| socket.inode == *inode));

        let mut held = None;
        let mut listeners = Vec::new();
        for &address in addresses {
            for socket in sockets.iter().filter(|socket| socket.serves(address)) {
                let inode = socket.inode;
                let mut owner = SocketOwner::Node;
                if !self.own.contains(&inode) {
                    owner = held
                        .get_or_insert_with(|| HeldSockets::below(agent))
                        .owner(inode, socket.user);
                }
                if owner == SocketOwner::Node {
                    self.own.insert(inode);
                }
                listeners.push(Listener { address, inode, owner });
            }
        }
        Ok(listeners)
    }
}

/// The sockets that the processes of a node have open.
#[derive(Default)]
struct HeldSockets {
    inodes: BTreeSet<u64>,
    /// The users whose sockets may be among the unreadable descriptors.
    unreadable_users: BTreeSet<u32>,
    has_exiting_process: bool,
}

impl HeldSockets {
    fn below(agent: Option<Process>) -> Self {
        let mut held = Self::default();
        for process in agent.iter().flat_map(Process::descendants) {
            match read_descriptors(process) {
                Some((_, Ok(inodes))) => held.inodes.extend(inodes),
                Some((user, Err(_))) => held.unreadable_users.extend([user, nix::unistd::geteuid().as_raw()]),
                None => held.has_exiting_process |= process.is_alive(),
            }
        }
        held
    }

    fn owner(&self, inode: u64, user: u32) -> SocketOwner {
        if self.inodes.contains(&inode) || self.unreadable_users.contains(&user) {
            SocketOwner::Node
        } else if self.has_exiting_process {
            SocketOwner::Unknown
        } else {
            SocketOwner::Other
        }
    }
}

/// Returns the user and the sockets of a process, unless all of its threads are exiting.
fn read_descriptors(process: Process) -> Option<(u32, io::Result<BTreeSet<u64>>)> {
    let threads = fs::read_dir(format!("/proc/{}/task", process.pid)).ok()?;
    threads.flatten().find_map(|thread| {
        let sockets = open_sockets(&thread.path());

        // An exiting thread gives up its memory first, so one that still has it had its descriptors a moment ago.
        let status = fs::read(thread.path().join("status")).ok()?;
        let status = String::from_utf8_lossy(&status);
        let value = |name| status.lines().find_map(|line| line.strip_prefix(name));
        value("VmSize:")?;
        Some((value("Uid:")?.split_whitespace().last()?.parse().ok()?, sockets))
    })
}
