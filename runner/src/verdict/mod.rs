//! Properties, and the outcome that follows from them. Nothing here does any I/O.

pub(crate) mod aspect;
pub(crate) mod headline;
mod judgement;
pub mod outcome;
pub mod sensitivity;

use tribunal_history::{Outcome, Property, PropertyClass};

pub use self::headline::headline;
pub use self::judgement::{consistent, strongest, tested, unseen};
pub use crate::compat::verdict::*;

/// Creates a property.
pub fn property(id: &str, title: &str, class: PropertyClass, verdict: Outcome, detail: String) -> Property {
    Property {
        id: id.to_owned(),
        title: title.to_owned(),
        class,
        verdict,
        detail,
    }
}

/// Creates a safety property.
pub fn safety(id: &str, title: &str, verdict: Outcome, detail: String) -> Property {
    property(id, title, PropertyClass::Safety, verdict, detail)
}

/// Creates a coverage property.
pub fn coverage(id: &str, title: &str, verdict: Outcome, detail: String) -> Property {
    property(id, title, PropertyClass::Coverage, verdict, detail)
}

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
