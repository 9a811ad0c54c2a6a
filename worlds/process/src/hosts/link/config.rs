//! The settings of a degraded link.

use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::Rng as _;
use tribunal_history::LinkEffect;

/// Time until the first retransmission of a lost segment, which is Linux's minimum; it doubles with each further one.
const RETRANSMISSION: Duration = Duration::from_millis(200);

/// Maximum number of successive losses of one segment; with more, TCP might give up the connection.
const LOSSES_MAX: u32 = 5;

/// The delay, loss and bandwidth of a link. By default, it forwards bytes at once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkConfig {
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

impl LinkConfig {
    /// Returns whether bytes are forwarded at once.
    pub(crate) fn is_healthy(&self) -> bool {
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

    /// Draws the delay of one segment, without its wait for earlier segments.
    pub(super) fn draw_latency(&self, rng: &mut ChaCha8Rng) -> Duration {
        let mut latency = Duration::ZERO;
        if let Some((least, most)) = self.delay {
            latency += least + most.saturating_sub(least).mul_f64(random_fraction(rng));
        }
        let mut wait = RETRANSMISSION;
        for _ in 0..LOSSES_MAX {
            if random_fraction(rng) * 100.0 >= f64::from(self.loss_percent) {
                break;
            }
            latency += wait;
            wait *= 2;
        }
        latency
    }

    /// Returns how long `length` bytes occupy the link.
    pub(super) fn transmission_time(&self, length: usize) -> Duration {
        self.bytes_per_second.map_or(Duration::ZERO, |rate| {
            Duration::from_secs_f64(length as f64 / rate as f64)
        })
    }
}

/// Returns a random number in [0, 1).
fn random_fraction(rng: &mut ChaCha8Rng) -> f64 {
    f64::from(rng.next_u32()) / (f64::from(u32::MAX) + 1.0)
}

#[cfg(test)]
mod tests {
    use rand_chacha::rand_core::SeedableRng as _;

    use super::*;

    #[test]
    fn worse_of_two_link_effects_applies() {
        let mut config = LinkConfig::default();
        for percent in [20, 5] {
            assert!(config.add(LinkEffect::Loss { percent }));
        }
        for bytes_per_second in [9, 90] {
            assert!(config.add(LinkEffect::Slow { bytes_per_second }));
        }
        for max_ms in [50, 7] {
            assert!(config.add(LinkEffect::Delay { min_ms: 1, max_ms }));
        }
        assert_eq!((config.loss_percent, config.bytes_per_second), (20, Some(9)));
        assert_eq!(config.delay.map(|(_, most)| most.as_millis()), Some(50));
        assert!(
            !config.add(LinkEffect::Duplicate { percent: 1 }),
            "a stream has no copies"
        );
    }

    #[test]
    fn latency_stays_in_bounds_and_loss_adds_retransmission_delay() {
        let rng = &mut ChaCha8Rng::seed_from_u64(1);
        let mut config = LinkConfig::default();
        assert_eq!(config.draw_latency(rng), Duration::ZERO);
        config.add(LinkEffect::Delay { min_ms: 20, max_ms: 30 });
        for _ in 0..100 {
            let millis = config.draw_latency(rng).as_secs_f64() * 1_000.0;
            assert!((20.0..30.0).contains(&millis), "{millis}");
        }
        config.add(LinkEffect::Loss { percent: 50 });
        let lost = (0..1_000)
            .filter(|_| config.draw_latency(rng) >= RETRANSMISSION)
            .count();
        assert!((400..600).contains(&lost), "{lost} of 1000");
        config.add(LinkEffect::Loss { percent: 100 });
        assert!(
            config.draw_latency(rng) < Duration::from_secs(7),
            "no loss is permanent"
        );
    }
}
