//! All operations of a report in compact form, and the order of their events by the rules of
//! [`reading`](super::super::reading).

use std::collections::BTreeMap;
use std::mem;

use serde::de::IgnoredAny;

use super::super::reading::{ClientNumbering, ClientProcesses, TimeConverter, TimedRow, order_timed_rows};
use super::error::ReportError;
use super::{Client, EventCallback, RecordedOperation, RecordedOutcome};
use crate::event::{Cause, CauseCode, Completion, Ending, Event, Invocation, completion_event};
use crate::id::{NodeId, Revision, Seq};
use crate::value::Value;

/// The operations in the order of the files.
#[derive(Default)]
pub(super) struct Operations {
    heads: Vec<OperationHeader>,
    /// Input, output, revision and cause of each operation as JSON, which takes a tenth of the memory of values.
    values: Vec<u8>,
    /// The number of each client.
    clients: BTreeMap<Client, u32>,
    pub has_watches: bool,
}

/// The part of an operation that determines the order. There are many, so it is small.
struct OperationHeader {
    call: i64,
    end: i64,
    function: &'static str,
    /// End of the operation's part of `values`.
    until: usize,
    client: u32,
    ending: Ending,
    /// True if the end of the operation is unknown, so that it takes no time.
    is_instant: bool,
}

impl Operations {
    /// Returns the number of operations.
    pub(crate) fn count(&self) -> usize {
        self.heads.len()
    }

    /// Appends an operation.
    pub(crate) fn push(&mut self, one: &RecordedOperation) {
        let next = self.clients.len() as u32;
        let (ending, output, revision, cause) = match &one.ended {
            RecordedOutcome::Ok { output, revision } => (Ending::Ok, output, *revision, None),
            RecordedOutcome::Fail(text) => (Ending::Fail, &Value::Null, None, Some(text)),
            RecordedOutcome::Info(text) => (Ending::Info, &Value::Null, None, Some(text)),
        };
        let values = (&one.input, output, revision, cause);
        serde_json::to_writer(&mut self.values, &values).expect("values serialize");
        self.heads.push(OperationHeader {
            call: one.call,
            end: one.end,
            function: one.function,
            until: self.values.len(),
            client: *self.clients.entry(one.client).or_insert(next),
            ending,
            // The end of an indeterminate operation tells nothing, and its client continues as another process.
            is_instant: ending == Ending::Info || matches!(one.client, Client::Watch(_)),
        });
    }

    /// Passes on the events of all operations in one order. An error concerns the whole report.
    pub(crate) fn emit_events_in_order(&self, each: &mut EventCallback<'_>) -> Result<(), ReportError> {
        let mut clients = ClientNumbering {
            free: self.clients.len() as u32,
            ..ClientNumbering::default()
        };
        // Invocation and completion of each operation, one after the other.
        let marks = self.heads.iter().flat_map(|head| {
            let end = if head.is_instant { head.call } else { head.end };
            [(false, head.call), (true, end)].map(|(is_end, time_ns)| TimedRow {
                client: head.client,
                is_end,
                is_instant: head.is_instant,
                time_ns,
                function: head.function,
            })
        });
        let marks: Vec<TimedRow<'_>> = marks.collect();
        let mut times = TimeConverter::relative_to_first(marks.iter().map(|mark| mark.time_ns));
        let order = order_timed_rows(&marks, &mut clients);
        let mut processes = ClientProcesses::default();
        let mut has_begun = vec![false; self.heads.len()];
        for (index, (mark, client)) in order.into_iter().enumerate() {
            let seq = Seq(index as u64);
            let time_ns = times.row_time_ns(Some(marks[mark as usize].time_ns), seq);
            let number = mark as usize / 2;
            let head = &self.heads[number];
            let from = number.checked_sub(1).map_or(0, |before| self.heads[before].until);
            let values = &self.values[from..head.until];
            let event = match mem::replace(&mut has_begun[number], true) {
                false => {
                    let (input, ..): (Value, IgnoredAny, IgnoredAny, IgnoredAny) = decode_values(values);
                    Event::Invoke(Invocation {
                        seq,
                        time_ns,
                        process: processes.begin_operation(client, &mut clients),
                        node: NodeId::UNKNOWN,
                        function: head.function.to_owned(),
                        input,
                    })
                }
                true => {
                    let (_, output, revision, cause): (IgnoredAny, _, Option<_>, Option<_>) = decode_values(values);
                    let code = CauseCode::Unknown;
                    let completion = Completion {
                        output,
                        revision: revision.map(Revision),
                        cause: cause.map(|text| Cause { code, text }),
                        ..Completion::new(seq, time_ns, processes.end_operation(client, head.ending))
                    };
                    completion_event(head.ending, completion)
                }
            };
            each(event).map_err(ReportError::EventRejected)?;
            if clients.free == u32::MAX {
                return Err(ReportError::TooManyClients);
            }
        }
        Ok(())
    }
}

/// Reads the values of an operation.
fn decode_values<'a, T: serde::Deserialize<'a>>(values: &'a [u8]) -> T {
    serde_json::from_slice(values).expect("they were written here")
}
