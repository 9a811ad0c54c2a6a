//! Reads EDN, the data notation of Clojure, row by row, and JSON, which is nearly a subset of it.
//!
//! In JSON ([`Reader::json`]) a colon only separates a name and its value, and `null` is `nil`; names stay strings.
//!
//! A file is a sequence of rows, or one vector or list of rows. The reader holds one row at a time. It keeps its own
//! stack, and rejects nesting deeper than [`DEPTH_MAX`], so no input overflows the program's stack, here or where
//! values are dropped or compared. Between rows it skips comment lines that begin with `;`, `//` or `# `, Markdown
//! fences, and lines that a program logged, which are counted. Tags, metadata and discarded forms (`#inst`, `^{…}`,
//! `#_`) are skipped, and the value after them is read.
//!
//! Not supported: reader conditionals and anything else that is code rather than data.

use std::fmt;
use std::io::{self, BufRead};

use super::text::invalid_utf8_message;

mod fast_path;
mod value;

pub use value::Edn;
pub(crate) use value::quote_string;

/// Deepest nesting accepted. Histories of real tests have fewer than ten levels.
pub const DEPTH_MAX: usize = 128;

/// Longest string, number or name, in bytes.
pub(crate) const TOKEN_BYTES_MAX: usize = 1 << 20;

/// Most values in one row.
pub(crate) const ROW_VALUES_MAX: usize = 1 << 20;

/// A position in a file, from 1:1; columns count bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Position {
    /// The index of the file among those that are merged.
    pub file: usize,
    /// The line.
    pub line: usize,
    /// The column.
    pub column: usize,
}

impl Position {
    /// The beginning of the first file.
    pub(super) const FIRST: Self = Self::new(1, 1);

    /// Returns a position in the first file.
    pub const fn new(line: usize, column: usize) -> Self {
        Self { file: 0, line, column }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.line, self.column)
    }
}

/// An error from reading a row.
#[derive(Debug, thiserror::Error)]
pub enum EdnError {
    /// The source could not be read.
    #[error("cannot read the file: {0}")]
    Io(#[from] io::Error),
    /// The input is not EDN.
    #[error("{what}")]
    Syntax {
        /// Position of the error.
        at: Position,
        /// The expected and the actual input.
        what: String,
    },
}

fn syntax_error<T>(at: Position, what: impl Into<String>) -> Result<T, EdnError> {
    Err(EdnError::Syntax { at, what: what.into() })
}

/// Reads rows.
#[derive(Debug)]
pub struct Reader<R> {
    source: R,
    at: Position,
    /// Closing bracket of the vector or list around all rows, and the position of its opening one.
    around: Option<(u8, Position)>,
    has_begun: bool,
    is_json: bool,
    /// A `#` that was consumed and belongs to the next form.
    hash: Option<Position>,
    /// Number of log lines between the rows, and the position of the first.
    logged: Option<(usize, Position)>,
    /// The last line of the previous row.
    row_line: usize,
    /// Scratch memory for [`fast_path::parse_row`].
    stack: Vec<Edn>,
}

/// A form that is not complete yet.
enum OpenForm {
    List {
        close: u8,
        at: Position,
        items: Vec<Edn>,
    },
    Map {
        at: Position,
        items: Vec<Edn>,
    },
    /// A discarded form follows.
    Discard {
        at: Position,
    },
    /// A value with a tag follows; the tag is ignored.
    Tag {
        at: Position,
    },
}

impl<R: BufRead> Reader<R> {
    /// Creates a reader for a file.
    pub fn new(source: R) -> Self {
        Self::at(source, Position::new(1, 1))
    }

    /// Creates a reader for a JSON file: objects one after another, or one array of them.
    pub fn json(source: R) -> Self {
        Self {
            is_json: true,
            ..Self::new(source)
        }
    }

    /// Creates a reader that starts within a file, at the position `at`.
    pub fn at(source: R, at: Position) -> Self {
        Self {
            source,
            at,
            around: None,
            has_begun: false,
            is_json: false,
            hash: None,
            logged: None,
            row_line: 0,
            stack: Vec::new(),
        }
    }

