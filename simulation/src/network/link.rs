//! One direction of a link: decides whether and when a message arrives.

use std::collections::BTreeSet;

use bytes::Bytes;
use rand_chacha::ChaCha8Rng;
use tribunal_env::{CallError, Method, Purpose, Stream, seeded};
use tribunal_history::MemberId;

use super::settings::{Cut, LinkCounters, LinkSettings};
use crate::host::Host;
use crate::random::{nanos, random_below, random_bool};

/// Additional delay of a lost message in a stream, in nanoseconds: TCP's minimum timeout for a retransmission.
const RETRANSMISSION: u64 = 200_000_000;

/// Capacity of the queue before a slow link, in nanoseconds of its transmission time, as in a router: messages that
/// arrive when it is full are dropped. So a link is normal again soon after it stops being slow.
const QUEUE_MAX: u64 = 1_000_000_000;

/// Longest delay of a copy of a call, in nanoseconds: it models a proxy that delays or resends a request. The limit is
/// halved a random number of times, so that some copies arrive together with the original, and others much later.
const COPY_LATE_MAX: u64 = 2_000_000_000;
const COPY_HALVINGS: u64 = 8;

/// Size of a message in addition to its body, in bytes.
const OVERHEAD: u64 = 64;

/// A message on a link.
#[derive(Clone, Debug)]
pub(super) enum Packet {
    Request {
        call: u64,
        /// The receiving member: another member on the same host does not answer.
        member: MemberId,
        method: Method,
        body: Bytes,
    },
    Reply {
        call: u64,
        answer: Result<Bytes, CallError>,
    },
    Open {
        stream: u64,
        method: Method,
    },
    Accept {
        stream: u64,
    },
    Data {
        stream: u64,
        end: usize,
        body: Bytes,
    },
    Close {
        stream: u64,
        end: usize,
    },
    Reset {
        stream: u64,
        end: usize,
        why: &'static str,
    },
}

impl Packet {
    /// Returns the stream with which the message must stay in order.
    pub(super) fn stream_id(&self) -> Option<u64> {
        match self {
            Self::Request { .. } | Self::Reply { .. } => None,
            Self::Open { stream, .. }
            | Self::Accept { stream }
            | Self::Data { stream, .. }
            | Self::Close { stream, .. }
            | Self::Reset { stream, .. } => Some(*stream),
        }
    }

    pub(super) fn body(&self) -> &[u8] {
        match self {
            Self::Request { body, .. } | Self::Data { body, .. } => body,
            Self::Reply { answer: Ok(body), .. } => body,
            Self::Reply {
                answer: Err(CallError::Refused(why) | CallError::TimedOut(why)),
                ..
            } => why.as_bytes(),
            Self::Open { method, .. } => method.as_bytes(),
            Self::Accept { .. } => b"accept",
            Self::Close { .. } => b"close",
            Self::Reset { why, .. } => why.as_bytes(),
        }
    }
}

/// Fate of a message that is sent.
pub(super) enum Delivery {
    /// The message arrives at the first time. A duplicate arrives at the second time, if there is one.
    Arrives(u64, Option<u64>),
    /// It never arrives.
    Lost,
    /// A cut link refuses it, which the sender learns at this time.
    Refused(u64),
    /// The link holds it.
    Withheld,
}

/// One direction between two hosts.
pub(super) struct Link {
    /// Settings that replace the default ones.
    pub settings: Option<LinkSettings>,
    pub cut: Option<Cut>,
    /// Messages that are held; `None` if the link holds none.
    pub held: Option<Vec<Packet>>,
    pub counters: LinkCounters,
    /// Streams that tried to send while the link was cut; they break when it heals.
    pub stalled: BTreeSet<u64>,
    last_arrival: u64,
    busy_until: u64,
    delays: ChaCha8Rng,
    losses: ChaCha8Rng,
    copies: ChaCha8Rng,
    orders: ChaCha8Rng,
}

