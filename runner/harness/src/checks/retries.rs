//! Checks the set that a walk uses beside its registers.
//!
//! A write that is applied twice usually leaves the same value, so registers hardly test a store's retries. An add leaves
//! a second element.

use tribunal_checker::Consistency;
use tribunal_history::{Event, Finding, Outcome};

use super::run::FinishedRun;
use crate::config::CheckResult;
use crate::config::spec::RunSpec;
use crate::verdict::{Assessed, Assessment, BuiltInProperty};

/// The name of the set's workload and specification.
pub(crate) const WORKLOAD: &str = "set";

/// The set's history in the directory of a run that it has failed.
pub(crate) const HISTORY_FILE: &str = "set.jsonl";

/// The number of operations that a finding lists.
const OPERATIONS_MAX: usize = 8;

pub(crate) struct CheckedSet(CheckResult);

impl CheckedSet {
    pub(crate) fn is_violation(&self) -> bool {
        self.0.outcome() == Outcome::Fail
    }
}

pub(crate) fn check(spec: &RunSpec, events: &[Event]) -> CheckedSet {
    let judgement = tribunal_checker::check(WORKLOAD, events, &spec.checks.options);
    let result = CheckResult::from_checker_result(Consistency::Linearizable, judgement);
    CheckedSet(result.with_id_and_title(BuiltInProperty::Retries.id(), BuiltInProperty::Retries.title()))
}

/// Adds the property to a walk whose client could have a set.
pub(super) fn add_property(run: FinishedRun<'_>, properties: &mut Vec<Assessed>, findings: &mut Vec<Finding>) {
    if let Some(events) = &run.seen.set_history {
        let CheckedSet(result) = check(run.spec, events);
        properties.push(result.property);
        findings.extend(result.findings.into_iter().map(without_operations));
    } else if run.spec.could_have_set_beside_walk() && run.seen.started {
        properties.push(only_registers_property());
    }
}

fn only_registers_property() -> Assessed {
    let gap = Assessment::untested("retries were not tested, since a repeated write leaves the same value");
    BuiltInProperty::Retries.property(gap.with_remedy("give the client the workload `set` too"))
}

/// A page would look for the operations in the main history, so the finding lists them as text.
fn without_operations(finding: Finding) -> Finding {
    let operations = finding.operations.iter().rev().take(OPERATIONS_MAX).rev();
    let lines = Vec::from_iter(operations.map(|one| {
        let sent = tribunal_history::time::moment(one.invoked_ns);
        format!("{sent}  {}  {}", one.node, one.label)
    }));

    let mut listed = Finding {
        time_ns: finding.time_ns,
        ..Finding::new(finding.property, finding.class, finding.sentence)
    };
    listed.add_excerpt(&format!("Its operations ({HISTORY_FILE} has all)"), &lines);
    listed
}

#[cfg(test)]
mod tests {
    use tribunal_history::{AnomalyClass, jsonl};

    use super::*;
    use crate::fixtures::resolved;

    fn checked(elements: &str) -> CheckResult {
        let text = r#"{"format":"tribunal-history","version":4}
{"type":"invoke","seq":0,"time_ns":1,"process":0,"node":"n1","function":"add","input":{"value":7}}
{"type":"ok","seq":1,"time_ns":2,"process":0}
{"type":"invoke","seq":2,"time_ns":3,"process":0,"node":"n2","function":"read","input":null}
{"type":"ok","seq":3,"time_ns":4,"process":0,"output":ELEMENTS}
"#;
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), text.replace("ELEMENTS", elements)).expect("written");
        let events = jsonl::read(file.path()).expect("a history");
        check(&resolved(&[], |_| {}).expect("valid flags"), &events).0
    }

    #[test]
    fn add_that_is_applied_twice_is_a_violation() {
        let twice = checked("[7,7]");
        let finding = without_operations(twice.findings[0].clone());
        assert_eq!(
            (finding.property.as_str(), finding.class),
            ("retries", AnomalyClass::DuplicateElements)
        );
        assert!(
            finding.operations.is_empty() && finding.full_context().contains("n2  read"),
            "{finding:?}"
        );

        BuiltInProperty::Retries.assert_expected_outcomes([
            checked("[7]").property,
            twice.property,
            only_registers_property(),
        ]);
    }
}
