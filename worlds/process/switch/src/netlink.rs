//! The rtnetlink(7) requests that configure a device. Each acts on the network namespace of the calling thread.

use std::io;
use std::net::Ipv4Addr;

use nix::libc::{
    AF_INET, ETH_P_IP, IFA_BROADCAST, IFA_LOCAL, IFF_UP, IFLA_ADDRESS, IFLA_IFNAME, IFLA_TXQLEN, NLM_F_ACK,
    NLM_F_CREATE, NLM_F_REQUEST, RT_SCOPE_LINK, RT_TABLE_MAIN, RTA_DST, RTA_OIF, RTA_PREFSRC, RTM_NEWADDR, RTM_NEWLINK,
    RTM_NEWQDISC, RTM_NEWROUTE, RTM_NEWTFILTER, RTN_UNICAST, RTPROT_BOOT, TCA_KIND, TCA_OPTIONS,
};
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netdevice, recv, send, socket_with};

/// Length of `nlmsghdr`.
const HEADER_BYTES: usize = 16;

/// Number of packets that a device queues for the switch. The kernel drops more, which must not happen just because a
/// busy machine lets the switch wait.
const QUEUE_PACKETS: u32 = 20_000;

fn send_request(kind: u16, flags: i32, parts: &[&[u8]]) -> io::Result<()> {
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

fn encode_attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let mut bytes = [&(4 + value.len() as u16).to_ne_bytes()[..], &kind.to_ne_bytes(), value].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}

fn device_index(device: &str) -> io::Result<[u8; 4]> {
    let socket = socket_with(AddressFamily::INET, SocketType::DGRAM, SocketFlags::CLOEXEC, None)?;
    Ok(netdevice::name_to_index(socket, device)?.to_ne_bytes())
}

/// Brings a device up, with this MAC address if one is given.
pub(crate) fn bring_device_up(device: &str, mac: Option<[u8; 6]>) -> io::Result<()> {
    let up = IFF_UP.to_ne_bytes();
    let name = encode_attribute(IFLA_IFNAME, format!("{device}\0").as_bytes());
    let queue = encode_attribute(IFLA_TXQLEN, &QUEUE_PACKETS.to_ne_bytes());
    let mac = mac.map(|mac| encode_attribute(IFLA_ADDRESS, &mac)).unwrap_or_default();
    send_request(RTM_NEWLINK, 0, &[&[0; 8], &up, &up, &name, &queue, &mac])
}

/// Gives a device an address in a network with this prefix length.
pub(crate) fn add_address(device: &str, address: Ipv4Addr, prefix: u8) -> io::Result<()> {
    let last = u32::MAX
        .checked_shr(prefix.into())
        .map(|hosts| address.to_bits() | hosts);
    let own = encode_attribute(IFA_LOCAL, &address.octets());
    let broadcast = last
        .map(|all| encode_attribute(IFA_BROADCAST, &all.to_be_bytes()))
        .unwrap_or_default();
    let header = [AF_INET as u8, prefix, 0, 0];
    send_request(
        RTM_NEWADDR,
        NLM_F_CREATE,
        &[&header, &device_index(device)?, &own, &broadcast],
    )
}

/// Routes the packets for an address and its prefix length into a device, with the source address `own`. The route ends with the device.
pub(crate) fn add_route(device: &str, own: Ipv4Addr, (peer, prefix): (Ipv4Addr, u8)) -> io::Result<()> {
    let parts: [&[u8]; 6] = [
        &[AF_INET as u8, prefix, 0, 0],
        &[RT_TABLE_MAIN, RTPROT_BOOT, RT_SCOPE_LINK, RTN_UNICAST],
        &[0; 4], // flags
        &encode_attribute(RTA_DST, &peer.octets()),
        &encode_attribute(RTA_PREFSRC, &own.octets()),
        &encode_attribute(RTA_OIF, &device_index(device)?),
    ];
    send_request(RTM_NEWROUTE, NLM_F_CREATE, &parts)
}

/// What a filter does with the packets that it matches.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FilterAction {
    /// The other device sends them instead.
    MoveSent,
    /// The other device receives them instead.
    MoveReceived,
    /// The other device receives them too.
    CopyReceived,
}

/// Returns a `tcmsg`.
fn traffic_control_header(device: &str, handle: u32, parent: u32, info: u32) -> io::Result<Vec<u8>> {
    let [handle, parent, info] = [handle, parent, info].map(u32::to_ne_bytes);
    Ok([[0; 4], device_index(device)?, handle, parent, info].concat())
}

/// Lets a device have filters, like `tc qdisc add dev DEVICE clsact`.
pub(crate) fn enable_filters(device: &str) -> io::Result<()> {
    let header = traffic_control_header(device, 0xffff_0000, 0xffff_fff1, 0)?; // TC_H_CLSACT
    send_request(
        RTM_NEWQDISC,
        NLM_F_CREATE,
        &[&header, &encode_attribute(TCA_KIND, b"clsact\0")],
    )
}

/// Passes the IPv4 packets of `device` for a network to the device `to`, with the classifier of tc-u32(8) and the
/// action of tc-mirred(8). The numbers are those of `linux/pkt_cls.h` and `linux/tc_act/tc_mirred.h`.
pub(crate) fn add_filter(
    device: &str,
    (network, prefix): (Ipv4Addr, u8),
    forwarding: FilterAction,
    to: &str,
) -> io::Result<()> {
    let (hook, verdict, action): (u32, u32, u32) = match forwarding {
        FilterAction::MoveSent => (0xffff_fff3, 4, 1), // egress, TC_ACT_STOLEN, TCA_EGRESS_REDIR
        FilterAction::MoveReceived => (0xffff_fff2, 4, 3), // ingress, TC_ACT_STOLEN, TCA_INGRESS_REDIR
        FilterAction::CopyReceived => (0xffff_fff2, 3, 4), // ingress, TC_ACT_PIPE, TCA_INGRESS_MIRROR
    };
    let mirred = [
        [0, 0, verdict, 0, 0, action].map(u32::to_ne_bytes).as_flattened(),
        &device_index(to)?,
    ]
    .concat();
    // TCA_ACT_KIND, and TCA_ACT_OPTIONS with TCA_MIRRED_PARMS
    let mirred = [
        encode_attribute(1, b"mirred\0"),
        encode_attribute(2, &encode_attribute(2, &mirred)),
    ]
    .concat();
    let selector: [&[u8]; 6] = [
        &[1, 0, 1, 0], // TC_U32_TERMINAL, one key
        &[0; 12],
        &(u32::MAX << (32 - prefix)).to_be_bytes(),
        &network.octets(),
        &16_u32.to_ne_bytes(), // the offset of the destination address
        &[0; 4],
    ];
    // TCA_U32_SEL, and TCA_U32_ACT with its first action
    let options = [
        encode_attribute(5, &selector.concat()),
        encode_attribute(7, &encode_attribute(1, &mirred)),
    ]
    .concat();
    let priority_and_protocol = 1 << 16 | u32::from((ETH_P_IP as u16).to_be());
    let header = traffic_control_header(device, 0, hook, priority_and_protocol)?;
    let parts: [&[u8]; 3] = [
        &header,
        &encode_attribute(TCA_KIND, b"u32\0"),
        &encode_attribute(TCA_OPTIONS, &options),
    ];
    send_request(RTM_NEWTFILTER, NLM_F_CREATE, &parts)
}
