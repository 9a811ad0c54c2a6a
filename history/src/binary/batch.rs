//! Events that are read together into reused memory.

use crate::event::{Cause, CauseCode, Completion, Ending, Event, Invocation, completion_event};
use crate::flat::{FlatValueStore, Span};
use crate::id::{MemberId, NodeId, ProcessId, Revision, Seq, Term};
use crate::value::Value;
use crate::view::{CompletionView, EventView, InvocationView, ValueView};

/// Some consecutive events of a history, with all that they refer to: see [`Reader::next_batch`].
///
/// [`Reader::next_batch`]: super::Reader::next_batch
#[derive(Debug, Default)]
pub struct Batch {
    pub(super) heads: Vec<EventHeader>,
    /// Inputs and outputs of the events, and all strings.
    pub(super) store: FlatValueStore,
    /// Fields of completions besides their outputs; only for completions that have any.
    pub(super) extras: Vec<CompletionDetails>,
    /// Events that are not part of an operation.
    pub(super) others: Vec<Event>,
}

/// An event without the data that it refers to. There are many, so it is small.
#[derive(Clone, Copy, Debug)]
pub(super) enum EventHeader {
    Invoke {
        seq: Seq,
        time_ns: u64,
        process: ProcessId,
        node: NodeId,
        function: Span,
        /// Index of the input in the store.
        input: u32,
    },
    End {
        ending: Ending,
        seq: Seq,
        time_ns: u64,
        process: ProcessId,
        /// Index of the output in the store.
        output: u32,
        /// Index in `extras`, if it has one.
        extra: Option<u32>,
    },
    /// Index in `others`.
    Other(u32),
}

/// Fields of a completion besides its output.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CompletionDetails {
    pub revision: Option<Revision>,
    pub term: Option<Term>,
    pub member: Option<MemberId>,
    pub cause: Option<(CauseCode, Span)>,
}

/// Number of events at which a batch is full: more than a block written by Tribunal has, and few enough that a
/// malicious block needs little more memory than its own size.
const EVENTS_MAX: usize = 1 << 16;

/// Number of value nodes at which a batch is full.
const NODES_MAX: usize = 1 << 18;

impl Batch {
    /// Returns true if there are no events.
    pub fn is_empty(&self) -> bool {
        self.heads.is_empty()
    }

    /// Returns the events in order.
    pub fn views(&self) -> impl Iterator<Item = EventView<'_>> {
        self.heads.iter().map(|head| self.view(head))
    }

    #[inline]
    pub(super) fn view(&self, head: &EventHeader) -> EventView<'_> {
        match head {
            EventHeader::Invoke {
                seq,
                time_ns,
                process,
                function,
                input,
                ..
            } => EventView::Invoke(InvocationView {
                seq: *seq,
                time_ns: *time_ns,
                process: *process,
                function: function.as_str(&self.store.texts),
                input: self.store.view(*input),
            }),
            EventHeader::End {
                ending,
                seq,
                time_ns,
                process,
                output,
                extra,
            } => EventView::End(CompletionView {
                seq: *seq,
                time_ns: *time_ns,
                process: *process,
                ending: *ending,
                output: self.store.view(*output),
                revision: extra.and_then(|index| self.extras[index as usize].revision),
            }),
            EventHeader::Other(index) => EventView::Other(&self.others[*index as usize]),
        }
    }

    /// Returns the events in order, each with null as its input or output, and with a view of that value. This is for
    /// checkers that need all fields of an event, but not a copy of a long list.
    pub fn events_and_values(&self) -> impl Iterator<Item = (Event, ValueView<'_>)> {
        self.heads.iter().map(|head| {
            let value = match *head {
                EventHeader::Invoke { input: index, .. } | EventHeader::End { output: index, .. } => {
                    self.store.view(index)
                }
                EventHeader::Other(_) => ValueView::Null,
            };
            (self.to_event_with_value(head, |_| Value::Null), value)
        })
    }

    /// Returns an owned copy of an event.
    pub(super) fn to_event(&self, head: &EventHeader) -> Event {
        self.to_event_with_value(head, |index| self.store.view(index).to_value())
    }

    fn to_event_with_value(&self, head: &EventHeader, value: impl Fn(u32) -> Value) -> Event {
        let text = |text: Span| text.as_str(&self.store.texts).to_owned();
        match *head {
            EventHeader::Invoke {
                seq,
                time_ns,
                process,
                node,
                function,
                input,
            } => Event::Invoke(Invocation {
                seq,
                time_ns,
                process,
                node,
                function: text(function),
                input: value(input),
            }),
            EventHeader::End {
                ending,
                seq,
                time_ns,
                process,
                output,
                extra,
            } => {
                let CompletionDetails {
                    revision,
                    term,
                    member,
                    cause,
                } = extra.map_or_else(CompletionDetails::default, |index| self.extras[index as usize]);
                let completion = Completion {
                    seq,
                    time_ns,
                    process,
                    output: value(output),
                    revision,
                    term,
                    member,
                    cause: cause.map(|(code, words)| Cause {
                        code,
                        text: text(words),
                    }),
                };
                completion_event(ending, completion)
            }
            EventHeader::Other(index) => self.others[index as usize].clone(),
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.heads.len() >= EVENTS_MAX || self.store.nodes.len() >= NODES_MAX
    }

    pub(super) fn clear(&mut self) {
        self.heads.clear();
        self.store.nodes.clear();
        self.store.texts.clear();
        self.extras.clear();
        self.others.clear();
    }
}
