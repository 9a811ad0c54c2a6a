//! Labels and model states for the operations in a report's timeline.
//!
//! The check keeps only its verdict, so the order of each key's operations is searched again here. The search is
//! limited by steps and not by time, which keeps a report the same whenever it is generated. Of a key that is not
//! linearizable, the operations before the violation have states.

use std::collections::BTreeMap;

use tribunal_checker::budget::Budget;
use tribunal_checker::linearizability::rounds::{Decision, decide};
use tribunal_checker::linearizability::{Entry, Partition, initial};
use tribunal_checker::spec::erased::{Reader, reader};
use tribunal_checker::spec::{self, Erased, Spec as _};
use tribunal_checker::{leases, requests, watches};
use tribunal_history::{Ending, Operation, Report};
use tribunal_reports::{Annotation, brief};

use crate::config::Registry;

/// Maximum number of operations that are annotated.
const OPERATIONS_MAX: usize = 250_000;

/// Search steps for all keys together, in addition to [`STEPS_PER_OPERATION`].
const STEPS: u64 = 100_000;
const STEPS_PER_OPERATION: u64 = 20;
const MEMORY_BYTES_MAX: u64 = 128 << 20;

/// Maximum number of elements in all states of a key together, since a set or a queue is copied for each one.
const ELEMENTS_MAX: usize = 5_000_000;

/// Annotates the operations of a run whose workload or specification is built in; see [`tribunal_reports::Annotate`].
pub fn annotate(report: &Report, operations: &[Operation]) -> Vec<Annotation> {
    annotate_with(report, operations, annotate_objects)
}

/// Like [`annotate`], for operations from the middle of a history, whose states depend on earlier ones.
pub(crate) fn annotate_without_states(report: &Report, operations: &[Operation]) -> Vec<Annotation> {
    annotate_with(report, operations, |reader, operations, annotations| {
        for (annotation, operation) in annotations.iter_mut().zip(operations) {
            annotation.label = reader.parse(operation).is_ok().then(|| reader.label(operation));
        }
    })
}

fn annotate_with(
    report: &Report,
    operations: &[Operation],
    annotate_objects: fn(&dyn Reader, &[Operation], &mut [Annotation]),
) -> Vec<Annotation> {
    let workload = Registry::default().workloads().get(&report.run.workload).ok();
    let specification = workload.as_ref().and_then(|workload| workload.specification());
    let specification = specification.unwrap_or(&report.run.workload);
    if operations.len() > OPERATIONS_MAX {
        return Vec::new();
    }
    let mut annotations = vec![Annotation::default(); operations.len()];
    if [requests::SPECIFICATION, leases::SPECIFICATION, watches::SPECIFICATION].contains(&specification) {
        for (annotation, operation) in annotations.iter_mut().zip(operations) {
            annotation.label = requests::describe(operation);
        }
    }
    let readers = [
        reader::<spec::Register>(),
        reader::<spec::CasRegister>(),
        reader::<spec::Kv>(),
        reader::<spec::Set>(),
        reader::<spec::Counter>(),
        reader::<spec::FifoQueue>(),
        reader::<spec::Mutex>(),
    ];
    if let Some(reader) = readers.into_iter().find(|reader| reader.name() == specification) {
        annotate_objects(reader, operations, &mut annotations);
    }
    annotations
}

fn annotate_objects(reader: &dyn Reader, operations: &[Operation], annotations: &mut [Annotation]) {
    let mut objects: BTreeMap<Option<String>, Vec<Entry<Erased>>> = BTreeMap::new();
    for (id, operation) in operations.iter().enumerate() {
        let Ok((op, ret)) = reader.parse(operation) else {
            continue;
        };
        annotations[id].label = Some(reader.label(operation));
        if operation.ending != Ending::Fail {
            let call = if reader.may_be_stale(&op) {
                0
            } else {
                operation.invoked.0
            };
            let end = operation
                .completed
                .filter(|_| operation.ending == Ending::Ok)
                .map(|seq| seq.0);
            let entries = objects.entry(Erased::partition(&op).map(str::to_owned)).or_default();
            entries.push(Entry { id, op, ret, call, end });
        }
    }
    let count = objects.len() as u64;
    for entries in objects.values() {
        let steps = STEPS / count + STEPS_PER_OPERATION * entries.len() as u64;
        let order = longest_valid_order(entries, &mut Budget::new(steps, None, MEMORY_BYTES_MAX));
        let mut state = initial(&order);
        let mut before = brief(&state.value());
        let mut elements = 0;
        for entry in order {
            entry.step(&mut state);
            let value = state.value();
            let after = brief(&value);
            // An operation that was still open at the end of the prefix may have taken effect later.
            if entry.is_required() || operations[entry.id].ending == Ending::Info {
                annotations[entry.id].states = Some([before, after.clone()]);
            }
            before = after;
            elements += value.as_elements().map_or(0, <[_]>::len);
            if elements > ELEMENTS_MAX {
                break;
            }
        }
    }
}

/// Returns a valid order of the longest prefix of an object's history that is found to have one within the budget.
fn longest_valid_order(entries: &[Entry<Erased>], budget: &mut Budget) -> Vec<Entry<Erased>> {
    let mut ends: Vec<u64> = entries.iter().filter_map(|entry| entry.end).collect();
    ends.sort_unstable();
    let mut best = Vec::new();
    let mut low = 0;
    let mut high = ends.len();
    // Most objects are linearizable, so the whole history is tried first.
    let mut count = high;
    while low < high {
        match valid_order(entries, ends[count - 1], budget) {
            Some(order) => (best, low) = (order, count),
            None => high = count - 1,
        }
        count = (low + high).div_ceil(2);
    }
    best
}

/// Returns a valid order of the history up to the event `last`.
fn valid_order(entries: &[Entry<Erased>], last: u64, budget: &mut Budget) -> Option<Vec<Entry<Erased>>> {
    let prefix = entries
        .iter()
        .filter(|entry| entry.call < last)
        .cloned()
        .map(|mut entry| {
            if entry.end.is_some_and(|end| end > last) {
                entry.end = None;
                entry.ret = None;
            }
            entry
        });
    let prefix: Vec<_> = prefix.collect();
    let partitions = [Partition::new(None, &prefix)];
    // One hard prefix must not use up the steps of the shorter ones.
    let mut share = budget.share(budget.steps_left() / 4);
    let decision = decide(&partitions, &mut share).decisions.pop();
    budget.spend(share.steps_used());
    let Some(Decision::Linearizable(order)) = decision else {
        return None;
    };
    Some(
        order
            .iter()
            .map(|index| partitions[0].entries[*index as usize].clone())
            .collect(),
    )
}
