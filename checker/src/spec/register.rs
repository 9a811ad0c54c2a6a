//! Registers under many keys: read, write, compare-and-set, delete.
//!
//! | function | input | output when ok |
//! |---|---|---|
//! | `read` | `{"key":"k3"}` | the value, or null if absent |
//! | `write` | `{"key":"k3","value":17}` | null |
//! | `cas` | `{"key":"k3","expect":5,"value":17}`, `expect` null for *absent* | `{"swapped":true}`, or `{"swapped":false,"actual":9}` |
//! | `delete` | `{"key":"k3"}` | `{"deleted":true}`, or `{"deleted":false}` if absent |
//! | `remove` | `{"key":"k3"}` | null: a delete that does not report whether there was a value |
//!
//! `get` and `put` are other names for `read` and `write`.
//!
//! A value is a whole number or a string; a register holds null before it is written and after it is deleted. A failed
//! compare is an operation that succeeded and read `actual`.
//!
//! ```
//! use tribunal_checker::spec::{Register, Spec, register::{Action, Op, Ret}};
//! use tribunal_history::Value;
//!
//! let mut register = Register::default();
//! assert_eq!(register.invoke(&Op::write("k3", 17)), Ret::Written);
//! assert_eq!(register.invoke(&Op::cas("k3", 5, 18)), Ret::Differs(Value::Int(17)));
//! assert!(register.is_valid_step(&Op::read("k3"), &Ret::Value(Value::Int(17))));
//! ```

use std::sync::Arc;

use tribunal_history::{Ending, Operation, Text, Value, ValueView, format_short};

use super::fields::operation_key;
use super::words::{Request, Response, Words, Wrong};
use super::{Class, Fields, ParseOperation, Recorded, Spec};

/// The register under one key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Register(Value);

/// An operation on a register.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Op {
    /// The key of the register.
    pub key: Arc<str>,
    /// The function, with its arguments.
    pub action: Action,
}

impl Op {
    /// Creates a read.
    pub fn read(key: &str) -> Self {
        Self {
            key: key.into(),
            action: Action::Read,
        }
    }

    /// Creates a write.
    pub fn write(key: &str, value: impl Into<Value>) -> Self {
        Self {
            key: key.into(),
            action: Action::Write(value.into()),
        }
    }

    /// Creates a compare-and-set.
    pub fn cas(key: &str, expect: impl Into<Value>, value: impl Into<Value>) -> Self {
        Self {
            key: key.into(),
            action: Action::Cas {
                expect: expect.into(),
                value: value.into(),
            },
        }
    }
}

/// A function of a register, with its arguments.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// Returns the value.
    Read,
    /// Sets this value.
    Write(Value),
    /// Sets `value` if the register holds `expect`, and otherwise returns the current value.
    Cas {
        /// The expected value; null for an absent one.
        expect: Value,
        /// The new value.
        value: Value,
    },
    /// Removes the value.
    Delete,
}

impl Action {
    pub(crate) fn as_request(&self) -> Request<&Value> {
        match self {
            Self::Read => Request::Read,
            Self::Write(value) => Request::Write(value),
            Self::Cas { expect, value } => Request::Cas { expect, value },
            Self::Delete => Request::Delete,
        }
    }
}

/// The result of an operation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Ret {
    /// The value that a read returned.
    Value(Value),
    /// The result of a write.
    Written,
    /// The result of a compare-and-set that succeeded.
    Swapped,
    /// The result of a compare-and-set that failed: the current value.
    Differs(Value),
    /// The result of a delete: whether there was a value.
    Deleted(bool),
}

impl Spec for Register {
    type Op = Op;
    type Ret = Ret;

    fn invoke(&mut self, op: &Op) -> Ret {
        match &op.action {
            Action::Read => Ret::Value(self.0.clone()),
            Action::Write(value) => {
                self.0.clone_from(value);
                Ret::Written
            }
            Action::Cas { expect, value } if self.0 == *expect => {
                self.0.clone_from(value);
                Ret::Swapped
            }
            Action::Cas { .. } => Ret::Differs(self.0.clone()),
            Action::Delete => Ret::Deleted(!std::mem::take(&mut self.0).is_null()),
        }
    }

