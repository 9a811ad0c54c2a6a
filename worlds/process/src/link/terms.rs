//! The terms of a degraded link.

use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::Rng as _;
use tribunal_history::LinkEffect;

/// Time until the first retransmission of a lost segment, which is Linux's minimum; it doubles with each further one.
const RETRANSMISSION: Duration = Duration::from_millis(200);

/// Maximum number of successive losses of one segment; with more, TCP might give up the connection.
const LOSSES_MAX: u32 = 5;

/// The terms on which a link carries bytes. By default, it forwards them at once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Terms {
    /// Minimum and maximum delay.
    pub delay: Option<(Duration, Duration)>,
    /// Percentage of segments that are lost and retransmitted.
    pub loss_percent: u32,
    /// Bandwidth.
    pub bytes_per_second: Option<u64>,
    /// True if everything is held until the link is restored.
    pub holds: bool,
    /// True if new connections are refused, and active ones are reset.
    pub refuses: bool,
}

impl Terms {
    /// Returns whether bytes are forwarded at once.
    pub fn is_usual(&self) -> bool {
        *self == Self::default()
    }

    /// Adds an effect; of two effects on the same property the worse one counts. Returns false if a byte stream cannot
    /// have the effect: no byte of it is duplicated or reordered.
    pub fn add(&mut self, effect: LinkEffect) -> bool {
        match effect {
            LinkEffect::Delay { min_ms, max_ms } => {
                let delay = (Duration::from_millis(min_ms), Duration::from_millis(max_ms));
                if self.delay.is_none_or(|(_, longest)| delay.1 >= longest) {
                    self.delay = Some(delay);
                }
            }
            LinkEffect::Loss { percent } => self.loss_percent = self.loss_percent.max(percent.min(100)),
            LinkEffect::Slow { bytes_per_second } => {
                let slowest = self.bytes_per_second.unwrap_or(u64::MAX).min(bytes_per_second.max(1));
                self.bytes_per_second = Some(slowest);
            }
            LinkEffect::Hold => self.holds = true,
            LinkEffect::Refuse => self.refuses = true,
            LinkEffect::Duplicate { .. } | LinkEffect::Reorder { .. } => return false,
        }
        true
    }

    /// Returns the delay of `length` bytes, without the time for the bytes before them.
    pub(super) fn latency(&self, rng: &mut ChaCha8Rng) -> Duration {
        let mut latency = Duration::ZERO;
        if let Some((least, most)) = self.delay {
            latency += least + most.saturating_sub(least).mul_f64(share(rng));
        }
        let mut wait = RETRANSMISSION;
        for _ in 0..LOSSES_MAX {
            if share(rng) * 100.0 >= f64::from(self.loss_percent) {
                break;
            }
            latency += wait;
            wait *= 2;
        }
        latency
    }

    /// Returns how long `length` bytes occupy the link.
    pub(super) fn occupied(&self, length: usize) -> Duration {
        self.bytes_per_second.map_or(Duration::ZERO, |rate| {
            Duration::from_secs_f64(length as f64 / rate as f64)
        })
    }
}

/// Returns a random number in [0, 1).
fn share(rng: &mut ChaCha8Rng) -> f64 {
    f64::from(rng.next_u32()) / (f64::from(u32::MAX) + 1.0)
}

#[cfg(test)]
mod tests {
    use rand_chacha::rand_core::SeedableRng as _;

    use super::*;

    #[test]
    fn of_two_effects_on_one_link_the_worse_counts() {
        let mut terms = Terms::default();
        for percent in [20, 5] {
            assert!(terms.add(LinkEffect::Loss { percent }));
        }
        for bytes_per_second in [9, 90] {
            assert!(terms.add(LinkEffect::Slow { bytes_per_second }));
        }
        for max_ms in [50, 7] {
            assert!(terms.add(LinkEffect::Delay { min_ms: 1, max_ms }));
        }
        assert_eq!((terms.loss_percent, terms.bytes_per_second), (20, Some(9)));
        assert_eq!(terms.delay.map(|(_, most)| most.as_millis()), Some(50));
        assert!(
            !terms.add(LinkEffect::Duplicate { percent: 1 }),
            "a stream has no copies"
        );
    }

    #[test]
    fn latencies_lie_within_their_bounds_and_losses_add_retransmissions() {
        let rng = &mut ChaCha8Rng::seed_from_u64(1);
        let mut terms = Terms::default();
        assert_eq!(terms.latency(rng), Duration::ZERO);
        terms.add(LinkEffect::Delay { min_ms: 20, max_ms: 30 });
        for _ in 0..100 {
            let millis = terms.latency(rng).as_secs_f64() * 1_000.0;
            assert!((20.0..30.0).contains(&millis), "{millis}");
        }
        terms.add(LinkEffect::Loss { percent: 50 });
        let lost = (0..1_000).filter(|_| terms.latency(rng) >= RETRANSMISSION).count();
        assert!((400..600).contains(&lost), "{lost} of 1000");
        terms.add(LinkEffect::Loss { percent: 100 });
        assert!(terms.latency(rng) < Duration::from_secs(7), "no loss is for ever");
    }
}
