//! Runs the tries of a shrink on real processes, within its budget.
#![expect(clippy::disallowed_methods, reason = "the budget is real time")]

use std::path::PathBuf;
use std::time::{Duration, Instant};

use itertools::Itertools as _;
use tribunal_history::report::{FaultSummary, RunOutcome};
use tribunal_history::{Finding, Report, Step};
use tribunal_nemesis::walk::is_walk;
use tribunal_nemesis::walk::plan::Move;

use super::sequence::{SmallerTests, time_needed};
use crate::batch::choice::Violation;
use crate::batch::recurrence::{Recurrence, Trial};
use tribunal_harness::config::nemesis::trigger::Trigger;
use tribunal_harness::output::RenderedTest;
use tribunal_harness::support::counted;
use tribunal_runner::run::TestRunner;

/// Time between the last fault and the end of a run, in which its effects show.
pub(super) const AFTERMATH: Duration = Duration::from_secs(3);

/// The time that a try takes beside its faults, until one has been measured.
const OVERHEAD_ASSUMED: Duration = Duration::from_secs(5);

/// The longest first try that may exceed the budget, so that even a tiny one gives a result.
const FIRST_TRY_MAX: Duration = Duration::from_secs(60);

/// The number of harness errors in a row after which further tries are pointless.
const ERRORS_MAX: u32 = 3;

/// A part of a run that may be needed for its failure.
#[derive(Clone, Debug)]
pub(super) enum FaultSource {
    Step {
        step: Step,
        /// The step before its times were changed, under which its sequence knows its event and its target.
        original: Step,
    },
    Trigger(Trigger),
}

impl FaultSource {
    pub(super) fn of_step(step: Step) -> Self {
        let original = step.clone();
        Self::Step { step, original }
    }
}

pub(super) fn split_steps_and_triggers(causes: &[FaultSource]) -> (Vec<Step>, Vec<Trigger>) {
    causes.iter().cloned().partition_map(|cause| match cause {
        FaultSource::Step { step, .. } => itertools::Either::Left(step),
        FaultSource::Trigger(trigger) => itertools::Either::Right(trigger),
    })
}

/// A run that has the failure.
#[derive(Clone)]
pub(super) struct Reproduction {
    pub report: Report,
    pub dir: PathBuf,
    pub violation: Violation,
}

impl Reproduction {
    pub(super) fn finding(&self) -> Option<&Finding> {
        self.violation.finding_in(&self.report)
    }

    /// Returns the faults that started before the failure. The others cannot have caused it.
    pub(super) fn faults_before(&self) -> impl Iterator<Item = &FaultSummary> {
        let found_ns = self.violation.time_ns(&self.report);
        let faults = self.report.faults.iter();
        faults.filter(move |fault| fault.start_ns <= found_ns)
    }

    /// Returns the steps of its schedule that took effect before the failure. A fault that the end of the run cut short
    /// may not have been proved.
    pub(super) fn effective_steps<'a>(&'a self, steps: &'a [Step]) -> impl Iterator<Item = &'a Step> {
        let found_ns = self.violation.time_ns(&self.report);
        let may_matter = move |fault: &&FaultSummary| {
            fault.effective || is_walk(&fault.fault) || fault.stop_ns.is_none_or(|stop_ns| stop_ns >= found_ns)
        };
        let indexes = self.faults_before().filter(may_matter).map(|fault| fault.step as usize);
        indexes.sorted().dedup().filter_map(|index| steps.get(index))
    }

    /// Returns the time in its schedule at which it failed. The faults may have waited for the store, which does not count.
    pub(super) fn time_in_schedule(&self, steps: &[Step]) -> Duration {
        let found_ns = self
            .finding()
            .map_or(self.report.run.duration_ns, |finding| finding.time_ns);
        let started = self.faults_before();
        let scheduled = started.filter_map(|fault| Some((fault.start_ns, steps.get(fault.step as usize)?.at_ms)));
        let (start_ns, at_ms) = scheduled.max().unwrap_or_default();
        Duration::from_millis(at_ms) + Duration::from_nanos(found_ns.saturating_sub(start_ns))
    }
}

/// What a try says about its faults.
pub(super) enum TryResult {
    Failed(Box<Reproduction>),
    /// The failure did not recur, although it had the chance to.
    Passed,
    /// Another failure, a harness error or an interruption came first.
    Undecided,
}

