//! The former name of [`crate::verdict`], with its functions that take a [`Plan`].

use std::path::Path;

use tribunal_checker::{CheckError, HistoryVerdict};
use tribunal_history::report::FunctionCounts;
use tribunal_history::{Event, Report, Schedule};

use super::plan::Plan;
use crate::backend::Test;
use crate::checks::history::CheckedHistory;
use crate::checks::load::MachineLoad;
use crate::checks::observations::Measurements;
use crate::checks::run::FinishedRun;
use crate::config::CheckResult;
use crate::verdict::outcome::ExitPolicy;
pub use crate::verdict::*;

/// A recorded history with its counts and its verdict.
pub struct Recording<'a> {
    /// The events: all of them, or those that are not part of operations.
    pub events: &'a [Event],
    /// True if `events` is the whole history.
    pub is_whole: bool,
    /// The counts of operations by function.
    pub counts: Vec<FunctionCounts>,
    /// The result of the checker.
    pub judgement: Result<HistoryVerdict, CheckError>,
}

/// Former name of [`Recording`].
#[deprecated(note = "renamed to `Recording`")]
pub type Told<'a> = Recording<'a>;

impl<'a> Recording<'a> {
    /// Checks a history that is held in memory.
    pub fn whole(plan: &Plan, events: &'a [Event]) -> Self {
        let operations = tribunal_history::operation::pair(events).unwrap_or_default();
        Self {
            events,
            is_whole: true,
            counts: tribunal_reports::function_counts(&operations),
            judgement: tribunal_checker::check(plan.workload.specification(), events, &plan.check),
        }
    }
}

/// Creates the report of a run.
pub fn report(
    plan: &Plan,
    dir: &Path,
    schedule: &Schedule,
    recorded: Recording<'_>,
    seen: &Observations,
    policy: &ExitPolicy,
) -> Report {
    let test = Test::from(plan);
    let events = recorded.events;
    let is_measured = test.spec.measures_sensitivity() && recorded.is_whole;
    let valid = recorded.judgement.as_ref().ok().filter(|_| is_measured);
    let model = plan
        .check
        .consistency
        .unwrap_or_else(|| strongest(plan.workload.specification()));
    let result = CheckResult {
        sensitivity: valid.and_then(|judgement| sensitivity::assess(judgement, events, plan.check.time)),
        ..CheckResult::from_checker_result(model, recorded.judgement)
    };
    let checked = CheckedHistory::new(&test.spec, events, recorded.counts, vec![result]);
    let finished = FinishedRun {
        spec: &test.spec,
        schedule,
        seen,
        measured: &Measurements::default(),
        load: &MachineLoad::default(),
    };
    test.evaluate(dir, finished, checked)
        .render(policy, test.report_sources())
        .report
}
