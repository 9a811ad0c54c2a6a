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

mod events;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, Read as _};

pub(super) use self::events::SessionEvents;
use super::edn::{Edn, EdnError, Position, Reader};
use super::jepsen::RowsError;
use super::reading::{RowError, abbreviate};
use super::{HEAD_BYTES, is_comment};

/// The notations of sessions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SessionFormat {
    /// The text of Plume, PolySI and AWDIT.
    Plume,
    /// The JSON of dbcop.
    DbcopJson,
    /// The text of dbcop.
    DbcopText,
}

impl SessionFormat {
    /// Returns the notation of a file that begins with `head`, if it is one of these.
    pub(super) fn detect(head: &str) -> Option<Self> {
        let lines = head.lines().map(str::trim).filter(|line| !is_blank_or_comment(line));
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
            let first = head.lines().find(|line| !is_blank_or_comment(line.trim()))?;
            let is_step = ["r(", "w(", "R(", "W("]
                .iter()
                .any(|begin| first.trim_start().starts_with(begin));
            is_step.then_some(Self::Plume)
        }
    }
}

fn is_blank_or_comment(line: &str) -> bool {
    line.is_empty() || is_comment(line)
}

/// All transactions of a file. Their meaning is fixed, so they need none of the rules for rows.
#[derive(Default)]
pub(super) struct Sessions {
    transactions: Vec<Transaction>,
    /// The steps, sorted by their transactions.
    steps: Vec<Step>,
    /// A number for each key that is not one itself.
    names: BTreeMap<Edn, i64>,
}

struct Transaction {
    at: Position,
    session: u32,
    is_committed: bool,
}

#[derive(Clone, Copy)]
struct Step {
    /// The index of its transaction.
    transaction: u32,
    /// The key, or its number in [`Sessions::names`].
    key: i64,
    is_named: bool,
    access: Access,
    value: i64,
}

impl Step {
    fn key_id(&self) -> (bool, i64) {
        (self.is_named, self.key)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    Write,
    Read,
    ReadInitial,
}

/// A step as it is written in a file.
struct ParsedStep {
    writes: bool,
    key: Edn,
    value: Option<i64>,
}

impl Sessions {
    /// Reads a file.
    pub(crate) fn read(notation: SessionFormat, source: impl BufRead) -> Result<Self, RowsError> {
        let mut sessions = match notation {
            SessionFormat::Plume => parse_plume(source)?,
            SessionFormat::DbcopJson => parse_dbcop_json(Reader::json(source))?,
            SessionFormat::DbcopText => parse_dbcop_text(source)?,
        };

        let writes_zero = |step: &&Step| step.access == Access::Write && step.value == 0;
        let written: BTreeSet<_> = sessions.steps.iter().filter(writes_zero).map(Step::key_id).collect();
        for step in &mut sessions.steps {
            if step.access == Access::Read && step.value == 0 && !written.contains(&step.key_id()) {
                step.access = Access::ReadInitial;
            }
        }
        Ok(sessions)
    }

    /// Appends a transaction, unless it is empty.
    fn push_transaction(&mut self, transaction: Transaction, steps: Vec<ParsedStep>) {
        if !steps.is_empty() {
            self.transactions.push(transaction);
            steps.into_iter().for_each(|step| self.push_step(step));
        }
    }

    /// Appends a step to the last transaction.
    #[inline]
    fn push_step(&mut self, ParsedStep { writes, key, value }: ParsedStep) {
        let (key, is_named) = match key {
            Edn::Int(number) => (number, false),
            name => {
                let next = self.names.len() as i64;
                (*self.names.entry(name).or_insert(next), true)
            }
        };
        let access = match value {
            _ if writes => Access::Write,
            Some(_) => Access::Read,
            None => Access::ReadInitial,
        };
        let transaction = self.transactions.len() as u32 - 1;
        self.steps.push(Step {
            transaction,
            key,
            is_named,
            access,
            value: value.unwrap_or(0),
        });
    }

