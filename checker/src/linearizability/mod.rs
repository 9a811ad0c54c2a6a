//! Searches for a linearization: an order of a partition's operations that its specification accepts.
//!
//! An order is accepted if it respects real time (an operation that ended before another began comes before it), has
//! each operation that ended ok exactly once and each indeterminate one at most once, and every result fits the state
//! at its position. An indeterminate operation never ends: it may take effect at any point after its invocation.
//!
//! Each engine is a module. [`zones`] and [`queues`] decide at once what meets their preconditions, [`greedy`] tries
//! the greedy linearization, [`wgl`] searches the rest, and [`rounds`] shares a budget among the searches of all
//! partitions. [`elements`], [`prefix_conflict`] and [`window`] refute a history by a part of it. The results are not
//! trusted: [`certificate`] replays an order, and [`brute`] checks small counterexamples again.

use std::borrow::Borrow;
use std::collections::BTreeSet;

use tribunal_history::Value;

use crate::sort::sort_by_number;
use crate::spec::{Class, Spec};

pub mod brute;
pub mod certificate;
mod deprecated;
pub mod elements;
pub mod greedy;
pub(crate) mod keys;
pub mod prefix_conflict;
pub mod queues;
pub mod revision_order;
pub mod rounds;
pub mod wgl;
pub mod window;
pub mod zones;

pub use certificate::{CertificateError, Linearization, verify};
#[expect(deprecated, reason = "old names go on working")]
pub use deprecated::{frontier, frontier::Frontier, grown, lists, since, straight, table, table::Table, witness};
pub use keys::by_key;
pub use wgl::Wgl;

/// A fast hash map. No result may depend on the order of its entries.
pub(crate) type QuickMap<K, V> = std::collections::HashMap<K, V, foldhash::fast::RandomState>;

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
        let (ret, end) = (None, None);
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
    pub(crate) fn with<T: Spec>(&self, (op, ret): (T::Op, Option<T::Ret>)) -> Entry<T> {
        let Self { id, call, end, .. } = *self;
        Entry { id, op, ret, call, end }
    }

    /// Restricts the entry to some parts of the object; see [`Spec::within`].
    pub(crate) fn within(&self, kept: &BTreeSet<Value>) -> Option<Self> {
        S::within(&self.op, self.ret.as_ref(), kept).map(|rest| self.with(rest))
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

/// Returns the initial state of the object, given all operations on it.
pub fn initial<S: Spec>(entries: &[impl Borrow<Entry<S>>]) -> S {
    entries
        .first()
        .map_or_else(S::default, |first| S::initial(&first.borrow().op))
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

/// The result of an engine: a search returns the order as it is, an engine that has replayed it a [`Linearization`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer<O = Vec<u32>> {
    /// A linearization exists: this order of indexes into the partition's `entries`.
    Linearizable(O),
    /// No order explains the entries.
    NotLinearizable,
}

/// A search that can be paused and resumed.
pub trait Search {
    /// Runs for `steps` more steps or a few more; returns `None` if the search is not finished then.
    fn advance(&mut self, steps: u64) -> Option<Answer>;

    /// Returns the steps taken so far. A step is one attempt to linearize an operation.
    fn steps(&self) -> u64;

    /// Returns the memory held, in bytes, roughly.
    fn memory_bytes(&self) -> u64;

    /// Returns the furthest point that the search reached, as far as it is known.
    fn hard_spot(&self) -> HardSpot;
}

/// The furthest point that a search reached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardSpot {
    /// Index of the entry that could not be linearized before it ended; `None` if the search met no dead end.
    pub blocked: Option<u32>,
    /// The number of operations that were open there.
    pub open: usize,
    /// The number of indeterminate operations that could be linearized there.
    pub in_doubt: usize,
}
