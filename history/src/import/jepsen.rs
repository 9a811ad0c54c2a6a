//! Rows of Jepsen's operations, in EDN or JSON.
//!
//! A row is a map with `:process`, `:type` (`:invoke`, `:ok`, `:fail`, `:info`), `:f` and `:value`; optional are
//! `:key`, `:index`, `:time` in nanoseconds or as a date, `:node` and `:error`. Old histories have `[process type f
//! value error]` instead. In JSON, names and keywords are strings, with or without their colon. Without `:f` a
//! transaction is a `:txn`, and `[:r :x]` is the same as `[:r :x nil]`. Rows of other tools are read as well: see
//! `super::row`.
//!
//! The meaning of the rows is defined in [`super::reading`].

use std::io::BufRead;

use super::edn::{EdnError, Reader};
use super::reading::{RowError, Rows};
use super::row::RowParser;
use super::row_scanner;
use crate::event::Ending;

/// An error from reading rows.
#[derive(Debug, thiserror::Error)]
pub enum RowsError {
    /// The source could not be read, or is not EDN or JSON.
    #[error(transparent)]
    Edn(#[from] EdnError),
    /// A row is invalid.
    #[error(transparent)]
    Row(#[from] RowError),
}

/// Appends all rows of a file to `rows`.
pub(super) fn read_into(
    rows: &mut Rows,
    mut reader: Reader<impl BufRead>,
    parser: &mut RowParser<'_>,
) -> Result<(), RowsError> {
    let mut value = Vec::new();
    while let Some((at, row)) = reader.next_row()? {
        rows.extend(&parser.parse(at, row)?);
        if parser.allows_scanned_rows() {
            let offered = reader.scan_buffered_rows(|at, text, is_json| {
                let (row, length) = row_scanner::scan_row(text, is_json, &mut value)?;
                let names_object = rows.push_scanned_row(at, parser.known_function(row.function)?, &row, &value);
                parser.record_scanned_row(names_object && row.ending.is_none());
                Some(length)
            });
            offered.map_err(EdnError::from)?;
        }
    }
    parser.record_skipped_lines(reader.logged());
    Ok(())
}

/// Returns the ending that a `:type` stands for, or `Some(None)` for an invocation; `None` if the type is unknown.
pub(crate) fn ending_of(name: &str) -> Option<Option<Ending>> {
    match name {
        "invoke" => Some(None),
        "ok" => Some(Some(Ending::Ok)),
        "fail" => Some(Some(Ending::Fail)),
        "info" => Some(Some(Ending::Info)),
        _ => None,
    }
}
