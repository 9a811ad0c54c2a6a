//! The rtnetlink(7) requests that configure a device. Each acts on the network namespace of the calling thread.

use std::io;
use std::net::Ipv4Addr;

use nix::libc::{
    AF_INET, IFA_BROADCAST, IFA_LOCAL, IFF_UP, IFLA_ADDRESS, IFLA_IFNAME, IFLA_TXQLEN, NLM_F_ACK, NLM_F_CREATE,
    NLM_F_REQUEST, RT_SCOPE_LINK, RT_TABLE_MAIN, RTA_DST, RTA_OIF, RTA_PREFSRC, RTM_NEWADDR, RTM_NEWLINK, RTM_NEWROUTE,
    RTN_UNICAST, RTPROT_BOOT,
};
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netdevice, recv, send, socket_with};

/// Length of `nlmsghdr`.
const HEADER_BYTES: usize = 16;

/// Number of packets that a device queues for the switch. The kernel drops more, which must not happen just because a
/// busy machine lets the switch wait.
const QUEUE_PACKETS: u32 = 20_000;

fn request(kind: u16, flags: i32, parts: &[&[u8]]) -> io::Result<()> {
    let body = parts.concat();
    let message = [
        &((HEADER_BYTES + body.len()) as u32).to_ne_bytes()[..],
        &kind.to_ne_bytes(),
        &((flags | NLM_F_REQUEST | NLM_F_ACK) as u16).to_ne_bytes(),
        &[0; 8], // sequence number and sender
        &body,
    ];
    let kernel = socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, None)?;
    send(&kernel, &message.concat(), SendFlags::empty())?;
    let mut response = [0; HEADER_BYTES + 4];
    recv(&kernel, &mut response, RecvFlags::empty())?;
    let [.., a, b, c, d] = response;
    match i32::from_ne_bytes([a, b, c, d]) {
        0 => Ok(()),
        code => Err(io::Error::from_raw_os_error(-code)),
    }
}

fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let mut bytes = [&(4 + value.len() as u16).to_ne_bytes()[..], &kind.to_ne_bytes(), value].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}

fn index(device: &str) -> io::Result<[u8; 4]> {
    let socket = socket_with(AddressFamily::INET, SocketType::DGRAM, SocketFlags::CLOEXEC, None)?;
    Ok(netdevice::name_to_index(socket, device)?.to_ne_bytes())
}

/// Brings a device up, with this MAC address if one is given.
pub(crate) fn set_up(device: &str, mac: Option<[u8; 6]>) -> io::Result<()> {
    let up = IFF_UP.to_ne_bytes();
    let name = attribute(IFLA_IFNAME, format!("{device}\0").as_bytes());
    let queue = attribute(IFLA_TXQLEN, &QUEUE_PACKETS.to_ne_bytes());
    let mac = mac.map(|mac| attribute(IFLA_ADDRESS, &mac)).unwrap_or_default();
    request(RTM_NEWLINK, 0, &[&[0; 8], &up, &up, &name, &queue, &mac])
}

/// Gives a device an address in a network with this prefix length.
pub(crate) fn add_address(device: &str, address: Ipv4Addr, prefix: u8) -> io::Result<()> {
    let last = u32::MAX
        .checked_shr(prefix.into())
        .map(|hosts| address.to_bits() | hosts);
    let own = attribute(IFA_LOCAL, &address.octets());
    let broadcast = last
        .map(|all| attribute(IFA_BROADCAST, &all.to_be_bytes()))
        .unwrap_or_default();
    let header = [AF_INET as u8, prefix, 0, 0];
    request(RTM_NEWADDR, NLM_F_CREATE, &[&header, &index(device)?, &own, &broadcast])
}

/// Routes the packets for an address and its prefix length into a device, with the source address `own`. The route ends with the device.
pub(crate) fn add_route(device: &str, own: Ipv4Addr, (peer, prefix): (Ipv4Addr, u8)) -> io::Result<()> {
    let parts: [&[u8]; 6] = [
        &[AF_INET as u8, prefix, 0, 0],
        &[RT_TABLE_MAIN, RTPROT_BOOT, RT_SCOPE_LINK, RTN_UNICAST],
        &[0; 4], // flags
        &attribute(RTA_DST, &peer.octets()),
        &attribute(RTA_PREFSRC, &own.octets()),
        &attribute(RTA_OIF, &index(device)?),
    ];
    request(RTM_NEWROUTE, NLM_F_CREATE, &parts)
}
