//! Shrinks the faults of a failing run on real processes.
//!
//! Such a run cannot be replayed: when it is repeated, it may fail or not. So a smaller schedule counts as failing if
//! one of a few runs fails in the same way, and the result consists of counts: how often the smaller schedule failed,
//! and how often each run without one of its faults did not.
//!
//! Triggers are shrunk like faults. A search for crash points is first replaced by the triggers of its last scenario
//! before the finding, and if those do not fail, by a trigger for each point that it tried. A walk has a
//! search of its own, in `walk`.
#![expect(clippy::disallowed_methods, reason = "the budget is real time")]

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::bail;
use itertools::Itertools as _;
use tribunal_checker::minimise::smallest;
use tribunal_history::{Manifest, Record as _, Report, Schedule, Step};
use tribunal_nemesis::walk::is_walk;

use super::tries::{AFTERMATH, FaultSource, Reproduction, Tries, failure_time, split_steps_and_triggers};
use super::walk::FailedWalk;
pub(crate) use super::walk::WalkSummary;
use crate::batch::recurrence::load_main_failure;
use tribunal_harness::backend::Test;
use tribunal_harness::backend::simulation::record;
use tribunal_harness::config::nemesis::trigger::Trigger;
use tribunal_harness::config::resolve::CallerOptions;
use tribunal_harness::config::spec::NemesisSpec;
use tribunal_harness::config::{Registry, RunConfig};
use tribunal_harness::execution::triggers::record as trigger_record;
use tribunal_harness::execution::triggers::record::TriggerRecord;
use tribunal_harness::support::counted;
use tribunal_nemesis::walk::plan::Move;
use tribunal_runner::run::TestRunner;

/// Number of runs without a failure after which a schedule counts as passing.
pub const TRIES: u32 = 3;

/// Number of runs of the smaller schedule at the end.
const CONFIRMATIONS: u32 = 5;

/// The result of [`shrink`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ShrinkResult {
    /// Number of faults in the original run.
    pub faults_before: usize,
    /// The faults that are left.
    pub steps: Vec<Step>,
    /// Number of triggers in the original run. Each crash point that was tried counts as one.
    pub triggers_before: usize,
    /// The triggers that are left, as values of `--trigger`.
    pub triggers: Vec<String>,
    /// Number of runs in all.
    pub runs: u32,
    /// Number of final runs with the faults that are left.
    pub confirmations: u32,
    /// Number of those runs that failed in the same way.
    pub confirmed: u32,
    /// The headline and the directory of a failing run with the faults that are left. `None` if the original faults
    /// did not cause the failure again.
    pub failure: Option<(String, PathBuf)>,
    command: String,
    ran_out_of_time: bool,
    walk: Option<WalkSummary>,
}

impl ShrinkResult {
    /// Returns true if the budget ended the attempts to remove faults.
    #[doc(hidden)]
    pub fn ran_out_of_time(&self) -> bool {
        self.ran_out_of_time
    }

    /// Returns how the walk has shrunk, if the smaller test is one.
    #[doc(hidden)]
    pub fn walk(&self) -> Option<WalkSummary> {
        self.walk
    }

    /// Returns the command that runs the smaller test. Its faults are in a sequence file in the directory of `failure`.
    pub fn command(&self) -> &str {
        &self.command
    }
}

