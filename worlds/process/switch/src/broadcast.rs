//! Diverts the multicasts and broadcasts of an existing network interface through a TUN device.
//!
//! Routes cannot do that. A sender may choose the interface itself, and a receiver gets a multicast only on the
//! interface on which it joined the group, usually before the TUN device existed. Traffic control filters therefore move
//! the packets between the two devices.

use std::fs;
use std::io;
use std::net::Ipv4Addr;

use crate::netlink::{self, FilterAction};

const MULTICAST: (Ipv4Addr, u8) = (Ipv4Addr::new(224, 0, 0, 0), 4);

/// Diverts them for the interface with the address `own`, in the network namespace of the calling thread. Returns the
/// broadcast address of its network, unless the namespace has lost the interface.
pub(crate) fn divert(tun: &str, own: Ipv4Addr) -> io::Result<Option<Ipv4Addr>> {
    let routes = fs::read_to_string("/proc/thread-self/net/route")?;
    let Some((interface, broadcast)) = find_interface(&routes, own) else {
        return Ok(None);
    };
    // The switch carries only IPv4, and a link-local address needs no configuration.
    match fs::write(format!("/proc/sys/net/ipv6/conf/{interface}/disable_ipv6"), "1") {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    // The route back to a sender leads through the TUN device, so a strict filter would drop its packets here.
    fs::write(format!("/proc/sys/net/ipv4/conf/{interface}/rp_filter"), "2")?;
    netlink::enable_filters(interface)?;
    netlink::enable_filters(tun)?;
    for (destination, received) in [
        // Both devices have the address `own`, so a socket may have joined a group on either one.
        (MULTICAST, FilterAction::CopyReceived),
        ((Ipv4Addr::BROADCAST, 32), FilterAction::MoveReceived),
        ((broadcast, 32), FilterAction::MoveReceived),
    ] {
        netlink::add_filter(interface, destination, FilterAction::MoveSent, tun)?;
        netlink::add_filter(tun, destination, received, interface)?;
    }
    Ok(Some(broadcast))
}

/// Finds the interface whose network contains `own` in the text of `/proc/net/route`. Returns it with the broadcast
/// address.
fn find_interface(routes: &str, own: Ipv4Addr) -> Option<(&str, Ipv4Addr)> {
    routes.lines().find_map(|line| {
        let fields: Vec<&str> = line.split_ascii_whitespace().collect();
        let field = |index: usize| u32::from_str_radix(fields.get(index)?, 16).ok().map(u32::from_be);
        let network = field(1)?;
        let gateway = field(2)?;
        let mask = field(7)?;
        let is_own = gateway == 0 && ![0, u32::MAX].contains(&mask) && own.to_bits() & mask == network;
        is_own.then(|| (fields[0], Ipv4Addr::from_bits(network | !mask)))
    })
}
