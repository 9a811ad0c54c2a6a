//! Display of event times, and substitutes for missing ones.

use crate::id::Seq;
use crate::text::plural;

/// The first `time_ns` that is not a time. A history may give the order of its events but not their times; then the
/// sequence number of each event stands here instead, so that it can be drawn in order. No run lasts the 92 days that
/// this would be, and JSON's numbers are exact up to there.
pub const UNTIMED_NS: u64 = 8_000_000_000_000_000;

/// Distance between two events without times.
const STEP_NS: u64 = 1_000_000;

/// What a substitute for a time counts. The label is kept in the last digits of the substitute, so that
/// every report shows it without knowing where the history came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Label {
    /// The sequence number of the event.
    Event,
    /// The line in the history's file.
    Line,
    /// A time in an unknown unit.
    Time,
    /// The position of a transaction in the history's file.
    Transaction,
}

impl Label {
    /// Returns the substitute for a time that has this label and number.
    pub fn at(self, number: u64) -> u64 {
        (UNTIMED_NS + self as u64).saturating_add(number.saturating_mul(STEP_NS))
    }

    /// Returns the label of a substitute, or `None` for a time.
    pub fn of(time_ns: u64) -> Option<Self> {
        let labels = [Self::Line, Self::Time, Self::Transaction];
        let label = labels.into_iter().find(|label| time_ns % STEP_NS == *label as u64);
        (!is_time(time_ns)).then_some(label.unwrap_or(Self::Event))
    }

    /// Returns the noun before the number of a substitute, and the unit of a difference between two.
    pub fn nouns(time_ns: u64) -> (&'static str, &'static str) {
        match Self::of(time_ns) {
            Some(Self::Line) => ("line", "line"),
            Some(Self::Time) => ("time", "time unit"),
            Some(Self::Transaction) => ("transaction", "transaction"),
            Some(Self::Event) | None => ("event", "event"),
        }
    }
}

/// Returns the substitute for the time of an event without one.
pub fn untimed(seq: Seq) -> u64 {
    Label::Event.at(seq.0)
}

/// Returns true if `time_ns` is a time.
pub fn is_time(time_ns: u64) -> bool {
    time_ns < UNTIMED_NS
}

/// Formats a time for display, `36.481 s` since the start, or a [`Label`] with its number.
pub fn moment(time_ns: u64) -> String {
    match time_ns.checked_sub(UNTIMED_NS) {
        None => format!("{:.3} s", time_ns as f64 / 1e9),
        Some(place) => format!("{} {}", Label::nouns(time_ns).0, place / STEP_NS),
    }
}

/// Returns the number of events between two that have no times; `None` if they have.
pub(crate) fn events_between(from_ns: u64, to_ns: u64) -> Option<u64> {
    (!is_time(from_ns)).then(|| to_ns.saturating_sub(from_ns) / STEP_NS)
}

/// Formats the distance between two substitutes for times, such as `3 lines`; `None` if they are times.
pub fn distance(from_ns: u64, to_ns: u64) -> Option<String> {
    events_between(from_ns, to_ns).map(|count| plural(count, Label::nouns(from_ns).1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_label_is_displayed_as_event_number() {
        assert_eq!(moment(36_481_499_999), "36.481 s");
        assert_eq!(moment(untimed(Seq(12))), "event 12");
        assert_eq!(events_between(untimed(Seq(12)), untimed(Seq(15))), Some(3));
        assert_eq!(events_between(1, 2), None);
        assert_eq!(moment(Label::Line.at(7)), "line 7");
        assert_eq!(
            distance(Label::Time.at(20), Label::Time.at(50)).as_deref(),
            Some("30 time units")
        );
    }
}
