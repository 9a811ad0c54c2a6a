//! Linearizability where the order of events does not show all of a client's order.
//!
//! With a coarse clock, two clients may each end an operation and start the next one in the same tick. Each client's
//! pair is ordered, but the pairs are concurrent, and no sequence of events says both. The importer then lets a client's
//! operations overlap. The engines check that weaker order, so their violations stand. This module checks their passes
//! again with a search that keeps both orders: first each object, and then together those that such pairs connect, since
//! linearizability is not local under the combined order.

use std::collections::BTreeSet;

use itertools::Itertools as _;
use tribunal_history::text::plural;
use tribunal_history::time::moment;
use tribunal_history::{AnomalyClass, Ending, Event, Finding, Operation, Outcome, Text, Value, text};

use super::WeakModelCheck;
use super::state_search::{self, SearchResult};
use crate::consistency::Consistency;
use crate::engines::entries::parse_erased_entries;
use crate::engines::linearizability::{FastHashMap, initial};
use crate::explanations::explain::{Anomaly, describe_client, to_drawn_operation};
use crate::spec::erased::{Entry, Partition, Reader};
use crate::spec::{Class, Erased, Spec as _};
use crate::support::budget::Budget;
use crate::verdict::{CheckError, HistoryVerdict, Options};

/// Steps of the search on an object with a small state: in all, and for each operation.
const STEPS: [u64; 2] = [1 << 18, 64];

/// Returns true if an operation overlaps a successful one of the same client.
pub(super) fn has_same_client_overlap<'a>(mut operations: impl Iterator<Item = &'a Operation>) -> bool {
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
) -> Result<(), CheckError> {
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
    let partitions = entries.partitions();
    let has_tie = |one: &&Partition<'_>| has_same_client_overlap(one.entries.iter().map(|entry| &operations[entry.id]));
    let single = partitions.iter().filter(has_tie).map(|one| vec![one.clone()]);

    let mut undecided = BTreeSet::new();
    for group in single.chain([connected_by_ties(operations, &partitions)]) {
        match find_linearization(operations, group.clone(), &budget) {
            SearchResult::Order => {}
            SearchResult::Open(_) => undecided.extend(group.into_iter().map(|one| one.key)),
            SearchResult::None(blocked) => {
                let key = group.iter().exactly_one().ok().and_then(|only| only.key.clone());
                let merged = Partition::new(key, group.iter().flat_map(|one| one.entries.iter().copied()));
                let anomaly = client_order_anomaly(reader, operations, &merged, &blocked);
                let draw = |id| to_drawn_operation(reader, &operations[id]);
                verdict.certificates_verified -= group.len();
                report_violation(
                    verdict,
                    vec![anomaly.into_finding("", events, merged.entries.len(), draw)],
                );
                return Ok(());
            }
        }
    }
    if undecided.is_empty() {
        return Ok(());
    }

    // The cheap refutations of the weaker model do not depend on the length of the history.
    let options = Options {
        steps: STEPS[0],
        time: budget.time_left(),
        memory_bytes: budget.memory_limit(),
        ..Options::default()
    };
    let weaker = WeakModelCheck {
        model: Consistency::Sequential,
        events,
        operations,
        options: &options,
        specification: reader,
    };
    match weaker.refute_without_search(&partitions) {
        Some(findings) => report_violation(verdict, findings),
        None => verdict.add_gap(&format!(
            "the order of a client's operations with equal times, on {}",
            plural(undecided.len(), "key")
        )),
    }
    Ok(())
}

fn report_violation(verdict: &mut HistoryVerdict, findings: Vec<Finding>) {
    verdict.findings = findings;
    for finding in &mut verdict.findings {
        verdict.consistency.name().clone_into(&mut finding.property);
    }
    verdict.detail = verdict.describe_counts();
    verdict.set_outcome(Outcome::Fail, "no linearization keeps the order of each client");
}

/// Returns the objects on which an operation overlaps one of the same client on another object.
fn connected_by_ties<'a>(operations: &[Operation], partitions: &[Partition<'a>]) -> Vec<Partition<'a>> {
    let entries = partitions
        .iter()
        .enumerate()
        .flat_map(|(key, one)| one.entries.iter().map(move |entry| (key, *entry)));
    let mut previous = FastHashMap::default();
    let mut connected = BTreeSet::new();
    for (key, entry) in entries.sorted_by_key(|(_, entry)| entry.id) {
        let client = operations[entry.id].process;
        if let Some(&(other, end)) = previous.get(&client)
            && other != key
            && end > entry.call
        {
            connected.extend([key, other]);
        }
        previous.extend(entry.end.map(|end| (client, (key, end))));
    }
    connected.into_iter().map(|key| partitions[key].clone()).collect()
}

/// Searches briefly for one order of these objects that keeps real time and the order of each client.
pub(super) fn find_linearization(
    operations: &[Operation],
    mut partitions: Vec<Partition<'_>>,
    budget: &Budget,
) -> SearchResult {
    partitions.iter_mut().for_each(drop_unobserved_writes);
    let count: usize = partitions.iter().map(|one| one.entries.len()).sum();
    let steps = (STEPS[0] + STEPS[1] * count as u64) / partitions.iter().map(step_cost).max().unwrap_or(1);
    state_search::find_session_preserving_order(operations, &partitions, true, &mut budget.share(steps))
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
        let after = previous(*id).map(|previous| text!(", after its {}", reader.label(&operations[previous])));
        text!(
            "{} by {} at {}{}",
            reader.label(operation),
            describe_client(operation),
            moment(operation.invoked_ns),
            after.unwrap_or_default()
        )
    };

    let sentence = text!(
        "No linearization keeps the order of each client's operations. The longest attempt cannot continue with: {}.",
        Text::join(blocked.iter().map(describe), "; ")
    );
    let shown = blocked.iter().flat_map(|id| previous(*id).into_iter().chain([*id]));
    Anomaly::new(AnomalyClass::NotLinearizable, shown, sentence).with_key(partition.key.as_ref())
}