    /// Returns the number of log lines between the rows, and the position of the first.
    pub fn logged(&self) -> Option<(usize, Position)> {
        self.logged
    }

    /// Returns the next row and its position; `None` at the end.
    pub(crate) fn next_row(&mut self) -> Result<Option<(Position, Edn)>, EdnError> {
        if !self.has_begun {
            self.has_begun = true;
            self.enter_row_list()?;
        }
        self.skip_non_data_lines(self.around.is_none())?;
        let at = self.hash.unwrap_or(self.at);
        if self.hash.is_none()
            && let Some((row, length)) = fast_path::parse_row(self.source.fill_buf()?, self.is_json, &mut self.stack)
        {
            self.source.consume(length);
            self.at.column = at.column + length;
            self.row_line = at.line;
            return Ok(Some((at, row)));
        }
        match (self.peek()?, self.around) {
            (None, None) => Ok(None),
            (None, Some((close, opened))) => syntax_error(
                at,
                format!(
                    "unexpected end of file: expected {:?} to close the form opened at {opened}",
                    char::from(close)
                ),
            ),
            (Some(byte), Some((close, _))) if byte == close => {
                self.next_byte()?;
                self.around = None;
                self.skip_non_data_lines(false)?;
                match self.peek()? {
                    None => Ok(None),
                    Some(_) => syntax_error(self.at, "expected the end of the file after the list of all rows"),
                }
            }
            _ => match self.read_form()? {
                Some(row) => {
                    self.row_line = self.at.line;
                    Ok(Some((at, row)))
                }
                // Only discarded forms were left before the end of the rows.
                None => self.next_row(),
            },
        }
    }

    /// Offers each next row to `read`, which gets the buffered text from its start on, and returns the row's length if
    /// it consumed it. Stops at the first row that it does not consume. Such a row must be on one line.
    pub(super) fn scan_buffered_rows(
        &mut self,
        mut read: impl FnMut(Position, &[u8], bool) -> Option<usize>,
    ) -> io::Result<()> {
        if !self.has_begun || self.hash.is_some() {
            return Ok(());
        }
        let text = self.source.fill_buf()?;
        let mut offset = 0;
        while let Some(byte) = text.get(offset) {
            let length = match byte {
                b' ' | b',' | b'\r' | b'\n' => 1,
                _ => match read(
                    self.at,
                    &text[offset..text.len().min(offset + ROW_VALUES_MAX)],
                    self.is_json,
                ) {
                    Some(length) => {
                        self.row_line = self.at.line;
                        length
                    }
                    None => break,
                },
            };
            offset += length;
            self.at.column += length;
            if *byte == b'\n' {
                self.at.line += 1;
                self.at.column = 1;
            }
        }
        self.source.consume(offset);
        Ok(())
    }

    /// Reads a form; `None` if only discarded ones are left.
    pub(crate) fn next_form(&mut self) -> Result<Option<Edn>, EdnError> {
        self.skip_whitespace()?;
        match self.peek()? {
            None => Ok(None),
            Some(_) => self.read_form(),
        }
    }

    /// Skips the next bracket and returns true, if it is this one.
    pub(super) fn take_bracket(&mut self, bracket: u8) -> Result<bool, EdnError> {
        self.skip_non_data_lines(false)?;
        let is_next = self.peek()? == Some(bracket);
        if is_next {
            self.next_byte()?;
        }
        Ok(is_next)
    }

    /// Returns the position of the next byte.
    pub(super) fn position(&self) -> Position {
        self.at
    }

    /// Enters the vector or list around all rows, if there is one. A vector that begins with a process is a row itself.
    fn enter_row_list(&mut self) -> Result<(), EdnError> {
        self.skip_non_data_lines(true)?;
        let at = self.at;
        if self.hash.is_some() || is_vector_row(self.source.fill_buf()?) {
            return Ok(());
        }
        let close = match self.peek()? {
            Some(b'[') => b']',
            Some(b'(') => b')',
            _ => return Ok(()),
        };
        self.next_byte()?;
        self.around = Some((close, at));
        Ok(())
    }

