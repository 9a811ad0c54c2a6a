//! Formats numbers, times and results for people.

use std::fmt::Write as _;

use tribunal_history::report::{FaultSummary, RunOutcome};
use tribunal_history::time::distance;
use tribunal_history::{Ending, Fault, NodeId, Outcome, Property, PropertyClass, Report, Select, Text, Value};

pub use tribunal_history::time::moment;

/// Returns the text on one line, with control characters and characters that change the writing direction made visible.
/// Text from a system under test must not control a terminal, break a line, or make one value look like another.
pub fn visible(text: &str) -> String {
    let mut clean = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '\n' | '\r' | '\t' => clean.push(' '),
            // XML does not allow these characters, not even escaped.
            '\u{fffe}' | '\u{ffff}' => clean.push('\u{fffd}'),
            c if is_hidden(c) => {
                let _ = write!(clean, "\\u{{{:x}}}", u32::from(c));
            }
            c => clean.push(c),
        }
    }
    clean
}

/// Returns whether a character is a control character or changes the writing direction.
pub fn is_hidden(c: char) -> bool {
    let turns = matches!(c, '\u{061c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    turns || c.is_control()
}

/// Returns the time between two moments, or the number of events if the history has no times.
pub fn length(from_ns: u64, to_ns: u64) -> String {
    distance(from_ns, to_ns).unwrap_or_else(|| duration(to_ns.saturating_sub(from_ns)))
}

/// Formats a duration in nanoseconds: `350 µs`, `2.4 ms`, `213 ms`, `5 min 3 s`.
pub fn duration(ns: u64) -> String {
    let seconds = ns / 1_000_000_000;
    match ns {
        0..1_000 => format!("{ns} ns"),
        1_000..1_000_000 => format!("{} µs", ns / 1_000),
        1_000_000..10_000_000 => format_one_decimal(ns, 1e6, "ms"),
        // Rounded like the durations in the sentence of a finding, so that the two agree.
        10_000_000..999_500_000 => format!("{} ms", (ns + 500_000) / 1_000_000),
        999_500_000..100_000_000_000 => format_one_decimal(ns, 1e9, "s"),
        _ if seconds < 3600 => format!("{} min {} s", seconds / 60, seconds % 60),
        _ => format!("{} h {} min", seconds / 3600, seconds % 3600 / 60),
    }
}

/// Formats with one decimal place, unless it is zero.
fn format_one_decimal(ns: u64, unit_ns: f64, unit: &str) -> String {
    let text = format!("{:.1}", ns as f64 / unit_ns);
    format!("{} {unit}", text.trim_suffix(".0"))
}

/// Formats a number with thousands separators: `12,345`.
pub fn grouped(number: u64) -> String {
    tribunal_history::text::grouped(number)
}

/// Formats a count with a regular noun: `1 fault`, `3 faults`.
pub fn plural(number: u64, thing: &str) -> String {
    tribunal_history::text::plural(number, thing)
}

/// Returns how many items were left out of a list of which `shown` are shown; none if all are shown.
pub fn left_out(all: usize, shown: usize) -> Option<String> {
    let more = all.saturating_sub(shown);
    (more > 0).then(|| format!("and {} more", grouped(more as u64)))
}

/// Formats the state `{"one of": [25, 70]}`, which the checker records if several are possible, as `25 or 70`.
pub fn alternatives(state: &Value) -> Option<String> {
    let values = state.get("one of")?.as_elements()?.iter().map(Value::to_string);
    Some(values.collect::<Vec<_>>().join(" or "))
}

/// Formats nodes: `n1 n2`.
pub fn nodes(nodes: &[NodeId]) -> String {
    nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(" ")
}

/// Returns the kind of a fault, or the name that its author gave it.
pub fn fault_name(fault: &FaultSummary) -> String {
    match &fault.fault {
        Fault::Recorded { name } => visible(&clip(name, 60)),
        _ => fault.kind.name().to_owned(),
    }
}

/// Formats a fault with its nodes: `kill n2`, `isolate n1 (leader)`, `link-hold n1 → n2 (leader → follower 1)`.
pub fn fault(fault: &FaultSummary) -> String {
    let mut text = fault_name(fault);
    if !fault.nodes.is_empty() {
        let _ = match &fault.fault {
            Fault::DirectedLink { .. } => write!(text, " {}", Text::join(&fault.nodes, " → ")),
            _ => write!(text, " {}", nodes(&fault.nodes)),
        };
    }
    if let Fault::DirectedLink { from, to, .. } = &fault.fault {
        if !matches!((from, to), (Select::Nodes { .. }, Select::Nodes { .. })) {
            let _ = write!(text, " ({from} → {to})");
        }
        return text;
    }
    let select = fault.fault.select();
    if !matches!(select, Select::Nodes { .. }) {
        let _ = write!(text, " ({select})");
    }
    text
}

/// Returns the word for the outcome of a run.
pub fn run_outcome(outcome: RunOutcome) -> &'static str {
    match outcome {
        RunOutcome::Pass => "PASS",
        RunOutcome::Violation => "FAIL",
        RunOutcome::Inconclusive => "INCONCLUSIVE",
        RunOutcome::InsufficientCoverage => "INSUFFICIENT COVERAGE",
        RunOutcome::HarnessError => "HARNESS ERROR",
        RunOutcome::Interrupted => "INTERRUPTED",
    }
}

