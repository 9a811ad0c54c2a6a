//! Brute-force searches, simple enough to check the engines against.
//!
//! [`try_every_order`] is the definition, written down. [`by_sets`] searches breadth-first over exact sets of
//! linearized operations and exact states: no hashes in place of states, no dominance, no rule about values. The first
//! handles a few operations, the second up to 64.

use std::collections::HashSet;

use super::{Entry, initial};
use crate::spec::Spec;

/// Maximum number of entries for [`try_every_order`]: 9! is 362,880 orders.
pub(crate) const EVERY_ORDER_MAX: usize = 9;

/// Returns whether some order explains the entries, by trying every one.
pub fn try_every_order<S: Spec>(entries: &[Entry<S>]) -> bool {
    try_every_order_from(&initial(entries), entries)
}

/// Does the same for an object that was in state `start` before them.
pub(crate) fn try_every_order_from<S: Spec>(start: &S, entries: &[Entry<S>]) -> bool {
    assert!(
        entries.len() <= EVERY_ORDER_MAX,
        "{} entries have too many orders",
        entries.len()
    );
    can_linearize_rest(entries, &mut vec![false; entries.len()], start)
}

fn can_linearize_rest<S: Spec>(entries: &[Entry<S>], linearized: &mut [bool], state: &S) -> bool {
    if (0..entries.len()).all(|i| linearized[i] || !entries[i].is_required()) {
        return true;
    }
    for i in 0..entries.len() {
        let too_early = (0..entries.len()).any(|j| !linearized[j] && entries[j].precedes(&entries[i]));
        let mut next = state.clone();
        if linearized[i] || too_early || !entries[i].step(&mut next) {
            continue;
        }
        linearized[i] = true;
        let explained = can_linearize_rest(entries, linearized, &next);
        linearized[i] = false;
        if explained {
            return true;
        }
    }
    false
}

/// Returns whether some order explains the entries, by visiting all reachable pairs of a set of linearized entries and
/// a state; `None` if there are more than 64 entries or `configurations_max` pairs.
pub fn by_sets<S: Spec>(entries: &[Entry<S>], configurations_max: usize) -> Option<bool> {
    by_sets_from(&initial(entries), entries, configurations_max)
}

/// Does the same for an object that was in state `start` before them.
pub(crate) fn by_sets_from<S: Spec>(start: &S, entries: &[Entry<S>], configurations_max: usize) -> Option<bool> {
    let walk = ExhaustiveSearch::new(start, entries, configurations_max)?;
    Some(walk.complete)
}

/// Returns the longest legal order of the entries on an object that was in state `start` before them, or one of
/// several; `None` if there are too many to visit.
pub(crate) fn longest_legal_order<S: Spec>(
    start: &S,
    entries: &[Entry<S>],
    configurations_max: usize,
) -> Option<Vec<usize>> {
    let walk = ExhaustiveSearch::new(start, entries, configurations_max)?;
    let mut order = Vec::new();
    let mut at = walk.last;
    while let Some((before, entry)) = walk.came_from[at] {
        order.push(entry);
        at = before;
    }
    order.reverse();
    Some(order)
}

/// A breadth-first search over everything that can be linearized.
struct ExhaustiveSearch {
    /// For each configuration, the configuration and the entry that led to it first.
    came_from: Vec<Option<(usize, usize)>>,
    /// The first configuration with the most entries linearized.
    last: usize,
    /// True if some configuration has all required entries linearized.
    complete: bool,
}

impl ExhaustiveSearch {
    fn new<S: Spec>(start: &S, entries: &[Entry<S>], configurations_max: usize) -> Option<Self> {
        if entries.len() > 64 {
            return None;
        }
        let before: Vec<u64> = entries
            .iter()
            .map(|entry| bitmask_where(entries, |other| other.precedes(entry)))
            .collect();
        let required = bitmask_where(entries, Entry::is_required);
        let mut walk = Self {
            came_from: vec![None],
            last: 0,
            complete: false,
        };
        let mut queue: Vec<(u64, S)> = vec![(0, start.clone())];
        let mut seen: HashSet<(u64, S)> = HashSet::from([queue[0].clone()]);
        let mut at = 0;
        while at < queue.len() {
            let (linearized, state) = queue[at].clone();
            if linearized.count_ones() > queue[walk.last].0.count_ones() {
                walk.last = at;
            }
            walk.complete |= linearized & required == required;
            for (i, entry) in entries.iter().enumerate() {
                let mut next = state.clone();
                if linearized >> i & 1 == 1 || before[i] & !linearized != 0 || !entry.step(&mut next) {
                    continue;
                }
                let configuration = (linearized | 1 << i, next);
                if seen.insert(configuration.clone()) {
                    if queue.len() >= configurations_max {
                        return None;
                    }
                    queue.push(configuration);
                    walk.came_from.push(Some((at, i)));
                }
            }
            at += 1;
        }
        Some(walk)
    }
}

fn bitmask_where<S: Spec>(entries: &[Entry<S>], holds: impl Fn(&Entry<S>) -> bool) -> u64 {
    entries
        .iter()
        .enumerate()
        .fold(0, |set, (i, entry)| set | u64::from(holds(entry)) << i)
}
