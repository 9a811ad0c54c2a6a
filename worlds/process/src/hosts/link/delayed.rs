//! A direction of a connection on a degraded link: every byte arrives, in order but late.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng as _;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::time::Instant;

use super::config::LinkConfig;
use super::connection::{BUFFER_BYTES, ConnectionReset, RulesReceiver, hold_until_healed, is_partitioned};
use super::table::{LinkTable, Route};

/// Maximum number of bytes in transit: what 10 Mbit/s carries in a second and a half. Then the sender has to wait.
const QUEUE_BYTES: usize = 2 << 20;

/// Unit of loss and of transmission on lossy or slow links: a TCP segment on Ethernet.
const SEGMENT_BYTES: usize = 1448;

/// Bytes in transit, with their time of arrival.
struct DelayedChunk {
    due: Instant,
    bytes: Vec<u8>,
    sent: usize,
}

/// A direction that carries delayed bytes.
pub(super) struct DelayedStream<'a> {
    table: &'a LinkTable,
    rules: &'a mut RulesReceiver,
    route: Route,
    rng: ChaCha8Rng,
    segments: VecDeque<DelayedChunk>,
    length: usize,
    /// The time until which earlier bytes occupy the link.
    busy_until: Instant,
}

impl<'a> DelayedStream<'a> {
    pub(super) fn new(table: &'a LinkTable, rules: &'a mut RulesReceiver, route: Route) -> Self {
        // Each connection has its own random numbers; otherwise all would be late at the same time, like one slow link.
        static DRAWS: AtomicU64 = AtomicU64::new(0);
        Self {
            table,
            rules,
            route,
            rng: ChaCha8Rng::seed_from_u64(DRAWS.fetch_add(1, Ordering::Relaxed)),
            segments: VecDeque::new(),
            length: 0,
            busy_until: Instant::now(),
        }
    }

    /// Carries `first` and all that follows, until either nothing is in transit and the link is no longer degraded, or
    /// the stream has ended. Returns whether it has ended. An empty `first` is the end of the stream.
    pub(super) async fn forward_delayed(
        mut self,
        first: &[u8],
        reader: &mut ReadHalf<'_>,
        writer: &mut WriteHalf<'_>,
    ) -> Result<bool, ConnectionReset> {
        let mut buffer = vec![0; BUFFER_BYTES];
        let mut has_ended = first.is_empty();
        let mut config = self.config();
        self.enqueue_bytes(first, config);
        loop {
            if is_partitioned(self.rules, self.route) {
                return hold_until_healed(self.table, self.rules.clone(), self.route, self.length.max(1))
                    .await
                    .map(|()| true);
            }
            config = self.config();
            if config.refuses {
                self.table.count_degraded(self.route, |broken| broken.dials += 1);
                return Err(ConnectionReset);
            }
            if self.segments.is_empty() && has_ended {
                // An error means that the receiver is gone, which needs no handling.
                let _ = writer.shutdown().await;
                return Ok(true);
            }
            if self.segments.is_empty() && config.is_healthy() {
                return Ok(false);
            }
            let due = self.next_delivery(config);
            tokio::select! {
                biased;
                changed = self.rules.changed() => if changed.is_err() {
                    // The rules can no longer change, since the runtime ends.
                    return Err(ConnectionReset);
                },
                read = reader.read(&mut buffer), if !has_ended && self.length < QUEUE_BYTES => match read {
                    Ok(0) => has_ended = true,
                    Ok(length) => self.enqueue_bytes(&buffer[..length], config),
                    Err(_) => return Err(ConnectionReset),
                },
                sent = write_when_due(self.segments.front(), due, writer) => self.mark_sent(sent?),
            }
        }
    }

    fn config(&mut self) -> LinkConfig {
        self.route.config(&self.rules.borrow_and_update())
    }

    fn enqueue_bytes(&mut self, bytes: &[u8], config: LinkConfig) {
        if !bytes.is_empty() {
            self.table
                .count_degraded(self.route, |delayed| delayed.bytes += bytes.len() as u64);
        }
        self.length += bytes.len();
        let now = Instant::now();
        let is_in_segments = config.loss_percent > 0 || config.bytes_per_second.is_some();
        for part in bytes.chunks(if is_in_segments { SEGMENT_BYTES } else { BUFFER_BYTES }) {
            self.busy_until = self.busy_until.max(now) + config.transmission_time(part.len());
            // Nothing overtakes earlier bytes.
            let before = self.segments.back().map_or(now, |segment| segment.due);
            self.segments.push_back(DelayedChunk {
                due: (self.busy_until + config.draw_latency(&mut self.rng)).max(before),
                bytes: part.to_vec(),
                sent: 0,
            });
        }
    }

    /// Returns when the first parcel arrives: at once if the link is no longer degraded, never while the link holds
    /// everything.
    fn next_delivery(&self, config: LinkConfig) -> Option<Instant> {
        let first = self.segments.front().filter(|_| !config.holds)?;
        Some(if config.is_healthy() { Instant::now() } else { first.due })
    }

    fn mark_sent(&mut self, length: usize) {
        self.length -= length;
        if let Some(first) = self.segments.front_mut() {
            first.sent += length;
            if first.sent == first.bytes.len() {
                self.segments.pop_front();
            }
        }
    }
}

/// Writes the rest of a parcel once it is due, and returns the number of bytes written. Never returns if there is none.
async fn write_when_due(
    segment: Option<&DelayedChunk>,
    due: Option<Instant>,
    writer: &mut WriteHalf<'_>,
) -> Result<usize, ConnectionReset> {
    let (Some(segment), Some(due)) = (segment, due) else {
        std::future::pending::<()>().await;
        return Err(ConnectionReset);
    };
    if due.saturating_duration_since(Instant::now()) > Duration::ZERO {
        tokio::time::sleep_until(due).await;
    }
    match writer.write(&segment.bytes[segment.sent..]).await {
        Ok(length) if length > 0 => Ok(length),
        _ => Err(ConnectionReset),
    }
}
