//! The protocol in the form that stateright explores.
//!
//! stateright starts from the initial state, applies every enabled step, and skips states that it has already seen.
//! The rules in `protocol.rs` mark violations in the state itself, so each invariant here only tests a bit.
//!
//! States that differ only in the names of nodes behave alike. Each state therefore gets its [canonical
//! names](State::canonical_names) before stateright sees it (symmetry reduction):
//!
//! ```text
//! step      roles after the step           canonical state
//! Stand n1  candidate, follower, follower  candidate, follower, follower
//! Stand n3  follower, follower, candidate  candidate, follower, follower (already seen)
//! ```
//!
//! A node's name can thus change at every step. [`tell`](crate::trace::tell) restores stable names in a counterexample.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};

use stateright::{Model, Path, Property};

use crate::event::{Event, ModelState};
use crate::invariant::Invariant;
use crate::reachable::{delayed_message_properties, reachability_properties};
use crate::scope::Scope;
use crate::state::State;
use crate::state_svg::render_svg;
use crate::step::Step;

/// The protocol within its bounds, without delayed messages.
#[derive(Clone, Debug)]
pub struct Protocol {
    /// The bounds and possible events.
    pub scope: Scope,
    /// True if nodes keep their names, for browsing one state after the other. This increases the number of states.
    pub keeps_names: bool,
    /// Ends a search when it is set, since no step is possible anymore.
    pub stop: Arc<AtomicBool>,
    /// Invariants whose first violation is known. stateright keeps the last one that it finds, but the first is the
    /// shortest.
    pub told: Arc<AtomicU16>,
}

impl Protocol {
    /// Creates a model that is not explored yet.
    pub fn new(scope: Scope) -> Self {
        Self {
            scope,
            keeps_names: false,
            stop: Arc::default(),
            told: Arc::default(),
        }
    }

    /// Returns the state with its canonical node names.
    pub(crate) fn canonicalize(&self, state: State) -> State {
        if self.keeps_names {
            return state;
        }
        state.renamed(&state.canonical_names(self.scope.nodes))
    }
}

impl Model for Protocol {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![self.canonicalize(self.scope.founded())]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        if !self.stop.load(Ordering::Relaxed) {
            self.scope.steps(state, steps);
        }
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        self.scope.take(state, step).map(|state| self.canonicalize(state))
    }

    fn format_action(&self, step: &Step) -> String {
        step.words()
    }

    fn format_step(&self, before: &State, step: Step) -> Option<String> {
        let after = self.scope.take(before, step)?;
        Some(step.sentence(before, &after))
    }

    fn as_svg(&self, path: Path<State, Step>) -> Option<String> {
        Some(render_svg(&self.scope, &(*path.last_state()).into()))
    }

    fn properties(&self) -> Vec<Property<Self>> {
        cluster_properties(self, &self.scope)
    }
}

/// The protocol with all events of a scope. Searches and the explorer use it.
#[derive(Clone, Debug)]
pub(crate) struct RaftModel {
    pub scope: Scope,
    pub protocol: Protocol,
}

impl RaftModel {
    pub(crate) fn new(scope: &Scope) -> Self {
        Self {
            scope: scope.clone(),
            protocol: Protocol::new(scope.clone()),
        }
    }

    fn canonicalize(&self, state: &ModelState) -> ModelState {
        if self.protocol.keeps_names {
            return *state;
        }
        state.renamed(&state.cluster.canonical_names(self.scope.nodes))
    }
}

impl Model for RaftModel {
    type State = ModelState;
    type Action = Event;

    fn init_states(&self) -> Vec<ModelState> {
        let states = self.scope.initial_states();
        states.iter().map(|state| self.canonicalize(state)).collect()
    }

    fn actions(&self, state: &ModelState, events: &mut Vec<Event>) {
        if !self.protocol.stop.load(Ordering::Relaxed) {
            self.scope.events(state, events);
        }
    }

    fn next_state(&self, state: &ModelState, event: Event) -> Option<ModelState> {
        self.scope.apply(state, event).map(|state| self.canonicalize(&state))
    }

    fn format_action(&self, event: &Event) -> String {
        event.words()
    }

    fn format_step(&self, before: &ModelState, event: Event) -> Option<String> {
        let after = self.scope.apply(before, event)?;
        Some(event.sentence(before, &after))
    }

    fn as_svg(&self, path: Path<ModelState, Event>) -> Option<String> {
        Some(render_svg(&self.scope, path.last_state()))
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = cluster_properties(self, &self.scope);
        properties.extend(delayed_message_properties(&self.scope));
        properties
    }
}

/// A model whose states contain a cluster. Such models share their properties.
pub(crate) trait ClusterModel: Model {
    fn protocol(&self) -> &Protocol;
    fn cluster(state: &Self::State) -> &State;
}

impl ClusterModel for Protocol {
    fn protocol(&self) -> &Protocol {
        self
    }

    fn cluster(state: &State) -> &State {
        state
    }
}

impl ClusterModel for RaftModel {
    fn protocol(&self) -> &Protocol {
        &self.protocol
    }

    fn cluster(state: &ModelState) -> &State {
        &state.cluster
    }
}

/// The condition of a property.
pub(crate) type StatePredicate<M> = fn(&M, &<M as Model>::State) -> bool;

/// Returns the invariants that the scope exercises, and the situations that it must reach.
fn cluster_properties<M: ClusterModel>(model: &M, scope: &Scope) -> Vec<Property<M>> {
    // In the browser, properties have the same titles as in the report.
    let name = if model.protocol().keeps_names {
        Invariant::title
    } else {
        Invariant::id
    };

    // stateright takes function pointers, which cannot capture the invariant, so its bit is a const parameter.
    let conditions: [StatePredicate<M>; Invariant::ALL.len()] = [
        invariant_holds::<M, 0>,
        invariant_holds::<M, 1>,
        invariant_holds::<M, 2>,
        invariant_holds::<M, 3>,
        invariant_holds::<M, 4>,
        invariant_holds::<M, 5>,
        invariant_holds::<M, 6>,
        invariant_holds::<M, 7>,
        invariant_holds::<M, 8>,
        invariant_holds::<M, 9>,
        invariant_holds::<M, 10>,
        invariant_holds::<M, 11>,
    ];
    let invariants = Invariant::ALL.into_iter().zip(conditions);
    invariants
        .filter(|(invariant, _)| scope.exercises(*invariant))
        .map(|(invariant, holds)| Property::always(name(invariant), holds))
        .chain(reachability_properties(scope))
        .collect()
}

/// Returns false only for the first state that violates the invariant; see [`Protocol::told`].
fn invariant_holds<M: ClusterModel, const BIT: u16>(model: &M, state: &M::State) -> bool {
    let bit = 1 << BIT;
    M::cluster(state).violated & bit == 0 || model.protocol().told.fetch_or(bit, Ordering::Relaxed) & bit != 0
}
