//! Sensitivity for workloads whose checks need no order of operations: `bank`, `total-queue` and `unique-ids`.
//!
//! | specification | injected errors |
//! |---|---|
//! | `bank` | a read shows an earlier balance of one account; a transfer is lost; a transfer takes effect twice |
//! | `total-queue` | a value never comes out; a value comes out although its enqueue failed |
//! | `unique-ids` | an id is returned again |

use tribunal_history::operation::pair;
use tribunal_history::{Ending, Event, Operation, Value};

use super::{Caught, LOOK_AHEAD, Mutation, Sensitivity};
use crate::guarantees::durability;
use crate::guarantees::invariants::{self, Bank, Invariant as _, TotalQueue};
use crate::guarantees::objects::check_paired_operations;
use crate::spec::UniqueIds;
use crate::spec::erased::reader;
use crate::support::budget::Budget;
use crate::verdict::{CheckError, Options};

type Measurement = Result<Option<Sensitivity>, CheckError>;

/// Operations changed by an injected error, with their indexes.
type ChangedOperations = Vec<(usize, Operation)>;

/// Injects an error at a successful operation, if it is possible there.
type InjectFn = fn(&[Operation], usize) -> Option<ChangedOperations>;

/// Number of operations that are checked again for each kind of error. Long histories get fewer errors.
const WORK_MAX: usize = 400_000;

/// Measures a history of `bank`.
pub(crate) fn measure_bank(events: &[Event], each: usize, options: &Options) -> Measurement {
    let errors: [(Mutation, InjectFn); 3] = [
        (Mutation::StaleRead, inject_stale_balance),
        // The reads show one transfer where two equal ones were acknowledged, or one where none was.
        (Mutation::LostAcknowledgement, |all, at| {
            inject_scaled_transfer(all, at, 2)
        }),
        (Mutation::DuplicatedEffect, |all, at| inject_scaled_transfer(all, at, 0)),
    ];
    measure_with_injections(events, each, options, &errors, &|operations| {
        Ok(invariants::is_violated::<Bank>(operations)? || durability::is_violated(Bank::NAME, events, operations))
    })
}

/// Measures a history of `total-queue`.
pub(crate) fn measure_queue(events: &[Event], each: usize, options: &Options) -> Measurement {
    let errors: [(Mutation, InjectFn); 2] = [
        (Mutation::LostAcknowledgement, inject_lost_value),
        (Mutation::FalseFailure, inject_failed_enqueue),
    ];
    measure_with_injections(events, each, options, &errors, &invariants::is_violated::<TotalQueue>)
}

/// Measures a history of `unique-ids`.
pub(crate) fn measure_unique_ids(events: &[Event], each: usize, options: &Options) -> Measurement {
    let errors: [(Mutation, InjectFn); 1] = [(Mutation::DuplicatedEffect, inject_duplicate_id)];
    measure_with_injections(events, each, options, &errors, &|operations| {
        // Each id is checked separately, so only those that occur more than once can fail.
        let mut ids = std::collections::HashSet::new();
        let repeated = operations
            .iter()
            .find(|one| one.ending == Ending::Ok && !ids.insert((one.input.get("key"), &one.output)));
        let Some(repeated) = repeated else { return Ok(false) };
        let same = operations.iter().filter(|one| one.output == repeated.output);
        let same: Vec<Operation> = same.cloned().collect();
        Ok(!check_paired_operations(reader::<UniqueIds>(), &[], &same, options)?
            .findings
            .is_empty())
    })
}

