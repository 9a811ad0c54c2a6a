//! Rows as events: each operation from its invocation to its completion.
//!
//! A history may have completions only, as in Elle's documentation: `{:type :ok, :value [[:append :x 1]]}`. The order
//! of such rows tells when operations ended, but not when they began. So a transaction without a process gets its own
//! process, which began before everything else, and an operation of a client began after that client's previous row.
//! If other
//! rows are invocations, the history was cut: a completion without an invocation belongs to an operation that was open
//! at that point ([`excerpt`](super::excerpt)). A real-time order is never assumed where none is given, and an
//! invocation without a row has the time of its completion, since no other is known. Any other rows without a
//! `:process` all belong to one client.
//!
//! An indeterminate operation may still be running, so its client continues its session as another process.

use crate::import::edn::Position;
use std::collections::BTreeMap;

use super::super::clock::TimeNotation;
use super::super::edn::Edn;
use super::clients::ClientNumbering;
use super::keys::KeyExtractor;
use super::plain::PlainEvents;
use super::rows::{ProcessKey, RowHeader, Rows};
use super::signatures::FunctionSignatures;
use super::values::{OpenOperation, empty_as_nil, invocation_value, is_transaction, operation_input, operation_output};
use super::{EventSink, ImportMetadata, Row, RowError, Who, faults, row_error, value_of, with_transaction};
use crate::event::{Cause, CauseCode, Completion, Ending, Event, Invocation, Phase, PhaseEvent, completion_event};
use crate::fields::Fields;
use crate::id::{NodeId, ProcessId, Seq};
use crate::operation::SESSION_FIELD;
use crate::time::{Label, untimed};
use crate::value::Value;

/// Assigns all rows to clients, and adds the missing invocations.
pub(super) fn add_missing_invocations(
    rows: &mut Rows,
    clients: &mut ClientNumbering,
    is_for_model: bool,
) -> Result<(), RowError> {
    // A whole operation has its invocation, and was given a process when it was sorted.
    if rows.is_whole {
        return Ok(());
    }

    let is_transaction = |head: &RowHeader| is_transaction(&rows.value(head));
    let has_ends_only = rows.client_rows().all(|head| head.ending.is_some());
    let anonymous = || rows.client_rows().filter(|head| head.who == ProcessKey::Anonymous);
    let first_anonymous = anonymous()
        .find(|head| !is_transaction(head))
        .map(|head| rows.unpack_row(head).at);
    if anonymous().any(|head| head.ending.is_none()) || first_anonymous.is_some() && has_ends_only {
        let all = ProcessKey::Number(clients.allocate_number());
        for head in rows.heads.iter_mut().filter(|head| head.who == ProcessKey::Anonymous) {
            head.who = all;
        }
    } else if let Some(at) = first_anonymous {
        return row_error(at, "the operation has no :process");
    }
    // The last row of each client, after which its next operation began.
    let mut last: BTreeMap<ProcessKey, usize> = BTreeMap::new();
    let mut first: Vec<usize> = Vec::new();
    let mut behind: BTreeMap<usize, usize> = BTreeMap::new();

    for (index, head) in rows.heads.iter().enumerate() {
        match (head.who, head.ending) {
            (ProcessKey::Nemesis, _) => {}
            (ProcessKey::Anonymous, _) => first.push(index),
            (client, ending) => match (last.insert(client, index), ending) {
                (None, Some(_)) => first.push(index),
                (Some(before), Some(_)) if has_ends_only => {
                    behind.insert(before, index);
                }
                _ => {}
            },
        }
    }
    if first.is_empty() {
        return Ok(());
    }
    let mut heads = std::mem::take(&mut rows.heads);
    for &index in &first {
        if heads[index].who == ProcessKey::Anonymous {
            heads[index].who = ProcessKey::Number(clients.allocate_number());
        }
    }
    let mut beginning = |index: usize, is_later: bool| {
        let row = rows.unpack_row(&heads[index]);
        let has_one_value = is_for_model && !super::is_transaction(&row.value);
        let mut head = rows.pack(&Row {
            ending: None,
            value: if has_one_value {
                row.value.clone()
            } else {
                invocation_value(&row)
            },
            error: None,
            is_mismatch: false,
            ..row
        });
        // One that began before everything else cannot mark the start of the final reads.
        head.is_final = heads[index].is_final && is_later;
        head.has_one_value = has_one_value;
        head
    };
    let mut all = Vec::with_capacity(2 * heads.len());
    all.extend(first.into_iter().map(|index| beginning(index, false)));
    for (index, head) in heads.iter().enumerate() {
        all.push(*head);
        all.extend(behind.remove(&index).map(|index| beginning(index, true)));
    }
    rows.heads = all;
    Ok(())
}

