//! Reads the usual rows of a table without the general parser, which takes most of the time of a check.
//!
//! Rows that differ only in their client, their times and the content of their key and values have the same *shape*. The
//! general parser reads the first row of each shape. If its result is what this module would have made of the cells,
//! it becomes the template for the other rows. Anything unusual, including every error, is left to the general parser.

use crate::import::edn::Position;
use csv::ByteRecord;

use crate::import::cell::{parse_cell, parse_padded_integer};
use crate::import::clock::RecordedTime;
use crate::import::edn::Edn;
use crate::import::fields::is_go_zero_value;
use crate::import::outcome::{may_be_not_found_phrase, may_mean_missing};
use crate::import::reading::{Row, Rows, Who};
use crate::import::row::{ParsedRow, RowParser};
use crate::import::vocabulary::{FieldRole, meaning_of};

/// Most shapes that have a template.
const TEMPLATES_MAX: usize = 32;

/// The columns of a table that has only usual ones, and the templates of its rows.
pub(super) struct PlainRows {
    columns: usize,
    client: usize,
    function: usize,
    outcome: Option<usize>,
    /// The key, the value and the expected value.
    data: [Option<usize>; 3],
    /// The start and the end, each with the unit in its name.
    times: [(usize, Option<i64>); 2],
    templates: Vec<Template>,
}

struct Template {
    function: Vec<u8>,
    outcome: Vec<u8>,
    kinds: [CellKind; 3],
    /// See [`RowParser::repeatable_case`].
    case: usize,
    parsed: ParsedRow,
}

/// The distinctions that the general parser makes between simple values.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CellKind {
    Empty,
    Zero,
    Other,
}

/// The cells in which the rows of one shape differ.
struct Content {
    client: u32,
    data: [Edn; 3],
    times: [RecordedTime; 2],
}

impl PlainRows {
    /// Returns `None` if a column is unusual, or if two have the same role.
    pub(crate) fn for_header(names: &[String]) -> Option<Self> {
        let meanings = names.iter().map(|name| meaning_of(name)).collect::<Option<Vec<_>>>()?;
        let column = |role| meanings.iter().position(|meaning| meaning.role == role);
        let time = |role| column(role).map(|index| (index, meanings[index].unit_ns));
        let rows = Self {
            columns: names.len(),
            client: column(FieldRole::Client)?,
            function: column(FieldRole::Function)?,
            outcome: column(FieldRole::Outcome),
            data: [FieldRole::Key, FieldRole::Value, FieldRole::Expected].map(column),
            times: [time(FieldRole::Start)?, time(FieldRole::End)?],
            templates: Vec::new(),
        };
        let optional = rows.data.iter().chain([&rows.outcome]).flatten().count();
        (4 + optional == names.len()).then_some(rows)
    }

    /// Appends a row if its shape has a template; returns `None` otherwise.
    pub(crate) fn push(
        &mut self,
        at: Position,
        record: &ByteRecord,
        parser: &mut RowParser<'_>,
        rows: &mut Rows,
    ) -> Option<()> {
        let content = self.content(record)?;
        let (function, outcome) = self.words(record);
        let kinds = content.kinds();
        let is_it = |one: &&mut Template| one.kinds == kinds && one.function == function && one.outcome == outcome;
        let template = self.templates.iter_mut().find(is_it)?;
        parser.repeat_case(template.case, content.client)?;
        content.fill(at, &mut template.parsed);
        rows.extend_plain(&template.parsed);
        Some(())
    }

    /// Keeps the result of the general parser as a template, if filling in the same cells leaves it unchanged.
    pub(crate) fn learn(&mut self, at: Position, record: &ByteRecord, parser: &RowParser<'_>, parsed: &ParsedRow) {
        let (Some(case), Some(content), [(begin, _), _]) =
            (parser.repeatable_case(), self.content(record), &parsed.rows[..])
        else {
            return;
        };
        let is_usual = matches!(
            begin.function.as_str(),
            "read" | "get" | "write" | "put" | "delete" | "cas"
        );
        let uses_expected = begin.function == "cas" || content.data[2] == Edn::Nil;
        // The value of a delete may be its result, so the parser has to see each one.
        let uses_value = begin.function != "delete" || content.data[1] == Edn::Nil;
        if !is_usual || !uses_expected || !uses_value || !parsed.is_whole || self.templates.len() == TEMPLATES_MAX {
            return;
        }

        let (function, outcome) = self.words(record);
        let mut template = Template {
            function: function.to_vec(),
            outcome: outcome.to_vec(),
            kinds: content.kinds(),
            case,
            parsed: parsed.clone(),
        };
        content.fill(at, &mut template.parsed);
        let content =
            |(row, clock): &(Row, _)| (row.who.clone(), row.key.clone(), row.value.clone(), row.time_ns, *clock);
        if template
            .parsed
            .rows
            .iter()
            .map(content)
            .eq(parsed.rows.iter().map(content))
        {
            self.templates.push(template);
        }
    }

