//! Traces: steps from the founding of the cluster, with constant names of nodes.

use crate::event::{Event, ModelState};
use crate::invariant::Invariant;
use crate::model::Protocol;
use crate::scope::Scope;
use crate::state::{NODES_MAX, NodeIndex, NodeRenaming, State};
use crate::step::Step;

/// A step that was taken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceStep {
    /// The step.
    pub step: Step,
    /// The state after it.
    pub state: State,
    /// Description of what happened, for display.
    pub sentence: String,
}

/// An event that has happened.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TraceEvent {
    /// The event.
    pub event: Event,
    /// The state after it.
    pub state: ModelState,
    /// Description of what happened, for display.
    pub sentence: String,
}

impl From<&TraceStep> for TraceEvent {
    fn from(taken: &TraceStep) -> Self {
        Self {
            event: Event::Step(taken.step),
            state: taken.state.into(),
            sentence: taken.sentence.clone(),
        }
    }
}

/// A trace to the violation of an invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Violation {
    /// The violated invariant.
    pub invariant: Invariant,
    /// The events from the founding of the cluster to the violation.
    pub trace: Vec<TraceEvent>,
}

impl Violation {
    /// Returns the steps of the trace, or `None` if it has a delayed message.
    pub fn steps(&self) -> Option<Vec<TraceStep>> {
        without_delays(&self.trace)
    }

    /// Returns the node that violated the invariant, if the last event shows which one did.
    pub fn culprit(&self) -> Option<NodeIndex> {
        let [.., before, last] = self.trace.as_slice() else {
            return None;
        };
        let committed = last.state.cluster.committed;
        (0..NODES_MAX as NodeIndex).find(|node| {
            let old = before.state.cluster.node(*node);
            let new = last.state.cluster.node(*node);
            match self.invariant {
                Invariant::LeaderHasAll => {
                    new.leads()
                        && new.vote.term > committed.last_term()
                        && !new.log.starts_with(&committed)
                        && (!old.leads() || committed != before.state.cluster.committed)
                }
                Invariant::OneLeader => new.leads() && !old.leads(),
                Invariant::AcknowledgedOnQuorum | Invariant::CommittedOnQuorum | Invariant::CommitsOwnTerm => {
                    new.leads() && new != old
                }
                Invariant::CommittedKept | Invariant::BootIsFold => !new.log.starts_with(&old.log),
                Invariant::VotesKept => new.vote != old.vote,
                _ => false,
            }
        })
    }
}

impl Scope {
    /// Applies events one after the other. Those that change nothing are left out.
    pub(crate) fn follow(&self, mut state: ModelState, events: impl IntoIterator<Item = Event>) -> Vec<TraceEvent> {
        let mut trace = Vec::new();
        for event in events {
            let Some(next) = self.apply(&state, event) else {
                continue;
            };
            trace.push(TraceEvent {
                event,
                state: next,
                sentence: event.sentence(&state, &next),
            });
            state = next;
        }
        trace
    }

    /// Converts a trace with canonical node names to the names that the nodes have in `initial`.
    pub(crate) fn restore_names(
        &self,
        initial: ModelState,
        events: impl IntoIterator<Item = Event>,
    ) -> Vec<TraceEvent> {
        let mut names = NodeRenaming::default();
        let mut state = initial;
        let mut renamed = Vec::new();
        for event in events {
            let canonical = state.cluster.canonical_names(self.nodes);
            state = state.renamed(&canonical);
            names = canonical.undone().then(&names);

            renamed.push(event.renamed(&names));
            state = self.apply(&state, event).unwrap_or(state);
        }
        self.follow(initial, renamed)
    }
}

/// Takes steps one after the other, from the founding of the cluster. Steps that change nothing are left out.
pub fn follow(scope: &Scope, steps: impl IntoIterator<Item = Step>) -> Vec<TraceStep> {
    let mut state = scope.founded();
    let mut taken = Vec::new();
    for step in steps {
        let Some(next) = scope.take(&state, step) else {
            continue;
        };
        taken.push(TraceStep {
            step,
            state: next,
            sentence: step.sentence(&state, &next),
        });
        state = next;
    }
    taken
}

/// Returns the steps that are possible when their turn comes, and the state to which they lead.
pub fn possible(scope: &Scope, steps: impl IntoIterator<Item = Step>) -> (Vec<Step>, State) {
    let mut state = scope.founded();
    let mut taken = Vec::new();
    let mut possible = Vec::new();
    for step in steps {
        possible.clear();
        scope.steps(&state, &mut possible);
        if possible.contains(&step)
            && let Some(next) = scope.take(&state, step)
        {
            taken.push(step);
            state = next;
        }
    }
    (taken, state)
}

/// Converts a trace with canonical node names to the names that the nodes had at the founding.
pub fn tell(protocol: &Protocol, steps: impl IntoIterator<Item = Step>) -> Vec<TraceStep> {
    let scope = &protocol.scope;
    if protocol.keeps_names {
        return follow(scope, steps);
    }

    let events = steps.into_iter().map(Event::Step);
    let trace = scope.restore_names(scope.founded().into(), events);
    without_delays(&trace).unwrap_or_default()
}

/// Returns the steps of a trace, or `None` if it has a delayed message.
pub(crate) fn without_delays(trace: &[TraceEvent]) -> Option<Vec<TraceStep>> {
    let steps = trace.iter().map(|taken| match taken.event {
        Event::Step(step) => Some(TraceStep {
            step,
            state: taken.state.cluster,
            sentence: taken.sentence.clone(),
        }),
        _ => None,
    });
    steps.collect()
}