/// Returns the random streams of a link: delays, losses, copies, orders.
fn rng_streams(seed: u64, from: Host, to: Host) -> [ChaCha8Rng; 4] {
    [0, 1, 2, 3].map(|kind: u64| {
        let stream = Stream {
            purpose: Purpose::Network,
            a: from.number(),
            b: to.number() | (kind << 56),
        };
        seeded(seed, 0, stream)
    })
}

impl Link {
    pub(super) fn new(seed: u64, from: Host, to: Host) -> Self {
        let [delays, losses, copies, orders] = rng_streams(seed, from, to);
        Self {
            settings: None,
            cut: None,
            held: None,
            counters: LinkCounters::default(),
            stalled: BTreeSet::new(),
            last_arrival: 0,
            busy_until: 0,
            delays,
            losses,
            copies,
            orders,
        }
    }

    /// Replaces the random streams.
    pub(super) fn reseed(&mut self, seed: u64, from: Host, to: Host) {
        [self.delays, self.losses, self.copies, self.orders] = rng_streams(seed, from, to);
    }

    /// Draws the fate of a message that is sent now. The number of draws does not depend on the settings.
    pub(super) fn draw_delivery(
        &mut self,
        now: u64,
        usual: &LinkSettings,
        packet: &Packet,
        may_copy: bool,
    ) -> Delivery {
        let settings = self.settings.unwrap_or(*usual);
        let delay = settings.delay.draw(&mut self.delays);
        let is_lost = random_bool(&mut self.losses, settings.loss);
        let is_copied = random_bool(&mut self.copies, settings.duplication) && may_copy;
        let copy_late_max = COPY_LATE_MAX >> random_below(&mut self.copies, COPY_HALVINGS);
        let copy_delay = settings.delay.draw(&mut self.copies) + random_below(&mut self.copies, copy_late_max);
        let is_late = random_bool(&mut self.orders, settings.reordering);
        let late_by = random_below(&mut self.orders, nanos(settings.reordering_max).saturating_add(1));

        self.counters.sent += 1;
        if let Some(cut) = self.cut {
            self.record_blocked_packet(packet);
            let is_new = matches!(packet, Packet::Request { .. } | Packet::Open { .. });
            return match cut {
                Cut::Refusing if is_new => Delivery::Refused(now.saturating_add(delay)),
                _ => Delivery::Lost,
            };
        }
        if self.held.is_some() {
            return Delivery::Withheld;
        }
        let is_ordered = packet.stream_id().is_some();
        let size = packet.body().len() as u64 + OVERHEAD;
        let sending = settings
            .bytes_per_second
            .map_or(0, |rate| size.saturating_mul(1_000_000_000) / rate.max(1));
        let is_full = self.busy_until.saturating_sub(now) > QUEUE_MAX;
        if !is_full {
            self.busy_until = self.busy_until.max(now).saturating_add(sending.min(QUEUE_MAX));
        }
        // A message that takes longer to send than the queue allows shares the bandwidth, so later calls do not wait
        // for it.
        let rest = sending.saturating_sub(QUEUE_MAX);
        let mut at = self.busy_until.saturating_add(delay);
        if is_ordered {
            at = at.saturating_add(rest);
        }
        if is_lost || is_full {
            self.counters.lost += 1;
            if !is_ordered {
                return Delivery::Lost;
            }
            at = at.saturating_add(RETRANSMISSION);
        }
        if is_late && !is_ordered {
            self.counters.reordered += 1;
            at = at.saturating_add(late_by);
        } else {
            // Two messages never arrive at the same instant, since the order of their receiving tasks would then be
            // random.
            at = at.max(self.last_arrival.saturating_add(1));
            self.last_arrival = at;
        }
        if !is_ordered {
            at = at.saturating_add(rest);
        }
        let copy = is_copied && matches!(packet, Packet::Request { .. });
        self.counters.duplicated += u64::from(copy);
        Delivery::Arrives(at, copy.then(|| self.busy_until.saturating_add(copy_delay)))
    }

    /// Records a message that is stopped by a cut.
    pub(super) fn record_blocked_packet(&mut self, packet: &Packet) {
        self.counters.cut += 1;
        if let Some(stream) = packet.stream_id() {
            self.stalled.insert(stream);
        }
    }
}
