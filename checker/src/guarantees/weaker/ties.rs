//! Linearizability where the order of events does not show all of a client's order.
//!
//! With a coarse clock, two clients may each end an operation and start the next one in the same tick. Each client's
//! pair is ordered, but the pairs are concurrent, and no sequence of events says both. The importer then lets a client's
//! operations overlap. The engines check that weaker order, so their violations stand. This module checks their passes
//! again, one object at a time, with a search that keeps both orders.

use std::collections::BTreeSet;

use itertools::Itertools as _;
use tribunal_history::text::plural;
use tribunal_history::{AnomalyClass, Ending, Event, Operation, Outcome, Value};

use super::state_search::{self, SearchResult};
use crate::engines::entries::parse_erased_entries;
use crate::engines::linearizability::{FastHashMap, initial};
use crate::explanations::explain::{Anomaly, describe_client, seconds, to_drawn_operation};
use crate::spec::erased::{Entry, Partition, Reader};
use crate::spec::{Class, Erased, ParseOperation, Spec as _};
use crate::support::budget::Budget;
use crate::verdict::HistoryVerdict;

/// Steps of the search on an object with a small state: in all, and for each operation.
const STEPS: [u64; 2] = [1 << 18, 64];

/// Returns true if an operation overlaps a successful one of the same client.
fn has_same_client_overlap<'a>(mut operations: impl Iterator<Item = &'a Operation>) -> bool {
    let mut ends = FastHashMap::default();
    operations.any(|operation| {
        let end = ends.entry(operation.process).or_insert(None);
        let overlaps = *end > Some(operation.invoked);
        if operation.ending == Ending::Ok {
            *end = operation.completed;
        }
        overlaps
    })
}

/// Changes a passing `verdict` if no linearization keeps the order of each client.
pub(crate) fn check_client_order(
    reader: &dyn Reader,
    events: &[Event],
    operations: &[Operation],
    budget: &Budget,
    verdict: &mut HistoryVerdict,
) -> Result<(), ParseOperation> {
    if verdict.outcome != Outcome::Pass || !has_same_client_overlap(operations.iter()) {
        return Ok(());
    }

    // The verdict so far must not be lost to the time limit.
    let budget = Budget::new(
        budget.steps_left(),
        budget.time_left().map(|left| left / 2),
        budget.memory_limit(),
    );
    let entries = parse_erased_entries(reader, operations)?;
    let mut undecided = 0;
    for mut partition in entries.partitions() {
        if !has_same_client_overlap(partition.entries.iter().map(|entry| &operations[entry.id])) {
            continue;
        }

        drop_unobserved_writes(&mut partition);
        let steps = (STEPS[0] + STEPS[1] * partition.entries.len() as u64) / step_cost(&partition);
        match state_search::find_session_preserving_order(
            operations,
            std::slice::from_ref(&partition),
            true,
            &mut budget.share(steps),
        ) {
            SearchResult::Order => {}
            SearchResult::Open(_) => undecided += 1,
            SearchResult::None(blocked) => {
                let anomaly = client_order_anomaly(reader, operations, &partition, &blocked);
                let draw = |id| to_drawn_operation(reader, &operations[id]);
                verdict.findings =
                    vec![anomaly.into_finding(verdict.consistency.name(), events, partition.entries.len(), draw)];
                verdict.certificates_verified -= 1;
                verdict.detail = verdict.describe_counts();
                verdict.set_outcome(Outcome::Fail, "no linearization keeps the order of each client");
                return Ok(());
            }
        }
    }

    if undecided > 0 {
        verdict.add_gap(&format!(
            "the order of a client's operations with equal times, on {}",
            plural(undecided, "key")
        ));
    }
    Ok(())
}

/// Removes the indeterminate writes of a register on which nothing depends. The search would try every subset of them.
fn drop_unobserved_writes(partition: &mut Partition<'_>) {
    let mut observed: BTreeSet<Value> = BTreeSet::new();
    for entry in &partition.entries {
        match entry.class() {
            Class::Opaque | Class::Grow(_) | Class::Differs(_) => return,
            class => observed.extend(class.observed().cloned()),
        }
    }
    partition
        .entries
        .retain(|entry| entry.is_required() || entry.class().made().is_none_or(|made| observed.contains(made)));
}

/// Estimates the cost of a step from the size of the state, which the search copies each time.
fn step_cost(partition: &Partition<'_>) -> u64 {
    const SAMPLES: usize = 16;
    let mut state: Erased = initial(&partition.entries);
    let sizes = partition
        .entries
        .chunks(partition.entries.len().div_ceil(SAMPLES).max(1))
        .map(|chunk| {
            for entry in chunk {
                state.invoke(&entry.op);
            }
            match state.value() {
                Value::Text(text) => text.len() / size_of::<Value>(),
                Value::Map(fields) => fields.iter().count(),
                other => other.as_elements().map_or(0, <[Value]>::len),
            }
        });
    1 + sizes.max().unwrap_or(0) as u64 / 4
}

/// Describes the operations at which the search got stuck, and shows each with its client's previous one.
fn client_order_anomaly(
    reader: &dyn Reader,
    operations: &[Operation],
    partition: &Partition<'_>,
    blocked: &[usize],
) -> Anomaly {
    let previous = |id: usize| {
        let is_earlier = |entry: &&&Entry| {
            entry.id < id && entry.is_required() && operations[entry.id].process == operations[id].process
        };
        partition.entries.iter().rfind(is_earlier).map(|entry| entry.id)
    };
    let describe = |id: &usize| {
        let operation = &operations[*id];
        let after = previous(*id).map(|previous| format!(", after its {}", reader.label(&operations[previous])));
        format!(
            "{} by {} at {}{}",
            reader.label(operation),
            describe_client(operation),
            seconds(operation.invoked_ns),
            after.unwrap_or_default()
        )
    };

    let sentence = format!(
        "No linearization keeps the order of each client's operations. The longest attempt cannot continue with: {}.",
        blocked.iter().map(describe).join("; ")
    );
    let shown = blocked.iter().flat_map(|id| previous(*id).into_iter().chain([*id]));
    Anomaly::new(AnomalyClass::NotLinearizable, shown, sentence).with_key(partition.key.as_ref())
}
