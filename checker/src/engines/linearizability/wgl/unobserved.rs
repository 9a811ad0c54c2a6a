//! Finds the states that can still be observed, where some operations add to the current value and others overwrite it.
//!
//! A state is observed by a read that comes before the next overwriting operation. A required operation that observes
//! or overwrites comes before everything that begins after its end. So the first operation to observe the current
//! state, or what grows out of it, began before the first end of the operations left that observe or overwrite: a
//! *window* that is hardly longer than the list of open operations. A state that cannot grow to the value of any read
//! in its window is *dead*: nothing will observe it or what grows out of it.
//!
//! Two things follow.
//! - All dead states are equivalent. With the same operations linearized, whatever explains the rest from one of them
//!   explains it from any other: no read comes before the next overwriting operation, and growing is legal everywhere.
//! - No indeterminate operation that leads to a dead state is worth linearizing: without it, and without the
//!   indeterminate ones between it and the next overwriting operation, the same order explains the rest.
//!
//! Only reads with a value, writes and growing operations are supported. If there is anything else, or nothing that
//! overwrites, no state is known to be dead.
//!
//! The search is correct without this, but takes 43 times as long on Porcupine's `c50-ok`.

use super::open_operations::OpenOperations;
use super::prepare::RequiredOperation;
use crate::engines::linearizability::Partition;
use crate::spec::{Class, Spec};
use tribunal_history::Value;

/// Maximum number of later operations that are checked. If a window is longer, its state counts as observable, which is
/// never wrong.
const LOOKED_AT_MAX: usize = 64;

/// The role of every required operation in a window.
#[derive(Debug)]
pub(crate) struct UnobservedStatePruner {
    /// By required operation.
    kinds: Vec<OperationObservation>,
    /// By position in the order of calls: the first end from there on of an operation that observes or overwrites.
    first_end: Vec<u64>,
}

#[derive(Debug)]
struct OperationObservation {
    /// The value that the operation observes.
    observes: Option<Value>,
    /// The latest end of a window that it is in: its own end if it observes or overwrites.
    end: u64,
}

impl UnobservedStatePruner {
    /// Returns `None` if it cannot be told which states are dead.
    pub(crate) fn new<S: Spec>(
        partition: &Partition<'_, S>,
        required: &[RequiredOperation],
        opens: &OpenOperations,
    ) -> Option<Self> {
        let mut grows = false;
        let mut overwrites = false;
        for entry in &partition.entries {
            match entry.class() {
                Class::Grow(_) => grows = true,
                Class::Write(_) => overwrites = true,
                Class::Read(Some(_)) => {}
                Class::Read(None) if entry.ret.is_none() => {}
                _ => return None,
            }
        }
        if !grows || !overwrites {
            return None;
        }
        let kind = |operation: &RequiredOperation| {
            let observes = partition.entries[operation.entry as usize].class().observed().cloned();
            let closes = observes.is_some() || operation.overwrites;
            let end = if closes { operation.end } else { u64::MAX };
            OperationObservation { observes, end }
        };
        let kinds: Vec<OperationObservation> = required.iter().map(kind).collect();
        let mut first = u64::MAX;
        let mut first_end: Vec<u64> = vec![first];
        for &r in opens.operations_by_call_time().iter().rev() {
            first = first.min(kinds[r as usize].end);
            first_end.push(first);
        }
        first_end.reverse();
        Some(Self { kinds, first_end })
    }

    /// Returns true if nothing will observe `state` or what grows out of it, if the operations in the last list of
    /// `opens` are left, except for `linearized`.
    pub(crate) fn is_never_observed<S: Spec>(
        &self,
        state: &S,
        opens: &OpenOperations,
        linearized: Option<u32>,
    ) -> bool {
        let open = || opens.current_operations().iter().filter(|&&r| Some(r) != linearized);
        let observes = |r: &u32| self.kinds[*r as usize].observes.as_ref();
        let can_be_seen = |r: &u32| observes(r).is_some_and(|value| state.may_grow_to(value));
        if open().any(can_be_seen) {
            return false;
        }
        let let_in = opens.opened_count();
        let ends = open().map(|&r| self.kinds[r as usize].end);
        let window = ends.min().unwrap_or(u64::MAX);
        let window = window.min(self.first_end[let_in]);
        for (looked_at, r) in opens.operations_by_call_time()[let_in..].iter().enumerate() {
            if opens.call_time(*r) > window {
                return true;
            }
            if looked_at == LOOKED_AT_MAX || can_be_seen(r) {
                return false;
            }
        }
        true
    }
}
