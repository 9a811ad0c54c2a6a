//! Properties that keep a pass from claiming more than was tested.

use std::collections::{BTreeSet, HashSet};

use tribunal_checker::durability;
use tribunal_history::report::FunctionCounts;
use tribunal_history::{AnomalyClass, Ending, Event, Finding, Outcome, Property, PropertyClass, Value};

use crate::config::spec::RunSpec;
use crate::support::{counted, grouped};
use crate::verdict::{Assessment, BuiltInProperty};

/// Number of attempts after which a function that has never succeeded counts as not exercised.
pub(super) const ATTEMPTS_MIN: u64 = 20;

/// Adds the check that acknowledged writes are present at the end, if it applies. A lost write becomes the first finding
/// unless another check has already called it that.
pub(crate) fn add_durability_check(
    specification: &str,
    events: &[Event],
    properties: &mut Vec<Property>,
    findings: &mut Vec<Finding>,
) {
    let Some(checked) = durability::check(specification, events) else {
        return;
    };
    // This check accepts more than the model's own, so its pass would contradict a violation that the other one found.
    if findings.is_empty() || checked.property.verdict != Outcome::Pass {
        properties.push(checked.property);
    }
    let is_lost = |findings: &[Finding]| findings.iter().any(|finding| finding.class == AnomalyClass::LostWrite);
    if findings.is_empty() || is_lost(&checked.findings) && !is_lost(findings) {
        findings.splice(..0, checked.findings);
    }
}

/// Returns a failed coverage property if one of the `checked` properties had nothing to apply to, or if one of the
/// `functions` that the client claims to support never succeeded.
pub(crate) fn unexercised_property(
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
    Some(BuiltInProperty::Exercised.property(Assessment::untested(detail).fail_if_untested()))
}

/// Returns a failed coverage property if the system file has a check that no run can apply.
pub(crate) fn unreachable_check_property(spec: &RunSpec) -> Option<Property> {
    let name = spec.checks.extensions.unreachable_check()?;
    let reason = format!("the check {name} never runs, because the client supports none of its `workloads`");
    Some(BuiltInProperty::Exercised.property(Assessment::untested(reason).fail_if_untested()))
}

/// Points out a client of registers without `cas`, the only function that tests atomicity. A run of the other functions
/// is still linearizable, so the verdict would not show the difference.
pub(crate) fn missing_cas_property(workload: &str, functions: Option<&BTreeSet<String>>) -> Option<Property> {
    let reason = "the client does not list `cas`; if the store has it, add it to `functions.register`, or declare `register.cas`";
    (workload == "register" && !functions?.contains("cas"))
        .then(|| BuiltInProperty::CompareAndSet.property(Assessment::untested(reason)))
}

/// Returns the property that no loss can hide in a valid history of a queue. A valid history may lack acknowledged
/// values, as long as indeterminate dequeues can have taken them.
pub(crate) fn hidden_queue_loss_property(specification: &str, events: &[Event]) -> Option<Property> {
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
            "{} never came out of the queue, but indeterminate dequeues can explain that; let your client \
             receive and acknowledge separately",
            counted(missing, "acknowledged value")
        )),
    };
    // The other eventually consistent workloads have no queue.
    (!enqueues.is_empty()).then(|| BuiltInProperty::LostWrites.property(assessment.fail_if_untested()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verdict::outcome::{exit_code, outcome};
    use crate::verdict::safety;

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
        assert_eq!(cases[1].verdict, Outcome::Fail);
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
            properties.extend(unexercised_property(&properties, &[counts], Some(&functions)));
            assert_eq!(exit_code(outcome(&properties, false)), expected, "{properties:?}");
        }
    }

    #[test]
    fn register_without_cas_is_named_as_untested() {
        let listing = |function: &str| missing_cas_property("register", Some(&[function.to_owned()].into()));
        assert_eq!(listing("cas"), None);
        BuiltInProperty::CompareAndSet.assert_expected_outcomes([listing("write").expect("a gap")]);
    }
}
