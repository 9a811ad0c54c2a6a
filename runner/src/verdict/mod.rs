//! Properties, and the outcome that follows from them. Nothing here does any I/O.

mod assessment;
mod built_in;
pub(crate) mod headline;
mod judgement;
pub mod outcome;
pub mod sensitivity;
mod sum;
pub(crate) mod untested;

use tribunal_history::Outcome;

pub(crate) use self::assessment::{Assessment, caveat_property, harness_status, measurement_property};
pub(crate) use self::built_in::BuiltInProperty;
pub use self::headline::headline;
pub use self::judgement::{consistent, strongest, tested, unseen};
pub use crate::compat::verdict::*;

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
