//! The items that [`crate::verdict`] had in earlier releases.

use tribunal_checker::{CheckError, Consistency, HistoryVerdict};
use tribunal_history::report::RunOutcome;
use tribunal_history::{Finding, Outcome, Property, PropertyClass};

use crate::batch::earlier::read_property;
use crate::output;
use crate::verdict::{consistency_property, enough_operations_property};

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

/// Returns one line that says what failed, or what was shown.
pub fn headline(
    outcome: RunOutcome,
    properties: &[Property],
    findings: &[Finding],
    shown: impl FnOnce() -> String,
) -> String {
    output::headline(
        outcome,
        &Vec::from_iter(properties.iter().map(read_property)),
        findings,
        shown,
    )
}

/// Returns the property of the checker, and adds its findings. `model` names the property if the history could not be
/// checked.
pub fn consistent(
    model: Consistency,
    judgement: Result<HistoryVerdict, CheckError>,
    findings: &mut Vec<Finding>,
) -> Property {
    output::property(&consistency_property(model, judgement, findings))
}

/// Returns the property that enough operations succeeded for the run to count as a test.
pub fn tested(ok: u64, ok_min: u64) -> Property {
    output::property(&enough_operations_property(ok, ok_min))
}