fn measure_with_injections(
    events: &[Event],
    each: usize,
    options: &Options,
    errors: &[(Mutation, InjectFn)],
    is_violated: &dyn Fn(&[Operation]) -> Result<bool, CheckError>,
) -> Measurement {
    let mut budget = Budget::new(options.steps, options.time, options.memory_bytes);
    let mut operations = pair(events)?;
    if is_violated(&operations)? {
        return Ok(None);
    }
    let count = operations.len();
    let each = each.min((WORK_MAX / count.max(1)).max(1));
    let mut caught = Vec::new();
    for (mutation, inject) in errors {
        let mut result = Caught::new(*mutation);
        let mut unused = 0;
        for due in 0..each {
            let from = (due * count / each).max(unused);
            let mut places = (from..count.min(from + LOOK_AHEAD)).filter(|at| operations[*at].ending == Ending::Ok);
            let Some((at, mut changed)) = places.find_map(|at| Some((at, inject(&operations, at)?))) else {
                continue;
            };
            unused = at + 1;
            if budget.reached(0).is_some() {
                break;
            }
            budget.spend(count as u64);
            let mut swap = |operations: &mut [Operation]| {
                for (at, other) in &mut changed {
                    std::mem::swap(&mut operations[*at], other);
                }
            };
            swap(&mut operations);
            result.tried += 1;
            result.caught += usize::from(is_violated(&operations)?);
            swap(&mut operations);
        }
        caught.push(result);
    }
    Ok(Some(Sensitivity {
        caught,
        keys: 1,
        unread_after_heal: None,
    }))
}

fn with_output(operations: &[Operation], at: usize, output: Value) -> (usize, Operation) {
    let operation = operations[at].clone();
    (at, Operation { output, ..operation })
}

/// Returns the outputs of the successful operations with the same function shortly before `at`, the latest first.
fn earlier_outputs(operations: &[Operation], at: usize) -> impl Iterator<Item = &Value> {
    let earlier = operations[..at].iter().rev().take(LOOK_AHEAD);
    let same = earlier.filter(move |one| one.ending == Ending::Ok && one.function == operations[at].function);
    same.map(|one| &one.output)
}

fn inject_stale_balance(operations: &[Operation], at: usize) -> Option<ChangedOperations> {
    let mixed = earlier_outputs(operations, at).find_map(|older| match (&operations[at].output, older) {
        (Value::Map(new), Value::Map(_)) => {
            let (stale, _) = new
                .iter()
                .find(|(name, balance)| older.get(name).is_some_and(|old| old != *balance))?;
            let pick = |name, balance| older.get(name).filter(|_| name == stale).unwrap_or(balance);
            let balances = new.iter().map(|(name, balance)| (name, pick(name, balance).clone()));
            Some(Value::Map(balances.collect()))
        }
        (Value::List(new), Value::List(old)) => {
            let stale = new.iter().zip(old).position(|(new, old)| new != old)?;
            let mut balances = new.clone();
            balances[stale] = old[stale].clone();
            Some(Value::List(balances))
        }
        _ => None,
    })?;
    Some(vec![with_output(operations, at, mixed)])
}

fn inject_scaled_transfer(operations: &[Operation], at: usize, factor: i64) -> Option<ChangedOperations> {
    let transfer = operations[at].input.get("value")?;
    let scaled = Value::map([
        ("from", transfer.get("from")?.clone()),
        ("to", transfer.get("to")?.clone()),
        ("amount", transfer.get("amount")?.as_int()?.checked_mul(factor)?.into()),
    ]);
    let input = Value::map([("value", scaled)]);
    let operation = operations[at].clone();
    Some(vec![(at, Operation { input, ..operation })])
}

fn inject_lost_value(operations: &[Operation], at: usize) -> Option<ChangedOperations> {
    let value = operations[at]
        .input
        .get("value")
        .filter(|_| operations[at].function == "enqueue")?;
    let changed = operations.iter().enumerate().filter_map(|(index, one)| {
        let output = match one.output.as_elements() {
            _ if ["dequeue", "receive"].contains(&one.function.as_str()) && one.output == *value => Value::Null,
            Some(left) if left.contains(value) => {
                Value::List(left.iter().filter(|one| *one != value).cloned().collect())
            }
            _ => return None,
        };
        Some(with_output(operations, index, output))
    });
    Some(changed.collect())
}

fn inject_failed_enqueue(operations: &[Operation], at: usize) -> Option<ChangedOperations> {
    let enqueue = Some(&operations[at]).filter(|one| one.function == "enqueue")?.clone();
    let ending = Ending::Fail;
    Some(vec![(at, Operation { ending, ..enqueue })])
}

fn inject_duplicate_id(operations: &[Operation], at: usize) -> Option<ChangedOperations> {
    let id = earlier_outputs(operations, at).next()?;
    Some(vec![with_output(operations, at, id.clone())])
}
