//! What each way of testing observes. Every constructor names every field, so a new kind of observation does not compile
//! until each source supplies it or gives a reason.

use tribunal_history::crash::NodeExit;
use tribunal_history::report::FunctionCounts;
use tribunal_history::{Event, Report};

use super::Unobserved::{EvaluatedElsewhere, NoSchedule, NoSystem, NoUsableRecording, NotStored};
use super::{HistoryResults, NodeStates, ObservedTest, RecoveryProbe};
use crate::checks::activity::ClientActivity;
use crate::checks::load::MachineLoad;
use crate::checks::observations::Observations;
use crate::checks::responses::Responses;
use crate::checks::run::{FinishedRun, LiveRun};
use crate::config::CheckResult;
use crate::config::extensions::NodeOutput;
use crate::config::spec::RunSpec;
use crate::verdict::Assessed;
use crate::verdict::untested::CoverageGap;

/// One run of the nodes in a crash test: a workload, or a recovery.
#[derive(Clone, Copy)]
pub struct RecordedExecution<'a> {
    pub events: &'a [Event],
    /// Empty if the history is checked as part of later ones.
    pub results: &'a [CheckResult],
    pub activity: &'a ClientActivity,
    pub output: &'a NodeOutput,
    pub seen: &'a Observations,
    pub load: &'a MachineLoad,
}

/// The observations of a crash test that count only in their sum, since each of its runs is short.
#[derive(Default)]
pub struct CrashTestTotals {
    pub responses: Responses,
    pub output: NodeOutput,
    /// Present if a node has exited without any fault.
    pub unprovoked_exit: Option<(Observations, Vec<NodeExit>)>,
}

/// A history that was read from a file.
#[derive(Clone, Copy)]
pub(crate) struct StoredHistory<'a> {
    pub events: &'a [Event],
    pub specification: &'a str,
    pub result: &'a CheckResult,
    /// The results for further models, and other rows that need no witness.
    pub other_results: &'a [CheckResult],
    /// The report of the run that recorded it, if Tribunal did.
    pub original: Option<&'a Report>,
}

impl<'a> ObservedTest<'a> {
    pub(crate) fn of_live_run(live: &'a LiveRun<'a>) -> Self {
        let FinishedRun { spec, seen, load, .. } = live.run;
        let events = live.checked.events;
        let activity = &live.checked.activity;
        Self {
            spec: Ok(spec),
            history: Ok(HistoryResults {
                events,
                specification: spec.checks.specification(),
                required: &live.checked.results,
                optional: &[],
            }),
            responses: Ok(&activity.responses.counts),
            output: Ok(&seen.output),
            nodes: Ok(NodeStates {
                seen,
                exits: &seen.exits,
                count: spec.cluster.nodes.into(),
                requests: live.checked.counts.iter().map(FunctionCounts::total).sum(),
            }),
            recovery: Ok(RecoveryProbe { events, activity, load }),
            live_run: Ok(live),
            experiments: &seen.properties,
            original: None,
            allowed_gaps: Some(&spec.config.allow_untested),
        }
    }

    pub fn of_recorded_execution(spec: &'a RunSpec, execution: RecordedExecution<'a>) -> Self {
        let RecordedExecution {
            events,
            results,
            activity,
            output,
            seen,
            load,
        } = execution;
        let requests = events.iter().filter(|event| matches!(event, Event::Invoke(_))).count();
        Self {
            spec: Ok(spec),
            history: Ok(HistoryResults {
                events,
                specification: spec.checks.specification().filter(|_| !results.is_empty()),
                required: results,
                optional: &[],
            }),
            responses: Err(EvaluatedElsewhere),
            output: Ok(output),
            nodes: Ok(NodeStates {
                seen,
                count: spec.cluster.nodes.into(),
                exits: &[],
                requests: requests as u64,
            }),
            recovery: Ok(RecoveryProbe { events, activity, load }),
            live_run: Err(NoSchedule),
            experiments: &[],
            original: None,
            allowed_gaps: None,
        }
    }

    /// `crash_states` sum up the evaluations of the test's executions.
    pub fn of_crash_test(
        spec: &'a RunSpec,
        totals: Option<&'a CrashTestTotals>,
        crash_states: &'a [Assessed],
        allowed_gaps: Option<&'a [CoverageGap]>,
    ) -> Self {
        let exit = totals.and_then(|totals| totals.unprovoked_exit.as_ref());
        let totals = totals.ok_or(NoUsableRecording);
        Self {
            spec: Ok(spec),
            history: Err(EvaluatedElsewhere),
            responses: totals.map(|totals| &totals.responses),
            output: totals.map(|totals| &totals.output),
            nodes: exit.ok_or(EvaluatedElsewhere).map(|(seen, exits)| NodeStates {
                exits,
                seen,
                count: spec.cluster.nodes.into(),
                requests: 0,
            }),
            recovery: Err(EvaluatedElsewhere),
            live_run: Err(NoSchedule),
            experiments: crash_states,
            original: None,
            allowed_gaps,
        }
    }

    pub(crate) fn of_stored_history(stored: StoredHistory<'a>, allowed_gaps: &'a [CoverageGap]) -> Self {
        let reason = stored.original.map_or(NoSystem, |_| NotStored);
        Self {
            spec: Err(reason),
            history: Ok(HistoryResults {
                events: stored.events,
                specification: Some(stored.specification),
                required: std::slice::from_ref(stored.result),
                optional: stored.other_results,
            }),
            responses: Err(reason),
            output: Err(reason),
            nodes: Err(reason),
            recovery: Err(reason),
            live_run: Err(reason),
            experiments: &[],
            original: stored.original,
            allowed_gaps: Some(allowed_gaps),
        }
    }
}
