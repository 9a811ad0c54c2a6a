//! Reports of a campaign, for people and for CI: new failures, known failures, and the runs.
//!
//! All are made from a [`CampaignSummary`]. Each run that was kept is linked, with its own report.

mod github;
mod junit;
mod markdown;
mod notes;
mod page;
mod terminal;

use std::io;
use std::path::Path;

use tribunal_history::campaign::{CampaignSummary, FailureStatus, SeenFailure};
use tribunal_history::record::{Record as _, replace};

use crate::text::{printed, visible};
use crate::words;

pub use github::annotations;
pub use junit::junit;
pub use markdown::markdown;
pub use notes::Notes;
pub use page::page;
pub use terminal::{last_lines, last_lines_with_notes};

/// The summary for scripts, and for comparison with the next campaign.
pub const SUMMARY_FILE: &str = "summary.json";

/// Writes `index.html`, `summary.md`, `junit.xml` and finally `summary.json` into the campaign's directory.
///
/// Returns an error if a file cannot be written, or the JUnit writer fails.
pub fn write(dir: &Path, summary: &CampaignSummary) -> io::Result<()> {
    write_with_warnings(dir, summary, &[])
}

/// Like [`write()`], with warnings about the campaign's file, which the page shows below the verdict.
pub fn write_with_warnings(dir: &Path, summary: &CampaignSummary, warnings: &[String]) -> io::Result<()> {
    let mut notes = Notes::default();
    notes.add_warnings(warnings.iter().cloned());
    write_with_notes(dir, summary, &notes)
}

/// Like [`write()`], with notes for the page and the Markdown summary.
pub fn write_with_notes(dir: &Path, summary: &CampaignSummary, notes: &Notes) -> io::Result<()> {
    // A directory that the user has named with `--out` is in no list.
    let is_listed = dir
        .file_name()
        .is_some_and(|name| name.to_string_lossy().starts_with(&summary.started));
    replace(
        &dir.join("index.html"),
        page::render_page_with_notes(summary, notes, is_listed).as_bytes(),
    )?;
    replace(
        &dir.join("summary.md"),
        markdown::markdown_with_notes(summary, notes).as_bytes(),
    )?;
    replace(
        &dir.join("junit.xml"),
        junit(summary).map_err(io::Error::other)?.as_bytes(),
    )?;
    summary.save(&dir.join(SUMMARY_FILE))
}

/// Returns the failures with a status. Those that were already gone in the baseline are left out.
fn failures_with_status(summary: &CampaignSummary, status: FailureStatus) -> Vec<&SeenFailure> {
    let is_reported = |failure: &&SeenFailure| {
        failure.status == status
            && (status != FailureStatus::Gone
                || summary.shard.of == 1 && summary.baseline.as_ref() == Some(&failure.last_seen))
    };
    summary.failures.iter().filter(is_reported).collect()
}

/// Returns the heading for a status.
fn status_heading(status: FailureStatus) -> &'static str {
    match status {
        FailureStatus::New => "New",
        FailureStatus::Known => "Known",
        FailureStatus::Follows => "Another symptom",
        FailureStatus::Accepted => "Accepted",
        FailureStatus::Gone => "No longer seen",
    }
}

/// The order in which failures are reported.
const STATUSES: [FailureStatus; 5] = [
    FailureStatus::New,
    FailureStatus::Known,
    FailureStatus::Follows,
    FailureStatus::Accepted,
    FailureStatus::Gone,
];

/// Describes where and how often a failure was seen, since when, and whether it is accepted.
fn describe_occurrences(failure: &SeenFailure, summary: &CampaignSummary) -> String {
    let mut parts = vec![failure.system.clone()];
    if failure.runs > 0 {
        let runs: u64 = summary.cases.iter().map(|case| case.runs).sum();
        parts.push(format!(
            "in {} of {}",
            words::grouped(failure.runs),
            words::plural(runs, "run")
        ));
    } else if failure.status != FailureStatus::Gone {
        parts.push("not seen in the finished runs".to_owned());
    }
    match failure.status {
        FailureStatus::New | FailureStatus::Follows => {}
        FailureStatus::Known | FailureStatus::Accepted if failure.first_seen == summary.started => {}
        FailureStatus::Known | FailureStatus::Accepted => parts.push(format!("first seen {}", failure.first_seen)),
        FailureStatus::Gone => parts.push(format!("last seen {}", failure.last_seen)),
    }
    if let Some(accepted) = &failure.accepted {
        let until = match failure.status {
            FailureStatus::Accepted => "accepted until",
            _ => "acceptance expired on",
        };
        parts.push(format!("{until} {}: {}", accepted.until, accepted.reason));
    }
    parts.join(" · ")
}

/// Returns the block of seeds, and the shard if there are several.
fn describe_seeds(summary: &CampaignSummary) -> String {
    let part = match summary.shard.of {
        1 => String::new(),
        of => format!(", shard {}/{of}", summary.shard.number),
    };
    format!("seed block {}{part}", summary.block)
}

/// Returns one line for a job's output, without commands to the terminal or the CI service.
fn sanitize_log_line(text: &str) -> String {
    printed(&visible(text))
}