    /// Reads a form; `None` if the file, or the list of rows, ends after discarded forms.
    fn read_form(&mut self) -> Result<Option<Edn>, EdnError> {
        let mut open: Vec<OpenForm> = Vec::new();
        let mut values = 0usize;
        let begun = self.at;
        let mut discarded = false;
        loop {
            if let Some(at) = self.hash.take() {
                if let Some(value) = self.read_dispatch(at, &mut open)? {
                    return Ok(Some(value));
                }
                continue;
            }
            self.skip_whitespace()?;
            let at = self.at;
            let Some(byte) = self.peek()? else {
                return match open.last() {
                    None if discarded => Ok(None),
                    None => syntax_error(at, "expected a value, found the end of the file"),
                    Some(one) => syntax_error(
                        at,
                        format!(
                            "unexpected end of file in the form that starts at {}",
                            one.start_position()
                        ),
                    ),
                };
            };
            values += 1;
            if values > ROW_VALUES_MAX {
                return syntax_error(
                    at,
                    format!("the form that starts at {begun} has more than {ROW_VALUES_MAX} values"),
                );
            }
            if open.is_empty() && discarded && self.around.is_some_and(|(close, _)| close == byte) {
                return Ok(None);
            }
            if open.len() > DEPTH_MAX {
                return syntax_error(at, format!("nested more than {DEPTH_MAX} levels deep"));
            }
            let value = match byte {
                b'(' | b'[' => {
                    self.next_byte()?;
                    let close = if byte == b'(' { b')' } else { b']' };
                    open.push(OpenForm::List {
                        close,
                        at,
                        items: Vec::new(),
                    });
                    continue;
                }
                b'{' => {
                    self.next_byte()?;
                    open.push(OpenForm::Map { at, items: Vec::new() });
                    continue;
                }
                b'^' => {
                    self.next_byte()?;
                    open.push(OpenForm::Discard { at });
                    continue;
                }
                b'\'' => {
                    self.next_byte()?;
                    continue;
                }
                b')' | b']' | b'}' => {
                    self.next_byte()?;
                    close_form(&mut open, byte, at)?
                }
                b'"' => Edn::Text(self.read_string()?),
                b'#' => {
                    self.next_byte()?;
                    match self.read_dispatch(at, &mut open)? {
                        Some(value) => value,
                        None => continue,
                    }
                }
                b'\\' => Edn::Other(self.read_character()?),
                _ => match self.read_token()?.as_str() {
                    "null" if self.is_json => Edn::Nil,
                    token => parse_number(token).map_or_else(|| parse_atom(token, at), Ok)?,
                },
            };
            // Add the value to the innermost open form.
            loop {
                match open.last_mut() {
                    None => return Ok(Some(value)),
                    Some(OpenForm::Tag { .. }) => {
                        open.pop();
                        continue;
                    }
                    Some(OpenForm::Discard { .. }) => {
                        open.pop();
                        discarded = true;
                    }
                    Some(OpenForm::List { items, .. } | OpenForm::Map { items, .. }) => items.push(value),
                }
                break;
            }
        }
    }

    /// Reads what follows the `#` at `at`; `None` if it is not a complete value.
    fn read_dispatch(&mut self, at: Position, open: &mut Vec<OpenForm>) -> Result<Option<Edn>, EdnError> {
        match self.peek()? {
            Some(b'{') => {
                self.next_byte()?;
                open.push(OpenForm::List {
                    close: b'}',
                    at,
                    items: Vec::new(),
                });
                Ok(None)
            }
            Some(b'_') => {
                self.next_byte()?;
                open.push(OpenForm::Discard { at });
                Ok(None)
            }
            Some(b'"') => Ok(Some(Edn::Text(self.read_string()?))),
            Some(b'#') => {
                self.next_byte()?;
                Ok(Some(Edn::Other(format!("##{}", self.read_token()?))))
            }
            Some(b'\'' | b'^') => {
                if self.next_byte()? == Some(b'^') {
                    open.push(OpenForm::Discard { at });
                }
                Ok(None)
            }
            Some(byte) if byte == b':' || byte.is_ascii_alphabetic() => {
                self.read_token()?;
                open.push(OpenForm::Tag { at });
                Ok(None)
            }
            _ => syntax_error(at, "expected a tag, a set or a discarded form after #"),
        }
    }

