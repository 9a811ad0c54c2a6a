//! Tracks values that can only be reached by growing, where operations add to the current value.
//!
//! A read that returned `R` and is still to be linearized needs the object to hold `R` at some later moment. The object
//! can reach `R` from a state that may grow to it ([`Spec::may_grow_to`]), or after another write of a value that may.
//! Once all such writes are linearized the value is *pinned*: from then on a state that may not grow to it is
//! abandoned. Tokens may repeat, writes may stand between appends, and operations may be indeterminate; only true
//! classes are needed.
//!
//! The search is correct without this, but takes 2.3 times as long on Porcupine's `c50-ok`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tribunal_history::Value;

use crate::engines::linearizability::Entry;
use crate::spec::{Class, Spec};

/// Maximum number of pairs of a written and an observed value that are compared beforehand.
const PAIRS_MAX: usize = 1 << 16;

/// Maximum number of pinned values that a state is compared with, those observed first. The others are checked later.
const LOOKED_AT_MAX: usize = 16;

/// The values that are still to be observed, and the writes that may lead to them.
#[derive(Debug)]
pub(crate) struct PendingValues {
    observed: Vec<ObservedValue>,
    /// By index into the partition's entries: the observed values that the value written by the entry may grow to.
    leads: Vec<Arc<[u32]>>,
    /// By index into the partition's entries: the value that a required entry observes.
    observes: Vec<Option<u32>>,
    /// Observed values that no write leads to any more, by the first end of their observers.
    pinned: BTreeSet<(u64, u32)>,
}

#[derive(Debug)]
struct ObservedValue {
    value: Value,
    /// The number of observers that are not linearized.
    observers: u32,
    /// The number of writes that are not linearized and may lead there.
    resets: u32,
    first_end: u64,
}

impl PendingValues {
    /// Returns `None` if no operation adds to the current value, if the effect of one is not known, or if there is too
    /// much to compare.
    pub(crate) fn new<S: Spec>(entries: &[&Entry<S>]) -> Option<Self> {
        let classes: Vec<Class> = entries.iter().map(|entry| entry.class()).collect();
        if classes.contains(&Class::Opaque) || !classes.iter().any(|class| matches!(class, Class::Grow(_))) {
            return None;
        }
        let mut numbers: BTreeMap<&Value, u32> = BTreeMap::new();
        let mut observed: Vec<ObservedValue> = Vec::new();
        let mut observes = vec![None; entries.len()];
        for (index, (entry, class)) in entries.iter().zip(&classes).enumerate() {
            let (Some(end), Some(value), Some(_)) = (entry.end, class.observed(), &entry.ret) else {
                continue;
            };
            let number = *numbers.entry(value).or_insert_with(|| {
                observed.push(ObservedValue {
                    value: value.clone(),
                    observers: 0,
                    resets: 0,
                    first_end: end,
                });
                observed.len() as u32 - 1
            });
            let one = &mut observed[number as usize];
            one.observers += 1;
            one.first_end = one.first_end.min(end);
            observes[index] = Some(number);
        }
        let written: BTreeSet<&Value> = classes.iter().filter_map(Class::made).collect();
        if written.len().saturating_mul(observed.len()) > PAIRS_MAX {
            return None;
        }
        let mut by_value: BTreeMap<&Value, Arc<[u32]>> = BTreeMap::new();
        for value in written {
            let leads = (0..observed.len() as u32)
                .filter(|&to| S::grows_by(&entries[0].op, value, &observed[to as usize].value));
            by_value.insert(value, leads.collect());
        }
        let leads = |class: &Class| class.made().map(|value| by_value[value].clone()).unwrap_or_default();
        let leads: Vec<Arc<[u32]>> = classes.iter().map(leads).collect();
        for to in leads.iter().flat_map(|leads| leads.iter()) {
            observed[*to as usize].resets += 1;
        }
        let pinned = (0u32..)
            .zip(&observed)
            .filter(|(_, one)| one.resets == 0)
            .map(|(number, one)| (one.first_end, number))
            .collect();
        Some(Self {
            observed,
            leads,
            observes,
            pinned,
        })
    }

    /// Returns a pinned value that `next` can no longer come to hold, if there is one. `after` is the entry that is
    /// being linearized, if that is not counted yet.
    pub(crate) fn unreachable_value<S: Spec>(&self, next: &S, after: Option<u32>) -> Option<u32> {
        let observed = after.and_then(|index| self.observes[index as usize]);
        let last_observed = observed.filter(|&number| self.observed[number as usize].observers == 1);
        self.pinned
            .iter()
            .filter(|(_, number)| Some(*number) != last_observed)
            .take(LOOKED_AT_MAX)
            .map(|(_, number)| *number)
            .find(|number| !next.may_grow_to(&self.observed[*number as usize].value))
    }

    /// Returns true if the value that the entry at `index` writes may grow to the observed value `number`.
    pub(crate) fn write_may_grow_to(&self, index: u32, number: u32) -> bool {
        self.leads[index as usize].binary_search(&number).is_ok()
    }

    /// Notes that the entry at `index` is linearized (a `change` of -1) or taken back (1).
    pub(crate) fn update_counts(&mut self, index: u32, change: i32) {
        let resets = self.leads[index as usize].iter().map(|&number| (number, change, 0));
        let observers = self.observes[index as usize].map(|number| (number, 0, change));
        for (number, resets, observers) in resets.chain(observers) {
            let one = &mut self.observed[number as usize];
            let was_pinned = one.resets == 0 && one.observers > 0;
            one.resets = one.resets.strict_add_signed(resets);
            one.observers = one.observers.strict_add_signed(observers);
            if one.resets == 0 && one.observers > 0 {
                self.pinned.insert((one.first_end, number));
            } else if was_pinned {
                self.pinned.remove(&(one.first_end, number));
            }
        }
    }
}
