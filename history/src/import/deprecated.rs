//! Deprecated functions for programs written against earlier versions; they call their successors.

use super::edn::{Edn, Position};
use super::reading::{self, Row, RowError, Who};
use super::{guess, jepsen};
use crate::event::Event;
use crate::id::ProcessId;

/// Differences between sources. Ignored: a failed operation did not happen, whatever the source.
#[deprecated(note = "all sources mean the same: see `import::reading`")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Meaning {
    /// True for sources in which a compare-and-set that failed without a reason is one whose condition did not hold.
    pub failed_cas_compared: bool,
}

impl Row {
    /// Reads a row.
    #[deprecated(note = "use `import::jepsen::row`")]
    pub fn read(at: Position, row: &Edn) -> Result<Option<Self>, RowError> {
        jepsen::row(at, row.clone()).map(Some)
    }
}

/// Returns the events of rows.
#[deprecated(note = "use `import::reading::read`")]
#[expect(deprecated, reason = "both are of earlier versions")]
pub fn events(rows: Vec<Row>, _: Meaning) -> Result<Vec<Event>, RowError> {
    Ok(reading::read(rows)?.events)
}

/// Returns the position of each event's row.
#[deprecated(note = "use `import::reading::read`")]
pub fn positions(rows: Vec<Row>) -> Result<Vec<Position>, RowError> {
    Ok(reading::read(rows)?.positions)
}

/// Returns the process with this number; `None` for the nemesis.
#[deprecated(note = "use `import::reading::Who`")]
pub fn process_of(at: Position, process: &Edn) -> Result<Option<ProcessId>, RowError> {
    match Who::of(process) {
        Some(Who::Number(number)) => Ok(Some(ProcessId(number))),
        Some(Who::Nemesis) => Ok(None),
        _ => Err(RowError {
            at,
            what: format!("expected a number as :process, found {process}"),
        }),
    }
}

/// Returns the specification of the operations, if one is certain.
#[deprecated(note = "use `import::guess::guess`")]
pub fn specification(events: &[Event]) -> Option<&'static str> {
    guess::guess(events).certain()
}
