//! Interprets a row of any tool as an operation.
//!
//! A row is the invocation or the completion of an operation, as in Jepsen's files, or a whole operation with both
//! times, or no operation at all: a phase, a marker, a log line. Three tables give it meaning, each from the user's
//! mapping first and from the usual words second: [`super::fields`], [`super::functions`] and [`super::outcome`].

mod details;
mod durations;
mod fast_path;
mod outcome_fields;
mod requests;
mod summary;
mod value_meanings;
mod values;

use self::durations::Durations;
use self::requests::{OpenRequest, OpenRequests, rename_porcupine_event};
use self::value_meanings::ValueMeanings;
use super::ambiguity::Ambiguity;
use super::clock::{RecordedTime, TimeNotation};
use super::edn::{Edn, Position};
use super::fields::{FieldId, FieldScope, FieldTable, RowCells};
use super::functions::{Function, FunctionTable, is_builtin_function};
use super::mapping::{Omitted, ReadOptions, Section};
use super::outcome::{OutcomeMeaning, OutcomeSignal, OutcomeTable, SignalSource, known_word_meaning};
use super::reading::{
    Row, RowError, Who, abbreviate, has_key, is_transaction, is_write, mapping_entry_name, needs_input, pad_read_steps,
    row_error,
};
use super::unused::{UnusedData, hash_of};
use super::vocabulary::{FieldRole, normalize_name};
use crate::event::Ending;
use crate::operation::SESSION_FIELD;

/// Number of facts that the row of an operation has at least, among the function, the client, a start or an end, and the key.
const FACTS_MIN: usize = 2;

/// The words with which a spreadsheet's summary row begins.
const SUMMARIES: [&str; 7] = ["total", "subtotal", "grandtotal", "sum", "average", "mean", "count"];

/// The content of a file's row.
#[derive(Clone, Debug, Default)]
pub(super) struct ParsedRow {
    /// The invocation or the completion of an operation, or both, or an action of the nemesis; empty if it is no
    /// operation.
    pub rows: Vec<(Row, TimeNotation)>,
    /// True if it is a whole operation of a client, with its completion if there is one.
    pub is_whole: bool,
    /// True if it is marked as a final read.
    pub is_final: bool,
    /// True if it is a whole operation with one value, which may be its input or its output.
    pub has_one_value: bool,
    /// The process whose session the row continues, in a file that Tribunal exported.
    pub session: Option<u32>,
    /// See [`RowCells::request_id`].
    pub request_id: Option<u64>,
    /// A hash of the ID of the transaction that it is a step of.
    pub transaction_id: Option<u64>,
    /// For each of the first two rows, further fields of its input or its output.
    pub details: [Vec<(&'static str, Edn)>; 2],
}

/// Reads the rows of one file, and records how it read them.
#[derive(Debug)]
pub(super) struct RowParser<'a> {
    pub options: &'a ReadOptions,
    /// The index of the current file, if several are merged.
    file: usize,
    fields: FieldTable,
    functions: FunctionTable,
    outcomes: OutcomeTable,
    /// The fields whose role must be stated before the file can be read.
    questions: Vec<Ambiguity>,
    has_keys: bool,
    operations: usize,
    /// Number of rows that are not operations, and the position of the first.
    skipped: Option<(usize, Position)>,
    /// The unknown fields of the first such row.
    first_unknown: Vec<(FieldId, Edn)>,
    /// The first read that has a value of its own and its outcome as `result`.
    result_as_outcome: Option<Position>,
    /// The first read whose `result` was taken for its value, although it has an empty `value`.
    result_as_value: Option<(Position, FieldId)>,
    /// The first row that is a part of an operation, and the first that is a whole one.
    first_part: Option<Position>,
    first_whole: Option<Position>,
    pairs: KeyValuePairStats,
    unused: UnusedData,
    value_meanings: ValueMeanings,
    durations: Durations,
    requests: OpenRequests,
    /// True if the mapping asks for versions or results to be checked.
    has_details: bool,
}

/// The values of a file without invocations. The invocation of a read, `[key nil]`, would show that values contain keys;
/// a completion or a whole operation has only the result.
#[derive(Debug, Default)]
struct KeyValuePairStats {
    /// True if there is a value that is not a pair.
    has_others: bool,
    /// The first part of the first pair, and the position of a pair with another first part.
    first: Option<Edn>,
    other: Option<Position>,
    /// The first acquire of a pair, which may be a key and an owner. Locks have no reads that would tell.
    first_lock: Option<Position>,
}

impl<'a> RowParser<'a> {
    pub(crate) fn new(options: &'a ReadOptions) -> Self {
        Self {
            options,
            file: 0,
            fields: FieldTable::default(),
            functions: FunctionTable::default(),
            outcomes: OutcomeTable::default(),
            questions: Vec::new(),
            has_keys: false,
            operations: 0,
            skipped: None,
            first_unknown: Vec::new(),
            result_as_outcome: None,
            result_as_value: None,
            first_part: None,
            first_whole: None,
            pairs: KeyValuePairStats::default(),
            unused: UnusedData::default(),
            value_meanings: ValueMeanings::default(),
            durations: Durations::default(),
            requests: OpenRequests::default(),
            has_details: options.mapping.has_details() && !options.is_for_model,
        }
    }

