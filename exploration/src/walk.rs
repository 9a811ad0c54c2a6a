//! Random traces, beyond the bounds that can be explored completely.

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use crate::event::{Event, ModelState};
use crate::invariant::Invariant;
use crate::scope::OutOfRange;
use crate::scope::Scope;
use crate::trace::Violation;

/// Result of random traces.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct WalkOutcome {
    /// Number of traces.
    pub traces: u64,
    /// Number of steps in all traces.
    pub steps: u64,
    /// The first violation, without steps that it does not need.
    pub violation: Option<Violation>,
}

impl Scope {
    /// Runs random traces of at most `length` steps until one violates an invariant or `should_continue`, which is
    /// called before each, returns false. The same seed gives the same traces.
    ///
    /// # Errors
    /// If the bounds exceed the capacity of the model.
    pub fn walk(
        &self,
        seed: u64,
        length: u64,
        mut should_continue: impl FnMut(&WalkOutcome) -> bool,
    ) -> Result<WalkOutcome, OutOfRange> {
        self.check()?;

        let initial_states = self.initial_states();
        let mut walked = WalkOutcome::default();
        while should_continue(&walked) {
            let mut rng = ChaCha8Rng::seed_from_u64(seed);
            rng.set_stream(walked.traces);
            let initial = initial_states[walked.traces as usize % initial_states.len()];
            walked.traces += 1;

            let trace = random_trace(self, initial, &mut rng, length);
            walked.steps += trace.len() as u64;
            if let Some(invariant) = first_violated_invariant(self, initial, &trace) {
                walked.violation = Some(Violation {
                    invariant,
                    trace: self.follow(initial, shrink_trace(self, initial, trace, invariant)),
                });
                break;
            }
        }
        Ok(walked)
    }
}

/// Returns one trace, which ends with a violation or when no step is possible.
fn random_trace(scope: &Scope, initial: ModelState, rng: &mut ChaCha8Rng, length: u64) -> Vec<Event> {
    let mut trace = Vec::new();
    let mut state = initial;
    let mut steps = Vec::new();
    while (trace.len() as u64) < length && state.cluster.violated == 0 {
        steps.clear();
        scope.events(&state, &mut steps);
        let next = loop {
            if steps.is_empty() {
                return trace;
            }
            let step = steps.swap_remove(rng.random_range(0..steps.len()));
            if let Some(next) = scope.apply(&state, step) {
                trace.push(step);
                break next;
            }
        };
        state = next;
    }
    trace
}

/// Returns the first invariant that is violated at the end of a trace.
fn first_violated_invariant(scope: &Scope, initial: ModelState, trace: &[Event]) -> Option<Invariant> {
    let (_, end) = possible_events(scope, initial, trace.iter().copied());
    Invariant::ALL
        .into_iter()
        .find(|invariant| end.cluster.violated & invariant.bit() != 0)
}

/// Removes each step without which the violation remains, from the last to the first, until none is left to remove.
fn shrink_trace(scope: &Scope, initial: ModelState, mut trace: Vec<Event>, invariant: Invariant) -> Vec<Event> {
    loop {
        let before = trace.len();
        for index in (0..before).rev() {
            let others = trace.iter().enumerate().filter(|(other, _)| *other != index);
            let (shorter, end) = possible_events(scope, initial, others.map(|(_, step)| *step));
            if end.cluster.violated & invariant.bit() != 0 {
                trace = shorter;
            }
        }
        if trace.len() == before {
            return trace;
        }
    }
}

/// Returns the events that are possible when their turn comes, and the state to which they lead.
fn possible_events(
    scope: &Scope,
    mut state: ModelState,
    events: impl Iterator<Item = Event>,
) -> (Vec<Event>, ModelState) {
    let mut taken = Vec::new();
    let mut possible = Vec::new();
    for event in events {
        possible.clear();
        scope.events(&state, &mut possible);
        if possible.contains(&event)
            && let Some(next) = scope.apply(&state, event)
        {
            taken.push(event);
            state = next;
        }
    }
    (taken, state)
}
