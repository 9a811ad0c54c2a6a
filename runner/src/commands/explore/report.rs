//! Searches the model, and reports the result in the same form as that of a run.

use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use itertools::Itertools as _;
use tribunal_exploration::{
    Counterexample, Defect, Invariant, Progress, Search, SearchResult, Settings, State, Step, TraceStep, explore, walk,
};
use tribunal_history::picture::{Basis, Holding, MemberPicture, Standing};
use tribunal_history::text::plural;
use tribunal_history::{
    AnomalyClass, Finding, LogIndex, MemberId, NodeId, Picture, Property, Sequence, SequenceStep, Term,
};

use crate::output::report::ReportWithoutHistory;
use crate::support::grouped;
use crate::verdict::{Assessment, BuiltInProperty, measurement_property};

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
    settings: Settings,
    /// The states and violations that were found.
    explored: SearchResult,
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
    defect: Option<Defect>,
    parts: Vec<LayerResult>,
}

impl Exploration {
    /// Starts an exploration of a model with this planted bug.
    pub fn new(defect: Option<Defect>) -> Self {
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
        settings: Settings,
        threads: NonZeroUsize,
        should_stop: &mut (dyn FnMut(&Progress) -> Option<StopReason> + Send),
    ) -> anyhow::Result<Progress> {
        let until = self.defect.map(|defect| defect.harm());
        let mut stopped = None;
        let explored = explore(&settings, Search { threads, until }, |progress| {
            stopped = should_stop(&progress);
            stopped.is_none()
        })?;
        let progress = explored.progress;
        self.parts.push(LayerResult {
            name,
            settings,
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
        settings: Settings,
        seed: u64,
        depth: u64,
        time_limit: Duration,
        interrupted: &AtomicBool,
    ) -> anyhow::Result<(u64, u64)> {
        let began = Instant::now();
        let walked = walk(&settings, seed, depth, |_| {
            began.elapsed() < time_limit && !interrupted.load(Ordering::SeqCst)
        })?;
        let is_interrupted = interrupted.load(Ordering::SeqCst) && walked.violation.is_none();
        self.parts.push(LayerResult {
            name: "walk",
            settings,
            explored: SearchResult {
                progress: Progress {
                    distinct: walked.steps,
                    generated: walked.steps,
                    depth,
                    took: began.elapsed(),
                },
                is_complete: false,
                violations: walked.violation.into_iter().collect(),
                happened: Vec::new(),
            },
            stopped: is_interrupted.then_some(StopReason::Interrupted),
            traces: Some(walked.ways),
        });
        Ok((walked.ways, walked.steps))
    }

    /// Returns true if a search was interrupted.
    pub fn is_interrupted(&self) -> bool {
        let mut reasons = self.parts.iter().map(|part| part.stopped);
        reasons.any(|reason| reason == Some(StopReason::Interrupted))
    }

    /// Returns the violations with the bounds of their searches. The one that the planted bug must cause comes first.
    pub fn violations(&self) -> Vec<(&Settings, &Counterexample)> {
        let parts = self.parts.iter();
        let violations = parts.flat_map(|part| part.explored.violations.iter().map(|found| (&part.settings, found)));
        let harm = self.defect.map(|defect| defect.harm());
        let sorted = violations.sorted_by_key(|(_, violation)| harm != Some(violation.invariant));
        sorted.collect()
    }

    /// Returns the report of all searches.
    pub fn report(&self) -> ReportWithoutHistory {
        let parts = &self.parts;
        let violations = self.violations();
        let mut properties = Invariant::ALL
            .map(|invariant| invariant_property(invariant, parts))
            .to_vec();
        properties.extend(parts.iter().map(coverage_property));
        let states = grouped(parts.iter().map(|part| part.explored.progress.distinct).sum());
        let headline = match violations.first() {
            Some((_, first)) => format!(
                "{} (after {})",
                describe_violation(first),
                plural(first.steps.len(), "step")
            ),
            None if parts.iter().any(|part| part.traces.is_some()) => format!("no violation in {states} random steps"),
            None if parts.iter().all(LayerResult::is_complete_without_violation) => {
                format!("every invariant holds in all {states} states within the bounds")
            }
            None => format!("no violation in {states} states, but the search is incomplete"),
        };
        let (findings, traces) = violations
            .into_iter()
            .map(|(settings, found)| {
                (
                    counterexample_finding(settings, found),
                    Some(trace_to_sequence_diagram(settings, &found.steps)),
                )
            })
            .unzip();
        ReportWithoutHistory {
            name: "explore",
            workload: parts.iter().map(|part| part.name).join(", "),
            system: "the protocol model".to_owned(),
            nodes: parts.iter().map(|part| part.settings.nodes).max().unwrap_or(0).into(),
            defect: self.defect.map(|defect| defect.name().to_owned()),
            started: self.started,
            took: parts.iter().map(|part| part.explored.progress.took).sum(),
            headline,
            properties,
            findings,
            traces,
            interrupted: self.is_interrupted(),
        }
    }
}

/// Returns the property for an invariant, over all parts in which it can be violated.
fn invariant_property(invariant: Invariant, parts: &[LayerResult]) -> Property {
    let speaks = |part: &&LayerResult| match invariant {
        Invariant::ReadIndexFresh | Invariant::ReadsConfirmed => part.settings.has_reads,
        Invariant::AcknowledgedOnQuorum => part.settings.has_writes,
        _ => true,
    };
    let broken = parts.iter().find_map(|part| {
        let found = part
            .explored
            .violations
            .iter()
            .find(|violation| violation.invariant == invariant)?;
        Some((part, found))
    });
    let about: Vec<&LayerResult> = parts.iter().filter(speaks).collect();
    let states: u64 = about.iter().map(|part| part.explored.progress.distinct).sum();
    let assessment = if let Some((part, violation)) = broken {
        let steps = violation.steps.len();
        Assessment::violated(format!(
            "violated after {steps} ({})",
            part.settings,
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
    } else {
        Assessment::undecided(format!("no violation in the first {} states", grouped(states)))
    };
    BuiltInProperty::ModelInvariant.property_with_name(invariant.id(), invariant.title(), assessment)
}

/// Returns the property that a part was explored completely, and reached the events that make it worth exploring.
fn coverage_property(part: &LayerResult) -> Property {
    let explored = &part.explored;
    let never: Vec<&str> = explored
        .happened
        .iter()
        .filter(|(_, happened)| !happened)
        .map(|(name, _)| *name)
        .collect();
    let states = grouped(explored.progress.distinct);
    if let Some(traces) = part.traces {
        let detail = format!("{} traces, {states} steps, with {}", grouped(traces), part.settings);
        return measurement_property("walked", "Random traces were explored", detail);
    }
    let assessment = if explored.is_complete && !never.is_empty() {
        Assessment::untested(format!(
            "the bounds are too small; these situations never occurred: {}",
            never.join("; ")
        ))
        .fail_if_untested()
    } else if explored.is_complete {
        Assessment::from_observation_count(
            explored.progress.distinct,
            format!(
                "all {states} states with {}, up to {} steps",
                part.settings, explored.progress.depth
            ),
        )
    } else {
        let after = format!("after {states} states ({})", part.settings);
        match part.stopped {
            Some(stopped) => Assessment::undecided(format!("{stopped}, {after}")),
            None => Assessment::untested(format!("stopped at the first violation, {after}")),
        }
    };
    let title = format!("Exhaustive search ({})", part.name);
    BuiltInProperty::ModelCoverage.property_with_name(&format!("explored-{}", part.name), &title, assessment)
}

/// Describes a violation. If exactly one leader lacks an entry, it names that leader.
fn describe_violation(violation: &Counterexample) -> String {
    let nodes = violation
        .steps
        .last()
        .into_iter()
        .flat_map(|last| (1..).zip(&last.state.nodes));
    let leaders: Vec<u8> = nodes
        .filter(|(_, node)| node.leads())
        .map(|(number, _)| number)
        .collect();
    match (violation.invariant, leaders.as_slice()) {
        (Invariant::LeaderHasAll, [only]) => violation.invariant.violation(&format!("n{only}")),
        (invariant, _) => invariant.violation("a node"),
    }
}

fn counterexample_finding(settings: &Settings, violation: &Counterexample) -> Finding {
    let sentence = format!(
        "In the model, {}. Search limits: {settings}.",
        describe_violation(violation)
    );
    Finding {
        context: format!("Shortest trace: {}.", format_trace_on_one_line(&violation.steps)),
        picture: violation
            .steps
            .last()
            .map(|last| to_cluster_state(&last.state, settings.nodes)),
        ..Finding::new(violation.invariant.id(), AnomalyClass::BrokenPromise, sentence)
    }
}

/// Formats the steps of a trace in one line.
pub(super) fn format_trace_on_one_line(trace: &[TraceStep]) -> String {
    let step = |(number, taken): (u32, &TraceStep)| format!("({number}) {}", taken.sentence);
    (1..).zip(trace).map(step).join("; ")
}

/// Returns the name of the node with this index in the model.
pub(super) fn node_id(index: u8) -> NodeId {
    NodeId(u16::from(index) + 1)
}

/// Returns a trace of the model as steps to draw.
pub(super) fn trace_to_sequence_diagram(settings: &Settings, trace: &[TraceStep]) -> Sequence {
    let steps = trace.iter().map(|taken| {
        // The arrow of a vote or of a later term is the response, which is what the step describes.
        let (from, to) = match (taken.step, taken.step.between()) {
            (Step::Vote { .. } | Step::Learn { .. }, (asker, Some(responder))) => (responder, Some(asker)),
            (_, request) => request,
        };
        SequenceStep {
            from: node_id(from),
            to: to.map(node_id),
            is_crash: matches!(taken.step, Step::Crash { .. }),
            leaders: (0..settings.nodes)
                .filter(|node| taken.state.node(*node).leads())
                .map(node_id)
                .collect(),
            text: taken.sentence.clone(),
        }
    });
    Sequence {
        nodes: (0..settings.nodes).map(node_id).collect(),
        steps: steps.collect(),
    }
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
    use super::*;

    #[test]
    fn invariants_and_model_coverage_pass_only_if_exercised() {
        let invariant = Invariant::AcknowledgedOnQuorum;
        let layer = |distinct, is_violated: bool| LayerResult {
            name: "members",
            settings: Settings {
                has_writes: true,
                ..tribunal_exploration::Layer::Members.settings()
            },
            explored: SearchResult {
                progress: Progress {
                    distinct,
                    generated: distinct,
                    depth: 1,
                    took: Duration::ZERO,
                },
                is_complete: true,
                violations: Vec::from_iter(is_violated.then_some(Counterexample {
                    invariant,
                    steps: Vec::new(),
                })),
                happened: vec![("a leader is elected", distinct > 1)],
            },
            stopped: None,
            traces: None,
        };
        let layers = [layer(9, false), layer(9, true), layer(0, false)];
        BuiltInProperty::ModelInvariant
            .assert_expected_outcomes(layers.map(|layer| invariant_property(invariant, &[layer])));
        BuiltInProperty::ModelCoverage
            .assert_expected_outcomes([9, 1].map(|states| coverage_property(&layer(states, false))));
    }
}
