//! Checks locks: two holders of one lock never both change the data that it guards.
//!
//! A paused client may go on after its lock has ended and another client holds it: a lock alone protects nothing.
//! So each change is a transaction that compares the lock's key: the store refuses it if the client no longer holds the
//! lock. Then each change builds on the one before it, and no update is lost.
//!
//! Four things are checked:
//!
//! - **Mutual exclusion**: a lock is not granted while another client certainly holds it (`holders`).
//! - **Fencing**: a guarded change takes effect if and only if its client still holds the lock (`holders`).
//! - **Lost updates**: no two guarded changes build on the same value.
//! - **Requests**: reads and changes agree with the model of the key-value API, so no acknowledged change is lost.
//!
//! Changes that do not compare the lock's key lose updates on every store. They are counted, but are no violation.
//!
//! Source: etcd's documentation, <https://etcd.io/docs/v3.5/learning/why/#notes-on-the-usage-of-lock-and-lease>; M.
//! Kleppmann, "How to do distributed locking", 2016.

mod holders;

use std::collections::{BTreeMap, BTreeSet};

use tribunal_history::operation::pair;
use tribunal_history::text::{grouped, plural};
use tribunal_history::time::moment;
use tribunal_history::{AnomalyClass, Ending, Event, FaultKind, Operation, Outcome, Value, text};

use crate::consistency::Consistency;
use crate::etcd::requests::parse::KvCall;
use crate::etcd::requests::{History, RequestFormat};
use crate::explanations::explain::{Anomaly, describe_node, labelled, phrase_if_nonzero};
use crate::guarantees::objects::check_paired_operations;
use crate::spec::erased::reader;
use crate::spec::{Fields, ParseOperation, Register};
use crate::support::faults::{self, Periods};
use crate::synthetic::sensitivity::{Mutation, Sensitivity, windows};
use crate::verdict::{CheckError, HistoryVerdict, Options, ensure_supported_model};
use holders::Holders;

/// The name of the specification and of its property.
pub const SPECIFICATION: &str = "lock";

/// A one-line summary.
pub const SUMMARY: &str = "locks are mutually exclusive and protect the data that they guard";

/// The title of the property in reports.
pub const TITLE: &str = "Locks are mutually exclusive and protect their data";

/// The recorded form of the workload's requests on keys.
const FORMAT: RequestFormat = RequestFormat {
    parse: |operation| Ok(to_kv_request(operation)),
    describe: describe_operation,
};

/// A change of a key that a lock guards.
struct GuardedChange<'a> {
    key: &'a str,
    /// The value that the client had read.
    expected: &'a Value,
    /// The key of the lock that the change compares; `None` for a plain put.
    lock: Option<&'a str>,
    /// True if it was acknowledged, or if it is indeterminate and its value was read.
    took_effect: bool,
}

/// The results of checking a history.
struct LockResults {
    /// The first violation of each kind.
    anomalies: Vec<Anomaly>,
    /// Number of grants, and of those that followed another grant of the same lock.
    granted: usize,
    handed_over: usize,
    /// Number of guarded changes that took effect, and of those that the store rejected.
    made: usize,
    rejected: usize,
    /// Number of plain puts that overwrote another one.
    overwritten: usize,
}

/// Checks a history of the workload `lock`.
///
/// # Errors
/// Fails if the events contradict each other, an operation is unknown, or another model is requested.
pub fn check(events: &[Event], options: &Options) -> Result<HistoryVerdict, CheckError> {
    ensure_supported_model(&[Consistency::Invariant], SPECIFICATION, options)?;
    let operations = pair(events)?;
    let LockResults {
        anomalies,
        granted,
        handed_over,
        made,
        rejected,
        overwritten,
    } = find_violations(events, &operations, &clock_fault_periods(events))?;
    let draw = |id| labelled(&operations[id], describe_operation(&operations[id]));
    let finding = |anomaly: Anomaly| anomaly.into_finding(SPECIFICATION, events, operations.len(), draw);
    let mut findings: Vec<_> = anomalies.into_iter().map(finding).collect();
    let by_values = findings
        .is_empty()
        .then(|| check_guarded_registers(events, &operations, options))
        .transpose()?
        .flatten();
    findings.extend(by_values.iter().flat_map(|verdict| verdict.findings.clone()));
    let plain = phrase_if_nonzero(overwritten, |lost| {
        format!(
            "; {lost} overwrote another, which is expected on any store",
            lost = plural(lost, "unguarded write")
        )
    });
    let passed = match (granted, made + handed_over) {
        (0, 0) => "no lock was ever granted, so locks were not tested".to_owned(),
        (_, 0) => {
            "no lock passed to a second holder and no guarded write succeeded, so locks were not tested".to_owned()
        }
        _ => format!(
            "{granted}, never to two clients at once; {made} succeeded with no lost update; {rejected} rejected \
             because the lock had been lost{plain}",
            granted = plural(granted, "lock grant"),
            made = plural(made, "guarded write"),
            rejected = grouped(rejected)
        ),
    };
    let counted = HistoryVerdict::from_counts(SPECIFICATION, Consistency::Invariant, &operations);
    let mut verdict = counted.conclude_from_findings("order of changes", made + handed_over, findings, passed);
    if let Some(open) = by_values.filter(|verdict| [Outcome::Unknown, Outcome::Error].contains(&verdict.outcome)) {
        verdict.outcome = open.outcome;
        verdict.detail = open.detail;
    }
    verdict.limit_findings(options.findings_max);
    Ok(verdict)
}

