//! The closing lines of a campaign on a terminal.

use std::fmt::Write as _;

use tribunal_history::campaign::{CampaignSummary, FailureStatus, SeenFailure};

use super::{Notes, describe_occurrences, failure_groups, sanitize_log_line};
use crate::stored::{is_run, program_name};
use crate::text::shell_word;
use crate::words::{plural, run_outcome};

/// Maximum number of failures with the same status; the page has more.
const FAILURES_MAX: usize = 10;

/// Returns the closing lines of a campaign; `dir` is its directory as the user would write it. The last line is the
/// verdict.
pub fn last_lines(summary: &CampaignSummary, dir: &str, notes: &Notes) -> String {
    let mut text = String::new();
    for (heading, lines) in &notes.sections {
        let _ = writeln!(text, "{}:", sanitize_log_line(heading));
        for line in lines {
            let _ = writeln!(text, "  {}", sanitize_log_line(line));
        }
    }
    let dir = dir.trim_end_matches('/');
    for (heading, failures) in failure_groups(summary) {
        for failure in failures.iter().take(FAILURES_MAX) {
            let _ = writeln!(text, "{heading}: {}", sanitize_log_line(&failure.id));
            for line in failure_lines(failure, summary, dir, notes) {
                let _ = writeln!(text, "  {}", sanitize_log_line(&line));
            }
        }
        if failures.len() > FAILURES_MAX {
            let more = plural((failures.len() - FAILURES_MAX) as u64, "more failure");
            let _ = writeln!(text, "{heading}: {more}");
        }
    }
    for problem in &summary.problems {
        let _ = writeln!(text, "problem: {}", sanitize_log_line(problem));
    }
    let _ = writeln!(text, "report: {}/index.html", sanitize_log_line(dir));
    let _ = writeln!(
        text,
        "{}  {}",
        run_outcome(summary.outcome),
        sanitize_log_line(&summary.headline)
    );
    text
}

/// Returns a line for each failure of a repeated test, whose runs have already described it.
pub fn failure_counts(summary: &CampaignSummary) -> Vec<String> {
    let distinct = summary
        .failures
        .iter()
        .filter(|one| one.status != FailureStatus::Follows);
    let line = |one: &SeenFailure| format!("failure: {} in {}", sanitize_log_line(&one.id), plural(one.runs, "run"));
    distinct.take(FAILURES_MAX).map(line).collect()
}

fn failure_lines(failure: &SeenFailure, summary: &CampaignSummary, dir: &str, notes: &Notes) -> Vec<String> {
    // The failure that it follows has the evidence.
    if failure.status == FailureStatus::Follows && failure.runs > 0 {
        return Vec::new();
    }

    let mut lines = vec![describe_occurrences(failure, summary)];
    lines.extend((failure.runs > 0).then(|| failure.sentence.clone()));
    lines.extend(notes.lines_for_failure(summary, failure));
    if let Some(example) = failure.examples.first().filter(|example| !example.command.is_empty()) {
        lines.push(format!("repeat: {}", example.command));
        if let Some(run) = &example.dir {
            let run = format!("{dir}/{run}");
            lines.extend(crate::tested_system::needs_line(run.as_ref()));
            lines.push(format!("directory: {run}"));
            if notes.is_search && failure.counts && is_run(&example.command) {
                lines.push(format!(
                    "shrink: {} shrink {} --trust",
                    program_name(&example.command),
                    shell_word(&run)
                ));
            }
        }
    }
    lines
}
