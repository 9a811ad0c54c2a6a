//! The operations of a history in the terms of a specification.

use std::collections::BTreeSet;

use tribunal_history::Value;

use super::{Class, Spec};
use crate::support::sort::sort_by_number;

/// An operation as an engine sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry<S: Spec> {
    /// Its index in the list of recorded operations.
    pub id: usize,
    /// The operation itself, without its result.
    pub op: S::Op,
    /// The result; `None` if it is not known.
    pub ret: Option<S::Ret>,
    /// Position of the invocation in the run's order.
    pub call: u64,
    /// Position of the completion; `None` for an indeterminate operation, which may take effect at any time after its
    /// invocation or never. An operation with an end and no result took effect, and its result is not known.
    pub end: Option<u64>,
}

impl<S: Spec> Entry<S> {
    /// Creates an entry without an end or a result.
    pub(crate) fn indeterminate(id: usize, op: S::Op, call: u64) -> Self {
        let ret = None;
        let end = None;
        Self { id, op, ret, call, end }
    }

    /// Returns true if the operation must be linearized.
    pub fn is_required(&self) -> bool {
        self.end.is_some()
    }

    /// Returns the effect of the operation on the value of the object.
    pub fn class(&self) -> Class {
        S::class(&self.op, self.ret.as_ref())
    }

    /// Returns true if the operation ended before `other` began.
    pub fn precedes(&self, other: &Self) -> bool {
        self.end.is_some_and(|end| end < other.call)
    }

    /// Returns an entry with the same id and times, and another operation and result.
    pub(crate) fn with_operation<T: Spec>(&self, (op, ret): (T::Op, Option<T::Ret>)) -> Entry<T> {
        let Self { id, call, end, .. } = *self;
        Entry { id, op, ret, call, end }
    }

    /// Restricts the entry to some parts of the object; see [`Spec::within`].
    pub(crate) fn restrict_to_parts(&self, kept: &BTreeSet<Value>) -> Option<Self> {
        S::within(&self.op, self.ret.as_ref(), kept).map(|rest| self.with_operation(rest))
    }

    /// Applies the operation to `state`, and returns whether that is legal. An unknown result always fits.
    pub fn step(&self, state: &mut S) -> bool {
        match &self.ret {
            Some(ret) => state.is_valid_step(&self.op, ret),
            None => {
                state.invoke(&self.op);
                true
            }
        }
    }
}

/// The operations on one object, in order of invocation. They are borrowed, since moving them takes longer than
/// deciding them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partition<'a, S: Spec> {
    /// The object's key, if it has one.
    pub key: Option<String>,
    /// The operations, without definite failures, which had no effect.
    pub entries: Vec<&'a Entry<S>>,
}

impl<'a, S: Spec> Partition<'a, S> {
    /// Creates a partition of these entries, and sorts them.
    pub fn new(key: Option<String>, entries: impl IntoIterator<Item = &'a Entry<S>>) -> Self {
        let mut entries: Vec<_> = entries.into_iter().collect();
        sort_by_number(&mut entries, |entry| entry.call);
        Self { key, entries }
    }

    /// Returns copies of the entries.
    pub fn to_vec(&self) -> Vec<Entry<S>> {
        self.entries.iter().copied().cloned().collect()
    }
}