/// Returns the periods in which a member's clock was wrong, so that leases could expire at any time.
fn clock_fault_periods(events: &[Event]) -> Periods {
    Periods::new(faults::fault_intervals(events, |kind| {
        matches!(kind, FaultKind::ClockDrift | FaultKind::ClockJump)
    }))
}

fn find_violations(
    events: &[Event],
    operations: &[Operation],
    clock_faults: &Periods,
) -> Result<LockResults, CheckError> {
    let changes = guarded_changes(operations)?;
    let holders = Holders::new(operations, &changes, clock_faults);
    // The changes that took effect: by whether they are guarded, by key, and by the value that they were built on.
    let mut built_on: BTreeMap<(bool, &str, &Value), Vec<usize>> = BTreeMap::new();
    for (index, change) in changes.iter().filter(|(_, change)| change.took_effect) {
        built_on
            .entry((change.lock.is_some(), change.key, change.expected))
            .or_default()
            .push(*index);
    }
    let (guarded, plain): (Vec<_>, Vec<_>) = built_on.into_iter().partition(|((is_guarded, ..), _)| *is_guarded);
    let mut twice: Vec<_> = guarded.iter().filter(|(_, same)| same.len() > 1).collect();
    twice.sort_by_key(|(_, same)| same[1]);
    let lost = twice
        .into_iter()
        .map(|((_, key, expected), same)| lost_update_anomaly(operations, key, expected, same));
    let (granted, handed_over) = holders.grant_and_handover_counts();
    // If the store loses writes, it loses locks too, so that cause comes first.
    let of_requests = History::new(events, operations, FORMAT)?.find_sparse_history_violation();
    let kinds = [
        lost.collect(),
        holders.find_overlapping_holders(),
        holders.after_unlock,
        holders.rejected_early,
    ];
    let first = |found: Vec<Anomaly>| {
        let more = phrase_if_nonzero(found.len().saturating_sub(1), |n| {
            format!(" This happened {n}.", n = plural(n, "more time"))
        });
        let mut first = found.into_iter().next()?;
        first.sentence += &more;
        Some(first)
    };
    let is_rejected =
        |(index, change): &(&usize, &GuardedChange)| !change.took_effect && operations[**index].ending == Ending::Ok;
    Ok(LockResults {
        anomalies: of_requests
            .into_iter()
            .chain(kinds.into_iter().filter_map(first))
            .collect(),
        granted,
        handed_over,
        made: guarded.iter().map(|(_, same)| same.len()).sum(),
        rejected: changes.iter().filter(is_rejected).count(),
        overwritten: plain.iter().map(|(_, same)| same.len() - 1).sum(),
    })
}

/// Checks the guarded keys as registers if responses lack the revisions that the model needs; otherwise returns `None`.
fn check_guarded_registers(
    events: &[Event],
    operations: &[Operation],
    options: &Options,
) -> Result<Option<HistoryVerdict>, CheckError> {
    let lacks_revision =
        |one: &Operation| one.ending == Ending::Ok && one.revision.is_none() && to_kv_request(one).is_some();
    if !operations.iter().any(lacks_revision) {
        return Ok(None);
    }
    let as_register = |operation: &Operation| {
        let key = ("key", operation.input.get("key")?.clone());
        let (function, input, output) = match operation.function.as_str() {
            "look" => ("read", Value::map([key]), operation.output.clone()),
            "change" if !is_rejected(operation) => (
                "write",
                Value::map([key, ("value", operation.input.get("value")?.clone())]),
                Value::Null,
            ),
            _ => return None,
        };
        Some(Operation {
            function: function.to_owned(),
            input,
            output,
            ..operation.clone()
        })
    };
    let registers: Vec<Operation> = operations.iter().filter_map(as_register).collect();
    check_paired_operations(reader::<Register>(), events, &registers, options).map(Some)
}

