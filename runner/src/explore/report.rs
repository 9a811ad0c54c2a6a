//! Searches the model, and reports the result in the same form as that of a run.

use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use itertools::Itertools as _;
use tribunal_exploration::{
    Invariant, ModelDefect, Progress, Scope, Search, SearchOutcome, State, TraceEvent, Violation,
};
use tribunal_history::PropertyClass;
use tribunal_history::picture::{Basis, Holding, MemberPicture, Standing};
use tribunal_history::text::plural;
use tribunal_history::{AnomalyClass, Finding, LogIndex, MemberId, NodeId, Picture, Term, text};

use super::trace_view::trace_view;
use tribunal_harness::output::report::ReportWithoutHistory;
use tribunal_harness::support::grouped;
use tribunal_harness::verdict::Assessed;
use tribunal_harness::verdict::{Assessment, BuiltInProperty, measurement_property};

/// Why the exploration of a layer ended early.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StopReason {
    /// The caller was interrupted.
    #[error("interrupted")]
    Interrupted,
    /// The time limit was reached.
    #[error("the time limit was reached; raise --time-limit or use smaller bounds")]
    Time,
    /// The memory limit was reached.
    #[error("the memory limit was reached; raise --memory or use smaller bounds")]
    Memory,
}

/// The result of exploring a layer.
#[derive(Debug)]
struct LayerResult {
    /// Name of the layer.
    name: &'static str,
    /// Bounds of the exploration.
    scope: Scope,
    /// The states and violations that were found.
    explored: SearchOutcome,
    /// Why the exploration ended early, if it did.
    stopped: Option<StopReason>,
    /// Number of random traces, if not every state was explored.
    traces: Option<u64>,
}

impl LayerResult {
    /// Returns true if the exploration was completed without a violation.
    fn is_complete_without_violation(&self) -> bool {
        self.explored.violations.is_empty() && self.stopped.is_none()
    }
}

/// The results of searches through the model.
#[derive(Debug)]
pub struct Exploration {
    started: jiff::Timestamp,
    /// The planted bug, if there is one.
    defect: Option<ModelDefect>,
    parts: Vec<LayerResult>,
}

impl Exploration {
    /// Starts an exploration of a model with this planted bug.
    pub fn new(defect: Option<ModelDefect>) -> Self {
        Self {
            started: jiff::Timestamp::now(),
            defect,
            parts: Vec::new(),
        }
    }

    /// Visits every state of a layer, until `should_stop` returns a reason. Returns the final counts.
    ///
    /// # Errors
    /// Returns an error if the bounds are out of range.
    pub fn check(
        &mut self,
        name: &'static str,
        scope: Scope,
        threads: NonZeroUsize,
        should_stop: &mut (dyn FnMut(&Progress) -> Option<StopReason> + Send),
    ) -> anyhow::Result<Progress> {
        let until = self.defect.map(|defect| defect.harm());
        let mut stopped = None;
        let explored = scope.explore(Search { threads, until }, |progress| {
            stopped = should_stop(&progress);
            stopped.is_none()
        })?;
        let progress = explored.progress;
        self.parts.push(LayerResult {
            name,
            scope,
            stopped: stopped.filter(|_| !explored.is_complete),
            explored,
            traces: None,
        });
        Ok(progress)
    }

    /// Follows random traces of at most `depth` steps until the time limit. Returns the numbers of traces and steps.
    ///
    /// # Errors
    /// Returns an error if the bounds are out of range.
    pub fn walk(
        &mut self,
        scope: Scope,
        seed: u64,
        depth: u64,
        time_limit: Duration,
        interrupted: &AtomicBool,
    ) -> anyhow::Result<(u64, u64)> {
        let began = Instant::now();
        let walked = scope.walk(seed, depth, |_| {
            began.elapsed() < time_limit && !interrupted.load(Ordering::SeqCst)
        })?;
        let is_interrupted = interrupted.load(Ordering::SeqCst) && walked.violation.is_none();

        let mut explored = SearchOutcome::default();
        explored.progress = Progress {
            distinct: walked.steps,
            generated: walked.steps,
            depth,
            took: began.elapsed(),
        };
        explored.violations.extend(walked.violation);
        self.parts.push(LayerResult {
            name: "walk",
            scope,
            explored,
            stopped: is_interrupted.then_some(StopReason::Interrupted),
            traces: Some(walked.traces),
        });
        Ok((walked.traces, walked.steps))
    }

