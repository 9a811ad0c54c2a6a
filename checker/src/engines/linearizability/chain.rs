//! Decides a set that only grows, in the time of sorting its operations and looking up each element read.
//!
//! The reads of such a set form a chain, each a subset of the next, so their order is that of their sizes. Reads of the
//! same size are a *level*. An element is added between the last level without it and the first level with it. That
//! leaves no choice but the moments, and each operation takes the earliest one that its level allows. If that is after
//! its end, no linearization exists.
//!
//! ```text
//! level 0     between     level 1     between         level 2
//! read {}     add a       read {a}    add b, add c    read {a, b, c}
//! ```
//!
//! Neither result rests on the assumption that the object is a set: an order is replayed, and a counterexample of a few
//! operations is confirmed by trying every order.

use std::collections::BTreeSet;

use tribunal_history::Value;

use super::{Entry, FastHashMap, Linearization, brute};
use crate::spec::{Class, Spec};

/// Returns a linearization, or a few operations that have none; `None` if the entries are not those of such a set. They
/// are in order of invocation.
pub(crate) fn decide_grow_only_set<S: Spec>(entries: &[&Entry<S>]) -> Option<Result<Linearization, Vec<Entry<S>>>> {
    let parts = |index: usize| S::parts(&entries[index].op, entries[index].ret.as_ref());
    let mut elements: FastHashMap<Value, Element> = FastHashMap::default();
    let mut additions = Vec::new();
    let mut reads = Vec::new();
    for (index, entry) in entries.iter().enumerate() {
        if S::is_read(&entry.op, entry.ret.as_ref()) {
            reads.extend(entry.ret.as_ref().and(entry.end).map(|_| index));
            continue;
        }
        let [part] = <[Value; 1]>::try_from(parts(index)).ok()?;
        if entry.class() != Class::Grow(Value::Null) {
            return None;
        }
        elements.entry(part).or_insert(Element {
            first: index,
            level: None,
        });
        additions.push(index);
    }
    if additions.is_empty() {
        return None;
    }

    let mut reads: Vec<(usize, usize)> = reads.into_iter().map(|read| (parts(read).len(), read)).collect();
    reads.sort_unstable();
    let levels: Vec<&[(usize, usize)]> = reads.chunk_by(|one, other| one.0 == other.0).collect();

    // Restricts these operations, and the first additions of these elements, to the elements.
    let refute = |mut shown: Vec<usize>, kept: Vec<Value>, elements: &FastHashMap<Value, Element>| {
        shown.extend(
            kept.iter()
                .filter_map(|part| elements.get(part))
                .map(|element| element.first),
        );
        let kept = BTreeSet::from_iter(kept);
        let few: Vec<Entry<S>> = BTreeSet::from_iter(shown)
            .iter()
            .filter_map(|index| entries[*index].restrict_to_parts(&kept))
            .collect();
        (!brute::try_every_order(&few)).then_some(Err(few))
    };
    let without = |one: usize, other: usize| {
        let lacking = BTreeSet::from_iter(parts(other));
        parts(one).into_iter().find(|part| !lacking.contains(part))
    };

    // Find the first level of each element, and check that the reads form a chain.
    let mut before: Option<(usize, usize)> = None;
    for (level, &(size, read)) in levels
        .iter()
        .enumerate()
        .flat_map(|(level, reads)| reads.iter().map(move |read| (level, read)))
    {
        let mut seen_before = 0;
        for part in parts(read) {
            match elements.get_mut(&part) {
                Some(element) => {
                    seen_before += usize::from(element.level.replace(element.level.unwrap_or(level)).is_some())
                }
                None => return refute(vec![read], vec![part], &elements),
            }
        }

        // The previous read holds every element seen before, so this read includes it exactly if the counts match.
        if let Some((_, other)) = before.replace((size, read)).filter(|(size, _)| *size != seen_before) {
            return refute(
                vec![read, other],
                vec![without(read, other)?, without(other, read)?],
                &elements,
            );
        }
    }

    // Additions of elements that no read shows come after the last level.
    let mut added: Vec<Vec<(usize, bool)>> = vec![Vec::new(); levels.len() + 1];
    for index in additions {
        let element = elements.get(parts(index).first()?)?;
        let is_needed = element.first == index && element.level.is_some();
        if is_needed || entries[index].is_required() {
            added[element.level.unwrap_or(levels.len())].push((index, is_needed));
        }
    }

    // The latest invocation that the next operation must follow, with its operation and its level.
    let mut latest: Option<(u64, usize, usize)> = None;
    let mut placed: Vec<(u64, u32)> = Vec::with_capacity(entries.len());
    for (level, additions) in added.into_iter().enumerate() {
        let reads = levels
            .get(level)
            .into_iter()
            .copied()
            .flatten()
            .map(|(_, read)| (*read, true));
        for group in [additions, reads.collect()] {
            let bound = latest;
            // A binding operation must precede all later groups. Reads are binding, and so is the first addition of an
            // element that is read. Any other addition can take effect later without changing a read.
            for (index, is_binding) in group {
                let entry = entries[index];
                if let Some((_, cause, at)) = bound.filter(|(call, ..)| entry.end.is_some_and(|end| end < *call)) {
                    let is_read = |index: usize| S::is_read(&entries[index].op, entries[index].ret.as_ref());
                    let between = levels[at][0].1;
                    let mut kept: Vec<Value> = [index, cause]
                        .into_iter()
                        .filter(|one| !is_read(*one))
                        .flat_map(parts)
                        .collect();
                    kept.extend(without(index, between).filter(|_| is_read(index)));
                    let mut shown = vec![index, cause];
                    shown.extend((!is_read(index) && !is_read(cause)).then_some(between));
                    return refute(shown, kept, &elements);
                }
                placed.push((
                    bound.map_or(entry.call, |(call, ..)| call.max(entry.call)),
                    index as u32,
                ));
                latest = latest.max(is_binding.then_some((entry.call, index, level)));
            }
        }
    }

    // Operations at the same moment stay in the order of their levels.
    placed.sort_by_key(|(moment, _)| *moment);
    Linearization::new(entries, placed.into_iter().map(|(_, index)| index).collect())
        .ok()
        .map(Ok)
}

struct Element {
    /// The addition that began first.
    first: usize,
    /// The first level that has the element.
    level: Option<usize>,
}
