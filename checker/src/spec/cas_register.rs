//! A register with compare-and-set as Jepsen's tests record it: any value including nil, and one register or one per
//! key.
//!
//! | function | input | output when ok |
//! |---|---|---|
//! | `read` | null, or `{"key":"r"}` | the value; nil at first |
//! | `write` | `{"value":3}` | null |
//! | `cas` | `{"expect":3,"value":4}` | `{"swapped":true}`, `{"swapped":false}` or `{"swapped":false,"actual":9}` |
//!
//! `get` and `put` are other names for `read` and `write`, and `delete` writes nil.
//!
//! Each input may have a `key`. A failed compare that did not return the value still tells that the register did not
//! hold the expected one. If it is recorded as a definite failure, as Jepsen's tests do, it is ignored like any other.
//!
//! This is not a case of [`Register`](super::Register): the two accept different histories, and their public types
//! differ in the key, in deletes and in the result of a failed compare. [`words`](super::words) has what they share.
//!
//! ```
//! use tribunal_checker::spec::{CasRegister, Spec, cas_register::{Action, Op, Ret}};
//! use tribunal_history::Value;
//!
//! let op = |action| Op { key: None, action };
//! let mut register = CasRegister::default();
//! assert_eq!(register.invoke(&op(Action::Read)), Ret::Value(Value::Null));
//! assert_eq!(register.invoke(&op(Action::Write(3.into()))), Ret::Written);
//! let cas = op(Action::Cas { expect: 1.into(), value: 4.into() });
//! assert!(register.is_valid_step(&cas, &Ret::Differs(None)), "it holds 3, not 1");
//! assert!(!register.is_valid_step(&cas, &Ret::Swapped));
//! ```

use std::sync::Arc;

use tribunal_history::{Ending, Operation, Value, ValueView, format_short};

use super::fields::operation_key;
use super::words::{Request, Response, Words, Wrong};
use super::{Class, Fields, ParseOperation, Recorded, Spec};

/// The register.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct CasRegister(Value);

/// An operation on a register.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Op {
    /// The key of the register, where there are several.
    pub key: Option<Arc<str>>,
    /// The function, with its arguments.
    pub action: Action,
}

/// A function of a register, with its arguments.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// Returns the value.
    Read,
    /// Sets this value.
    Write(Value),
    /// Sets `value` if the register holds `expect`.
    Cas {
        /// The expected value.
        expect: Value,
        /// The new value.
        value: Value,
    },
}

impl Action {
    fn as_request(&self) -> Request<&Value> {
        match self {
            Self::Read => Request::Read,
            Self::Write(value) => Request::Write(value),
            Self::Cas { expect, value } => Request::Cas { expect, value },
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
    /// The result of a compare-and-set that failed, with the value that it found if it returned it.
    Differs(Option<Value>),
}

impl Spec for CasRegister {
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
            Action::Cas { .. } => Ret::Differs(Some(self.0.clone())),
        }
    }

    fn is_valid_step(&mut self, op: &Op, ret: &Ret) -> bool {
        match (&op.action, ret) {
            (Action::Read, Ret::Value(value)) => self.0 == *value,
            (Action::Cas { expect, .. }, Ret::Differs(actual)) => {
                self.0 != *expect && actual.as_ref().is_none_or(|actual| self.0 == *actual)
            }
            _ => self.invoke(op) == *ret,
        }
    }

    fn partition(op: &Op) -> Option<&str> {
        op.key.as_deref()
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
            (Action::Cas { .. }, Some(Ret::Differs(Some(actual)))) => Class::Read(Some(actual.clone())),
            (Action::Cas { expect, .. }, Some(Ret::Differs(None))) => Class::Differs(expect.clone()),
            _ => Class::Opaque,
        }
    }

    fn weaken(op: &Op, ret: Option<&Ret>) -> Option<(Op, Option<Ret>)> {
        match (&op.action, ret) {
            (Action::Cas { value, .. }, None | Some(Ret::Swapped)) => Some((
                Op {
                    key: op.key.clone(),
                    action: Action::Write(value.clone()),
                },
                ret.map(|_| Ret::Written),
            )),
            _ => None,
        }
    }

    fn value(&self) -> Value {
        self.0.clone()
    }
}

impl Recorded for CasRegister {
    const NAME: &'static str = "cas-register";
    const SUMMARY: &'static str =
        "a register as Jepsen records it: read, write, compare-and-set, nil, with or without keys";

