//! Random numbers from a stream.
//!
//! Implemented here because `rand` may change how it maps bits to ranges with its version, and a seed must keep its
//! meaning.

use std::time::Duration;

use rand::Rng as _;
use rand_chacha::ChaCha8Rng;

/// Returns a number below `bound`, or 0 if that is 0. Uniform up to a bias of `bound` in 2^64.
pub(crate) fn random_below(rng: &mut ChaCha8Rng, bound: u64) -> u64 {
    scale_to_bound(rng.next_u64(), bound)
}

/// Returns true with this probability; always takes one draw.
pub(crate) fn random_bool(rng: &mut ChaCha8Rng, probability: f64) -> bool {
    // 53 bits, all that a float between 0 and 1 holds.
    let unit = (rng.next_u64() >> 11) as f64 / (1_u64 << 53) as f64;
    unit < probability
}

fn scale_to_bound(word: u64, bound: u64) -> u64 {
    // The product is below bound · 2^64, so its upper half is below the bound.
    ((u128::from(word) * u128::from(bound)) >> 64) as u64
}

/// Distribution of a duration: uniform between `min` and `max`, and occasionally, in the tail, up to `tail_max`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Delay {
    /// Shortest duration.
    pub min: Duration,
    /// Longest usual duration.
    pub max: Duration,
    /// Probability of a duration in the tail.
    pub tail_chance: f64,
    /// Longest duration in the tail, which begins at `max`.
    pub tail_max: Duration,
}

impl Delay {
    /// No delay.
    pub const NONE: Self = Self::uniform(Duration::ZERO, Duration::ZERO);

    /// Creates a distribution without a tail.
    pub const fn uniform(min: Duration, max: Duration) -> Self {
        Self {
            min,
            max,
            tail_chance: 0.0,
            tail_max: max,
        }
    }

    /// Returns a duration in nanoseconds; always takes two draws.
    pub(crate) fn draw(&self, rng: &mut ChaCha8Rng) -> u64 {
        let is_tail = random_bool(rng, self.tail_chance);
        let (from, to) = if is_tail {
            (self.max, self.tail_max)
        } else {
            (self.min, self.max)
        };
        let from = nanos(from);
        let to = nanos(to);
        from.saturating_add(random_below(rng, to.saturating_sub(from).saturating_add(1)))
    }
}

/// Converts to nanoseconds; a duration that does not fit saturates.
pub(crate) fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use tribunal_env::{Purpose, Stream, seeded};

    use super::*;

    fn rng() -> ChaCha8Rng {
        let stream = Stream {
            purpose: Purpose::Test,
            a: 0,
            b: 0,
        };
        seeded(1, 0, stream)
    }

    #[test]
    fn random_numbers_span_exactly_their_range() {
        let mut rng = rng();
        let drawn: std::collections::BTreeSet<u64> = (0..200).map(|_| random_below(&mut rng, 5)).collect();
        assert_eq!(drawn.into_iter().collect::<Vec<_>>(), [0, 1, 2, 3, 4]);
        assert_eq!(random_below(&mut rng, 0), 0);
        assert!(!(0..100).any(|_| random_bool(&mut rng, 0.0)));
        assert!((0..100).all(|_| random_bool(&mut rng, 1.0)));
    }

    #[test]
    fn delay_falls_in_usual_or_tail_range() {
        let delay = Delay {
            min: Duration::from_millis(1),
            max: Duration::from_millis(2),
            tail_chance: 0.5,
            tail_max: Duration::from_millis(9),
        };
        let mut rng = rng();
        let drawn: Vec<u64> = (0..200).map(|_| delay.draw(&mut rng)).collect();
        assert!(drawn.iter().all(|nanos| (1_000_000..=9_000_000).contains(nanos)));
        let tail = drawn.iter().filter(|nanos| **nanos > 2_000_000).count();
        assert!((50..150).contains(&tail), "{tail} of 200 in the tail");
        assert_eq!(Delay::NONE.draw(&mut rng), 0);
    }
}
