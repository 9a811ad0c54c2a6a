//! Notices when a step takes a value away from an operation that is still to observe it.
//!
//! If the object leaves a value before one of its observers, something must make the value again, and must begin before
//! that observer ends. If no required operation that is left does, the step has a *need*: only an indeterminate operation
//! can save it. The object leaves a value with the step itself, or with an open operation that has to follow:
//!
//! ```text
//! |------ write 1 ------|         |- read 1 -|
//!     |---- write 2 ---------|
//! ```
//!
//! After "write 1", the other write must still precede the read. So "write 2" goes first. Without this rule, the search
//! would notice at the read, and try all orders of the operations in between. With timeouts, it would rather use up an
//! indeterminate write that a later read may depend on.

use super::Wgl;
use super::prepare::{NONE, RequiredOperation};
use crate::spec::Spec;

/// The required operations that are not linearized, by the number of their value.
#[derive(Debug)]
pub(crate) struct ValueUses {
    /// In order of their ends.
    observers: Lists,
    /// In order of their calls.
    makers: Lists,
    /// The initial value.
    pub initial: u32,
}

impl ValueUses {
    pub(super) fn new(required: &[RequiredOperation], by_call: &[u32], values: usize, initial: u32) -> Self {
        let observers = (0..required.len() as u32).map(|r| (required[r as usize].observes, r));
        let makers = by_call.iter().map(|&r| (required[r as usize].makes, r));
        Self {
            observers: Lists::new(values, required.len(), observers),
            makers: Lists::new(values, required.len(), makers),
            initial,
        }
    }

    /// Notes that an operation is linearized, or taken back. Operations must be taken back in reverse order.
    pub(super) fn update(&mut self, op_index: u32, operation: &RequiredOperation, is_linearized: bool) {
        self.observers.update(operation.observes, op_index, is_linearized);
        self.makers.update(operation.makes, op_index, is_linearized);
    }
}

/// A list of operations for each value. A removed operation keeps its links, so that it can be put back (Knuth, "Dancing
/// links", 2000).
#[derive(Debug)]
struct Lists {
    /// By value.
    first: Vec<u32>,
    /// By operation: the previous and the next one.
    links: Vec<[u32; 2]>,
}

impl Lists {
    fn new(values: usize, operations: usize, items: impl DoubleEndedIterator<Item = (u32, u32)>) -> Self {
        let mut lists = Self {
            first: vec![NONE; values],
            links: vec![[NONE; 2]; operations],
        };
        for (value, op_index) in items.rev().filter(|(value, _)| *value != NONE) {
            lists.links[op_index as usize] = [NONE, lists.first[value as usize]];
            lists.update(value, op_index, false);
        }
        lists
    }

    fn update(&mut self, value: u32, op_index: u32, is_removed: bool) {
        if value == NONE {
            return;
        }
        let [previous, next] = self.links[op_index as usize];
        let forward = match previous {
            NONE => &mut self.first[value as usize],
            _ => &mut self.links[previous as usize][1],
        };
        *forward = if is_removed { next } else { op_index };
        if next != NONE {
            self.links[next as usize][0] = if is_removed { previous } else { op_index };
        }
    }

    fn of(&self, value: u32) -> impl Iterator<Item = u32> {
        let present = |op_index: u32| Some(op_index).filter(|op_index| *op_index != NONE);
        let first = present(self.first[value as usize]);
        std::iter::successors(first, move |op_index| present(self.links[*op_index as usize][1]))
    }
}

impl<S: Spec> Wgl<'_, S> {
    /// Returns the observers that need an indeterminate operation if `op_index` is linearized where the object holds
    /// `value`: one of the value that it replaces, and one of the value that it leaves.
    pub(super) fn stranded_observers(&self, value: u32, op_index: u32) -> [Option<u32>; 2] {
        if self.prepared.values.is_none() {
            return [None; 2];
        }
        let next = match self.required_operation(op_index).makes {
            NONE => value,
            makes => makes,
        };
        let is_other = |value: u32| value != NONE && value != next;
        let mut open = self
            .opens
            .current_operations()
            .iter()
            .filter(|&&other| other != op_index);
        let leaving = open.find_map(|&other| {
            let other = self.required_operation(other);
            (is_other(other.makes) || is_other(other.observes)).then_some(other.end)
        });
        [
            (next != value)
                .then(|| self.stranded_observer(value, None, op_index))
                .flatten(),
            leaving.and_then(|end| self.stranded_observer(next, Some(end), op_index)),
        ]
    }

    /// Returns the first observer of `value` that begins after the moment `left`, if no required operation can make the
    /// value in time. The operation `taken` counts as linearized.
    pub(super) fn stranded_observer(&self, value: u32, left: Option<u64>, taken: u32) -> Option<u32> {
        let uses = self.prepared.values.as_ref()?;
        let maker = uses.makers.of(value).find(|&maker| maker != taken);
        let made_from = maker.map_or(u64::MAX, |maker| self.opens.call_time(maker));
        uses.observers
            .of(value)
            .take_while(|&observer| self.required_operation(observer).end < made_from)
            .find(|&observer| observer != taken && Some(self.opens.call_time(observer)) > left)
    }

    /// Returns true if an indeterminate operation that may serve a stranded observer is left after those in `chain`.
    /// Otherwise records the failure.
    pub(super) fn may_be_served(&mut self, observer: u32, chain: &[u32]) -> bool {
        let RequiredOperation { observes, end, .. } = *self.required_operation(observer);
        let mut lack = Vec::new();
        for &class in self.prepared.classes_that_make(observes) {
            let begun = self.count_available(class as usize, end) as u32;
            if begun == 0 {
                break;
            }
            if self.used[class as usize] + u32::from(chain.contains(&class)) < begun {
                return true;
            }
            lack.push((class, begun));
        }

        self.steps += lack.len() as u64 / 8;
        let top = self.path.len() - 1;
        self.path[top].record_failed_alternative(chain, &lack);
        false
    }

    /// Returns an operation that observes a value before anything can have made it. No order explains that.
    pub(super) fn find_phantom(&mut self) -> Option<u32> {
        let uses = self.prepared.values.as_ref()?;
        let made = (0..uses.observers.first.len() as u32).filter(|&value| value != uses.initial);
        let stranded = made.filter_map(|value| self.stranded_observer(value, None, NONE));
        let mut stranded: Vec<u32> = stranded.collect();
        stranded.sort_unstable();
        stranded
            .into_iter()
            .find(|&observer| !self.may_be_served(observer, &[]))
    }
}
