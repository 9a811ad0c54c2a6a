//! The items that [`crate::verdict`] had in earlier releases.

use tribunal_history::{Outcome, Property, PropertyClass};

pub use crate::checks::observations::{
    ENDED_BEFORE_FINAL_READS, FaultyCode, Observations, Observations as Observed, troubles,
};
pub use crate::support::{counted, grouped};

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
