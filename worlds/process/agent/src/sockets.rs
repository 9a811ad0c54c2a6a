//! Looks up the TCP sockets of this network namespace; see sock_diag(7).
//!
//! This takes microseconds. Reading `/proc/net/tcp` takes time for every socket of the machine: with several runs at
//! once, longer than a node waits for its connection.

use std::fs;
use std::io::{self, Read as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::LazyLock;

use nix::libc::{AF_INET, AF_INET6, AF_NETLINK, IPPROTO_TCP, NETLINK_SOCK_DIAG, NLM_F_DUMP, NLM_F_REQUEST, NLMSG_DONE};
use socket2::{Socket, Type};

const SOCK_DIAG_BY_FAMILY: u16 = 20;

/// Length of `nlmsghdr` and `inet_diag_req_v2`.
const REQUEST_BYTES: u32 = 72;

// Offsets in a response, which is `nlmsghdr`, `inet_diag_msg` and attributes.
const TYPE_AT: usize = 4;
const FAMILY_AT: usize = 16;
const PORT_AT: usize = 20;
const ADDRESS_AT: usize = 24;
const USER_AT: usize = 80;
const INODE_AT: usize = 84;
const ATTRIBUTES_AT: usize = 88;

const INET_DIAG_SKV6ONLY: u16 = 11;
const TCP_LISTEN: u32 = 10;

/// The kernel sends a list in datagrams of at most this size.
const DATAGRAM_BYTES_MAX: usize = 32 << 10;

/// A TCP socket that listens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ListeningSocket {
    address: SocketAddr,
    is_ipv6_only: bool,
    pub(crate) user: u32,
    pub(crate) inode: u64,
}

impl ListeningSocket {
    /// Returns true if connections to `target` can arrive at this socket.
    pub(crate) fn serves(&self, target: SocketAddr) -> bool {
        let host = target.ip().to_canonical();
        let is_same_host = match self.address.ip() {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) => host.is_ipv4(),
            IpAddr::V6(Ipv6Addr::UNSPECIFIED) => host.is_ipv6() || !self.is_ipv6_only,
            own => own == host,
        };
        is_same_host && self.address.port() == target.port()
    }
}

/// Returns whether the kernel answers such requests. One that does not gives the same error as for a missing socket.
pub fn has_sock_diag() -> bool {
    fn probe_own_socket_inode() -> Option<u64> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).ok()?;
        let stream = TcpStream::connect(listener.local_addr().ok()?).ok()?;
        socket_inode(stream.local_addr().ok()?, stream.peer_addr().ok()?)
    }
    static IS_SUPPORTED: LazyLock<bool> = LazyLock::new(|| probe_own_socket_inode().is_some());
    *IS_SUPPORTED
}

/// Returns the inode of the open socket with these IPv4 addresses.
pub fn socket_inode(local: SocketAddr, remote: SocketAddr) -> Option<u64> {
    let (SocketAddr::V4(local), SocketAddr::V4(remote)) = (local, remote) else {
        return None;
    };
    let socket_id = [
        &local.port().to_be_bytes()[..],
        &remote.port().to_be_bytes(),
        &local.ip().octets(),
        &[0; 12],
        &remote.ip().octets(),
        &[0; 12 + 4], // any interface
        &[0xff; 8],   // any cookie
    ];
    let mut kernel = send_request(AF_INET, NLM_F_REQUEST, u32::MAX, &socket_id.concat()).ok()?;

    let mut response = [0; 512];
    let length = kernel.read(&mut response).ok()?;
    let inode = u32::from_ne_bytes(field(&response[..length], INODE_AT).ok()?);
    (field(&response, TYPE_AT).ok()? == SOCK_DIAG_BY_FAMILY.to_ne_bytes() && inode != 0).then_some(inode.into())
}

/// Returns all sockets that listen.
pub(crate) fn listening_sockets() -> io::Result<Vec<ListeningSocket>> {
    let listed = list_family(AF_INET).and_then(|ipv4| Ok([ipv4, list_family(AF_INET6)?].concat()));
    // sock_diag is an optional part of the kernel.
    listed.or_else(|_| list_from_proc())
}

fn list_family(family: i32) -> io::Result<Vec<ListeningSocket>> {
    let mut kernel = send_request(family, NLM_F_REQUEST | NLM_F_DUMP, 1 << TCP_LISTEN, &[0; 48])?;
    let mut sockets = Vec::new();
    let mut datagram = vec![0; DATAGRAM_BYTES_MAX];
    loop {
        let received = kernel.read(&mut datagram)?;
        let mut rest = &datagram[..received];
        while !rest.is_empty() {
            let length = u32::from_ne_bytes(field(rest, 0)?) as usize;
            let message = rest.get(..length).ok_or(io::ErrorKind::InvalidData)?;
            match u16::from_ne_bytes(field(message, TYPE_AT)?) {
                SOCK_DIAG_BY_FAMILY => sockets.push(parse_listener(message)?),
                // The last message ends with an error number.
                kind if i32::from(kind) == NLMSG_DONE && message.ends_with(&[0; 4]) => return Ok(sockets),
                _ => return Err(io::ErrorKind::Unsupported.into()),
            }
            rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        }
    }
}

