//! The closing lines of a campaign on a terminal.

use std::fmt::Write as _;

use tribunal_history::campaign::{CampaignSummary, FailureStatus};

use super::{Notes, STATUSES, describe_occurrences, failures_with_status, sanitize_log_line, status_heading};
use crate::words::{plural, run_outcome};

/// Maximum number of failures with the same status; the page has more.
const FAILURES_MAX: usize = 10;

/// Returns the closing lines of a campaign; `dir` is its directory as the user would write it. The last line is the
/// verdict.
pub fn last_lines(summary: &CampaignSummary, dir: &str) -> String {
    last_lines_with_notes(summary, dir, &Notes::default())
}

/// Like [`last_lines`], with notes.
pub fn last_lines_with_notes(summary: &CampaignSummary, dir: &str, notes: &Notes) -> String {
    let mut text = String::new();
    for (heading, lines) in &notes.sections {
        let _ = writeln!(text, "{}:", sanitize_log_line(heading));
        for line in lines {
            let _ = writeln!(text, "  {}", sanitize_log_line(line));
        }
    }
    for status in STATUSES {
        let failures = failures_with_status(summary, status);
        for failure in failures.iter().take(FAILURES_MAX) {
            let _ = writeln!(text, "{}: {}", status_heading(status), sanitize_log_line(&failure.id));
            let _ = writeln!(text, "  {}", sanitize_log_line(&describe_occurrences(failure, summary)));
            if status == FailureStatus::Gone {
                continue;
            }
            let _ = writeln!(text, "  {}", sanitize_log_line(&failure.sentence));
            for note in notes.lines_for_failure(&failure.id) {
                let _ = writeln!(text, "  {}", sanitize_log_line(note));
            }
            if let Some(example) = failure.examples.first().filter(|example| !example.command.is_empty()) {
                let _ = writeln!(text, "  repeat: {}", sanitize_log_line(&example.command));
                if let Some(run) = example.dir.as_ref().filter(|_| notes.is_search) {
                    let _ = writeln!(
                        text,
                        "  directory: {}/{}",
                        sanitize_log_line(dir.trim_end_matches('/')),
                        sanitize_log_line(run)
                    );
                }
            }
        }
        if failures.len() > FAILURES_MAX {
            let more = plural((failures.len() - FAILURES_MAX) as u64, "more failure");
            let _ = writeln!(text, "{}: {more}", status_heading(status));
        }
    }
    for problem in &summary.problems {
        let _ = writeln!(text, "problem: {}", sanitize_log_line(problem));
    }
    let _ = writeln!(
        text,
        "report: {}/index.html",
        sanitize_log_line(dir.trim_end_matches('/'))
    );
    let _ = writeln!(
        text,
        "{}  {}",
        run_outcome(summary.outcome),
        sanitize_log_line(&summary.headline)
    );
    text
}