/// Returns the first word of a report: the outcome, or `NOT CAUGHT` if the run did not detect its injected bug.
pub fn verdict(report: &Report) -> &'static str {
    match (report.verdict.outcome, &report.run.defect) {
        (RunOutcome::Pass, Some(_)) => "NOT CAUGHT",
        (outcome, _) => run_outcome(outcome),
    }
}

/// Returns the word for the verdict on a property.
pub fn outcome(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::Pass => "holds",
        Outcome::Fail => "violated",
        Outcome::Unknown => "inconclusive",
        Outcome::Vacuous => "not exercised",
        Outcome::Error => "error",
    }
}

/// Like [`outcome`], but a gap in the coverage does not read like a bug of the system.
pub fn property_outcome(property: &Property) -> &'static str {
    match (property.class, property.verdict) {
        (PropertyClass::Coverage, Outcome::Fail) => "not met",
        (_, verdict) => outcome(verdict),
    }
}

/// Formats a property that does not hold, verdict first, so that its title is not taken for the result.
pub fn failure(property: &Property) -> String {
    format!("{}: {}: {}", outcome(property.verdict), property.title, property.detail)
}

/// Returns the word for a class of properties.
pub fn property_class(class: PropertyClass) -> &'static str {
    match class {
        PropertyClass::Safety => "safety",
        PropertyClass::Liveness => "liveness",
        PropertyClass::Coverage => "coverage",
        PropertyClass::Harness => "harness",
    }
}

/// Returns the word for the result of an operation.
pub fn ending(ending: Ending) -> &'static str {
    match ending {
        Ending::Ok => "ok",
        Ending::Fail => "failed",
        Ending::Info => "indeterminate",
    }
}

/// Shortens a text to `chars_max` characters, with `…` at the end if something was cut off.
pub fn clip(text: &str, chars_max: usize) -> String {
    assert!(chars_max > 0, "room for the ellipsis");
    match text.char_indices().nth(chars_max) {
        None => text.to_owned(),
        Some(_) => {
            let kept: String = text.chars().take(chars_max - 1).collect();
            format!("{}…", kept.trim_end())
        }
    }
}

/// Breaks a text between words into lines of about `chars_max` characters. A longer word is shortened.
pub fn wrapped(text: &str, chars_max: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.chars().count() + word.chars().count() < chars_max => *line += &format!(" {word}"),
            _ => lines.push(clip(word, chars_max.max(1))),
        }
    }
    lines
}

/// Shortens a text to `chars_max` characters by cutting its middle: append-only values differ at their end.
pub fn ends(text: &str, chars_max: usize) -> String {
    let count = text.chars().count();
    if count <= chars_max {
        return text.to_owned();
    }
    let first = chars_max / 3;
    let last: String = text.chars().skip(count - (chars_max - first - 1)).collect();
    format!("{}…{last}", text.chars().take(first).collect::<String>())
}

#[cfg(test)]
mod tests {
    use tribunal_history::Seq;
    use tribunal_history::time::untimed;

    use super::*;

    #[test]
    fn shortening_keeps_both_ends_of_text() {
        assert_eq!(ends("abcdefghij", 10), "abcdefghij");
        assert_eq!(ends("abcdefghijk", 10), "abc…fghijk");
    }

    #[test]
    fn formats_durations() {
        let said = [
            0,
            950,
            350_000,
            2_400_000,
            3_000_000,
            212_999_999,
            2_400_000_000,
            60_000_000_000,
            303_000_000_000,
            7_500_000_000_000,
        ]
        .map(duration);
        assert_eq!(
            said,
            [
                "0 ns",
                "950 ns",
                "350 µs",
                "2.4 ms",
                "3 ms",
                "213 ms",
                "2.4 s",
                "60 s",
                "5 min 3 s",
                "2 h 5 min"
            ]
        );
        assert_eq!(length(1_000_000_000, 3_400_000_000), "2.4 s");
        let [from, to] = [Seq(3), Seq(4)].map(untimed);
        assert_eq!(length(from, to), "1 event");
    }

    #[test]
    fn numbers_have_thousands_separators() {
        assert_eq!(
            [0, 999, 1_000, 1_234_567].map(grouped),
            ["0", "999", "1,000", "1,234,567"]
        );
        assert_eq!(
            (plural(1, "fault"), plural(0, "fault")),
            ("1 fault".into(), "0 faults".into())
        );
    }

    #[test]
    fn text_wraps_between_words() {
        assert_eq!(wrapped("n1 receives the entries", 12), ["n1 receives", "the entries"]);
        assert_eq!(wrapped("", 10), [""]);
    }

    #[test]
    fn clipping_counts_characters_and_adds_ellipsis() {
        assert_eq!(clip("äöü", 3), "äöü");
        assert_eq!(clip("äöü!", 3), "äö…");
    }
}
