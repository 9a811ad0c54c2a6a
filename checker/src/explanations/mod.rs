//! Reduces a violation to a few operations, and describes it.

#[doc(hidden)]
pub mod explain;
#[doc(hidden)]
pub mod minimise;
pub(crate) mod tokens;
