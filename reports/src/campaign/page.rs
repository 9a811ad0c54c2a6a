//! The page of a campaign (`index.html`): its failures and its cases, linked to the reports of their runs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use minijinja::{Value as TemplateValue, context};
use serde::{Deserialize, Serialize};
use tribunal_history::campaign::{CampaignSummary, CaseSummary, FailingRun, FailureStatus, NO_BLOCK, SeenFailure};
use tribunal_history::finding::stored::StoredReasons;
use tribunal_history::report::RunOutcome;
use tribunal_history::{Outcome, PropertyClass, Record};

use super::markdown::format_run_count;
use super::{Notes, SUMMARY_FILE, describe_occurrences, describe_seeds, failure_groups};
use crate::html::{STYLE, outcome_css_class, render, script_hash, way_back};
use crate::index::url_path;
use crate::words::{self, visible};

const PAGE: &str = include_str!("page.html");

/// Maximum number of failures with the same status; `summary.json` has all.
const FAILURES_MAX: usize = 200;

/// Returns the page of a campaign. With its directory, it can link to the list of runs, and to single findings.
pub fn page(summary: &CampaignSummary, notes: &Notes, dir: Option<&Path>) -> String {
    let groups = failure_groups(summary)
        .into_iter()
        .map(|(heading, failures)| failure_group_view(heading, &failures, summary, notes, dir));
    let facts = [
        match notes.is_search {
            true => ("Search", Some(describe_seeds(summary, "seed"))),
            false if summary.block == NO_BLOCK => ("Sweep", Some(describe_seeds(summary, "seed block"))),
            false => (
                "Campaign",
                Some(format!("{} · {}", summary.name, describe_seeds(summary, "seed block"))),
            ),
        },
        (
            "Settings",
            summary
                .cases
                .first()
                .filter(|_| notes.is_search)
                .map(|case| case.flags.join(" ")),
        ),
        ("Started", Some(readable_time(&summary.started))),
        ("Baseline", summary.baseline.as_deref().map(readable_time)),
    ];
    let facts = facts.map(|(name, text)| Some(context! { name, text => visible(&text?) }));
    let mut cases: Vec<&CaseSummary> = summary.cases.iter().collect();
    cases.sort_by_key(|case| {
        (
            case.runs == 0,
            case.failing == 0,
            verdict_and_css_class(case, summary).1 == "pass",
        )
    });
    let page = context! {
        name => visible(&summary.name),
        tone => outcome_css_class(summary.outcome),
        outcome => words::run_outcome(summary.outcome),
        headline => visible(&summary.headline),
        facts => TemplateValue::from_iter(facts.into_iter().flatten()),
        problems => visible_lines(&summary.problems),
        warnings => visible_lines(&notes.warnings),
        is_search => notes.is_search,
        up => dir.and_then(|dir| way_back::link(dir, SUMMARY_FILE, false)),
        grid => grid_view(&notes.grid),
        situations => grid_view(&notes.situations),
        sections => TemplateValue::from_iter(notes.sections.iter().map(|(heading, text)| {
            context! { heading => visible(heading), lines => visible_lines(text) }
        })),
        groups => TemplateValue::from_iter(groups),
        cases => TemplateValue::from_iter(cases.into_iter().map(|one| case_view(one, summary, notes))),
    };
    let style = TemplateValue::from_safe_string(STYLE.to_owned());
    let script = TemplateValue::from_safe_string(way_back::SCRIPT.to_owned());
    render(
        PAGE,
        context! { style, script, script_sha256 => script_hash(way_back::SCRIPT), page },
    )
}

fn grid_view(grid: &super::notes::Grid) -> TemplateValue {
    let columns: BTreeSet<&String> = grid.values().flat_map(BTreeMap::keys).collect();
    let rows = grid.iter().map(|(fault, row)| {
        let cells = columns.iter().map(|column| {
            let cell = row.get(*column).copied().unwrap_or_default();
            context! { tests => cell.tests, failing => cell.failing }
        });
        context! { name => visible(fault), cells => TemplateValue::from_iter(cells) }
    });
    context! {
        rows => TemplateValue::from_iter(rows),
        columns => TemplateValue::from_iter(columns.iter().map(|name| visible(name))),
    }
}

fn visible_lines(lines: &[String]) -> TemplateValue {
    lines.iter().map(|line| visible(line)).collect()
}

fn failure_group_view(
    heading: &str,
    failures: &[&SeenFailure],
    summary: &CampaignSummary,
    notes: &Notes,
    dir: Option<&Path>,
) -> TemplateValue {
    let shown = failures.iter().take(FAILURES_MAX).map(|failure| {
        let examples = failure.examples.iter().map(|run| {
            let anchor = dir.and_then(|dir| finding_anchor(dir, run, &failure.id));
            failing_run_view(run, &anchor.unwrap_or_default(), summary, notes)
        });
        context! {
            id => visible(&failure.id),
            tone => if failure.counts { "violation" } else { "neutral" },
            sentence => visible(&failure.sentence),
            circumstances => visible(&describe_occurrences(failure, summary)),
            examples => TemplateValue::from_iter(examples),
            notes => visible_lines(&notes.lines_for_failure(summary, failure)),
            command => failure.examples.first().map(|run| visible(&run.command)),
        }
    });
    context! {
        heading,
        count => failures.len(),
        more => words::left_out(failures.len(), FAILURES_MAX),
        failures => TemplateValue::from_iter(shown),
    }
}

fn failing_run_view(run: &FailingRun, anchor: &str, summary: &CampaignSummary, notes: &Notes) -> TemplateValue {
    let case = summary.cases.iter().find(|case| case.name == run.case);
    context! {
        title => visible(&case.map_or_else(|| run.case.clone(), |case| case_title(case, notes))),
        settings => case.filter(|_| !notes.is_search).map(flags_without_workload),
        seed => run.seed,
        sentence => visible(&run.sentence),
        command => visible(&run.command),
        link => report_link(run, anchor),
    }
}

