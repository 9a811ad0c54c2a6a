//! The searches for a linearization, of a whole history or of one that is still being recorded.

pub(crate) mod entries;
#[doc(hidden)]
pub mod linearizability;
#[doc(hidden)]
pub mod online;
