//! Refutes the history of an object to which parts are only added, such as the elements of a set: a part that had been
//! added, and that a later read lacks, is already a proof.
//!
//! ```text
//! |- add a -|  |- add b -|  |- read {b} -|      two elements had been added, and the read has one of them
//! ```
//!
//! All reads are checked in one pass, by counting how many of the parts that had been added by then each of them
//! returns. So a history in which nothing is missing costs no more than reading it once.

use std::collections::BTreeSet;

use tribunal_history::Value;

use super::{Entry, FastHashMap, initial};
use crate::spec::{Class, Spec};

/// Parts that a read lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Missing {
    /// Index of the read: the last one that lacks any if they are lost, else the first.
    pub read: usize,
    /// The missing parts in the order in which their additions ended, each with the index of its addition.
    pub parts: Vec<(Value, usize)>,
    /// The number of parts that had been added before the read began.
    pub added: usize,
    /// True if no later read returns the first of them.
    pub is_lost: bool,
}

/// Finds the parts that had been added and that a later read lacks. Returns `None` if nothing is missing, or if an
/// operation may remove parts. The entries are in order of invocation.
pub fn missing<S: Spec>(entries: &[&Entry<S>]) -> Option<Missing> {
    // The first addition of each part that ended, and all additions that ended.
    let mut ends: FastHashMap<Value, (u64, usize)> = FastHashMap::default();
    let mut additions: Vec<(u64, usize, Value)> = Vec::new();
    for (index, entry) in entries.iter().enumerate() {
        if S::is_read(&entry.op, entry.ret.as_ref()) {
            continue;
        }
        let [part] = <[Value; 1]>::try_from(S::parts(&entry.op, entry.ret.as_ref())).ok()?;
        if !matches!(entry.class(), Class::Grow(_)) {
            return None;
        }
        if let Some(end) = entry.end {
            let first = ends.entry(part.clone()).or_insert((end, index));
            *first = (end, index).min(*first);
            additions.push((end, index, part));
        }
    }
    additions.retain(|(end, index, part)| ends.get(part) == Some(&(*end, *index)));
    additions.sort_unstable();
    let added_before = |call: u64| additions.partition_point(|(end, ..)| *end < call);
    let reads = || {
        let reads = entries
            .iter()
            .enumerate()
            .filter(|(_, entry)| entry.end.is_some() && entry.ret.is_some());
        reads.filter(|(_, entry)| S::is_read(&entry.op, entry.ret.as_ref()))
    };
    let shown = |entry: &Entry<S>| -> BTreeSet<Value> { S::parts(&entry.op, entry.ret.as_ref()).into_iter().collect() };
    let mut lacking = reads().filter(|(_, read)| {
        let parts = S::parts(&read.op, read.ret.as_ref());
        let known = parts
            .iter()
            .filter(|part| ends.get(part).is_some_and(|(end, _)| *end < read.call));
        known.count() < added_before(read.call)
    });
    let (first, _) = lacking.next()?;
    let last = lacking.next_back().map_or(first, |(last, _)| last);
    let of = |index: usize| {
        let read = entries[index];
        let shown = shown(read);
        let before = additions[..added_before(read.call)].iter();
        let missing = before.filter(|(_, _, part)| !shown.contains(part));
        missing.map(|(_, add, part)| (part.clone(), *add)).collect::<Vec<_>>()
    };
    let missing = of(last);
    let (part, _) = missing.first()?;
    let is_seen_again =
        |(_, read): (usize, &&Entry<S>)| read.end > Some(entries[last].call) && shown(read).contains(part);
    let is_lost = !reads().any(is_seen_again);
    let read = if is_lost { last } else { first };
    Some(Missing {
        read,
        parts: if is_lost { missing } else { of(first) },
        added: added_before(entries[read].call),
        is_lost,
    })
    .filter(|missing| spec_rejects_pair(entries, missing))
}

/// Returns the addition of the first missing part and the read that lacks it, which have no legal order.
pub fn counterexample<S: Spec>(entries: &[&Entry<S>]) -> Option<Vec<Entry<S>>> {
    conflicting_pair(entries, &missing(entries)?)
}

fn conflicting_pair<S: Spec>(entries: &[&Entry<S>], missing: &Missing) -> Option<Vec<Entry<S>>> {
    let (part, add) = missing.parts.first()?;
    let kept = BTreeSet::from([part.clone()]);
    let alone = |index: usize| entries[index].restrict_to_parts(&kept);
    Some(vec![alone(*add)?, alone(missing.read)?])
}

/// Returns true if the specification itself refuses the two in the only order that they have.
fn spec_rejects_pair<S: Spec>(entries: &[&Entry<S>], missing: &Missing) -> bool {
    conflicting_pair(entries, missing).is_some_and(|pair| {
        let mut state: S = initial(&pair);
        !pair.iter().all(|entry| entry.step(&mut state))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::Set;
    use crate::spec::set::{Op, Ret};

    fn add(element: i64, call: u64, end: Option<u64>) -> Entry<Set> {
        Entry {
            id: call as usize,
            op: Op::Add(element.into()),
            ret: end.map(|_| Ret::Added),
            call,
            end,
        }
    }

    fn read(elements: &[i64], call: u64, end: u64) -> Entry<Set> {
        Entry {
            id: call as usize,
            op: Op::Read,
            ret: Some(Ret::elements(elements.iter().map(|element| Value::Int(*element)))),
            call,
            end: Some(end),
        }
    }

    fn find_missing_summary(entries: &[Entry<Set>]) -> Option<(u64, Vec<i64>, usize, bool)> {
        let entries: Vec<&Entry<Set>> = entries.iter().collect();
        let Missing {
            read,
            parts,
            added,
            is_lost,
        } = missing(&entries)?;
        let parts = parts.iter().filter_map(|(part, _)| part.as_int()).collect();
        Some((entries[read].call, parts, added, is_lost))
    }

    #[test]
    fn finds_added_element_missing_from_later_read() {
        let adds = [
            add(1, 0, Some(1)),
            add(2, 2, Some(9)),
            add(3, 3, None),
            add(4, 4, Some(5)),
        ];
        let with = |reads: &[Entry<Set>]| find_missing_summary(&[&adds, reads].concat());
        // 2 was still being added, and 3 is indeterminate.
        assert_eq!(with(&[read(&[1, 4], 6, 7)]), None);
        assert_eq!(
            with(&[read(&[4], 6, 7), read(&[2], 10, 11)]),
            Some((10, vec![1, 4], 3, true))
        );
        // A later read returns 1, so the first read was stale.
        let again = [read(&[4], 6, 7), read(&[1, 2, 4], 10, 11)];
        assert_eq!(with(&again), Some((6, vec![1], 2, false)));
        assert_eq!(with(&[]), None);
    }
}
