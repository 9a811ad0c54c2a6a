//! Reads a recorder's file in Tribunal's JSON Lines as the rows of another tool.
//!
//! A recorder stores whatever its client library takes and returns. As rows, its events can have any values and names, a
//! mapping applies to them, and their results are [tried](super::ambiguity) like those in a table.

use std::collections::{BTreeMap, BTreeSet};
use std::io::BufRead;

use super::client_results::USUAL_INPUTS;
use super::edn::{Edn, Position, Reader};
use super::functions::canonical_name;
use super::jepsen::RowsError;
use super::mapping::{ReadOptions, Section};
use super::outcome::indicates_no_error;
use super::reading::{self, EventSink, ImportMetadata, RowError, Rows, abbreviate, is_write, mapping_entry_name};
use super::row::RowParser;

type Members = Vec<(Edn, Edn)>;

/// Passes on the events of a file that has only operations, after a header without settings.
pub(super) fn for_each_event(
    source: impl BufRead,
    options: &ReadOptions,
    each: &mut dyn EventSink,
) -> Result<ImportMetadata, RowsError> {
    let mut reader = Reader::json(source);
    if let Some((at, header)) = reader.next_row()?
        && !matches!(&header, Edn::Map(members) if members.len() == 2 && member(members, "format").is_some())
    {
        return Err(not_a_recording(at));
    }

    let mut converter = RowConverter::default();
    let mut parser = RowParser::new(options);
    let mut rows = Rows::default();
    while let Some((at, event)) = reader.next_row()? {
        let row = converter.convert(event, options).ok_or_else(|| not_a_recording(at))?;
        let mut parsed = parser.parse(at, Edn::Map(row))?;
        if std::mem::take(&mut converter.is_mismatch)
            && let Some((end, _)) = parsed.rows.last_mut()
        {
            end.is_mismatch = true;
        }
        rows.extend(&parsed);
    }
    // Other tools log between their rows, but here such a line is damage.
    if let Some((_, at)) = reader.logged() {
        return Err(not_a_recording(at));
    }

    let (interpretation, notes) = parser.finish()?;
    let mut metadata = ImportMetadata {
        notes,
        interpretation: Some(interpretation),
        ..ImportMetadata::default()
    };
    reading::for_each_event(rows, options, &mut metadata, each)?;
    Ok(metadata)
}

fn not_a_recording(at: Position) -> RowsError {
    let what = "its format has a fixed meaning; a mapping applies only if a recorder wrote nothing but operations";
    RowsError::Row(RowError {
        at,
        what: what.to_owned(),
    })
}

/// The state that a completion needs from earlier events.
#[derive(Default)]
struct RowConverter {
    /// By process.
    open: BTreeMap<i64, OpenCall>,
    /// The functions that have returned an acknowledgment such as `true`.
    acknowledged: BTreeSet<&'static str>,
    last_seq: Option<i64>,
    /// True if the last event is a compare-and-set that returned false. Unlike in a table, that has only one meaning.
    is_mismatch: bool,
}

struct OpenCall {
    function: Edn,
    usual: &'static str,
    /// True if the input has a member that may be a condition, such as `nx`.
    has_options: bool,
}

impl RowConverter {
    /// Returns the row for an event; `None` if it is not a well-formed part of an operation.
    fn convert(&mut self, event: Edn, options: &ReadOptions) -> Option<Members> {
        let Edn::Map(mut row) = event else { return None };
        let kind = mapping_entry_name(&take(&mut row, "type")?);
        let (Edn::Int(seq), &Edn::Int(process)) = (take(&mut row, "seq")?, member(&row, "process")?) else {
            return None;
        };
        if self.last_seq.replace(seq) >= Some(seq) {
            return None;
        }
        row.push((text("index"), Edn::Int(seq)));

        let kind = match kind.as_str() {
            "invoke" => {
                let call = convert_request(&mut row, options)?;
                self.open.insert(process, call).is_none().then_some("invoke")?
            }
            kind @ ("ok" | "fail" | "info") => {
                let call = self.open.remove(&process)?;
                if let Some(Edn::Map(mut cause)) = take(&mut row, "cause") {
                    row.extend(take(&mut cause, "text").map(|message| (text("error"), message)));
                }
                let is_settled = kind != "ok" || self.convert_result(&mut row, &call);
                row.push((text("function"), call.function));
                if is_settled { kind } else { "return" }
            }
            _ => return None,
        };
        row.push((text("type"), text(kind)));
        Some(row)
    }

    /// Returns false if the result may say that a change had no effect. It then becomes an unknown error, which the
    /// verdict names and a mapping can explain.
    fn convert_result(&mut self, row: &mut Members, call: &OpenCall) -> bool {
        let mut output = take(row, "output").unwrap_or(Edn::Nil);
        // In this field, an object is a value, whatever its members are.
        if !is_write(call.usual) {
            row.push((text("value"), output));
            return true;
        }
        if let Edn::Map(members) = &mut output
            && let Some(swapped) = take(members, "swapped")
        {
            row.append(members);
            output = swapped;
        }

        if call.usual == "cas" && matches!(output, Edn::Bool(false) | Edn::Int(0)) {
            self.is_mismatch = true;
            return true;
        }

        let is_acknowledgment = matches!(output, Edn::Bool(true) | Edn::Text(_)) && indicates_no_error(&output);
        self.acknowledged.extend(is_acknowledgment.then_some(call.usual));
        let is_clear = match (call.usual, &output) {
            ("delete", _) | ("cas", Edn::Int(1)) => true,
            ("cas", _) => is_acknowledgment,
            (_, Edn::Bool(false)) => false,
            (usual, Edn::Nil) => !(call.has_options && self.acknowledged.contains(usual)),
            _ => true,
        };
        row.push(match is_clear {
            true => (text("output"), output),
            false => (text("error"), text(&format!("returned {}", abbreviate(&output)))),
        });
        is_clear
    }
}

fn convert_request(row: &mut Members, options: &ReadOptions) -> Option<OpenCall> {
    let function = member(row, "function")?.clone();
    let recorded = mapping_entry_name(&function);
    let name = options.mapping.get(Section::Functions, &recorded).unwrap_or(&recorded);
    let mut call = OpenCall {
        usual: canonical_name(name).unwrap_or_default(),
        function,
        has_options: false,
    };

    let mut input = take(row, "input")?;
    if let Edn::Map(members) = &mut input {
        let is_usual = |name: &Edn| matches!(name, Edn::Text(name) if USUAL_INPUTS.contains(&name.as_str()));
        call.has_options = members.iter().any(|(name, _)| !is_usual(name));
        // An input with neither a key nor a function would be taken for one value.
        if member(members, "key").is_none() && member(members, "value").is_some() {
            members.push((text("function"), take(row, "function")?));
        }
    }
    row.push((text("input"), input));
    Some(call)
}

fn text(text: &str) -> Edn {
    Edn::Text(text.to_owned())
}

fn position(members: &[(Edn, Edn)], wanted: &str) -> Option<usize> {
    members
        .iter()
        .position(|(name, _)| matches!(name, Edn::Text(name) if name == wanted))
}

fn member<'a>(members: &'a [(Edn, Edn)], name: &str) -> Option<&'a Edn> {
    Some(&members[position(members, name)?].1)
}

fn take(members: &mut Members, name: &str) -> Option<Edn> {
    Some(members.remove(position(members, name)?).1)
}
