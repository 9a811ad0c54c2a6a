//! Support for rows that are read without the general parser: by the [scanner](crate::import::row_scanner), or from the
//! templates of a table.

use super::RowParser;
use crate::import::reading::LOG_FUNCTIONS;

impl RowParser<'_> {
    /// Returns true if Jepsen's usual rows have their usual meaning, and add nothing to the record of the file.
    pub(crate) fn allows_scanned_rows(&self) -> bool {
        self.first_part.is_some()
            && self.pairs.has_others
            && self.options.mapping.is_empty()
            && self.options.merged_files.is_empty()
    }

    /// Returns true if the names of a table's columns alone decide how its rows are read.
    pub(crate) fn allows_plain_rows(&self) -> bool {
        self.options.mapping.is_empty() && self.options.merged_files.is_empty() && !self.options.is_for_model
    }

    /// Returns the case of the last row's outcome, if more rows like it would add only to counts.
    pub(crate) fn repeatable_case(&self) -> Option<usize> {
        // The reads of an object that grows may be lists.
        self.outcomes.last_case().filter(|_| !self.value_meanings.has_additions)
    }

    /// Records another row of this case. Returns `None` if the row needs the general parser after all.
    pub(crate) fn repeat_case(&mut self, case: usize, client: u32) -> Option<()> {
        self.outcomes.repeat_case(case)?;
        self.value_meanings.has_other_clients |= client != 0;
        self.operations += 1;
        Some(())
    }

    /// Returns a function that occurred before under this name.
    pub(crate) fn known_function(&self, recorded: &[u8]) -> Option<&str> {
        // The values of logs may need to be converted.
        self.functions
            .find_unrenamed(recorded)
            .filter(|function| !LOG_FUNCTIONS.contains(function))
    }

    /// Records a row that the scanner has read.
    pub(crate) fn record_scanned_row(&mut self, has_key: bool) {
        self.has_keys |= has_key;
    }
}
