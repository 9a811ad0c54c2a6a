//! Reports on histories that exist already.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use tribunal_checker::{HistoryVerdict, durability, locks, watches};
use tribunal_history::report::{RunOutcome, RunSummary};
use tribunal_history::time::is_time;
use tribunal_history::{Event, Manifest, Record as _, Report, Value};
use tribunal_reports::{FaultSuccesses, plural, shell_word};

use crate::checks::evaluate::{Evaluation, ObservedTest, StoredHistory};
use crate::checks::status::StatusLog;
use crate::checks::streamed::HistoryCounts;
use crate::config::CheckResult;
use crate::config::model::ModelResult;
use crate::config::settings::CoverageFlags;
use crate::output::ClusterTraces;
use crate::output::run_dir::RunDir;
use crate::output::{Sources, TestResults};
use crate::support::program::program;
use crate::support::{counted, grouped};
use crate::verdict::Assessed;
use crate::verdict::outcome::{ExitPolicy, decide};
use crate::verdict::untested::CoverageGap;
use crate::verdict::{caveat_property, no_operations_property, sensitivity, unseen};
use tribunal_world_process::system::file::StatusChecks;

/// Number of operations below which a history is taken for an example, which may pass with few successful operations.
const SHORT_HISTORY: u64 = 20;

/// The source of a history.
#[derive(Clone, Copy, Debug)]
pub struct Source<'a> {
    /// The file with the history.
    pub history: &'a Path,
    /// The specification that it is checked by.
    pub specification: &'a str,
    /// The state of its objects before it began, if given.
    pub initial: Option<&'a Value>,
    /// The manifest of the run that recorded it, if Tribunal did.
    pub manifest: Option<&'a Manifest>,
    /// The time for injecting errors; none to inject no errors.
    pub sensitivity: Option<Duration>,
    /// The current time, for the name of the report's directory.
    pub stamp: &'a str,
}

/// The optional inputs of [`write`].
#[derive(Clone, Debug, Default)]
pub struct ReportExtras<'a> {
    /// The events that errors are injected into, if they are not those of the report.
    pub sample: Option<&'a [Event]>,
    /// The result of the user's model, if the history was checked against one.
    pub model: Option<ModelResult>,
    /// The argument of `--mapping`, for the command that repeats the check.
    pub mapping: Option<&'a str>,
    /// The other files of `--merge`, for the same command.
    pub merged_files: &'a [PathBuf],
    /// True if that command has `--initial unknown`.
    pub is_stated_excerpt: bool,
    /// True if a property that was not exercised counts as insufficient coverage, whatever the specification.
    pub must_be_exercised: bool,
    /// The gaps that a pass may have.
    pub coverage: Option<&'a CoverageFlags>,
    /// Empty unless the events of the report lack operations.
    pub fault_successes: FaultSuccesses,
    /// The events on the page, if they are not those of the report.
    pub timeline: Option<&'a TimelinePart>,
}

/// The part of a long history that its page shows.
#[derive(Clone, Debug)]
pub struct TimelinePart {
    pub events: Vec<Event>,
    /// True if no earlier operation is missing, so that the states of the objects are known.
    pub is_beginning: bool,
}

