//! Strings under keys: get, put, append, delete.
//!
//! | function | input | output when ok |
//! |---|---|---|
//! | `get` | `{"key":"k"}` | the string; `""` or null if absent |
//! | `put` | `{"key":"k","value":"x"}` | null |
//! | `append` | `{"key":"k","value":"y"}` | null |
//! | `delete` | `{"key":"k"}` | null |
//!
//! The history of a single string may leave out the key, which is then empty. An absent string and an empty one are the
//! same. A whole number is taken as its digits.
//!
//! ```
//! use tribunal_checker::spec::{Kv, Spec, kv::{Action, Op, Ret}};
//!
//! let op = |action| Op { key: "k".into(), action };
//! let mut kv = Kv::default();
//! kv.invoke(&op(Action::Put("x".into())));
//! kv.invoke(&op(Action::Append("y".into())));
//! assert_eq!(kv.invoke(&op(Action::Get)), Ret::Text("xy".into()));
//! ```

use ecow::EcoString;
use tribunal_history::{Operation, Value};

use super::{Class, Fields, ParseOperation, Recorded, Spec, Text};

/// The string under one key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Kv(Text);

/// An operation on one key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Op {
    /// The key.
    pub key: EcoString,
    /// The function, with its arguments.
    pub action: Action,
}

/// A function, with its arguments.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// Returns the string.
    Get,
    /// Replaces the string.
    Put(Text),
    /// Appends to the string.
    Append(Text),
    /// Removes the string.
    Delete,
}

/// The result of an operation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Ret {
    /// The result of a get.
    Text(Text),
    /// The result of any other operation.
    Done,
}

impl Spec for Kv {
    type Op = Op;
    type Ret = Ret;

    fn invoke(&mut self, op: &Op) -> Ret {
        match &op.action {
            Action::Get => return Ret::Text(self.0.clone()),
            Action::Put(text) => self.0 = text.clone(),
            Action::Append(text) => self.0.push(text),
            Action::Delete => *self = Self::default(),
        }
        Ret::Done
    }

    // Does not call `invoke`: the branch on the operation cannot be predicted, and taking it twice costs as much as the
    // step.
    #[inline]
    fn is_valid_step(&mut self, op: &Op, ret: &Ret) -> bool {
        match &op.action {
            Action::Get => return matches!(ret, Ret::Text(text) if self.0 == *text),
            Action::Put(text) => self.0 = text.clone(),
            Action::Append(text) => self.0.push(text),
            Action::Delete => *self = Self::default(),
        }
        *ret == Ret::Done
    }

    fn partition(op: &Op) -> Option<&str> {
        Some(&op.key)
    }

    fn class(op: &Op, ret: Option<&Ret>) -> Class {
        match (&op.action, ret) {
            (Action::Get, Some(Ret::Text(text))) => Class::Read(Some(text.as_str().into())),
            (Action::Get, None) => Class::Read(None),
            (Action::Put(text), _) => Class::Write(text.as_str().into()),
            (Action::Delete, _) => Class::Write("".into()),
            (Action::Append(text), _) => Class::Grow(text.as_str().into()),
            _ => Class::Opaque,
        }
    }

    fn is_read(op: &Op, _: Option<&Ret>) -> bool {
        matches!(op.action, Action::Get)
    }

    fn grows(from: &Value, to: &Value) -> bool {
        match (from, to) {
            (Value::Text(from), Value::Text(to)) => to.starts_with(from),
            _ => true,
        }
    }

    fn may_grow_to(&self, to: &Value) -> bool {
        to.as_text().is_none_or(|to| to.starts_with(self.0.as_str()))
    }

    fn value(&self) -> Value {
        self.0.as_str().into()
    }
}

impl Recorded for Kv {
    const NAME: &'static str = "kv";
    const SUMMARY: &'static str = "a string under each key: get, put, append, delete";

    fn parse(operation: &Operation) -> Result<(Op, Option<Ret>), ParseOperation> {
        let fields = Fields::of::<Self>(operation);
        let key = match operation.input.get("key") {
            None => Default::default(),
            Some(_) => fields.key()?.into(),
        };
        let given = || {
            let wrong = || fields.wrong_input("an input with \"value\", a string or an integer");
            value_to_text(fields.value()?).ok_or_else(wrong)
        };
        let action = match operation.function.as_str() {
            "get" => Action::Get,
            "put" => Action::Put(given()?),
            "append" => Action::Append(given()?),
            "delete" => Action::Delete,
            _ => return Err(fields.wrong_function("get, put, append or delete")),
        };
        let ret = match (&action, fields.is_done()) {
            (_, false) => None,
            (Action::Get, true) => {
                let wrong = || fields.wrong_output("a string, an integer or null as output");
                Some(Ret::Text(value_to_text(&operation.output).ok_or_else(wrong)?))
            }
            (_, true) => {
                fields.no_output()?;
                Some(Ret::Done)
            }
        };
        Ok((Op { key, action }, ret))
    }

    fn refusal(&self, op: &Op, ret: &Ret) -> Option<String> {
        match (&op.action, ret) {
            (Action::Get, Ret::Text(text)) if self.0 != *text => {
                let [now, seen] = excerpts_at_difference(self.0.as_str(), text.as_str());
                Some(format!("the value was {now:?}, not {seen:?}"))
            }
            _ => None,
        }
    }
}

/// Shortens two strings for people: if they have a long common prefix, they start shortly before the difference.
fn excerpts_at_difference(one: &str, other: &str) -> [String; 2] {
    const BEFORE: usize = 12;
    const SHOWN_MAX: usize = 60;
    let same = one
        .chars()
        .zip(other.chars())
        .take_while(|(one, other)| one == other)
        .count();
    let left_out = if same > 2 * BEFORE { same - BEFORE } else { 0 };
    [one, other].map(|text| {
        let before = if left_out > 0 { "…" } else { "" };
        let shown: String = text.chars().skip(left_out).take(SHOWN_MAX).collect();
        let after = if text.chars().nth(left_out + SHOWN_MAX).is_some() {
            "…"
        } else {
            ""
        };
        format!("{before}{shown}{after}")
    })
}

/// Converts a value to a string: a number to its digits, any other single value as it is written, null to the empty
/// string.
fn value_to_text(value: &Value) -> Option<Text> {
    match value {
        Value::Null => Some(Text::default()),
        Value::Text(text) | Value::Literal(text) => Some(text.as_str().into()),
        Value::Int(number) => Some(number.to_string().into()),
        _ => None,
    }
}
