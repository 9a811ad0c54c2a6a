//! Shrinks a partition that is not linearizable to the few operations that show it.
//!
//! Every step is a relaxation: it never turns a legal history into an illegal one, so the result is a part of the
//! history that is wrong by itself. Operations that only exclude one value ([`Class::Differs`]) prevent step 3 and are
//! dropped first if possible. Then, in order:
//!
//! 1. **Cut the suffix** after the first completion that makes the history illegal. Operations open at that moment
//!    become indeterminate, and their results are erased.
//! 2. **Weaken compare-and-sets** ([`Spec::weaken`]) to plain writes of what they set. A comparison that the violation
//!    depends on stays.
//! 3. **Drop whole values**: every operation that makes or observes the value, and if a compare-and-set replaced it,
//!    also the value that this one set. In a legal order the operations on a value are contiguous, from the one that
//!    makes it to the next that makes another, which does not depend on it: so all of them can be removed and the rest
//!    stays legal. This holds for repeated values too, since all makers of the value go, and it covers writes that
//!    no one observed. It is used only where every operation has a [`Class`] that names its values and every required
//!    one has a result.
//! 4. **Drop reads**, including failed compares: they change nothing.
//! 5. **Restore the comparisons** removed in step 2 whose expected value is still there.
//! 6. **Drop hidden writes**: those whose value was overwritten before any read can have returned it.
//!
//! An element missing from a set needs no search: the addition and the read are the counterexample ([`elements`]).
//!
//! Objects whose operations do not name their values are reduced in other ways: to some of their parts
//! ([`Spec::within`]), such as one element of a set, by dropping reads, and to the operations after the last moment at
//! which only one state is possible (`late`). Where a write replaces the whole object, the part of the history that
//! begins with it ([`window`]) is tried first. Strings lose the tokens that no read shows and those that have no part
//! in the violation (`strings`).
//!
//! Each of these steps leaves out what it can by [`smallest`]. The result is verified by an engine that shares nothing
//! with the first, [`brute`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use itertools::Itertools;
use tribunal_history::Value;

use crate::engines::linearizability;
use crate::engines::linearizability::{brute, chain, elements, greedy, initial, window};
use crate::spec::erased::{Entry, Partition, erase, restore};
use crate::spec::{Class, Erased, Passage, Spec};
use crate::support::budget::Budget;
use crate::support::running_extrema::SuffixMin;

mod late;
mod strings;

/// Time limit for one counterexample. Steps on large objects take long; the smallest result so far is reported.
const TIME_MAX: Duration = Duration::from_secs(10);

/// Minimum number of changes to keep when a state replaces the operations before them, so that the cause stays visible.
const LATE_LEAST: usize = 4;

/// Up to this many operations are shown as they are, without replacing some of them by a state.
const READABLE: usize = 8;

/// Number of operations from which it is worth looking for a short illegal part first.
const LONG: usize = 4_000;

/// Maximum number of configurations in the search that verifies a result.
const PROOF_CONFIGURATIONS_MAX: usize = 1 << 18;

/// A counterexample.
#[derive(Clone, Debug)]
pub struct Minimal<S: Spec> {
    /// The state of the object before the entries, as far as it concerns them.
    pub start: S,
    /// The remaining operations, in order of their calls, as they were verified: those open at the cut are
    /// indeterminate, and some compare-and-sets are plain writes.
    pub entries: Vec<linearizability::Entry<S>>,
    /// The result of an independent search: true if it proves the entries illegal too, false if it finds a legal order
    /// (then one of the two engines is wrong), none if there are too many entries for it.
    pub proved_again: Option<bool>,
    /// Steps spent.
    pub steps: u64,
}

/// Shrinks `partition`, which is not linearizable, in about `steps_max` steps of search.
pub fn minimise<S: Spec>(partition: &linearizability::Partition<'_, S>, steps_max: u64) -> Minimal<S> {
    let entries: Vec<Entry> = partition.entries.iter().map(|entry| erase(entry)).collect();
    let minimal = minimise_erased(&entries, steps_max, TIME_MAX);
    Minimal {
        start: minimal.start.get().cloned().unwrap_or_default(),
        entries: minimal.entries.iter().map(restore).collect(),
        proved_again: minimal.proved_again,
        steps: minimal.steps,
    }
}