/// Returns the label for the events of rows that are in order; `None` if they have times in a known unit.
pub(super) fn time_label(rows: &Rows, metadata: &ImportMetadata) -> Option<Label> {
    let times = || rows.client_rows().map(RowHeader::time_ns);
    if let (Some(earliest), Some(latest)) = (times().min().flatten(), times().max().flatten())
        && earliest < latest
    {
        // Jepsen counts nanoseconds, but no test of it is over within a millisecond. Other tools count anything, and
        // only numbers that would last a second are taken for nanoseconds.
        let is_jepsen = metadata.interpretation.as_ref().is_none_or(|read| read.is_jepsen);
        let limit = if is_jepsen { 1_000_000 } else { 1_000_000_000 };
        return (earliest >= 0 && latest < limit && rows.client_rows().all(|head| head.clock == TimeNotation::Bare))
            .then_some(Label::Time);
    }
    let lines = || rows.heads.iter().map(|head| rows.line(head));
    let distinct = 1 + lines().zip(lines().skip(1)).filter(|(line, next)| line != next).count();
    Some(match lines().is_sorted() && 2 * distinct >= rows.heads.len() {
        true => Label::Line,
        false => Label::Event,
    })
}

/// The options that determine the content of events.
pub(super) struct EventOptions {
    /// The label that replaces times.
    pub label: Option<Label>,
    /// The signatures of the functions, if the events are for a user's model.
    pub signatures: Option<FunctionSignatures>,
}

/// Pairs the rows, and passes each event to `each` with the position of its row, numbered from `seq` on. Errors of
/// `each` are reported for the row.
pub(super) fn pair_rows(
    rows: &Rows,
    form: &EventOptions,
    clients: &mut ClientNumbering,
    keys: &mut KeyExtractor,
    seq: Seq,
    each: &mut dyn EventSink,
) -> Result<(), RowError> {
    let mut pairing = PairingState {
        times: TimeConverter::from_times(rows.client_rows().map(RowHeader::time_ns)),
        processes: ClientProcesses::default(),
        faults: faults::NemesisState::default(),
        open: BTreeMap::new(),
        seq,
        clients,
        form,
    };
    // With a compare-and-set, keys are checked as registers. As in `kv`, an empty string must still be a missing key.
    let is_key_value = ["get", "cas"].into_iter().all(|function| rows.has_function(function));
    let keeps_packed = form.signatures.is_none() && !keys.values_contain_keys();
    let mut is_final = false;
    let mut events = Vec::new();
    let keeps_plain = keeps_packed && keys.is_idle();
    let plain = PlainEvents::default();
    for (index, head) in rows.heads.iter().enumerate() {
        if keeps_plain && head.is_plain && pairing.put_plain_row(rows, head, &plain, each)? {
            continue;
        }
        let (row, transaction) = rows.unpack_transaction(head).filter(|_| keeps_packed).unzip();
        let Some(mut row) = keys.extract_key(index, row.unwrap_or_else(|| rows.unpack_row(head)))? else {
            continue;
        };
        if is_key_value && form.signatures.is_none() {
            empty_as_nil(&mut row.value);
        }
        let at = row.at;
        // Each key has its own final reads, so the others may go on after them.
        let is_client_invocation = head.ending.is_none() && head.who != ProcessKey::Nemesis;
        if is_client_invocation && head.is_final != is_final && (head.is_final || row.key.is_some()) {
            is_final = head.is_final;
            let phase = if is_final { Phase::FinalReads } else { Phase::Safety };
            let seq = pairing.seq;
            let time_ns = pairing.time_of(&row);
            pairing.seq.0 += 1;
            each.put(Event::Phase(PhaseEvent { seq, time_ns, phase }), at)
                .map_err(|error| RowError {
                    at,
                    what: error.to_string(),
                })?;
        }
        pairing.append_row_events(row, &mut events)?;
        if let (Some(details), Some(event)) = (rows.details(head), events.last_mut()) {
            add_details(event, &details);
        }
        for event in events.drain(..) {
            pairing.seq.0 += 1;
            let session = match &event {
                Event::Invoke(invocation) => pairing.clients.sessions.get(&invocation.process.0),
                _ => None,
            };
            let put = match (transaction, session) {
                (Some(value), None) => each.put_transaction(event, value, at),
                (Some(value), Some(session)) => each.put(with_session(with_transaction(event, value), *session), at),
                (None, Some(session)) => each.put(with_session(event, *session), at),
                (None, None) => each.put(event, at),
            };
            put.map_err(|error| RowError {
                at,
                what: error.to_string(),
            })?;
        }
    }
    Ok(())
}

