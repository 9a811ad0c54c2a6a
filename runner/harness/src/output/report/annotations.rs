//! Labels and model states for the operations in a report's timeline.
//!
//! The check keeps only its verdict, so the order of each key's operations is found again here, in one attempt. That is
//! limited by steps and not by time, which keeps a report the same whenever it is generated. Of a key that is not
//! linearizable, the operations before its finding have states.

use std::collections::BTreeMap;

use tribunal_checker::budget::Budget;
use tribunal_checker::linearizability::rounds::{Decision, decide};
use tribunal_checker::linearizability::{Entry, Partition, initial};
use tribunal_checker::spec::erased::{Reader, reader};
use tribunal_checker::spec::{self, Erased, Spec as _};
use tribunal_checker::{leases, requests, watches};
use tribunal_history::{Ending, Finding, Operation, Report};
use tribunal_reports::{Annotation, brief};

use crate::config::Registry;

/// Maximum number of operations that are annotated.
const OPERATIONS_MAX: usize = 250_000;

/// Search steps for all keys together, in addition to [`STEPS_PER_OPERATION`].
const STEPS: u64 = 50_000;
const STEPS_PER_OPERATION: u64 = 40;
const MEMORY_BYTES_MAX: u64 = 128 << 20;

/// Maximum number of elements in all states of a key together, since a set or a queue is copied for each one.
const ELEMENTS_MAX: usize = 500_000;

/// Annotates the operations of a run whose workload or specification is built in; see [`tribunal_reports::Annotate`].
pub fn annotate(report: &Report, operations: &[Operation]) -> Vec<Annotation> {
    annotate_with(report, operations, annotate_objects)
}

/// Like [`annotate`], for operations from the middle of a history, whose states depend on earlier ones.
pub(crate) fn annotate_without_states(report: &Report, operations: &[Operation]) -> Vec<Annotation> {
    annotate_with(report, operations, |reader, _, operations, annotations| {
        for (annotation, operation) in annotations.iter_mut().zip(operations) {
            annotation.label = reader.parse(operation).is_ok().then(|| reader.label(operation));
        }
    })
}

fn annotate_with(
    report: &Report,
    operations: &[Operation],
    annotate_objects: fn(&dyn Reader, &[Finding], &[Operation], &mut [Annotation]),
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
        annotate_objects(reader, &report.findings, operations, &mut annotations);
    }
    annotations
}

fn annotate_objects(
    reader: &dyn Reader,
    findings: &[Finding],
    operations: &[Operation],
    annotations: &mut [Annotation],
) {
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
    for (key, entries) in &objects {
        let steps = STEPS / count + STEPS_PER_OPERATION * entries.len() as u64;
        let mut ends = ends_of_valid_prefixes(findings, key.as_deref()).into_iter();
        let order = ends
            .find_map(|end| valid_order(entries, end, steps))
            .unwrap_or_default();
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

/// Returns the events before which the history of an object is likely to be valid, the latest first: the last
/// completion in its finding, which usually makes it invalid, and the first one.
fn ends_of_valid_prefixes(findings: &[Finding], key: Option<&str>) -> Vec<u64> {
    let is_on_object = |finding: &&Finding| finding.key.as_deref().unwrap_or_default() == key.unwrap_or_default();
    let of_object = findings.iter().filter(is_on_object);
    let spans = of_object.filter_map(|finding| {
        let completions = finding.operations.iter().filter_map(|operation| operation.completed);
        Some((completions.clone().max()?.0, completions.min()?.0))
    });
    spans
        .min()
        .map_or_else(|| vec![u64::MAX], |(last, first)| vec![last, first])
}

/// Returns a valid order of the history before the event `end`, if one is found within `steps`.
fn valid_order(entries: &[Entry<Erased>], end: u64, steps: u64) -> Option<Vec<Entry<Erased>>> {
    let prefix = entries
        .iter()
        .filter(|entry| entry.call < end)
        .cloned()
        .map(|mut entry| {
            if entry.end.is_some_and(|own| own >= end) {
                entry.end = None;
                entry.ret = None;
            }
            entry
        });
    let prefix: Vec<_> = prefix.collect();
    let partitions = [Partition::new(None, &prefix)];
    let mut budget = Budget::new(steps, None, MEMORY_BYTES_MAX);
    let decision = decide(&partitions, &mut budget).decisions.pop();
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
