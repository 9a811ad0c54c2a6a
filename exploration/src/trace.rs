//! Traces: steps from the founding of the cluster, with constant names of nodes.

use crate::invariant::Invariant;
use crate::model::Protocol;
use crate::settings::Settings;
use crate::state::{NodeRenaming, State};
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

/// A trace to the violation of an invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Counterexample {
    /// The violated invariant.
    pub invariant: Invariant,
    /// The steps from the founding of the cluster to the violation.
    pub steps: Vec<TraceStep>,
}

/// Takes steps one after the other, from the founding of the cluster. Steps that change nothing are left out.
pub fn follow(settings: &Settings, steps: impl IntoIterator<Item = Step>) -> Vec<TraceStep> {
    let mut state = settings.founded();
    let mut taken = Vec::new();
    for step in steps {
        let Some(next) = settings.take(&state, step) else {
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
pub fn possible(settings: &Settings, steps: impl IntoIterator<Item = Step>) -> (Vec<Step>, State) {
    let mut state = settings.founded();
    let mut taken = Vec::new();
    let mut possible = Vec::new();
    for step in steps {
        possible.clear();
        settings.steps(&state, &mut possible);
        if possible.contains(&step)
            && let Some(next) = settings.take(&state, step)
        {
            taken.push(step);
            state = next;
        }
    }
    (taken, state)
}

/// Converts a trace with canonical node names to the names that the nodes had at the founding.
pub fn tell(protocol: &Protocol, steps: impl IntoIterator<Item = Step>) -> Vec<TraceStep> {
    let founded = protocol.settings.founded();
    let count = protocol.settings.nodes;
    let mut own = founded.canonical_names(count).undone();
    let mut state = protocol.canonicalize(founded);
    let mut named = Vec::new();
    for step in steps {
        let next = protocol.settings.take(&state, step);
        named.push(step.renamed(|index| own.of(index)));
        if let Some(next) = next {
            let names = if protocol.keeps_names {
                NodeRenaming::default()
            } else {
                next.canonical_names(count)
            };
            state = next.renamed(&names);
            own = names.undone().then(&own);
        }
    }
    follow(&protocol.settings, named)
}
