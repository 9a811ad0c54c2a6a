//! What a history is checked against, in a run directory (`check.json`) or in the header of an export.

use std::ops::Not;

use serde::{Deserialize, Serialize};

use crate::record::Record;
use crate::value::Value;

/// Everything besides its events that decides the verdict on a history. The default says nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct CheckSettings {
    /// The built-in specification.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub specification: Option<String>,
    /// True if the specification was inferred from the operations, so that a stricter one may be meant.
    #[serde(skip_serializing_if = "Not::not")]
    pub is_inferred: bool,
    /// True if the user's own model or check takes the place of a specification.
    #[serde(skip_serializing_if = "Not::not")]
    pub has_own_model: bool,
    /// The consistency models; empty for the default of the specification.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub consistency: Vec<String>,
    /// The value of each object before the first operation. Null states that they were empty.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "present_value")]
    pub initial: Option<Value>,
    /// True if the order of events from different sessions means nothing.
    #[serde(skip_serializing_if = "Not::not")]
    pub lacks_real_time: bool,
    /// True if the source did not name the client of each operation.
    #[serde(skip_serializing_if = "Not::not")]
    pub lacks_clients: bool,
    /// The number of operations that began a new session because their client's previous one was still running.
    #[serde(skip_serializing_if = "is_zero")]
    pub overlaps: usize,
    /// True if the beginning is missing. The first events then stand for the writes that it may have had.
    #[serde(skip_serializing_if = "Not::not")]
    pub is_excerpt: bool,
}

impl CheckSettings {
    /// The name of the file in a run directory.
    pub const FILE: &str = "check.json";
}

impl Record for CheckSettings {
    const FORMAT: &'static str = "tribunal-check";
    const VERSION: u32 = 1;
}

fn present_value<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<Value>, D::Error> {
    Value::deserialize(deserializer).map(Some)
}

fn is_zero(count: &usize) -> bool {
    *count == 0
}
