//! Jepsen's log lines and its `history.txt`: process, type, function and value, after any prefix of the logger.
//!
//! ```text
//! INFO  jepsen.util - 2   :invoke :cas    [3 0]
//! INFO  jepsen.util - 2   :fail   :cas    [3 0]
//! INFO  jepsen.util - 0   :info   :write  :timed-out
//! ```
//!
//! Text after the value is the reason why an operation did not succeed. Other lines are skipped. The meaning of the rows
//! is defined in [`super::reading`].

use std::io::{BufRead, Read as _};

use super::edn::{Edn, EdnError, Position, Reader};
use super::jepsen::{RowsError, ending_of};
use super::reading::{Row, RowError, Who, pad_read_steps};
use super::text::invalid_utf8_message;
use crate::event::Ending;

/// Longest line accepted, in bytes.
const LINE_BYTES_MAX: u64 = 16 << 20;

/// Parts of the lines with which Jepsen begins to report on a history.
const ANALYSIS_HEADINGS: [&str; 3] = ["Analyzing", "Analysis invalid", "prefix was"];

/// Most characters kept of a reason.
const ERROR_CHARS_MAX: usize = 200;

/// Returns true if a line is an operation of a client or the nemesis.
pub fn is_operation(line: &str) -> bool {
    LogLineParts::parse(line).is_some()
}

/// The parts of an operation in a line.
struct LogLineParts<'a> {
    process: &'a str,
    ending: Option<Ending>,
    function: &'a str,
    /// Byte offset of what follows the function.
    rest: usize,
}

impl<'a> LogLineParts<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let mut words = words_with_offsets(line);
        let mut process = words.next()?.1;
        let mut kind = words.next()?.1;
        for (at, function) in words {
            let three = (std::mem::replace(&mut process, kind), kind);
            kind = function;
            let Some(ending) = three.1.strip_prefix(':').and_then(ending_of) else {
                continue;
            };
            let Some(name) = function.strip_prefix(':').filter(|name| !name.is_empty()) else {
                continue;
            };
            // In EDN, a type may also stand between two keywords.
            let is_name = three.0.len() > 1 && three.0.starts_with(':') && three.0 != ":type";
            // If a tab separates them, a client may have any name.
            let is_word = three
                .0
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
            let has_tab = || line.contains(&format!("{}\t{}", three.0, three.1));
            if is_name || three.0.bytes().all(|byte| byte.is_ascii_digit()) || is_word && has_tab() {
                return Some(Self {
                    process: three.0,
                    ending,
                    function: name,
                    rest: at + function.len(),
                });
            }
        }
        None
    }
}

/// Returns the words of a line with their byte offsets.
fn words_with_offsets(line: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut at = 0;
    line.split(|char: char| char.is_ascii_whitespace())
        .filter_map(move |word| {
            let begin = at;
            at += word.len() + 1;
            (!word.is_empty()).then_some((begin, word))
        })
}

/// Passes on each row.
pub(super) fn for_each_row(mut source: impl BufRead, mut each: impl FnMut(Row)) -> Result<(), RowsError> {
    let mut bytes = Vec::new();
    let mut is_in_analysis = false;
    for line in 1.. {
        let at = Position::new(line, 1);
        bytes.clear();
        let read = (&mut source).take(LINE_BYTES_MAX).read_until(b'\n', &mut bytes);
        if read.map_err(EdnError::from)? == 0 {
            break;
        }
        if bytes.len() as u64 == LINE_BYTES_MAX {
            let what = format!("the line is longer than {LINE_BYTES_MAX} bytes");
            return Err(RowError { at, what }.into());
        }
        let text = String::from_utf8_lossy(&bytes);
        let Some(fields) = LogLineParts::parse(&text) else {
            is_in_analysis |= ANALYSIS_HEADINGS.iter().any(|heading| text.contains(heading));
            continue;
        };
        // The analysis repeats operations, without the logger's prefix.
        if is_in_analysis && text.trim_start().starts_with(fields.process) && !text.contains(" - ") {
            continue;
        }
        if std::str::from_utf8(&bytes).is_err() {
            let what = invalid_utf8_message(&bytes);
            return Err(RowError { at, what }.into());
        }
        each(parse_row(at, &text, &fields)?);
    }
    Ok(())
}

fn parse_row(at: Position, text: &str, fields: &LogLineParts<'_>) -> Result<Row, RowsError> {
    let behind = text[fields.rest..].trim_end();
    let rest = behind.trim_start();
    let column = fields.rest + behind.len() - rest.len() + 1;
    let begins = Position::new(at.line, column);
    let mut bytes = rest.as_bytes();
    let value = Reader::at(&mut bytes, begins).next_form();
    let error = match bytes.trim_ascii() {
        [] => None,
        text => Some(String::from_utf8_lossy(text).chars().take(ERROR_CHARS_MAX).collect()),
    };
    // Only invocations and operations that succeeded need a value; others may have a reason in its place.
    let has_value = matches!(fields.ending, None | Some(Ending::Ok));
    let (value, error) = match value {
        _ if fields.process == ":nemesis" => parse_nemesis_action(rest),
        Ok(Some(value)) => {
            let reason = (fields.ending == Some(Ending::Info)).then(|| value.to_string());
            (value, error.or(reason))
        }
        Ok(None) if has_value => {
            let what = format!("expected a value after :{}", fields.function);
            return Err(RowError { at: begins, what }.into());
        }
        Err(error) if has_value => return Err(error.into()),
        _ => (
            Edn::Nil,
            Some(rest.chars().take(ERROR_CHARS_MAX).collect()).filter(|text: &String| !text.is_empty()),
        ),
    };
    let process = match fields.process.strip_prefix(':') {
        Some(name) => Edn::Keyword(name.to_owned()),
        None => fields
            .process
            .parse()
            .map_or_else(|_| Edn::Text(fields.process.to_owned()), Edn::Int),
    };
    Ok(Row {
        at,
        who: Who::of(&process).unwrap_or(Who::Nobody),
        ending: fields.ending,
        function: fields.function.to_owned(),
        value: pad_read_steps(value),
        key: None,
        index: None,
        time_ns: None,
        node: None,
        error,
        is_mismatch: false,
    })
}

/// Reads the action of the nemesis, as data or as text, and the error after a tab.
fn parse_nemesis_action(rest: &str) -> (Edn, Option<String>) {
    let (said, error) = match rest.split_once('\t') {
        Some((said, error)) => (said, Some(error.chars().take(ERROR_CHARS_MAX).collect())),
        None => (rest, None),
    };
    let mut bytes = said.as_bytes();
    match (Reader::new(&mut bytes).next_form(), bytes) {
        (Ok(Some(value)), []) => (value, error),
        (_, _) => (Edn::Text(said.to_owned()), error),
    }
}
