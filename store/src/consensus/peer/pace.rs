//! Adapts the size and the timeout of calls to the speed of a link.
//!
//! Large messages are sent in pieces that take a few heartbeat intervals to transmit. Each response then proves progress,
//! a timeout costs only one piece, and heartbeats never queue behind more than that. As in TCP's slow start, pieces begin
//! small, double while they are fast, and begin small again after the link was idle.
//!
//! Pieces shrink much more reluctantly than they grow. On a busy machine, a response is often late for reasons that have
//! nothing to do with its size, and smaller pieces would only multiply those delays.

use std::time::Duration;

/// The smallest piece. The duration of such a call counts as the link's latency.
const PIECE_BYTES_MIN: usize = 1 << 10;

/// The first piece on a link of unknown speed: half a second at 256 kbit/s.
const PIECE_BYTES_FIRST: usize = 16 << 10;

/// The largest piece. A usual batch of entries fits into it, so a busy and fast link carries whole messages.
const PIECE_BYTES_MAX: usize = 2 << 20;

/// Election timeouts without a large call after which the measured speed is forgotten.
const IDLE_ELECTIONS: u32 = 5;

/// Slow pieces after which one of the smallest size measures the latency again. Latency that has not been measured looks
/// like transmission time, and would keep the pieces small for the whole transfer.
const SLOW_PIECES_PER_PROBE: u32 = 8;

/// The measured speed of the link to one member.
#[derive(Debug)]
pub(super) struct LinkPacer {
    heartbeat: Duration,
    election: Duration,
    piece_bytes: usize,
    timeout: Duration,
    /// The part of a call's duration that does not depend on its size.
    latency: Duration,
    /// The pieces that were too slow to double since a call of the smallest size.
    slow_pieces: u32,
    /// The time at which a call last tested `piece_bytes`.
    measured_at: Duration,
}

impl LinkPacer {
    pub(crate) fn new(heartbeat: Duration, election: Duration) -> Self {
        Self {
            heartbeat,
            election,
            piece_bytes: PIECE_BYTES_FIRST,
            timeout: timeout_min(heartbeat),
            latency: Duration::ZERO,
            slow_pieces: 0,
            measured_at: Duration::ZERO,
        }
    }

    /// Returns the size of the next piece.
    pub(crate) fn piece_bytes(&mut self, now: Duration) -> usize {
        if now.saturating_sub(self.measured_at) > IDLE_ELECTIONS * self.election {
            self.piece_bytes = self.piece_bytes.min(PIECE_BYTES_FIRST);
        }
        if self.is_probing() {
            return PIECE_BYTES_MIN;
        }
        self.piece_bytes
    }

    fn is_probing(&self) -> bool {
        self.slow_pieces >= SLOW_PIECES_PER_PROBE
    }

    /// Returns the timeout of a call of `bytes`. A large one gets more time, since it costs more to repeat.
    pub(crate) fn timeout(&self, bytes: usize) -> Duration {
        if 2 * bytes < PIECE_BYTES_FIRST {
            return self.timeout;
        }
        self.timeout.max(3 * timeout_min(self.heartbeat))
    }

    /// Records the response to a call of `bytes`.
    pub(crate) fn record_response(&mut self, bytes: usize, took: Duration, now: Duration) {
        // The piece after a probe keeps the size and the timeout of the one before it.
        if self.is_probing() && bytes <= PIECE_BYTES_MIN {
            self.latency = took;
            self.slow_pieces = 0;
            return;
        }

        self.set_timeout(3 * took);
        if bytes <= PIECE_BYTES_MIN {
            self.slow_pieces = 0;
        }
        if bytes <= PIECE_BYTES_MIN || took < self.latency {
            self.latency = took;
        }

        // A small call says nothing about a large one.
        if 2 * bytes < self.piece_bytes {
            return;
        }
        self.measured_at = now;

        // A heartbeat that queues behind a piece must still return well within the election timeout.
        let headroom = self.election.saturating_sub(self.latency);
        let target = (headroom / 3).clamp(2 * self.heartbeat, 4 * self.heartbeat);
        let transmission = took.saturating_sub(self.latency);
        if transmission > target / 2 {
            self.slow_pieces += 1;
        }
        if transmission < target {
            let fitting = bytes as u128 * target.as_micros() / transmission.as_micros().max(1);
            let fitting = usize::try_from(fitting).unwrap_or(usize::MAX);
            self.piece_bytes = fitting.clamp(self.piece_bytes, PIECE_BYTES_MAX.min(2 * self.piece_bytes));
        } else if transmission > target * 3 / 2 {
            self.piece_bytes = (self.piece_bytes * 3 / 4).max(PIECE_BYTES_MIN);
        }
    }

