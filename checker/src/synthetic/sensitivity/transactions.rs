//! Sensitivity for transactions over lists or registers, checked as strictly serializable.
//!
//! - **stale read**: a read-only transaction reads one key as it was before the last change that had ended when it
//!   began;
//! - **lost acknowledgement**: no other transaction reads what a transaction wrote;
//! - **false failure**: a transaction that took effect was reported as failed, so that others read aborted values.
//!
//! The earlier state of a list is part of the list. The earlier value of a register is not recorded: the last value
//! written before the change began is certainly older.
//!
//! In a long history each error is injected into a window of a few hundred transactions, so the cost is fixed. An error
//! that is caught in its window is caught in the whole history.
//!
//! Left out: the keys that were not read after the heal. A workload abandons lists for fresh ones all the time.

use std::collections::HashSet;

use itertools::Itertools;
use tribunal_history::operation::pair;
use tribunal_history::{Ending, Event, Operation, Outcome, Value};

use super::{Caught, LOOK_AHEAD, Mutation, Sensitivity};
use crate::consistency::Consistency;
use crate::engines::linearizability::FastHashMap;
use crate::guarantees::transactions::{ObjectKind, check_operations};
use crate::spec::fields;
use crate::support::budget::Budget;
use crate::verdict::{CheckError, Options};

/// Injects up to `each` errors of each kind.
pub(crate) fn measure_transactions(
    kind: ObjectKind,
    events: &[Event],
    each: usize,
    options: &Options,
) -> Result<Option<Sensitivity>, CheckError> {
    let mut budget = Budget::new(options.steps, options.time, options.memory_bytes);
    let options = Options {
        // Only the outcome is used.
        findings_max: 0,
        minimise_steps: 1_000,
        consistency: None,
        ..options.clone()
    };
    let outcome = |operations: &[Operation]| -> Result<Outcome, CheckError> {
        Ok(check_operations(kind, &[], operations, Consistency::StrictSerializable, &options)?.outcome)
    };
    let mut caught = Mutation::OF_TRANSACTIONS.map(Caught::new);
    let is_whole = events.len() <= 2 * WINDOW_EVENTS;
    for number in 0..if is_whole { 1 } else { each } {
        let mut operations = match is_whole {
            true => pair(events)?,
            false => self_contained_window(
                kind,
                &events[number * (events.len() - WINDOW_EVENTS) / each..][..WINDOW_EVENTS],
            )?,
        };
        if !matches!(outcome(&operations)?, Outcome::Pass | Outcome::Vacuous) {
            return Ok(None);
        }
        let writers = WritersByValue::from_operations(kind, &operations);
        let count = operations.len();
        let starts: Vec<usize> = match is_whole {
            true => (0..each).map(|due| due * count / each).collect(),
            false => vec![count / 4],
        };
        for result in &mut caught {
            let mut unused = 0;
            for &start in &starts {
                let Some((index, changed)) =
                    next_injection_site(&operations, &writers, result.mutation, start.max(unused))
                else {
                    continue;
                };
                unused = index + 1;
                if budget.reached(0).is_some() {
                    break;
                }
                budget.spend(count as u64);
                result.tried += 1;
                // The change is undone afterwards: copying the history would cost more.
                let taken_out: Vec<(usize, Operation)> = changed
                    .into_iter()
                    .map(|(at, changed)| (at, std::mem::replace(&mut operations[at], changed)))
                    .collect();
                match outcome(&operations)? {
                    Outcome::Fail => result.caught += 1,
                    Outcome::Pass | Outcome::Vacuous => {}
                    _ => result.undecided += 1,
                }
                for (at, operation) in taken_out {
                    operations[at] = operation;
                }
            }
        }
    }
    Ok(Some(Sensitivity {
        caught: caught.to_vec(),
        keys: invocation_inputs(events)
            .flat_map(steps)
            .map(|step| step.key)
            .unique()
            .count(),
        unread_after_heal: None,
    }))
}

/// Number of events in a window.
const WINDOW_EVENTS: usize = 512;

fn invocation_inputs(events: &[Event]) -> impl Iterator<Item = &Value> {
    events.iter().filter_map(|event| match event {
        Event::Invoke(invocation) => Some(&invocation.input),
        _ => None,
    })
}