    fn is_valid_step(&mut self, op: &Op, ret: &Ret) -> bool {
        match (&op.action, ret) {
            (Action::Read, Ret::Value(value)) => self.0 == *value,
            (Action::Cas { expect, .. }, Ret::Differs(actual)) => self.0 == *actual && expect != actual,
            _ => self.invoke(op) == *ret,
        }
    }

    fn partition(op: &Op) -> Option<&str> {
        Some(&op.key)
    }

    fn class(op: &Op, ret: Option<&Ret>) -> Class {
        match (&op.action, ret) {
            (Action::Read, Some(Ret::Value(value))) => Class::Read(Some(value.clone())),
            (Action::Read, None) => Class::Read(None),
            (Action::Write(value), None | Some(Ret::Written)) => Class::Write(value.clone()),
            (Action::Cas { expect, value }, None | Some(Ret::Swapped)) => Class::Update {
                from: expect.clone(),
                to: value.clone(),
            },
            (Action::Cas { .. }, Some(Ret::Differs(actual))) => Class::Read(Some(actual.clone())),
            (Action::Delete, None) => Class::Write(Value::Null),
            // It observed that there was a value, but not which one. No class expresses that.
            (Action::Delete, Some(Ret::Deleted(true))) => Class::Opaque,
            (Action::Delete, Some(Ret::Deleted(false))) => Class::Read(Some(Value::Null)),
            _ => Class::Opaque,
        }
    }

    fn weaken(op: &Op, ret: Option<&Ret>) -> Option<(Op, Option<Ret>)> {
        match (&op.action, ret) {
            (Action::Cas { value, .. }, None | Some(Ret::Swapped)) => {
                Some((Op::write(&op.key, value.clone()), ret.map(|_| Ret::Written)))
            }
            _ => None,
        }
    }

    fn value(&self) -> Value {
        self.0.clone()
    }
}

impl Recorded for Register {
    const NAME: &'static str = "register";
    const SUMMARY: &'static str = "a register under each key: read, write, compare-and-set, delete";

    fn parse(operation: &Operation) -> Result<(Op, Option<Ret>), ParseOperation> {
        let fields = Fields::of::<Self>(operation);
        let request = Self::asked(&operation.function, (&operation.input).into(), ValueView::to_value);
        let (key, request) = request.map_err(|wrong| fields.wrong_words(wrong))?;
        let action = match request {
            Request::Read => Action::Read,
            Request::Write(value) => Action::Write(value),
            Request::Cas { expect, value } => Action::Cas { expect, value },
            Request::Delete => Action::Delete,
        };
        let op = Op {
            key: key.unwrap_or_default().into(),
            action,
        };
        let ret = Self::answer(&op, operation)?;
        Ok((op, ret))
    }

    fn answer(op: &Op, operation: &Operation) -> Result<Option<Ret>, ParseOperation> {
        let fields = Fields::of::<Self>(operation);
        if !fields.is_done() {
            return Ok(None);
        }
        let response = Self::told(&op.action.as_request(), (&operation.output).into());
        let response = response.map_err(|wrong| fields.wrong_words(wrong))?;
        Ok(Some(match response.map(ValueView::to_value) {
            Response::Value(value) => Ret::Value(value),
            Response::Written => Ret::Written,
            Response::Swapped => Ret::Swapped,
            Response::Differs(Some(actual)) => Ret::Differs(actual),
            Response::Differs(None) => return Err(fields.wrong_output(SWAPPED)),
            Response::Deleted(was_there) => Ret::Deleted(was_there),
        }))
    }

    fn label(operation: &Operation) -> String {
        let field = |name: &str| operation.input.get(name).cloned().unwrap_or_default();
        let key = Text::data(operation_key(operation));
        let value = field("value");
        let done = operation.ending == Ending::Ok;
        match operation.function.as_str() {
            read @ ("read" | "get") if done => format_short!("{read} {key} → {}", operation.output),
            write @ ("write" | "put") => format_short!("{write} {key} = {value}"),
            "cas" => {
                let expect = field("expect");
                match operation.output.get("actual").filter(|_| done) {
                    Some(actual) => format_short!("cas {key} {expect} → {value}, rejected (found {actual})"),
                    None => format_short!("cas {key} {expect} → {value}"),
                }
            }
            "delete" if done && operation.output.get("deleted").and_then(Value::as_bool) == Some(false) => {
                format_short!("delete {key}, not found")
            }
            other => format_short!("{other} {key}"),
        }
    }

