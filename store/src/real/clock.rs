//! Clocks of the operating system.

use std::sync::LazyLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use nix::time::{ClockId, clock_gettime};
use tribunal_env::Clock;

/// The system's monotonic clock, which is the same for all processes of a machine, so that events of different nodes
/// can be ordered; and wall time for logs.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealClock;

impl RealClock {
    /// Creates the clock.
    pub fn new() -> Self {
        Self
    }
}

impl Clock for RealClock {
    fn monotonic(&self) -> Duration {
        read(ClockId::CLOCK_MONOTONIC)
    }

    fn wall(&self) -> Duration {
        SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
    }
}

/// Returns the machine's monotonic time even while a fault skews this process, by way of the one clock that such faults
/// leave alone.
pub(super) fn unskewed() -> Duration {
    static SUSPENDED: LazyLock<Duration> = LazyLock::new(|| {
        let difference = |_| {
            let monotonic = read(ClockId::CLOCK_MONOTONIC);
            read(ClockId::CLOCK_BOOTTIME).saturating_sub(monotonic)
        };
        // The thread may be preempted between the two readings.
        (0..5).map(difference).min().unwrap_or_default()
    });
    read(ClockId::CLOCK_BOOTTIME).saturating_sub(*SUSPENDED)
}

fn read(clock: ClockId) -> Duration {
    clock_gettime(clock).expect("Linux has this clock").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_clocks_are_one() {
        let (one, other) = (RealClock::new(), RealClock::new());
        for _ in 0..1_000 {
            let (before, between, after) = (one.monotonic(), other.monotonic(), one.monotonic());
            assert!(
                before <= between && between <= after,
                "{before:?} {between:?} {after:?}"
            );
        }
    }
}
