//! Sessions of transactions over registers, without times: the formats of Plume and dbcop.
//!
//! | tool | form |
//! |---|---|
//! | Plume, PolySI, AWDIT | one step per line: `w(key,value,session,transaction)`; transaction -1 has aborted writes |
//! | dbcop, JSON | `[[{"events": [{"Write": {"variable": 0, "version": 1}}], "committed": true}]]`, alone or as `"data"` |
//! | dbcop, text | `[x:=1 y==2] [x==?]!`, with a line of dashes between sessions |
//!
//! A read of 0 is a read of the initial value, unless a transaction writes 0 to that key. The order of the rows says
//! nothing about real time.
//!
//! Sources: `docs/history-format.md` of <https://github.com/rnbguy/dbcop>, and <https://github.com/lassemoldrup/AWDIT>.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, Read as _};

use super::direct::DirectRow;
use super::edn::{Edn, EdnError, Position, Reader};
use super::jepsen::RowsError;
use super::reading::packed::{self, StepNames};
use super::reading::{Row, RowError, Rows, Who, row_error, shortened};
use super::{HEAD_BYTES, is_comment};
use crate::binary::bytes::Cursor;
use crate::event::Ending;

/// The notations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Notation {
    Plume,
    DbcopJson,
    DbcopText,
}

impl Notation {
    /// Returns the notation of a file that begins with `head`, if it is one of these.
    pub fn of(head: &str) -> Option<Self> {
        let lines = head.lines().map(str::trim).filter(|line| !is_skipped(line));
        let dense: String = lines
            .flat_map(str::chars)
            .filter(|char| !char.is_whitespace())
            .take(4096)
            .collect();
        let inner = dense.trim_start_matches(['[', ']', ',']);
        let has_sessions = |text: &str| {
            let first = text.trim_start_matches(['[', ']', ',']);
            text.starts_with("[[") && (first.starts_with("{\"events\"") || first.starts_with("{\"committed\""))
        };
        let is_wrapped = dense.starts_with('{')
            && dense
                .split_once("\"data\":")
                .is_some_and(|(_, data)| has_sessions(data));
        let after_name = inner.trim_start_matches(|char: char| char.is_alphanumeric() || char == '_');
        let has_step = after_name.len() < inner.len() && (after_name.starts_with(":=") || after_name.starts_with("=="));
        if has_sessions(&dense) || is_wrapped || dense.starts_with("{\"params\":{") && dense.contains("\"n_node\"") {
            Some(Self::DbcopJson)
        } else if dense.starts_with('[') && has_step {
            Some(Self::DbcopText)
        } else {
            let first = head.lines().find(|line| !is_skipped(line.trim()))?;
            let is_step = ["r(", "w(", "R(", "W("]
                .iter()
                .any(|begin| first.trim_start().starts_with(begin));
            is_step.then_some(Self::Plume)
        }
    }
}

fn is_skipped(line: &str) -> bool {
    line.is_empty() || is_comment(line)
}

struct Transaction {
    at: Position,
    session: u32,
    is_committed: bool,
    steps: Vec<Step>,
}

struct Step {
    writes: bool,
    key: Edn,
    value: Option<i64>,
}

/// Appends the invocation and the completion of each transaction to `rows`.
pub(super) fn read_into(rows: &mut Rows, notation: Notation, source: impl BufRead) -> Result<(), RowsError> {
    let transactions = match notation {
        Notation::Plume => plume(source)?,
        Notation::DbcopJson => dbcop_json(Reader::json(source))?,
        Notation::DbcopText => dbcop_text(source)?,
    };
    let steps = transactions.iter().flat_map(|transaction| &transaction.steps);
    let zeros = steps.filter(|step| step.writes && step.value == Some(0));
    let zeros: BTreeSet<&Edn> = zeros.map(|step| &step.key).collect();
    let mut value = Vec::new();
    for transaction in transactions.iter().filter(|transaction| !transaction.steps.is_empty()) {
        let ending = if transaction.is_committed {
            Ending::Ok
        } else {
            Ending::Fail
        };
        for ending in [None, Some(ending)] {
            let value_of = |step: &Step| {
                let value = step.value.filter(|_| step.writes || ending.is_some());
                value.filter(|value| *value != 0 || zeros.contains(&step.key))
            };
            let row = DirectRow {
                client: transaction.session,
                ending,
                function: b"txn",
                index: None,
                time: None,
                steps: pack(&transaction.steps, value_of, &mut value),
            };
            match ending {
                Some(Ending::Fail) => rows.push(&aborted(transaction, &value)),
                _ => drop(rows.push_direct(transaction.at, "txn", &row, &value)),
            }
        }
    }
    Ok(())
}

