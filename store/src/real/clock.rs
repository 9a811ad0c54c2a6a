//! Clocks of the operating system.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use nix::sys::timerfd::{self, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};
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
        read_clock(ClockId::CLOCK_MONOTONIC)
    }

    fn wall(&self) -> Duration {
        SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
    }
}

/// The machine's monotonic time, even while a fault skews the clocks of this process. It is derived from the time that
/// is left on a timer, which the kernel reports by the true clock.
#[derive(Debug)]
pub(super) struct UnskewedClock(Option<TimerFd>);

impl UnskewedClock {
    /// The time since boot at which the timer expires: more than a century.
    const EXPIRY: Duration = Duration::from_secs(1 << 32);

    /// Sets the timer. A process that cannot have one uses its own clock, which is right unless a fault skews it.
    pub(super) fn new() -> Self {
        let expiry = Expiration::OneShot(Self::EXPIRY.into());
        let timer = TimerFd::new(timerfd::ClockId::CLOCK_MONOTONIC, TimerFlags::TFD_CLOEXEC).ok();
        Self(timer.filter(|timer| timer.set(expiry, TimerSetTimeFlags::TFD_TIMER_ABSTIME).is_ok()))
    }

    pub(super) fn now(&self) -> Duration {
        match self.0.as_ref().map(TimerFd::get) {
            Some(Ok(Some(Expiration::OneShot(left)))) => Self::EXPIRY.saturating_sub(left.into()),
            _ => read_clock(ClockId::CLOCK_MONOTONIC),
        }
    }
}

fn read_clock(clock: ClockId) -> Duration {
    clock_gettime(clock).expect("Linux has this clock").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_instances_agree() {
        let (one, other) = (RealClock::new(), RealClock::new());
        for _ in 0..1_000 {
            let before = one.monotonic();
            let between = other.monotonic();
            let after = one.monotonic();
            assert!(
                before <= between && between <= after,
                "{before:?} {between:?} {after:?}"
            );
        }
    }
}
