//! Searches for a linearization: an order of a partition's operations that its specification accepts.
//!
//! An order is accepted if it respects real time (an operation that ended before another began comes before it), has
//! each operation that succeeded exactly once and each indeterminate one at most once, and every result fits the state
//! at its position. An indeterminate operation never ends: it may take effect at any point after its invocation.
//!
//! ```text
//! A: |------ write 1 ------|
//! B:    |- read 1 -|
//! C:                  |- read 0 -|      (the register starts at 0)
//! ```
//!
//! A and B alone are linearizable, in the order A, B. With C they are not: C began after B had ended, so it must follow
//! both, and by then the register holds 1.
//!
//! Each engine is a module. [`zones`], [`queues`] and `chain` decide at once what meets their preconditions, [`strings`]
//! turns appends into operations of a register, [`greedy`] tries the greedy linearization, `wgl` searches the rest, and
//! [`rounds`] shares a budget among the searches of all partitions. [`elements`], [`prefix_conflict`] and [`window`] refute
//! a history by a part of it. The results are not trusted: [`certificate`] replays an order, and [`brute`] checks small
//! counterexamples again.

use std::borrow::Borrow;

use crate::spec::Spec;

pub mod brute;
pub mod certificate;
pub(crate) mod chain;
pub mod elements;
pub mod greedy;
pub(crate) mod keys;
pub mod prefix_conflict;
pub mod queues;
pub mod revision_order;
pub mod rounds;
pub mod strings;
pub(crate) mod wgl;
pub mod window;
pub mod zones;

pub use crate::spec::entry::{Entry, Partition};
pub use certificate::verify;
pub(crate) use certificate::{CertificateError, Linearization};
pub use keys::by_key;
pub use wgl::Wgl;

/// A fast hash map. No result may depend on the order of its entries.
pub(crate) type FastHashMap<K, V> = std::collections::HashMap<K, V, foldhash::fast::RandomState>;

/// Returns the initial state of the object, given all operations on it.
pub fn initial<S: Spec>(entries: &[impl Borrow<Entry<S>>]) -> S {
    entries
        .first()
        .map_or_else(S::default, |first| S::initial(&first.borrow().op))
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
