//! Keeps all clients of a run together within its rate. It is a token bucket that counts requests after they were sent.

use std::time::Duration;

/// The time for which unused requests are saved up. Clients arrive at random, so they need some slack.
const SAVED_FOR: Duration = Duration::from_secs(1);

/// The time by which a request that goes first may run ahead of the rate.
const RESERVE: Duration = Duration::from_millis(250);

pub(super) struct RateLimit {
    per_second: f64,
    /// The number of requests that may be sent now. It is negative after a burst.
    balance: f64,
    /// The time and the number of all requests at the last update.
    last: Option<(Duration, u64)>,
}

impl RateLimit {
    pub(crate) fn new(per_second: f64) -> Self {
        Self {
            per_second,
            balance: 0.0,
            last: None,
        }
    }

    /// Takes the time and the number of requests so far. Those before the first update are free.
    pub(crate) fn update(&mut self, now: Duration, sent: u64) {
        if let Some((before, sent_before)) = self.last.replace((now, sent)) {
            let earned = self.requests_in(now.saturating_sub(before));
            let spent = sent.saturating_sub(sent_before) as f64;
            self.balance = (self.balance + earned - spent).min(self.requests_in(SAVED_FOR));
        }
    }

    pub(crate) fn has_spare(&self) -> bool {
        self.balance >= 0.0
    }

    pub(crate) fn has_reserve(&self) -> bool {
        self.balance >= -self.requests_in(RESERVE)
    }

    fn requests_in(&self, time: Duration) -> f64 {
        self.per_second * time.as_secs_f64()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn greedy_clients_get_the_rate_and_the_reserve_goes_first() {
        let mut limit = RateLimit::new(20.0);
        let mut ordinary = 0;
        let mut first = 0;
        for millisecond in 0..10_000 {
            limit.update(Duration::from_millis(millisecond), 500 + ordinary + first);
            first += u64::from(millisecond % 100 == 0 && limit.has_reserve());
            ordinary += u64::from(limit.has_spare());
        }
        assert!(first == 100 && (99..=102).contains(&ordinary), "{first} {ordinary}");
    }

    #[test]
    fn idle_time_saves_up_only_one_second() {
        let mut limit = RateLimit::new(20.0);
        limit.update(Duration::ZERO, 0);
        limit.update(Duration::from_secs(60), 0);
        limit.update(Duration::from_secs(60), 20);
        assert!(limit.has_spare());
        limit.update(Duration::from_secs(60), 21);
        assert!(!limit.has_spare());
    }
}
