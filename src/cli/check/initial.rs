//! The flag `--initial`: the state of the objects before a history began.

use anyhow::Context as _;
use tribunal_history::{Event, Value, import};

/// Largest initial revision of a store: each revision costs an operation.
const REVISIONS_MAX: u32 = 100_000;

/// Returns the function that sets the value of an object of the specification.
pub fn write_function_name(specification: &str) -> Option<&'static str> {
    match specification {
        "register" | "cas-register" => Some("write"),
        "kv" => Some("put"),
        "counter" => Some("add"),
        _ => None,
    }
}

/// Inserts the initial value of the objects before all events, and returns by how much the numbers of the events grew.
pub fn prepend_initial_value(events: &mut Vec<Event>, specification: &str, value: &Value) -> anyhow::Result<u64> {
    if specification == "etcd-kv" {
        let revision = value.as_int().and_then(|revision| u32::try_from(revision).ok());
        let revision = revision.filter(|revision| (1..=REVISIONS_MAX).contains(revision));
        let revision = revision.with_context(|| {
            format!("for etcd-kv, --initial must be a revision from 1 to {REVISIONS_MAX}, not {value}")
        })?;
        return Ok(import::initial::begin_at(events, revision));
    }
    let function = write_function_name(specification).with_context(|| {
        format!("--initial works with register, cas-register, kv, counter and etcd-kv, not with {specification}")
    })?;
    Ok(import::initial::put_first(events, function, value))
}
