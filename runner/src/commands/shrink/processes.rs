//! Shrinks the faults of a failing run on real processes.
//!
//! Such a run cannot be replayed: when it is repeated, it may fail or not. So a smaller schedule counts as failing if
//! one of a few runs fails in the same way, and the result consists of counts: how often the smaller schedule failed,
//! and how often each run without one of its faults did not.
//!
//! Triggers are shrunk like faults. A search for crash points is first replaced by the triggers of its last scenario
//! before the finding, and if those do not fail, by a trigger for each point that it tried.
#![expect(clippy::disallowed_methods, reason = "the budget is real time")]

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::bail;
use itertools::Itertools as _;
use tribunal_checker::minimise::smallest;
use tribunal_history::report::RunOutcome;
use tribunal_history::{Manifest, Record as _, Report, Schedule, Step};
use tribunal_nemesis::walk;

use crate::backend::Test;
use crate::backend::simulation::record;
use crate::commands::TestRunner;
use crate::config::nemesis::trigger::Trigger;
use crate::config::resolve::CallerOptions;
use crate::config::spec::NemesisSpec;
use crate::config::{Registry, RunConfig};
use crate::execution::triggers::record as trigger_record;
use crate::execution::triggers::record::TriggerRecord;
use crate::support::counted;

/// Number of runs without a failure after which a schedule counts as passing.
pub const TRIES: u32 = 3;

/// Number of runs of the smaller schedule at the end.
const CONFIRMATIONS: u32 = 5;

/// Time between the last fault and the end of a run, in which its effects show.
pub(super) const AFTERMATH: Duration = Duration::from_secs(3);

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
}

impl ShrinkResult {
    /// Returns true if the budget ended the attempts to remove faults.
    #[doc(hidden)]
    pub fn ran_out_of_time(&self) -> bool {
        self.ran_out_of_time
    }

    /// Returns the command that runs the smaller test. Its faults are in a sequence file in the directory of `failure`.
    pub fn command(&self) -> &str {
        &self.command
    }
}

/// Shrinks the faults of the failing run in `dir`. `system` replaces its system, as with `tribunal run --from`.
/// Returns `None` if it was interrupted.
///
/// # Errors
/// Returns an error if the run did not fail or cannot be repeated.
pub fn shrink(
    dir: &Path,
    system: Option<String>,
    runs_dir: &Path,
    budget: Duration,
    runner: &mut dyn TestRunner,
) -> anyhow::Result<Option<ShrinkResult>> {
    shrink_with(
        dir,
        &RunConfig::of_run(dir, system, runs_dir.to_owned())?,
        budget,
        runner,
    )
}

/// Like [`shrink`], with the `settings` that repeat the run.
///
/// # Errors
/// Returns an error if the run did not fail or cannot be repeated.
pub fn shrink_with(
    dir: &Path,
    settings: &RunConfig,
    budget: Duration,
    runner: &mut dyn TestRunner,
) -> anyhow::Result<Option<ShrinkResult>> {
    let (result, is_interrupted) = shrink_until_interrupted(dir, settings, budget, runner)?;
    Ok((!is_interrupted).then_some(result))
}

/// Like [`shrink_with`], but returns the best result so far, and whether it was interrupted.
#[doc(hidden)]
pub fn shrink_until_interrupted(
    dir: &Path,
    settings: &RunConfig,
    budget: Duration,
    runner: &mut dyn TestRunner,
) -> anyhow::Result<(ShrinkResult, bool)> {
    let report = Report::load_within(dir, "report.json")?;
    let steps = Schedule::load_within(dir, "schedule.json")?.steps;
    let Some(property) = report.findings.first().map(|finding| finding.property.clone()) else {
        bail!(
            "the run does not fail, so there is nothing to shrink: {}",
            report.verdict.headline
        );
    };
    let config = RunConfig {
        name: "shrink".to_owned(),
        fail_fast: true,
        no_sensitivity: true,
        ..settings.clone()
    };
    let selection = CallerOptions {
        outlasts_crashes: true,
        ..CallerOptions::default()
    };
    let test = Test::new(&config, &Registry::default(), &selection)?;
    runner.status(&format!("it failed: {}", report.verdict.headline));
    runner.status(&format!("each try is a run of up to {} s", test.time_limit().as_secs()));
    let began = Instant::now();
    let faults_before = steps.len();
    let candidates = candidate_fault_sets(dir, &report, &steps, &test.spec.nemesis);
    let triggers_before = candidates
        .iter()
        .map(|causes| split_steps_and_triggers(causes).1.len())
        .max()
        .unwrap_or(0);
    let mut shrinker = Shrinker {
        test,
        runner,
        property,
        deadline: began + budget * 2 / 3,
        runs: 0,
        is_interrupted: false,
    };
    let mut causes = Vec::new();
    let mut failure = None;
    for candidate in candidates {
        failure = shrinker.try_reproduce(&candidate)?;
        causes = candidate;
        if failure.is_some() {
            break;
        }
    }
    let mut confirmed = 0;
    let mut confirmations = 0;
    let mut ran_out_of_time = false;
    if let Some(failure) = &mut failure {
        causes = shrinker.remove_unneeded_faults(causes, failure)?;
        ran_out_of_time = shrinker.is_over();

        // The remaining time is spent on measuring how reliably it fails.
        shrinker.deadline = began + budget;
        (confirmed, confirmations) = shrinker.measure_failure_rate(&causes)?;
    }
    let (steps, triggers) = split_steps_and_triggers(&causes);
    let command = match &failure {
        Some((_, dir)) => {
            // The next command must take this run, and not a later try.
            crate::output::run_dir::mark_as_newest(dir)?;
            super::sequence::save(&shrinker.test.spec, &steps, &triggers, dir)?
        }
        None => shrinker.test.command(),
    };
    let result = ShrinkResult {
        faults_before,
        steps,
        triggers_before,
        triggers: triggers.iter().map(ToString::to_string).collect(),
        runs: shrinker.runs,
        confirmations,
        confirmed,
        failure,
        command,
        ran_out_of_time,
    };
    Ok((result, shrinker.is_interrupted))
}

