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

use crate::invariant::Invariant;
use crate::reachable::{REACHABLE_EVENTS, ReachableEvent};
use crate::settings::Settings;
use crate::state::State;
use crate::state_svg::render_svg;
use crate::step::Step;

/// The protocol within its bounds.
#[derive(Clone, Debug)]
pub struct Protocol {
    /// The bounds and possible events.
    pub settings: Settings,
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
    pub fn new(settings: Settings) -> Self {
        Self {
            settings,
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
        state.renamed(&state.canonical_names(self.settings.nodes))
    }
}

impl Model for Protocol {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![self.canonicalize(self.settings.founded())]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        if !self.stop.load(Ordering::Relaxed) {
            self.settings.steps(state, steps);
        }
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        self.settings.take(state, step).map(|state| self.canonicalize(state))
    }

    fn format_action(&self, step: &Step) -> String {
        step.words()
    }

    fn format_step(&self, before: &State, step: Step) -> Option<String> {
        let after = self.settings.take(before, step)?;
        Some(step.sentence(before, &after))
    }

    fn as_svg(&self, path: Path<State, Step>) -> Option<String> {
        Some(render_svg(&self.settings, path.last_state()))
    }

    fn properties(&self) -> Vec<Property<Self>> {
        // In the browser, properties have the same titles as in the report.
        let name = if self.keeps_names {
            Invariant::title
        } else {
            Invariant::id
        };

        let invariants = Invariant::ALL.into_iter().zip(HOLDS);
        let invariants = invariants.map(|(invariant, holds)| Property::always(name(invariant), holds));

        // These show that the bounds are wide enough to put the invariants to the test.
        let events = REACHABLE_EVENTS
            .iter()
            .filter(|event| (event.is_possible)(&self.settings));
        invariants
            .chain(events.map(|ReachableEvent { name, happens, .. }| Property::sometimes(name, *happens)))
            .collect()
    }
}

type StatePredicate = fn(&Protocol, &State) -> bool;

/// The condition of each invariant, in the order of [`Invariant::ALL`]. stateright takes function pointers, which
/// cannot capture the invariant, so its bit is a const parameter.
const HOLDS: [StatePredicate; Invariant::ALL.len()] = [
    invariant_holds::<0>,
    invariant_holds::<1>,
    invariant_holds::<2>,
    invariant_holds::<3>,
    invariant_holds::<4>,
    invariant_holds::<5>,
    invariant_holds::<6>,
    invariant_holds::<7>,
    invariant_holds::<8>,
    invariant_holds::<9>,
    invariant_holds::<10>,
    invariant_holds::<11>,
];

/// Returns false only for the first state that violates the invariant; see [`Protocol::told`].
fn invariant_holds<const BIT: u16>(protocol: &Protocol, state: &State) -> bool {
    let bit = 1 << BIT;
    state.violated & bit == 0 || protocol.told.fetch_or(bit, Ordering::Relaxed) & bit != 0
}
