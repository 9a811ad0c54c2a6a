//! Items that earlier releases offered, in terms of [`crate::Test`]. Other modules may re-export them, but never use them.

#[cfg(feature = "bundled")]
pub mod judge;
pub mod outcome;
#[cfg(feature = "bundled")]
pub mod plan;
#[cfg(not(without_aliases))]
pub mod report;
#[cfg(feature = "bundled")]
mod runs;
pub mod verdict;

#[cfg(feature = "bundled")]
pub use self::runs::{record, run, simulated};
