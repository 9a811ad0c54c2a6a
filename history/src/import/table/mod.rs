//! Tables with a header, as scripts and spreadsheets write them.
//!
//! ```text
//! client,operation,key,value,start,end,result
//! 0,write,x,3,0.10,0.25,ok
//! 1,read,x,3,0.30,0.31,ok
//! ```
//!
//! Cells are separated by commas, semicolons, tabs or bars. Text above the header, comment lines, Markdown fences and
//! empty rows are skipped; a line with one cell is a log line. Each row becomes a map of its cells by the names in the
//! header ([`super::row`]).

mod padding;
mod plain_rows;

use std::borrow::Cow;
use std::io::{self, BufRead, Read as _};

use csv::{ByteRecord, ReaderBuilder};

use self::padding::{ROW_BYTES_MAX, WithoutPadding};
use self::plain_rows::PlainRows;
use super::cell::{parse_cell, parse_padded_integer};
use super::edn::{Edn, EdnError, Position, TOKEN_BYTES_MAX};
use super::jepsen::RowsError;
use super::mapping::Mapping;
use super::reading::{RowError, Rows};
use super::row::RowParser;
use super::text::invalid_utf8_message;
use super::vocabulary::{FieldRole, meaning_of};
use super::{HEAD_BYTES, is_comment};

/// Separators of cells.
const DIVIDERS: [char; 4] = [',', ';', '\t', '|'];

/// Returns true if a line is the header of a table of operations.
pub(super) fn is_header(line: &str, mapping: &Mapping) -> bool {
    header_separator(line, mapping).is_some()
}

/// Returns the separator of a line's cells, if it is a header.
fn header_separator(line: &str, mapping: &Mapping) -> Option<u8> {
    // Rows of data have names and commas, too.
    if line.starts_with(['{', '[', '(']) {
        return None;
    }
    let has = |divider: &char| {
        let roles: Vec<FieldRole> = line
            .split(*divider)
            .filter_map(|name| column_role(column_name(name), mapping))
            .collect();
        let has_function = roles.contains(&FieldRole::Function);
        let is_timed =
            roles.contains(&FieldRole::Start) || roles.contains(&FieldRole::Type) || roles.contains(&FieldRole::End);
        has_function && roles.len() > 2 && (is_timed || roles.contains(&FieldRole::Client))
    };
    DIVIDERS
        .iter()
        .find(|divider| has(divider))
        .map(|divider| *divider as u8)
}

fn column_name(cell: &str) -> &str {
    cell.trim().trim_matches('"').trim()
}

fn column_role(name: &str, mapping: &Mapping) -> Option<FieldRole> {
    mapping.role(name).or_else(|| Some(meaning_of(name)?.role))
}

/// Returns true if the cells of a column can be any text.
fn holds_data(role: Option<FieldRole>) -> bool {
    role.is_none_or(|role| {
        matches!(
            role,
            FieldRole::Client | FieldRole::Node | FieldRole::Argument | FieldRole::Ignore
        ) || (FieldRole::Key..=FieldRole::Expected).contains(&role)
    })
}

/// Returns true for a cell such as `//keys/a`, and false for the start of a row that was commented out.
fn may_be_name(cell: &str, role: Option<FieldRole>) -> bool {
    let rest = cell.trim_start_matches(['/', ';', '#']);
    let is_client_number = role == Some(FieldRole::Client) && rest.parse::<u64>().is_ok();
    !is_client_number && !rest.starts_with(char::is_whitespace)
}