/// Returns the transactions that begin among these events, without what they read from earlier ones.
fn self_contained_window(kind: ObjectKind, events: &[Event]) -> Result<Vec<Operation>, CheckError> {
    let mut begun = HashSet::new();
    let mut operations = pair(events.iter().filter(|event| match event {
        Event::Invoke(invocation) => {
            begun.insert(invocation.process);
            true
        }
        Event::Ok(end) | Event::Fail(end) | Event::Info(end) => begun.contains(&end.process),
        _ => false,
    }))?;
    let writers = WritersByValue::from_operations(kind, &operations);
    for operation in operations.iter_mut().filter(|operation| operation.ending == Ending::Ok) {
        let kept = steps(&operation.output)
            .zip(raw_steps(&operation.output))
            .filter_map(|(step, raw)| {
                let is_known = |value: &&Value| writers.writer(step.key, value).is_some();
                let known: Vec<Value> = step.observed_values(kind).iter().filter(is_known).cloned().collect();
                match kind {
                    _ if step.writes || known.len() == step.observed_values(kind).len() => Some(raw.clone()),
                    ObjectKind::Lists => Some(Value::List(vec!["r".into(), step.key.clone(), Value::List(known)])),
                    ObjectKind::Registers => None,
                }
            });
        operation.output = Value::List(kept.collect());
        // The results of reads in a request are ignored.
        let key = operation.input.get("key").cloned();
        let input = key.map(|key| Value::map([("key", key), ("value", operation.output.clone())]));
        operation.input = input.unwrap_or_else(|| operation.output.clone());
    }
    Ok(operations)
}

/// Operations changed by an injected error, with their indexes.
type ChangedOperations = Vec<(usize, Operation)>;

/// Returns the first index from `from` on where the error is possible.
fn next_injection_site(
    operations: &[Operation],
    writers: &WritersByValue,
    mutation: Mutation,
    from: usize,
) -> Option<(usize, ChangedOperations)> {
    (from..operations.len().min(from + LOOK_AHEAD)).find_map(|index| {
        let operation = &operations[index];
        if operation.ending != Ending::Ok {
            return None;
        }
        let changed = match mutation {
            Mutation::StaleRead => vec![(index, inject_stale_read(operation, operations, writers)?)],
            Mutation::LostAcknowledgement => inject_lost_write(index, operations, writers)?,
            Mutation::FalseFailure => {
                steps(&operation.input).find(|step| step.writes)?;
                let failed = Operation {
                    ending: Ending::Fail,
                    output: Value::Null,
                    ..operation.clone()
                };
                vec![(index, failed)]
            }
            Mutation::DuplicatedEffect => return None,
        };
        Some((index, changed))
    })
}

/// Changes one key that a transaction read to its state before the last change that had ended when the transaction
/// began.
fn inject_stale_read(operation: &Operation, operations: &[Operation], writers: &WritersByValue) -> Option<Operation> {
    if steps(&operation.output).any(|step| step.writes) {
        return None;
    }
    let (key, older) = steps(&operation.output).find_map(|step| {
        let had_ended = |writer: usize| operations[writer].completed.is_some_and(|end| end < operation.invoked);
        let older = writers.value_before_last_write(step, operations, had_ended)?;
        Some((step.key, older))
    })?;
    Some(replace_reads(operation, |step| {
        (step.key == key).then(|| older.clone())
    }))
}

/// Removes what the transaction at `index` wrote from all reads of others; none if it wrote nothing.
fn inject_lost_write(index: usize, operations: &[Operation], writers: &WritersByValue) -> Option<ChangedOperations> {
    let written: Vec<Step<'_>> = steps(&operations[index].input).filter(|step| step.writes).collect();
    if written.is_empty() {
        return None;
    }
    let is_lost = |key: &Value, value: &Value| written.iter().any(|one| one.key == key && one.value == value);
    let shows = |step: Step<'_>| {
        !step.writes
            && step
                .observed_values(writers.kind)
                .iter()
                .any(|value| is_lost(step.key, value))
    };
    let readers = operations.iter().enumerate().filter(|(at, operation)| {
        // A transaction always sees its own writes.
        *at != index && operation.ending == Ending::Ok && steps(&operation.output).any(shows)
    });
    let changed = readers.map(|(at, reader)| {
        let without = replace_reads(reader, |step| match writers.kind {
            ObjectKind::Lists => {
                let kept = step
                    .observed_values(ObjectKind::Lists)
                    .iter()
                    .filter(|value| !is_lost(step.key, value));
                Some(Value::List(kept.cloned().collect()))
            }
            ObjectKind::Registers => shows(step).then(|| value_before(step.key, index, operations)),
        });
        (at, without)
    });
    Some(changed.collect())
}