    /// Starts the file with this index among those that are merged.
    pub(crate) fn start_file(&mut self, index: usize) {
        self.file = index;
    }

    /// Records the number of log lines between the rows of a file, and the position of the first.
    pub(crate) fn record_skipped_lines(&mut self, logged: Option<(usize, Position)>) {
        let Some((lines, at)) = logged else { return };
        let at = Position { file: self.file, ..at };
        let (count, first) = self.skipped.get_or_insert((0, at));
        *count += lines;
        if at < *first {
            *first = at;
        }
    }

    /// Reads a row.
    pub(crate) fn parse(&mut self, at: Position, row: Edn) -> Result<ParsedRow, RowError> {
        let at = Position { file: self.file, ..at };
        let mut pairs = row_fields(at, row)?;
        rename_porcupine_event(&mut pairs);
        let session = pairs
            .extract_if(
                ..,
                |(name, _)| matches!(name, Edn::Keyword(name) if name == SESSION_FIELD),
            )
            .next();
        let session = session.and_then(|(_, process)| as_integer(&process)?.try_into().ok());

        let mut cells = self.fields.cells_by_role(at, pairs, self.options)?;
        let mut who = match cells.get(FieldRole::Client) {
            None => Who::Nobody,
            Some(client) => Who::of(client).ok_or_else(|| RowError {
                at,
                what: format!("expected a number or a name as :process, found {}", abbreviate(client)),
            })?,
        };
        let row_type = self.row_type(&cells);
        self.apply_duration(at, (&who, row_type), &mut cells)?;
        let is_whole = row_type != Some(OutcomeMeaning::Invoke) && cells.start.is_some();
        let is_completion = !is_whole && row_type.is_some_and(|meaning| meaning != OutcomeMeaning::Invoke);
        if let Some(caller) = self.find_caller(&cells, row_type.filter(|_| is_completion)) {
            who = caller;
        } else if !self.is_operation(&mut cells, &who, row_type, is_whole) {
            return self.skip_row(at, &cells);
        }
        self.operations += 1;
        match row_type {
            _ if who == Who::Nemesis => {}
            _ if !is_completion => self.unused.times.record_invocation(),
            Some(OutcomeMeaning::Ok) => self.unused.times.record(at, &who, &cells),
            _ => {}
        }
        // Times order whole operations, so their index may as well name an object.
        let index = cells.cell(FieldRole::Index).filter(|_| is_whole);
        cells.remarks.extend(index.map(|(id, index)| (id, index.clone())));
        // Jepsen's rows all have their function, and most of them do not come here.
        let is_tracked = !is_whole
            && cells
                .field(FieldRole::Function)
                .is_none_or(|id| !self.fields[id].is_jepsen);
        let request = (is_tracked && is_completion)
            .then(|| self.requests.end(&who, cells.request_id))
            .flatten();
        let function = match &request {
            Some(request) if cells.get(FieldRole::Function).is_none() => Some(request.function.clone()),
            // The function of the invocation is unknown, which is reported at the end.
            None if is_completion && cells.get(FieldRole::Function).is_none() && self.functions.has_unnamed() => None,
            _ => self.parse_function(at, &mut cells, &who)?,
        };
        let Some(mut function) = function else {
            return Ok(ParsedRow::default());
        };
        // The completion of a change need not repeat its arguments.
        let omits_arguments = is_completion && is_write(function.usual);
        let had_value = cells.get(FieldRole::Value).is_some();
        self.fields
            .add_omitted_cells(at, &mut cells, (&function.name, &self.options.mapping))?;
        if omits_arguments && !had_value {
            cells.take(FieldRole::Value);
        }
        match request {
            Some(request) if request.function.name == function.name => {
                self.continue_request(request, &mut function, &mut cells)
            }
            _ if is_tracked || is_whole => self.apply_condition(at, &mut function, &mut cells),
            _ => {}
        }
        self.outcomes
            .record_matches(&function.name, &cells.signals, &self.fields, &self.options.mapping);

        let mut row = Row {
            at,
            who,
            ending: None,
            function: String::new(),
            value: Edn::Nil,
            key: cells.take(FieldRole::Key),
            index: cells.get(FieldRole::Index).and_then(as_integer),
            time_ns: None,
            node: match cells.get(FieldRole::Node) {
                Some(Edn::Text(name) | Edn::Keyword(name)) => name.parse().ok(),
                _ => None,
            },
            error: None,
            is_mismatch: false,
        };
        let mut parsed = match (cells.start.filter(|_| is_whole), row_type) {
            (Some(start), _) => self.parse_operation_row(row, &function, start, &mut cells)?,
            (None, _)
                if cells.end.is_some()
                    && let Some(what) = self.missing_start(&cells, row_type) =>
            {
                return self.reject_row(at, &cells, &what);
            }
            (None, Some(row_type)) => {
                self.parse_event_row(&mut row, &function, row_type, &mut cells)?;
                let moment = cells.time.or(cells.start).or(cells.end);
                row.function = function.name_in_events(self.options.is_for_model);
                if is_tracked && row.ending.is_none() {
                    let function = function.clone();
                    let input = row.value.clone();
                    self.requests
                        .begin(&row.who, cells.request_id, OpenRequest { function, input });
                }
                row.time_ns = moment.map(|moment| moment.ns);
                ParsedRow {
                    rows: vec![(row, moment.map_or(TimeNotation::WithUnit, |moment| moment.clock))],
                    is_final: cells.is_final,
                    session,
                    request_id: cells.request_id,
                    ..ParsedRow::default()
                }
            }
            (None, None) => {
                let found = cells.signals.iter().find(|signal| signal.source == SignalSource::Type);
                let found = found.map_or_else(|| "none".to_owned(), |signal| abbreviate(&signal.word));
                let expected = "expected :invoke, :ok, :fail or :info as :type";
                return self.reject_row(at, &cells, &format!("{expected}, found {found}"));
            }
        };
        self.record_row(at, &parsed, &cells)?;
        parsed.transaction_id = cells.get(FieldRole::Transaction).map(hash_of);
        self.take_details(&mut parsed, &function, &mut cells);
        Ok(parsed)
    }

