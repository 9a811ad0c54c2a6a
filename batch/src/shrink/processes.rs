//! Shrinks the faults of a failing run on real processes.
//!
//! Such a run cannot be replayed: when it is repeated, it may fail or not. So a smaller schedule counts as failing if
//! one of a few runs fails in the same way, and the result consists of counts: how often the smaller schedule failed,
//! and how often each run without one of its faults did not.
//!
//! Two short tries come first, since they settle most cases: one without faults, and one with only the last fault before
//! the failure. Whatever else fails without faults is another bug, and is never taken for this one.
//!
//! Triggers are shrunk like faults. A search for crash points is first replaced by the triggers of its last scenario
//! before the finding, and if those do not fail, by a trigger for each point that it tried. A walk has a
//! search of its own, in `walk`.
#![expect(clippy::disallowed_methods, reason = "the budget is real time")]

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use itertools::Itertools as _;
use tribunal_checker::minimise::smallest;
use tribunal_history::{Finding, Manifest, Record as _, Report, Schedule, Step};
use tribunal_nemesis::walk::is_walk;

use super::sequence::SmallerTests;
use super::tries::{AFTERMATH, FaultSource, Reproduction, Tries, TryResult, split_steps_and_triggers};
pub(crate) use super::walk::WalkSummary;
use super::walk::{self, FailedWalk};
use crate::batch::choice::ChosenFailure;
use crate::batch::recurrence::Recurrence;
use tribunal_harness::backend::simulation::record;
use tribunal_harness::config::RunConfig;
use tribunal_harness::config::nemesis::trigger::Trigger;
use tribunal_harness::config::spec::NemesisSpec;
use tribunal_harness::execution::triggers::record as trigger_record;
use tribunal_harness::execution::triggers::record::TriggerRecord;
use tribunal_harness::output::{RenderedTest, run_dir};
use tribunal_harness::support::counted;
use tribunal_harness::verdict::BuiltInProperty;
use tribunal_nemesis::walk::plan::Move;
use tribunal_runner::run::TestRunner;

/// The time at which the first fault of a test starts, unless the failure needs more operations before it.
const EARLY_START_MS: u64 = 2_000;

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
    /// The report and the directory of a failing run with the faults that are left, which `rerun` repeats. `None` if the
    /// original faults did not cause the failure again.
    pub failure: Option<(Report, PathBuf)>,
    /// The failure, and whatever else the tries have met.
    pub recurrence: Recurrence,
    /// True if the budget ended the attempts to remove faults.
    pub ran_out_of_time: bool,
    /// True if a fault was kept only because the tries without it had no chance to show the failure.
    pub has_undecided_tries: bool,
    /// True if the smaller test has a fault before its failure that is no step or trigger, such as the final restart.
    pub needs_late_faults: bool,
    /// How the walk has shrunk, if the smaller test is one.
    pub walk: Option<WalkSummary>,
    pub is_interrupted: bool,
}

/// Shrinks the `wanted` or the main failure of the run in `dir`, which `settings` repeat. Returns the best result so far if
/// it is interrupted.
#[doc(hidden)]
pub fn shrink(
    dir: &Path,
    wanted: Option<&str>,
    settings: &RunConfig,
    budget: Duration,
    runner: &mut dyn TestRunner,
) -> anyhow::Result<ShrinkResult> {
    let report = Report::load_within(dir, "report.json")?;
    let steps = Schedule::load_within(dir, "schedule.json")?.steps;
    let (failure, violation) = ChosenFailure::of_run(&report, dir, wanted)?;
    let original = Reproduction {
        report,
        dir: dir.to_owned(),
        violation,
    };
    let recurrence = Recurrence::new(failure);
    let settings = settings_of_tries(settings, &original, &steps);
    let test = recurrence.test(&settings)?;
    runner.status(&format!("shrinking {}", recurrence.failure.id));

    let began = Instant::now();
    let nemesis = test.spec.nemesis.clone();
    let length_max = test
        .time_limit()
        .min(original.time_in_schedule(&steps) * 3 / 2 + AFTERMATH * 2);
    let mut tries = Tries::new(
        SmallerTests::new(settings, test)?,
        runner,
        recurrence,
        length_max,
        budget,
    );
    tries.needs_faults = original.faults_before().next().is_some();

    let candidates = candidate_fault_sets(&original, &steps, &nemesis, length_max);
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
        recurrence: tries.recurrence.clone(),
        ran_out_of_time: false,
        has_undecided_tries: false,
        needs_late_faults: false,
        walk: None,
        is_interrupted: false,
    };

    let walk = FailedWalk::new(&original, &steps, &nemesis.walk_moves);
    let next_length = match walk {
        Some(_) => walk::LENGTH_MIN + AFTERMATH,
        None => tries.length(&candidates[0]),
    };
    let guessed = try_likely_causes(&original, &steps, next_length, &mut tries)?;

    // A walk rarely needs the faults before it, and is much shorter without their time.
    let mut smallest = None;
    if let Some(walk) = walk.filter(|_| guessed.is_none()) {
        let has_alternative = !is_walk(&steps[0].fault) || !nemesis.triggers.is_empty();
        tries.stage_end = began + if has_alternative { budget / 2 } else { budget };
        smallest = shrink_walk(walk, &mut tries, &mut result)?;
    }
    if smallest.is_none() {
        tries.stage_end = Instant::now() + tries.time_left() * 2 / 3;
        let start = match guessed {
            Some(guessed) => Some(guessed),
            None => first_failing(candidates, &nemesis.walk_moves, &mut tries)?,
        };
        result.ran_out_of_time = tries.is_stage_over() || tries.has_skipped;
        smallest = start
            .map(|start| shrink_faults(start, &mut tries, &mut result))
            .transpose()?;
    }

    if let Some(SmallestTest { causes, moves, failure }) = smallest {
        if result.walk.is_some() {
            tries.tests.replace_sequence(&failure.dir, &causes, &moves)?;
        }

        result.needs_late_faults = causes.is_empty() && failure.faults_before().next().is_some();

        // The next command must take this run and this failure, and not a later try or another bug.
        let chosen = tries.recurrence.failure.shown_as(failure.violation.id);
        chosen.save(&failure.dir.join(ChosenFailure::FILE))?;
        run_dir::mark_as_newest(&failure.dir)?;

        let (steps, triggers) = split_steps_and_triggers(&causes);
        result.steps = steps;
        result.triggers = triggers.iter().map(ToString::to_string).collect();
        result.failure = Some((failure.report, failure.dir));
    } else if tries.runs > 0 {
        // The next command must not take a try that has passed. A directory that is not ours to change stays as it is.
        let _ = run_dir::touch(dir);
    }
    Ok(ShrinkResult {
        runs: tries.runs,
        is_interrupted: tries.is_interrupted,
        recurrence: tries.recurrence,
        ..result
    })
}

