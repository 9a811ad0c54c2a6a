//! Judges locks: two holders of one lock never both change the data that it guards.
//!
//! A paused client may go on after its lock has ended and another client holds it: a lock alone protects nothing.
//! So each change is a transaction that compares the lock's key: the store refuses it if the client no longer holds the
//! lock. Then each change builds on the one before it, and no update is lost.
//!
//! Changes that do not compare the lock's key lose updates on every store. They are counted, but are no violation.
//!
//! Source: etcd's documentation, <https://etcd.io/docs/v3.5/learning/why/#notes-on-the-usage-of-lock-and-lease>; M.
//! Kleppmann, "How to do distributed locking", 2016.

use std::collections::BTreeMap;

use tribunal_history::operation::pair;
use tribunal_history::{AnomalyClass, Ending, Event, Finding, Operation, Value};

use crate::consistency::Consistency;
use crate::explain::{Anomaly, if_any, labelled, seconds};
use crate::spec::{Fields, ParseOperation};
use crate::verdict::{JudgeError, Judgement, Options, only};

/// The name of the specification and of its property.
pub const SPECIFICATION: &str = "lock";

/// A one-line summary.
pub const SUMMARY: &str = "two holders of a lock never both change what it guards";

/// The title of the property in reports.
pub const TITLE: &str = "Two holders of a lock never both change what it guards";

/// Changes of guarded keys, by key and by the value that they were built on.
type Changes<'a> = BTreeMap<(&'a str, &'a Value), Vec<usize>>;

/// Judges a history of the workload `lock`.
///
/// # Errors
/// Fails if the events contradict each other, an operation is unknown, or another model is requested.
pub fn judge(events: &[Event], options: &Options) -> Result<Judgement, JudgeError> {
    only(&[Consistency::Invariant], SPECIFICATION, options)?;
    let operations = pair(events)?;
    let (mut compared, mut plain) = (Changes::new(), Changes::new());
    let (mut made, mut refused) = (0, 0);
    for (index, operation) in operations.iter().enumerate() {
        let Some((key, expected, changed)) = change(operation)? else {
            continue;
        };
        if !changed {
            refused += 1;
            continue;
        }
        let compares = operation.input.get("lock").is_some();
        made += usize::from(compares);
        let changes = if compares { &mut compared } else { &mut plain };
        changes.entry((key, expected)).or_default().push(index);
    }
    let lost = plain.values().map(|same| same.len() - 1).sum::<usize>();
    let mut twice: Vec<_> = compared.into_iter().filter(|(_, same)| same.len() > 1).collect();
    twice.sort_by_key(|(_, same)| same[1]);
    let finding = |(what, same): &(_, Vec<usize>)| finding(events, &operations, *what, same);
    let beside = if_any(lost, |lost| {
        format!(
            "; of the changes that did not compare the lock's key {lost} overwrote another one, which is to be \
             expected on every store"
        )
    });
    let passed = format!(
        "{made} changes compared the lock's key, and each was built on the one before; {refused} were refused, since \
         the lock had ended{beside}"
    );
    let counted = Judgement::counted(SPECIFICATION, Consistency::Invariant, &operations);
    let mut judgement = counted.found("order of changes", made, twice.iter().map(finding).collect(), passed);
    if twice.len() > 1 {
        judgement.detail += &format!(" The same is true of {} others{beside}.", twice.len() - 1);
    }
    judgement.findings.truncate(options.findings_max);
    Ok(judgement)
}