fn case_view(case: &CaseSummary, summary: &CampaignSummary, notes: &Notes) -> TemplateValue {
    let (verdict, tone) = verdict_and_css_class(case, summary);
    let mut examples = failures_of(case, summary).flat_map(|failure| &failure.examples);
    context! {
        verdict,
        tone,
        name => visible(&case.name),
        title => visible(&case_title(case, notes)),
        settings => (!notes.is_search).then(|| flags_without_workload(case)),
        runs => format_run_count(case),
        failing => words::grouped(case.failing),
        ok => words::grouped(case.ok),
        took => if case.runs == 0 { "–".to_owned() } else { words::duration(case.took_ms.saturating_mul(1_000_000)) },
        not_holding => visible(&super::markdown::properties_not_holding(&case.properties)),
        link => examples.find_map(|run| report_link(run, "").filter(|_| run.case == case.name)),
    }
}

fn failures_of<'a>(case: &'a CaseSummary, summary: &'a CampaignSummary) -> impl Iterator<Item = &'a SeenFailure> {
    let is_here = |failure: &&SeenFailure| failure.examples.iter().any(|run| run.case == case.name);
    summary.failures.iter().filter(is_here)
}

/// Returns the verdict of a case, and its CSS class.
fn verdict_and_css_class(case: &CaseSummary, summary: &CampaignSummary) -> (&'static str, &'static str) {
    let has = |wanted: Outcome, classes: &[PropertyClass]| {
        let mut properties = case.properties.iter();
        properties.any(|property| property.verdict == wanted && classes.contains(&property.class))
    };
    let guarantees = [PropertyClass::Safety, PropertyClass::Liveness];
    let has_status = |wanted: &[FailureStatus]| failures_of(case, summary).any(|one| wanted.contains(&one.status));
    let outcome = match case.failing {
        _ if case.runs == 0 => return ("NOT RUN", "neutral"),
        1.. if has_status(&[FailureStatus::Accepted]) && !has_status(&[FailureStatus::New, FailureStatus::Known]) => {
            return ("ACCEPTED", "neutral");
        }
        1.. if has(Outcome::Fail, &guarantees) => RunOutcome::Violation,
        1.. => RunOutcome::HarnessError,
        0 if case.properties.iter().any(|one| one.verdict == Outcome::Unknown) => RunOutcome::Inconclusive,
        0 if has(Outcome::Fail, &[PropertyClass::Coverage]) => RunOutcome::InsufficientCoverage,
        0 if flag_value(case, "--defect=").or(flag_value(case, "--lie=")).is_some() => return ("NOT CAUGHT", "doubt"),
        0 => RunOutcome::Pass,
    };
    (words::run_outcome(outcome), outcome_css_class(outcome))
}

fn flag_value<'a>(case: &'a CaseSummary, prefix: &str) -> Option<&'a str> {
    case.flags.iter().find_map(|flag| flag.strip_prefix(prefix))
}

/// Returns the system and the workload of a case, such as `etcd 3.5.21 · append`.
fn case_title(case: &CaseSummary, notes: &Notes) -> String {
    if notes.is_search {
        return case.name.clone();
    }
    let system = Some(&case.system).filter(|system| !system.is_empty());
    let system = system.unwrap_or(&case.name);
    flag_value(case, "--workload=").map_or_else(|| system.clone(), |workload| format!("{system} · {workload}"))
}

/// Returns the flags of a case, except the workload, which is in its title.
fn flags_without_workload(case: &CaseSummary) -> Vec<String> {
    let flags = case.flags.iter().filter(|flag| !flag.starts_with("--workload="));
    flags.map(|flag| visible(flag.trim_start_matches('-'))).collect()
}

/// Returns the address of a run's report, if its directory was kept. It is percent-encoded, so it needs no escaping.
fn report_link(run: &FailingRun, anchor: &str) -> Option<TemplateValue> {
    let dir = url_path(run.dir.as_ref()?.as_bytes());
    Some(TemplateValue::from_safe_string(format!("./{dir}/report.html{anchor}")))
}

/// The part of a run's `results.json` that says which finding describes each failure.
#[derive(Serialize, Deserialize)]
struct RunFailures {
    failures: Vec<RunFailure>,
}

#[derive(Serialize, Deserialize)]
struct RunFailure {
    id: String,
    finding: Option<u16>,
}

impl Record for RunFailures {
    const FORMAT: &'static str = StoredReasons::FORMAT;
    const VERSION: u32 = StoredReasons::VERSION;
}

/// Returns the place of a failure in a run's report, unless the report opens on it.
fn finding_anchor(dir: &Path, run: &FailingRun, id: &str) -> Option<String> {
    let results = RunFailures::load_within(dir, Path::new(run.dir.as_ref()?).join(StoredReasons::FILE)).ok()?;
    // In a campaign, an ID ends with the faults.
    let (id, _) = id.rsplit_once('/')?;
    match results.failures.iter().find(|failure| failure.id == id)?.finding {
        Some(0) => None,
        Some(index) => Some(format!("#finding-{}", u32::from(index) + 1)),
        None => Some("#checks".to_owned()),
    }
}

/// Formats the stamp of a directory, such as `2026-11-22T06-20-01Z`, as a time.
fn readable_time(stamp: &str) -> String {
    let time = stamp.strip_suffix('Z').and_then(|stamp| stamp.split_once('T'));
    time.map_or_else(
        || stamp.to_owned(),
        |(day, time)| format!("{day} {} UTC", time.replace('-', ":")),
    )
}