/// Like [`shrink_with`], but returns the best result so far, and whether it was interrupted.
#[doc(hidden)]
pub fn shrink(
    dir: &Path,
    settings: &RunConfig,
    budget: Duration,
    runner: &mut dyn TestRunner,
) -> anyhow::Result<(ShrinkResult, bool)> {
    let report = Report::load_within(dir, "report.json")?;
    let steps = Schedule::load_within(dir, "schedule.json")?.steps;
    let Some(failure) = load_main_failure(&report, dir) else {
        bail!(
            "the run does not fail, so there is nothing to shrink: {}",
            report.verdict.headline
        );
    };
    let selection = CallerOptions {
        outlasts_crashes: true,
        ..CallerOptions::default()
    };
    let test = Test::new(
        &settings_of_tries(settings, &report, &steps),
        &Registry::default(),
        &selection,
    )?;
    runner.status(&format!("it failed: {}", report.verdict.headline));

    let began = Instant::now();
    let nemesis = test.spec.nemesis.clone();
    let mut tries = Tries::new(test, runner, failure, budget);
    tries.length_max = tries
        .length_max
        .min(failure_time(&report, &steps) * 3 / 2 + AFTERMATH * 2);

    let candidates = candidate_fault_sets(dir, &report, &steps, &nemesis, tries.length_max);
    let trigger_counts = candidates.iter().map(|causes| split_steps_and_triggers(causes).1.len());
    let mut result = ShrinkResult {
        faults_before: steps.len(),
        steps: Vec::new(),
        triggers_before: trigger_counts.max().unwrap_or(0),
        triggers: Vec::new(),
        runs: 0,
        confirmations: 0,
        confirmed: 0,
        failure: None,
        command: tries.test.command(),
        ran_out_of_time: false,
        walk: None,
    };

    // A walk rarely needs the faults before it, and is much shorter without their time.
    let mut smallest = None;
    if let Some(walk) = FailedWalk::new(dir, &report, &steps, &nemesis.walk_moves) {
        let has_alternative = !is_walk(&steps[0].fault) || !nemesis.triggers.is_empty();
        tries.stage_end = began + if has_alternative { budget / 2 } else { budget };
        smallest = shrink_walk(walk, &mut tries, &mut result)?;
    }
    if smallest.is_none() {
        tries.stage_end = Instant::now() + tries.time_left() * 2 / 3;
        smallest = shrink_faults(candidates, &mut tries, &mut result)?;
    }

    if let Some(SmallestTest { causes, moves, failure }) = smallest {
        let (steps, triggers) = split_steps_and_triggers(&causes);
        // The next command must take this run, and not a later try.
        tribunal_harness::output::run_dir::mark_as_newest(&failure.dir)?;
        let spec = tries.test.spec.with_walk_moves(moves);
        result.command = super::sequence::save(&spec, &steps, &triggers, &failure.dir)?;
        result.command.extend(result.walk.map(|_| " --fail-fast"));
        result.steps = steps;
        result.triggers = triggers.iter().map(ToString::to_string).collect();
        result.failure = Some((failure.report.verdict.headline, failure.dir));
    }
    result.runs = tries.runs;
    Ok((result, tries.is_interrupted))
}

/// The smallest test that has failed.
struct SmallestTest {
    causes: Vec<FaultSource>,
    moves: Vec<Move>,
    failure: Reproduction,
}

/// Leaves out the later phases of the run, if it had failed before them.
fn settings_of_tries(settings: &RunConfig, report: &Report, steps: &[Step]) -> RunConfig {
    let mut config = RunConfig {
        name: "shrink".to_owned(),
        fail_fast: true,
        no_sensitivity: true,
        ..settings.clone()
    };

    let found_ns = report.findings.first().map_or(u64::MAX, |finding| finding.time_ns);
    let scheduled = report.faults.iter().filter(|fault| (fault.step as usize) < steps.len());
    if scheduled
        .filter_map(|fault| fault.stop_ns)
        .any(|stop_ns| found_ns <= stop_ns)
    {
        config.final_restart = false;
        config.quorum = None;
    }
    config
}

fn shrink_walk(
    walk: FailedWalk,
    tries: &mut Tries<'_>,
    result: &mut ShrinkResult,
) -> anyhow::Result<Option<SmallestTest>> {
    let Some(shrunk) = walk.shrink(tries)? else {
        return Ok(None);
    };

    // Every walk fails on a store that fails by itself.
    tries.length_max = tries
        .length_max
        .min(shrunk.summary.walked / shrunk.summary.failures + AFTERMATH);
    if tries.admits(&[])
        && let Some(failure) = tries.run(&[], &[])?
    {
        return Ok(Some(SmallestTest {
            causes: Vec::new(),
            moves: Vec::new(),
            failure,
        }));
    }

    result.walk = Some(shrunk.summary);
    Ok(Some(SmallestTest {
        causes: shrunk.causes,
        moves: shrunk.moves,
        failure: shrunk.failure,
    }))
}

