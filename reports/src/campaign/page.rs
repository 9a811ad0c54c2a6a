//! The page of a campaign (`index.html`): its failures, with links to the reports of their runs. It has no script.

use minijinja::value::Serde;
use minijinja::{Environment, UndefinedBehavior, Value as Page};
use serde::Serialize;
use tribunal_history::campaign::{CampaignSummary, FailingRun};
use tribunal_history::report::RunOutcome;

use super::markdown::{not_holding, runs};
use super::{STATUSES, circumstances, extent, heading, of_status};
use crate::words;

const PAGE: &str = include_str!("page.html");

/// Maximum number of failures with the same status; `summary.json` has all.
const FAILURES_MAX: usize = 200;

#[derive(Serialize)]
struct View {
    title: String,
    tone: &'static str,
    outcome: &'static str,
    headline: String,
    chips: Vec<String>,
    problems: Vec<String>,
    groups: Vec<Group>,
    cases: Vec<Case>,
}

#[derive(Serialize)]
struct Group {
    heading: &'static str,
    failures: Vec<Failure>,
    more: Option<String>,
}

#[derive(Serialize)]
struct Failure {
    id: String,
    sentence: String,
    circumstances: String,
    examples: Vec<Example>,
}

#[derive(Serialize)]
struct Example {
    case: String,
    seed: u64,
    sentence: String,
    command: String,
    /// Only contains characters without a meaning in HTML: see [`address`].
    link: Option<Page>,
}

#[derive(Serialize)]
struct Case {
    name: String,
    system: String,
    runs: String,
    failing: String,
    ok: String,
    took: String,
    not_holding: String,
}

/// Returns the page of a campaign.
pub fn page(summary: &CampaignSummary) -> String {
    let mut environment = Environment::new();
    environment.set_undefined_behavior(UndefinedBehavior::Strict);
    environment
        .add_template("page.html", PAGE)
        .expect("the template of the page is well formed");
    let page = environment.get_template("page.html").expect("it was just added");
    page.render(minijinja::context! {
        style => Page::from_safe_string(crate::html::STYLE.to_owned()),
        page => Page::from(Serde(view(summary))),
    })
    .expect("the template uses only what the view has")
}

fn view(summary: &CampaignSummary) -> View {
    let groups = STATUSES.into_iter().map(|status| {
        let failures = of_status(summary, status);
        Group {
            heading: heading(status),
            more: words::left_out(failures.len(), FAILURES_MAX),
            failures: failures
                .into_iter()
                .take(FAILURES_MAX)
                .map(|failure| Failure {
                    id: words::visible(&failure.id),
                    sentence: words::visible(&failure.sentence),
                    circumstances: words::visible(&circumstances(failure, summary)),
                    examples: failure.examples.iter().map(example).collect(),
                })
                .collect(),
        }
    });
    let cases = summary.cases.iter().map(|case| Case {
        name: words::visible(&case.name),
        system: words::visible(&case.system),
        runs: runs(case),
        failing: words::grouped(case.failing),
        ok: words::grouped(case.ok),
        took: words::duration(case.took_ms.saturating_mul(1_000_000)),
        not_holding: words::visible(&not_holding(&case.properties)),
    });
    let mut chips = vec![extent(summary), format!("began {}", summary.started)];
    chips.extend(
        summary
            .baseline
            .iter()
            .map(|baseline| format!("compared with {baseline}")),
    );
    View {
        title: format!("{}: {}", summary.name, words::run_outcome(summary.outcome)),
        tone: match summary.outcome {
            RunOutcome::Pass => "pass",
            RunOutcome::Violation => "violation",
            _ => "doubt",
        },
        outcome: words::run_outcome(summary.outcome),
        headline: words::visible(&summary.headline),
        chips: std::iter::once(format!("campaign {}", summary.name))
            .chain(chips)
            .collect(),
        problems: summary.problems.iter().map(|problem| words::visible(problem)).collect(),
        groups: groups.filter(|group| !group.failures.is_empty()).collect(),
        cases: cases.collect(),
    }
}

fn example(run: &FailingRun) -> Example {
    Example {
        case: words::visible(&run.case),
        seed: run.seed,
        sentence: words::visible(&run.sentence),
        command: words::visible(&run.command),
        link: run
            .dir
            .as_ref()
            .map(|dir| Page::from_safe_string(format!("./{}/report.html", address(dir)))),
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
