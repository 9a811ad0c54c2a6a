//! Clocks: the true time of the simulation, and how each node's clock deviates from it.

use std::sync::Arc;
use std::time::Duration;

use tribunal_env::Clock;

use crate::executor::Kernel;
use crate::host::Host;
use crate::random::nanos;

/// Monotonic clock of a node at the start of the simulation; not 0, so that code may subtract from the current time.
const MONOTONIC_START: u64 = 3_600_000_000_000;

/// Wall clock of a node without skew at the start of the simulation: 2026-01-01 00:00:00 UTC.
const WALL_START: u64 = 1_767_225_600_000_000_000;

/// Largest deviation of a clock's speed, fast or slow, in parts per million.
pub(crate) const DRIFT_PPM_MAX: i32 = 900_000;

/// Relation of a host's clocks to the true time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HostClock {
    /// A true time …
    base_true: u64,
    /// … and the monotonic clock at that time.
    base_local: u64,
    drift_ppm: i32,
    /// Difference of the wall clock to the monotonic one.
    wall_offset: i128,
}

impl Default for HostClock {
    fn default() -> Self {
        Self {
            base_true: 0,
            base_local: MONOTONIC_START,
            drift_ppm: 0,
            wall_offset: i128::from(WALL_START) - i128::from(MONOTONIC_START),
        }
    }
}

impl HostClock {
    /// Returns the monotonic clock at a true time.
    pub(crate) fn monotonic(&self, now: u64) -> u64 {
        let passed = now - self.base_true;
        if self.drift_ppm == 0 {
            return self.base_local.saturating_add(passed);
        }
        // 64 bits suffice for hours, and are much faster; clocks are read all the time.
        let local = match passed.checked_mul(self.speed_ppm()) {
            Some(product) => product / MILLION,
            None => saturate_to_u64(u128::from(passed) * u128::from(self.speed_ppm()) / u128::from(MILLION)),
        };
        self.base_local.saturating_add(local)
    }

    /// Returns the first true time at which the monotonic clock shows at least `local`.
    pub(crate) fn true_time(&self, local: u64) -> u64 {
        let left = local.saturating_sub(self.base_local);
        if self.drift_ppm == 0 {
            return self.base_true.saturating_add(left);
        }
        let passed = match left.checked_mul(MILLION) {
            Some(product) => product.div_ceil(self.speed_ppm()),
            None => saturate_to_u64((u128::from(left) * u128::from(MILLION)).div_ceil(u128::from(self.speed_ppm()))),
        };
        self.base_true.saturating_add(passed)
    }

    pub(crate) fn wall(&self, now: u64) -> u64 {
        let wall = i128::from(self.monotonic(now)) + self.wall_offset;
        u64::try_from(wall.max(0)).unwrap_or(u64::MAX)
    }

    /// Makes the clocks run fast (positive) or slow from a true time on.
    pub(crate) fn set_drift(&mut self, now: u64, drift_ppm: i32) {
        self.base_local = self.monotonic(now);
        self.base_true = now;
        self.drift_ppm = drift_ppm.clamp(-DRIFT_PPM_MAX, DRIFT_PPM_MAX);
    }

    pub(crate) fn drift_ppm(&self) -> i32 {
        self.drift_ppm
    }

    /// Moves the monotonic clock forward, as after a suspend.
    pub(crate) fn jump_forward(&mut self, by: Duration) {
        self.base_local = self.base_local.saturating_add(nanos(by));
    }

    /// Sets the wall clock forward or, if negative, back.
    pub(crate) fn shift_wall_clock(&mut self, by_nanos: i64) {
        self.wall_offset += i128::from(by_nanos);
    }

    fn speed_ppm(&self) -> u64 {
        MILLION.saturating_add_signed(i64::from(self.drift_ppm))
    }
}

const MILLION: u64 = 1_000_000;

fn saturate_to_u64(time: u128) -> u64 {
    u64::try_from(time).unwrap_or(u64::MAX)
}

/// A host's clock.
#[derive(Clone)]
pub struct SimClock {
    pub(crate) kernel: Arc<Kernel>,
    pub(crate) host: Host,
}

impl Clock for SimClock {
    fn monotonic(&self) -> Duration {
        Duration::from_nanos(
            self.kernel
                .with_clock(self.host, |host_clock, now| host_clock.monotonic(now)),
        )
    }

    fn wall(&self) -> Duration {
        Duration::from_nanos(
            self.kernel
                .with_clock(self.host, |host_clock, now| host_clock.wall(now)),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    #[test]
    fn changing_drift_keeps_clock_continuous() {
        let mut host_clock = HostClock::default();
        host_clock.set_drift(10 * SECOND, 100_000);
        assert_eq!(host_clock.monotonic(10 * SECOND), MONOTONIC_START + 10 * SECOND);
        assert_eq!(host_clock.monotonic(20 * SECOND), MONOTONIC_START + 21 * SECOND);
        host_clock.set_drift(20 * SECOND, -500_000);
        assert_eq!(host_clock.monotonic(22 * SECOND), MONOTONIC_START + 22 * SECOND);
    }

    #[test]
    fn local_deadline_converts_to_earliest_simulation_time() {
        let mut host_clock = HostClock::default();
        for drift in [-300_000, -1, 0, 7, 333_333] {
            host_clock.set_drift(0, drift);
            for local in (0..1000).map(|step| MONOTONIC_START + step * 12_345) {
                let at = host_clock.true_time(local);
                assert!(host_clock.monotonic(at) >= local, "drift {drift}");
                assert!(at == 0 || host_clock.monotonic(at - 1) < local, "drift {drift}");
            }
        }
    }

    #[test]
    fn leap_moves_both_clocks_but_wall_jump_keeps_monotonic_clock() {
        let mut host_clock = HostClock::default();
        host_clock.jump_forward(Duration::from_secs(5));
        assert_eq!(host_clock.monotonic(0), MONOTONIC_START + 5 * SECOND);
        assert_eq!(host_clock.wall(0), WALL_START + 5 * SECOND);
        host_clock.shift_wall_clock(-7_000_000_000);
        assert_eq!(host_clock.monotonic(0), MONOTONIC_START + 5 * SECOND);
        assert_eq!(host_clock.wall(0), WALL_START - 2 * SECOND);
    }
}