/// Like [`minimise`], for erased entries in order of their calls.
pub(crate) fn minimise_erased(recorded: &[Entry], steps_max: u64, time_max: Duration) -> Minimal<Erased> {
    let fresh: Erased = initial(recorded);
    if let Some(entries) = elements::counterexample(&Partition::new(None, recorded).entries) {
        return Minimal {
            proved_again: Some(!brute::try_every_order_from(&fresh, &entries)),
            start: fresh,
            entries,
            steps: recorded.len() as u64,
        };
    }
    let mut prover = IllegalityProver::new(recorded, steps_max, time_max);
    let of_set = chain::decide_grow_only_set(&Partition::new(None, recorded).entries).and_then(Result::err);
    let few = of_set.or_else(|| shrink_queue_history(&mut prover, recorded));
    let recorded = few.as_deref().unwrap_or(recorded);
    let in_part = drop_object_parts(&mut prover, recorded);
    let whole = in_part.as_deref().unwrap_or(recorded);
    let fewer = drop_failed_comparisons(&mut prover, whole);
    let all = fewer.as_deref().unwrap_or(whole);
    let part = illegal_suffix(&mut prover, all);
    let part = part.or_else(|| late_part_with_makers(&mut prover, all));
    let all = part.as_deref().unwrap_or(all);
    let mut entries =
        shortest_illegal_prefix_end(&mut prover, all).map_or_else(|| all.to_vec(), |end| history_prefix(all, end));
    if values_are_known(&entries) {
        let strong = entries.clone();
        entries = weaken_all(&mut prover, entries);
        entries = drop_values(&mut prover, entries);
        entries = weaken_where_possible(&mut prover, entries);
        entries = drop_values(&mut prover, entries);
        entries = drop_reads(&mut prover, entries);
        entries = drop_values(&mut prover, entries);
        entries = restore_comparisons(&mut prover, entries, &strong);
        entries = drop_overwritten_writes(&mut prover, entries);
    }
    if !values_are_known(&entries) {
        entries = strings::drop_unobserved_writes(&mut prover, entries);
        entries = strings::drop_tokens(&mut prover, entries);
        // The state at a later moment stands for the first write too.
        prover.begins_with = None;
        let mut late = late::suffix_starting_points(&entries, LATE_LEAST).into_iter();
        // A few operations explain more than a state does.
        if entries.len() > READABLE
            && let Some(late) = late.find(|late| late.start == fresh || prover.proves_illegal(&late.entries))
        {
            prover.start = late.start;
            entries = late.entries;
        }
    }
    // Reads show the result of overlapping changes, so they are dropped last.
    entries = drop_reads(&mut prover, entries);
    let proved_again = if entries.len() <= brute::EVERY_ORDER_MAX {
        Some(!brute::try_every_order_from(&prover.start, &entries))
    } else {
        brute::by_sets_from(&prover.start, &entries, PROOF_CONFIGURATIONS_MAX).map(|legal| !legal)
    };
    Minimal {
        start: prover.start,
        entries,
        proved_again,
        steps: prover.steps,
    }
}

/// Runs the engines within a budget.
struct IllegalityProver {
    /// State of the object before the entries.
    start: Erased,
    /// State of a new object.
    fresh: Erased,
    /// Id of the write that begins the part from which the entries are taken. It must stay: the writes before it are
    /// missing, and without it they could explain the entries.
    begins_with: Option<usize>,
    steps: u64,
    steps_max: u64,
    /// Enforces the time limit; steps are counted in `steps`.
    budget: Budget,
}

impl IllegalityProver {
    fn new(entries: &[Entry], steps_max: u64, time_max: Duration) -> Self {
        Self {
            start: initial(entries),
            fresh: initial(entries),
            begins_with: None,
            steps: 0,
            steps_max,
            budget: Budget::new(steps_max, Some(TIME_MAX.min(time_max)), u64::MAX),
        }
    }

