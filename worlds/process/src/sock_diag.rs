//! Looks up one TCP socket by its addresses; see sock_diag(7).
//!
//! This takes microseconds. Reading `/proc/net/tcp` takes time for every socket of the machine: with several runs at
//! once, longer than a node waits for its connection.

use std::io::Read as _;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::LazyLock;

use nix::libc::{AF_INET, AF_NETLINK, IPPROTO_TCP, NETLINK_SOCK_DIAG, NLM_F_REQUEST};
use socket2::{Socket, Type};

const SOCK_DIAG_BY_FAMILY: u16 = 20;

/// Length of `nlmsghdr` and `inet_diag_req_v2`.
const REQUEST_BYTES: u32 = 72;

/// Offset of `idiag_inode` in the response.
const INODE_AT: usize = 84;

/// Returns whether the kernel answers such requests. One that does not gives the same error as for a missing socket.
pub(crate) fn is_supported() -> bool {
    fn probe_own_socket_inode() -> Option<u64> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).ok()?;
        let stream = TcpStream::connect(listener.local_addr().ok()?).ok()?;
        socket_inode(stream.local_addr().ok()?, stream.peer_addr().ok()?)
    }
    static IS_SUPPORTED: LazyLock<bool> = LazyLock::new(|| probe_own_socket_inode().is_some());
    *IS_SUPPORTED
}

/// Returns the inode of the open socket with these IPv4 addresses.
pub(crate) fn socket_inode(local: SocketAddr, remote: SocketAddr) -> Option<u64> {
    let (SocketAddr::V4(local), SocketAddr::V4(remote)) = (local, remote) else {
        return None;
    };
    let request = [
        &REQUEST_BYTES.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &(NLM_F_REQUEST as u16).to_ne_bytes(),
        &[0; 8], // sequence number and sender
        &[AF_INET as u8, IPPROTO_TCP as u8, 0, 0],
        &[0xff; 4], // any state
        &local.port().to_be_bytes(),
        &remote.port().to_be_bytes(),
        &local.ip().octets(),
        &[0; 12],
        &remote.ip().octets(),
        &[0; 12 + 4], // any interface
        &[0xff; 8],   // any cookie
    ];
    let mut kernel = Socket::new(AF_NETLINK.into(), Type::DGRAM, Some(NETLINK_SOCK_DIAG.into())).ok()?;
    // The response is queued before `send` returns.
    kernel.set_nonblocking(true).ok()?;
    kernel.send(&request.concat()).ok()?;
    let mut response = [0; 512];
    let length = kernel.read(&mut response).ok()?;
    let inode = u32::from_ne_bytes(*response[..length].get(INODE_AT..)?.first_chunk()?);
    (response[4..6] == SOCK_DIAG_BY_FAMILY.to_ne_bytes() && inode != 0).then_some(inode.into())
}
