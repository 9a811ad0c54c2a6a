//! Positions in a history that may consist of several files.
//!
//! The released [`Position`], [`Row`] and [`RowError`] cannot name a file. The importers therefore work with the types here,
//! and convert them at the public functions, which read only one file.

use super::edn::{Edn, Position};
use super::jepsen::RowsError;
use super::reading::{Row, RowError, Who};
use crate::event::Ending;
use crate::id::NodeId;

/// A [`Position`] in one of the files of a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// The index of the file among those that are merged.
    pub(super) file: usize,
    pub(super) line: usize,
    pub(super) column: usize,
}

impl Place {
    /// The beginning of the first file.
    pub(super) const FIRST: Self = Self::new(0, Position { line: 1, column: 1 });

    pub(super) const fn new(file: usize, Position { line, column }: Position) -> Self {
        Self { file, line, column }
    }

    /// Returns the position within its file.
    pub fn position(self) -> Position {
        let Self { line, column, .. } = self;
        Position { line, column }
    }
}

impl From<Position> for Place {
    fn from(position: Position) -> Self {
        Self::new(0, position)
    }
}

/// A [`RowError`] in one of the files of a history.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what}")]
pub struct PlacedError {
    /// The place of the row.
    pub at: Place,
    /// The expected and the actual content.
    pub what: String,
}

impl From<PlacedError> for RowError {
    fn from(PlacedError { at, what }: PlacedError) -> Self {
        let at = at.position();
        Self { at, what }
    }
}

impl From<PlacedError> for RowsError {
    fn from(error: PlacedError) -> Self {
        Self::Row(error.into())
    }
}

/// A [`Row`] in one of the files of a history.
#[derive(Clone, Debug)]
pub(super) struct PlacedRow {
    pub at: Place,
    pub who: Who,
    pub ending: Option<Ending>,
    pub function: String,
    pub value: Edn,
    pub key: Option<Edn>,
    pub index: Option<i64>,
    pub time_ns: Option<i64>,
    pub node: Option<NodeId>,
    pub error: Option<String>,
}

impl From<Row> for PlacedRow {
    fn from(row: Row) -> Self {
        Self {
            at: row.at.into(),
            who: row.who,
            ending: row.ending,
            function: row.function,
            value: row.value,
            key: row.key,
            index: row.index,
            time_ns: row.time_ns,
            node: row.node,
            error: row.error,
        }
    }
}

impl From<PlacedRow> for Row {
    fn from(row: PlacedRow) -> Self {
        Self {
            at: row.at.position(),
            who: row.who,
            ending: row.ending,
            function: row.function,
            value: row.value,
            key: row.key,
            index: row.index,
            time_ns: row.time_ns,
            node: row.node,
            error: row.error,
        }
    }
}
