//! Detects traffic between nodes that can bypass the proxies.
//!
//! A proxy can prove a cut only for the port that it serves. The sockets of the nodes show the other paths: a
//! connection from one node straight to another, a listener on a port without a proxy, and UDP. Not detected are Unix
//! sockets, shared files, and a direct connection to a known port that is not open at the time of the check.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddr;

use tribunal_agent::sockets::parse_address;
use tribunal_history::NodeId;

use super::Pair;
use crate::support::procfs::{Process, descendants};

/// The state of a listening socket in `/proc/net/tcp`.
const LISTEN: &str = "0A";

const DNS_PORT: u16 = 53;

/// An open socket of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Socket {
    node: NodeId,
    kind: SocketKind,
    local: SocketAddr,
    remote: SocketAddr,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SocketKind {
    Listener,
    Connection,
    Udp,
}

/// Returns the TCP and UDP sockets of these nodes and their descendants.
pub(crate) fn list_node_sockets(processes: &BTreeMap<NodeId, Process>) -> Vec<Socket> {
    let nodes: BTreeMap<u32, NodeId> = processes.iter().map(|(node, process)| (process.pid, *node)).collect();
    let roots = processes.values().map(|process| (process.pid, *process));
    let mut owners = BTreeMap::new();
    for (root, process) in roots.chain(descendants(&nodes.keys().copied().collect())) {
        owners.extend(process.sockets().into_iter().map(|inode| (inode, nodes[&root])));
    }
    let mut sockets = Vec::new();
    for name in ["tcp", "tcp6", "udp", "udp6"] {
        let table = fs::read_to_string(format!("/proc/net/{name}")).unwrap_or_default();
        sockets.extend(table.lines().filter_map(|line| {
            let fields: Vec<&str> = line.split_ascii_whitespace().collect();
            Some(Socket {
                node: *owners.get(&fields.get(9)?.parse::<u64>().ok()?)?,
                kind: match fields[3] {
                    _ if name.starts_with("udp") => SocketKind::Udp,
                    LISTEN => SocketKind::Listener,
                    _ => SocketKind::Connection,
                },
                local: parse_address(fields[1])?,
                remote: parse_address(fields[2])?,
            })
        }));
    }
    sockets
}

/// A path between two nodes that avoids the proxies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Bypass {
    #[error("{0} is connected to {1} at {2} without a proxy")]
    Connection(NodeId, NodeId, SocketAddr),
    #[error("{0} is connected to {1} at {2}, its client port, without a proxy")]
    ClientConnection(NodeId, NodeId, SocketAddr),
    #[error("{0} listens on TCP port {1}, which has no proxy")]
    Listener(NodeId, u16),
    #[error("{0} uses UDP port {1}, which has no proxy")]
    Udp(NodeId, u16),
}

impl Bypass {
    /// Describes the path, and how to close it on this machine.
    pub(crate) fn explain(self, lacks_private_network: bool) -> String {
        let remedy = match self {
            Self::Connection(..) => "make nodes advertise {link}",
            Self::ClientConnection(..) => {
                "make nodes close the connection that they join with, and use {link} for the rest"
            }
            Self::Listener(..) => "turn that listener off, or move it to {peer_port_2}",
            Self::Udp(..) => "turn UDP off",
        };
        match lacks_private_network {
            true => format!("{self}; {remedy}"),
            false => format!("{self}; {remedy}, or set network = \"private\""),
        }
    }
}

/// The ports of a node that are meant for clients or have a proxy.
pub(crate) struct KnownPorts {
    pub(crate) client: u16,
    pub(crate) peers: [u16; 2],
}

/// Returns an open connection that avoids the proxies of these links, if there is one.
pub(crate) fn find_direct_connection(
    sockets: &[Socket],
    cut: &BTreeSet<Pair>,
    ports: impl Fn(NodeId) -> KnownPorts,
) -> Option<Bypass> {
    let of_kind = |kind| sockets.iter().filter(move |socket| socket.kind == kind);
    let mut to_client_port = None;
    for listener in of_kind(SocketKind::Listener) {
        let to = listener.node;
        let at = listener.local;
        for &Socket { node: from, remote, .. } in of_kind(SocketKind::Connection) {
            let is_reached = remote == at || at.ip().is_unspecified() && remote.port() == at.port();
            // A connection carries data in both directions.
            if is_reached && (cut.contains(&(from, to)) || cut.contains(&(to, from))) {
                if at.port() != ports(to).client {
                    return Some(Bypass::Connection(from, to, remote));
                }
                // Such a connection is often idle, so any other is the better explanation.
                to_client_port.get_or_insert(Bypass::ClientConnection(from, to, remote));
            }
        }
    }
    to_client_port
}

