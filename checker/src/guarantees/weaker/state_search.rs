//! Sequential consistency by a search over states, for histories whose values do not tell which write a read saw.
//!
//! The search is depth first. It tries the next operation of each client, the earliest first, and remembers the
//! configurations that it has left. A read that fits is taken without alternatives.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use tribunal_history::{Operation, ProcessId};

use crate::engines::linearizability::initial;
use crate::spec::erased::{Entry, Partition};
use crate::spec::{Erased, Spec, fingerprint_of};
use crate::support::budget::{Budget, Limit};

/// The result of the search.
pub(super) enum SearchResult {
    /// An order explains all operations.
    Order,
    /// No order does. These operations were next for their clients where the search got furthest.
    None(Vec<usize>),
    /// A limit was reached.
    Open(Limit),
}

/// An operation, with those of its client that may follow once it has taken effect.
struct SessionOperation<'a> {
    entry: &'a Entry,
    key: usize,
    is_read: bool,
    next: Vec<usize>,
}

/// Searches for an order of all operations that keeps each client's order, and that of real time if `is_timed`.
pub(super) fn find_session_preserving_order(
    operations: &[Operation],
    partitions: &[Partition<'_>],
    is_timed: bool,
    budget: &mut Budget,
) -> SearchResult {
    let mut items: Vec<SessionOperation<'_>> = Vec::new();
    for (key, partition) in partitions.iter().enumerate() {
        let all = partition.entries.iter().map(|entry| SessionOperation {
            entry,
            key,
            is_read: Erased::is_read(&entry.op, entry.ret.as_ref()),
            next: Vec::new(),
        });
        items.extend(all.filter(|item| item.entry.is_required() || !item.is_read));
    }
    items.sort_by_key(|item| item.entry.id);
    // Reads are tried first, and indeterminate operations last.
    let ranks: Vec<u8> = items
        .iter()
        .map(|item| u8::from(!item.is_read) + u8::from(!item.entry.is_required()))
        .collect();
    let mut ready: BTreeSet<(u8, usize)> = BTreeSet::new();
    let mut last: BTreeMap<ProcessId, usize> = BTreeMap::new();
    for index in 0..items.len() {
        let entry = items[index].entry;
        let process = operations[items[index].entry.id].process;
        match last.get(&process) {
            Some(before) => items[*before].next.push(index),
            None => drop(ready.insert((ranks[index], index))),
        }
        if entry.is_required() {
            last.insert(process, index);
        }
    }
    let mut states: Vec<Erased> = partitions.iter().map(|partition| initial(&partition.entries)).collect();
    let mut left = items.iter().filter(|item| item.entry.is_required()).count();
    let mut furthest = (usize::MAX, Vec::new());
    // The operations that were taken, each with the state and the fingerprint before it.
    let mut taken: Vec<(usize, Erased, u128)> = Vec::new();
    let mut fingerprint = 0u128;
    let mut visited = HashSet::new();
    let mut from = (0, 0);
    while left > 0 {
        if let Some(limit) = budget.reached(32 * visited.len() as u64) {
            return SearchResult::Open(limit);
        }
        // No operation can take effect while one that ended before its start has not.
        let first_end = || ready.iter().filter_map(|(_, index)| items[*index].entry.end).min();
        let deadline = is_timed.then(first_end).flatten().unwrap_or(u64::MAX);
        let has_begun = |(_, index): &&(u8, usize)| items[*index].entry.call < deadline;
        if is_timed {
            budget.spend(ready.len() as u64 / 16);
        }

        let found = ready.range(from..).filter(has_begun).find_map(|&(_, index)| {
            budget.spend(1);
            let SessionOperation { entry, key, .. } = items[index];
            let mut state = states[key].clone();
            entry.step(&mut state).then_some((index, state))
        });
        let is_new = found.is_some_and(|(index, state)| {
            let item = &items[index];
            let before = std::mem::replace(&mut states[item.key], state);
            let hash = |state: &Erased| fingerprint_of(&(item.key, state.fingerprint()));
            let change = hash(&before) ^ hash(&states[item.key]) ^ fingerprint_of(&index);
            taken.push((index, before, fingerprint));
            fingerprint ^= change;
            ready.remove(&(ranks[index], index));
            ready.extend(item.next.iter().map(|next| (ranks[*next], *next)));
            left -= usize::from(item.entry.is_required());
            visited.insert(fingerprint)
        });
        if is_new {
            from = (0, 0);
            continue;
        }
        if left < furthest.0 {
            let required = ready.iter().filter(|(rank, _)| *rank < 2).filter(has_begun);
            furthest = (left, required.map(|(_, index)| items[*index].entry.id).collect());
        }
        let Some((index, before, earlier)) = taken.pop() else {
            return SearchResult::None(furthest.1);
        };
        let item = &items[index];
        states[item.key] = before;
        fingerprint = earlier;
        for next in &item.next {
            ready.remove(&(ranks[*next], *next));
        }
        ready.insert((ranks[index], index));
        left += usize::from(item.entry.is_required());
        // A read that changes no state has no alternatives.
        from = if Erased::is_read(&item.entry.op, None) {
            (u8::MAX, 0)
        } else {
            (ranks[index], index + 1)
        };
    }
    SearchResult::Order
}