/// Finds the first candidate that fails, leaves out faults as long as it still does, and measures how reliably.
fn shrink_faults(
    candidates: Vec<Vec<FaultSource>>,
    tries: &mut Tries<'_>,
    result: &mut ShrinkResult,
) -> anyhow::Result<Option<SmallestTest>> {
    let moves = tries.test.spec.nemesis.walk_moves.clone();
    tries
        .runner
        .status(&format!("each try is a run of up to {} s", tries.length_max.as_secs()));

    let mut reproduced = None;
    for causes in candidates {
        if let Some(failure) = reproduce(tries, &causes, &moves)? {
            reproduced = Some((causes, failure));
            break;
        }
    }
    let Some((causes, mut failure)) = reproduced else {
        return Ok(None);
    };

    let mut broken = Ok(());
    tries.has_skipped = false;
    let causes = smallest(causes, |fewer| {
        if tries.is_stage_over() {
            return None;
        }
        let again = reproduce(tries, fewer, &moves)
            .map_err(|error| broken = Err(error))
            .ok()?;
        Some(again.is_some_and(|again| {
            failure = again;
            tries.runner.status(&format!("{} left", counted(fewer.len(), "fault")));
            true
        }))
    });
    broken?;
    result.ran_out_of_time = tries.is_stage_over() || tries.has_skipped;

    while result.confirmations < CONFIRMATIONS && tries.admits(&causes) {
        let has_failed = tries.run(&causes, &moves)?.is_some();
        result.confirmed += u32::from(has_failed);
        result.confirmations += u32::from(has_failed || !tries.is_interrupted);
    }
    Ok(Some(SmallestTest { causes, moves, failure }))
}

/// Repeats a run with these faults until it fails in the same way, a few times at most.
fn reproduce(tries: &mut Tries<'_>, causes: &[FaultSource], moves: &[Move]) -> anyhow::Result<Option<Reproduction>> {
    for _ in 0..TRIES {
        if tries.is_stage_over() || !tries.admits(causes) {
            break;
        }
        if let Some(failure) = tries.run(causes, moves)? {
            return Ok(Some(failure));
        }
    }
    Ok(None)
}

/// Returns the sets of causes to start from, the most promising first. None of them lasts beyond `length_max`.
fn candidate_fault_sets(
    dir: &Path,
    report: &Report,
    steps: &[Step],
    nemesis: &NemesisSpec,
    length_max: Duration,
) -> Vec<Vec<FaultSource>> {
    let triggers = &nemesis.triggers.triggers;
    let custom = nemesis.custom_names();
    let with = |steps: &[Step], triggers: Vec<Trigger>| {
        let end_ms = length_max.as_millis() as u64;
        let steps = steps.iter().filter(|step| step.at_ms < end_ms).map(|step| {
            FaultSource::Step(Step {
                duration_ms: step.duration_ms.min(end_ms - step.at_ms),
                ..step.clone()
            })
        });
        steps
            .chain(triggers.into_iter().map(FaultSource::Trigger))
            .collect_vec()
    };

    // A fault that started after the violation cannot have caused it.
    let found_ns = report.findings.first().map_or(u64::MAX, |finding| finding.time_ns);
    let started = report.faults.iter().filter(|fault| fault.start_ns <= found_ns);
    let last = started
        .map(|fault| fault.step as usize)
        .filter(|step| *step < steps.len())
        .max();
    let earlier = &steps[..last.map_or(0, |last| last + 1)];

    let mut candidates = Vec::new();
    if triggers.iter().any(Trigger::is_crash_point_search)
        && let Ok(record) = TriggerRecord::load_within(dir, trigger_record::FILE)
    {
        for texts in record.reproducing_triggers(report).into_iter().dedup() {
            let tried: Vec<Trigger> = texts
                .into_iter()
                .filter_map(|text| Trigger::parse(text, &custom).ok())
                .collect();
            candidates.extend((!tried.is_empty()).then(|| with(earlier, tried)));
        }
    }
    candidates.extend((earlier.len() < steps.len()).then(|| with(earlier, triggers.clone())));
    candidates.push(with(steps, triggers.clone()));
    candidates
}

/// Returns true if the run directory belongs to a run on processes.
pub fn is_process_run(dir: &Path) -> bool {
    let manifest = Manifest::load_within(dir, "run.json");
    manifest.is_ok_and(|manifest| manifest.config.get("world").is_none_or(|world| world != "simulation"))
        && !dir.join(record::PLAN_FILE).exists()
}
