//! Finds the panics and exceptions that nodes have survived. They are notes, and never change a verdict.

use std::collections::BTreeMap;
use std::path::Path;

use itertools::Itertools as _;
use tribunal_history::log::{self, LogLine};
use tribunal_history::time::moment;
use tribunal_history::{Event, NodeId, NodeState, Report};
use tribunal_reports::log_clues::{is_routine, node_log};
use tribunal_reports::outage::add_excerpt;
use tribunal_reports::{EXCEPTIONS_PROPERTY, EXCEPTIONS_TITLE, plural};
use tribunal_world_process::cluster::exception_at;

use super::FINDINGS_MAX;
use crate::verdict::harness_status;

/// Number of distinct exceptions that a run lists.
const KINDS_MAX: usize = 10;

pub(super) fn add_to_report(report: &mut Report, events: &[Event], dir: &Path) {
    let exits = events.iter().filter_map(|event| match event {
        Event::Node(event) if event.state == NodeState::Exited => Some(event),
        _ => None,
    });
    let exits = exits.collect_vec();

    // The shutdown after the last request interrupts threads.
    let last = events
        .iter()
        .rfind(|event| matches!(event, Event::Ok(_) | Event::Fail(_) | Event::Info(_)));
    let end_ns = last.map_or(u64::MAX, Event::time_ns);

    let mut kinds: BTreeMap<String, (LogLine, u64)> = BTreeMap::new();
    for node in (1..).map(NodeId).take(report.run.nodes) {
        for found in exceptions(node_log(dir, node)) {
            let is_fatal = exits
                .iter()
                .any(|exit| exit.node == node && exit.detail.contains(&found.text));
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

    let lines_until = |time_ns: u64| {
        let earlier = kinds
            .values()
            .filter(|(first, _)| first.time_ns <= time_ns)
            .sorted_by_key(|(first, _)| first.time_ns);
        let lines = earlier.map(|(first, count)| {
            format!(
                "{}, first on {} at {}: {}",
                plural(*count, "time"),
                first.node,
                moment(first.time_ns),
                first.text
            )
        });
        lines.collect_vec()
    };
    for finding in report.findings.iter_mut().take(FINDINGS_MAX) {
        add_excerpt(finding, EXCEPTIONS_TITLE, &lines_until(finding.time_ns));
    }
    if !kinds.is_empty() {
        report.properties.push(harness_status(
            EXCEPTIONS_PROPERTY,
            EXCEPTIONS_TITLE,
            Ok(lines_until(u64::MAX).join("\n")),
        ));
    }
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