    /// Returns whether `entries` are proved to be illegal. An undecided search counts as no, and so do entries without
    /// the write `begins_with`.
    fn proves_illegal(&mut self, entries: &[Entry]) -> bool {
        // Copying and indexing an entry costs about as much as this many steps.
        let indexing = 8 * entries.len() as u64;
        let left = self.steps_max.saturating_sub(self.steps.saturating_add(indexing));
        if left == 0 || self.budget.reached(0).is_some() {
            self.steps = self.steps_max;
            return false;
        }
        if self
            .begins_with
            .is_some_and(|id| entries.iter().all(|entry| entry.id != id))
        {
            self.steps += indexing;
            return false;
        }
        if self.start != self.fresh {
            self.steps += indexing;
            // The entries must be illegal on a new object too, so that the counterexample stands by itself.
            return [&self.start, &self.fresh]
                .into_iter()
                .all(|start| brute::by_sets_from(start, entries, PROOF_CONFIGURATIONS_MAX) == Some(false));
        }
        // No single search may use up the steps of all the others.
        let (is_illegal, steps) = window::proves_illegal(entries, left.min(2 * indexing + (1 << 16)));
        self.steps += indexing + steps;
        is_illegal
    }

    /// Returns what `build` makes of the fewest `items` from which it makes an illegal history, or of all of them.
    fn smallest_illegal_subset<T: Clone>(&mut self, items: Vec<T>, build: impl Fn(&[T]) -> Vec<Entry>) -> Vec<Entry> {
        let kept = smallest(items, |fewer| {
            (self.steps < self.steps_max).then(|| self.proves_illegal(&build(fewer)))
        });
        build(&kept)
    }
}

/// Delta debugging (Zeller and Hildebrandt 2002): leaves out half of the `items`, then a quarter, and so on, as long as
/// the rest still `fails`, until no single one can be left out. `fails` returns none to end the search early.
pub fn smallest<T: Clone>(mut items: Vec<T>, mut fails: impl FnMut(&[T]) -> Option<bool>) -> Vec<T> {
    let mut chunk = items.len().div_ceil(2).max(1);
    loop {
        let before = items.len();
        let mut at = 0;
        while at < items.len() {
            let mut fewer = items.clone();
            fewer.drain(at..items.len().min(at + chunk));
            match fails(&fewer) {
                Some(true) => items = fewer,
                Some(false) => at += chunk,
                None => return items,
            }
        }
        if chunk > 1 {
            chunk = chunk.div_ceil(2).min(items.len().max(1));
        } else if items.len() == before {
            return items;
        }
    }
}

/// Returns the operations on as few values of a queue as possible, without the indeterminate dequeues, if they are still
/// illegal. Those can only have taken values that were not seen to come out, which are removed with them.
fn shrink_queue_history(prover: &mut IllegalityProver, entries: &[Entry]) -> Option<Vec<Entry>> {
    let passages = entries
        .iter()
        .map(|entry| Erased::passage(&entry.op, entry.ret.as_ref()));
    let passages: Vec<Passage> = passages.collect::<Option<_>>()?;
    // How much more often each value came out than it went in.
    let mut surplus: BTreeMap<&Value, i64> = BTreeMap::new();
    for passage in &passages {
        match passage {
            Passage::In(value) => *surplus.entry(value).or_default() -= 1,
            Passage::Out(Some(value)) => *surplus.entry(value).or_default() += 1,
            Passage::Out(None) | Passage::OutUnseen => {}
        }
    }
    let only = |kept: &[&Value]| -> Vec<Entry> {
        let is_kept = |passage: &Passage| match passage {
            Passage::In(value) | Passage::Out(Some(value)) => kept.binary_search(&value).is_ok(),
            Passage::Out(None) => true,
            Passage::OutUnseen => false,
        };
        entries
            .iter()
            .zip(&passages)
            .filter(|(_, passage)| is_kept(passage))
            .map(|(entry, _)| entry.clone())
            .collect()
    };
    let seen = surplus.iter().filter(|(_, more)| **more >= 0).map(|(value, _)| *value);
    let repeated = surplus.iter().find(|(_, more)| **more > 0).map(|(value, _)| *value);
    let values = repeated.map_or_else(|| seen.collect(), |value| vec![value]);
    (passages.contains(&Passage::OutUnseen) && prover.proves_illegal(&only(&values)))
        .then(|| prover.smallest_illegal_subset(values, only))
}

/// Returns the completion at which the operations on an illegal object become illegal, or a later one if `steps_max` run out.
pub(crate) fn violation_end(entries: &[Entry], steps_max: u64) -> Option<u64> {
    shortest_illegal_prefix_end(&mut IllegalityProver::new(entries, steps_max, TIME_MAX), entries)
}

