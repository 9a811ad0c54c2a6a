//! Addresses for the nodes of one run: a random block `127.a.b.0/24` with fixed ports.
//!
//! All of `127.0.0.0/8` is this machine, so each run takes a block of its own, and node k has `127.a.b.k` to itself.
//! The ports are fixed and below the kernel's range for outgoing connections; another program could take a free port
//! from that range while its node is down. The block is chosen with the system's randomness rather than the seed, since
//! two runs with the same seed may run at the same time. A listener claims it for the duration of the run.
//!
//! On the private network node k is `10.77.0.k` in every run, and the block only has the forwarded client ports.

use std::io::{self, Read};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};

use tribunal_history::NodeId;

use super::error::WorldError;

/// Maximum number of nodes: the last byte of an address is k for a node and 100 + k for its link.
pub const NODES_MAX: u16 = 99;

/// Distance between the address of a node and that of its link.
const LINKS: u16 = 100;

/// Last byte of the address whose listener claims a block.
const CLAIM: u8 = 254;

/// Client ports; the two ports for peers follow each. etcd's own comes first; the others are for machines on which a
/// program listens on that port at all addresses.
const CLIENT_PORTS: [u16; 3] = [2379, 12379, 22379];

/// Number of blocks that are tried for each port. Two runs choose the same block in 1 of 64,770 cases.
const BLOCKS_MAX: usize = 8;

/// Returns the address of the private network that ends in `last`.
pub(crate) fn private_address(last: u16) -> Ipv4Addr {
    let last = u8::try_from(last).expect("a node's number is at most NODES_MAX");
    Ipv4Addr::new(10, 77, 0, last)
}

/// Returns the address at which a node serves clients on the private network.
pub(crate) fn private_client_address(node: NodeId) -> SocketAddr {
    (private_address(node.0), CLIENT_PORTS[0]).into()
}

/// A claimed block of addresses.
#[derive(Debug)]
pub struct Addresses {
    block: [u8; 2],
    client_port: u16,
    /// The client port of n1 on 127.0.0.1, if one was given.
    base_port: Option<u16>,
    /// The client address of each node on the private network; empty if there is no such network.
    private: Vec<SocketAddr>,
    /// The address of the machine of each node, if the nodes use the network of other machines.
    machines: Vec<IpAddr>,
    _claim: TcpListener,
}

impl Addresses {
    /// Like [`Addresses::claim`], with client ports on 127.0.0.1: node k has port `base_port` + 2 (k − 1), since etcd's
    /// ports for clients and peers come in pairs.
    ///
    /// # Errors
    /// Returns the errors of [`Addresses::claim`], and an error if one of these ports is taken.
    pub(crate) fn claim_with_ports(nodes: u16, base_port: Option<u16>) -> Result<Self, WorldError> {
        let mut addresses = Self::claim(nodes)?;
        if let Some(port) = base_port {
            if port.checked_add(2 * nodes).is_none() {
                return Err(WorldError::PortTaken {
                    at: SocketAddr::from((Ipv4Addr::LOCALHOST, port)),
                    reason: format!(
                        "{nodes} nodes need {} ports from there on; choose another --base-port",
                        2 * nodes
                    ),
                });
            }
            addresses.base_port = base_port;
            for node in (1..=nodes).map(NodeId) {
                let at = addresses.client(node);
                TcpListener::bind(at).map_err(|error| WorldError::PortTaken {
                    at,
                    reason: format!("{error}; choose another --base-port"),
                })?;
            }
        }
        Ok(addresses)
    }

    /// Finds and claims a block in which `nodes` nodes and their links can listen.
    ///
    /// # Errors
    /// Returns an error if there is none: most likely a program listens on the port at all addresses.
    pub fn claim(nodes: u16) -> Result<Self, WorldError> {
        if nodes == 0 || nodes > NODES_MAX {
            return Err(WorldError::NodeCount {
                asked: nodes,
                max: NODES_MAX,
            });
        }
        let mut last = io::Error::from(io::ErrorKind::AddrInUse);
        for client_port in CLIENT_PORTS {
            for _ in 0..BLOCKS_MAX {
                match random_block().and_then(|block| Self::claim_block(block, client_port, nodes)) {
                    Ok(addresses) => return Ok(addresses),
                    Err(error) => last = error,
                }
            }
        }
        let ports = CLIENT_PORTS.map(|port| format!("{port} to {}", port + 2)).join(", ");
        Err(WorldError::NoAddresses { ports, last })
    }

    fn claim_block(block: [u8; 2], client_port: u16, nodes: u16) -> io::Result<Self> {
        let address = |last| Ipv4Addr::new(127, block[0], block[1], last);
        let claim = TcpListener::bind((address(CLAIM), client_port))?;
        let addresses = Self {
            block,
            client_port,
            base_port: None,
            private: Vec::new(),
            machines: Vec::new(),
            _claim: claim,
        };
        for node in (1..=nodes).map(NodeId) {
            check_address_free(addresses.client(node))?;
            check_address_free(addresses.peer(node))?;
            check_address_free(addresses.link(node))?;
            check_address_free(addresses.second_peer(node))?;
            check_address_free(addresses.second_link(node))?;
        }
        Ok(addresses)
    }