    fn refusal(&self, op: &Op, ret: &Ret) -> Option<String> {
        let key = super::fields::key_in_sentence(&op.key);
        let now = &self.0;
        match (&op.action, ret) {
            (Action::Read, Ret::Value(value)) | (Action::Cas { .. }, Ret::Differs(value)) if value != now => {
                Some(format_short!("the value of {key} was {now}, not {value}"))
            }
            (Action::Cas { expect, .. }, Ret::Differs(_)) if expect == now => Some(format_short!(
                "the compare-and-set was rejected, although the value of {key} was {now} as expected"
            )),
            (Action::Cas { expect, .. }, Ret::Swapped) if expect != now => Some(format_short!(
                "the compare-and-set succeeded, although the value of {key} was {now}, not {expect}"
            )),
            (Action::Delete, Ret::Deleted(true)) if now.is_null() => Some(format_short!(
                "the delete reported a deleted key, although the value of {key} was {now}"
            )),
            (Action::Delete, Ret::Deleted(false)) if !now.is_null() => Some(format_short!(
                "the delete found nothing, although the value of {key} was {now}"
            )),
            _ => None,
        }
    }
}

impl Words for Register {
    #[inline]
    fn asked<'a, V>(
        function: &str,
        input: ValueView<'a>,
        of: impl Fn(ValueView<'a>) -> V,
    ) -> Result<(Option<&'a str>, Request<V>), Wrong> {
        let key = input.get("key").and_then(ValueView::as_text);
        let key = key.ok_or(Wrong::Input("an input with \"key\", a string"))?;
        let request = match function {
            "read" | "get" => Request::Read,
            "write" | "put" => Request::Write(of(parse_new_value(input)?)),
            "cas" => {
                let expect = input
                    .get("expect")
                    .ok_or(Wrong::Input("an input with \"expect\", a value or null"))?;
                Request::Cas {
                    expect: of(as_scalar_or_null(expect).ok_or(Wrong::Input("a value or null as \"expect\""))?),
                    value: of(parse_new_value(input)?),
                }
            }
            "delete" => Request::Delete,
            "remove" => Request::Write(of(ValueView::Null)),
            _ => return Err(Wrong::Function("read, write, cas or delete")),
        };
        Ok((Some(key), request))
    }

    #[inline]
    fn told<'a, V>(request: &Request<V>, output: ValueView<'a>) -> Result<Response<ValueView<'a>>, Wrong> {
        match request {
            Request::Read => as_scalar_or_null(output)
                .map(Response::Value)
                .ok_or(Wrong::Output("a value or null as output")),
            Request::Write(_) if output.is_null() => Ok(Response::Written),
            Request::Write(_) => Err(Wrong::Output("null as output")),
            Request::Cas { .. } => match (output.get("swapped"), output.get("actual")) {
                (Some(ValueView::Bool(true)), None) => Ok(Response::Swapped),
                (Some(ValueView::Bool(false)), Some(actual)) => {
                    let actual = as_scalar_or_null(actual).ok_or(Wrong::Output(SWAPPED))?;
                    Ok(Response::Differs(Some(actual)))
                }
                _ => Err(Wrong::Output(SWAPPED)),
            },
            Request::Delete => match output.get("deleted") {
                Some(ValueView::Bool(was_there)) => Ok(Response::Deleted(was_there)),
                _ => Err(Wrong::Output("{\"deleted\":true} or {\"deleted\":false} as output")),
            },
        }
    }
}

/// Returns the new value of a register.
#[inline(always)]
fn parse_new_value(input: ValueView<'_>) -> Result<ValueView<'_>, Wrong> {
    match input.get("value") {
        Some(value @ (ValueView::Int(_) | ValueView::Text(_) | ValueView::Literal(_))) => Ok(value),
        _ => Err(Wrong::Input("an input with \"value\", an integer or a string")),
    }
}

/// The outputs of a compare-and-set, for error messages.
const SWAPPED: &str = "{\"swapped\":true} or {\"swapped\":false,\"actual\":VALUE} as output";

fn as_scalar_or_null(value: ValueView<'_>) -> Option<ValueView<'_>> {
    let is_single = matches!(
        value,
        ValueView::Null | ValueView::Int(_) | ValueView::Text(_) | ValueView::Literal(_)
    );
    is_single.then_some(value)
}
