//! Many tests as one: their jobs, budget and interruption, their stored results, and their summary.
//!
//! A command supplies a `TestSource`, and `Batch` runs its tests. Campaigns and searches also keep their results
//! in a directory, from which they can be resumed, merged, and compared with known failures.

pub mod choice;
mod exceptions;
mod executor;
pub mod folder;
pub(crate) mod matching;
pub(crate) mod plan;
mod rate;
pub(crate) mod record;
pub mod recurrence;
pub(crate) mod results;
pub(crate) mod resume;
pub(crate) mod stored;
pub mod summary;
mod totals;

pub(crate) use self::executor::{Batch, FinishedTest, TestSource};
pub use self::executor::{StopRule, in_turn};
pub(crate) use self::totals::Totals;
