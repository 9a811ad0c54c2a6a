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
mod sum;
pub(crate) mod untested;

use tribunal_history::Outcome;

pub(crate) use self::assessed::{Assessed, StoredAssessment};
pub(crate) use self::assessment::{Assessment, Excuse, Gap, caveat_property, harness_status, measurement_property};
pub(crate) use self::built_in::BuiltInProperty;
pub(crate) use self::cause::{Cause, NO_ERROR, WORDS_SHOWN, stable_words};
#[cfg(feature = "bundled")]
pub(crate) use self::failure::equivalent_properties;
pub(crate) use self::failure::{FailureId, TestFailure, identify_failures, is_from_probe};
pub(crate) use self::judgement::unseen;
pub(crate) use self::judgement::{consistency_property, enough_operations_property, no_operations_property};
pub(crate) use self::note::Note;
pub(crate) use self::order::sort_causes_first;

/// Returns the rank of an outcome in a report: the worst comes first.
pub(crate) fn severity(outcome: Outcome) -> u8 {
    match outcome {
        Outcome::Fail => 0,
        Outcome::Error => 1,
        Outcome::Unknown => 2,
        Outcome::Vacuous => 3,
        Outcome::Pass => 4,
    }
}
