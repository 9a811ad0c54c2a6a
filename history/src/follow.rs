//! Output of a check that follows a history as it is written: a line for each violation, and a summary at the end.

use serde::{Deserialize, Serialize};

use crate::id::Seq;
use crate::record::Record;

/// A violation, reported as soon as it is certain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Declared {
    /// The event that completed the violation.
    pub seq: Seq,
    /// Time of the event, in nanoseconds since the start of the run.
    pub time_ns: u64,
    /// The affected key, if the objects have keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The operation that ended with this event, for display.
    pub operation: String,
    /// Reason why no order is valid, for display.
    pub reason: String,
}

impl Record for Declared {
    const FORMAT: &'static str = "tribunal-declared";
    const VERSION: u32 = 1;
}

/// Summary of a followed history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FollowedSummary {
    /// Name of the specification.
    pub specification: String,
    /// Number of operations that began.
    pub operations: u64,
    /// Number of operations that succeeded and observed a value.
    pub reads: u64,
    /// Number of objects.
    pub keys: u64,
    /// Number of objects with a violation.
    pub violated: u64,
    /// Number of objects that could not be followed to the end and remain undecided.
    pub given_up: u64,
    /// Largest number of values in memory at one time.
    pub remembered_max: u64,
}

impl Record for FollowedSummary {
    const FORMAT: &'static str = "tribunal-followed";
    const VERSION: u32 = 1;
}
