//! Borrowed events, for checkers that read millions of operations and keep none of them.
//!
//! They have the fields that checkers need. No event needs an allocation, whatever it was read from.

use crate::event::{Completion, Ending, Event};
pub use crate::flat::Flat;
use crate::flat::FlatList;
use crate::id::{ProcessId, Revision, Seq};
use crate::value::Value;

/// A borrowed [`Event`].
#[derive(Clone, Copy, Debug)]
pub enum EventView<'a> {
    /// The invocation of an operation.
    Invoke(InvocationView<'a>),
    /// The completion of an operation.
    End(CompletionView<'a>),
    /// Any event that is not part of an operation.
    Other(&'a Event),
}

/// A borrowed invocation.
#[derive(Clone, Copy, Debug)]
pub struct InvocationView<'a> {
    /// Sequence number.
    pub seq: Seq,
    /// Nanoseconds since the start of the run.
    pub time_ns: u64,
    /// The process that sends the request.
    pub process: ProcessId,
    /// Name of the operation.
    pub function: &'a str,
    /// The arguments.
    pub input: ValueView<'a>,
}

/// A borrowed completion.
#[derive(Clone, Copy, Debug)]
pub struct CompletionView<'a> {
    /// Sequence number.
    pub seq: Seq,
    /// Nanoseconds since the start of the run.
    pub time_ns: u64,
    /// The process that sent the request.
    pub process: ProcessId,
    /// The outcome.
    pub ending: Ending,
    /// The result.
    pub output: ValueView<'a>,
    /// Revision of the store in the response's header.
    pub revision: Option<Revision>,
}

/// A borrowed [`Value`].
#[derive(Clone, Copy, Debug)]
pub enum ValueView<'a> {
    /// No value.
    Null,
    /// A boolean.
    Bool(bool),
    /// An integer.
    Int(i64),
    /// A string.
    Text(&'a str),
    /// A single value of another type, as written in EDN.
    Literal(&'a str),
    /// A list, a set or a map in a [`Value`].
    Tree(&'a Value),
    /// A list, a set or a map in flat memory.
    Flat(Flat<'a>),
}

impl EventView<'_> {
    /// Returns the sequence number.
    #[inline]
    pub fn seq(&self) -> Seq {
        match self {
            Self::Invoke(invocation) => invocation.seq,
            Self::End(completion) => completion.seq,
            Self::Other(event) => event.seq(),
        }
    }
}

impl<'a> From<&'a Event> for EventView<'a> {
    fn from(event: &'a Event) -> Self {
        match event {
            Event::Invoke(invocation) => Self::Invoke(InvocationView {
                seq: invocation.seq,
                time_ns: invocation.time_ns,
                process: invocation.process,
                function: &invocation.function,
                input: (&invocation.input).into(),
            }),
            Event::Ok(completion) => Self::End(CompletionView::new(Ending::Ok, completion)),
            Event::Fail(completion) => Self::End(CompletionView::new(Ending::Fail, completion)),
            Event::Info(completion) => Self::End(CompletionView::new(Ending::Info, completion)),
            Event::Nemesis(_) | Event::Node(_) | Event::Leader(_) | Event::Phase(_) => Self::Other(event),
        }
    }
}

impl<'a> CompletionView<'a> {
    fn new(ending: Ending, completion: &'a Completion) -> Self {
        Self {
            seq: completion.seq,
            time_ns: completion.time_ns,
            process: completion.process,
            ending,
            output: (&completion.output).into(),
            revision: completion.revision,
        }
    }
}

impl<'a> ValueView<'a> {
    /// Returns the value of `name`, if this is a map that has it.
    #[inline(always)]
    pub fn get(self, name: &str) -> Option<Self> {
        match self {
            Self::Flat(flat) => flat.get(name),
            Self::Tree(value) => value.get(name).map(Self::from),
            _ => None,
        }
    }

    /// Returns the string, if this is one.
    #[inline]
    pub fn as_text(self) -> Option<&'a str> {
        match self {
            Self::Text(text) => Some(text),
            _ => None,
        }
    }

    /// Returns the name, if this is a string or a keyword; see [`Value::as_name`].
    #[inline]
    pub fn as_name(self) -> Option<&'a str> {
        match self {
            Self::Text(name) => Some(name.trim_prefix(':')),
            Self::Literal(name) => name.strip_prefix(':'),
            _ => None,
        }
    }

    /// Returns the elements, if this is a list.
    #[inline]
    pub fn as_list(self) -> Option<impl ExactSizeIterator<Item = Self>> {
        match self {
            Self::Tree(Value::List(list)) => Some(Elements::Tree(list.iter())),
            Self::Flat(flat) => flat.as_list().map(Elements::Flat),
            _ => None,
        }
    }

    /// Returns true if this is the same value as `other`.
    #[inline(always)]
    pub fn equals(self, other: &Value) -> bool {
        match (self, other) {
            (Self::Int(one), Value::Int(other)) => one == *other,
            (Self::Text(one), Value::Text(other)) | (Self::Literal(one), Value::Literal(other)) => one == other,
            (Self::Tree(one), _) => one == other,
            _ => self.to_value() == *other,
        }
    }

    /// Returns true if there is no value.
    #[inline]
    pub fn is_null(self) -> bool {
        matches!(self, Self::Null)
    }

    /// Returns an owned copy.
    #[inline]
    pub fn to_value(self) -> Value {
        match self {
            Self::Null => Value::Null,
            Self::Bool(truth) => Value::Bool(truth),
            Self::Int(number) => Value::Int(number),
            Self::Text(text) => Value::Text(text.to_owned()),
            Self::Literal(text) => Value::Literal(text.to_owned()),
            Self::Tree(value) => value.clone(),
            Self::Flat(flat) => flat.to_value(),
        }
    }
}

/// The elements of a borrowed list.
enum Elements<'a> {
    Tree(std::slice::Iter<'a, Value>),
    Flat(FlatList<'a>),
}

impl<'a> Iterator for Elements<'a> {
    type Item = ValueView<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        match self {
            Self::Tree(elements) => elements.next().map(ValueView::from),
            Self::Flat(elements) => elements.next(),
        }
    }

    #[inline]
    fn size_hint(&self) -> (usize, Option<usize>) {
        let left = match self {
            Self::Tree(elements) => elements.len(),
            Self::Flat(elements) => elements.left as usize,
        };
        (left, Some(left))
    }
}

impl ExactSizeIterator for Elements<'_> {}

impl<'a> From<&'a Value> for ValueView<'a> {
    #[inline]
    fn from(value: &'a Value) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::Bool(truth) => Self::Bool(*truth),
            Value::Int(number) => Self::Int(*number),
            Value::Text(text) => Self::Text(text),
            Value::Literal(text) => Self::Literal(text),
            Value::List(_) | Value::Set(_) | Value::Map(_) => Self::Tree(value),
        }
    }
}
