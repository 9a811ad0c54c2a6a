//! Support for rows that the [scanner](crate::import::row_scanner) reads without the general parser.

use super::RowParser;
use crate::import::reading::LOG_FUNCTIONS;

impl RowParser<'_> {
    /// Returns true if Jepsen's usual rows have their usual meaning, and add nothing to the record of the file.
    pub fn allows_scanned_rows(&self) -> bool {
        self.first_part.is_some()
            && self.pairs.has_others
            && self.options.mapping.is_empty()
            && self.options.merged_files.is_empty()
    }

    /// Returns a function that occurred before under this name.
    pub fn known_function(&self, recorded: &[u8]) -> Option<&str> {
        // The values of logs may need to be converted.
        self.functions
            .find_unrenamed(recorded)
            .filter(|function| !LOG_FUNCTIONS.contains(function))
    }

    /// Records a row that the scanner has read.
    pub fn record_scanned_row(&mut self, has_key: bool) {
        self.has_keys |= has_key;
    }
}
