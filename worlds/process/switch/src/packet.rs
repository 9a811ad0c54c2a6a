//! The few header fields that the switch reads, and the TCP resets that it forges.

use std::net::Ipv4Addr;

const ETHERNET_BYTES: usize = 14;
const ETHERTYPE_IPV4: [u8; 2] = [8, 0];
const ETHERTYPE_ARP: [u8; 2] = [8, 6];
const PROTOCOL_IGMP: u8 = 2;
const PROTOCOL_TCP: u8 = 6;
const PROTOCOL_UDP: u8 = 17;
const UDP_HEADER_BYTES: usize = 8;

pub(crate) const FIN: u8 = 1;
pub(crate) const SYN: u8 = 2;
pub(crate) const RST: u8 = 4;
pub(crate) const PSH: u8 = 8;
pub(crate) const ACK: u8 = 16;

/// The first header of the packets of a device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Framing {
    /// An Ethernet header, on a TAP device.
    Ethernet,
    /// An IP header, on a TUN device.
    Ip,
}

/// Returns the MAC address of a host. It contains the IP address, so the switch needs no table of them.
pub(crate) fn mac_address(host: Ipv4Addr) -> [u8; 6] {
    let [a, b, c, d] = host.octets();
    [2, 0, a, b, c, d]
}

/// The receivers of a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Destination {
    Host(Ipv4Addr),
    /// A broadcast or a multicast.
    All,
}

/// A packet as a device delivers it. It may be truncated or malformed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Packet<'a> {
    pub(crate) framing: Framing,
    pub(crate) bytes: &'a [u8],
}

impl<'a> Packet<'a> {
    pub(crate) fn destination(self) -> Option<Destination> {
        match self.framing {
            Framing::Ethernet => match *self.bytes.first_chunk::<6>()? {
                [first, ..] if first & 1 == 1 => Some(Destination::All),
                [_, _, address @ ..] => Some(Destination::Host(address.into())),
            },
            Framing::Ip => match Ipv4Addr::from(bytes_at::<4>(self.ipv4_bytes()?, 16)?) {
                // The kernel's membership reports would count as proof of a fault.
                _ if self.bytes[9] == PROTOCOL_IGMP => None,
                to if to.is_multicast() || to.is_broadcast() => Some(Destination::All),
                to => Some(Destination::Host(to)),
            },
        }
    }

    pub(crate) fn is_arp(self) -> bool {
        self.framing == Framing::Ethernet && bytes_at(self.bytes, 12) == Some(ETHERTYPE_ARP)
    }

    /// Returns the IPv4 packet, from its header on.
    pub(crate) fn ipv4_bytes(self) -> Option<&'a [u8]> {
        let ip = match self.framing {
            Framing::Ethernet if bytes_at(self.bytes, 12)? == ETHERTYPE_IPV4 => &self.bytes[ETHERNET_BYTES..],
            Framing::Ethernet => return None,
            Framing::Ip => self.bytes,
        };
        (ip.first()? >> 4 == 4).then_some(ip)
    }

    /// Returns the bytes after the IP header, if they begin with a header of this protocol.
    fn transport_bytes(self, protocol: u8) -> Option<&'a [u8]> {
        let ip = self.ipv4_bytes()?;
        let fragment_offset = u16::from_be_bytes(bytes_at(ip, 6)?) & 0x1fff;
        if *ip.get(9)? != protocol || fragment_offset != 0 {
            return None;
        }
        let total = usize::from(u16::from_be_bytes(bytes_at(ip, 2)?));
        ip.get(usize::from(ip[0] & 15) * 4..total)
    }

    /// Returns the data of a TCP segment, or of a UDP datagram as far as its first fragment has it.
    pub(crate) fn payload(self) -> Option<&'a [u8]> {
        match self.transport_bytes(PROTOCOL_TCP) {
            Some(tcp) => tcp.get(usize::from(tcp.get(12)? >> 4) * 4..),
            None => self.transport_bytes(PROTOCOL_UDP)?.get(UDP_HEADER_BYTES..),
        }
    }

    /// Returns the TCP header, if the packet starts a TCP segment.
    pub(crate) fn tcp_header(self) -> Option<TcpHeader> {
        let ip = self.ipv4_bytes()?;
        let tcp = self.transport_bytes(PROTOCOL_TCP)?;
        let [offset, flags] = bytes_at(tcp, 12)?;
        Some(TcpHeader {
            from: (bytes_at::<4>(ip, 12)?.into(), u16::from_be_bytes(bytes_at(tcp, 0)?)),
            to: (bytes_at::<4>(ip, 16)?.into(), u16::from_be_bytes(bytes_at(tcp, 2)?)),
            sequence: u32::from_be_bytes(bytes_at(tcp, 4)?),
            acknowledged: u32::from_be_bytes(bytes_at(tcp, 8)?),
            flags,
            payload_bytes: tcp.len().checked_sub(usize::from(offset >> 4) * 4)?,
        })
    }
}

fn bytes_at<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk().copied()
}

/// The header of a TCP segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TcpHeader {
    pub(crate) from: (Ipv4Addr, u16),
    pub(crate) to: (Ipv4Addr, u16),
    pub(crate) sequence: u32,
    pub(crate) acknowledged: u32,
    pub(crate) flags: u8,
    pub(crate) payload_bytes: usize,
}

