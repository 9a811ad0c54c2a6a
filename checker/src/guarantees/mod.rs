//! The checks that turn a history into a verdict, one for each kind of guarantee.

#[doc(hidden)]
pub mod convergence;
pub(crate) mod counters;
#[doc(hidden)]
pub mod durability;
pub(crate) mod invariants;
#[doc(hidden)]
pub mod long_registers;
pub(crate) mod maelstrom;
pub(crate) mod objects;
pub(crate) mod sets;
#[doc(hidden)]
pub mod transactions;
pub(crate) mod weaker;