fn parse_listener(message: &[u8]) -> io::Result<ListeningSocket> {
    let host = match field(message, FAMILY_AT)? == [AF_INET as u8] {
        true => IpAddr::from(field::<4>(message, ADDRESS_AT)?),
        false => IpAddr::from(field::<16>(message, ADDRESS_AT)?).to_canonical(),
    };

    // An attribute has its length, its type and its value.
    let mut is_ipv6_only = false;
    let mut at = ATTRIBUTES_AT;
    while let Ok(length @ 4..) = field(message, at).map(u16::from_ne_bytes) {
        if field(message, at + 2)? == INET_DIAG_SKV6ONLY.to_ne_bytes() {
            is_ipv6_only = field(message, at + 4)? != [0];
        }
        at += usize::from(length).next_multiple_of(4);
    }

    Ok(ListeningSocket {
        address: (host, u16::from_be_bytes(field(message, PORT_AT)?)).into(),
        is_ipv6_only,
        user: u32::from_ne_bytes(field(message, USER_AT)?),
        inode: u32::from_ne_bytes(field(message, INODE_AT)?).into(),
    })
}

fn field<const N: usize>(message: &[u8], at: usize) -> io::Result<[u8; N]> {
    let bytes = message.get(at..).and_then(<[u8]>::first_chunk);
    Ok(*bytes.ok_or(io::ErrorKind::InvalidData)?)
}

/// Sends a request, and returns the socket that has the response. `states` has a bit for each TCP state.
fn send_request(family: i32, flags: i32, states: u32, socket_id: &[u8]) -> io::Result<Socket> {
    let request = [
        &REQUEST_BYTES.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &(flags as u16).to_ne_bytes(),
        &[0; 8], // sequence number and sender
        &[family as u8, IPPROTO_TCP as u8, 0, 0],
        &states.to_ne_bytes(),
        socket_id,
    ];
    let kernel = Socket::new(AF_NETLINK.into(), Type::DGRAM, Some(NETLINK_SOCK_DIAG.into()))?;
    // Each datagram of the response is queued before the previous call returns.
    kernel.set_nonblocking(true)?;
    kernel.send(&request.concat())?;
    Ok(kernel)
}

/// These tables do not show `IPV6_V6ONLY`, so every listener on `[::]` counts for IPv4 too.
fn list_from_proc() -> io::Result<Vec<ListeningSocket>> {
    let ipv4 = fs::read_to_string("/proc/net/tcp")?;
    // It is missing on a machine without IPv6.
    let ipv6 = fs::read_to_string("/proc/net/tcp6").unwrap_or_default();

    let parse = |line: &str| {
        let fields: Vec<&str> = line.split_ascii_whitespace().collect();
        (u32::from_str_radix(fields.get(3)?, 16) == Ok(TCP_LISTEN)).then_some(ListeningSocket {
            address: parse_address(fields[1])?,
            is_ipv6_only: false,
            user: fields.get(7)?.parse().ok()?,
            inode: fields.get(9)?.parse().ok()?,
        })
    };
    Ok(ipv4.lines().chain(ipv6.lines()).filter_map(parse).collect())
}

/// Parses `0100007F:094B`: the address in words of the machine's byte order, and the port as a number.
pub fn parse_address(text: &str) -> Option<SocketAddr> {
    let (address, port) = text.split_once(':')?;
    let port = u16::from_str_radix(port, 16).ok()?;
    let mut bytes = Vec::with_capacity(16);
    for index in (0..address.len()).step_by(8) {
        let word = u32::from_str_radix(address.get(index..index + 8)?, 16).ok()?;
        bytes.extend(word.to_ne_bytes());
    }
    let address: IpAddr = match bytes.len() {
        4 => Ipv4Addr::from(<[u8; 4]>::try_from(bytes).ok()?).into(),
        // An IPv4 connection of an IPv6 socket is listed with a mapped address.
        16 => Ipv6Addr::from(<[u8; 16]>::try_from(bytes).ok()?).to_canonical(),
        _ => return None,
    };
    Some(SocketAddr::new(address, port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listener_serves_only_addresses_that_reach_it() {
        for (bound, is_ipv6_only, expected) in [
            ("127.0.0.1:0", false, [true, false, false]),
            ("0.0.0.0:0", false, [true, true, false]),
            ("[::ffff:127.0.0.2]:0", false, [false, true, false]),
            ("[::]:0", false, [true, true, true]),
            ("[::]:0", true, [!has_sock_diag(), !has_sock_diag(), true]),
        ] {
            let bound: SocketAddr = bound.parse().unwrap();
            let Ok(socket) = Socket::new(socket2::Domain::for_address(bound), Type::STREAM, None) else {
                println!("skipped {bound}: not available here");
                continue;
            };
            if bound.is_ipv6() {
                socket.set_only_v6(is_ipv6_only).unwrap();
            }
            socket.bind(&bound.into()).unwrap();
            socket.listen(1).unwrap();
            let port = socket.local_addr().unwrap().as_socket().unwrap().port();
            let inode = nix::sys::stat::fstat(&socket).unwrap().st_ino;

            let find = |all: Vec<ListeningSocket>| all.into_iter().find(|one| one.inode == inode).unwrap();
            let listed = find(listening_sockets().unwrap());
            let targets = ["127.0.0.1", "127.0.0.2", "::1"].map(|host| SocketAddr::new(host.parse().unwrap(), port));
            assert_eq!(targets.map(|target| listed.serves(target)), expected, "{bound}");

            let from_proc = find(list_from_proc().unwrap());
            assert_eq!((from_proc.address, from_proc.user), (listed.address, listed.user));
        }
    }
}
