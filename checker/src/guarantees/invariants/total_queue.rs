//! A queue that loses nothing: once it is drained, every value that was added has come out.
//!
//! | function | input | output when ok |
//! |---|---|---|
//! | `enqueue` | `{"value":3}` | null |
//! | `dequeue` | null | the value; null if the queue was empty |
//! | `receive` | null | like `dequeue`, but the value stays in the queue until it is acknowledged |
//! | `ack` | `{"value":3}` | null |
//! | `drain` | null | all remaining values, as a list |
//! | `drain` | `{"via":"dequeue"}` or `{"via":"receive"}` | the value that one such request returned, as a list; only an empty one is a drain |
//!
//! Source: Jepsen's total-queue checker. The order does not matter, and a value may come out more than once: most
//! queues guarantee *at least once* delivery. A value that a drain missed and no later operation returned may still
//! have gone to an indeterminate dequeue, which removes one value, or to an indeterminate drain, which removes any
//! number, if that operation began before the drain ended. Without a drain, the values left in the queue are not known, so
//! the outcome is vacuous unless all of them came out.
//!
//! An indeterminate `receive` removes nothing, so it cannot hide a lost value.

use std::collections::BTreeMap;

use tribunal_history::text::plural;
use tribunal_history::time::moment;
use tribunal_history::{AnomalyClass, Ending, Operation, Seq, Value, text};

use super::{Invariant, InvariantResults};
use crate::explanations::explain::{Anomaly, describe_client};
use crate::spec::{Fields, ParseOperation};

/// The invariant of the total-queue workload.
pub(crate) struct TotalQueue;

/// The operations on one value.
#[derive(Default)]
struct ValueOperations<'a> {
    /// The enqueues of the value.
    ins: Vec<&'a Operation>,
    /// The operations that returned it.
    outs: Vec<&'a Operation>,
}

impl Invariant for TotalQueue {
    const NAME: &'static str = "total-queue";
    const SUMMARY: &'static str = "a queue that loses nothing, in any order: enqueue, dequeue, drain";

