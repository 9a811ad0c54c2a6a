//! Display of event times, and substitutes for missing ones.

use crate::id::Seq;

/// The first `time_ns` that is not a time. A history may give the order of its events but not their times; then the
/// sequence number of each event stands here instead, so that it can be drawn in order. No run lasts the 92 days that
/// this would be, and JSON's numbers are exact up to there.
pub const UNTIMED_NS: u64 = 8_000_000_000_000_000;

/// Distance between two events without times.
const STEP_NS: u64 = 1_000_000;

/// Returns the substitute for the time of an event without one.
pub fn untimed(seq: Seq) -> u64 {
    UNTIMED_NS.saturating_add(seq.0.saturating_mul(STEP_NS))
}

/// Returns true if `time_ns` is a time.
pub fn is_time(time_ns: u64) -> bool {
    time_ns < UNTIMED_NS
}

/// Formats a time for display, `36.481 s` since the start, or the number of an event without one.
pub fn moment(time_ns: u64) -> String {
    match time_ns.checked_sub(UNTIMED_NS) {
        None => format!("{:.3} s", time_ns as f64 / 1e9),
        Some(place) => format!("event {}", place / STEP_NS),
    }
}

/// Returns the number of events between two that have no times; `None` if they have.
pub fn events_between(from_ns: u64, to_ns: u64) -> Option<u64> {
    (!is_time(from_ns)).then(|| to_ns.saturating_sub(from_ns) / STEP_NS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_no_time_is_reported_as_an_event() {
        assert_eq!(moment(36_481_499_999), "36.481 s");
        assert_eq!(moment(untimed(Seq(12))), "event 12");
        assert_eq!(events_between(untimed(Seq(12)), untimed(Seq(15))), Some(3));
        assert_eq!(events_between(1, 2), None);
    }
}