/// Writes the report of `judged` into a new directory `check/<UTC>-<file>`, and returns both. The first verdict is that
/// of the specification; the others are about other properties of the same history. `events` is the whole history, or,
/// if that is too long to hold, the events that are not part of operations.
pub fn write(
    runs_dir: &Path,
    source: &Source<'_>,
    (events, counts): (&[Event], HistoryCounts),
    judged: Vec<HistoryVerdict>,
    extras: ReportExtras<'_>,
    policy: &ExitPolicy,
) -> anyhow::Result<(Report, PathBuf)> {
    let mut judged = judged.into_iter();
    let judgement = judged.next().context("nothing was checked")?;
    let seed = source.manifest.map(|manifest| manifest.seed);
    let dir = RunDir::create(runs_dir, "check", source.stamp, seed.unwrap_or(0))?;
    let partitions = judgement.partitions;
    let model = judgement.consistency;
    let is_requested = !tribunal_checker::specifications()
        .iter()
        .any(|known| known.name == source.specification && known.consistency == model);
    let unseen = unseen(Some(&judgement));
    let gap = judgement
        .gap()
        .map(|gap| format!("; not checked: {gap}"))
        .unwrap_or_default();
    let (
        Evaluation {
            mut properties,
            findings,
            ..
        },
        original,
    ) = evaluate(source, (events, &counts), (judgement, judged.collect()), &extras);
    let failed_otherwise = original.as_ref().and_then(original_run_failure_note);
    let failed_otherwise = failed_otherwise.filter(|_| decide(&properties, false) == RunOutcome::Pass);
    let caveat = match failed_otherwise {
        Some(_) => "; the run itself failed, but not in a way that this check covers",
        None => "",
    };
    properties.extend(failed_otherwise);
    let operations = counts.operations();
    let config = |name: &str| source.manifest.and_then(|manifest| manifest.config.get(name).cloned());
    let mut command = format!("{} check --spec {}", program(), source.specification);
    if is_requested {
        command += &format!(" --consistency {model}");
    }
    if let Some(result) = extras.model {
        command = format!("{} check --model {}", program(), shell_word(source.specification));
        properties.extend(result.sensitivity.map(Assessed::from));
    }
    if extras.is_stated_excerpt {
        command += " --initial unknown";
    } else if let Some(value) = source.initial {
        command += &format!(" --initial {}", shell_word(&value.to_string()));
    }
    if let Some(mapping) = extras.mapping {
        command += &format!(" --mapping {}", shell_word(mapping));
    }
    let run = RunSummary {
        name: source.history.display().to_string(),
        seed,
        workload: source.specification.to_owned(),
        system: source.manifest.map_or_else(
            || "a recorded history".to_owned(),
            |manifest| manifest.system_version.clone(),
        ),
        nodes: counts.nodes,
        clients: counts.clients,
        // The run did catch its planted bug, so this pass must not be shown as "not caught".
        defect: config("defect").filter(|_| caveat.is_empty()),
        started: source.manifest.map(|manifest| manifest.started.clone()),
        duration_ns: Some(counts.end_ns).filter(|end_ns| is_time(*end_ns)).unwrap_or(0),
        disk: None,
    };
    let mut draft = TestResults::new(run, events, counts.end_ns);
    extras.fault_successes.apply_to(&mut draft.faults);
    draft.properties = properties;
    draft.findings = findings;
    draft.operations = counts.functions;
    draft.commands = vec![format!(
        "{command} {}",
        shell_word(&source.history.display().to_string())
    )];
    if !extras.merged_files.is_empty() {
        let files = extras
            .merged_files
            .iter()
            .map(|file| shell_word(&file.display().to_string()));
        draft.commands[0] += &format!(" {} --merge", files.collect::<Vec<_>>().join(" "));
    }
    draft.headline = draft.usual_headline(|| {
        let operations = plural(operations, "operation");
        let keys = counted(partitions, "key");
        format!("{operations} {} on {keys}{unseen}{gap}{caveat}", model.adjective())
    });
    let annotate = match extras.timeline {
        Some(part) if !part.is_beginning => super::report::annotate_without_states,
        _ => super::report::annotate,
    };
    let shown = extras.timeline.map_or(events, |part| &part.events);
    let statuses = StatusLog::default();
    let sources = Sources {
        // Only a run of Tribunal has recorded what its faults did to the nodes.
        cluster: source.manifest.map(|_| ClusterTraces {
            events: shown,
            statuses: &statuses,
            checks: StatusChecks::NONE,
        }),
        is_live: source.manifest.is_some() && config("world").is_none_or(|world| world != "simulation"),
        ..Sources::default()
    };
    let mut rendered = draft.render(policy, sources);
    rendered
        .write_annotated(&dir, (shown, annotate), &[])
        .with_context(|| format!("cannot write the report of {} operations", grouped(operations)))?;
    Ok((rendered.report, dir.path().to_owned()))
}

/// Decides the properties of a stored history, given its main verdict and further ones. Also returns the report of the run
/// that recorded it.
pub fn evaluate(
    source: &Source<'_>,
    (events, counts): (&[Event], &HistoryCounts),
    (judgement, others): (HistoryVerdict, Vec<HistoryVerdict>),
    extras: &ReportExtras<'_>,
) -> (Evaluation, Option<Report>) {
    let sample = extras.sample.unwrap_or(events);
    let model = judgement.consistency;
    let seen = source
        .sensitivity
        .and_then(|time| sensitivity::assess(&judgement, sample, time));
    let ok: u64 = counts.functions.iter().map(|count| count.ok).sum();
    let result = CheckResult {
        sensitivity: seen,
        ..CheckResult::from_checker_result(model, Ok(judgement))
    };

    // A run must exercise its property. Any other history may just be short, unless it leaves lost writes open or
    // has no watch or lock that worked.
    let is_service = [watches::SPECIFICATION, locks::SPECIFICATION].contains(&source.specification);
    let is_eventual = ["broadcast", "g-set", "g-counter", "pn-counter", "kafka", "log"].contains(&source.specification);
    let is_required =
        source.manifest.is_some() || is_service || is_eventual || durability::is_part_of(source.specification);
    let is_required = is_required || extras.must_be_exercised || counts.operations() >= SHORT_HISTORY;
    let allowed = match is_required {
        true => extras.coverage.map_or(&[][..], |flags| &flags.allow_untested),
        false => &[CoverageGap::Exercised],
    };

    let mut other_results = Vec::from_iter(others.into_iter().map(CheckResult::from));
    // Warn about few successful operations only if there were none.
    other_results.extend((ok == 0).then(|| no_operations_property().into()));

    // A run that was killed has no report, and its history can still be checked.
    let directory = source.manifest.and(source.history.parent());
    let original = directory.and_then(|directory| Report::load_within(directory, "report.json").ok());
    let stored = StoredHistory {
        // With an initial value, the sample is the whole history after writes of that value.
        events: if source.initial.is_some_and(|value| !value.is_null()) {
            sample
        } else {
            events
        },
        specification: source.specification,
        result: &result,
        other_results: &other_results,
        original: original.as_ref(),
    };
    (ObservedTest::of_stored_history(stored, allowed).evaluate(), original)
}

/// Returns a note if a run has failed. Its history may pass another model, which must not suggest that the run was fine.
fn original_run_failure_note(Report { verdict, .. }: &Report) -> Option<Assessed> {
    let detail = format!(
        "the run failed with \"{}\"; use `{} rerun` to repeat all of its checks",
        verdict.headline,
        program()
    );
    let property = caveat_property("checks-of-the-run", "Other checks of the run", detail);
    (verdict.outcome == RunOutcome::Violation).then_some(property)
}