    /// Returns the function and the outcome of a row.
    fn words<'a>(&self, record: &'a ByteRecord) -> (&'a [u8], &'a [u8]) {
        (
            &record[self.function],
            self.outcome.map_or(&[], |column| &record[column]),
        )
    }

    /// Returns `None` unless all cells are simple, and the operation has ended.
    fn content(&self, record: &ByteRecord) -> Option<Content> {
        // A comment may look like a row.
        if record.len() != self.columns || !record[0].first().is_none_or(u8::is_ascii_alphanumeric) {
            return None;
        }
        let cell = |column: usize| match parse_digits(&record[column]) {
            Some(number) => Some(Edn::Int(number)),
            None => Some(parse_cell(str::from_utf8(&record[column]).ok()?)),
        };
        let data = |index: usize| {
            self.data[index]
                .map_or(Some(Edn::Nil), cell)
                .filter(|value| match value {
                    Edn::Nil | Edn::Int(0) => true,
                    value if index == 1 && may_mean_missing(value) => false,
                    Edn::Text(text) => {
                        index == 0 || !may_be_not_found_phrase(text) && parse_padded_integer(text).is_none()
                    }
                    value => matches!(value, Edn::Int(_)),
                })
        };
        let time = |(column, unit_ns)| RecordedTime::parse(&cell(column)?, unit_ns);
        let [start, end] = [time(self.times[0])?, time(self.times[1])?];
        (!end.is_unset_end(start) && end.ns > 0).then_some(Content {
            client: parse_digits(&record[self.client])?.try_into().ok()?,
            data: [data(0)?, data(1)?, data(2)?],
            times: [start, end],
        })
    }
}

impl Content {
    fn kinds(&self) -> [CellKind; 3] {
        self.data.each_ref().map(|value| match value {
            Edn::Nil => CellKind::Empty,
            value if is_go_zero_value(value) => CellKind::Zero,
            _ => CellKind::Other,
        })
    }

    /// Replaces the content of a template. A value that the template does not have stays out.
    fn fill(self, at: Position, parsed: &mut ParsedRow) {
        let [key, value, expected] = self.data;
        for ((row, clock), time) in parsed.rows.iter_mut().zip(self.times) {
            row.at = at;
            row.who = Who::Number(self.client);
            row.time_ns = Some(time.ns);
            *clock = time.clock;
            row.key.iter_mut().for_each(|old| assign(old, &key));
            match &mut row.value {
                Edn::Nil => {}
                Edn::List(pair) => pair
                    .iter_mut()
                    .zip([&expected, &value])
                    .for_each(|(old, new)| assign(old, new)),
                old => assign(old, &value),
            }
        }
    }
}

/// Copies a value, and reuses the memory of a string.
fn assign(old: &mut Edn, new: &Edn) {
    match (old, new) {
        (Edn::Text(old), Edn::Text(new)) => old.clone_from(new),
        (old, new) => *old = new.clone(),
    }
}

/// Reads a number without a sign or leading zeros.
fn parse_digits(cell: &[u8]) -> Option<i64> {
    if matches!(cell, [] | [b'0', _, ..]) {
        return None;
    }
    cell.iter().try_fold(0_i64, |number, byte| {
        number
            .checked_mul(10)?
            .checked_add(byte.is_ascii_digit().then(|| i64::from(byte - b'0'))?)
    })
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;
    use std::path::Path;

    use proptest::prelude::*;
    use proptest::sample::select;

    use crate::import::{ReadOptions, Stream};

    /// Returns all that an import produces. Any mapping turns the templates off.
    fn import(text: &str, uses_templates: bool) -> Result<impl PartialEq + std::fmt::Debug + use<>, String> {
        let mut options = ReadOptions::default();
        if !uses_templates {
            options.mapping.set("fields", "client", "client").expect("a role");
        }
        let source = Cursor::new(text.to_owned());
        let stream = Stream::with_options(Path::new("x"), source, &options);
        let mut stream = stream.map_err(|error| error.to_string().lines().take(1).collect::<String>())?;
        let positions: Vec<_> = stream.positions().iter().collect();
        let events = stream.read_all().map_err(|error| error.to_string())?;
        Ok((
            events,
            positions,
            stream.summary(),
            stream.guess().clone(),
            stream.notes().to_vec(),
        ))
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn templates_give_the_result_of_the_general_parser(rows in prop::collection::vec(
            (
                select(&["read", "GET", "put", "write", "cas", "delete"][..]),
                select(&["x", "x", "x", "7", "1.5", "true"][..]),
                select(&["1", "2", "2", "0", "", "-3", "a", "007", "NotFound"][..]),
                select(&["1", "a", ""][..]),
                select(&["ok", "ok", "ok", "ok", "fail", "timeout", "404", "412"][..]),
                (0..3, 0..4_usize),
            ),
            1..60,
        )) {
            let mut text = "client,op,key,value,expected,start,end,status\n".to_owned();
            for (index, (function, key, value, expected, status, (client, length))) in rows.into_iter().enumerate() {
                let expected = if function == "cas" { expected } else { "" };
                let end = index + length;
                text += &format!("{client},{function},{key},{value},{expected},{index},{end},{status}\n");
            }
            prop_assert_eq!(import(&text, true), import(&text, false), "{}", text);
        }
    }
}
