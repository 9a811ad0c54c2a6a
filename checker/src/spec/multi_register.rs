//! Several registers that are read and written together.
//!
//! | function | input | output when ok |
//! |---|---|---|
//! | `txn` | `{"value":[["read","x",null],["write","y",2]]}` | the same list, with the values read in place of null |
//!
//! A transaction takes effect atomically, its parts in order. `r` and `w` stand for `read` and `write`, and so do
//! Jepsen's keywords. As in Knossos' model of the same name, a read whose output is null says nothing. The initial
//! values are not recorded: a register that was not written yet holds the value that is first read from it.
//!
//! ```
//! use tribunal_checker::spec::{MultiRegister, Spec, multi_register::{Op, Part}};
//!
//! let mut registers = MultiRegister::default();
//! registers.invoke(&Op(vec![Part::write("x", 1), Part::write("y", 2)]));
//! let both = Op(vec![Part::read("x"), Part::read("y")]);
//! assert!(registers.clone().is_valid_step(&both, &vec![Some(1.into()), Some(2.into())]));
//! assert!(!registers.is_valid_step(&both, &vec![Some(1.into()), Some(3.into())]));
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tribunal_history::{Operation, Value, format_short};

use super::fields::{as_list, split_step};
use super::{Class, Fields, ParseOperation, Recorded, Spec};

/// The values of the registers, as far as they are known.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct MultiRegister(BTreeMap<Arc<str>, Value>);

/// A transaction.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Op(pub Vec<Part>);

/// One part of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Part {
    /// The key of the register.
    pub key: Arc<str>,
    /// The new value; none for a read.
    pub write: Option<Value>,
}

impl Part {
    /// Creates a read.
    pub fn read(key: &str) -> Self {
        Self {
            key: key.into(),
            write: None,
        }
    }

    /// Creates a write.
    pub fn write(key: &str, value: impl Into<Value>) -> Self {
        Self {
            key: key.into(),
            write: Some(value.into()),
        }
    }
}

impl Spec for MultiRegister {
    type Op = Op;
    /// The value that each part read; none for a write, and where it is not known.
    type Ret = Vec<Option<Value>>;

    fn invoke(&mut self, op: &Op) -> Self::Ret {
        op.0.iter()
            .map(|part| match &part.write {
                Some(value) => {
                    self.0.insert(part.key.clone(), value.clone());
                    None
                }
                None => self.0.get(&part.key).cloned(),
            })
            .collect()
    }

    fn is_valid_step(&mut self, op: &Op, ret: &Self::Ret) -> bool {
        ret.len() == op.0.len()
            && op.0.iter().zip(ret).all(|(part, seen)| match (&part.write, seen) {
                (Some(value), _) => {
                    self.0.insert(part.key.clone(), value.clone());
                    true
                }
                (None, Some(seen)) => self.0.entry(part.key.clone()).or_insert_with(|| seen.clone()) == seen,
                (None, None) => true,
            })
    }

    fn class(op: &Op, ret: Option<&Self::Ret>) -> Class {
        let says_nothing = ret.is_none_or(|ret| ret.iter().all(Option::is_none));
        if says_nothing && op.0.iter().all(|part| part.write.is_none()) {
            Class::Read(None)
        } else {
            Class::Opaque
        }
    }

    /// The registers are independent of each other.
    fn parts(op: &Op, _: Option<&Self::Ret>) -> Vec<Value> {
        op.0.iter().map(|part| (&*part.key).into()).collect()
    }

    fn within(op: &Op, ret: Option<&Self::Ret>, kept: &BTreeSet<Value>) -> Option<(Op, Option<Self::Ret>)> {
        let stays = |part: &Part| kept.contains(&(&*part.key).into());
        let parts: Vec<Part> = op.0.iter().filter(|part| stays(part)).cloned().collect();
        let ret = ret.map(|ret| {
            let seen = op.0.iter().zip(ret).filter(|(part, _)| stays(part));
            seen.map(|(_, value)| value.clone()).collect()
        });
        (!parts.is_empty()).then_some((Op(parts), ret))
    }

    fn value(&self) -> Value {
        Value::Map(
            self.0
                .iter()
                .map(|(key, value)| (key.to_string(), value.clone()))
                .collect(),
        )
    }
}

impl Recorded for MultiRegister {
    const NAME: &'static str = "multi-register";
    const SUMMARY: &'static str = "several registers, read and written together: txn";
    const HAS_KEYS: bool = true;

    fn parse(operation: &Operation) -> Result<(Op, Option<Self::Ret>), ParseOperation> {
        let fields = Fields::of::<Self>(operation);
        if operation.function != "txn" {
            return Err(fields.wrong_function("txn"));
        }
        let wrong = || {
            fields.wrong_input("an input with \"value\", a list of [\"read\", KEY, null] and [\"write\", KEY, VALUE]")
        };
        let parts = parse_steps(fields.value()?).ok_or_else(wrong)?;
        let wrong = || fields.wrong_output("the input list with the values read as output");
        let ret = || parse_read_values(&parts, &operation.output).ok_or_else(wrong);
        let ret = fields.is_done().then(ret).transpose()?;
        let op = parts.into_iter().map(|(part, _)| part).collect();
        Ok((Op(op), ret))
    }

    fn observes(_: &Op, ret: &Self::Ret) -> bool {
        ret.iter().any(Option::is_some)
    }

    fn refusal(&self, op: &Op, ret: &Self::Ret) -> Option<String> {
        let mut now = self.clone();
        op.0.iter().zip(ret).find_map(|(part, seen)| {
            let held = match &part.write {
                Some(value) => return now.0.insert(part.key.clone(), value.clone()).and(None),
                None => now.0.get(&part.key)?,
            };
            let seen = seen.as_ref().filter(|seen| *seen != held)?;
            Some(format_short!("the value of {} was {held}, not {seen}", part.key))
        })
    }
}

/// Parses the parts of a transaction, each with the value in it.
fn parse_steps(steps: &Value) -> Option<Vec<(Part, &Value)>> {
    let parts = as_list(steps)?.iter().map(|part| {
        let (function, key, value) = split_step(part)?;
        let write = match function {
            "read" | "r" => None,
            "write" | "w" => Some(value.clone()),
            _ => return None,
        };
        // A string has quotes where it would be another key without them.
        let key = key.to_string().into();
        Some((Part { key, write }, value))
    });
    parts.collect()
}

/// Returns the values read, if the output has the same parts as the input.
fn parse_read_values(request: &[(Part, &Value)], output: &Value) -> Option<Vec<Option<Value>>> {
    let response = parse_steps(output)?;
    let same = itertools::equal(response.iter().map(|one| &one.0), request.iter().map(|one| &one.0));
    let read = |(part, value): &(Part, &Value)| (part.write.is_none() && !value.is_null()).then(|| (*value).clone());
    same.then(|| response.iter().map(read).collect())
}
