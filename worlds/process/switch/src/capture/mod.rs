//! A bounded record of the packets between some hosts.
//!
//! The switch only copies each packet and reads the clock. All decoding happens later, and only if a run has failed. The
//! record stays in memory, since writes to a disk could stall the switch, and would compete with the nodes' syncs.
//!
//! Left out: ARP, and TCP segments that only acknowledge. They are up to half of the packets, and carry no message.

mod pcap;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::VecDeque;
use std::fmt;
use std::net::Ipv4Addr;
use std::time::Duration;

pub use self::pcap::Payloads;
use crate::fabric::Link;
use crate::packet::{Framing, Packet};

/// The size of the pieces in which the record grows, and in which its oldest part is dropped.
const CHUNK_BYTES: usize = 256 << 10;

/// The limit of the record, 128 MiB. A default run needs a fraction of that.
const CHUNKS_MAX: usize = 512;

/// The time within which a packet counts as delivered at once.
const AT_ONCE_NS: u64 = 1_000_000;

/// The latest packets between some hosts, with what became of them.
pub struct Capture {
    hosts: Vec<(Ipv4Addr, u16)>,
    chunks: VecDeque<Chunk>,
    chunks_max: usize,
    /// The time of the last packet that was dropped from the record.
    dropped_until_ns: Option<u64>,
    /// The start of the capture on its reader's clock.
    start_ns: u64,
}

struct Chunk {
    entries: Vec<Entry>,
    bytes: Vec<u8>,
}

struct Entry {
    time_ns: u64,
    /// The position of the packet in its chunk.
    start: u32,
    end: u32,
    hosts: (u16, u16),
    sighting: Sighting,
}

/// The occasion on which the switch saw a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sighting {
    /// It was sent, and delivered at once.
    Passed,
    /// It was sent, and a rule dropped it or made it wait.
    Stopped,
    /// It was delivered after it had been stopped, or it is a copy or a reset that a rule made.
    Released,
}

/// A packet of a capture.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CapturedPacket<'a> {
    pub(crate) time_ns: u64,
    /// The numbers of its sender and its receiver.
    pub(crate) hosts: (u16, u16),
    pub(crate) sighting: Sighting,
    pub(crate) packet: Packet<'a>,
}

impl Capture {
    pub(crate) fn new(hosts: impl IntoIterator<Item = (Ipv4Addr, u16)>) -> Self {
        Self {
            hosts: hosts.into_iter().collect(),
            chunks: VecDeque::new(),
            chunks_max: CHUNKS_MAX,
            dropped_until_ns: None,
            start_ns: 0,
        }
    }

    /// Returns the time until which packets were dropped to make room, if any were.
    pub fn dropped_until_ns(&self) -> Option<u64> {
        self.dropped_until_ns.map(|ns| self.start_ns + ns)
    }

    pub(crate) fn starting_at(self, start: Duration) -> Self {
        let start_ns = start.as_nanos() as u64;
        Self { start_ns, ..self }
    }

    /// Records a packet that enters the switch.
    pub(crate) fn add_sent(&mut self, link: Link, packet: Packet<'_>, clock: impl FnOnce() -> Duration) {
        if let Some((hosts, ip)) = self.select(link, packet) {
            self.push(clock().as_nanos() as u64, hosts, Sighting::Stopped, ip);
        }
    }

    /// Records a packet that leaves the switch.
    pub(crate) fn add_delivered(&mut self, link: Link, packet: Packet<'_>, clock: impl FnOnce() -> Duration) {
        let Some((hosts, ip)) = self.select(link, packet) else {
            return;
        };
        let time_ns = clock().as_nanos() as u64;

        if let Some(chunk) = self.chunks.back_mut()
            && let Some(last) = chunk.entries.last_mut()
            && (last.sighting, last.hosts) == (Sighting::Stopped, hosts)
            && time_ns < last.time_ns + AT_ONCE_NS
            && chunk.bytes[last.start as usize..] == *ip
        {
            last.sighting = Sighting::Passed;
        } else {
            self.push(time_ns, hosts, Sighting::Released, ip);
        }
    }

    /// Returns the packets in order of time.
    pub(crate) fn packets(&self) -> impl DoubleEndedIterator<Item = CapturedPacket<'_>> {
        self.chunks.iter().flat_map(move |chunk| {
            chunk.entries.iter().map(move |entry| CapturedPacket {
                time_ns: self.start_ns + entry.time_ns,
                hosts: entry.hosts,
                sighting: entry.sighting,
                packet: Packet {
                    framing: Framing::Ip,
                    bytes: &chunk.bytes[entry.start as usize..entry.end as usize],
                },
            })
        })
    }

    /// Returns the numbers of the hosts and the IP packet, if the packet belongs into the record.
    fn select<'a>(&self, (from, to): Link, packet: Packet<'a>) -> Option<((u16, u16), &'a [u8])> {
        let number = |address| self.hosts.iter().find(|host| host.0 == address).map(|host| host.1);
        let hosts = (number(from)?, number(to)?);

        let header = packet.tcp_header();
        if header.is_some_and(|header| header.sequence_length() == 0 && !header.is_reset()) {
            return None;
        }
        Some((hosts, packet.ipv4_bytes()?))
    }

    fn push(&mut self, time_ns: u64, hosts: (u16, u16), sighting: Sighting, ip: &[u8]) {
        let has_room = |chunk: &Chunk| chunk.bytes.len() + size_of_val(&chunk.entries[..]) + ip.len() < CHUNK_BYTES;
        if !self.chunks.back().is_some_and(has_room) {
            self.add_chunk();
        }

        let Some(chunk) = self.chunks.back_mut() else { return };
        let start = chunk.bytes.len() as u32;
        chunk.bytes.extend_from_slice(ip);
        chunk.entries.push(Entry {
            time_ns,
            start,
            end: chunk.bytes.len() as u32,
            hosts,
            sighting,
        });
    }

    fn add_chunk(&mut self) {
        if self.chunks.len() >= self.chunks_max {
            let oldest = self.chunks.pop_front();
            self.dropped_until_ns = oldest.and_then(|chunk| Some(chunk.entries.last()?.time_ns));
        }
        self.chunks.push_back(Chunk {
            entries: Vec::new(),
            bytes: Vec::with_capacity(CHUNK_BYTES),
        });
    }
}

/// The packets are too many to print, and may have secrets.
impl fmt::Debug for Capture {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Capture")
            .field("hosts", &self.hosts)
            .finish_non_exhaustive()
    }
}
