//! The properties of a crash test, and the files of its findings.

use std::io;
use std::path::Path;
use std::time::Duration;

use itertools::Itertools as _;
use tribunal_history::file::replace;
use tribunal_history::operation::pair;
use tribunal_history::report::{RunOutcome, RunSummary};
use tribunal_history::{Event, Outcome, Property, PropertyClass, Report, jsonl};
use tribunal_reports::{FILE_OPERATIONS_FILE, grouped, plural};
use tribunal_world_process::disk::model::Level;

use super::explain::{CrashFinding, PROPERTY};
use super::recording::CrashKind;
use super::{KindCoverage, SearchResults, SharedSearch};
use crate::config::spec::RunSpec;
use crate::output::report::ReportDraft;
use crate::output::run_dir::RunDir;
use crate::output::{RunError, write_report};
use crate::support::{counted, nanos};
use crate::verdict::aspect::{allow, describe_untested};
use crate::verdict::outcome::ExitPolicy;
use crate::verdict::{coverage, property, safety, severity};

/// Number of kinds of file that a property lists.
const LISTED_MAX: usize = 12;

/// Writes the findings and the report.
pub(super) fn write(
    shared: &SharedSearch,
    mut results: SearchResults,
    dir: &RunDir,
    policy: &ExitPolicy,
    is_interrupted: bool,
) -> Result<Report, RunError> {
    let spec = &shared.test.spec;
    results.findings.sort_by_key(CrashFinding::rank);
    for (number, finding) in (1..).zip(&mut results.findings) {
        let directory = dir.path().join(format!("findings/{number}"));
        save(finding, &directory).map_err(RunError::write(directory))?;
        finding.finding.context = format!(
            "{} failed with this cause. findings/{number}/data has the files as the crash left them.",
            plural(finding.states, "state")
        );
    }
    let events = results
        .findings
        .first()
        .map_or(&results.history, |finding| &finding.history);
    let path = dir.path().join("history.jsonl");
    let saved = save_history(events, &path).and_then(|()| jsonl::compress(&path));
    (saved.and_then(|_| std::fs::remove_file(&path))).map_err(RunError::write(&path))?;

    let level = if shared.level == Level::Ext4 { "ext4" } else { "posix" };
    let tears = if spec.config.torn_sectors {
        ", with torn sectors"
    } else {
        ""
    };
    let run = RunSummary {
        name: dir.name().to_owned(),
        seed: Some(spec.seed),
        workload: spec.clients.workload.name().to_owned(),
        system: spec.system.title.clone(),
        nodes: 1,
        clients: 1,
        defect: spec.record.flags.get("defect").cloned(),
        started: Some(spec.record.started.clone()),
        duration_ns: nanos(shared.began.elapsed()),
        disk: Some(format!("simulated power failures at level {level}{tears}")),
    };
    let mut draft = ReportDraft::new(run, events, events.last().map_or(0, Event::time_ns));
    draft.properties = properties(&results, spec, shared.harness.errors());
    draft.properties.sort_by_key(|property| severity(property.verdict));
    draft.findings = results.findings.iter().map(|one| one.finding.clone()).collect();
    draft.operations = tribunal_reports::function_counts(&pair(events).unwrap_or_default());
    (draft.commands, draft.interrupted) = (vec![spec.record.command()], is_interrupted);
    let headline = match results
        .findings
        .first()
        .filter(|_| draft.outcome() == RunOutcome::Violation)
    {
        Some(finding) => finding.headline.clone(),
        None => draft.headline(|| {
            let all = total(results.coverage.values());
            format!(
                "recovered from {} at level {level}{tears} · tried {} of {} crash points{}",
                plural(results.tried.values().sum::<u64>(), "crash state"),
                grouped(all.points_tried),
                grouped(all.points),
                describe_untested(&draft.properties, ""),
            )
        }),
    };
    let mut report = draft.finish(policy, headline);
    write_report(&mut report, dir, events, &[])?;
    Ok(report)
}