/// Returns the changes of a history, by the index of their operation.
fn guarded_changes(operations: &[Operation]) -> Result<BTreeMap<usize, GuardedChange<'_>>, ParseOperation> {
    let looks = operations
        .iter()
        .filter(|one| one.function == "look" && one.ending == Ending::Ok);
    let read: BTreeSet<(&str, &Value)> = looks
        .map(|look| (text_field(&look.input, "key"), &look.output))
        .collect();
    let mut changes = BTreeMap::new();
    for (index, operation) in operations.iter().enumerate() {
        let fields = Fields::with_specification_name(SPECIFICATION, operation);
        let input = &operation.input;
        match operation.function.as_str() {
            "change" => {}
            "grant" | "lock" | "look" | "unlock" | "read" | "write" => continue,
            _ => return Err(fields.wrong_input("one of grant, lock, look, change, unlock, read, write")),
        }
        let Some((key, expected)) = input.get("key").and_then(Value::as_text).zip(input.get("expect")) else {
            return Err(fields.wrong_input("an input with \"key\", a string, and \"expect\""));
        };
        let took_effect = match operation.ending {
            Ending::Ok => {
                let changed = operation.output.get("changed").and_then(Value::as_bool);
                changed.ok_or_else(|| fields.wrong_output("an output with \"changed\", true or false"))?
            }
            Ending::Info => input.get("value").is_some_and(|value| read.contains(&(key, value))),
            Ending::Fail => false,
        };
        let lock = input.get("lock").map(|_| text_field(input, "lock"));
        changes.insert(
            index,
            GuardedChange {
                key,
                expected,
                lock,
                took_effect,
            },
        );
    }
    Ok(changes)
}

/// Returns the anomaly of guarded changes that were built on the same value.
fn lost_update_anomaly(operations: &[Operation], key: &str, expected: &Value, same: &[usize]) -> Anomaly {
    let [first, second] = [&operations[same[0]], &operations[same[1]]];
    let sentence = text!(
        "Two holders of the same lock both updated {key} from {expected}: to {} through {} at {}, and to {} \
         through {} at {}. Both writes were guarded by the lock, and one of them was lost.",
        format_field(&first.input, "value"),
        describe_node(first),
        moment(first.invoked_ns),
        format_field(&second.input, "value"),
        describe_node(second),
        moment(second.invoked_ns)
    );
    Anomaly::new(AnomalyClass::LostUpdate, [same[0], same[1]], sentence).with_key(Some(key))
}

/// Translates an operation to a request of the key-value API. The guard of a change is checked by `holders`.
fn to_kv_request(operation: &Operation) -> Option<KvCall> {
    let key = operation.input.get("key")?.as_text()?;
    Some(match operation.function.as_str() {
        "look" => KvCall::get(
            operation,
            key,
            (!operation.output.is_null()).then(|| format_unquoted(&operation.output)),
        ),
        "change" if !is_rejected(operation) => KvCall::put(operation, key, format_field(&operation.input, "value"), 0),
        "change" | "read" => KvCall::existence_read(operation, key, None),
        "write" => KvCall::put(operation, key, String::new(), 0),
        _ => return None,
    })
}

fn is_rejected(change: &Operation) -> bool {
    change.output.get("changed") == Some(&Value::Bool(false))
}

/// Describes an operation with its response in one line.
fn describe_operation(operation: &Operation) -> String {
    let input = &operation.input;
    let output = &operation.output;
    let key = text_field(input, "key");
    let (request, response) = match operation.function.as_str() {
        "change" => {
            let rejected = if is_rejected(operation) { ", rejected" } else { "" };
            return format!(
                "change {key}: {} → {}{rejected}",
                format_field(input, "expect"),
                format_field(input, "value")
            );
        }
        "grant" => ("grant".to_owned(), format!("lease {}", format_field(output, "lease"))),
        "lock" => (
            format!("lock {}", text_field(input, "name")),
            format_field(output, "key"),
        ),
        "look" => (format!("read {key}"), format_unquoted(output)),
        function => return format!("{function} {key}"),
    };
    match operation.ending {
        Ending::Ok => format!("{request} → {response}"),
        Ending::Fail | Ending::Info => request,
    }
}

/// Returns the text in a field; empty if there is none.
fn text_field<'a>(value: &'a Value, name: &str) -> &'a str {
    value.get(name).and_then(Value::as_text).unwrap_or_default()
}

/// Formats a field as the store holds it.
fn format_field(value: &Value, name: &str) -> String {
    value.get(name).map_or_else(String::new, format_unquoted)
}