/// Returns the last value written to a register by a transaction that had ended when the one at `writer` began; null if
/// there is none.
fn value_before(key: &Value, writer: usize, operations: &[Operation]) -> Value {
    let begun = operations[writer].invoked;
    let ended = operations
        .iter()
        .filter(|operation| operation.ending == Ending::Ok && operation.completed.is_some_and(|end| end < begun));
    let written = ended.filter_map(|operation| {
        let last = steps(&operation.input)
            .filter(|step| step.writes && step.key == key)
            .last()?;
        Some((operation.completed, last.value))
    });
    written
        .max_by_key(|(end, _)| *end)
        .map_or(Value::Null, |(_, value)| value.clone())
}

/// Returns the operation with its reads replaced where `found` returns a value.
fn replace_reads(operation: &Operation, found: impl Fn(Step<'_>) -> Option<Value>) -> Operation {
    let changed = raw_steps(&operation.output).iter().map(|raw| {
        let read = Step::parse(raw).filter(|step| !step.writes);
        match (read.and_then(&found), raw) {
            (Some(found), Value::List(parts)) => Value::List(vec![parts[0].clone(), parts[1].clone(), found]),
            _ => raw.clone(),
        }
    });
    Operation {
        output: Value::List(changed.collect()),
        ..operation.clone()
    }
}

/// One step of a transaction.
#[derive(Clone, Copy)]
struct Step<'a> {
    writes: bool,
    key: &'a Value,
    value: &'a Value,
}

impl<'a> Step<'a> {
    fn parse(raw: &'a Value) -> Option<Self> {
        let (function, key, value) = fields::split_step(raw)?;
        let writes = function != "r";
        Some(Self { writes, key, value })
    }

    /// Returns the written values that a read shows.
    fn observed_values(self, kind: ObjectKind) -> &'a [Value] {
        match (kind, self.value) {
            (_, Value::Null) => &[],
            (ObjectKind::Lists, Value::List(list)) => list,
            (ObjectKind::Lists, _) => &[],
            (ObjectKind::Registers, value) => std::slice::from_ref(value),
        }
    }
}

fn raw_steps(transaction: &Value) -> &[Value] {
    fields::transaction_steps(transaction).unwrap_or_default()
}

fn steps(transaction: &Value) -> impl Iterator<Item = Step<'_>> {
    raw_steps(transaction).iter().filter_map(Step::parse)
}

/// The index of the operation that wrote each value.
struct WritersByValue {
    kind: ObjectKind,
    by_key: FastHashMap<Value, FastHashMap<Value, usize>>,
}

impl WritersByValue {
    fn from_operations(kind: ObjectKind, operations: &[Operation]) -> Self {
        let mut by_key: FastHashMap<Value, FastHashMap<Value, usize>> = FastHashMap::default();
        for (index, operation) in operations.iter().enumerate() {
            for step in steps(&operation.input).filter(|step| step.writes) {
                let of_key = by_key.entry(step.key.clone()).or_default();
                of_key.insert(step.value.clone(), index);
            }
        }
        Self { kind, by_key }
    }

    fn writer(&self, key: &Value, value: &Value) -> Option<usize> {
        self.by_key.get(key)?.get(value).copied()
    }

    /// Returns what a read would have returned before the last of the changes that it shows and that `had_ended`.
    fn value_before_last_write(
        &self,
        read: Step<'_>,
        operations: &[Operation],
        had_ended: impl Fn(usize) -> bool,
    ) -> Option<Value> {
        let found = read.observed_values(self.kind);
        let writer = |at: usize| self.writer(read.key, &found[at]);
        let last = (0..found.len()).rev().find(|&at| writer(at).is_some_and(&had_ended))?;
        if self.kind == ObjectKind::Registers {
            return Some(value_before(read.key, writer(last)?, operations));
        }
        // A transaction that appended several values is left out as a whole.
        let first = (0..=last).rev().take_while(|&at| writer(at) == writer(last)).last()?;
        Some(Value::List(found[..first].to_vec()))
    }
}