fn save(finding: &CrashFinding, directory: &Path) -> io::Result<()> {
    finding.files.save(&directory.join("data"))?;
    replace(&directory.join("log"), finding.log.as_bytes())?;
    replace(
        &directory.join(FILE_OPERATIONS_FILE),
        &serde_json::to_vec_pretty(&finding.rows)?,
    )?;
    save_history(&finding.history, &directory.join("history.jsonl"))
}

fn save_history(events: &[Event], path: &Path) -> io::Result<()> {
    let mut writer = jsonl::Writer::new(Vec::new())?;
    events.iter().try_for_each(|event| writer.write(event))?;
    replace(path, &writer.into_inner()?)
}

fn properties(results: &SearchResults, spec: &RunSpec, errors: Vec<String>) -> Vec<Property> {
    let tried = plural(results.tried.values().sum::<u64>(), "state");
    let (verdict, detail) = match (&results.findings[..], &results.undecided) {
        ([], (0, _)) if results.tried.is_empty() => (Outcome::Vacuous, "no state was tried".to_owned()),
        ([], (0, _)) => (Outcome::Pass, format!("{tried} recovered")),
        ([], (count, reason)) => (
            Outcome::Unknown,
            format!("{count} of {tried} were not decided: {reason}"),
        ),
        (findings, _) => {
            let (failed, causes) = (grouped(results.failed), counted(findings.len(), "cause"));
            let detail =
                format!("{failed} of {tried} failed, with {causes}; the files of the first are in findings/1/data");
            (Outcome::Fail, detail)
        }
    };
    let mut properties = vec![safety(
        PROPERTY,
        "The node recovers from every crash state",
        verdict,
        detail,
    )];
    if let Some(exit) = &results.unprovoked_exit {
        let detail = format!("without any fault, {exit}");
        properties.push(safety(
            "no-crash",
            "No node crashes unexpectedly",
            Outcome::Fail,
            detail,
        ));
    }

    properties.push(every_kind_tried(results, spec.time_limit));

    // A test without a crash after any file operation has shown nothing, so no flag lets it pass.
    let mut kinds = results.coverage.iter();
    if kinds.any(|(name, kind)| name != "start" && kind.points_tried > 0) && !results.tried.is_empty() {
        allow(&spec.config.allow_untested, &mut properties);
    }

    let by_verb = results
        .coverage
        .iter()
        .filter_map(|(name, kind)| Some((name.split_once(' ')?, kind)));
    for (verb, kinds) in &by_verb.chunk_by(|((verb, _), _)| *verb) {
        let kinds: Vec<_> = kinds.map(|((_, file), kind)| (file, kind)).collect();
        let mut each = (kinds.iter().take(LISTED_MAX)).map(|(file, kind)| format!("{file}: {}", counts(kind)));
        let all = total(kinds.iter().map(|(_, kind)| *kind));
        let sum = if kinds.len() > 1 {
            format!("{} · ", counts(&all))
        } else {
            String::new()
        };
        let verdict = if all.points_tried > 0 {
            Outcome::Pass
        } else {
            Outcome::Vacuous
        };
        let (id, title) = (format!("crashes-after-{verb}"), format!("Crashes after {verb}"));
        properties.push(coverage(&id, &title, verdict, format!("{sum}{}", each.join("; "))));
    }
    for (kind, id, title) in [
        (CrashKind::Recovery, "crashes-in-recovery", "Crashes during a recovery"),
        (CrashKind::AfterKill, "crashes-after-kill", "Crashes after a plain kill"),
        (
            CrashKind::FailedSync,
            "crashes-after-failed-sync",
            "Crashes after a failed sync",
        ),
    ] {
        let count = results.tried.get(&kind).copied().unwrap_or(0);
        let verdict = if count > 0 { Outcome::Pass } else { Outcome::Vacuous };
        properties.push(coverage(id, title, verdict, plural(count, "state")));
    }
    let (verdict, detail) = match errors.into_iter().next() {
        Some(error) => (Outcome::Error, error),
        None => (Outcome::Pass, "no errors".to_owned()),
    };
    properties.push(property(
        "harness",
        "Test machine",
        PropertyClass::Harness,
        verdict,
        detail,
    ));
    properties
}