    /// Returns the error for a row that has an end and no start, unless it is a completion.
    fn missing_start(&self, cells: &RowCells, row_type: Option<OutcomeMeaning>) -> Option<String> {
        let mut unknown = cells.unknown.iter();
        if let Some((id, value)) = unknown.find(|(id, _)| self.fields[*id].role == Some(FieldRole::Start)) {
            let name = &self.fields[*id].path;
            return Some(format!("expected a time as {name:?}, found {}", abbreviate(value)));
        }
        (row_type.is_none() || self.first_whole.is_some()).then(|| {
            format!(
                "the operation has no start time; {}",
                self.omitted_zero(FieldRole::Start)
            )
        })
    }

    /// Returns the remedy for a role that some rows lack.
    fn omitted_zero(&self, role: FieldRole) -> String {
        let field = self.fields.field_used_as(role).map_or("FIELD", |field| &field.path);
        let mut mapping = self.options.mapping.clone();
        mapping.insert(Section::Omitted, field, Omitted::Zero.name());
        format!("if your recorder omits zeros, pass {}", mapping.to_flag())
    }

    /// Returns whether the row is an invocation or a completion, if a word in it says so.
    fn row_type(&self, cells: &RowCells) -> Option<OutcomeMeaning> {
        let meaning = |signal: &OutcomeSignal| {
            let stated = signal.mapped_meaning("", &self.fields, &self.options.mapping);
            stated.or_else(|| known_word_meaning(&signal.word))
        };
        let signals = cells
            .signals
            .iter()
            .filter(|signal| signal.source <= SignalSource::Outcome);
        let in_result = || cells.get(FieldRole::Result).and_then(outcome_word);
        let mut meanings = signals.filter_map(meaning);
        match meanings.next() {
            Some(OutcomeMeaning::Return) => meanings.next().or_else(in_result).or(Some(OutcomeMeaning::Return)),
            first => first.or_else(in_result),
        }
    }

