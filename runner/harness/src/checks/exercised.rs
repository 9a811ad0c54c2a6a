//! Properties that keep a pass from claiming more than was tested.

use std::collections::{BTreeSet, HashSet};

use tribunal_checker::durability;
use tribunal_history::Property;
use tribunal_history::{AnomalyClass, Ending, Event, Finding, Outcome, Value};

use crate::support::counted;
use crate::verdict::Assessed;
use crate::verdict::{Assessment, BuiltInProperty};

/// Number of attempts after which a function that has never succeeded counts as not exercised.
pub const ATTEMPTS_MIN: u64 = 20;

/// Adds the check that acknowledged writes are present at the end, if it applies. A lost write becomes the first finding
/// unless another check has already called it that. Returns false if there is no rule, or no final read for it.
pub(super) fn add_durability_check(
    specification: &str,
    events: &[Event],
    properties: &mut Vec<Assessed>,
    findings: &mut Vec<Finding>,
) -> bool {
    let Some(checked) = durability::check(specification, events) else {
        return false;
    };
    // This check accepts more than the model's own, so its pass would contradict a violation that the other one found.
    if findings.is_empty() || checked.property.verdict != Outcome::Pass {
        let Property {
            id,
            title,
            class,
            verdict,
            detail,
            ..
        } = checked.property;
        properties.push(
            Assessment::from_external_verdict(verdict, checked.witnesses, detail).into_property(&id, &title, class),
        );
    }
    let is_lost = |findings: &[Finding]| findings.iter().any(|finding| finding.class == AnomalyClass::LostWrite);
    if findings.is_empty() || is_lost(&checked.findings) && !is_lost(findings) {
        findings.splice(..0, checked.findings);
    }
    true
}

/// Points out a client of registers without `cas`, the only function that tests atomicity. A run of the other functions
/// is still linearizable, so the verdict would not show the difference.
pub(super) fn missing_cas_property(workload: &str, functions: Option<&BTreeSet<String>>) -> Option<Assessed> {
    let reason = "the client does not list `cas`; if the store has it, add it to `functions.register`, or declare `register.cas`";
    (workload == "register" && !functions?.contains("cas"))
        .then(|| BuiltInProperty::CompareAndSet.property(Assessment::untested(reason)))
}

/// Returns the property that no loss can hide in a valid history of a queue. A valid history may lack acknowledged
/// values, as long as indeterminate dequeues can have taken them.
pub(super) fn hidden_queue_loss_property(specification: &str, events: &[Event]) -> Option<Assessed> {
    if !durability::is_part_of(specification) {
        return None;
    }
    let operations = tribunal_history::operation::pair(events).ok()?;
    let succeeded = operations.iter().filter(|operation| operation.ending == Ending::Ok);
    let (enqueues, others): (Vec<_>, Vec<_>) = succeeded.partition(|operation| operation.function == "enqueue");
    let outputs = others
        .iter()
        .map(|operation| operation.output.get("value").unwrap_or(&operation.output));
    let returned: HashSet<&Value> = outputs
        .flat_map(|output| output.as_elements().unwrap_or(std::slice::from_ref(output)))
        .collect();
    let values = enqueues.iter().filter_map(|enqueue| enqueue.input.get("value"));
    let assessment = match values.filter(|value| !returned.contains(value)).count() {
        0 => Assessment::pass_if_observed(
            enqueues.len(),
            |values| format!("every acknowledged value came out of the queue ({values})"),
            "no value was enqueued",
        ),
        missing => Assessment::untested(format!(
            "{} never came out of the queue, but indeterminate dequeues can explain that",
            counted(missing, "acknowledged value")
        ))
        .with_remedy("let your client receive and acknowledge separately"),
    };
    // The other eventually consistent workloads have no queue.
    (!enqueues.is_empty()).then(|| BuiltInProperty::LostWrites.property(assessment.fail_if_untested()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn events(lines: &[String]) -> Vec<Event> {
        let numbered = lines.iter().enumerate();
        let mut text = r#"{"format":"tribunal-history","version":3}"#.to_owned();
        text.extend(numbered.map(|(seq, line)| format!("\n{{\"seq\":{seq},\"time_ns\":{seq},{line}}}")));
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), text).expect("written");
        tribunal_history::jsonl::read(file.path()).expect("a history")
    }

    fn operation(process: u32, function: &str, input: &str, ending: &str, output: &str) -> Vec<String> {
        vec![
            format!(r#""type":"invoke","process":{process},"node":"n1","function":"{function}","input":{input}"#),
            format!(r#""type":"{ending}","process":{process},"output":{output}"#),
        ]
    }

    #[test]
    fn lost_write_check_is_untested_if_dequeue_timeouts_hide_loss() {
        let cases = ["1", "null"].map(|output| {
            let lines = [
                operation(0, "enqueue", r#"{"value":1}"#, "ok", "null"),
                operation(1, "dequeue", "null", "info", "null"),
                operation(0, "dequeue", "null", "ok", output),
            ];
            hidden_queue_loss_property("total-queue", &events(&lines.concat())).expect("a queue")
        });
        assert_eq!(cases[1].verdict(), Outcome::Fail);
        BuiltInProperty::LostWrites.assert_expected_outcomes(cases);
    }

    #[test]
    fn final_reads_add_no_durability_pass_after_lost_write() {
        let phase = |name: &str| vec![format!(r#""type":"phase","phase":"{name}""#)];
        let lines = [
            operation(0, "write", r#"{"key":"k","value":1}"#, "ok", "null"),
            operation(1, "write", r#"{"key":"k","value":2}"#, "ok", "null"),
            phase("heal"),
            phase("final-reads"),
            operation(2, "read", r#"{"key":"k"}"#, "ok", "1"),
        ];
        let lost = Finding::new("linearizable", AnomalyClass::LostWrite, "2 was lost.");
        for (mut findings, count) in [(vec![], 1), (vec![lost], 0)] {
            let mut properties = Vec::new();
            add_durability_check("register", &events(&lines.concat()), &mut properties, &mut findings);
            assert_eq!(properties.len(), count, "{properties:?}");
        }
    }

    #[test]
    fn register_without_cas_is_named_as_untested() {
        let listing = |function: &str| missing_cas_property("register", Some(&[function.to_owned()].into()));
        assert_eq!(listing("cas"), None);
        BuiltInProperty::CompareAndSet.assert_expected_outcomes([listing("write").expect("a gap")]);
    }
}
