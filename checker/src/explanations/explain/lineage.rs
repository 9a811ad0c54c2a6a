//! Traces values back to the values that they replaced.
//!
//! A compare-and-set that took effect replaced the value that it compared with, and no other value can lie between the
//! two. So the values along a chain of them, each made by a single operation, are one unbroken run, and any other value
//! held between two of them contradicts the chain.

use tribunal_history::Value;

use crate::engines::linearizability::initial;
use crate::spec::erased::Entry;
use crate::spec::{Class, Erased, Spec};

/// The operations of a counterexample and the values that they made.
#[derive(Debug)]
pub(crate) struct ValueLineage<'a> {
    entries: &'a [Entry],
    initial: Value,
}

impl<'a> ValueLineage<'a> {
    /// Creates the lineage of these operations.
    pub(crate) fn new(entries: &'a [Entry]) -> Self {
        Self {
            entries,
            initial: initial::<Erased>(entries).value(),
        }
    }

    /// Returns the operations that may have made `value`.
    pub(crate) fn writers_of(&self, value: &Value) -> Vec<&'a Entry> {
        self.entries
            .iter()
            .filter(|entry| entry.class().made() == Some(value))
            .collect()
    }

    /// Returns the only operation that can have made `value`, if there is one and `value` is not the initial one.
    pub(crate) fn sole_writer_of(&self, value: &Value) -> Option<&'a Entry> {
        match self.writers_of(value).as_slice() {
            [maker] if *value != self.initial => Some(maker),
            _ => None,
        }
    }

    /// Returns `value`, the value that it replaced, the one before that, and so on, as far as it is certain.
    pub(crate) fn ancestors(&self, value: &Value) -> Vec<Value> {
        let mut run = vec![value.clone()];
        while let Some(maker) = self.sole_writer_of(&run[run.len() - 1])
            && let Class::Update { from, .. } = maker.class()
            && !run.contains(&from)
        {
            run.push(from);
        }
        run
    }

    /// Returns true if `value` was certainly made, and for the last time, before `newer` ended and showed another one.
    pub(crate) fn was_written_before(&self, value: &Value, newer: &Entry) -> bool {
        let makers = self.writers_of(value);
        match makers.as_slice() {
            [] => *value == self.initial,
            [maker] if *value != self.initial => maker.precedes(newer) || self.was_seen_no_later_than(value, newer),
            several => several.iter().all(|maker| maker.precedes(newer)),
        }
    }

    /// Returns true if `value`, made once, or a value derived from it was made or observed by `newer` or before it.
    fn was_seen_no_later_than(&self, value: &Value, newer: &Entry) -> bool {
        let shows = |shown: Option<&Value>| shown.is_some_and(|shown| self.ancestors(shown).contains(value));
        self.entries
            .iter()
            .filter(|entry| entry.precedes(newer) || entry.id == newer.id)
            .any(|entry| shows(entry.class().observed()) || shows(entry.class().made()))
    }

    /// Returns true if an operation that succeeded observed `value`.
    pub(crate) fn is_observed(&self, value: &Value) -> bool {
        let mut required = self.entries.iter().filter(|entry| entry.is_required());
        required.any(|entry| entry.class().observed() == Some(value))
    }

    /// Returns the earliest end and the latest beginning among the operations that show a value of `run`.
    pub(crate) fn held_interval(&self, run: &[Value]) -> Option<HeldInterval<'a>> {
        let shows = |entry: &&Entry| {
            let class = entry.class();
            let makes = class.made().is_some_and(|made| run.contains(made));
            if entry.is_required() {
                return makes || class.observed().is_some_and(|value| run.contains(value));
            }
            // An indeterminate operation shows nothing, unless its value was observed.
            makes && class.made().is_some_and(|made| self.is_observed(made))
        };
        if run.iter().any(|value| self.sole_writer_of(value).is_none()) {
            return None;
        }
        let of_run = || self.entries.iter().filter(shows);
        let early = of_run()
            .filter(|entry| entry.is_required())
            .min_by_key(|entry| entry.end)?;
        let late = of_run().max_by_key(|entry| entry.call)?;
        Some(HeldInterval { early, late })
    }
}

/// The time in which a run of values was certainly held: from the end of `early` to the beginning of `late`.
#[derive(Debug)]
pub(crate) struct HeldInterval<'a> {
    /// The operation that ended first.
    pub early: &'a Entry,
    /// The operation that began last.
    pub late: &'a Entry,
}
