//! Requests to registers and their responses, parsed without copying.
//!
//! [`Register`](super::Register) and [`CasRegister`](super::CasRegister) differ in the values and results that they
//! allow, and in whether a key is required, but not in what an operation does. So code that follows millions of
//! operations can read them without building an [`Operation`](tribunal_history::Operation) or a specification's own
//! types for each.

use tribunal_history::{Value, ValueView};

use super::Recorded;

/// A request to a register. `V` is the representation of a value: borrowed, owned, or a numeric id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request<V> {
    /// Returns the value.
    Read,
    /// Sets this value.
    Write(V),
    /// Sets `value` if the register holds `expect`.
    Cas {
        /// The expected value.
        expect: V,
        /// The new value.
        value: V,
    },
    /// Removes the value.
    Delete,
}

/// The response of a register.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Response<V> {
    /// The current value.
    Value(V),
    /// The value was written.
    Written,
    /// The compare succeeded, and the value was set.
    Swapped,
    /// The compare failed. Holds the current value, if it was returned.
    Differs(Option<V>),
    /// The result of a delete: whether there was a value.
    Deleted(bool),
}

/// The part of a recorded operation that is malformed, with what was expected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wrong {
    /// The specification has no such function.
    Function(&'static str),
    /// The input is malformed.
    Input(&'static str),
    /// The output is malformed.
    Output(&'static str),
}

/// A specification of registers. Its [`Recorded::parse`] uses these methods.
pub trait Words: Recorded {
    /// Parses a request: the key, if there is one, and the request itself, with each value converted by `of`.
    fn asked<'a, V>(
        function: &str,
        input: ValueView<'a>,
        of: impl Fn(ValueView<'a>) -> V,
    ) -> Result<(Option<&'a str>, Request<V>), Wrong>;

    /// Parses the response to a request that succeeded.
    fn told<'a, V>(request: &Request<V>, output: ValueView<'a>) -> Result<Response<ValueView<'a>>, Wrong>;
}

impl<V> Request<V> {
    /// Converts the values.
    #[inline]
    pub fn map<W>(self, of: impl Fn(V) -> W) -> Request<W> {
        match self {
            Self::Read => Request::Read,
            Self::Write(value) => Request::Write(of(value)),
            Self::Cas { expect, value } => Request::Cas {
                expect: of(expect),
                value: of(value),
            },
            Self::Delete => Request::Delete,
        }
    }
}

impl Request<Value> {
    /// Returns the function and the input as they are recorded.
    pub fn recorded(self, key: Option<&str>) -> (&'static str, Value) {
        let key = key.map(|key| ("key", key.into()));
        let (function, values) = match self {
            Self::Read => ("read", [None, None]),
            Self::Write(value) => ("write", [None, Some(("value", value))]),
            Self::Cas { expect, value } => ("cas", [Some(("expect", expect)), Some(("value", value))]),
            Self::Delete => ("delete", [None, None]),
        };
        let input = key.into_iter().chain(values.into_iter().flatten());
        (function, Value::Map(input.collect()))
    }
}

impl<V> Response<V> {
    /// Converts the value.
    #[inline]
    pub fn map<W>(self, of: impl Fn(V) -> W) -> Response<W> {
        match self {
            Self::Value(value) => Response::Value(of(value)),
            Self::Written => Response::Written,
            Self::Swapped => Response::Swapped,
            Self::Differs(actual) => Response::Differs(actual.map(of)),
            Self::Deleted(was_there) => Response::Deleted(was_there),
        }
    }
}