/// Adds fields to the input or the output of an event. Those of a read include its value.
fn add_details(event: &mut Event, details: &Edn) {
    let Value::Map(mut fields) = value_of(details) else {
        return;
    };
    let value = match event {
        Event::Invoke(call) => &mut call.input,
        Event::Ok(end) => &mut end.output,
        _ => return,
    };
    if let (Value::Map(others), None) = (&*value, fields.get("value")) {
        let missing: Vec<_> = others.iter().filter(|(name, _)| fields.get(name).is_none()).collect();
        fields.extend(missing.into_iter().map(|(name, value)| (name, value.clone())));
    }
    *value = Value::Map(fields);
}

/// Marks an invocation as continuing the session of another process.
fn with_session(mut event: Event, session: u32) -> Event {
    if let Event::Invoke(Invocation { input, .. }) = &mut event {
        if input.is_null() {
            *input = Value::Map(Fields::new());
        }
        if let Value::Map(fields) = input {
            fields.insert(SESSION_FIELD, Value::Int(session.into()));
        }
    }
    event
}

/// State of pairing rows.
struct PairingState<'a> {
    times: TimeConverter,
    processes: ClientProcesses,
    faults: faults::NemesisState,
    open: BTreeMap<u32, OpenOperation>,
    /// Sequence number of the next event.
    seq: Seq,
    clients: &'a mut ClientNumbering,
    form: &'a EventOptions,
}

impl PairingState<'_> {
    /// Returns the time of the next event, or the label in its place.
    fn time_of(&mut self, row: &Row) -> u64 {
        self.time_at(row.at, row.time_ns)
    }

    fn time_at(&mut self, at: Position, time_ns: Option<i64>) -> u64 {
        let time_ns = self.times.row_time_ns(time_ns, self.seq);
        match self.form.label {
            None => time_ns,
            Some(label @ Label::Time) => label.at(time_ns),
            Some(label @ Label::Line) => label.at(at.line as u64),
            Some(label @ Label::Transaction) => label.at(self.seq.0 / 2 + 1),
            Some(label @ Label::Event) => label.at(self.seq.0),
        }
    }

    /// Passes on the event of a [plain](RowHeader::is_plain) row. Returns false if it needs the general rules after all.
    fn put_plain_row(
        &mut self,
        rows: &Rows,
        head: &RowHeader,
        plain: &PlainEvents,
        each: &mut dyn EventSink,
    ) -> Result<bool, RowError> {
        let ProcessKey::Number(client) = head.who else {
            return Ok(false);
        };
        // Both rows of an operation must take the same path.
        let needs_session = || self.clients.sessions.contains_key(&client) || self.processes.has_moved_on(client);
        if self.open.contains_key(&client) || head.ending.is_none() && needs_session() {
            return Ok(false);
        }

        let row = rows.unpack_plain(head);
        let moment = (self.seq, self.time_at(row.at, head.time_ns()));
        self.seq.0 += 1;
        if head.ending == Some(Ending::Info) {
            self.processes.end_operation(client, Ending::Info);
        }
        let put = plain.put(
            (rows.function(head), head.ending),
            &row,
            (moment, ProcessId(client)),
            each,
        );
        put.map(|()| true).map_err(|error| RowError {
            at: row.at,
            what: error.to_string(),
        })
    }

    /// Appends the events of a row: one, unless it belongs to the nemesis.
    fn append_row_events(&mut self, row: Row, events: &mut Vec<Event>) -> Result<(), RowError> {
        let seq = self.seq;
        let time_ns = self.time_of(&row);
        let Who::Number(client) = row.who else {
            events.extend(self.faults.row_to_events(row, seq, time_ns));
            return Ok(());
        };
        let signatures = self.form.signatures.as_ref();
        let Some(ending) = row.ending else {
            if let Some(before) = self.open.get(&client) {
                let line = before.line;
                return row_error(
                    row.at,
                    format!(
                        "process {client} invokes an operation while its operation on line {line} is still in \
                         progress"
                    ),
                );
            }
            let invocation = Event::Invoke(Invocation {
                seq,
                time_ns,
                process: self.processes.begin_operation(client, self.clients),
                node: row.node.unwrap_or(NodeId::UNKNOWN),
                function: row.function.clone(),
                input: signatures.map_or_else(|| operation_input(&row), |signatures| Ok(signatures.input(&row)))?,
            });
            self.open.insert(client, OpenOperation::new(row));
            events.push(invocation);
            return Ok(());
        };
        let Some(begun) = self.open.remove(&client) else {
            return row_error(
                row.at,
                format!("process {client} completes an operation that it never invoked"),
            );
        };
        if begun.function != row.function {
            return row_error(
                row.at,
                format!(
                    "process {client} completes :{}, but its invocation on line {} was :{}",
                    row.function, begun.line, begun.function
                ),
            );
        }
        let mut completion = Completion::new(seq, time_ns, self.processes.end_operation(client, ending));
        if ending == Ending::Ok {
            completion.output = signatures.map_or_else(
                || operation_output(&begun, &row),
                |signatures| Ok(signatures.output(&row)),
            )?;
        } else {
            completion.cause = Some(Cause {
                code: CauseCode::Unknown,
                text: row.error.unwrap_or_else(|| "no reason given".to_owned()),
            });
        }
        events.push(completion_event(ending, completion));
        Ok(())
    }
}