    /// Reads a quoted string.
    fn read_string(&mut self) -> Result<String, EdnError> {
        let at = self.at;
        self.next_byte()?;
        let mut bytes = Vec::new();
        loop {
            self.take_while(&mut bytes, |byte| !matches!(byte, b'"' | b'\\' | b'\n'))?;
            if bytes.len() > TOKEN_BYTES_MAX {
                return syntax_error(at, format!("a string is longer than {TOKEN_BYTES_MAX} bytes"));
            }
            match self.next_byte()? {
                None => {
                    return syntax_error(
                        self.at,
                        format!("unexpected end of file in the string that starts at {at}"),
                    );
                }
                Some(b'"') => break,
                Some(b'\\') => {
                    let escape = self.at;
                    match self.next_byte()? {
                        Some(b'n') => bytes.push(b'\n'),
                        Some(b't') => bytes.push(b'\t'),
                        Some(b'r') => bytes.push(b'\r'),
                        Some(b'b') => bytes.push(8),
                        Some(b'f') => bytes.push(12),
                        Some(b'u') => {
                            let mut units = vec![self.read_utf16_unit(escape)?];
                            // A character may be escaped as a surrogate pair.
                            if (0xd800..0xdc00).contains(&units[0]) && self.peek()? == Some(b'\\') {
                                self.next_byte()?;
                                match self.next_byte()? {
                                    Some(b'u') => units.push(self.read_utf16_unit(escape)?),
                                    _ => return syntax_error(escape, "unpaired UTF-16 surrogate"),
                                }
                            }
                            let text = char::decode_utf16(units).collect::<Result<String, _>>();
                            let Ok(text) = text else {
                                return syntax_error(escape, "unpaired UTF-16 surrogate");
                            };
                            bytes.extend_from_slice(text.as_bytes());
                        }
                        Some(other) => bytes.push(other),
                        None => {}
                    }
                }
                Some(byte) => bytes.push(byte),
            }
        }
        decode_utf8(bytes, at)
    }

    /// Reads the four digits of an escaped UTF-16 unit; the escape began at `escape`.
    fn read_utf16_unit(&mut self, escape: Position) -> Result<u16, EdnError> {
        let mut digits = String::new();
        for _ in 0..4 {
            digits.extend(self.next_byte()?.map(char::from));
        }
        match u16::from_str_radix(&digits, 16) {
            Ok(unit) => Ok(unit),
            Err(_) => syntax_error(escape, format!("expected four hexadecimal digits, found {digits:?}")),
        }
    }

    /// Takes all bytes up to the first unwanted one. None of them may be a line feed.
    fn take_while(&mut self, bytes: &mut Vec<u8>, is_wanted: impl Fn(u8) -> bool) -> Result<(), EdnError> {
        while bytes.len() <= TOKEN_BYTES_MAX {
            let there = self.source.fill_buf()?;
            let length = there.iter().position(|byte| !is_wanted(*byte)).unwrap_or(there.len());
            bytes.extend_from_slice(&there[..length]);
            let is_end = length < there.len() || there.is_empty();
            self.source.consume(length);
            self.at.column += length;
            if is_end {
                break;
            }
        }
        Ok(())
    }

    /// Reads a character: `\a`, `\newline`, `\(`.
    fn read_character(&mut self) -> Result<String, EdnError> {
        let at = self.at;
        let mut bytes: Vec<u8> = self.next_byte()?.into_iter().collect();
        match self.next_byte()? {
            Some(byte) => bytes.push(byte),
            None => return syntax_error(at, "unexpected end of file in a character"),
        }
        while let Some(byte) = self.peek()?
            && !ends_token(byte)
            && bytes.len() < 16
        {
            bytes.push(byte);
            self.next_byte()?;
        }
        decode_utf8(bytes, at)
    }

