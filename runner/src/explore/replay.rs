//! Replays traces of the model on the bundled store, and reports the first difference.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Instant;

use tribunal_exploration::{Scope, TraceEvent, TraceStep, TransitionCover, cover};
use tribunal_history::text::plural;
use tribunal_history::{AnomalyClass, Finding, text};
use tribunal_store::defect::{Defect, Defects};

use super::conform::{ModelMismatch, replay, shrink_trace};
use super::report::format_trace_on_one_line;
use super::trace_view::trace_view;
use tribunal_harness::output::report::ReportWithoutHistory;
use tribunal_harness::output::sentence;
use tribunal_harness::support::grouped;
use tribunal_harness::support::threads::{cores, find_first};
use tribunal_harness::verdict::Assessed;
use tribunal_harness::verdict::{Assessment, BuiltInProperty};

/// Traces that take every transition of the model, to be replayed on the bundled store.
#[derive(Debug)]
pub struct Replay {
    /// Number of traces to replay, spread over all of them. The default is all.
    pub traces: usize,
    /// Number of threads. The default is one for each core.
    pub threads: usize,
    scope: Scope,
    defect: Option<Defect>,
    cover: TransitionCover,
}

impl Replay {
    /// Computes the traces within these bounds. `defect` is a bug to plant in the store.
    ///
    /// # Errors
    /// Returns an error if the bounds are out of range.
    pub fn new(scope: Scope, defect: Option<Defect>) -> anyhow::Result<Self> {
        let names = Vec::from_iter(defect.map(|defect| defect.name().to_owned()));
        tribunal_harness::config::planted::require_reachable(&names, "register", false)?;

        let cover = cover(&scope)?;
        Ok(Self {
            traces: cover.ways.len(),
            threads: cores(),
            scope,
            defect,
            cover,
        })
    }

    /// Returns all traces, with the numbers of states and transitions.
    pub fn cover(&self) -> &TransitionCover {
        &self.cover
    }

    /// Replays the traces. `on_trace` receives the number of traces that were started before each one. Returns the
    /// report and the shortest trace to a difference, which is empty if there is none.
    pub fn run(
        &self,
        interrupted: &AtomicBool,
        on_trace: &(dyn Fn(usize) + Sync),
    ) -> (ReportWithoutHistory, Vec<TraceStep>) {
        let scope = &self.scope;
        let all = self.cover.ways.len();
        let transitions = self.cover.transitions;
        let wanted = self.traces.min(all);
        let traces: Vec<_> = (0..wanted)
            .map(|index| &self.cover.ways[index * all / wanted])
            .collect();
        let defects: Defects = self.defect.into_iter().collect();
        let started = jiff::Timestamp::now();
        let began = Instant::now();
        let replayed = AtomicUsize::new(0);
        let found = find_first(&traces, self.threads, |trace| {
            if interrupted.load(Ordering::SeqCst) {
                return None;
            }
            on_trace(replayed.fetch_add(1, Ordering::SeqCst));
            replay(scope.nodes, &defects, trace)
        });
        let done = found.as_ref().map_or(replayed.into_inner(), |(index, _)| index + 1);
        let difference = found.map(|(_, difference)| shrink_trace(scope, &defects, difference));
        let is_interrupted = interrupted.load(Ordering::SeqCst);
        let steps: usize = traces.iter().take(done).map(|trace| trace.len()).sum();

        let is_covered = difference.is_none() && done == all;
        let follows = conformance_property(
            difference.as_ref().map(|found| found.what.as_str()),
            is_interrupted,
            steps,
            done,
        );
        let covered = if is_covered { transitions } else { 0 };
        let [done, all, transitions] = [done, all, transitions].map(|count| grouped(count as u64));
        let detail = format!("{done} of {all} traces, which together cover all {transitions} transitions with {scope}");
        let title = "Every transition of the model was taken";
        let properties = vec![
            follows,
            BuiltInProperty::ModelCoverage.property_with_name(
                "transitions-taken",
                title,
                Assessment::from_observation_count(covered, detail),
            ),
        ];
        let report = ReportWithoutHistory {
            dir: None,
            name: "explore",
            workload: "traces of the model".to_owned(),
            system: "the bundled store".to_owned(),
            nodes: usize::from(scope.nodes),
            defect: self.defect.map(|defect| defect.name().to_owned()),
            started,
            took: began.elapsed(),
            headline: sentence(properties[0].note()),
            properties,
            findings: difference.iter().map(mismatch_finding).collect(),
            operations: Vec::new(),
            traces: Vec::from_iter(difference.as_ref().map(|found| trace_view(scope.nodes, &events(found)))),
            interrupted: is_interrupted && difference.is_none(),
        };
        (report, difference.map_or_else(Vec::new, |found| found.trace))
    }
}

fn conformance_property(difference: Option<&str>, is_interrupted: bool, steps: usize, traces: usize) -> Assessed {
    let same = format!(
        "the store matched the model in {} steps on {} traces",
        grouped(steps as u64),
        grouped(traces as u64)
    );
    BuiltInProperty::StoreFollowsModel.property(match difference {
        Some(difference) => Assessment::violated(difference),
        None if is_interrupted => Assessment::undecided(same),
        None => Assessment::from_observation_count(steps, same),
    })
}

fn events(difference: &ModelMismatch) -> Vec<TraceEvent> {
    difference.trace.iter().map(TraceEvent::from).collect()
}

fn mismatch_finding(difference: &ModelMismatch) -> Finding {
    let sentence = format!(
        "The store differs from the model after {}: {}",
        plural(difference.trace.len(), "step"),
        difference.what
    );
    Finding {
        context: text!("Trace: {}.", format_trace_on_one_line(&events(difference))),
        ..Finding::new("store-follows-model", AnomalyClass::BrokenPromise, sentence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replay_without_steps_does_not_pass() {
        let cases = [(None, 4), (Some("n1 has another term"), 4), (None, 0)];
        BuiltInProperty::StoreFollowsModel.assert_expected_outcomes(
            cases.map(|(difference, steps)| conformance_property(difference, false, steps, 1)),
        );
    }
}