    fn parse(operation: &Operation) -> Result<(Op, Option<Ret>), ParseOperation> {
        let fields = Fields::of::<Self>(operation);
        let request = Self::asked(&operation.function, (&operation.input).into(), ValueView::to_value);
        let (key, request) = request.map_err(|wrong| fields.wrong_words(wrong))?;
        let action = match request {
            Request::Read => Action::Read,
            Request::Write(value) => Action::Write(value),
            Request::Cas { expect, value } => Action::Cas { expect, value },
            Request::Delete => return Err(fields.wrong_function(FUNCTIONS)),
        };
        let key = key.map(Arc::from);
        let op = Op { key, action };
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
            Response::Differs(actual) => Ret::Differs(actual),
            Response::Deleted(_) => return Err(fields.wrong_function(FUNCTIONS)),
        }))
    }

    fn label(operation: &Operation) -> String {
        let field = |name: &str| operation.input.get(name).cloned().unwrap_or_default();
        let key = match operation_key(operation) {
            "" => String::new(),
            key => format_short!(" {}", super::fields::key_in_label(key)),
        };
        let done = operation.ending == Ending::Ok;
        match operation.function.as_str() {
            read @ ("read" | "get") if done => format_short!("{read}{key} → {}", operation.output),
            write @ ("write" | "put") if key.is_empty() => format_short!("{write} {}", field("value")),
            write @ ("write" | "put") => format_short!("{write}{key} = {}", field("value")),
            "cas" => {
                let request = format_short!("cas{key} {} → {}", field("expect"), field("value"));
                match (operation.output.get("swapped"), operation.output.get("actual")) {
                    (Some(Value::Bool(false)), Some(actual)) => format_short!("{request}, rejected (found {actual})"),
                    (Some(Value::Bool(false)), None) => format_short!("{request}, rejected"),
                    _ => request,
                }
            }
            other => format_short!("{other}{key}"),
        }
    }

    fn refusal(&self, op: &Op, ret: &Ret) -> Option<String> {
        let key = op.key.as_deref();
        let name = key.map_or_else(|| "the register".into(), super::fields::key_in_sentence);
        let now = &self.0;
        match (&op.action, ret) {
            (Action::Read, Ret::Value(value)) | (Action::Cas { .. }, Ret::Differs(Some(value))) if value != now => {
                Some(format_short!("the value of {name} was {now}, not {value}"))
            }
            (Action::Cas { expect, .. }, Ret::Differs(_)) if expect == now => Some(format_short!(
                "the compare-and-set was rejected, although the value of {name} was {now} as expected"
            )),
            (Action::Cas { expect, .. }, Ret::Swapped) if expect != now => Some(format_short!(
                "the compare-and-set succeeded, although the value of {name} was {now}, not {expect}"
            )),
            _ => None,
        }
    }
}

/// The functions, for error messages.
const FUNCTIONS: &str = "read, write or cas";

impl Words for CasRegister {
    #[inline]
    fn asked<'a, V>(
        function: &str,
        input: ValueView<'a>,
        of: impl Fn(ValueView<'a>) -> V,
    ) -> Result<(Option<&'a str>, Request<V>), Wrong> {
        let key = match input.get("key") {
            Some(ValueView::Text(key)) => Some(key),
            Some(_) => return Err(Wrong::Input("an input with \"key\", a string")),
            None => None,
        };
        let request = match function {
            "read" | "get" => Request::Read,
            "delete" => Request::Write(of(ValueView::Null)),
            "write" | "put" => match input.get("value") {
                None if function == "put" => Request::Write(of(ValueView::Null)),
                value => Request::Write(of(value.ok_or(Wrong::Input("an input with \"value\""))?)),
            },
            "cas" => match (input.get("expect"), input.get("value")) {
                (Some(expect), Some(value)) => Request::Cas {
                    expect: of(expect),
                    value: of(value),
                },
                _ => return Err(Wrong::Input("an input with \"expect\" and \"value\"")),
            },
            _ => return Err(Wrong::Function(FUNCTIONS)),
        };
        Ok((key, request))
    }

    #[inline]
    fn told<'a, V>(request: &Request<V>, output: ValueView<'a>) -> Result<Response<ValueView<'a>>, Wrong> {
        match request {
            Request::Read => Ok(Response::Value(output)),
            Request::Write(_) if output.is_null() => Ok(Response::Written),
            Request::Write(_) => Err(Wrong::Output("null as output")),
            Request::Cas { .. } => match (output.get("swapped"), output.get("actual")) {
                (Some(ValueView::Bool(true)), None) => Ok(Response::Swapped),
                (Some(ValueView::Bool(false)), actual) => Ok(Response::Differs(actual)),
                _ => Err(Wrong::Output("an output with \"swapped\", true or false")),
            },
            Request::Delete => Err(Wrong::Function(FUNCTIONS)),
        }
    }
}