    /// Reads up to the next space or bracket.
    fn read_token(&mut self) -> Result<String, EdnError> {
        let at = self.at;
        let mut bytes = Vec::new();
        let is_json = self.is_json;
        self.take_while(&mut bytes, |byte| !(ends_token(byte) || is_json && byte == b':'))?;
        if bytes.len() > TOKEN_BYTES_MAX {
            return syntax_error(at, format!("a name is longer than {TOKEN_BYTES_MAX} bytes"));
        }
        decode_utf8(bytes, at)
    }

    /// Skips spaces, commas and comments.
    fn skip_whitespace(&mut self) -> Result<(), EdnError> {
        loop {
            match self.peek()? {
                Some(b' ' | b'\t' | b'\n' | b'\r' | b'\x0c' | b',') => {
                    self.next_byte()?;
                }
                Some(b':') if self.is_json => {
                    self.next_byte()?;
                }
                Some(b';') => while !matches!(self.next_byte()?, None | Some(b'\n')) {},
                _ => return Ok(()),
            }
        }
    }

    /// Skips lines between two rows: comments, Markdown fences and, if rows stand alone, log lines. An object within a
    /// log line may be a row.
    fn skip_non_data_lines(&mut self, rows_stand_alone: bool) -> Result<(), EdnError> {
        loop {
            self.skip_whitespace()?;
            let at = self.at;
            match self.peek()? {
                Some(b'#') if self.hash.is_none() => {
                    self.next_byte()?;
                    if !matches!(self.peek()?, None | Some(b' ' | b'\t' | b'\r' | b'\n')) {
                        self.hash = Some(at);
                        return Ok(());
                    }
                }
                Some(b'`' | b'~' | b'/') => {}
                Some(byte) if rows_stand_alone && self.hash.is_none() && starts_prose_line(byte) => {
                    while !matches!(self.peek()?, None | Some(b'\n' | b'{' | b'}')) {
                        self.next_byte()?;
                    }
                    // Text before and after a row, on the same line, belongs to the row.
                    if matches!(self.peek()?, None | Some(b'\n')) && self.row_line != at.line {
                        self.logged.get_or_insert((0, at)).0 += 1;
                    }
                    continue;
                }
                _ => return Ok(()),
            }
            while !matches!(self.next_byte()?, None | Some(b'\n')) {}
        }
    }

    #[inline]
    fn peek(&mut self) -> Result<Option<u8>, EdnError> {
        Ok(self.source.fill_buf()?.first().copied())
    }