/// Returns a path around the cut of these links, if there is one.
pub(crate) fn find_bypass(
    sockets: &[Socket],
    cut: &BTreeSet<Pair>,
    ports: impl Fn(NodeId) -> KnownPorts,
) -> Option<Bypass> {
    if let Some(connection) = find_direct_connection(sockets, cut, &ports) {
        return Some(connection);
    }
    let is_separated = |socket: &&Socket| cut.iter().any(|(from, to)| [from, to].contains(&&socket.node));
    sockets.iter().filter(is_separated).find_map(|socket| {
        let node = socket.node;
        let port = socket.local.port();
        let KnownPorts { client, peers } = ports(node);
        match socket.kind {
            SocketKind::Listener if port != client && !peers.contains(&port) => Some(Bypass::Listener(node, port)),
            SocketKind::Udp if socket.remote.port() != DNS_PORT => Some(Bypass::Udp(node, port)),
            _ => None,
        }
    })
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, UdpSocket};

    use super::*;

    fn socket(node: u16, kind: SocketKind, local: &str, remote: &str) -> Socket {
        Socket {
            node: NodeId(node),
            kind,
            local: local.parse().expect("an address"),
            remote: remote.parse().expect("an address"),
        }
    }

    /// Returns the path around a cut from n1 to n2, with more sockets than a well-behaved cluster has.
    fn with(more: &[Socket]) -> Option<Bypass> {
        let usual = [
            socket(1, SocketKind::Listener, "127.7.7.1:2379", "0.0.0.0:0"),
            socket(2, SocketKind::Listener, "127.7.7.2:2380", "0.0.0.0:0"),
            socket(1, SocketKind::Connection, "127.0.0.1:40000", "127.7.7.102:2380"),
        ];
        let ports = |_| KnownPorts {
            client: 2379,
            peers: [2380, 2381],
        };
        find_bypass(&[&usual, more].concat(), &[(NodeId(1), NodeId(2))].into(), ports)
    }

    #[test]
    fn each_bypass_has_its_own_remedy() {
        let join = socket(2, SocketKind::Connection, "127.0.0.1:40001", "127.7.7.1:2379");
        let direct = socket(1, SocketKind::Connection, "127.0.0.1:40002", "127.7.7.2:2380");
        for (more, expected) in [
            (
                vec![join],
                "n2 is connected to n1 at 127.7.7.1:2379, its client port, without a proxy; make nodes close",
            ),
            (
                vec![join, direct],
                "n1 is connected to n2 at 127.7.7.2:2380 without a proxy; make nodes advertise {link}",
            ),
            (
                vec![socket(2, SocketKind::Listener, "[::]:8008", "[::]:0")],
                "n2 listens on TCP port 8008, which has no proxy; turn that listener off",
            ),
            (
                vec![socket(1, SocketKind::Udp, "127.7.7.1:2380", "0.0.0.0:0")],
                "n1 uses UDP port 2380, which has no proxy; turn UDP off",
            ),
        ] {
            let bypass = with(&more).expect(expected);
            for lacks_private_network in [false, true] {
                let text = bypass.explain(lacks_private_network);
                assert!(text.starts_with(expected), "{text}");
                assert_eq!(text.contains("private"), !lacks_private_network, "{text}");
            }
        }
    }

    #[test]
    fn ignores_sockets_that_cannot_bypass_partition() {
        for more in [
            socket(3, SocketKind::Connection, "127.0.0.1:40001", "127.7.7.1:2379"),
            socket(1, SocketKind::Connection, "127.0.0.1:40001", "127.7.7.1:2379"),
            socket(3, SocketKind::Listener, "[::]:8008", "[::]:0"),
            socket(1, SocketKind::Udp, "127.0.0.1:40001", "127.0.0.53:53"),
        ] {
            assert_eq!(with(&[more]), None, "{more:?}");
        }
    }

    #[test]
    fn the_sockets_of_a_process_are_found() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let udp = UdpSocket::bind("127.0.0.1:0").expect("a port");
        let own = Process::with_pid(std::process::id()).expect("we run");
        let found = list_node_sockets(&[(NodeId(1), own)].into());
        for (kind, local) in [
            (SocketKind::Listener, listener.local_addr()),
            (SocketKind::Udp, udp.local_addr()),
        ] {
            let local = local.expect("bound");
            assert!(found.iter().any(|it| (it.kind, it.local) == (kind, local)), "{kind:?}");
        }
    }
}
