//! A campaign in Markdown (`summary.md`), for the step summary of a CI service; new failures come first.

use std::fmt::Write as _;

use tribunal_history::campaign::{CampaignSummary, CaseSummary, FailureStatus, SeenFailure};
use tribunal_history::report::RunOutcome;
use tribunal_history::{Outcome, Property};

use super::{Notes, describe_occurrences, describe_seeds, failure_groups};
use crate::summary::{append_omitted_rows_note, join_blocks_within_limit};
use crate::text::markdown as escape;
use crate::words;

/// Maximum number of failures with the same status.
const FAILURES_MAX: usize = 20;

/// Maximum number of rows in the table of cases.
const ROWS_MAX: usize = 100;

/// Returns the campaign in Markdown.
pub fn markdown(summary: &CampaignSummary, notes: &Notes) -> String {
    let sign = match summary.outcome {
        RunOutcome::Pass => "✅",
        RunOutcome::Violation => "❌",
        _ => "⚠️",
    };
    let mut blocks = vec![format!(
        "## {sign} {}: {}\n\ncampaign {} · {}{}\n",
        words::run_outcome(summary.outcome),
        escape(&summary.headline),
        escape(&summary.name),
        describe_seeds(summary, "seed block"),
        match &summary.baseline {
            Some(baseline) => format!(" · compared with the campaign of {}", escape(baseline)),
            None => String::new(),
        }
    )];
    for problem in &summary.problems {
        blocks.push(format!("- ⚠️ {}\n", escape(problem)));
    }
    for (heading, failures) in failure_groups(summary) {
        // The heading is part of the first block, so that it is never left alone.
        let mut heading = format!("### {heading}\n\n");
        for failure in failures.iter().take(FAILURES_MAX) {
            blocks.push(std::mem::take(&mut heading) + &describe_failure(failure, summary, notes));
        }
        blocks.extend(words::left_out(failures.len(), FAILURES_MAX).map(|more| format!("{more} in index.html\n")));
    }
    for (heading, lines) in &notes.sections {
        let lines = lines.iter().map(|line| format!("- {}\n", escape(line)));
        blocks.push(lines.fold(format!("### {}\n\n", escape(heading)), |text, line| text + &line));
    }
    blocks.push(cases_table(&summary.cases));
    join_blocks_within_limit(blocks.into_iter(), "index.html")
}

fn describe_failure(failure: &SeenFailure, summary: &CampaignSummary, notes: &Notes) -> String {
    let mut text = format!(
        "- **{}** {}\n  <br>{}\n",
        escape(&failure.id),
        escape(&failure.sentence),
        escape(&describe_occurrences(failure, summary))
    );
    for note in notes.lines_for_failure(summary, failure) {
        let _ = writeln!(text, "  <br>{}", escape(&note));
    }
    let example = failure
        .examples
        .first()
        .filter(|_| failure.status != FailureStatus::Gone);
    if let Some(example) = example.filter(|example| !example.command.is_empty()) {
        let _ = writeln!(text, "  <br>repeat: <code>{}</code>", escape(&example.command));
        text.extend(
            example
                .dir
                .as_ref()
                .map(|dir| format!("  <br>bug report: {}/summary.md\n", escape(dir))),
        );
    }
    text
}

fn cases_table(cases: &[CaseSummary]) -> String {
    let mut text = "### Runs\n\n| case | system | runs | failing | successful operations | failed properties |\n\
                    |---|---|--:|--:|--:|---|\n"
        .to_owned();
    for case in cases.iter().take(ROWS_MAX) {
        let _ = writeln!(
            text,
            "| {} | {} | {} | {} | {} | {} |",
            escape(&case.name),
            escape(&case.system),
            format_run_count(case),
            words::grouped(case.failing),
            words::grouped(case.ok),
            escape(&properties_not_holding(&case.properties))
        );
    }
    append_omitted_rows_note(&mut text, cases.len(), ROWS_MAX);
    text
}

/// Returns the number of runs, with the planned number if it differs.
pub(super) fn format_run_count(case: &CaseSummary) -> String {
    if case.runs == case.planned {
        words::grouped(case.runs)
    } else {
        format!("{} of {}", words::grouped(case.runs), words::grouped(case.planned))
    }
}

/// Returns the properties of a case that do not hold.
pub(super) fn properties_not_holding(properties: &[Property]) -> String {
    let wrong = properties
        .iter()
        .filter(|property| !matches!(property.verdict, Outcome::Pass | Outcome::Vacuous));
    let named = wrong.map(|property| format!("{} ({})", property.id, words::outcome(property.verdict)));
    named.collect::<Vec<_>>().join(", ")
}