/// Step 1. Returns the completion that ends the shortest illegal prefix; every longer prefix is illegal too. None if no
/// operation is required.
fn shortest_illegal_prefix_end(prover: &mut IllegalityProver, entries: &[Entry]) -> Option<u64> {
    let mut ends: Vec<u64> = entries.iter().filter_map(|entry| entry.end).collect();
    ends.sort_unstable();
    let mut low = 0;
    let mut high = ends.len();
    // Invariant: the prefix of all ends before `high` is illegal; that of `low` is not known to be.
    while low + 1 < high {
        let middle = low.midpoint(high);
        if prover.proves_illegal(&history_prefix(entries, ends[middle - 1])) {
            high = middle;
        } else {
            low = middle;
        }
    }
    high.checked_sub(1).map(|last| ends[last])
}

/// Returns the history as it was known right after the completion at `end`.
pub(crate) fn history_prefix(entries: &[Entry], end: u64) -> Vec<Entry> {
    entries
        .iter()
        .filter(|entry| entry.call < end)
        .map(|entry| {
            let mut entry = entry.clone();
            if entry.end.is_none_or(|its_end| its_end > end) {
                entry.end = None;
                entry.ret = None;
            }
            entry
        })
        .filter(|entry| entry.is_required() || !entry.class().is_read())
        .collect()
}

/// The precondition of step 3. A [`Class::Differs`] may depend on a value that it does not name.
fn values_are_known(entries: &[Entry]) -> bool {
    entries.iter().all(|entry| {
        let is_known = !matches!(entry.class(), Class::Opaque | Class::Grow(_) | Class::Differs(_));
        is_known && (entry.ret.is_some() || !entry.is_required())
    })
}

/// Returns the entries without those of [`Class::Differs`], if they are still illegal.
fn drop_failed_comparisons(prover: &mut IllegalityProver, entries: &[Entry]) -> Option<Vec<Entry>> {
    let differs = |entry: &Entry| matches!(entry.class(), Class::Differs(_));
    if !entries.iter().any(differs) {
        return None;
    }
    let fewer: Vec<Entry> = entries.iter().filter(|entry| !differs(entry)).cloned().collect();
    prover.proves_illegal(&fewer).then_some(fewer)
}

/// Returns an illegal part that begins with a write, if one is found. Where values are known, steps 1 to 3 find smaller
/// ones.
fn illegal_suffix(prover: &mut IllegalityProver, entries: &[Entry]) -> Option<Vec<Entry>> {
    if values_are_known(entries) {
        return None;
    }
    let entries = &Partition::new(None, entries).entries;
    let blocked = match linearizability::strings::as_register(entries) {
        // The register is decided in one pass, however many clients make the greedy linearization go wrong.
        Some(register) => {
            let register: Vec<Entry> = register.iter().map(erase).collect();
            let end = shortest_illegal_prefix_end(prover, &register)?;
            entries.iter().position(|entry| entry.end == Some(end))? as u32
        }
        None => {
            let (order, steps) = greedy::walk(entries);
            prover.steps += steps;
            order.err()?.blocked?
        }
    };
    let left = prover.steps_max.saturating_sub(prover.steps);
    let (part, steps) = window::refutes(entries, blocked, window::WRITES_MAX, left);
    prover.steps += steps;
    prover.begins_with = part.as_ref().and_then(|part| part.first()).map(|write| write.id);
    part
}

/// Returns an illegal part of a long history whose values are known, so that the further steps need not search all of it.
///
/// The part begins with a write, and is preceded by the last earlier write of each value that it observes. Those writes are
/// overwritten, so they change no verdict. But with them the part is a history of its own, whose values have their origin.
fn late_part_with_makers(prover: &mut IllegalityProver, entries: &[Entry]) -> Option<Vec<Entry>> {
    if entries.len() < LONG || !values_are_known(entries) {
        return None;
    }
    let entries = &Partition::new(None, entries).entries;
    let (order, steps) = greedy::walk(entries);
    prover.steps += steps;
    let left = prover.steps_max.saturating_sub(prover.steps) / 4;
    let (part, steps) = window::refutes(entries, order.err()?.blocked?, window::WRITES_MAX, left);
    prover.steps += steps;

    let mut part = part?;
    let write = part.first()?.clone();
    let observed: BTreeSet<Value> = part
        .iter()
        .filter_map(|entry| entry.class().observed().cloned())
        .collect();
    let mut makers: BTreeMap<&Value, &Entry> = BTreeMap::new();
    for entry in entries.iter().filter(|entry| entry.precedes(&write)) {
        if let Some(value) = entry.class().made().and_then(|value| observed.get(value)) {
            let last = makers.entry(value).or_insert(entry);
            *last = if entry.end > last.end { entry } else { last };
        }
    }
    part.extend(
        makers
            .into_values()
            .map(|maker| weakened_entry(maker).unwrap_or_else(|| maker.clone())),
    );
    part.sort_by_key(|entry| entry.call);
    prover.proves_illegal(&part).then_some(part)
}

