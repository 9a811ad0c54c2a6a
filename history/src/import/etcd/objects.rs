//! JSON objects one after another, each on one or several lines, or all in one array.

use std::io::{self, BufRead};

/// Longest object accepted, in bytes: a watch with all its responses is one object.
const OBJECT_BYTES_MAX: usize = 256 << 20;

/// Splits a source into objects.
pub(super) struct JsonObjectSplitter<R> {
    source: R,
    /// Number of the current line, from 1.
    line: usize,
}

/// Result of looking for the next object.
pub(super) enum NextObject {
    /// An object that begins on this line. It may be incomplete, which its parser reports best.
    Object(usize),
    /// Something else begins on this line.
    Other(usize),
    /// An object that begins on this line is too long.
    TooLong(usize),
    /// The end of the source.
    End,
}

impl<R: BufRead> JsonObjectSplitter<R> {
    pub(crate) fn new(source: R) -> Self {
        Self { source, line: 1 }
    }

    /// Reads the next object into `text`.
    pub(crate) fn next_object(&mut self, text: &mut Vec<u8>) -> io::Result<NextObject> {
        text.clear();
        let mut begun = 0;
        let mut depth = 0usize;
        let mut is_text = false;
        let mut is_escaped = false;
        loop {
            let there = self.source.fill_buf()?;
            if there.is_empty() {
                return Ok(match begun {
                    0 => NextObject::End,
                    line => NextObject::Object(line),
                });
            }
            let mut from = 0;
            let mut until = there.len();
            let mut is_whole = false;
            for (index, byte) in there.iter().enumerate() {
                self.line += usize::from(*byte == b'\n');
                if depth == 0 {
                    match byte {
                        b' ' | b'\t' | b'\r' | b'\n' | b',' | b'[' | b']' => from = index + 1,
                        b'{' => (depth, begun) = (1, self.line),
                        _ => return Ok(NextObject::Other(self.line)),
                    }
                    continue;
                }
                match byte {
                    _ if is_escaped => is_escaped = false,
                    b'\\' if is_text => is_escaped = true,
                    b'"' => is_text = !is_text,
                    b'{' if !is_text => depth += 1,
                    b'}' if !is_text => depth -= 1,
                    _ => {}
                }
                if depth == 0 {
                    until = index + 1;
                    is_whole = true;
                    break;
                }
            }
            text.extend_from_slice(&there[from..until]);
            self.source.consume(until);
            if is_whole {
                return Ok(NextObject::Object(begun));
            }
            if text.len() > OBJECT_BYTES_MAX {
                return Ok(NextObject::TooLong(begun));
            }
        }
    }
}
