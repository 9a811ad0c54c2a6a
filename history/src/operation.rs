//! Operations: invocations paired with their completions.

use std::collections::BTreeMap;

use crate::event::{Cause, Ending, Event};
use crate::fields::Fields;
use crate::id::{MemberId, NodeId, ProcessId, Revision, Seq, Term};
use crate::value::Value;
use crate::view::ValueView;

/// The field of an input that names the process whose session the operation continues.
///
/// A process runs one operation at a time, and ends with an indeterminate one. So an importer may need several
/// processes for one client. [`pair`] removes the field, and gives all of their operations the same process.
pub(crate) const SESSION_FIELD: &str = "tribunal/session";

/// Returns the process whose session an operation with this input continues, if that is not its own.
#[doc(hidden)]
#[inline]
pub fn continued_session(input: ValueView<'_>) -> Option<ProcessId> {
    match input.get(SESSION_FIELD)? {
        ValueView::Int(process) => u32::try_from(process).ok().map(ProcessId),
        _ => None,
    }
}

/// Returns an input without its [`SESSION_FIELD`].
fn without_session(input: Value) -> Value {
    let Value::Map(fields) = &input else { return input };
    let others = fields.iter().filter(|(name, _)| *name != SESSION_FIELD);
    let others: Fields = others.map(|(name, value)| (name, value.clone())).collect();
    if others.is_empty() {
        Value::Null
    } else {
        Value::Map(others)
    }
}

/// An operation of a client, with its outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// The process that sent the request.
    pub process: ProcessId,
    /// The node that received the request.
    pub node: NodeId,
    /// Name of the operation.
    pub function: String,
    /// The arguments.
    pub input: Value,
    /// Sequence number of the invocation.
    pub invoked: Seq,
    /// Time of the invocation, nanoseconds since the start of the run.
    pub invoked_ns: u64,
    /// The outcome; `Info` if the history has no completion.
    pub ending: Ending,
    /// Sequence number of the completion; none if the history has none.
    pub completed: Option<Seq>,
    /// Time of the completion, nanoseconds since the start of the run.
    pub completed_ns: Option<u64>,
    /// The result; null unless ok.
    pub output: Value,
    /// Revision in the response.
    pub revision: Option<Revision>,
    /// Term in the response.
    pub term: Option<Term>,
    /// The member that answered.
    pub member: Option<MemberId>,
    /// Reason why it did not succeed.
    pub cause: Option<Cause>,
}

/// A contradiction between events of a history.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum PairError {
    /// A process invoked an operation while another one was open.
    #[error(
        "event {seq}: process {process} invokes an operation while its operation at event {open} is still in \
         progress; a process can run only one at a time"
    )]
    StillOpen {
        /// Sequence number of the invocation.
        seq: Seq,
        /// The process.
        process: ProcessId,
        /// Sequence number of the open operation's invocation.
        open: Seq,
    },
    /// A completion without an invocation.
    #[error("event {seq}: process {process} completes an operation that it never invoked")]
    NotInvoked {
        /// Sequence number of the completion.
        seq: Seq,
        /// The process.
        process: ProcessId,
    },
    /// Events out of order.
    #[error("event {seq} follows event {previous}; seq must be strictly increasing")]
    OutOfOrder {
        /// Sequence number of the event.
        seq: Seq,
        /// Sequence number of the previous event.
        previous: Seq,
    },
}

impl PairError {
    /// Returns the sequence number of the event that contradicts an earlier one.
    pub fn event(&self) -> Seq {
        match self {
            Self::StillOpen { seq, .. } | Self::NotInvoked { seq, .. } | Self::OutOfOrder { seq, .. } => *seq,
        }
    }
}

/// Pairs the events of a history into operations, in order of invocation. Operations that are still open at the end are
/// info.
pub fn pair<'a>(events: impl IntoIterator<Item = &'a Event>) -> Result<Vec<Operation>, PairError> {
    pair_with(events, Value::clone)
}

/// Like [`pair`], but with null as input and output, for callers that read both in the events: copying many long lists
/// takes several times as long as the rest.
pub fn pair_without_values<'a>(events: impl IntoIterator<Item = &'a Event>) -> Result<Vec<Operation>, PairError> {
    pair_with(events, |_| Value::Null)
}

