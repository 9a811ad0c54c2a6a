//! A queue without order: each value that is added comes out once, in any order.
//!
//! | function | input | output when ok |
//! |---|---|---|
//! | `enqueue` | `{"value":3}` | null |
//! | `dequeue` | null | the value |
//!
//! Without an order, each value is an object of its own, with a number of copies in the queue, and is checked separately.
//! A dequeue of an empty queue concerns all values at once; it must be recorded as a definite failure, as Jepsen does,
//! and says nothing. Nor does an indeterminate dequeue: removing a copy never makes another operation legal.
//!
//! ```
//! use tribunal_checker::spec::{Spec, UnorderedQueue, unordered_queue::{Op, Ret}};
//!
//! let mut copies = UnorderedQueue::default();
//! assert!(copies.is_valid_step(&Op::enqueue(3.into()), &Ret::Done));
//! assert!(copies.is_valid_step(&Op::dequeue(3.into()), &Ret::Done));
//! assert!(!copies.is_valid_step(&Op::dequeue(3.into()), &Ret::Done), "it came out once already");
//! ```

use std::sync::Arc;

use tribunal_history::{Operation, Value, format_short};

use super::fields::format_object_name;
use super::{Class, Fields, ParseOperation, Recorded, Spec};

/// The number of copies of one value in the queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct UnorderedQueue {
    copies: u64,
}

/// An operation on a queue, with the value that it concerns.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Op {
    /// Name of the value; none if it is not known which value was removed.
    value: Option<Arc<str>>,
    goes_in: bool,
}

impl Op {
    /// Adds this value.
    pub fn enqueue(value: Value) -> Self {
        Self {
            value: Some(format_object_name(&value).into()),
            goes_in: true,
        }
    }

    /// Removes a value, which was this one.
    pub fn dequeue(value: Value) -> Self {
        Self {
            value: Some(format_object_name(&value).into()),
            goes_in: false,
        }
    }
}

/// The result of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Ret {
    /// The operation succeeded.
    Done,
    /// The queue holds no copy of the value.
    Missing,
}

impl Spec for UnorderedQueue {
    type Op = Op;
    type Ret = Ret;

    fn invoke(&mut self, op: &Op) -> Ret {
        if op.goes_in {
            self.copies += 1;
        } else if self.copies == 0 {
            return Ret::Missing;
        } else {
            self.copies -= 1;
        }
        Ret::Done
    }

    fn partition(op: &Op) -> Option<&str> {
        op.value.as_deref()
    }

    fn class(op: &Op, _: Option<&Ret>) -> Class {
        match op.value {
            Some(_) => Class::Opaque,
            None => Class::Read(None),
        }
    }

    fn value(&self) -> Value {
        i64::try_from(self.copies).unwrap_or(i64::MAX).into()
    }
}

impl Recorded for UnorderedQueue {
    const NAME: &'static str = "unordered-queue";
    const SUMMARY: &'static str = "an unordered queue: enqueue, dequeue";
    const HAS_KEYS: bool = true;

    fn parse(operation: &Operation) -> Result<(Op, Option<Ret>), ParseOperation> {
        let fields = Fields::of::<Self>(operation);
        let op = match operation.function.as_str() {
            "enqueue" => {
                fields.no_output()?;
                Op::enqueue(fields.value()?.clone())
            }
            "dequeue" if !fields.is_done() => Op {
                value: None,
                goes_in: false,
            },
            "dequeue" if operation.output.is_null() => {
                return Err(fields.wrong_output("a value as output (record a dequeue from an empty queue as fail)"));
            }
            "dequeue" => Op::dequeue(operation.output.clone()),
            _ => return Err(fields.wrong_function("enqueue or dequeue")),
        };
        Ok((op, fields.is_done().then_some(Ret::Done)))
    }

    fn observes(op: &Op, _: &Ret) -> bool {
        !op.goes_in
    }

    fn refusal(&self, op: &Op, _: &Ret) -> Option<String> {
        let value = op.value.as_deref().filter(|_| !op.goes_in && self.copies == 0)?;
        Some(format_short!("the queue did not contain {value}"))
    }
}