    /// Records that a call of `bytes` timed out.
    pub(crate) fn record_timeout(&mut self, bytes: usize) {
        self.set_timeout(2 * self.timeout(bytes));

        let smaller = (self.piece_bytes / 4).max(PIECE_BYTES_MIN);
        if bytes > smaller {
            self.piece_bytes = smaller;
        }
    }

    /// The upper limit keeps the recovery from a partition short. It costs no progress: pieces shrink until they fit,
    /// and a repeated call waits for the same sync as the one before it.
    fn set_timeout(&mut self, timeout: Duration) {
        self.timeout = timeout.min(2 * self.election).max(timeout_min(self.heartbeat));
    }
}

/// A follower responds to an append after its sync, which may take longer than a heartbeat on a busy disk.
pub(super) fn timeout_min(heartbeat: Duration) -> Duration {
    4 * heartbeat
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn default_pace() -> LinkPacer {
        LinkPacer::new(Duration::from_millis(100), Duration::from_secs(1))
    }

    proptest! {
        #[test]
        fn piece_size_converges_on_any_link(bytes_per_second in 2_000..2_000_000_u64, latency_ms in 0..900_u64) {
            let mut pace = default_pace();
            let mut now = Duration::ZERO;
            for call in 0..40 {
                let bytes = pace.piece_bytes(now);
                let transmission = Duration::from_micros(bytes as u64 * 1_000_000 / bytes_per_second);
                let took = Duration::from_millis(latency_ms) + transmission;
                let is_late = took > pace.timeout(bytes);
                prop_assert!(call < 20 || !is_late && transmission < Duration::from_millis(750), "{pace:?}");

                now += took.min(pace.timeout(bytes));
                if is_late {
                    pace.record_timeout(bytes);
                } else {
                    pace.record_response(bytes, took, now);
                }
            }
        }
    }

    #[test]
    fn piece_size_grows_despite_high_latency() {
        const BYTES_PER_MS: usize = 256;
        for latency_ms in 0..900 {
            let mut pace = default_pace();
            let mut now = Duration::ZERO;
            for _ in 0..30 {
                let bytes = pace.piece_bytes(now);
                let took = Duration::from_millis(latency_ms + (bytes / BYTES_PER_MS) as u64);
                now += took;
                pace.record_response(bytes, took, now);
            }
            assert!(pace.piece_bytes >= 190 * BYTES_PER_MS, "{latency_ms} ms: {pace:?}");
        }
    }

    #[test]
    fn piece_size_grows_despite_jitter() {
        let mut pace = default_pace();
        let mut now = Duration::ZERO;
        for took_ms in [400, 90, 250, 700, 300, 120].repeat(5) {
            let bytes = pace.piece_bytes(now);
            let took = Duration::from_millis(took_ms);
            assert!(took < pace.timeout(bytes));
            now += took;
            pace.record_response(bytes, took, now);
        }
        assert_eq!(pace.piece_bytes(now), PIECE_BYTES_MAX);
    }

    #[test]
    fn piece_size_grows_on_fast_link_and_resets_when_idle() {
        let mut pace = default_pace();
        let now = Duration::from_secs(5);
        for _ in 0..8 {
            let bytes = pace.piece_bytes(now);
            pace.record_response(bytes, Duration::from_millis(1), now);
        }
        assert_eq!(pace.piece_bytes(now), PIECE_BYTES_MAX);
        assert_eq!(pace.piece_bytes(3 * now), PIECE_BYTES_FIRST);
    }

    #[test]
    fn timeout_doubles_up_to_its_limit() {
        let mut pace = default_pace();
        for expected_ms in [400, 800, 1600, 2000, 2000] {
            assert_eq!(pace.timeout(100).as_millis(), expected_ms);
            pace.record_timeout(100);
        }
        pace.record_response(100, Duration::from_millis(1), Duration::ZERO);
        assert_eq!(pace.timeout(100).as_millis(), 400);
    }
}