/// Replaces `out` with the packed steps, and returns their names.
fn pack(steps: &[Step], value_of: impl Fn(&Step) -> Option<i64>, out: &mut Vec<u8>) -> StepNames {
    let mut names = StepNames::default();
    out.clear();
    packed::put_list(out, steps.len());
    for step in steps {
        packed::put_list(out, 3);
        let name = packed::put_name(out, if step.writes { b"w" } else { b"r" }, true);
        names = names.with(name.flatten().unwrap_or_default());
        packed::put(out, &step.key);
        match value_of(step) {
            Some(value) => packed::put_int(out, value),
            None => packed::put_nil(out),
        }
    }
    names
}

/// Returns the completion of an aborted transaction, given its packed steps.
fn aborted(transaction: &Transaction, value: &[u8]) -> Row {
    Row {
        at: transaction.at,
        who: Who::Number(transaction.session),
        ending: Some(Ending::Fail),
        function: "txn".to_owned(),
        value: packed::take(&mut Cursor::new(value)),
        key: None,
        index: None,
        time_ns: None,
        node: None,
        error: Some("aborted".to_owned()),
    }
}

/// Passes on each line that is not empty or a comment.
fn each_line(
    mut source: impl BufRead,
    mut each: impl FnMut(Position, &str) -> Result<(), RowError>,
) -> Result<(), RowsError> {
    const LINE_BYTES_MAX: usize = 256 * HEAD_BYTES;
    let mut bytes = Vec::new();
    for line in 1.. {
        let at = Position { line, column: 1 };
        bytes.clear();
        let read = (&mut source).take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut bytes);
        match read.map_err(EdnError::from)? {
            0 => break,
            LINE_BYTES_MAX => row_error(at, format!("the line is longer than {LINE_BYTES_MAX} bytes"))?,
            _ => {}
        }
        let text = str::from_utf8(&bytes).map_or_else(|_| String::from_utf8_lossy(&bytes), Cow::Borrowed);
        let text = text.trim();
        if text.starts_with(['r', 'w']) || !is_skipped(text) {
            each(at, text)?;
        }
    }
    Ok(())
}

fn unexpected<T>(at: Position, expected: &str, found: &str) -> Result<T, RowError> {
    let found = shortened(&Edn::Text(found.to_owned()));
    row_error(at, format!("expected {expected}, found {found}"))
}

/// Reads a line such as `w(1,2,0,7)`, and returns the step, its session and its transaction.
fn plume_step(line: &str) -> Option<(Step, u32, i64)> {
    let [function, b'(', arguments @ ..] = line.as_bytes() else {
        return None;
    };
    let writes = match function.to_ascii_lowercase() {
        b'r' => false,
        b'w' => true,
        _ => return None,
    };
    let mut rest = arguments;
    let [key, value, session, id] = [b',', b',', b',', b')'].map(|end| integer(&mut rest, end));
    let (key, value) = (Edn::Int(key?), Some(value?));
    (rest.is_empty()).then_some((Step { writes, key, value }, u32::try_from(session?).ok()?, id?))
}

/// Reads an integer and the byte `end` after it. A file has tens of millions, so this takes a single pass.
fn integer(text: &mut &[u8], end: u8) -> Option<i64> {
    let (sign, mut rest) = match text.trim_ascii_start() {
        [b'-', rest @ ..] => (-1, rest),
        [b'+', rest @ ..] | rest => (1, rest),
    };
    rest.first().filter(|first| first.is_ascii_digit())?;
    let mut number = 0_i64;
    while let [digit @ b'0'..=b'9', after @ ..] = rest {
        number = number.checked_mul(10)?.checked_add(sign * i64::from(digit - b'0'))?;
        rest = after;
    }
    *text = rest.trim_ascii_start().strip_prefix(&[end])?;
    Some(number)
}