pub(super) struct Tries<'a> {
    pub tests: SmallerTests,
    pub runner: &'a mut dyn TestRunner,
    pub recurrence: Recurrence,
    /// True if the original run failed only after a fault.
    pub needs_faults: bool,
    /// The length of a try whose faults wait for events, and of one without faults.
    length_max: Duration,
    pub idle_length: Duration,
    /// The end of the current stage, and of the budget.
    pub stage_end: Instant,
    end: Instant,
    overhead: Duration,
    pub runs: u32,
    errors_in_a_row: u32,
    pub is_interrupted: bool,
    /// True once a try was left out for lack of time.
    pub has_skipped: bool,
}

impl<'a> Tries<'a> {
    pub(crate) fn new(
        tests: SmallerTests,
        runner: &'a mut dyn TestRunner,
        recurrence: Recurrence,
        length_max: Duration,
        budget: Duration,
    ) -> Self {
        let end = Instant::now() + budget;
        Self {
            needs_faults: true,
            idle_length: length_max,
            stage_end: end,
            overhead: OVERHEAD_ASSUMED,
            runs: 0,
            errors_in_a_row: 0,
            is_interrupted: false,
            has_skipped: false,
            tests,
            runner,
            recurrence,
            length_max,
            end,
        }
    }

    /// Returns the time that is left for the faults of another try.
    pub(crate) fn time_left(&self) -> Duration {
        self.end
            .saturating_duration_since(Instant::now())
            .saturating_sub(self.overhead)
    }

    pub(crate) fn is_stage_over(&self) -> bool {
        self.is_interrupted || self.runs > 0 && Instant::now() >= self.stage_end
    }

    pub(crate) fn is_broken(&self) -> bool {
        self.errors_in_a_row >= ERRORS_MAX
    }

    /// Returns true if a try with these faults may start.
    pub(crate) fn admits(&mut self, causes: &[FaultSource]) -> bool {
        let fits = self.fits(self.length(causes));
        self.has_skipped |= !fits;
        fits && !self.is_interrupted && !self.is_broken()
    }

    /// Returns true if a try with these faults may start, and does not take the time of a later one of this length.
    pub(crate) fn has_time_before(&mut self, causes: &[FaultSource], later: Duration) -> bool {
        let both = self.length(causes) + self.overhead + later;
        (both <= self.time_left() || !self.fits(later)) && self.admits(causes)
    }

    fn fits(&self, length: Duration) -> bool {
        length <= self.time_left() || self.runs == 0 && length <= FIRST_TRY_MAX
    }

    pub(crate) fn length(&self, causes: &[FaultSource]) -> Duration {
        let needed = time_needed(&split_steps_and_triggers(causes).0);
        let length = match self.tests.waits_for_events(causes) {
            true => self.length_max.max(needed.unwrap_or_default()),
            false => needed.unwrap_or(self.idle_length),
        };
        Duration::from_secs(length.as_secs_f64().ceil() as u64)
    }

    /// Runs the test once with these faults. A walk among them repeats `moves`, unless there are none.
    pub(crate) fn run(&mut self, causes: &[FaultSource], moves: &[Move]) -> anyhow::Result<TryResult> {
        let began = Instant::now();
        let length = self.length(causes);
        self.runs += 1;
        let faults = counted(causes.len(), "fault");
        self.runner
            .status(&format!("try {}: {faults} in {} s", self.runs, length.as_secs()));

        // A step may name a member that only another step would have added.
        let settings = self.tests.settings(causes, moves, length, &self.recurrence.failure.id);
        let test = match settings.and_then(|settings| self.recurrence.test(&settings)) {
            Ok(test) => test,
            Err(error) => {
                self.recurrence.observe_error(&format!("{error:#}"));
                return Ok(TryResult::Undecided);
            }
        };
        let (report, dir) = self.runner.run(test.clone())?;
        self.is_interrupted = report.verdict.outcome == RunOutcome::Interrupted || self.runner.is_interrupted();
        self.errors_in_a_row = match report.verdict.outcome {
            RunOutcome::HarnessError => self.errors_in_a_row + 1,
            _ => 0,
        };
        self.overhead = began.elapsed().saturating_sub(length).max(self.overhead / 2);

        let tried = RenderedTest::load(report, &dir)?;
        let has_late_faults = test.spec.config.final_restart || test.spec.config.quorum.is_some();
        let is_exact = causes.is_empty() && self.needs_faults && !has_late_faults;
        Ok(match self.recurrence.observe(&test, &tried, &dir, is_exact) {
            Trial::Recurred(violation) => TryResult::Failed(Box::new(Reproduction {
                report: tried.report,
                dir,
                violation,
            })),
            Trial::Absent | Trial::Unchecked if !self.is_interrupted => TryResult::Passed,
            _ => TryResult::Undecided,
        })
    }
}