    /// Returns the addresses of the same nodes on the private network, where they serve clients at `private` and need no
    /// links.
    pub(crate) fn on_private_network(self, private: Vec<SocketAddr>) -> Self {
        Self { private, ..self }
    }

    /// Returns the addresses of the same nodes on these machines, where they have no links. An empty list changes nothing.
    pub(crate) fn on_machines(self, machines: Vec<IpAddr>) -> Self {
        Self { machines, ..self }
    }

    /// Returns a node's address on its own machine, with this offset from its client port. Nodes that share a machine
    /// are ten ports apart.
    fn machine_address(&self, node: NodeId, port_offset: u16) -> Option<SocketAddr> {
        let (own, earlier) = self.machines.get(..usize::from(node.0))?.split_last()?;
        let sharing: u16 = earlier.iter().map(|other| u16::from(other == own)).sum();
        Some((*own, CLIENT_PORTS[0] + 10 * sharing + port_offset).into())
    }

    /// Returns the address at which a node serves clients.
    pub fn client(&self, node: NodeId) -> SocketAddr {
        let private = self.private.get(usize::from(node.0).wrapping_sub(1));
        private.copied().unwrap_or_else(|| self.local_client(node))
    }

    /// Returns the address at which programs on this machine's own network reach a node's client port.
    pub(crate) fn local_client(&self, node: NodeId) -> SocketAddr {
        if let Some(address) = self.machine_address(node, 0) {
            return address;
        }
        match self.base_port {
            Some(port) => SocketAddr::from((Ipv4Addr::LOCALHOST, port + 2 * (node.0 - 1))),
            None => self.address(node.0, self.client_port),
        }
    }

    /// Returns the address at which a node listens for its peers; only its link connects there.
    pub fn peer(&self, node: NodeId) -> SocketAddr {
        self.peer_address_at_offset(node, 0, 1)
    }

    /// Returns the address that a node's peers use: its link listens there.
    pub fn link(&self, node: NodeId) -> SocketAddr {
        self.peer_address_at_offset(node, LINKS, 1)
    }

    /// Returns the second peer address of a node, for systems that need two ports.
    pub(crate) fn second_peer(&self, node: NodeId) -> SocketAddr {
        self.peer_address_at_offset(node, 0, 2)
    }

    /// Returns the address of the link in front of [`Addresses::second_peer`].
    pub(crate) fn second_link(&self, node: NodeId) -> SocketAddr {
        self.peer_address_at_offset(node, LINKS, 2)
    }

    /// Returns the address with these offsets from a node's own address and its client port.
    fn peer_address_at_offset(&self, node: NodeId, host_offset: u16, port_offset: u16) -> SocketAddr {
        if let Some(address) = self.machine_address(node, port_offset) {
            return address;
        }
        match !self.private.is_empty() {
            true => (self.client(node).ip(), self.client(node).port() + port_offset).into(),
            false => self.address(node.0 + host_offset, self.client_port + port_offset),
        }
    }

    fn address(&self, last: u16, port: u16) -> SocketAddr {
        let last = u8::try_from(last).expect("a node's number is at most NODES_MAX");
        SocketAddr::from(([127, self.block[0], self.block[1], last], port))
    }
}

/// Checks that no one listens at an address. The probe does not listen itself: a child that another thread spawns
/// meanwhile holds a copy of the socket until its `exec`, and a listening copy would keep the node from binding.
fn check_address_free(address: SocketAddr) -> io::Result<()> {
    let socket = tokio::net::TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)
}

/// Returns a random block, except `127.0.x`, which other programs use, and the last one.
fn random_block() -> io::Result<[u8; 2]> {
    let mut bytes = [0; 2];
    std::fs::File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    Ok([1 + bytes[0] % 254, bytes[1]])
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn address_block_cannot_be_claimed_twice() {
        let first = Addresses::claim(3).expect("this machine has free loopback addresses");
        let again = Addresses::claim_block(first.block, first.client_port, 3);
        assert_eq!(again.err().map(|error| error.kind()), Some(io::ErrorKind::AddrInUse));
    }

    #[test]
    fn skips_address_block_with_port_in_use() {
        let first = Addresses::claim(3).expect("this machine has free loopback addresses");
        let block = first.block;
        let port = first.client_port;
        let n2 = first.client(NodeId(2));
        drop(first);
        let _other = TcpListener::bind(n2).expect("it was free a moment ago");
        assert!(Addresses::claim_block(block, port, 3).is_err());
        assert!(
            Addresses::claim_block(block, port, 1).is_ok(),
            "n1 alone does not need it"
        );
    }

    #[test]
    fn every_node_has_addresses_of_its_own() {
        let addresses = Addresses::claim(NODES_MAX).expect("this machine has free loopback addresses");
        let all: std::collections::BTreeSet<_> = (1..=NODES_MAX)
            .map(NodeId)
            .flat_map(|node| [addresses.client(node), addresses.peer(node), addresses.link(node)])
            .collect();
        assert_eq!(all.len(), 3 * usize::from(NODES_MAX));
    }

    #[test]
    fn rejects_node_count_out_of_range() {
        for requested in [0, NODES_MAX + 1] {
            let error = Addresses::claim(requested).expect_err("refused");
            assert_matches!(error, WorldError::NodeCount { asked, .. } if asked == requested);
        }
    }
}
