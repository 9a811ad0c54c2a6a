//! A campaign as GitHub Actions annotations: one line each in a job's output.

use std::fmt::Write as _;

use tribunal_history::campaign::{CampaignSummary, FailureStatus, SeenFailure};

use super::{describe_occurrences, heading_of, sanitize_log_line};
use crate::words;

/// Maximum number of errors, and of warnings, that GitHub shows for a step.
const ANNOTATIONS_MAX: usize = 10;

/// Maximum length of an annotation, in characters.
const TEXT_CHARS_MAX: usize = 1_000;

/// Returns an annotation for each failure that occurred: an error for a new one, a warning for a known one. If none
/// counts but the campaign failed, there is one with the reason. Each is one line, and no text can end it or start
/// another command.
pub fn annotations(summary: &CampaignSummary) -> String {
    let mut text = String::new();
    let (new, known): (Vec<&SeenFailure>, Vec<&SeenFailure>) = summary
        .failures
        .iter()
        .filter(|failure| failure.runs > 0 && matches!(failure.status, FailureStatus::New | FailureStatus::Known))
        .partition(|failure| failure.status == FailureStatus::New);
    for (level, failures) in [("error", &new), ("warning", &known)] {
        for failure in failures.iter().take(ANNOTATIONS_MAX) {
            let message = [
                sanitize_log_line(&failure.sentence),
                sanitize_log_line(&describe_occurrences(failure, summary)),
            ]
            .join("\n");
            append_workflow_command(
                &mut text,
                level,
                &format!("{} failure: {}", heading_of(failure, summary), failure.id),
                &message,
            );
        }
    }
    if !new.iter().chain(&known).any(|failure| failure.counts) && summary.exit_code != 0 {
        append_workflow_command(
            &mut text,
            "error",
            &format!("Campaign {}", summary.name),
            &sanitize_log_line(&summary.headline),
        );
    }
    text
}

fn append_workflow_command(text: &mut String, level: &str, title: &str, message: &str) {
    let clean = |text: &str| {
        let text = words::clip(text, TEXT_CHARS_MAX);
        text.replace('%', "%25").replace('\r', "%0D").replace('\n', "%0A")
    };
    let title = clean(&sanitize_log_line(title)).replace(':', "%3A").replace(',', "%2C");
    let _ = writeln!(text, "::{level} title={title}::{}", clean(message));
}