    /// Returns true if the row belongs to an operation, or to an action of the nemesis.
    fn is_operation(
        &mut self,
        cells: &mut RowCells,
        who: &Who,
        row_type: Option<OutcomeMeaning>,
        is_whole: bool,
    ) -> bool {
        let is_return = |signal: &OutcomeSignal| known_word_meaning(&signal.word) == Some(OutcomeMeaning::Return);
        if cells.signals.iter().any(is_return)
            && cells.get(FieldRole::Function).is_none()
            && self.requests.is_waiting(who)
        {
            return true;
        }
        let has_ends = row_type.is_some() || is_whole || cells.end.is_some();
        if cells.get(FieldRole::Function).is_none() {
            // The type may be the function: {"client": 1, "type": "read", "start": 5, "end": 6}.
            let is_function = |signal: &OutcomeSignal| {
                let is_stated = || {
                    self.options
                        .mapping
                        .get(Section::Functions, &mapping_entry_name(&signal.word))
                        .is_some()
                };
                let is_nested = self.fields[signal.field].scope == FieldScope::Input;
                signal.source == SignalSource::Type
                    && (is_nested || has_ends && (is_builtin_function(&signal.word) || is_stated()))
            };
            if let Some(index) = cells.signals.iter().position(is_function) {
                let signal = cells.signals.remove(index);
                self.fields.record_role(signal.field, FieldRole::Function);
                cells.set(FieldRole::Function, signal.field, signal.word);
            }
        }
        let value = cells.get(FieldRole::Value);
        let has_function = cells.get(FieldRole::Function).is_some() || value.is_some_and(is_transaction);
        let is_summary = |role| {
            let is_word = |text: &str| SUMMARIES.contains(&normalize_name(text).as_str());
            matches!(cells.get(role), Some(Edn::Text(text)) if is_word(text))
        };
        if !has_function
            && [FieldRole::Client, FieldRole::Key, FieldRole::Index]
                .into_iter()
                .any(is_summary)
        {
            return false;
        }
        // A recorder may omit a client, a time and a function that are 0.
        let is_request = is_whole || cells.get(FieldRole::Function).is_some_and(is_builtin_function);
        let has_key = is_request && cells.get(FieldRole::Key).is_some();
        let facts = [has_function, cells.get(FieldRole::Client).is_some(), has_ends, has_key];
        let has_content =
            *who == Who::Nemesis || has_function || value.is_some() || row_type != Some(OutcomeMeaning::Info);
        has_content && facts.into_iter().filter(|is| *is).count() >= FACTS_MIN
    }

    fn skip_row(&mut self, at: Position, cells: &RowCells) -> Result<ParsedRow, RowError> {
        if let Some((_, list)) = cells.list {
            let name = &self.fields[list].path;
            return row_error(
                at,
                format!("the operations are nested under {name}: save that list as a separate file and check it"),
            );
        }
        // If no row turns out to be an operation, the error lists the fields of the first one.
        if self.skipped.is_none() && self.operations == 0 {
            self.first_unknown = cells.unknown.clone();
        }
        self.fields.forget_row();
        self.skipped.get_or_insert((0, at)).0 += 1;
        Ok(ParsedRow::default())
    }