    fn check<'a>(operations: &[&'a Operation], found: &mut InvariantResults<'a>) -> Result<(), ParseOperation> {
        let mut values: BTreeMap<&'a Value, ValueOperations<'a>> = BTreeMap::new();
        // The drains that succeeded, and the indeterminate operations that may have removed values.
        let mut drains: Vec<&'a Operation> = Vec::new();
        let mut dequeues: Vec<Seq> = Vec::new();
        let mut open_drain: Option<Seq> = None;
        for operation in operations {
            let fields = Fields::with_specification_name(Self::NAME, operation);
            let is_done = operation.ending == Ending::Ok;
            let via = operation.input.get("via").and_then(Value::as_text);
            match operation.function.as_str() {
                "drain" if operation.ending == Ending::Info && via.is_some() => {
                    dequeues.extend((via == Some("dequeue")).then_some(operation.invoked));
                }
                "enqueue" => {
                    values.entry(fields.value()?).or_default().ins.push(operation);
                }
                "dequeue" if operation.ending == Ending::Info => dequeues.push(operation.invoked),
                "drain" if operation.ending == Ending::Info => {
                    open_drain.get_or_insert(operation.invoked);
                }
                "dequeue" | "receive" if is_done && !operation.output.is_null() => {
                    values.entry(&operation.output).or_default().outs.push(operation);
                }
                "drain" if is_done => {
                    let is_empty = operation.output.as_elements().is_none_or(<[Value]>::is_empty);
                    drains.extend((via.is_none() || is_empty).then_some(*operation));
                    match &operation.output {
                        Value::List(left) | Value::Set(left) => {
                            for value in left {
                                values.entry(value).or_default().outs.push(operation);
                            }
                        }
                        Value::Null => {}
                        _ => return Err(fields.wrong_output("a list of the remaining values as output")),
                    }
                }
                "dequeue" | "receive" | "ack" | "drain" => {}
                _ => return Err(fields.wrong_function("enqueue, dequeue or drain")),
            }
        }
        found.reads += values.values().map(|known| known.outs.len()).sum::<usize>() + usize::from(!drains.is_empty());
        // Each value that did not come out, with the drain that should have returned it.
        let mut lost: Vec<(&Value, &'a Operation, &'a Operation)> = Vec::new();
        let mut again = 0;
        let mut unchecked = 0;
        let is_acknowledged = |one: &&&Operation| one.function == "enqueue" && one.ending == Ending::Ok;
        let first = operations.iter().find(is_acknowledged);
        let is_drained = first.is_some_and(|first| drains.iter().any(|drain| last_event_seq(drain) > first.invoked));
        let is_unused = first.is_none() && values.values().all(|known| known.outs.is_empty());
        for (value, known) in values {
            let ValueOperations { ins, outs } = &known;
            let first_in = ins.iter().find(|one| one.ending != Ending::Fail);
            let first_out = outs.iter().min_by_key(|out| last_event_seq(out));
            if let Some(out) = first_out.filter(|out| first_in.is_none_or(|one| one.invoked > last_event_seq(out))) {
                let (class, why) = match ins.first() {
                    Some(first) if first.invoked < last_event_seq(out) => (
                        AnomalyClass::FailedTookEffect,
                        "although its enqueue had definitely failed",
                    ),
                    Some(_) => (AnomalyClass::PhantomValue, "before any client had begun to enqueue it"),
                    None => (AnomalyClass::PhantomValue, "but no client enqueued it"),
                };
                let shown: Vec<&'a Operation> = ins.first().into_iter().chain([out]).copied().collect();
                let sentence = text!(
                    "The queue returned {value} to {} at {}, {why}.",
                    describe_client(out),
                    moment(out.invoked_ns)
                );
                found.record_violation(class, &shown, sentence);
            }
            again += outs.len().saturating_sub(ins.len().max(1));
            let mut outs = outs.clone();
            // Match each enqueue, the last one first, with the last operation that returned the value.
            for one in ins.iter().rev().filter(|one| one.ending == Ending::Ok) {
                let mut later = drains.iter().filter(|drain| Some(drain.invoked) > one.completed);
                let Some(drain) = later.next() else {
                    unchecked += usize::from(known.outs.is_empty());
                    continue;
                };
                match outs.pop_if(|out| last_event_seq(out) > one.invoked) {
                    Some(_) => {}
                    None => lost.push((value, one, drain)),
                }
            }
        }
        lost.sort_by_key(|(.., drain)| last_event_seq(drain));
        // An operation that may have removed a missing value must have begun before the drain ended that missed it.
        let mut takers = dequeues.iter().peekable();
        let mut taken = 0;
        let mut free = 0;
        for (value, enqueue, drain) in lost {
            while takers.next_if(|began| **began < last_event_seq(drain)).is_some() {
                free += 1;
            }
            if free > 0 || open_drain.is_some_and(|began| began < last_event_seq(drain)) {
                free = usize::saturating_sub(free, 1);
                taken += 1;
                continue;
            }
            found.record_violation(
                AnomalyClass::LostWrite,
                &[enqueue, drain],
                text!(
                    "The value {value} was enqueued by {} and acknowledged at {}, but it was never dequeued, and \
                     the drain by {} at {} did not return it.",
                    describe_client(enqueue),
                    moment(enqueue.completed_ns.unwrap_or(enqueue.invoked_ns)),
                    describe_client(drain),
                    moment(drain.completed_ns.unwrap_or(drain.invoked_ns)),
                ),
            );
        }
        found.hidden += taken;
        if unchecked > 0 && !is_drained {
            found.untested = Some("the queue was never drained, so lost values could not be detected");
        } else if is_unused {
            found.untested = Some("no enqueue was acknowledged, so no value could have been lost");
        } else if unchecked > 0 {
            found.holds.push(format!(
                "{unchecked} acknowledged too late for the last drain",
                unchecked = plural(unchecked, "value")
            ));
        }
        if again > 0 {
            found.holds.push(format!(
                "{again} dequeued more than once",
                again = plural(again, "value")
            ));
        }
        Ok(())
    }
}

impl TotalQueue {
    /// Returns the number of values that would be lost if a drain found the queue empty after these operations.
    pub(crate) fn count_undelivered_values(mut operations: Vec<Operation>) -> usize {
        let Some(last) = operations.iter().max_by_key(|operation| last_event_seq(operation)) else {
            return 0;
        };
        operations.push(Operation {
            function: "drain".to_owned(),
            input: Value::Null,
            invoked: Seq(last_event_seq(last).0 + 1),
            ending: Ending::Ok,
            completed: Some(Seq(last_event_seq(last).0 + 2)),
            output: Value::Null,
            ..last.clone()
        });
        let violations = super::check_each_key::<Self>(&operations).map(|(found, _)| found.violations);
        let is_lost = |anomaly: &&Anomaly| anomaly.class == AnomalyClass::LostWrite;
        violations.unwrap_or_default().iter().filter(is_lost).count()
    }
}

/// Returns the end of an operation, or its beginning if it has none.
fn last_event_seq(operation: &Operation) -> Seq {
    operation.completed.unwrap_or(operation.invoked)
}