/// The current process of each client.
#[derive(Debug, Default)]
pub(in super::super) struct ClientProcesses {
    /// The process, and true if its last operation is indeterminate.
    now: BTreeMap<u32, (u32, bool)>,
}

impl ClientProcesses {
    /// Returns the process for a new operation of the client.
    pub(crate) fn begin_operation(&mut self, client: u32, clients: &mut ClientNumbering) -> ProcessId {
        let (process, is_over) = self.now.entry(client).or_insert((client, false));
        if std::mem::take(is_over) {
            *process = clients.allocate_session_successor(client);
        }
        ProcessId(*process)
    }

    /// Returns true if the client's next operation belongs to another process than the client's own.
    fn has_moved_on(&self, client: u32) -> bool {
        self.now.get(&client).is_some_and(|now| *now != (client, false))
    }

    /// Returns the process of the operation that the client ends.
    pub(crate) fn end_operation(&mut self, client: u32, ending: Ending) -> ProcessId {
        let (process, is_over) = self.now.entry(client).or_insert((client, false));
        *is_over = ending == Ending::Info;
        ProcessId(*process)
    }
}

/// Converts times of any clock to nanoseconds since the beginning.
#[derive(Clone, Copy, Debug)]
pub(in super::super) struct TimeConverter {
    /// Time of the beginning; none if some operations have no time.
    begin: Option<i64>,
    unit_ns: u64,
    /// The last time, for rows without one.
    last: u64,
}

impl TimeConverter {
    /// Determines the clock from the times of all operations. Relative times are in nanoseconds since the beginning;
    /// calendar times are recognised by their size, in any unit, and by their small range.
    fn from_times(times: impl Iterator<Item = Option<i64>> + Clone) -> Self {
        const WEEK_SECONDS: i64 = 7 * 24 * 3_600;
        let earliest = times.clone().min().flatten();
        let latest = times.max().flatten();
        // Between 2001 and 2065.
        let is_date = |unit: &i64| {
            earliest.zip(latest).is_some_and(|(earliest, latest)| {
                let is_then = (1_000_000_000 * unit..3_000_000_000 * unit).contains(&earliest);
                is_then && (latest - earliest) / unit < WEEK_SECONDS
            })
        };
        let date = [1, 1_000, 1_000_000, 1_000_000_000].into_iter().find(is_date);
        Self {
            begin: earliest.map(|earliest| if date.is_some() { earliest } else { earliest.min(0) }),
            unit_ns: date.map_or(1, |unit| 1_000_000_000 / unit as u64),
            last: 0,
        }
    }

    /// Creates a converter for times in nanoseconds, the first of which is the beginning.
    pub(crate) fn relative_to_first(times: impl Iterator<Item = i64>) -> Self {
        Self {
            begin: times.min(),
            unit_ns: 1,
            last: 0,
        }
    }

    /// Returns the time of a row.
    pub(crate) fn row_time_ns(&mut self, time: Option<i64>, seq: Seq) -> u64 {
        self.last = match (self.begin, time) {
            (Some(begin), Some(time)) => time.abs_diff(begin).saturating_mul(self.unit_ns),
            (Some(_), None) => self.last,
            (None, _) => untimed(seq),
        };
        self.last
    }
}