    #[inline]
    fn next_byte(&mut self) -> Result<Option<u8>, EdnError> {
        let byte = self.peek()?;
        if let Some(byte) = byte {
            self.source.consume(1);
            if byte == b'\n' {
                self.at.line += 1;
                self.at.column = 1;
            } else {
                self.at.column += 1;
            }
        }
        Ok(byte)
    }
}

/// Returns true if a line with this first byte is not data: a word, a date, a separator.
fn starts_prose_line(byte: u8) -> bool {
    byte >= 0x80 || byte.is_ascii_alphanumeric() || b"-=*+_<>|!$%&.?".contains(&byte)
}

/// Returns true if a vector that begins like this is one row, such as `[70 :invoke :read nil]`.
fn is_vector_row(text: &[u8]) -> bool {
    let mut words = text.get(1..).unwrap_or_default().split(u8::is_ascii_whitespace);
    let mut next = || words.find(|word| !word.is_empty()).unwrap_or_default();
    let begins = |word: &[u8]| word[0].is_ascii_digit() || word[0] == b':';
    let process = next();
    !process.is_empty() && begins(process) && next().starts_with(b":")
}

impl OpenForm {
    fn start_position(&self) -> Position {
        match self {
            Self::List { at, .. } | Self::Map { at, .. } | Self::Discard { at } | Self::Tag { at } => *at,
        }
    }
}

/// Returns the value that the bracket `byte` completes.
fn close_form(open: &mut Vec<OpenForm>, byte: u8, at: Position) -> Result<Edn, EdnError> {
    let found = char::from(byte);
    match open.pop() {
        Some(OpenForm::List { close, mut items, .. }) if close == byte => Ok(match byte {
            b'}' => {
                items.sort_unstable();
                items.dedup();
                Edn::Set(items)
            }
            _ => Edn::List(items),
        }),
        Some(OpenForm::Map { items, at: begun }) if byte == b'}' => {
            match fast_path::into_map_entries(items.into_iter()) {
                Some(pairs) => Ok(Edn::Map(pairs)),
                None => syntax_error(at, format!("the map that starts at {begun} has a key without a value")),
            }
        }
        Some(OpenForm::List { close, at: begun, .. }) => {
            let expected = char::from(close);
            syntax_error(
                at,
                format!("expected {expected:?} to close the form that starts at {begun}, found {found:?}"),
            )
        }
        Some(OpenForm::Map { at: begun, .. }) => syntax_error(
            at,
            format!("expected '}}' to close the map that starts at {begun}, found {found:?}"),
        ),
        Some(OpenForm::Discard { at: begun } | OpenForm::Tag { at: begun }) => syntax_error(
            at,
            format!("expected a form after the prefix at {begun}, found {found:?}"),
        ),
        None => syntax_error(at, format!("unmatched {found:?}")),
    }
}

/// Reads a number, with the same result for equal ones; `None` if the token is not a number.
fn parse_number(token: &str) -> Option<Edn> {
    let digits = token.strip_prefix(['+', '-']).unwrap_or(token);
    if !digits.starts_with(|first: char| first.is_ascii_digit()) {
        return None;
    }
    // An arbitrary-precision number that fits into 64 bits is the same as a plain one.
    let whole = token.trim_suffix('N');
    if let Ok(number) = whole.parse() {
        return Some(Edn::Int(number));
    }
    let sign = if token.starts_with('-') { "-" } else { "" };
    let whole = whole.trim_start_matches(['+', '-']);
    if whole.bytes().all(|byte| byte.is_ascii_digit()) {
        return Some(Edn::Other(format!("{sign}{}", whole.trim_start_matches('0'))));
    }
    if let Some(exact) = digits.strip_suffix('M') {
        let exact = match exact.contains('.') && !exact.contains(['e', 'E']) {
            true => exact.trim_end_matches('0').trim_end_matches('.'),
            false => exact,
        };
        return Some(Edn::Other(format!("{sign}{exact}M")));
    }
    let number: f64 = token.parse().ok().filter(|number: &f64| number.is_finite())?;
    // A Unix time with a fraction has more digits than a floating-point number.
    if number.abs() >= 1e9 && !digits.contains(['e', 'E']) {
        let exact = digits.trim_matches('0');
        let zero = if exact.ends_with('.') { "0" } else { "" };
        return Some(Edn::Other(format!("{sign}{exact}{zero}")));
    }
    // Adding 0.0 removes the sign of a negative zero.
    Some(Edn::Other(format!("{:?}", number + 0.0)))
}

/// Reads a keyword, a symbol, or another kind of number, such as a ratio.
fn parse_atom(token: &str, at: Position) -> Result<Edn, EdnError> {
    Ok(match token {
        "" => return syntax_error(at, "expected a value"),
        "nil" => Edn::Nil,
        "true" => Edn::Bool(true),
        "false" => Edn::Bool(false),
        _ => match token.strip_prefix(':') {
            Some("") => return syntax_error(at, "a keyword without a name"),
            Some(name) => Edn::Keyword(name.to_owned()),
            None => Edn::Other(token.to_owned()),
        },
    })
}

fn ends_token(byte: u8) -> bool {
    matches!(
        byte,
        b' ' | b'\t' | b'\n' | b'\r' | b'\x0c' | b',' | b';' | b'"' | b'(' | b')' | b'[' | b']' | b'{' | b'}'
    )
}

fn decode_utf8(bytes: Vec<u8>, at: Position) -> Result<String, EdnError> {
    match String::from_utf8(bytes) {
        Ok(text) => Ok(text),
        Err(error) => syntax_error(at, invalid_utf8_message(error.as_bytes())),
    }
}

#[cfg(test)]
mod tests;