fn format_unquoted(value: &Value) -> String {
    value.as_text().map_or_else(|| value.to_string(), str::to_owned)
}

/// Measures sensitivity. A window keeps only the reads of values that were written in it.
pub(crate) fn measure_sensitivity(
    events: &[Event],
    each: usize,
    _: &Options,
) -> Result<Option<Sensitivity>, CheckError> {
    let operations = pair(events)?;
    let clock_faults = clock_fault_periods(events);
    let is_violated = |window: &[Operation]| {
        let written: BTreeSet<&Value> = window.iter().filter_map(|one| one.input.get("value")).collect();
        let is_explained =
            |one: &&Operation| one.function != "look" || one.output.is_null() || written.contains(&one.output);
        let window: Vec<Operation> = window.iter().filter(is_explained).cloned().collect();
        Ok(!find_violations(&[], &window, &clock_faults)?.anomalies.is_empty())
    };
    let errors: [windows::Injection; 2] = [
        (Mutation::StaleRead, |window| inject_stale_reads(window, 1)),
        (Mutation::LostAcknowledgement, |window| {
            inject_stale_reads(window, usize::MAX)
        }),
    ];
    let window = |at| windows::window_containing(&operations, at).to_vec();
    windows::measure_in_windows(operations.len(), each, &window, &errors, &is_violated)
}

/// Makes up to `reads` reads of an acknowledged change return the value before it. The next change builds on that.
fn inject_stale_reads(window: &mut [Operation], reads: usize) -> Option<()> {
    let is_guarded = |one: &Operation| one.input.get("lock").is_some() && !is_rejected(one);
    let change = &window[windows::find_injection_site(window, is_guarded)?].input;
    let old = change.get("expect")?.clone();
    let new = change.get("value")?.clone();
    let looks = window
        .iter_mut()
        .filter(|one| one.function == "look" && one.output == new);
    looks.take(reads).for_each(|look| look.output = old.clone());
    for operation in window {
        if let Value::Map(input) = &mut operation.input
            && input.get("expect") == Some(&new)
        {
            input.insert("expect", old.clone());
        }
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks changes, each with its key, the value it builds on, whether it compares the lock's key, and its success.
    fn check_history(changes: &[(&str, i64, bool, bool)]) -> HistoryVerdict {
        let mut events: Vec<Event> = Vec::new();
        for (index, (key, expect, compares, changed)) in changes.iter().enumerate() {
            let lock = if *compares { r#","lock":"lock-0/5""# } else { "" };
            let seq = index * 2;
            let value = 100 + index;
            let invoked = format!(
                r#"{{"type":"invoke","seq":{seq},"time_ns":{seq},"process":0,"node":"n1","function":"change","input":{{"key":"{key}","expect":{expect},"value":{value}{lock}}}}}"#
            );
            let completed = format!(
                r#"{{"type":"ok","seq":{},"time_ns":{seq},"process":0,"output":{{"changed":{changed}}}}}"#,
                seq + 1
            );
            events.extend([invoked, completed].map(|line| serde_json::from_str::<Event>(&line).expect("an event")));
        }
        check(&events, &Options::default()).expect("a history of locks")
    }

    #[test]
    fn sequential_guarded_updates_pass() {
        let held = check_history(&[("a", 1, true, true), ("a", 100, true, true), ("b", 1, true, true)]);
        assert_eq!(held.outcome, Outcome::Pass);
        let refused = check_history(&[("a", 1, true, true), ("a", 1, true, false)]);
        assert_eq!(refused.outcome, Outcome::Pass, "the store refused the second holder");
        let both = check_history(&[("a", 1, true, true), ("a", 1, true, true)]);
        assert_eq!(
            (both.outcome, both.findings[0].class),
            (Outcome::Fail, AnomalyClass::LostUpdate)
        );
        assert_eq!(both.findings[0].operations.len(), 2);
    }

    #[test]
    fn never_granted_lock_is_reported_as_untested() {
        let never = check_history(&[]);
        assert_eq!(never.outcome, Outcome::Vacuous);
        assert!(
            never.detail.as_str().starts_with("no lock was ever granted"),
            "{}",
            never.detail
        );
    }

    #[test]
    fn reports_lost_update_without_fencing() {
        let lost = check_history(&[("a", 1, false, true), ("a", 1, false, true), ("b", 1, true, true)]);
        assert_eq!(lost.outcome, Outcome::Pass);
        assert!(
            lost.detail
                .as_str()
                .contains("1 unguarded write overwrote another, which is expected"),
            "{}",
            lost.detail
        );
    }
}
