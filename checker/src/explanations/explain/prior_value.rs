//! The value of an object before the operations of a finding.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_history::Value;

use super::ErasedCase;
use crate::spec::Spec;
use crate::spec::erased::Entry;

/// Returns the value before the first operation of `ids` began, according to the whole partition: the initial one if
/// nothing had been written, otherwise the last one written. Where writes overlapped and no read settled their order,
/// `{"one of": […]}` lists the candidates. If an operation hides its values, it is the state that shrinking found.
///
/// An indeterminate write counts only if its value was observed, and then ends with the first operation that observed
/// it: otherwise no explanation needs it.
pub(crate) fn state_before(case: &ErasedCase<'_>, ids: &[usize]) -> Value {
    let initial = case.initial_value();
    let Some(moment) = ids.iter().map(|&id| case.operations[id].invoked.0).min() else {
        return initial;
    };
    let entries: Vec<&Entry> = case
        .partition
        .entries
        .iter()
        .copied()
        .filter(|entry| entry.call < moment)
        .collect();
    if entries.iter().any(|entry| entry.class().hides_values()) {
        return case.minimal.start.value();
    }
    let mut first_observed: BTreeMap<Value, u64> = BTreeMap::new();
    for entry in &case.partition.entries {
        if let (Some(value), Some(end)) = (entry.class().observed(), entry.end) {
            let first = first_observed.entry(value.clone()).or_insert(end);
            *first = end.min(*first);
        }
    }
    // Value, call, and the end as far as it is known.
    let made: Vec<(Value, u64, u64)> = entries
        .iter()
        .filter_map(|entry| {
            let value = entry.class().made()?.clone();
            let end = entry.end.or_else(|| first_observed.get(&value).copied())?;
            Some((value, entry.call, end))
        })
        .collect();
    // A write that ended before this call was replaced in time.
    let finished = made.iter().filter(|(_, _, end)| *end < moment);
    let latest_call = finished.map(|(_, call, _)| *call).max().unwrap_or_default();
    let last: Vec<&(Value, u64, u64)> = made.iter().filter(|(_, _, end)| *end >= latest_call).collect();
    if made.is_empty() {
        return initial;
    }
    // A read that began after all of those had ended, and ended in time, settles the order.
    let settled = last.iter().map(|(_, _, end)| *end).max().unwrap_or_default();
    let seen = entries
        .iter()
        .filter(|entry| entry.call > settled && entry.end.is_some_and(|end| end < moment))
        .find_map(|entry| entry.class().observed().cloned());
    let mut values: BTreeSet<Value> = last.iter().map(|(value, _, _)| value.clone()).collect();
    if let Some(seen) = seen.filter(|seen| values.contains(seen)) {
        return seen;
    }
    if last.iter().all(|(_, _, end)| *end > moment) {
        // None of them need have taken effect yet.
        values.insert(initial);
    }
    match values.len() {
        1 => values.pop_first().unwrap_or_default(),
        _ => Value::map([("one of", Value::List(values.into_iter().collect()))]),
    }
}
