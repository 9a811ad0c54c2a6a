//! Properties that keep a pass from claiming more than was tested.

use std::collections::BTreeSet;

use tribunal_checker::durability;
use tribunal_history::report::{FaultSummary, FunctionCounts};
use tribunal_history::{AnomalyClass, Event, FaultKind, Finding, Outcome, Property, PropertyClass};

use crate::backend::DiskModel;
use crate::verdict::{coverage, grouped};

/// Number of attempts after which a function that has never succeeded counts as not exercised.
const ATTEMPTS_MIN: u64 = 20;

/// Adds the check that acknowledged writes are present at the end, if it applies. A lost write becomes the first finding
/// unless another check has already called it that.
pub(crate) fn add_durability(
    specification: &str,
    events: &[Event],
    properties: &mut Vec<Property>,
    findings: &mut Vec<Finding>,
) {
    let Some(checked) = durability::check(specification, events) else {
        return;
    };
    properties.push(checked.property);
    let is_lost = |findings: &[Finding]| findings.iter().any(|finding| finding.class == AnomalyClass::LostWrite);
    if findings.is_empty() || is_lost(&checked.findings) && !is_lost(findings) {
        findings.splice(..0, checked.findings);
    }
}

/// Returns a failed coverage property if one of the `checked` properties had nothing to apply to, or if one of the
/// `functions` that the client claims to support never succeeded.
pub(crate) fn property(
    checked: &[Property],
    counts: &[FunctionCounts],
    functions: Option<&BTreeSet<String>>,
) -> Option<Property> {
    let is_claimed = |count: &&FunctionCounts| functions.is_some_and(|functions| functions.contains(&count.function));
    let mut claimed = counts.iter().filter(is_claimed);
    let detail = match claimed.find(|count| count.ok == 0 && count.total() >= ATTEMPTS_MIN) {
        Some(count) => format!(
            "{} never succeeded in {} attempts",
            count.function,
            grouped(count.total())
        ),
        None => {
            let mut safety = checked
                .iter()
                .filter(|property| property.class == PropertyClass::Safety);
            let vacuous = safety.find(|property| property.verdict == Outcome::Vacuous)?;
            vacuous.detail.clone()
        }
    };
    Some(coverage(
        "exercised",
        "The workload was exercised",
        Outcome::Fail,
        detail,
    ))
}

/// Returns a property that says why durability was not tested, if it was not. It does not change the outcome.
pub(crate) fn power_failure(disk: DiskModel, faults: &[FaultSummary]) -> Option<Property> {
    let is_kill = |fault: &FaultSummary| fault.effective && matches!(fault.kind, FaultKind::Kill | FaultKind::Crash);
    let why = match disk {
        DiskModel::Simulated | DiskModel::Unused => return None,
        _ if !faults.iter().any(is_kill) => "no node was killed",
        DiskModel::Unknown => "unless your kill command also drops unsynced writes",
        DiskModel::Real => "unsynced writes survive a kill in the page cache; use --disk volatile to lose them",
        DiskModel::Volatile | DiskModel::VolatileFileSystem => return None,
    };
    let detail = format!("durability was not tested: {why}");
    Some(coverage("power-failure", "Power failures", Outcome::Vacuous, detail))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outcome::{exit_code, outcome};
    use crate::verdict::safety;

    #[test]
    fn a_vacuous_check_or_a_function_that_never_succeeds_exits_3() {
        let functions = BTreeSet::from(["cas".to_owned()]);
        for (verdict, ok, fail, expected) in [
            (Outcome::Pass, 1, 99, 0),
            (Outcome::Pass, 0, 3, 0),
            (Outcome::Pass, 0, 100, 3),
            (Outcome::Vacuous, 100, 0, 3),
            (Outcome::Fail, 0, 100, 1),
        ] {
            let mut properties = vec![safety("main", "Main", verdict, String::new())];
            let counts = FunctionCounts {
                function: "cas".to_owned(),
                ok,
                fail,
                info: 0,
                latency_us: None,
            };
            properties.extend(property(&properties, &[counts], Some(&functions)));
            assert_eq!(exit_code(outcome(&properties, false)), expected, "{properties:?}");
        }
    }
}
