//! A counter: add to it, read it.
//!
//! | function | input | output when ok |
//! |---|---|---|
//! | `add` | `{"value":-2}` | null |
//! | `read` | null | the sum; 0 at first |
//!
//! ```
//! use tribunal_checker::spec::{Counter, Spec, counter::{Op, Ret}};
//!
//! let mut counter = Counter::default();
//! counter.invoke(&Op::Add(5));
//! counter.invoke(&Op::Add(-2));
//! assert_eq!(counter.invoke(&Op::Read), Ret::Sum(3));
//! ```

use tribunal_history::{Operation, Value};

use super::{Class, Fields, ParseOperation, Recorded, Spec};

/// The sum. Wider than the numbers added, so that no history overflows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Counter(i128);

/// An operation on a counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Op {
    /// Adds this number.
    Add(i64),
    /// Returns the sum.
    Read,
}

/// The result of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Ret {
    /// The result of an add.
    Added,
    /// The result of a read.
    Sum(i128),
}

fn sum_to_value(sum: i128) -> Value {
    i64::try_from(sum).map_or_else(|_| sum.to_string().into(), Value::Int)
}

impl Spec for Counter {
    type Op = Op;
    type Ret = Ret;

    fn invoke(&mut self, op: &Op) -> Ret {
        match op {
            Op::Add(more) => {
                self.0 += i128::from(*more);
                Ret::Added
            }
            Op::Read => Ret::Sum(self.0),
        }
    }

    fn class(op: &Op, ret: Option<&Ret>) -> Class {
        match (op, ret) {
            (Op::Read, Some(Ret::Sum(sum))) => Class::Read(Some(sum_to_value(*sum))),
            (Op::Read, _) => Class::Read(None),
            (Op::Add(_), _) => Class::Opaque,
        }
    }

    fn value(&self) -> Value {
        sum_to_value(self.0)
    }
}

impl Recorded for Counter {
    const NAME: &'static str = "counter";
    const SUMMARY: &'static str = "a counter: add, read";
    const HAS_KEYS: bool = true;

    fn parse(operation: &Operation) -> Result<(Op, Option<Ret>), ParseOperation> {
        let fields = Fields::of::<Self>(operation);
        match operation.function.as_str() {
            "add" => {
                fields.no_output()?;
                let wrong = || fields.wrong_input("an input with \"value\", an integer");
                let more = fields.value()?.as_int().ok_or_else(wrong)?;
                Ok((Op::Add(more), fields.is_done().then_some(Ret::Added)))
            }
            "read" if fields.is_done() => {
                let wrong = || fields.wrong_output("an integer as output");
                // A store that has no value before the first addition returns null.
                let sum = match &operation.output {
                    Value::Null => 0,
                    output => output.as_int().ok_or_else(wrong)?,
                };
                Ok((Op::Read, Some(Ret::Sum(sum.into()))))
            }
            "read" => Ok((Op::Read, None)),
            _ => Err(fields.wrong_function("add or read")),
        }
    }

    fn observes(op: &Op, _: &Ret) -> bool {
        *op == Op::Read
    }

    fn refusal(&self, op: &Op, ret: &Ret) -> Option<String> {
        match (op, ret) {
            (Op::Read, Ret::Sum(sum)) if *sum != self.0 => Some(format!("the counter was {}, not {sum}", self.0)),
            _ => None,
        }
    }
}
