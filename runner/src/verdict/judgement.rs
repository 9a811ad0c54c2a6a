//! Turns the checker's results into properties.

use tribunal_checker::{Consistency, JudgeError, Judgement, leases, locks, watches};
use tribunal_history::{Finding, Outcome, Property};
use tribunal_reports::{grouped, plural};

use super::{coverage, safety};

/// Returns the consistency model that a specification is checked by if no other is requested.
pub fn strongest(specification: &str) -> Consistency {
    tribunal_checker::specifications()
        .iter()
        .find(|known| known.name == specification)
        .map_or(Consistency::Linearizable, |known| known.consistency)
}

/// Specifications of services, which are checked by their own guarantees
/// instead of a consistency model, with the titles of their properties.
const SERVICES: [(&str, &str); 3] = [
    (
        leases::SPECIFICATION,
        "Leases stay alive while renewed, and expire afterward",
    ),
    (locks::SPECIFICATION, locks::TITLE),
    (watches::SPECIFICATION, watches::TITLE),
];

/// Returns the property of the checker, and adds its findings.
/// `model` names the property if the history could not be checked.
pub fn consistent(
    model: Consistency,
    judgement: Result<Judgement, JudgeError>,
    findings: &mut Vec<Finding>,
) -> Property {
    let (model, verdict, detail) = match judgement {
        Ok(judgement) => {
            let model = judgement.model();
            findings.extend(judgement.findings);
            let known = tribunal_checker::specifications()
                .iter()
                .find(|known| known.name == judgement.specification);
            let service = SERVICES.into_iter().find(|(name, _)| judgement.specification == *name);
            if let Some((name, title)) = known.and_then(|known| known.property()).or(service) {
                return safety(name, title, judgement.outcome, judgement.detail);
            }
            (model, judgement.outcome, judgement.detail)
        }
        Err(error) => (
            model.into(),
            Outcome::Error,
            format!("the history could not be checked: {error}"),
        ),
    };
    safety(model.name(), model.title(), verdict, detail)
}

/// Returns what the headline adds for a valid history in which no operation observed anything.
pub fn unseen(judgement: Option<&Judgement>) -> &'static str {
    match judgement.map(|judgement| judgement.outcome) {
        Some(Outcome::Vacuous) => ", none of which observed a value",
        _ => "",
    }
}

/// Returns the property that enough operations succeeded for the run to count as a test.
pub fn tested(ok: u64, ok_min: u64) -> Property {
    let verdict = match ok >= ok_min {
        true => Outcome::Pass,
        false => Outcome::Fail,
    };
    let detail = match ok {
        0 => "no operation succeeded, so nothing was tested".to_owned(),
        _ => format!(
            "{}{} succeeded (minimum {})",
            if ok < ok_min { "only " } else { "" },
            plural(ok, "operation"),
            grouped(ok_min)
        ),
    };
    coverage("enough-operations", "Enough operations", verdict, detail)
}