    /// Returns true if a search was interrupted.
    pub fn is_interrupted(&self) -> bool {
        let mut reasons = self.parts.iter().map(|part| part.stopped);
        reasons.any(|reason| reason == Some(StopReason::Interrupted))
    }

    /// Returns the violations with the bounds of their searches. The one that the planted bug must cause comes first.
    pub fn violations(&self) -> Vec<(&Scope, &Violation)> {
        let parts = self.parts.iter();
        let violations = parts.flat_map(|part| part.explored.violations.iter().map(|found| (&part.scope, found)));
        let harm = self.defect.map(|defect| defect.harm());
        let sorted = violations.sorted_by_key(|(_, violation)| harm != Some(violation.invariant));
        sorted.collect()
    }

    /// Returns the report of all searches.
    pub fn report(&self) -> ReportWithoutHistory {
        let parts = &self.parts;
        let violations = self.violations();
        let violated = violations.iter().map(|(_, violation)| violation.invariant);
        let invariants = violated.chain(Invariant::ALL).unique_by(|invariant| invariant.id());
        let mut properties = invariants
            .map(|invariant| invariant_property(invariant, parts))
            .collect_vec();
        properties.extend(parts.iter().map(coverage_property));
        let states = grouped(parts.iter().map(|part| part.explored.progress.distinct).sum());
        let headline = match violations.first() {
            Some((_, first)) => format!(
                "{} (after {})",
                describe_violation(first),
                plural(first.trace.len(), "step")
            ),
            None if parts.iter().any(|part| part.traces.is_some()) => format!("no violation in {states} random steps"),
            None if parts.iter().all(LayerResult::is_complete_without_violation) => describe_exhaustive_pass(
                &properties,
                parts.iter().map(|part| part.explored.progress.distinct).sum(),
            ),
            None => format!("no violation in {states} states, but the search is incomplete"),
        };
        let (findings, traces) = violations
            .into_iter()
            .map(|(scope, found)| {
                (
                    counterexample_finding(scope, found),
                    trace_view(scope.nodes, &found.trace),
                )
            })
            .unzip();
        ReportWithoutHistory {
            dir: None,
            name: "explore",
            workload: parts.iter().map(|part| part.name).join(", "),
            system: "the protocol model".to_owned(),
            nodes: parts.iter().map(|part| part.scope.nodes).max().unwrap_or(0).into(),
            defect: self.defect.map(|defect| defect.name().to_owned()),
            started: self.started,
            took: parts.iter().map(|part| part.explored.progress.took).sum(),
            headline,
            properties,
            findings,
            operations: Vec::new(),
            traces,
            interrupted: self.is_interrupted(),
        }
    }
}

/// A layer checks only the invariants that its steps can violate, so some were checked in fewer than all `states`.
fn describe_exhaustive_pass(properties: &[Assessed], states: u64) -> String {
    let invariants = properties.iter().filter(|one| one.class() == PropertyClass::Safety);
    let (checked, unchecked): (Vec<u64>, Vec<u64>) = invariants.map(Assessed::witnesses).partition(|count| *count > 0);

    let each = match checked.iter().minmax().into_option() {
        Some((fewest, most)) if fewest < most => format!("{} to {} of them", grouped(*fewest), grouped(*most)),
        Some((&count, _)) if count < states => format!("{} of them", grouped(count)),
        _ => "all of them".to_owned(),
    };
    let others = match unchecked.len() {
        0 => String::new(),
        count => format!("; {count} more did not apply"),
    };
    format!(
        "no violation in all {} states within the bounds · {}, each checked in {each}{others}",
        grouped(states),
        plural(checked.len(), "invariant")
    )
}