    /// Returns the function of a row; `None` if it is a number that the mapping has to name.
    fn parse_function(&mut self, at: Position, cells: &mut RowCells, who: &Who) -> Result<Option<Function>, RowError> {
        let recorded = match cells.take(FieldRole::Function) {
            Some(recorded) => recorded,
            None if cells.get(FieldRole::Value).is_some_and(is_transaction) => Edn::Keyword("txn".to_owned()),
            // The nemesis may report something without acting.
            None if *who == Who::Nemesis => Edn::Keyword("nothing".to_owned()),
            None => {
                let remedy = self.omitted_zero(FieldRole::Function);
                return self.reject_row(at, cells, &format!("the operation has no function; {remedy}"));
            }
        };
        let is_input = |id: FieldId| self.fields[id].scope == FieldScope::Input;
        let is_key_value = cells.field(FieldRole::Key).is_some_and(is_input)
            && cells.get(FieldRole::Expected).is_none()
            && !cells
                .unknown
                .iter()
                .chain(&cells.arguments)
                .any(|(id, _)| is_input(*id));
        let porcupine_value = match cells.get(FieldRole::Input) {
            Some(Edn::Text(value)) if is_key_value => Some(value.as_str()),
            None if is_key_value => Some(""),
            _ => None,
        };
        Ok(self.functions.resolve(at, recorded, porcupine_value, self.options))
    }

    /// Reads a row that is an invocation or a completion.
    fn parse_event_row(
        &mut self,
        row: &mut Row,
        function: &Function,
        row_type: OutcomeMeaning,
        cells: &mut RowCells,
    ) -> Result<(), RowError> {
        let meaning = match row_type {
            OutcomeMeaning::Invoke => row_type,
            _ => self.set_outcome(row, function, cells, true),
        };
        if cells.is_log {
            let (request, response) = self.take_log_request_and_response(row, function, cells);
            row.value = if row.ending.is_none() { request } else { response };
            return Ok(());
        }

        let is_write = is_write(function.usual);
        let (value, is_needed) = match row.ending {
            None => (self.take_input(row, function, cells)?, needs_input(function.usual)),
            Some(_) if meaning == OutcomeMeaning::Absent && !is_write => (None, false),
            Some(_) if self.options.is_for_model => (
                self.take_model_output(function, cells)
                    .or_else(|| self.take_output(row, function, cells)),
                false,
            ),
            Some(_) if is_write => (self.take_input(row, function, cells)?, false),
            Some(ending) => (self.take_output(row, function, cells), ending == Ending::Ok),
        };
        if is_needed && value.is_none() {
            self.record_missing_value_ambiguity(row, cells);
        }
        row.value = pad_read_steps(value.unwrap_or(Edn::Nil));
        self.record_pair_evidence(row);
        Ok(())
    }

    /// Reads a row with the invocation of an operation, and with its completion if there is one.
    fn parse_operation_row(
        &mut self,
        mut begin: Row,
        function: &Function,
        start: RecordedTime,
        cells: &mut RowCells,
    ) -> Result<ParsedRow, RowError> {
        let at = begin.at;
        begin.function = function.name_in_events(self.options.is_for_model);
        begin.time_ns = Some(start.ns);
        let mut end = begin.clone();
        let finish = cells.end.filter(|end| !end.is_unset_end(start));
        let meaning = self.set_outcome(&mut end, function, cells, finish.is_some());
        let has_one_value = self.set_values(&mut begin, &mut end, (function, meaning), cells)?;
        self.record_pair_evidence(&end);
        let end = match (
            finish.or(cells.end.filter(|end| end.ns > 0 && meaning == OutcomeMeaning::Ok)),
            end.ending,
        ) {
            (Some(finish), _) => {
                end.time_ns = Some(finish.ns);
                Some((end, finish.clock))
            }
            (None, Some(Ending::Ok)) => {
                return row_error(
                    at,
                    "the operation succeeded, but has no end time: add an \"end\" field next to \"start\"",
                );
            }
            (None, Some(Ending::Fail)) => Some((end, start.clock)),
            (None, _) => None,
        };
        let begin = (begin, start.clock);
        if begin.0.who != Who::Nemesis {
            return Ok(ParsedRow {
                rows: [begin].into_iter().chain(end).collect(),
                is_whole: true,
                is_final: cells.is_final,
                has_one_value,
                ..ParsedRow::default()
            });
        }
        // A fault was active from its start to its end.
        let stop = end.map(|(mut end, clock)| {
            end.function.insert_str(0, "stop-");
            (end, clock)
        });
        Ok(ParsedRow {
            rows: [begin.clone(), begin].into_iter().chain(stop).collect(),
            ..ParsedRow::default()
        })
    }

