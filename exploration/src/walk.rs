//! Random traces, beyond the bounds that can be explored completely.

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use crate::invariant::Invariant;
use crate::settings::{OutOfRange, Settings};
use crate::step::Step;
use crate::trace::{Counterexample, follow, possible};

/// Result of random traces.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WalkResult {
    /// Number of traces.
    pub ways: u64,
    /// Number of steps in all traces.
    pub steps: u64,
    /// The first violation, without steps that it does not need.
    pub violation: Option<Counterexample>,
}

/// Runs random traces of at most `length` steps until one violates an invariant or `should_continue`, which is called before
/// each, returns false. The same seed gives the same traces.
///
/// # Errors
/// If the bounds exceed the capacity of the model.
pub fn walk(
    settings: &Settings,
    seed: u64,
    length: u64,
    mut should_continue: impl FnMut(&WalkResult) -> bool,
) -> Result<WalkResult, OutOfRange> {
    settings.check()?;
    let mut walked = WalkResult::default();
    while should_continue(&walked) {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        rng.set_stream(walked.ways);
        walked.ways += 1;
        let trace = random_trace(settings, &mut rng, length);
        walked.steps += trace.len() as u64;
        if let Some(invariant) = first_violated_invariant(settings, &trace) {
            walked.violation = Some(Counterexample {
                invariant,
                steps: follow(settings, shrink_trace(settings, trace, invariant)),
            });
            break;
        }
    }
    Ok(walked)
}

/// Returns one trace, which ends with a violation or when no step is possible.
fn random_trace(settings: &Settings, rng: &mut ChaCha8Rng, length: u64) -> Vec<Step> {
    let mut trace = Vec::new();
    let mut state = settings.founded();
    let mut steps = Vec::new();
    while (trace.len() as u64) < length && state.violated == 0 {
        steps.clear();
        settings.steps(&state, &mut steps);
        let next = loop {
            if steps.is_empty() {
                return trace;
            }
            let step = steps.swap_remove(rng.random_range(0..steps.len()));
            if let Some(next) = settings.take(&state, step) {
                trace.push(step);
                break next;
            }
        };
        state = next;
    }
    trace
}

/// Returns the first invariant that is violated at the end of a trace.
fn first_violated_invariant(settings: &Settings, trace: &[Step]) -> Option<Invariant> {
    let (_, end) = possible(settings, trace.iter().copied());
    Invariant::ALL
        .into_iter()
        .find(|invariant| end.violated & invariant.bit() != 0)
}

/// Removes each step without which the violation remains, from the last to the first, until none is left to remove.
fn shrink_trace(settings: &Settings, mut trace: Vec<Step>, invariant: Invariant) -> Vec<Step> {
    loop {
        let before = trace.len();
        for index in (0..before).rev() {
            let others = trace.iter().enumerate().filter(|(other, _)| *other != index);
            let (shorter, end) = possible(settings, others.map(|(_, step)| *step));
            if end.violated & invariant.bit() != 0 {
                trace = shorter;
            }
        }
        if trace.len() == before {
            return trace;
        }
    }
}
