//! Helpers that know nothing about runs.

mod cpu_usage;
pub mod job_limit;
pub mod program;
pub mod secrets;
pub mod threads;
pub mod user_program;
pub mod waiting;

use std::time::Duration;

pub use tribunal_reports::grouped;
use tribunal_reports::plural;

/// Format of the start time in the name of a run directory.
pub const STAMP: &str = "%Y-%m-%dT%H-%M-%SZ";

/// Returns a time in nanoseconds, as records have it.
pub fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

/// Formats a count with its noun: `1 fault`, `2 faults`.
pub fn counted(number: usize, noun: &str) -> String {
    plural(number as u64, noun)
}
