//! The report of a crash test, and the files of its findings.

use std::io;
use std::path::Path;

use itertools::Itertools as _;
use tribunal_history::file::replace;
use tribunal_history::operation::pair;
use tribunal_history::report::{RunOutcome, RunSummary};
use tribunal_history::{Event, PropertyClass, Report, jsonl, text};
use tribunal_reports::{FILE_OPERATIONS_FILE, grouped, plural};
use tribunal_world_process::cluster::stack_trace;

use super::finding::CrashFinding;
use super::properties::{describe_limits, properties, sum_coverage};
use super::results::{SearchResults, UNDECIDED_FILE};
use super::saved::node_directory;
use super::shared::SharedSearchState;
use super::symptom::FindingKind;
use tribunal_harness::backend::system_copy;
use tribunal_harness::output::run_dir::RunDir;
use tribunal_harness::output::{RunError, Sources, TestResults, evidence};
use tribunal_harness::support::nanos;
use tribunal_harness::verdict::outcome::ExitPolicy;
use tribunal_harness::verdict::untested::describe_untested;
use tribunal_harness::verdict::{TestFailure, severity};

/// Writes the findings and the report.
pub(super) fn write(
    shared: &SharedSearchState,
    mut results: SearchResults,
    dir: &RunDir,
    policy: &ExitPolicy,
    is_interrupted: bool,
) -> Result<Report, RunError> {
    let spec = &shared.test.spec;
    for (number, finding) in (1..).zip(&mut results.findings) {
        let directory = dir.path().join(format!("findings/{number}"));
        save_finding(finding, &directory).map_err(RunError::write(&directory))?;
        if finding.saved.is_some() {
            finding.finding.context = text!(
                "{} failed with this cause. findings/{number}{} has the files as the crash left them.",
                plural(finding.states, "state"),
                if shared.plan.is_cluster { "" } else { "/data" }
            );
        }
        if let Some(dumps) = &finding.symptom.dumps {
            evidence::save_dumps(dumps, |node| directory.join(node.to_string()))?;
            dumps.add_differences(&mut finding.finding);
        }
        if let FindingKind::Exit(node, _) = finding.kind
            && let Some(log) = finding.logs.get(&node)
        {
            finding
                .finding
                .add_excerpt(&format!("The last output of {node}"), &stack_trace(log));
        }
    }

    let events = results
        .findings
        .first()
        .map_or(&results.history, |finding| &finding.history);
    let path = dir.path().join("history.jsonl");
    let saved = save_history(events, &path).and_then(|()| jsonl::compress(&path));
    (saved.and_then(|_| std::fs::remove_file(&path))).map_err(RunError::write(&path))?;

    if !results.undecided_history.is_empty() {
        let path = dir.path().join(UNDECIDED_FILE);
        save_history(&results.undecided_history, &path).map_err(RunError::write(&path))?;
    }

    let crashes = shared.plan.describe(spec);
    let run = RunSummary {
        name: dir.name().to_owned(),
        seed: Some(spec.seed),
        workload: spec.clients.workload.name().to_owned(),
        system: spec.system.title.clone(),
        nodes: spec.cluster.nodes.into(),
        clients: spec.clients.count as usize,
        defect: spec.record.flags.get("defect").cloned(),
        started: Some(spec.record.started.clone()),
        duration_ns: nanos(shared.began.elapsed()),
        disk: Some(format!("simulated crash states {crashes}")),
    };
    let mut draft = TestResults::new(run, events, events.last().map_or(0, Event::time_ns));
    draft.properties = properties(&results, spec, shared.harness.errors());
    draft.properties.sort_by_key(|property| severity(property.verdict()));
    draft.findings = results.findings.iter().map(|one| one.finding.clone()).collect();
    draft.faults = results
        .findings
        .first()
        .map(|finding| finding.crashes.clone())
        .unwrap_or_default();
    draft.operations = tribunal_reports::function_counts(&pair(events).unwrap_or_default());
    draft.commands = vec![spec.record.command()];
    draft.interrupted = is_interrupted;
    draft.headline = match results
        .findings
        .first()
        .filter(|_| draft.outcome() == RunOutcome::Violation)
    {
        Some(finding) => finding.headline.clone(),
        None if spec.config.crash_state.is_some() => draft.usual_headline(|| {
            format!(
                "recovered from the saved crash state {}; no other state was tried",
                plural(results.witnesses, "time")
            )
        }),
        None => draft.usual_headline(|| {
            let all = sum_coverage(results.coverage.values());
            format!(
                "recovered from {} {crashes} · tried {} of {} crash points · {}{}",
                plural(results.tried.values().sum::<u64>(), "crash state"),
                grouped(all.points_tried),
                grouped(all.points),
                describe_limits(&results, spec),
                describe_untested(&draft.properties, ""),
            )
        }),
    };
    let sources = Sources {
        file: shared.test.backend.system_file(),
        ..Sources::default()
    };
    let mut rendered = draft.render(policy, sources);
    rendered.failures.retain(|failure| failure.finding.is_none());
    rendered.failures.splice(..0, failures(&results.findings));
    system_copy::keep_for_run(spec, dir.path(), rendered.report.verdict.outcome)?;
    rendered.write(dir, events, &[])?;
    Ok(rendered.report)
}

/// Returns the distinct failures among the findings. The report lists all of them under one property, which says too little.
fn failures(findings: &[CrashFinding]) -> Vec<TestFailure> {
    let failures = findings.iter().enumerate().map(|(index, finding)| TestFailure {
        id: finding.id(),
        class: PropertyClass::Safety,
        after: (index > 0).then(|| findings[0].id()),
        finding: Some(index),
        output: finding.symptom.cause.as_ref().and_then(|cause| cause.output().cloned()),
    });
    failures.unique_by(|failure| failure.id.to_string()).collect()
}

fn save_finding(finding: &CrashFinding, directory: &Path) -> io::Result<()> {
    for (node, log) in &finding.logs {
        let directory = node_directory(directory, *node, finding.logs.len());
        std::fs::create_dir_all(&directory)?;
        replace(&directory.join("log"), log.as_bytes())?;
    }
    if let Some((_, stacks)) = finding.symptom.inspection.as_deref() {
        replace(&directory.join("stacks.txt"), stacks.as_bytes())?;
    }
    if let Some(saved) = &finding.saved {
        saved.save(directory)?;
    }
    if !finding.rows.is_empty() {
        replace(
            &directory.join(FILE_OPERATIONS_FILE),
            &serde_json::to_vec_pretty(&finding.rows)?,
        )?;
    }
    save_history(&finding.history, &directory.join("history.jsonl"))
}

fn save_history(events: &[Event], path: &Path) -> io::Result<()> {
    let mut writer = jsonl::Writer::new(Vec::new())?;
    events.iter().try_for_each(|event| writer.write(event))?;
    replace(path, &writer.into_inner()?)
}