/// Returns the key of an answered change, the value that it builds on, and whether it was made.
fn change(operation: &Operation) -> Result<Option<(&str, &Value, bool)>, ParseOperation> {
    let fields = Fields::named(SPECIFICATION, operation);
    match operation.function.as_str() {
        "change" => {}
        "grant" | "lock" | "look" | "unlock" | "read" | "write" => return Ok(None),
        _ => return Err(fields.wrong_input("one of grant, lock, look, change, unlock, read, write")),
    }
    let key = operation.input.get("key").and_then(Value::as_text);
    let Some((key, expected)) = key.zip(operation.input.get("expect")) else {
        return Err(fields.wrong_input("an input with \"key\", a string, and \"expect\""));
    };
    if operation.ending != Ending::Ok {
        return Ok(None);
    }
    match operation.output.get("changed").and_then(Value::as_bool) {
        Some(changed) => Ok(Some((key, expected, changed))),
        None => Err(fields.wrong_output("an output with \"changed\", true or false")),
    }
}

/// Returns the finding for changes that were built on the same value.
fn finding(events: &[Event], operations: &[Operation], (key, expected): (&str, &Value), same: &[usize]) -> Finding {
    let [first, second] = [&operations[same[0]], &operations[same[1]]];
    let value = |operation: &Operation| operation.input.get("value").map_or_else(String::new, Value::to_string);
    let sentence = format!(
        "Two holders of one lock changed {key} from {expected}: to {} through {} at {}, and to {} through {} at {}, though both \
         compared the lock's key. One of these updates is lost.",
        value(first),
        first.node,
        seconds(first.invoked_ns),
        value(second),
        second.node,
        seconds(second.invoked_ns)
    );
    let anomaly = Anomaly::new(AnomalyClass::LostUpdate, [same[0], same[1]], sentence).on(Some(key));
    anomaly.finding(SPECIFICATION, events, operations.len(), |id| {
        let label = format!("change {key}: {expected} → {}", value(&operations[id]));
        labelled(&operations[id], label)
    })
}

#[cfg(test)]
mod tests {
    use tribunal_history::Outcome;

    use super::*;

    /// Judges changes, each with its key, the value it builds on, whether it compares the lock's key, and its success.
    fn judged(changes: &[(&str, i64, bool, bool)]) -> Judgement {
        let mut events: Vec<Event> = Vec::new();
        for (index, (key, expect, compares, changed)) in changes.iter().enumerate() {
            let lock = if *compares { r#","lock":"lock-0/5""# } else { "" };
            let (seq, value) = (index * 2, 100 + index);
            let invoked = format!(
                r#"{{"type":"invoke","seq":{seq},"time_ns":{seq},"process":0,"node":"n1","function":"change","input":{{"key":"{key}","expect":{expect},"value":{value}{lock}}}}}"#
            );
            let completed = format!(
                r#"{{"type":"ok","seq":{},"time_ns":{seq},"process":0,"output":{{"changed":{changed}}}}}"#,
                seq + 1
            );
            events.extend([invoked, completed].map(|line| serde_json::from_str::<Event>(&line).expect("an event")));
        }
        judge(&events, &Options::default()).expect("a history of locks")
    }

    #[test]
    fn each_change_builds_on_the_one_before() {
        let held = judged(&[("a", 1, true, true), ("a", 100, true, true), ("b", 1, true, true)]);
        assert_eq!(held.outcome, Outcome::Pass);
        let refused = judged(&[("a", 1, true, true), ("a", 1, true, false)]);
        assert_eq!(refused.outcome, Outcome::Pass, "the store refused the second holder");
        let both = judged(&[("a", 1, true, true), ("a", 1, true, true)]);
        assert_eq!(
            (both.outcome, both.findings[0].class),
            (Outcome::Fail, AnomalyClass::LostUpdate)
        );
        assert_eq!(both.findings[0].operations.len(), 2);
    }

    #[test]
    fn updates_are_lost_where_the_lock_is_not_compared_and_that_is_said() {
        let lost = judged(&[("a", 1, false, true), ("a", 1, false, true), ("b", 1, true, true)]);
        assert_eq!(lost.outcome, Outcome::Pass);
        assert!(
            lost.detail.contains("1 overwrote another one, which is to be expected"),
            "{}",
            lost.detail
        );
    }
}