fn plume(source: impl BufRead) -> Result<Vec<Transaction>, RowsError> {
    let mut transactions: Vec<Transaction> = Vec::new();
    let mut indexes: BTreeMap<(u32, i64), usize> = BTreeMap::new();
    // The steps of a transaction usually follow each other.
    let mut last = None;
    each_line(source, |at, line| {
        let Some((step, session, id)) = plume_step(line) else {
            return unexpected(at, "r(key,value,session,transaction) or w(…) with four integers", line);
        };
        let is_committed = id != -1;
        let index = match last {
            _ if !is_committed => transactions.len(),
            Some((same, index)) if same == (session, id) => index,
            _ => *indexes.entry((session, id)).or_insert(transactions.len()),
        };
        last = Some(((session, id), index));
        if index == transactions.len() {
            transactions.push(Transaction {
                at,
                session,
                is_committed,
                steps: Vec::new(),
            });
        }
        transactions[index].steps.push(step);
        Ok(())
    })?;
    Ok(transactions)
}

fn dbcop_text(source: impl BufRead) -> Result<Vec<Transaction>, RowsError> {
    let step = |text: &str| {
        let (writes, (key, value)) = match text.split_once(":=") {
            Some(parts) => (true, parts),
            None => (false, text.split_once("==")?),
        };
        let value = if value == "?" && !writes {
            None
        } else {
            Some(value.parse().ok()?)
        };
        Some(Step {
            writes,
            key: Edn::Text(key.to_owned()),
            value,
        })
    };
    let (mut transactions, mut session) = (Vec::new(), 1);
    each_line(source, |at, mut line| {
        if line.bytes().all(|byte| byte == b'-') {
            session += 1;
            return Ok(());
        }
        while !is_skipped(line) {
            let parts = line.strip_prefix('[').and_then(|rest| rest.split_once(']'));
            let steps = parts.and_then(|(steps, _)| steps.split_whitespace().map(step).collect());
            let (Some(steps), Some((_, rest))) = (steps, parts) else {
                return unexpected(at, "a transaction such as [x:=1 y==2 z==?]", line);
            };
            transactions.push(Transaction {
                at,
                session,
                is_committed: !rest.starts_with('!'),
                steps,
            });
            line = rest.trim_start_matches('!').trim_start();
        }
        Ok(())
    })?;
    Ok(transactions)
}

fn dbcop_json(mut reader: Reader<impl BufRead>) -> Result<Vec<Transaction>, RowsError> {
    if reader.take_bracket(b'{')? {
        while reader
            .next_form()?
            .is_some_and(|name| name != Edn::Text("data".to_owned()))
        {
            reader.next_form()?;
        }
    }
    let open = |reader: &mut Reader<_>, what: &str| -> Result<(), RowsError> {
        match reader.take_bracket(b'[')? {
            true => Ok(()),
            false => Ok(row_error(reader.position(), format!("expected an array of {what}"))?),
        }
    };
    let (mut transactions, mut session) = (Vec::new(), 0);
    open(&mut reader, "sessions")?;
    while !reader.take_bracket(b']')? {
        open(&mut reader, "transactions")?;
        session += 1;
        while !reader.take_bracket(b']')? {
            let at = reader.position();
            let Some(form) = reader.next_form()? else {
                return Ok(row_error(at, "unexpected end of file in a session")?);
            };
            let steps = match member(&form, "events") {
                Some(Edn::List(events)) => events.iter().map(event).collect(),
                _ => None,
            };
            let (Some(steps), Some(&Edn::Bool(is_committed))) = (steps, member(&form, "committed")) else {
                let expected = r#"{"events": [{"Read": {"variable": 0, "version": 1}}], "committed": true}"#;
                return Ok(row_error(
                    at,
                    format!("expected a transaction such as {expected}, found {}", shortened(&form)),
                )?);
            };
            transactions.push(Transaction {
                at,
                session,
                is_committed,
                steps,
            });
        }
    }
    Ok(transactions)
}

fn event(event: &Edn) -> Option<Step> {
    let write = member(event, "Write");
    let fields = write.or_else(|| member(event, "Read"))?;
    let value = match member(fields, "version")? {
        Edn::Int(version) => Some(*version),
        Edn::Nil if write.is_none() => None,
        _ => return None,
    };
    let key = member(fields, "variable")
        .filter(|key| matches!(key, Edn::Int(_) | Edn::Text(_)))?
        .clone();
    Some(Step {
        writes: write.is_some(),
        key,
        value,
    })
}

fn member<'a>(object: &'a Edn, name: &str) -> Option<&'a Edn> {
    let Edn::Map(pairs) = object else { return None };
    let is_named = |(key, _): &&(Edn, Edn)| matches!(key, Edn::Text(text) if text == name);
    pairs.iter().find(is_named).map(|(_, value)| value)
}
