//! Removes the spaces around the cells of a table. The `csv` crate would also remove those inside quotes.

use std::collections::VecDeque;
use std::io::{self, BufRead, Read};

/// Longest row, in bytes. The `csv` crate would hold a row of any length.
pub(super) const ROW_BYTES_MAX: usize = 8 << 20;

/// A table without the spaces before and after each cell. It ends within a row that is too long.
pub(super) struct WithoutPadding<R> {
    source: R,
    divider: u8,
    place: Place,
    /// Spaces that belong to the cell only if more of it follows.
    spaces: Vec<u8>,
    output: VecDeque<u8>,
    /// The length of the current row so far.
    row_bytes: usize,
    is_cut: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    BeforeCell,
    Unquoted,
    Quoted,
    /// After a quote that ends the cell, unless it is doubled.
    AfterQuote,
}

impl<R: BufRead> WithoutPadding<R> {
    pub(crate) fn new(source: R, divider: u8) -> Self {
        Self {
            source,
            divider,
            place: Place::BeforeCell,
            spaces: Vec::new(),
            output: VecDeque::new(),
            row_bytes: 0,
            is_cut: false,
        }
    }

    /// Returns true if the table was ended within its last row.
    pub(crate) fn is_cut(&self) -> bool {
        self.is_cut
    }
}

impl<R: BufRead> Read for WithoutPadding<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.output.is_empty() {
            self.is_cut = self.row_bytes > ROW_BYTES_MAX;
            let input = self.source.fill_buf()?;
            let length = input.len();
            if length == 0 || self.is_cut {
                break;
            }

            // Most tables have neither quotes nor padding.
            let is_special = |byte: u8| matches!(byte, b'"' | b' ' | b'\t') && byte != self.divider;
            let has_special = input.iter().fold(false, |has, byte| has | is_special(*byte));
            if !has_special && self.spaces.is_empty() && matches!(self.place, Place::BeforeCell | Place::Unquoted) {
                let ends_cell = matches!(input[length - 1], b'\n' | b'\r') || input[length - 1] == self.divider;
                self.place = if ends_cell { Place::BeforeCell } else { Place::Unquoted };
                let last_line = input.iter().rev().position(|byte| matches!(byte, b'\n' | b'\r'));
                self.row_bytes = last_line.unwrap_or(self.row_bytes + length);
                self.output.extend(input);
                self.source.consume(length);
                continue;
            }

            for &byte in input {
                let ends_row = matches!(byte, b'\n' | b'\r') && self.place != Place::Quoted;
                self.row_bytes = if ends_row { 0 } else { self.row_bytes + 1 };
                self.place = match (self.place, byte) {
                    (Place::Quoted, b'"') => Place::AfterQuote,
                    (Place::Quoted, _) | (Place::BeforeCell | Place::AfterQuote, b'"') => Place::Quoted,
                    _ if byte == self.divider || matches!(byte, b'\n' | b'\r') => {
                        self.spaces.clear();
                        Place::BeforeCell
                    }
                    (Place::BeforeCell, b' ' | b'\t') => continue,
                    (_, b' ' | b'\t') => {
                        self.spaces.push(byte);
                        self.place = Place::Unquoted;
                        continue;
                    }
                    _ => Place::Unquoted,
                };
                if !self.spaces.is_empty() {
                    self.output.extend(self.spaces.drain(..));
                }
                self.output.push_back(byte);
            }
            self.source.consume(length);
        }
        self.output.read(buffer)
    }
}
