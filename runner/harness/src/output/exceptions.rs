//! Finds the panics and exceptions that nodes have survived. They are notes, and never change a verdict.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use itertools::Itertools as _;
use serde::{Deserialize, Serialize};
use tribunal_history::crash::{NodeExit, exception_at};
use tribunal_history::log::{self, LogLine, is_routine};
use tribunal_history::time::moment;
use tribunal_history::{Event, NodeId};
use tribunal_reports::log_clues::node_log;
use tribunal_reports::plural;

/// Number of distinct exceptions that a run lists.
const KINDS_MAX: usize = 10;

/// The exceptions of one kind.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SurvivedException {
    /// How often it occurred, and where first.
    occurrences: String,
    message: String,
    first_ns: u64,
}

impl SurvivedException {
    pub fn new(occurrences: String, message: String, first_ns: u64) -> Self {
        Self {
            occurrences,
            message,
            first_ns,
        }
    }

    /// Returns a text that is the same for this exception in any run.
    pub fn kind(&self) -> String {
        log::kind(&self.message)
    }

    pub(super) fn is_before(&self, time_ns: u64) -> bool {
        self.first_ns <= time_ns
    }
}

impl fmt::Display for SurvivedException {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.occurrences, self.message)
    }
}

/// Returns the exceptions in the logs of so many nodes, in the order of their first occurrence.
pub(super) fn survived_exceptions(
    events: &[Event],
    dir: &Path,
    nodes: usize,
    exits: &[NodeExit],
) -> Vec<SurvivedException> {
    // The shutdown after the last request interrupts threads.
    let last = events
        .iter()
        .rfind(|event| matches!(event, Event::Ok(_) | Event::Fail(_) | Event::Info(_)));
    let end_ns = last.map_or(u64::MAX, Event::time_ns);

    let mut kinds: BTreeMap<String, (LogLine, u64)> = BTreeMap::new();
    for node in (1..).map(NodeId).take(nodes) {
        for found in exceptions(node_log(dir, node)) {
            let is_fatal = exits
                .iter()
                .any(|exit| exit.process().0 == node && is_same_error(exit, &found.text));
            let kind = log::kind(&found.text);
            if !is_fatal && found.time_ns <= end_ns && (kinds.len() < KINDS_MAX || kinds.contains_key(&kind)) {
                let (first, count) = kinds.entry(kind).or_insert((found.clone(), 0));
                *count += 1;
                if found.time_ns < first.time_ns {
                    *first = found;
                }
            }
        }
    }

    let in_order = kinds.into_values().sorted_by_key(|(first, _)| first.time_ns);
    let described = in_order.map(|(first, count)| {
        let occurrences = format!(
            "{}, first on {} at {}",
            plural(count, "time"),
            first.node,
            moment(first.time_ns)
        );
        SurvivedException::new(occurrences, first.text, first.time_ns)
    });
    described.collect()
}

/// The error of an exit may be shortened, so only its beginning must match.
fn is_same_error(exit: &NodeExit, message: &str) -> bool {
    let words = |text| crate::verdict::stable_words(text, crate::verdict::WORDS_SHOWN);
    exit.cause().error().is_some_and(|error| words(error) == words(message))
}

/// Returns the message of each exception in a log, apart from those that any fault causes.
fn exceptions(log: impl Iterator<Item = LogLine>) -> impl Iterator<Item = LogLine> {
    // With only one of its frames, any stack trace fits into three lines.
    let is_frame = |line: &LogLine| line.text.starts_with([' ', '\t']);
    let lines = log
        .filter(|line| !line.text.trim().is_empty())
        .dedup_by(move |one, next| is_frame(one) && is_frame(next));
    let padding = std::iter::repeat_n(LogLine::new(NodeId(0), 0, ""), 2);

    lines.chain(padding).tuple_windows().filter_map(|(first, frame, next)| {
        let message = exception_at(&[&first.text, &frame.text, &next.text])?;
        let is_wrapper = next.text.starts_with("Caused by: ");
        (!is_wrapper && !message.is_empty() && !is_routine(&message))
            .then(|| LogLine::new(first.node, first.time_ns, message))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_exceptions_of_each_language_but_no_connection_errors() {
        let log = "Traceback (most recent call last):\n  File a\n    f()\nKeyError: 'term'\n\
            Traceback (most recent call last):\n  File a\nBrokenPipeError: [Errno 32] Broken pipe\n\
            java.lang.RuntimeException: sync\n\tat a.B\n\tat a.C\nCaused by: java.io.IOException: bad CRC\n\tat a.D\n\
            java.lang.RuntimeException: send\n\tat a.B\nCaused by: java.net.ConnectException\n\tat a.D\n\
            java.lang.NullPointerException: \"this.connection\" is null\n\tat a.E\n\
            http: panic serving 10.0.0.1:4: nil map\ngoroutine 7 [running]:\nmain.f()\n\tmain.go:7\n\
            TypeError: x is undefined\n    at f (a.js:1)\nno panic here\n\
            thread 'apply' panicked at src/a.rs:3:5:\nshort read";
        let found = exceptions(log.lines().map(|line| LogLine::new(NodeId(1), 0, line)));
        assert_eq!(
            found.map(|line| line.text).collect_vec(),
            [
                "KeyError: 'term'",
                "java.io.IOException: bad CRC",
                "java.lang.NullPointerException: \"this.connection\" is null",
                "http: panic serving 10.0.0.1:4: nil map",
                "TypeError: x is undefined",
                "thread 'apply' panicked at src/a.rs:3:5: short read"
            ]
        );
    }
}