/// Appends all rows of a table to `rows`.
pub(super) fn read_into(
    mut source: impl BufRead,
    parser: &mut RowParser<'_>,
    rows: &mut Rows,
) -> Result<(), RowsError> {
    let options = parser.options;
    let Some(Header { names, divider, line }) = Header::read(&mut source, &options.mapping).map_err(EdnError::from)?
    else {
        let what = "expected a header such as client,operation,key,value,start,end".to_owned();
        return Err(RowError {
            at: Position::new(1, 1),
            what,
        }
        .into());
    };
    let mut reader = ReaderBuilder::new()
        .delimiter(divider)
        .has_headers(false)
        .flexible(true)
        .from_reader(WithoutPadding::new(source, divider));
    let roles: Vec<Option<FieldRole>> = names.iter().map(|name| column_role(name, &options.mapping)).collect();
    let mut logged: Option<(usize, Position)> = None;
    let mut plain = PlainRows::for_header(&names).filter(|_| parser.allows_plain_rows() && divider != b';');
    let mut record = ByteRecord::new();
    while reader
        .read_byte_record(&mut record)
        .map_err(|error| EdnError::from(io::Error::from(error)))?
    {
        let in_body = record.position().map_or(1, |position| position.line() as usize);
        let at = Position::new(line + in_body, 1);
        if reader.get_ref().is_cut() || record.as_slice().len() > TOKEN_BYTES_MAX {
            require_bounded_row(at, &record, reader.get_ref().is_cut())?;
        } else if let Some(plain) = &mut plain
            && plain.push(at, &record, parser, rows).is_some()
        {
            continue;
        }
        if let Some(cell) = record.iter().find(|cell| std::str::from_utf8(cell).is_err()) {
            let what = invalid_utf8_message(cell);
            return Err(RowError { at, what }.into());
        }
        let cells: Vec<Cow<'_, str>> = record.iter().map(String::from_utf8_lossy).collect();
        let is_empty = cells.iter().all(|cell| cell.is_empty());
        // Tables that were concatenated repeat their header.
        if is_empty || cells == names {
            continue;
        }
        let is_complete = cells.len() >= names.len();
        let is_remark =
            is_comment(&cells[0]) && !(is_complete && holds_data(roles[0]) && may_be_name(&cells[0], roles[0]));
        if (is_remark || cells.len() == 1) && cells.iter().any(|cell| cell.trim_end().contains('\n')) {
            let what = "a quote on this line is not closed, and hides the rows after it: close or remove it".to_owned();
            return Err(RowError { at, what }.into());
        }
        if is_remark && !is_complete {
            continue;
        }
        if is_remark || cells.len() == 1 {
            logged.get_or_insert((0, at)).0 += 1;
            continue;
        }
        if cells.len() < names.len() || cells[names.len()..].iter().any(|cell| !cell.is_empty()) {
            let what = format!(
                "expected {} cells, as in the header, found {}",
                names.len(),
                cells.len()
            );
            return Err(RowError { at, what }.into());
        }
        let columns = names
            .iter()
            .zip(&roles)
            .zip(&cells)
            .filter(|((name, _), _)| !name.is_empty());
        let row = columns.map(|((name, role), text)| (Edn::Text(name.clone()), read_cell(text, *role, divider)));
        let row = Edn::Map(row.collect());
        let parsed = parser.parse(at, row)?;
        plain
            .iter_mut()
            .for_each(|plain| plain.learn(at, &record, parser, &parsed));
        rows.extend(&parsed);
    }
    parser.record_skipped_lines(logged);
    Ok(())
}

/// Returns an error if a cell is longer than a string in any other format, or if the row was too long to be read.
fn require_bounded_row(at: Position, record: &ByteRecord, is_cut: bool) -> Result<(), RowError> {
    let remedy = "if a quote is not closed, close it; otherwise record a hash in place of long values";
    let what = match record.iter().position(|cell| cell.len() > TOKEN_BYTES_MAX) {
        Some(index) => format!("cell {} is longer than {TOKEN_BYTES_MAX} bytes: {remedy}", index + 1),
        None if is_cut => format!("the row is longer than {ROW_BYTES_MAX} bytes: {remedy}"),
        None => return Ok(()),
    };
    Err(RowError { at, what })
}

/// The header of a table.
struct Header {
    names: Vec<String>,
    divider: u8,
    /// Line number of the header.
    line: usize,
}

impl Header {
    /// Reads up to the end of the header; `None` if there is none.
    fn read(source: &mut impl BufRead, mapping: &Mapping) -> io::Result<Option<Self>> {
        let mut bytes = Vec::new();
        for line in 1.. {
            bytes.clear();
            if source.take(HEAD_BYTES as u64).read_until(b'\n', &mut bytes)? == 0 {
                break;
            }
            let text = String::from_utf8_lossy(&bytes);
            if let Some(divider) = header_separator(&text, mapping) {
                let names = text.split(char::from(divider));
                return Ok(Some(Self {
                    names: names.map(|name| column_name(name).to_owned()).collect(),
                    divider,
                    line,
                }));
            }
        }
        Ok(None)
    }
}

/// Reads a cell in the way that the role of its column requires.
fn read_cell(text: &str, role: Option<FieldRole>, divider: u8) -> Edn {
    let text = if holds_data(role) { text } else { text.trim() };
    match role {
        // As an outcome, this is Redis' response for a missing key, and not an empty cell.
        Some(FieldRole::Outcome) if text == "nil" => Edn::Text(text.to_owned()),
        // If semicolons separate cells, a comma in a time is a decimal point.
        Some(FieldRole::Time | FieldRole::Start | FieldRole::End | FieldRole::Duration) if divider == b';' => {
            parse_cell(&text.replace(',', "."))
        }
        Some(FieldRole::Key | FieldRole::Time | FieldRole::Start | FieldRole::End | FieldRole::Duration) => {
            parse_cell(text)
        }
        _ => parse_padded_integer(text).map_or_else(|| parse_cell(text), Edn::Int),
    }
}