/// The smallest test that has failed.
struct SmallestTest {
    causes: Vec<FaultSource>,
    moves: Vec<Move>,
    failure: Reproduction,
}

/// Leaves out the later phases of the run, if it had failed before them.
fn settings_of_tries(settings: &RunConfig, original: &Reproduction, steps: &[Step]) -> RunConfig {
    let mut config = RunConfig {
        name: "shrink".to_owned(),
        ..settings.clone()
    };

    let found_ns = original.violation.time_ns(&original.report);
    let scheduled = original
        .report
        .faults
        .iter()
        .filter(|fault| (fault.step as usize) < steps.len());
    let is_during_faults = scheduled
        .filter_map(|fault| fault.stop_ns)
        .any(|stop_ns| found_ns <= stop_ns);

    let results = RenderedTest::load(original.report.clone(), &original.dir);
    config.final_restart &= !is_during_faults && results.ok().is_none_or(|test| test.course.has_final_restart);

    let is_about_quorum = original.violation.id.property() == BuiltInProperty::Quorum.id();
    if is_during_faults || !is_about_quorum && !original.faults_before().any(|fault| fault.is_quorum_probe()) {
        config.quorum = None;
    }
    config
}

/// Tries no fault, and then the last fault alone, once each. The first leaves the time for another try.
fn try_likely_causes(
    original: &Reproduction,
    steps: &[Step],
    next_length: Duration,
    tries: &mut Tries<'_>,
) -> anyhow::Result<Option<SmallestTest>> {
    if !tries.needs_faults {
        return Ok(None);
    }
    let last = original
        .effective_steps(steps)
        .last()
        .filter(|step| !is_walk(&step.fault));
    let alone = last.map(|step| started_early(&[FaultSource::of_step(step.clone())]));

    // A failure without faults that takes longer than this shows when the last fault is removed.
    let usual_length = tries.idle_length;
    tries.idle_length = usual_length.min(walk::LENGTH_MIN);
    let next_length = alone.as_ref().map_or(next_length, |alone| tries.length(alone));
    let without_faults = tries.has_time_before(&[], next_length).then(Vec::new);
    for causes in without_faults.into_iter().chain(alone) {
        if tries.admits(&causes)
            && let TryResult::Failed(failure) = tries.run(&causes, &[])?
        {
            return Ok(Some(SmallestTest {
                causes,
                moves: Vec::new(),
                failure: *failure,
            }));
        }
    }
    tries.idle_length = usual_length;
    Ok(None)
}

/// Returns the same faults, with less time before the first.
fn started_early(causes: &[FaultSource]) -> Vec<FaultSource> {
    let first_ms = split_steps_and_triggers(causes).0.iter().map(|step| step.at_ms).min();
    let saved_ms = first_ms.unwrap_or(0).saturating_sub(EARLY_START_MS);
    let mut causes = causes.to_vec();
    for cause in &mut causes {
        if let FaultSource::Step { step, .. } = cause {
            step.at_ms -= saved_ms;
        }
    }
    causes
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
    tries.idle_length = tries
        .idle_length
        .min(shrunk.summary.walked / shrunk.summary.failures + AFTERMATH);
    if tries.admits(&[])
        && let TryResult::Failed(failure) = tries.run(&[], &[])?
    {
        return Ok(Some(SmallestTest {
            causes: Vec::new(),
            moves: Vec::new(),
            failure: *failure,
        }));
    }

    result.walk = Some(shrunk.summary);
    Ok(Some(SmallestTest {
        causes: shrunk.causes,
        moves: shrunk.moves,
        failure: shrunk.failure,
    }))
}