/// Returns the property for an invariant, over all parts in which it can be violated.
fn invariant_property(invariant: Invariant, parts: &[LayerResult]) -> Assessed {
    let broken = parts.iter().find_map(|part| {
        let found = part
            .explored
            .violations
            .iter()
            .find(|violation| violation.invariant == invariant)?;
        Some((part, found))
    });
    let about: Vec<&LayerResult> = parts.iter().filter(|part| part.scope.exercises(invariant)).collect();
    let states: u64 = about.iter().map(|part| part.explored.progress.distinct).sum();
    let assessment = if let Some((part, violation)) = broken {
        let steps = violation.trace.len();
        Assessment::violated(format!(
            "violated after {steps} ({})",
            part.scope,
            steps = plural(steps, "step")
        ))
    } else if about.is_empty() {
        Assessment::untested("not part of this search".to_owned())
    } else if about.iter().all(|part| part.is_complete_without_violation()) {
        let what = if about.iter().any(|part| part.traces.is_some()) {
            format!("after each of {} random steps", grouped(states))
        } else {
            format!("in all {} states", grouped(states))
        };
        Assessment::from_observation_count(states, what)
    } else if about.iter().all(|part| part.stopped.is_none()) {
        Assessment::untested("the search ended with the violation of another invariant")
    } else {
        Assessment::undecided(format!("no violation in the first {} states", grouped(states)))
    };
    BuiltInProperty::ModelInvariant.property_with_name(invariant.id(), invariant.title(), assessment)
}

/// Returns the property that a part was explored completely, and reached the events that make it worth exploring.
fn coverage_property(part: &LayerResult) -> Assessed {
    let explored = &part.explored;
    let never: Vec<&str> = explored
        .happened
        .iter()
        .filter(|(_, happened)| !happened)
        .map(|(name, _)| *name)
        .collect();
    let states = grouped(explored.progress.distinct);
    if let Some(traces) = part.traces {
        let detail = format!("{} traces, {states} steps, with {}", grouped(traces), part.scope);
        return measurement_property("walked", "Random traces were explored", detail);
    }
    let assessment = if explored.is_complete && !never.is_empty() {
        Assessment::untested(format!(
            "the bounds are too small; these situations never occurred: {}",
            never.join("; ")
        ))
        .with_remedy("raise them")
        .fail_if_untested()
    } else if explored.is_complete {
        Assessment::from_observation_count(
            explored.progress.distinct,
            format!(
                "all {states} states with {}, up to {} steps",
                part.scope, explored.progress.depth
            ),
        )
    } else {
        let after = format!("after {states} states ({})", part.scope);
        match part.stopped {
            Some(stopped) => Assessment::undecided(format!("{stopped}, {after}")),
            None => Assessment::untested(format!("stopped at the first violation, {after}")),
        }
    };
    let title = format!("Exhaustive search ({})", part.name);
    BuiltInProperty::ModelCoverage.property_with_name(&format!("explored-{}", part.name), &title, assessment)
}

/// Describes a violation, with the name of the node that caused it.
fn describe_violation(violation: &Violation) -> String {
    let name = violation.culprit().map(|node| node_id(node).to_string());
    violation.invariant.violation(name.as_deref().unwrap_or("a node"))
}

fn counterexample_finding(scope: &Scope, violation: &Violation) -> Finding {
    let sentence = text!(
        "In the model, {}. Search limits: {scope}.",
        describe_violation(violation)
    );
    Finding {
        context: text!("Shortest trace: {}.", format_trace_on_one_line(&violation.trace)),
        picture: violation
            .trace
            .last()
            .map(|last| to_cluster_state(&last.state.cluster, scope.nodes)),
        ..Finding::new(violation.invariant.id(), AnomalyClass::BrokenPromise, sentence)
    }
}

/// Formats the steps of a trace in one line.
pub(super) fn format_trace_on_one_line(trace: &[TraceEvent]) -> String {
    let step = |(number, taken): (u32, &TraceEvent)| format!("({number}) {}", taken.sentence);
    (1..).zip(trace).map(step).join("; ")
}

/// Returns the name of the node with this index in the model.
pub(super) fn node_id(index: u8) -> NodeId {
    NodeId(u16::from(index) + 1)
}