    /// Joins the parts of transactions whose steps were interleaved. `parts` has the session, the id and the index of
    /// each committed part.
    fn join_interleaved_transactions(&mut self, mut parts: Vec<(u32, i64, u32)>) {
        parts.sort_unstable();
        let mut targets: Vec<u32> = (0..self.transactions.len() as u32).collect();
        let mut has_parts = false;
        for same in parts.chunk_by(|one, other| (one.0, one.1) == (other.0, other.1)) {
            for (.., index) in &same[1..] {
                targets[*index as usize] = same[0].2;
                has_parts = true;
            }
        }

        if has_parts {
            for step in &mut self.steps {
                step.transaction = targets[step.transaction as usize];
            }
            self.steps.sort_by_key(|step| step.transaction);
        }
    }

    /// Returns the transactions that have steps.
    fn transactions(&self) -> impl Iterator<Item = &Transaction> {
        let groups = self.steps.chunk_by(|one, other| one.transaction == other.transaction);
        groups.map(|steps| &self.transactions[steps[0].transaction as usize])
    }
}

/// Passes on each line that is not empty or a comment.
fn for_each_line(
    mut source: impl BufRead,
    mut each: impl FnMut(Position, &str) -> Result<(), RowError>,
) -> Result<(), RowsError> {
    const LINE_BYTES_MAX: usize = 256 * HEAD_BYTES;
    let mut bytes = Vec::new();
    let mut at = Position::new(1, 1);
    loop {
        // Lines are short, so they are decoded many at a time: a block, and the rest of its last line.
        bytes.clear();
        (&mut source)
            .take(HEAD_BYTES as u64)
            .read_to_end(&mut bytes)
            .map_err(EdnError::from)?;
        (&mut source)
            .take(LINE_BYTES_MAX as u64)
            .read_until(b'\n', &mut bytes)
            .map_err(EdnError::from)?;
        if bytes.is_empty() {
            return Ok(());
        }

        let text = str::from_utf8(&bytes).map_or_else(|_| String::from_utf8_lossy(&bytes), Cow::Borrowed);
        for line in text.split_terminator('\n') {
            if line.len() >= LINE_BYTES_MAX {
                row_error(at, format!("the line is longer than {LINE_BYTES_MAX} bytes"))?;
            }
            let is_step = matches!(line.as_bytes(), [b'r' | b'w', .., b')']);
            let line = if is_step { line } else { line.trim() };
            if is_step || !is_blank_or_comment(line) {
                each(at, line)?;
            }
            at.line += 1;
        }
    }
}

fn row_error<T>(at: Position, what: impl Into<String>) -> Result<T, RowError> {
    Err(RowError { at, what: what.into() })
}

fn unexpected_input_error<T>(at: Position, expected: &str, found: &str) -> Result<T, RowError> {
    let found = abbreviate(&Edn::Text(found.to_owned()));
    row_error(at, format!("expected {expected}, found {found}"))
}

/// Reads a line such as `w(1,2,0,7)`, and returns the step, its session and its transaction.
#[inline]
fn parse_plume_step(line: &str) -> Option<(ParsedStep, u32, i64)> {
    let [function, b'(', arguments @ ..] = line.as_bytes() else {
        return None;
    };
    let writes = match function.to_ascii_lowercase() {
        b'r' => false,
        b'w' => true,
        _ => return None,
    };
    let mut rest = arguments;
    let [key, value, session, id] = (*b",,,)").map(|end| parse_integer(&mut rest, end));
    let key = Edn::Int(key?);
    let value = Some(value?);
    (rest.is_empty()).then_some((ParsedStep { writes, key, value }, u32::try_from(session?).ok()?, id?))
}

/// Reads an integer and the byte `end` after it. A file has tens of millions, so this takes a single pass.
#[inline(always)]
fn parse_integer(text: &mut &[u8], end: u8) -> Option<i64> {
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

fn parse_plume(source: impl BufRead) -> Result<Sessions, RowsError> {
    let mut sessions = Sessions::default();
    let mut parts = Vec::new();
    // The steps of a transaction usually follow each other.
    let mut last = None;
    for_each_line(source, |at, line| {
        let Some((step, session, id)) = parse_plume_step(line) else {
            return unexpected_input_error(at, "r(key,value,session,transaction) or w(…) with four integers", line);
        };
        let is_committed = id != -1;
        if last.replace((session, id)) != Some((session, id)) || !is_committed {
            parts.extend(is_committed.then_some((session, id, sessions.transactions.len() as u32)));
            sessions.transactions.push(Transaction {
                at,
                session,
                is_committed,
            });
        }
        sessions.push_step(step);
        Ok(())
    })?;

    sessions.join_interleaved_transactions(parts);
    Ok(sessions)
}

fn parse_dbcop_text(source: impl BufRead) -> Result<Sessions, RowsError> {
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
        Some(ParsedStep {
            writes,
            key: Edn::Text(key.to_owned()),
            value,
        })
    };
    let mut sessions = Sessions::default();
    let mut session = 1;
    for_each_line(source, |at, mut line| {
        if line.bytes().all(|byte| byte == b'-') {
            session += 1;
            return Ok(());
        }
        while !is_blank_or_comment(line) {
            let parts = line.strip_prefix('[').and_then(|rest| rest.split_once(']'));
            let steps = parts.and_then(|(steps, _)| steps.split_whitespace().map(step).collect());
            let (Some(steps), Some((_, rest))) = (steps, parts) else {
                return unexpected_input_error(at, "a transaction such as [x:=1 y==2 z==?]", line);
            };
            sessions.push_transaction(
                Transaction {
                    at,
                    session,
                    is_committed: !rest.starts_with('!'),
                },
                steps,
            );
            line = rest.trim_start_matches('!').trim_start();
        }
        Ok(())
    })?;
    Ok(sessions)
}

fn parse_dbcop_json(mut reader: Reader<impl BufRead>) -> Result<Sessions, RowsError> {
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
    let mut sessions = Sessions::default();
    let mut session = 0;
    open(&mut reader, "sessions")?;
    while !reader.take_bracket(b']')? {
        open(&mut reader, "transactions")?;
        session += 1;
        while !reader.take_bracket(b']')? {
            let at = reader.position();
            let Some(form) = reader.next_form()? else {
                return Ok(row_error(at, "unexpected end of file in a session")?);
            };
            let steps = match object_field(&form, "events") {
                Some(Edn::List(events)) => events.iter().map(parse_dbcop_event).collect(),
                _ => None,
            };
            let (Some(steps), Some(&Edn::Bool(is_committed))) = (steps, object_field(&form, "committed")) else {
                let expected = r#"{"events": [{"Read": {"variable": 0, "version": 1}}], "committed": true}"#;
                return Ok(row_error(
                    at,
                    format!("expected a transaction such as {expected}, found {}", abbreviate(&form)),
                )?);
            };
            sessions.push_transaction(
                Transaction {
                    at,
                    session,
                    is_committed,
                },
                steps,
            );
        }
    }
    Ok(sessions)
}

/// Parses `{"Write": {"variable": 0, "version": 1}}`, or its short form `["w", 0, 1]`.
fn parse_dbcop_event(event: &Edn) -> Option<ParsedStep> {
    let (writes, key, version) = match event {
        Edn::List(parts) => match parts.as_slice() {
            [Edn::Text(kind), key, version] if kind == "r" || kind == "w" => (kind == "w", key, version),
            _ => return None,
        },
        _ => {
            let write = object_field(event, "Write");
            let fields = write.or_else(|| object_field(event, "Read"))?;
            (
                write.is_some(),
                object_field(fields, "variable")?,
                object_field(fields, "version")?,
            )
        }
    };
    let value = match version {
        Edn::Int(version) => Some(*version),
        Edn::Nil if !writes => None,
        _ => return None,
    };
    matches!(key, Edn::Int(_) | Edn::Text(_)).then(|| ParsedStep {
        writes,
        key: key.clone(),
        value,
    })
}

fn object_field<'a>(object: &'a Edn, name: &str) -> Option<&'a Edn> {
    let Edn::Map(pairs) = object else { return None };
    let is_named = |(key, _): &&(Edn, Edn)| matches!(key, Edn::Text(text) if text == name);
    pairs.iter().find(is_named).map(|(_, value)| value)
}
