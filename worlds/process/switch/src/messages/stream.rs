//! One direction of a TCP connection: its bytes, and the times at which they were sent and could be read.
//!
//! A byte counts as sent at its first transmission, and as arrived once it and all bytes before it were delivered. So
//! retransmissions and duplicates disappear, and data that waits behind a lost segment is late too.

use std::collections::BTreeSet;

use crate::capture::Sighting;
use crate::packet::{ACK, PSH, SYN, TcpHeader};

/// The time within which several writes belong to one message, such as a length and a body.
const SAME_WRITE_NS: u64 = 1_000_000;

/// The time within which the switch sees the reset with which a host answers data for a closed socket.
const RESET_DELAY_NS: u64 = 100_000_000;

/// A captured TCP segment.
#[derive(Clone, Copy)]
pub(super) struct Segment<'a> {
    pub(super) time_ns: u64,
    pub(super) sighting: Sighting,
    pub(super) header: TcpHeader,
    pub(super) payload: &'a [u8],
}

/// The first transmission of some bytes.
#[derive(Clone, Copy)]
pub(super) struct Transmission {
    end: usize,
    pub(super) time_ns: u64,
    /// The sequence number up to which the sender had received the other direction.
    pub(super) acknowledged: u32,
    is_end_of_write: bool,
}

#[derive(Default)]
pub(super) struct Stream {
    pub(super) bytes: Vec<u8>,
    first_sequence: u32,
    transmissions: Vec<Transmission>,
    /// The growing number of bytes that could be read, with the time.
    arrivals: Vec<(usize, u64)>,
    /// The number of bytes that the receiver had accepted when it answered that it has no such connection, and that time.
    refusal: Option<(usize, u64)>,
}

impl Stream {
    /// Reassembles `segments`. `answers` are those of the other direction. Both are in order of time.
    pub(super) fn new(segments: &[Segment<'_>], answers: &[Segment<'_>]) -> Self {
        let mut stream = Self {
            first_sequence: first_sequence(segments).unwrap_or_default(),
            ..Self::default()
        };
        let data = segments.iter().filter(|one| !one.payload.is_empty());
        let mut data = Vec::from_iter(data.filter_map(|one| Some((stream.offset(one.header.sequence)?, one))));

        // The ranges that were delivered ahead of a missing one.
        let mut waiting = BTreeSet::new();
        for (start, segment) in &data {
            let end = start + segment.payload.len();
            if stream.transmissions.last().is_none_or(|last| last.end < end) {
                stream.transmissions.push(Transmission {
                    end,
                    time_ns: segment.time_ns,
                    acknowledged: segment.header.acknowledged,
                    is_end_of_write: segment.header.flags & PSH != 0,
                });
            }
            if segment.sighting != Sighting::Stopped {
                waiting.insert((*start, end));
                stream.add_arrivals(&mut waiting, segment.time_ns);
            }
        }

        data.sort_by_key(|(start, _)| *start);
        for (start, segment) in data {
            let Some(known) = stream.bytes.len().checked_sub(start) else {
                break;
            };
            stream
                .bytes
                .extend_from_slice(segment.payload.get(known..).unwrap_or_default());
        }
        stream.refusal = stream.find_refusal(answers);
        stream
    }

    /// Returns the position of a sequence number, unless it lies before the known bytes.
    pub(super) fn offset(&self, sequence: u32) -> Option<usize> {
        usize::try_from(sequence.wrapping_sub(self.first_sequence).cast_signed()).ok()
    }

    /// Returns the first transmission of a byte of the stream.
    pub(super) fn transmission(&self, at: usize) -> Transmission {
        self.transmissions[self.transmissions.partition_point(|one| one.end <= at)]
    }

    /// Returns the time from which a byte could be read.
    pub(super) fn arrival_ns(&self, at: usize) -> Option<u64> {
        let index = self.arrivals.partition_point(|(end, _)| *end <= at);
        Some(self.arrivals.get(index)?.1)
    }

    /// Returns true if a byte arrived when the receiver had closed the connection.
    pub(super) fn is_refused(&self, at: usize) -> bool {
        let times = self.refusal.zip(self.arrival_ns(at));
        times
            .is_some_and(|((accepted, reset_ns), arrival_ns)| at >= accepted && arrival_ns + RESET_DELAY_NS >= reset_ns)
    }

    /// Returns the end of what the sender wrote together with a byte of the stream.
    pub(super) fn end_of_write(&self, at: usize) -> usize {
        let rest = &self.transmissions[self.transmissions.partition_point(|one| one.end <= at)..];
        let continues = |last: &Transmission, next: &Transmission| {
            let is_at_once = next.time_ns < last.time_ns + SAME_WRITE_NS && next.acknowledged == last.acknowledged;
            !last.is_end_of_write || is_at_once && self.bytes.get(last.end - 1) != Some(&b'\n')
        };
        let last = rest.chunk_by(continues).next().and_then(<[_]>::last);
        last.map_or(self.bytes.len(), |last| last.end.min(self.bytes.len()))
    }

    fn add_arrivals(&mut self, waiting: &mut BTreeSet<(usize, usize)>, time_ns: u64) {
        let before = self.arrivals.last().map_or(0, |(end, _)| *end);
        let mut readable = before;
        while let Some((_, end)) = waiting.first().copied().filter(|(start, _)| *start <= readable) {
            waiting.pop_first();
            readable = readable.max(end);
        }
        self.arrivals.extend((readable > before).then_some((readable, time_ns)));
    }

    /// A reset without an acknowledgment answers a segment for which there is no open socket.
    fn find_refusal(&self, answers: &[Segment<'_>]) -> Option<(usize, u64)> {
        let sent = answers.iter().filter(|one| one.sighting != Sighting::Released);
        let acknowledges = |one: &&Segment<'_>| one.header.flags & ACK != 0;
        let reset = sent.clone().find(|one| one.header.is_reset() && !acknowledges(one))?;

        let accepted = sent.filter(acknowledges);
        let accepted = accepted.filter_map(|one| self.offset(one.header.acknowledged));
        Some((accepted.max().unwrap_or(0), reset.time_ns))
    }
}

/// Returns the sequence number of the first byte. If the capture has lost the start of the connection, its first segments
/// may repeat data that arrived long before. The stream then begins with the longest range that was delivered without a gap.
fn first_sequence(segments: &[Segment<'_>]) -> Option<u32> {
    if let Some(opening) = segments.iter().find(|one| one.header.flags & SYN != 0) {
        return Some(opening.header.sequence.wrapping_add(1));
    }

    let reference = segments.iter().find(|one| !one.payload.is_empty())?.header.sequence;
    let delivered = segments
        .iter()
        .filter(|one| one.sighting != Sighting::Stopped && !one.payload.is_empty());
    let mut ranges = Vec::from_iter(delivered.map(|one| {
        let start = i64::from(one.header.sequence.wrapping_sub(reference).cast_signed());
        start..start + one.payload.len() as i64
    }));
    ranges.sort_by_key(|range| range.start);
    ranges.dedup_by(|next, earlier| {
        let is_joined = next.start <= earlier.end;
        if is_joined {
            earlier.end = earlier.end.max(next.end);
        }
        is_joined
    });

    let longest = ranges.iter().max_by_key(|range| range.end - range.start);
    Some(reference.wrapping_add(longest.map_or(0, |range| range.start as u32)))
}