    /// Returns an error for a row. Unless the file is Jepsen's, the error shows how its fields were read.
    fn reject_row<T>(&mut self, at: Position, cells: &RowCells, what: &str) -> Result<T, RowError> {
        for (id, value) in &cells.unknown {
            self.fields.record_ignored_value(at, *id, value, false);
        }
        match self.fields.uses_only_jepsen_fields() && cells.unknown.is_empty() {
            true => row_error(at, what),
            false => row_error(at, format!("{what}\n{}", self.build_interpretation().template())),
        }
    }

    /// Records the form of a client's row, and its unknown fields.
    fn record_row(&mut self, at: Position, parsed: &ParsedRow, cells: &RowCells) -> Result<(), RowError> {
        let Some((row, _)) = parsed.rows.first().filter(|(row, _)| row.who != Who::Nemesis) else {
            return Ok(());
        };
        let (same, other) = match parsed.is_whole {
            true => (&mut self.first_whole, self.first_part),
            false => (&mut self.first_part, self.first_whole),
        };
        same.get_or_insert(at);
        if let Some(other) = other {
            let line = other.line;
            let remedy = self.omitted_zero(FieldRole::Start);
            return row_error(
                at,
                format!(
                    "only one of this row and line {line} is a complete operation with a start time: give every \
                     row a start and an end time, or remove the row; {remedy}"
                ),
            );
        }
        let is_invocation = row.ending.is_none();
        self.has_keys = self.has_keys || is_invocation && has_key(row);
        if row.function == "acquire" && matches!(&row.value, Edn::List(pair) if pair.len() == 2) {
            self.pairs.first_lock.get_or_insert(at);
        }
        let flags = cells
            .signals
            .iter()
            .filter(|signal| signal.source == SignalSource::Flag);
        let flags = flags.map(|signal| (signal.field, &signal.word));
        for (id, value) in cells.unknown.iter().map(|(id, value)| (*id, value)).chain(flags) {
            self.fields.record_ignored_value(at, id, value, is_invocation);
        }
        Ok(())
    }

    /// Records whether the value of a row is a pair.
    fn record_pair_evidence(&mut self, row: &Row) {
        match &row.value {
            // Invocations show whether values have keys.
            _ if row.ending.is_none() => self.pairs.has_others = true,
            _ if row.who == Who::Nemesis || row.function == "cas" || self.options.is_for_model => {}
            Edn::Nil => {}
            Edn::List(pair) if pair.len() == 2 && row.key.is_none() && !is_transaction(&row.value) => {
                let first = self.pairs.first.get_or_insert_with(|| pair[0].clone());
                if *first != pair[0] {
                    self.pairs.other.get_or_insert(row.at);
                }
            }
            _ => self.pairs.has_others = true,
        }
    }
}

/// Returns the fields of a row, which is a map, or a vector as in Knossos' first histories.
fn row_fields(at: Position, row: Edn) -> Result<Vec<(Edn, Edn)>, RowError> {
    match row {
        Edn::Map(pairs) => Ok(pairs),
        Edn::List(parts) if parts.len() >= 4 && known_word_meaning(&parts[1]).is_some() => {
            let names = ["process", "type", "f", "value", "error"];
            let names = names.map(|name| Edn::Keyword(name.to_owned()));
            Ok(names.into_iter().zip(parts).collect())
        }
        other => row_error(
            at,
            format!(
                "expected an operation such as {{:process 0, :type :invoke, :f :read, :value nil}}, found {}",
                abbreviate(&other)
            ),
        ),
    }
}

/// Returns the meaning of a known word, if it is an outcome.
fn outcome_word(word: &Edn) -> Option<OutcomeMeaning> {
    known_word_meaning(word).filter(|meaning| !matches!(meaning, OutcomeMeaning::Invoke | OutcomeMeaning::Return))
}

fn as_integer(value: &Edn) -> Option<i64> {
    match value {
        Edn::Int(number) => Some(*number),
        Edn::Text(text) => text.parse().ok(),
        _ => None,
    }
}
