//! The page of a campaign (`index.html`): its failures, with links to the reports of their runs. It has no script.

use minijinja::{Value as TemplateValue, context};
use tribunal_history::campaign::{CampaignSummary, CaseSummary, FailingRun, FailureStatus};
use tribunal_history::report::RunOutcome;

use super::markdown::{not_holding, runs};
use super::{STATUSES, circumstances, extent, heading, of_status};
use crate::html::{STYLE, render};
use crate::words;

const PAGE: &str = include_str!("page.html");

/// Maximum number of failures with the same status; `summary.json` has all.
const FAILURES_MAX: usize = 200;

/// Returns the page of a campaign.
pub fn page(summary: &CampaignSummary) -> String {
    let style = TemplateValue::from_safe_string(STYLE.to_owned());
    render(PAGE, context! { style, page => view(summary) })
}

fn view(summary: &CampaignSummary) -> TemplateValue {
    let groups = STATUSES.into_iter().filter_map(|status| group(status, summary));
    let mut chips = vec![
        format!("campaign {}", summary.name),
        extent(summary),
        format!("began {}", summary.started),
    ];
    chips.extend(
        summary
            .baseline
            .iter()
            .map(|baseline| format!("compared with {baseline}")),
    );
    context! {
        title => format!("{}: {}", summary.name, words::run_outcome(summary.outcome)),
        tone => match summary.outcome {
            RunOutcome::Pass => "pass",
            RunOutcome::Violation => "violation",
            _ => "doubt",
        },
        outcome => words::run_outcome(summary.outcome),
        headline => words::visible(&summary.headline),
        chips,
        problems => TemplateValue::from_iter(summary.problems.iter().map(|problem| words::visible(problem))),
        groups => TemplateValue::from_iter(groups),
        cases => TemplateValue::from_iter(summary.cases.iter().map(case)),
    }
}

/// Returns the failures with a status, if there are any.
fn group(status: FailureStatus, summary: &CampaignSummary) -> Option<TemplateValue> {
    let failures = Some(of_status(summary, status)).filter(|failures| !failures.is_empty())?;
    let shown = failures.iter().take(FAILURES_MAX).map(|failure| {
        context! {
            id => words::visible(&failure.id),
            sentence => words::visible(&failure.sentence),
            circumstances => words::visible(&circumstances(failure, summary)),
            examples => TemplateValue::from_iter(failure.examples.iter().map(example)),
        }
    });
    Some(context! {
        heading => heading(status),
        more => words::left_out(failures.len(), FAILURES_MAX),
        failures => TemplateValue::from_iter(shown),
    })
}

fn case(case: &CaseSummary) -> TemplateValue {
    context! {
        name => words::visible(&case.name),
        system => words::visible(&case.system),
        runs => runs(case),
        failing => words::grouped(case.failing),
        ok => words::grouped(case.ok),
        took => words::duration(case.took_ms.saturating_mul(1_000_000)),
        not_holding => words::visible(&not_holding(&case.properties)),
    }
}

fn example(run: &FailingRun) -> TemplateValue {
    context! {
        case => words::visible(&run.case),
        seed => run.seed,
        sentence => words::visible(&run.sentence),
        command => words::visible(&run.command),
        // An encoded path has no characters with a meaning in HTML.
        link => run.dir.as_ref().map(|dir| TemplateValue::from_safe_string(format!("./{}/report.html", address(dir)))),
    }
}

/// Encodes a path as a part of a URL.
fn address(path: &str) -> String {
    let mut text = String::with_capacity(path.len());
    for byte in path.bytes() {
        if byte.is_ascii_alphanumeric() || b"-_./".contains(&byte) {
            text.push(char::from(byte));
        } else {
            text.push_str(&format!("%{byte:02X}"));
        }
    }
    text
}