fn pair_with<'a>(
    events: impl IntoIterator<Item = &'a Event>,
    copy: impl Fn(&Value) -> Value,
) -> Result<Vec<Operation>, PairError> {
    let mut operations: Vec<Operation> = Vec::new();
    let mut open: BTreeMap<ProcessId, usize> = BTreeMap::new();
    let mut previous: Option<Seq> = None;
    for event in events {
        let seq = event.seq();
        if let Some(previous) = previous.filter(|previous| *previous >= seq) {
            return Err(PairError::OutOfOrder { seq, previous });
        }
        previous = Some(seq);
        let (ending, completion) = match event {
            Event::Invoke(invocation) => {
                let process = invocation.process;
                if let Some(index) = open.insert(process, operations.len()) {
                    return Err(PairError::StillOpen {
                        seq,
                        process,
                        open: operations[index].invoked,
                    });
                }

                let session = continued_session((&invocation.input).into());
                let input = copy(&invocation.input);
                operations.push(Operation {
                    process: session.unwrap_or(process),
                    node: invocation.node,
                    function: invocation.function.clone(),
                    input: if session.is_some() {
                        without_session(input)
                    } else {
                        input
                    },
                    invoked: seq,
                    invoked_ns: invocation.time_ns,
                    ending: Ending::Info,
                    completed: None,
                    completed_ns: None,
                    output: Value::Null,
                    revision: None,
                    term: None,
                    member: None,
                    cause: None,
                });
                continue;
            }
            Event::Ok(completion) => (Ending::Ok, completion),
            Event::Fail(completion) => (Ending::Fail, completion),
            Event::Info(completion) => (Ending::Info, completion),
            Event::Nemesis(_) | Event::Node(_) | Event::Leader(_) | Event::Phase(_) => continue,
        };
        let process = completion.process;
        let index = open.remove(&process).ok_or(PairError::NotInvoked { seq, process })?;
        let operation = &mut operations[index];
        operation.ending = ending;
        operation.completed = Some(seq);
        operation.completed_ns = Some(completion.time_ns);
        operation.output = copy(&completion.output);
        operation.revision = completion.revision;
        operation.term = completion.term;
        operation.member = completion.member;
        operation.cause = completion.cause.clone();
    }
    Ok(operations)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::{Completion, Invocation};

    fn invoke(seq: u64, process: u32) -> Event {
        Event::Invoke(Invocation {
            seq: Seq(seq),
            time_ns: seq,
            process: ProcessId(process),
            node: NodeId(1),
            function: "read".to_owned(),
            input: Value::Null,
        })
    }

    fn ok(seq: u64, process: u32) -> Event {
        Event::Ok(Completion {
            output: Value::Int(1),
            ..Completion::new(Seq(seq), seq, ProcessId(process))
        })
    }

    #[test]
    fn an_operation_without_completion_is_indeterminate() {
        let operations = pair(&[invoke(0, 1), invoke(1, 2), ok(2, 1)]).expect("a good history");
        assert_eq!(
            operations.iter().map(|operation| operation.ending).collect::<Vec<_>>(),
            [Ending::Ok, Ending::Info]
        );
        assert_eq!(operations[1].completed, None);
    }

    #[test]
    fn pairing_without_values_keeps_other_fields() {
        let events = [invoke(0, 1), invoke(1, 2), ok(2, 1)];
        let mut whole = pair(&events).expect("a good history");
        assert_eq!(whole[0].output, Value::Int(1));
        whole[0].output = Value::Null;
        assert_eq!(pair_without_values(&events), Ok(whole));
    }

    #[test]
    fn pairing_reports_inconsistent_events() {
        let error = |events: &[Event]| pair(events).expect_err("a contradiction");
        assert_eq!(
            error(&[invoke(0, 1), invoke(1, 1)]),
            PairError::StillOpen {
                seq: Seq(1),
                process: ProcessId(1),
                open: Seq(0)
            }
        );
        assert_eq!(
            error(&[ok(0, 1)]),
            PairError::NotInvoked {
                seq: Seq(0),
                process: ProcessId(1)
            }
        );
        assert_eq!(
            error(&[invoke(1, 1), ok(1, 1)]),
            PairError::OutOfOrder {
                seq: Seq(1),
                previous: Seq(1)
            }
        );
    }
}
