//! Properties, and the outcome that follows from them. Nothing here does any I/O.

mod assessed;
mod assessment;
mod built_in;
mod cause;
mod failure;
mod judgement;
mod note;
mod order;
pub mod outcome;
pub mod sensitivity;
mod subjects;
mod sum;
pub mod untested;

use tribunal_history::Outcome;

pub use self::assessed::Assessed;
pub use self::assessed::StoredAssessment;
pub use self::assessment::Assessment;
pub use self::assessment::Gap;
pub use self::assessment::harness_status;
pub use self::assessment::measurement_property;
pub(crate) use self::assessment::{Excuse, caveat_property};
pub use self::built_in::BuiltInProperty;
pub use self::cause::Cause;
pub use self::cause::NO_ERROR;
pub use self::cause::WORDS_SHOWN;
pub use self::cause::stable_words;
pub use self::failure::FailureId;
pub use self::failure::TestFailure;
pub use self::failure::identify_failures;
pub(crate) use self::failure::is_from_probe;
pub(crate) use self::judgement::unseen;
pub(crate) use self::judgement::{consistency_property, enough_operations_property, no_operations_property};
pub use self::note::Note;
pub(crate) use self::order::sort_causes_first;

/// Returns the rank of an outcome in a report: the worst comes first.
pub fn severity(outcome: Outcome) -> u8 {
    match outcome {
        Outcome::Fail => 0,
        Outcome::Error => 1,
        Outcome::Unknown => 2,
        Outcome::Vacuous => 3,
        Outcome::Pass => 4,
    }
}
