//! Turns the checker's results into properties.

use tribunal_checker::{CheckError, Consistency, HistoryVerdict, leases, locks, watches};
use tribunal_history::{Finding, Outcome};
use tribunal_reports::{grouped, plural};

use super::Assessed;
use super::{Assessment, BuiltInProperty};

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
pub(crate) fn consistency_property(
    model: Consistency,
    judgement: Result<HistoryVerdict, CheckError>,
    findings: &mut Vec<Finding>,
) -> Assessed {
    let judgement = match judgement {
        Ok(judgement) => judgement,
        Err(error) => {
            let error = Assessment::error(format!("the history could not be checked: {error}"));
            return BuiltInProperty::Consistency.property_with_name(model.name(), model.title(), error);
        }
    };

    let mut specifications = tribunal_checker::specifications().iter();
    let known = specifications.find(|known| known.name == judgement.specification);
    let service = SERVICES.into_iter().find(|(name, _)| judgement.specification == *name);
    let model = judgement.consistency;
    let (id, title) = known
        .and_then(|known| known.property())
        .or(service)
        .unwrap_or((model.name(), model.title()));

    // Each engine already reports a history in which nothing was observed as vacuous.
    let succeeded = judgement
        .operations
        .saturating_sub(judgement.indeterminate + judgement.failed);
    findings.extend(judgement.findings);
    BuiltInProperty::Consistency.property_with_name(
        id,
        title,
        Assessment::from_external_verdict(judgement.outcome, succeeded.max(judgement.reads), judgement.detail),
    )
}

/// Returns what the headline adds for a valid history in which no operation observed anything.
pub(crate) fn unseen(judgement: Option<&HistoryVerdict>) -> &'static str {
    match judgement.map(|judgement| {
        (
            judgement.outcome,
            judgement.reads > 0 && judgement.consistency.is_weaker(),
        )
    }) {
        Some((Outcome::Vacuous, true)) => ", which could not have violated it",
        Some((Outcome::Vacuous, false)) => ", none of which observed a value",
        _ => "",
    }
}

/// Returns the property that enough operations succeeded for the run to count as a test.
pub(crate) fn enough_operations_property(ok: u64, ok_min: u64) -> Assessed {
    let remedy = "see the errors in the report, raise --time-limit, or lower --min-ok";
    operations_property(ok, ok_min, remedy)
}

/// Returns the same property for a stored history in which nothing succeeded. No flag of a run can help it.
pub(crate) fn no_operations_property() -> Assessed {
    operations_property(
        0,
        1,
        "record a store that serves, or say with --mapping which outcomes are successes",
    )
}

fn operations_property(ok: u64, ok_min: u64, remedy: &str) -> Assessed {
    let sentence = |operations| format!("{operations} succeeded (minimum {})", grouped(ok_min));
    let assessment = if (1..ok_min).contains(&ok) {
        Assessment::untested(format!("only {}", sentence(plural(ok, "operation"))))
    } else {
        Assessment::pass_if_observed(
            ok,
            |ok| sentence(ok.format_with_noun("operation")),
            "no operation succeeded, so nothing was tested",
        )
    };
    BuiltInProperty::EnoughOperations.property(assessment.with_remedy(remedy).fail_if_required_and_untested(ok_min > 0))
}