/// Returns the weaker form of an entry, if it has one.
fn weakened_entry(entry: &Entry) -> Option<Entry> {
    Erased::weaken(&entry.op, entry.ret.as_ref()).map(|weak| entry.with_operation(weak))
}

/// Step 2, for all entries at once: right for most counterexamples, and cheap on a long history.
fn weaken_all(prover: &mut IllegalityProver, entries: Vec<Entry>) -> Vec<Entry> {
    let weak: Vec<Entry> = entries
        .iter()
        .map(|entry| weakened_entry(entry).unwrap_or_else(|| entry.clone()))
        .collect();
    if prover.proves_illegal(&weak) { weak } else { entries }
}

/// Step 2, for all entries but the fewest that must keep their comparison.
fn weaken_where_possible(prover: &mut IllegalityProver, entries: Vec<Entry>) -> Vec<Entry> {
    let can = entries
        .iter()
        .positions(|entry| weakened_entry(entry).is_some())
        .collect();
    prover.smallest_illegal_subset(can, |strong| {
        let entries = entries.iter().enumerate();
        let entries = entries.map(|(index, entry)| match weakened_entry(entry) {
            Some(weak) if strong.binary_search(&index).is_err() => weak,
            _ => entry.clone(),
        });
        entries.collect()
    })
}

/// Step 3.
fn drop_values(prover: &mut IllegalityProver, entries: Vec<Entry>) -> Vec<Entry> {
    let named = |class: Class| [class.observed().cloned(), class.made().cloned()];
    let values = entries.iter().map(Entry::class).flat_map(named).flatten();
    let values = values.unique().collect();
    prover.smallest_illegal_subset(values, |kept| restrict_to_values(&entries, kept.iter().collect()))
}

/// Returns the operations on the `kept` values, without values that a compare-and-set made from a dropped one.
fn restrict_to_values(entries: &[Entry], mut kept: BTreeSet<&Value>) -> Vec<Entry> {
    let classes: Vec<Class> = entries.iter().map(Entry::class).collect();
    // A value that a compare-and-set made from a dropped value is dropped as well, and so on.
    loop {
        let before = kept.len();
        for class in &classes {
            if let Class::Update { from, to } = class
                && !kept.contains(from)
            {
                kept.remove(to);
            }
        }
        if kept.len() == before {
            break;
        }
    }
    let stays = |value: Option<&Value>| value.is_none_or(|value| kept.contains(value));
    entries
        .iter()
        .zip(&classes)
        .filter(|(_, class)| stays(class.observed()) && stays(class.made()))
        .map(|(entry, _)| entry.clone())
        .collect()
}

/// Step 4.
fn drop_reads(prover: &mut IllegalityProver, entries: Vec<Entry>) -> Vec<Entry> {
    let reads = entries.iter().positions(|entry| entry.class().is_read()).collect();
    drop_removable_entries(prover, entries, reads)
}

/// Returns the entries with as few as possible of those at the indexes in `can_go`, which are in order.
fn drop_removable_entries(prover: &mut IllegalityProver, entries: Vec<Entry>, can_go: Vec<usize>) -> Vec<Entry> {
    prover.smallest_illegal_subset(can_go.clone(), |kept| {
        let stays = |index: &usize| kept.binary_search(index).is_ok() || can_go.binary_search(index).is_err();
        let stay = (0..entries.len()).filter(stays);
        stay.map(|index| entries[index].clone()).collect()
    })
}

