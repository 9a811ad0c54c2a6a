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

use tribunal_history::Outcome;
use tribunal_history::campaign::{CampaignSummary, FailureStatus, NO_BLOCK, SeenFailure};
use tribunal_history::record::{Record as _, replace};

use crate::text::{printed, visible};
use crate::words;

pub use github::annotations;
pub use junit::junit;
pub use markdown::markdown;
pub use notes::Notes;
pub use page::page;
pub use terminal::{failure_counts, last_lines};

/// The summary for scripts, and for comparison with the next campaign.
pub const SUMMARY_FILE: &str = "summary.json";

/// Writes `index.html`, `summary.md`, `junit.xml` and finally `summary.json` into the campaign's directory.
///
/// Returns an error if a file cannot be written, or the JUnit writer fails.
pub fn write(dir: &Path, summary: &CampaignSummary, notes: &Notes) -> io::Result<()> {
    replace(&dir.join("index.html"), page(summary, notes, Some(dir)).as_bytes())?;
    replace(&dir.join("summary.md"), markdown(summary, notes).as_bytes())?;
    replace(
        &dir.join("junit.xml"),
        junit(summary).map_err(io::Error::other)?.as_bytes(),
    )?;
    replace(&dir.join(SUMMARY_FILE), summary.to_json().as_bytes())
}

/// The headings of the failures, in the order of the reports.
const HEADINGS: [&str; 6] = ["Regressed", "New", "Known", "Another symptom", "Accepted", "Fixed"];

/// Returns true if a failure of the campaign that has `started` then had been fixed before.
pub fn is_regressed(failure: &SeenFailure, started: &str) -> bool {
    failure.status == FailureStatus::New && failure.first_seen != started
}

fn heading_of(failure: &SeenFailure, summary: &CampaignSummary) -> &'static str {
    let [regressed, new, known, symptom, accepted, fixed] = HEADINGS;
    match failure.status {
        _ if is_regressed(failure, &summary.started) => regressed,
        FailureStatus::New => new,
        FailureStatus::Known => known,
        FailureStatus::Follows => symptom,
        FailureStatus::Accepted => accepted,
        FailureStatus::Gone => fixed,
    }
}

/// Returns the failures under each heading that has any. A fixed one is listed only once.
fn failure_groups(summary: &CampaignSummary) -> Vec<(&'static str, Vec<&SeenFailure>)> {
    let is_listed = |failure: &&SeenFailure| match (failure.status, summary.rate_of(failure)) {
        (FailureStatus::Gone, Some(rate)) => rate.fixed.as_ref() == Some(&summary.started),
        (FailureStatus::Gone, None) => summary.baseline.as_ref() == Some(&failure.last_seen),
        _ => true,
    };
    let groups = HEADINGS.into_iter().map(|heading| {
        let failures = summary
            .failures
            .iter()
            .filter(|failure| heading_of(failure, summary) == heading);
        (heading, Vec::from_iter(failures.filter(is_listed)))
    });
    groups.filter(|(_, failures)| !failures.is_empty()).collect()
}

/// Counts the runs of the cases that have checked the failure's property on its system.
fn runs_that_could_show(failure: &SeenFailure, summary: &CampaignSummary) -> u64 {
    let has_shown = |name: &str| failure.examples.iter().any(|example| example.case == name);
    let shown = || summary.cases.iter().filter(|case| has_shown(&case.name));
    let able = summary.cases.iter().filter(|case| {
        let mut properties = case.properties.iter();
        let has_checked = properties.any(|one| one.id == failure.property && one.verdict != Outcome::Vacuous);
        has_shown(&case.name) || has_checked && shown().any(|other| other.system == case.system)
    });
    able.map(|case| case.runs).sum::<u64>().max(failure.runs)
}

/// Describes where and how often a failure was seen, since when, and whether it is accepted.
fn describe_occurrences(failure: &SeenFailure, summary: &CampaignSummary) -> String {
    let mut parts = vec![failure.system.clone()];
    if failure.runs > 0 {
        let runs = runs_that_could_show(failure, summary);
        parts.push(format!(
            "in {} of {}",
            words::grouped(failure.runs),
            words::plural(runs, "run")
        ));
    } else if failure.status != FailureStatus::Gone {
        parts.push("not seen this time".to_owned());
    }
    match failure.status {
        _ if failure.runs == 0 => parts.push(format!("last seen {}", failure.last_seen)),
        FailureStatus::Follows if failure.first_seen == summary.started => parts.push("new".to_owned()),
        FailureStatus::Follows => parts.push(format!("not new: first seen {}", failure.first_seen)),
        _ if failure.first_seen == summary.started => {}
        _ => parts.push(format!("first seen {}", failure.first_seen)),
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
fn describe_seeds(summary: &CampaignSummary, block: &str) -> String {
    if summary.block == NO_BLOCK {
        return words::plural(summary.cases.iter().map(|case| case.runs).sum(), "seed");
    }

    let part = match summary.shard.of {
        1 => String::new(),
        of => format!(", shard {}/{of}", summary.shard.number),
    };
    format!("{block} {}{part}", summary.block)
}

/// Returns one line for a job's output, without commands to the terminal or the CI service.
fn sanitize_log_line(text: &str) -> String {
    printed(&visible(text))
}