impl TcpHeader {
    /// Returns true if it opens a connection.
    pub(crate) fn is_initial_syn(self) -> bool {
        self.flags & (SYN | ACK) == SYN
    }

    pub(crate) fn is_reset(self) -> bool {
        self.flags & RST != 0
    }

    /// Returns true if a program that reads the connection gets nothing from it: no data, no end and no error.
    pub(crate) fn is_silent(self) -> bool {
        self.payload_bytes == 0 && self.flags & (FIN | RST) == 0
    }

    /// Returns the number of sequence numbers that it uses; 0 for a plain acknowledgment.
    pub(crate) fn sequence_length(self) -> u32 {
        self.payload_bytes as u32 + u32::from(self.flags & SYN != 0) + u32::from(self.flags & FIN != 0)
    }

    /// Returns the reset that its sender accepts (RFC 9293, section 3.10.7.1).
    pub(crate) fn reset_for_sender(self) -> Self {
        Self {
            from: self.to,
            to: self.from,
            sequence: self.acknowledged,
            acknowledged: self.sequence.wrapping_add(self.sequence_length()),
            flags: RST | ACK,
            payload_bytes: 0,
        }
    }

    /// Returns the reset that its receiver accepts in its place.
    pub(crate) fn reset_for_receiver(self) -> Self {
        Self {
            flags: RST | ACK,
            payload_bytes: 0,
            ..self
        }
    }

    /// Returns it as a packet, with a payload of zeros.
    pub(crate) fn encode(self, framing: Framing) -> Vec<u8> {
        let addresses = [self.from.0.octets(), self.to.0.octets()].concat();
        let mut tcp = [
            &self.from.1.to_be_bytes()[..],
            &self.to.1.to_be_bytes(),
            &self.sequence.to_be_bytes(),
            &self.acknowledged.to_be_bytes(),
            &[5 << 4, self.flags],
            &vec![0; 6 + self.payload_bytes], // window, checksum, urgent pointer, payload
        ]
        .concat();
        let length = tcp.len() as u16;
        let sum = checksum(&[&addresses[..], &[0, PROTOCOL_TCP], &length.to_be_bytes(), &tcp].concat());
        tcp[16..18].copy_from_slice(&sum);
        let fixed = [0, 0, 0x40, 0, 64, PROTOCOL_TCP, 0, 0]; // id, don't fragment, time to live, protocol, checksum
        let mut ip = [&[0x45, 0][..], &(20 + length).to_be_bytes(), &fixed, &addresses].concat();
        let sum = checksum(&ip);
        ip[10..12].copy_from_slice(&sum);
        match framing {
            Framing::Ethernet => [
                &mac_address(self.to.0)[..],
                &mac_address(self.from.0),
                &ETHERTYPE_IPV4,
                &ip,
                &tcp,
            ]
            .concat(),
            Framing::Ip => [ip, tcp].concat(),
        }
    }
}

/// Returns the Internet checksum (RFC 1071).
fn checksum(bytes: &[u8]) -> [u8; 2] {
    let word = |pair: &[u8]| u32::from(u16::from_be_bytes([pair[0], pair.get(1).copied().unwrap_or(0)]));
    let mut sum: u32 = bytes.chunks(2).map(word).sum();
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    (!(sum as u16)).to_be_bytes()
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _};
    use rand_chacha::ChaCha8Rng;

    use super::*;

    const SEGMENT: TcpHeader = TcpHeader {
        from: (Ipv4Addr::new(10, 77, 0, 1), 40_000),
        to: (Ipv4Addr::new(10, 77, 0, 2), 80),
        sequence: u32::MAX,
        acknowledged: 7,
        flags: ACK | FIN,
        payload_bytes: 3,
    };

    #[test]
    fn the_checksum_matches_the_example_of_the_rfc() {
        assert_eq!(checksum(&[0, 1, 0xf2, 3, 0xf4, 0xf5, 0xf6, 0xf7]), [0x22, 0x0d]);
    }

    #[test]
    fn tcp_segment_round_trips() {
        for framing in [Framing::Ethernet, Framing::Ip] {
            let bytes = &SEGMENT.encode(framing);
            let packet = Packet { framing, bytes };
            assert_eq!(packet.tcp_header(), Some(SEGMENT));
            assert_eq!(packet.destination(), Some(Destination::Host(SEGMENT.to.0)));
        }
        assert_eq!(SEGMENT.reset_for_sender().acknowledged, 3);
    }

    #[test]
    fn damaged_packets_cause_no_panic() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        for framing in [Framing::Ethernet, Framing::Ip].into_iter().cycle().take(5_000) {
            let mut bytes = SEGMENT.encode(framing);
            let at = rng.random_range(0..bytes.len());
            bytes[at] = rng.random();
            bytes.truncate(rng.random_range(0..2 * bytes.len()));
            let packet = Packet { framing, bytes: &bytes };
            let _ = (
                packet.destination(),
                packet.is_arp(),
                packet.payload(),
                packet.tcp_header().map(TcpHeader::sequence_length),
            );
        }
    }
}