/// Step 5. A comparison is restored if no maker of its expected value was dropped: then everything that was dropped
/// could have been dropped with the comparison in place.
fn restore_comparisons(prover: &mut IllegalityProver, entries: Vec<Entry>, strong: &[Entry]) -> Vec<Entry> {
    let left: BTreeSet<usize> = entries.iter().map(|entry| entry.id).collect();
    let dropped: BTreeSet<Value> = strong
        .iter()
        .filter(|entry| !left.contains(&entry.id))
        .filter_map(|entry| entry.class().made().cloned())
        .collect();
    let restored: Vec<Entry> = strong
        .iter()
        .filter(|entry| left.contains(&entry.id))
        .zip(&entries)
        .map(|(original, weak)| match original.class().observed() {
            Some(value) if dropped.contains(value) => weak.clone(),
            _ => original.clone(),
        })
        .collect();
    if prover.proves_illegal(&restored) {
        restored
    } else {
        entries
    }
}

/// Step 6. A write is hidden if another one that took effect began after its end and ended before any read of its value
/// began, not counting reads that ended before the write began. The last write of a value stays, to show where it came
/// from.
fn drop_overwritten_writes(prover: &mut IllegalityProver, entries: Vec<Entry>) -> Vec<Entry> {
    let end = |entry: &Entry| entry.end.unwrap_or(u64::MAX);
    let classes: Vec<Class> = entries.iter().map(Entry::class).collect();
    let mut makers: Vec<(u64, u64)> = Vec::new();
    let mut last_made: BTreeMap<&Value, u64> = BTreeMap::new();
    let mut finders: BTreeMap<&Value, Vec<(u64, u64)>> = BTreeMap::new();
    for (entry, class) in entries.iter().zip(&classes) {
        if let Some(value) = class.made() {
            let last = last_made.entry(value).or_default();
            *last = end(entry).max(*last);
            makers.push((entry.call, end(entry)));
        }
        if let Some(value) = class.observed() {
            finders.entry(value).or_default().push((end(entry), entry.call));
        }
    }
    // Comparing every write with every other would take minutes where a hundred thousand writes share a few values.
    let makers = SuffixMin::new(makers);
    let finders = BTreeMap::from_iter(finders.into_iter().map(|(value, all)| (value, SuffixMin::new(all))));
    let is_hidden = |index: &usize| {
        let (entry, Class::Write(value)) = (&entries[*index], &classes[*index]) else {
            return false;
        };
        let first_found = finders
            .get(value)
            .map_or(u64::MAX, |finders| finders.min_after(entry.call));
        let is_last = last_made.get(value) == Some(&end(entry));
        first_found == u64::MAX || !is_last && makers.min_after(end(entry)) < first_found
    };
    let hidden = (0..entries.len()).filter(is_hidden).collect();
    drop_removable_entries(prover, entries, hidden)
}

/// Restricts the entries to as few parts of the object as possible; none if it does not consist of several parts.
fn drop_object_parts(prover: &mut IllegalityProver, entries: &[Entry]) -> Option<Vec<Entry>> {
    let parts: BTreeSet<Value> = entries
        .iter()
        .flat_map(|entry| Erased::parts(&entry.op, entry.ret.as_ref()))
        .collect();
    if parts.len() < 2 {
        return None;
    }

    // Each attempt starts from what the last successful one left, so the attempts get cheaper.
    let mut left: Option<Vec<Entry>> = None;
    let within = |entries: &[Entry], kept: &[Value]| -> Vec<Entry> {
        let kept: BTreeSet<Value> = kept.iter().cloned().collect();
        entries
            .iter()
            .filter_map(|entry| entry.restrict_to_parts(&kept))
            .collect()
    };
    let kept = smallest(parts.into_iter().collect(), |kept| {
        (prover.steps < prover.steps_max).then(|| {
            let fewer = within(left.as_deref().unwrap_or(entries), kept);
            let is_illegal = prover.proves_illegal(&fewer);
            if is_illegal {
                left = Some(fewer);
            }
            is_illegal
        })
    });
    Some(left.unwrap_or_else(|| within(entries, &kept)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shrinking_keeps_only_items_needed_to_fail() {
        let needs = |needed: &'static [u32]| move |part: &[u32]| Some(needed.iter().all(|item| part.contains(item)));
        let all: Vec<u32> = (0..100).collect();
        assert_eq!(smallest(all.clone(), needs(&[7, 8, 63])), [7, 8, 63]);
        assert!(smallest(all.clone(), needs(&[])).is_empty());
        let mut tries = 0;
        let part = smallest(all, |_| {
            tries += 1;
            (tries < 3).then_some(tries == 1)
        });
        assert_eq!(
            part,
            (50..100).collect::<Vec<u32>>(),
            "what was left out before the end stays out"
        );
    }
}
