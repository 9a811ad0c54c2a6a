//! Items that earlier releases offered, in terms of [`crate::Test`]. Other modules may re-export them, but never use them.

#[cfg(feature = "bundled")]
pub mod judge;
#[cfg(feature = "bundled")]
pub mod plan;
#[cfg(feature = "bundled")]
mod runs;

#[cfg(feature = "bundled")]
pub use self::runs::{record, run, simulated};

/// The items that have moved out of [`crate::verdict`].
pub mod verdict {
    pub use crate::checks::observations::{ENDED_BEFORE_FINAL_READS, FaultyCode, Observations, Observed, troubles};
    pub use crate::support::{counted, grouped};
}