/// A part of a run that may be needed for its failure.
#[derive(Clone, Debug)]
enum FaultSource {
    Step(Step),
    Trigger(Trigger),
}

fn split_steps_and_triggers(causes: &[FaultSource]) -> (Vec<Step>, Vec<Trigger>) {
    causes.iter().cloned().partition_map(|cause| match cause {
        FaultSource::Step(step) => itertools::Either::Left(step),
        FaultSource::Trigger(trigger) => itertools::Either::Right(trigger),
    })
}

/// Returns the sets of causes to start from, the most promising first. The last one is the original run.
fn candidate_fault_sets(dir: &Path, report: &Report, steps: &[Step], nemesis: &NemesisSpec) -> Vec<Vec<FaultSource>> {
    let triggers = &nemesis.triggers.triggers;
    let custom = nemesis.custom_names();
    let with = |steps: &[Step], triggers: Vec<Trigger>| {
        let steps = steps.iter().cloned().map(FaultSource::Step);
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

    // A walk rarely needs the faults before it, and is much shorter without their time.
    let mut candidates = Vec::new();
    if let Some(step) = earlier.iter().skip(1).rfind(|step| walk::is_walk(&step.fault)) {
        let mut alone = Schedule::default();
        walk::add_to(&mut alone, Duration::ZERO..Duration::from_millis(step.duration_ms));
        candidates.push(with(&alone.steps, Vec::new()));
    }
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

/// The headline and the directory of a run that failed in the same way.
type ReproducedFailure = (String, PathBuf);

struct Shrinker<'a> {
    test: Test,
    runner: &'a mut dyn TestRunner,
    /// Any violation of this property counts as the same failure. One bug shows as a lost write in one run, and as a
    /// stale read in the next.
    property: String,
    deadline: Instant,
    runs: u32,
    is_interrupted: bool,
}

impl Shrinker<'_> {
    /// Leaves out faults as long as the others still cause the failure, which is replaced by the newest one.
    fn remove_unneeded_faults(
        &mut self,
        causes: Vec<FaultSource>,
        failure: &mut ReproducedFailure,
    ) -> anyhow::Result<Vec<FaultSource>> {
        let mut broken = Ok(());
        let causes = smallest(causes, |fewer| {
            if self.is_over() {
                return None;
            }
            let again = self.try_reproduce(fewer).map_err(|error| broken = Err(error)).ok()?;
            Some(again.is_some_and(|again| {
                *failure = again;
                self.runner.status(&format!("{} left", counted(fewer.len(), "fault")));
                true
            }))
        });
        broken.map(|()| causes)
    }

    /// Repeats a run with these faults until it fails in the same way, a few times at most.
    fn try_reproduce(&mut self, causes: &[FaultSource]) -> anyhow::Result<Option<ReproducedFailure>> {
        for _ in 0..TRIES {
            if self.is_over() {
                return Ok(None);
            }
            if let Some(failure) = self.run_with_faults(causes)? {
                return Ok(Some(failure));
            }
        }
        Ok(None)
    }

    /// Repeats a run with these faults, and returns how many runs failed, and how many there were.
    fn measure_failure_rate(&mut self, causes: &[FaultSource]) -> anyhow::Result<(u32, u32)> {
        let mut failed = 0;
        let mut of = 0;
        while of < CONFIRMATIONS && !self.is_interrupted && (of == 0 || !self.is_over()) {
            let has_failed = self.run_with_faults(causes)?.is_some();
            failed += u32::from(has_failed);
            of += u32::from(has_failed || !self.is_interrupted);
        }
        Ok((failed, of))
    }

    fn is_over(&self) -> bool {
        self.is_interrupted || Instant::now() >= self.deadline
    }

    fn run_with_faults(&mut self, causes: &[FaultSource]) -> anyhow::Result<Option<ReproducedFailure>> {
        self.runs += 1;
        let (steps, triggers) = split_steps_and_triggers(causes);
        let spec = self.test.spec.with_triggers(triggers);
        let last = steps.iter().map(|step| step.at_ms + step.duration_ms).max();
        let time_limit = match last.filter(|_| spec.nemesis.triggers.is_empty()) {
            Some(last) => spec.time_limit.min(Duration::from_millis(last) + AFTERMATH),
            None => spec.time_limit,
        };
        let schedule = Schedule {
            seed: spec.seed,
            steps,
            not_tried: Vec::new(),
        };

        let test = self.test.with_spec(spec.with_schedule(schedule, time_limit));
        let (report, dir) = self.runner.run(test)?;
        self.is_interrupted = report.verdict.outcome == RunOutcome::Interrupted || self.runner.is_interrupted();
        let is_same = report.findings.iter().any(|finding| finding.property == self.property);
        Ok(is_same.then_some((report.verdict.headline, dir)))
    }
}

/// Returns true if the run directory belongs to a run on processes.
pub fn is_process_run(dir: &Path) -> bool {
    let manifest = Manifest::load_within(dir, "run.json");
    manifest.is_ok_and(|manifest| manifest.config.get("world").is_none_or(|world| world != "simulation"))
        && !dir.join(record::PLAN_FILE).exists()
}

// Names from earlier releases.
#[cfg(not(without_aliases))]
#[doc(hidden)]
pub use self::ShrinkResult as Shrunk;
