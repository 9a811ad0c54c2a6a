//! Writes a part of a capture in the pcap format, for Wireshark and tcpdump.

use std::ops::RangeInclusive;

use super::{Capture, CapturedPacket, Sighting};

/// The magic number of a file whose times have nanoseconds.
const MAGIC: u32 = 0xa1b2_3c4d;

/// `LINKTYPE_LINUX_SLL`. Its header has a direction, which tells the delivered packets from the stopped ones.
const LINK_TYPE: u32 = 113;
const LINK_HEADER_BYTES: usize = 16;
const INCOMING: u8 = 0;
const OUTGOING: u8 = 4;

const RECORD_HEADER_BYTES: usize = 16;
const IP_HEADER_BYTES: usize = 20;
const SNAPSHOT_BYTES: u32 = 1 << 18;

/// Whether a file has the data that the packets carry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Payloads {
    /// It has whole packets.
    Kept,
    /// It has only their headers.
    Omitted,
}

impl Capture {
    /// Returns a pcap file with the packets of these periods, or `None` if they have none. If the packets exceed
    /// `bytes_max`, each period gets an equal share, and keeps its last ones.
    pub fn to_pcap(&self, periods_ns: &[RangeInclusive<u64>], payloads: Payloads, bytes_max: usize) -> Option<Vec<u8>> {
        let mut shares = vec![bytes_max.checked_div(periods_ns.len())?; periods_ns.len()];
        let fits = |captured: &CapturedPacket<'_>| {
            let size = RECORD_HEADER_BYTES + LINK_HEADER_BYTES + saved_bytes(captured, payloads).len();
            let mut periods = periods_ns.iter().zip(&mut shares);
            let found = periods.find(|(period, share)| period.contains(&captured.time_ns) && **share > 0);
            found.map(|(_, share)| *share = share.saturating_sub(size)).is_some()
        };
        let kept: Vec<_> = self.packets().rev().filter(fits).collect();
        if kept.is_empty() {
            return None;
        }

        // The version is 2.4, and the two fields after it are unused.
        let header = [MAGIC, 2 | (4 << 16), 0, 0, SNAPSHOT_BYTES, LINK_TYPE];
        let mut file = header.map(u32::to_le_bytes).concat();
        for captured in kept.iter().rev() {
            let saved = saved_bytes(captured, payloads);
            let record = [
                (captured.time_ns / 1_000_000_000) as u32,
                (captured.time_ns % 1_000_000_000) as u32,
                (LINK_HEADER_BYTES + saved.len()) as u32,
                (LINK_HEADER_BYTES + captured.packet.bytes.len()) as u32,
            ];
            let direction = match captured.sighting {
                Sighting::Stopped => OUTGOING,
                Sighting::Passed | Sighting::Released => INCOMING,
            };

            file.extend_from_slice(record.map(u32::to_le_bytes).as_flattened());
            // The device has no hardware address, and the protocol is IPv4.
            file.extend_from_slice(&[0, direction, 0xff, 0xfe, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 8, 0]);
            file.extend_from_slice(saved);
        }
        Some(file)
    }
}

fn saved_bytes<'a>(captured: &CapturedPacket<'a>, payloads: Payloads) -> &'a [u8] {
    let bytes = captured.packet.bytes;
    let length = match (payloads, captured.packet.payload()) {
        (Payloads::Kept, _) => bytes.len(),
        (Payloads::Omitted, Some(payload)) => payload.as_ptr().addr() - bytes.as_ptr().addr(),
        (Payloads::Omitted, None) => IP_HEADER_BYTES.min(bytes.len()),
    };
    &bytes[..length]
}
