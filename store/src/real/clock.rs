//! Clocks of the operating system.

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

/// The machine's monotonic time, even while a fault skews this process. It is derived from `CLOCK_BOOTTIME`, which such
/// faults leave alone.
#[derive(Clone, Copy, Debug)]
pub(super) struct UnskewedClock {
    /// The time that the machine has spent suspended, by which the two clocks differ.
    suspended: Duration,
}

impl UnskewedClock {
    /// Compares the two clocks. Call this before the node serves, because a fault may skew it from then on.
    pub(super) fn calibrate() -> Self {
        let difference = |_| {
            let monotonic = read(ClockId::CLOCK_MONOTONIC);
            read(ClockId::CLOCK_BOOTTIME).saturating_sub(monotonic)
        };
        // The thread may be preempted between the two readings.
        let suspended = (0..5).map(difference).min().unwrap_or_default();
        Self { suspended }
    }

    pub(super) fn now(self) -> Duration {
        read(ClockId::CLOCK_BOOTTIME).saturating_sub(self.suspended)
    }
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
