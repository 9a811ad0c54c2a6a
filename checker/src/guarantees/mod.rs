//! The checks that turn a history into a verdict, one for each kind of guarantee.
//!
//! A check that needs no search returns an `Anomaly`, with a class, a sentence and a few operations.
//! `Anomaly::into_finding` adds the picture and the context.
//!
//! `maelstrom` has the checks that rest on final reads. Its `log/` implements both `kafka` and `log`, and its
//! `replicas.rs` all eventually consistent objects.

#[doc(hidden)]
pub mod convergence;
pub(crate) mod counters;
#[doc(hidden)]
pub mod durability;
pub(crate) mod invariants;
pub(crate) mod maelstrom;
pub(crate) mod objects;
pub(crate) mod sets;
#[doc(hidden)]
pub mod transactions;
pub(crate) mod weaker;
