//! Removes the spaces around the cells of a table. The `csv` crate would also remove those inside quotes.

use std::collections::VecDeque;
use std::io::{self, BufRead, Read};

/// A table without the spaces before and after each cell.
pub(super) struct WithoutPadding<R> {
    source: R,
    divider: u8,
    place: Place,
    /// Spaces that belong to the cell only if more of it follows.
    spaces: Vec<u8>,
    output: VecDeque<u8>,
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
    pub fn new(source: R, divider: u8) -> Self {
        Self {
            source,
            divider,
            place: Place::BeforeCell,
            spaces: Vec::new(),
            output: VecDeque::new(),
        }
    }
}

impl<R: BufRead> Read for WithoutPadding<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.output.is_empty() {
            let input = self.source.fill_buf()?;
            let length = input.len();
            if length == 0 {
                break;
            }
            for &byte in input {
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