/// Returns the first candidate that fails.
fn first_failing(
    candidates: Vec<Vec<FaultSource>>,
    moves: &[Move],
    tries: &mut Tries<'_>,
) -> anyhow::Result<Option<SmallestTest>> {
    for causes in candidates {
        if let TryResult::Failed(failure) = reproduce(tries, &causes, moves)? {
            return Ok(Some(SmallestTest {
                causes,
                moves: moves.to_vec(),
                failure: *failure,
            }));
        }
    }
    Ok(None)
}

/// Leaves out faults as long as the test still fails, starts them earlier, and measures how reliably it fails.
fn shrink_faults(
    start: SmallestTest,
    tries: &mut Tries<'_>,
    result: &mut ShrinkResult,
) -> anyhow::Result<SmallestTest> {
    let SmallestTest {
        causes,
        moves,
        mut failure,
    } = start;
    tries.idle_length = tries.idle_length.min(tries.length(&causes));
    tries.has_skipped = false;

    let mut broken = Ok(());
    let mut causes = smallest(causes, |fewer| {
        if tries.is_stage_over() {
            tries.has_skipped = true;
            return None;
        }
        let tried = reproduce(tries, fewer, &moves).map_err(|error| broken = Err(error));
        let TryResult::Failed(again) = tried.as_ref().ok()? else {
            result.has_undecided_tries |= matches!(tried, Ok(TryResult::Undecided));
            return Some(false);
        };
        failure = (**again).clone();
        tries.idle_length = tries.idle_length.min(tries.length(fewer));
        tries.runner.status(&format!("{} left", counted(fewer.len(), "fault")));
        Some(true)
    });
    broken?;
    result.ran_out_of_time = tries.has_skipped;

    let earlier = started_early(&causes);
    if tries.length(&earlier) + AFTERMATH < tries.length(&causes)
        && tries.admits(&earlier)
        && let TryResult::Failed(again) = tries.run(&earlier, &moves)?
    {
        causes = earlier;
        failure = *again;
    }

    for _ in 0..CONFIRMATIONS {
        if !tries.admits(&causes) {
            break;
        }
        let tried = tries.run(&causes, &moves)?;
        result.confirmed += u32::from(matches!(tried, TryResult::Failed(_)));
        result.confirmations += u32::from(!matches!(tried, TryResult::Undecided));
    }
    Ok(SmallestTest { causes, moves, failure })
}

/// Repeats a run with these faults until it fails in the same way, or has missed a few chances to.
fn reproduce(tries: &mut Tries<'_>, causes: &[FaultSource], moves: &[Move]) -> anyhow::Result<TryResult> {
    let mut passes = 0;
    let mut undecided = 0;
    while passes < TRIES {
        if undecided == TRIES || tries.is_broken() {
            return Ok(TryResult::Undecided);
        }
        if tries.is_stage_over() || !tries.admits(causes) {
            tries.has_skipped = true;
            break;
        }
        match tries.run(causes, moves)? {
            TryResult::Passed => passes += 1,
            TryResult::Undecided => undecided += 1,
            failed @ TryResult::Failed(_) => return Ok(failed),
        }
    }
    Ok(TryResult::Passed)
}

/// Returns the sets of causes to start from, the most promising first. They end at about `length_max`.
fn candidate_fault_sets(
    original: &Reproduction,
    steps: &[Step],
    nemesis: &NemesisSpec,
    length_max: Duration,
) -> Vec<Vec<FaultSource>> {
    let Reproduction { report, dir, .. } = original;
    let triggers = &nemesis.triggers.triggers;
    let custom = nemesis.custom_names();

    // An outage is placed at its start, but is a failure only because it lasts.
    let is_outage = original.finding().is_some_and(Finding::is_outage) && !original.violation.id.is_crash();
    let with = |steps: &[Step], triggers: Vec<Trigger>| {
        let end_ms = length_max.as_millis() as u64;
        let steps = steps
            .iter()
            .filter(|step| step.at_ms < end_ms)
            .map(|step| FaultSource::Step {
                step: Step {
                    duration_ms: match is_outage && !is_walk(&step.fault) {
                        true => step.duration_ms,
                        false => step.duration_ms.min(end_ms - step.at_ms),
                    },
                    ..step.clone()
                },
                original: step.clone(),
            });
        steps
            .chain(triggers.into_iter().map(FaultSource::Trigger))
            .collect_vec()
    };
    let earlier = &original.effective_steps(steps).cloned().collect_vec();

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