/// Returns the property that keeps a test which was too short from passing.
fn every_kind_tried(results: &SearchResults, time_limit: Duration) -> Property {
    let kinds = || results.coverage.iter();
    let tried = kinds().filter(|(_, kind)| kind.points_tried > 0).count();
    let untried = kinds().filter(|(_, kind)| kind.is_required && kind.points_tried == 0);
    let untried: Vec<&String> = untried.map(|(name, _)| name).collect();
    let all = tried + untried.len();
    // Twice the time that all kinds would take at this pace, rounded up to half minutes. The factor is capped,
    // because recording takes much of a very short test.
    let needed = time_limit.as_secs_f64() * (2.0 * all as f64 / tried as f64).min(8.0);
    let advice = format!("run again with --time-limit {}s", (needed / 30.0).ceil() * 30.0);
    let (verdict, detail) = match &untried[..] {
        _ if results.tried.is_empty() => (Outcome::Fail, format!("time ran out before the first crash; {advice}")),
        _ if results.coverage.len() < 2 => (Outcome::Fail, "the node did not write to {data}".to_owned()),
        [] => (Outcome::Pass, counted(tried, "kind")),
        [.., example] => (
            Outcome::Fail,
            format!("time ran out after {tried} of {all} kinds of file operation, before \"{example}\"; {advice}"),
        ),
    };
    let title = "The power failed after every kind of file operation";
    coverage("crash-points", title, verdict, detail)
}

fn total<'a>(kinds: impl Iterator<Item = &'a KindCoverage>) -> KindCoverage {
    kinds.fold(KindCoverage::default(), |sum, kind| KindCoverage {
        points: sum.points + kind.points,
        points_tried: sum.points_tried + kind.points_tried,
        states: sum.states + kind.states,
        states_tried: sum.states_tried + kind.states_tried,
        ..sum
    })
}

fn counts(kind: &KindCoverage) -> String {
    let (tried, points) = (grouped(kind.points_tried), grouped(kind.points));
    format!(
        "{tried} of {points} points, {} of {} states",
        grouped(kind.states_tried),
        possible(kind)
    )
}

fn possible(kind: &KindCoverage) -> String {
    match kind.states.max(kind.states_tried as f64) {
        states if states < 1e7 => format!("about {}", grouped(states as u64)),
        states if states < 1e60 => format!("about 10^{:.0}", states.log10()),
        _ => "more than 10^60".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::resolve::tests::resolved;

    /// Returns the coverage of a test that has tried only one of three kinds of crash points.
    fn crash_points(tried: &str, flags: &[&str]) -> Outcome {
        let mut results = SearchResults::default();
        results.tried.insert(CrashKind::Workload, 1);
        for name in ["start", "write log", "sync log"] {
            let kind = results.coverage.entry(name.to_owned()).or_default();
            kind.is_required = true;
            kind.points_tried = u64::from(name == tried);
        }

        let all = properties(&results, &resolved(flags, |_| {}).expect("valid flags"), Vec::new());
        let found = all.iter().find(|property| property.id == "crash-points");
        found.expect("the property").verdict
    }

    #[test]
    fn allow_untested_accepts_missing_crash_points_but_not_an_empty_test() {
        assert_eq!(crash_points("write log", &[]), Outcome::Fail);
        assert_eq!(crash_points("write log", &["--allow-untested=faults"]), Outcome::Fail);
        assert_eq!(
            crash_points("write log", &["--allow-untested=crash-points"]),
            Outcome::Vacuous
        );
        assert_eq!(crash_points("start", &["--allow-untested=crash-points"]), Outcome::Fail);
    }
}
