//! Log messages for denied requests. Any client can cause them, so their rate is limited.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

const WINDOW: Duration = Duration::from_secs(10);
const MESSAGES_PER_WINDOW: u64 = 20;

/// Names may come from clients without credentials, so only their start is logged.
const NAME_CHARS_MAX: usize = 100;

/// The rate-limited log of a member's denied requests.
#[derive(Default)]
pub(super) struct DenialLog(Mutex<RateWindow>);

#[derive(Default)]
struct RateWindow {
    start: Duration,
    /// Denials since `start`, including those that were not logged.
    denials: u64,
}

impl DenialLog {
    /// Logs a denial, unless too many were logged recently.
    pub(crate) fn record(&self, now: Duration, message: &str, user: &str, error: &str) {
        if let Some(suppressed) = self.check_rate_limit(now) {
            let user: String = user.chars().take(NAME_CHARS_MAX).collect();
            tracing::warn!(
                user,
                error,
                suppressed = (suppressed > 0).then_some(suppressed),
                "{message}"
            );
        }
    }

    /// Returns `None` if a denial must not be logged, and otherwise how many were suppressed before it.
    fn check_rate_limit(&self, now: Duration) -> Option<u64> {
        let mut window = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut suppressed = 0;
        if now >= window.start + WINDOW {
            suppressed = window.denials.saturating_sub(MESSAGES_PER_WINDOW);
            *window = RateWindow { start: now, denials: 0 };
        }
        window.denials += 1;
        (window.denials <= MESSAGES_PER_WINDOW).then_some(suppressed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suppressed_denials_are_counted_in_next_message() {
        let log = DenialLog::default();
        let logged = (0..1000).filter_map(|millis| log.check_rate_limit(Duration::from_millis(millis)));
        assert_eq!(logged.collect::<Vec<_>>(), [0; 20]);
        assert_eq!(
            [log.check_rate_limit(WINDOW), log.check_rate_limit(WINDOW)],
            [Some(980), Some(0)]
        );
    }
}