/// Returns the state of the cluster at the end of a trace, with regard to the last committed entry.
fn to_cluster_state(state: &State, nodes: u8) -> Picture {
    let committed = state.committed;
    let voters = (0..nodes)
        .find(|node| state.node(*node).leads())
        .map(|leader| state.voters(leader));
    let voters = voters.unwrap_or(state.founders);
    let member = |index: u8| {
        let node = state.node(index);
        let durable = node.log.upto(node.durable);
        let holds = match committed.last() {
            0 => Holding::Unknown,
            _ if durable.starts_with(&committed) => Holding::Log,
            last if durable.last() >= last => Holding::Other,
            _ => Holding::No,
        };
        MemberPicture {
            node: Some(node_id(index)),
            member: MemberId(u64::from(index) + 1),
            standing: if voters.has(index) {
                Standing::Voter
            } else {
                Standing::Learner
            },
            is_up: Some(true),
            term: Some(Term(u64::from(node.vote.term))),
            leads: node.leads().then_some(Term(u64::from(node.vote.term))),
            durable_last: Some(LogIndex(u64::from(node.durable))),
            holds,
            at_entry: (holds == Holding::Other).then(|| Term(u64::from(durable.entry(committed.last()).term()))),
            committed: Some(LogIndex(u64::from(node.commit))),
            basis: Basis::DurableImage,
            ..MemberPicture::default()
        }
    };
    Picture {
        entry: (committed.last() > 0).then(|| LogIndex(u64::from(committed.last()))),
        term: (committed.last() > 0).then(|| Term(u64::from(committed.last_term()))),
        chain: None,
        members: (0..nodes).map(member).collect(),
    }
}

#[cfg(test)]
mod tests {
    use tribunal_exploration::ModelLayer;
    use tribunal_history::Outcome;

    use super::*;

    fn exploration_with_early_ack() -> Exploration {
        let defect = Some(ModelDefect::AckBeforeQuorum);
        let scope = ModelLayer::Core.scope().with_defect(defect);
        let mut exploration = Exploration::new(defect);
        exploration
            .check("core", scope, NonZeroUsize::MIN, &mut |_| None)
            .expect("within range");
        exploration
    }

    #[test]
    fn invariants_and_model_coverage_pass_only_if_exercised() {
        let layer = |distinct| {
            let mut explored = SearchOutcome::default();
            explored.progress.distinct = distinct;
            explored.is_complete = true;
            explored.happened = vec![("a leader is elected", distinct > 1)];
            LayerResult {
                name: "core",
                scope: ModelLayer::Core.scope(),
                explored,
                stopped: None,
                traces: None,
            }
        };
        let layers = [layer(9), exploration_with_early_ack().parts.remove(0), layer(0)];
        BuiltInProperty::ModelInvariant.assert_expected_outcomes(
            layers.map(|layer| invariant_property(Invariant::AcknowledgedOnQuorum, &[layer])),
        );
        BuiltInProperty::ModelCoverage.assert_expected_outcomes([9, 1].map(|states| coverage_property(&layer(states))));
    }

    #[test]
    fn pass_says_in_how_many_states_the_invariants_were_checked() {
        let describe = |counts: &[usize]| {
            let assessed = |count: &usize| {
                BuiltInProperty::ModelInvariant.property(Assessment::from_observation_count(*count, String::new()))
            };
            describe_exhaustive_pass(&counts.iter().map(assessed).collect_vec(), 90)
        };
        assert!(describe(&[90, 90]).ends_with("2 invariants, each checked in all of them"));
        assert!(describe(&[90, 7, 0]).ends_with("2 invariants, each checked in 7 to 90 of them; 1 more did not apply"));
    }

    #[test]
    fn violation_names_its_node_and_leaves_other_invariants_untested() {
        let exploration = exploration_with_early_ack();
        assert_eq!(exploration.violations()[0].1.trace.len(), 4);

        let report = exploration.report();
        assert!(report.headline.starts_with("n1 acknowledged"), "{}", report.headline);
        let verdicts = report.properties.iter().map(|property| property.verdict()).dedup();
        assert_eq!(verdicts.collect_vec(), [Outcome::Fail, Outcome::Vacuous]);
    }
}
