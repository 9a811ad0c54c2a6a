//! Checks a history against a model of your own: implement [`Model`], record with a [`Recorder`], and call [`check`].
//!
//! The [front page](crate) has a complete example. [`History::parse`] reads a history that was recorded elsewhere.

use std::fmt::Debug;
use std::hash::Hash;

mod adapter;
mod decide;
mod excerpt;
mod guided;
mod history;
#[cfg(feature = "page")]
mod page;
mod recorder;
#[cfg(any(test, feature = "stateright"))]
mod sequential;
#[cfg(test)]
mod tests;
mod verdict;

pub use decide::sensitivity;
pub use history::History;
pub use recorder::{Call, Recorder};
#[cfg(any(test, feature = "stateright"))]
pub use sequential::Sequential;
pub use tribunal_history::{Event, Operation, Outcome, Value};
pub use verdict::{Verdict, check, check_with};

/// The sequential behavior of an object: an initial state and a step function.
///
/// Every method must be deterministic. The search also tries orders that never happened, so a step must not panic on an
/// operation that is impossible in a state. Return a result that no client records, or no [outcomes](Self::outcomes).
pub trait Model: Clone + Send + Sync + 'static {
    /// The state of one object.
    type State: Clone + Eq + Hash + Debug + Send + Sync + 'static;
    /// An operation with its arguments.
    type Op: Clone + Eq + Hash + Debug + Send + Sync + 'static;
    /// The result of an operation.
    type Ret: Clone + Eq + Hash + Debug + Send + Sync + 'static;

    /// Returns the initial state.
    fn initial(&self) -> Self::State;

    /// Applies `op` to `state` and returns its result.
    fn step(&self, state: &mut Self::State, op: &Self::Op) -> Self::Ret;

    /// Appends every pair of a next state and a result that `op` may have in `state`. The default is the one pair that
    /// [`step`](Self::step) computes; override it if there can be several, or none.
    ///
    /// `recorded` is the result that the client got, unless the operation is indeterminate. You need it only if there
    /// are too many results to list, as with "any higher number": append the recorded one if it is allowed.
    fn outcomes(
        &self,
        state: &Self::State,
        op: &Self::Op,
        recorded: Option<&Self::Ret>,
        outcomes: &mut Vec<(Self::State, Self::Ret)>,
    ) {
        let _ = recorded;
        let mut next = state.clone();
        let ret = self.step(&mut next, op);
        outcomes.push((next, ret));
    }

    /// Returns the key of the object that `op` concerns, if the system consists of independent objects. Each key starts
    /// in the initial state and is checked separately, which is much faster.
    fn partition(&self, op: &Self::Op) -> Option<String> {
        let _ = op;
        None
    }

    /// Returns whether `op` never changes the state. This makes searches faster and counterexamples smaller.
    fn is_read(&self, op: &Self::Op) -> bool {
        let _ = op;
        false
    }

    /// Describes an operation and, if it is known, its result. The default uses `Debug`.
    fn describe_operation(&self, op: &Self::Op, ret: Option<&Self::Ret>) -> String {
        match ret {
            Some(ret) => format!("{op:?} → {ret:?}"),
            None => format!("{op:?}"),
        }
    }

    /// Describes a state. The default uses `Debug`.
    fn describe_state(&self, state: &Self::State) -> String {
        format!("{state:?}")
    }

    /// Announces steps that the search is about to take, so that a model in another process can batch them. Only such
    /// a model needs it.
    fn prefetch(&self, steps: &mut dyn Iterator<Item = (&Self::State, &Self::Op)>) {
        let _ = steps;
    }
}
