//! Runs the tries of a shrink on real processes, within its budget.
#![expect(clippy::disallowed_methods, reason = "the budget is real time")]

use std::path::PathBuf;
use std::time::{Duration, Instant};

use itertools::Itertools as _;
use tribunal_history::report::RunOutcome;
use tribunal_history::{Report, Schedule, Step};
use tribunal_nemesis::walk::plan::Move;

use crate::batch::recurrence::has_recurred;
use tribunal_harness::backend::Test;
use tribunal_harness::config::nemesis::trigger::Trigger;
use tribunal_harness::output::RenderedTest;
use tribunal_harness::verdict::FailureId;
use tribunal_runner::run::TestRunner;

/// Time between the last fault and the end of a run, in which its effects show.
pub(super) const AFTERMATH: Duration = Duration::from_secs(3);

/// The time that a try takes beside its faults, until one has been measured.
const OVERHEAD_ASSUMED: Duration = Duration::from_secs(5);

/// A part of a run that may be needed for its failure.
#[derive(Clone, Debug)]
pub(super) enum FaultSource {
    Step(Step),
    Trigger(Trigger),
}

pub(super) fn split_steps_and_triggers(causes: &[FaultSource]) -> (Vec<Step>, Vec<Trigger>) {
    causes.iter().cloned().partition_map(|cause| match cause {
        FaultSource::Step(step) => itertools::Either::Left(step),
        FaultSource::Trigger(trigger) => itertools::Either::Right(trigger),
    })
}

/// A run that failed in the same way as the original one.
#[derive(Clone)]
pub(super) struct Reproduction {
    pub report: Report,
    pub dir: PathBuf,
}

pub(super) struct Tries<'a> {
    pub test: Test,
    pub runner: &'a mut dyn TestRunner,
    failure: FailureId,
    /// The longest that the faults of a try last.
    pub length_max: Duration,
    /// The end of the current stage, and of the budget.
    pub stage_end: Instant,
    end: Instant,
    overhead: Duration,
    pub runs: u32,
    pub is_interrupted: bool,
    /// True once a try was left out for lack of time.
    pub has_skipped: bool,
}

impl<'a> Tries<'a> {
    pub(crate) fn new(test: Test, runner: &'a mut dyn TestRunner, failure: FailureId, budget: Duration) -> Self {
        let end = Instant::now() + budget;
        Self {
            failure,
            length_max: test.time_limit(),
            stage_end: end,
            overhead: OVERHEAD_ASSUMED,
            runs: 0,
            is_interrupted: false,
            has_skipped: false,
            test,
            runner,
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

    /// Returns true if a try with these faults ends within the budget. The first always runs, so that any budget gives a result.
    pub(crate) fn admits(&mut self, causes: &[FaultSource]) -> bool {
        let fits = self.runs == 0 || self.length(causes) <= self.time_left();
        self.has_skipped |= !fits;
        fits && !self.is_interrupted
    }

    fn length(&self, causes: &[FaultSource]) -> Duration {
        let (steps, triggers) = split_steps_and_triggers(causes);
        let last = steps.iter().map(|step| step.at_ms + step.duration_ms).max();
        match last.filter(|_| triggers.is_empty()) {
            Some(last) => Duration::from_millis(last) + AFTERMATH,
            None => self.length_max,
        }
    }

    /// Runs the test once with these faults. A walk among them repeats `moves`, unless there are none.
    pub(crate) fn run(&mut self, causes: &[FaultSource], moves: &[Move]) -> anyhow::Result<Option<Reproduction>> {
        let began = Instant::now();
        let time_limit = self.length(causes).min(self.time_left().max(AFTERMATH * 2));
        let (steps, triggers) = split_steps_and_triggers(causes);
        let spec = self.test.spec.with_triggers(triggers).with_walk_moves(moves.to_vec());
        let schedule = Schedule {
            seed: spec.seed,
            steps,
            not_tried: Vec::new(),
        };

        self.runs += 1;
        let (report, dir) = self
            .runner
            .run(self.test.with_spec(spec.with_schedule(schedule, time_limit)))?;
        self.is_interrupted = report.verdict.outcome == RunOutcome::Interrupted || self.runner.is_interrupted();

        let tried = RenderedTest::load(report, &dir)?;
        if !has_recurred(&self.failure, &tried, self.test.spec.system.has_status()) {
            self.overhead = began.elapsed().saturating_sub(time_limit).max(self.overhead / 2);
            return Ok(None);
        }
        Ok(Some(Reproduction {
            report: tried.report,
            dir,
        }))
    }
}

/// Returns the time in a run's schedule at which it failed. The faults may have waited for the store, which does not count.
pub(super) fn failure_time(report: &Report, steps: &[Step]) -> Duration {
    let found_ns = report
        .findings
        .first()
        .map_or(report.run.duration_ns, |finding| finding.time_ns);
    let started = report.faults.iter().filter(|fault| fault.start_ns <= found_ns);
    let scheduled = started.filter_map(|fault| Some((fault.start_ns, steps.get(fault.step as usize)?.at_ms)));
    let (start_ns, at_ms) = scheduled.max().unwrap_or_default();
    Duration::from_millis(at_ms) + Duration::from_nanos(found_ns - start_ns)
}
