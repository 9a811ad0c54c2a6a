//! A first-in, first-out queue.
//!
//! | function | input | output when ok |
//! |---|---|---|
//! | `enqueue` | `{"value":3}` | null |
//! | `dequeue` | null | the value; null if the queue was empty |
//!
//! ```
//! use tribunal_checker::spec::{FifoQueue, Spec, fifo_queue::{Op, Ret}};
//!
//! let mut queue = FifoQueue::default();
//! queue.invoke(&Op::Enqueue(1.into()));
//! queue.invoke(&Op::Enqueue(2.into()));
//! assert_eq!(queue.invoke(&Op::Dequeue), Ret::Out(Some(1.into())));
//! ```

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use tribunal_history::{Operation, Value, format_short};

use super::{Class, Fields, ParseOperation, Passage, Recorded, Spec};

/// The values in the queue, the next one first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct FifoQueue(Arc<VecDeque<Value>>);

/// An operation on a queue.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Op {
    /// Adds this value at the end.
    Enqueue(Value),
    /// Removes the first value.
    Dequeue,
}

/// The result of an operation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Ret {
    /// The result of an enqueue.
    In,
    /// The result of a dequeue; none if the queue was empty.
    Out(Option<Value>),
}

impl Spec for FifoQueue {
    type Op = Op;
    type Ret = Ret;

    fn invoke(&mut self, op: &Op) -> Ret {
        match op {
            Op::Enqueue(value) => {
                Arc::make_mut(&mut self.0).push_back(value.clone());
                Ret::In
            }
            Op::Dequeue if self.0.is_empty() => Ret::Out(None),
            Op::Dequeue => Ret::Out(Arc::make_mut(&mut self.0).pop_front()),
        }
    }

    fn is_valid_step(&mut self, op: &Op, ret: &Ret) -> bool {
        // Comparing first avoids copying the queue.
        match (op, ret) {
            (Op::Dequeue, Ret::Out(out)) if self.0.front() != out.as_ref() => false,
            _ => self.invoke(op) == *ret,
        }
    }

    fn class(op: &Op, ret: Option<&Ret>) -> Class {
        match (op, ret) {
            (Op::Dequeue, Some(Ret::Out(None))) => Class::Read(Some(Value::List(Vec::new()))),
            _ => Class::Opaque,
        }
    }

    fn passage(op: &Op, ret: Option<&Ret>) -> Option<Passage> {
        Some(match (op, ret) {
            (Op::Enqueue(value), _) => Passage::In(value.clone()),
            (Op::Dequeue, Some(Ret::Out(out))) => Passage::Out(out.clone()),
            (Op::Dequeue, _) => Passage::OutUnseen,
        })
    }

    /// The order of some values does not depend on the values between them.
    fn parts(op: &Op, ret: Option<&Ret>) -> Vec<Value> {
        match (op, ret) {
            (Op::Enqueue(value), _) | (Op::Dequeue, Some(Ret::Out(Some(value)))) => vec![value.clone()],
            (Op::Dequeue, _) => Vec::new(),
        }
    }

    fn within(op: &Op, ret: Option<&Ret>, kept: &BTreeSet<Value>) -> Option<(Op, Option<Ret>)> {
        let stays = Self::parts(op, ret).iter().all(|value| kept.contains(value));
        stays.then(|| (op.clone(), ret.cloned()))
    }

    fn value(&self) -> Value {
        Value::List(self.0.iter().cloned().collect())
    }
}

impl Recorded for FifoQueue {
    const NAME: &'static str = "fifo-queue";
    const SUMMARY: &'static str = "a queue, first in first out: enqueue, dequeue";
    const HAS_KEYS: bool = true;

    fn parse(operation: &Operation) -> Result<(Op, Option<Ret>), ParseOperation> {
        let fields = Fields::of::<Self>(operation);
        let (op, ret) = match operation.function.as_str() {
            "enqueue" => {
                fields.no_output()?;
                (Op::Enqueue(fields.value()?.clone()), Ret::In)
            }
            "dequeue" => {
                let out = Some(&operation.output).filter(|value| !value.is_null());
                (Op::Dequeue, Ret::Out(out.cloned()))
            }
            _ => return Err(fields.wrong_function("enqueue or dequeue")),
        };
        Ok((op, fields.is_done().then_some(ret)))
    }

    fn observes(op: &Op, _: &Ret) -> bool {
        *op == Op::Dequeue
    }

    /// Each operation has only one possible result, so there is no need to try it on a copy of the state.
    fn corrected(&mut self, op: &Op, recorded: &Ret) -> Option<Ret> {
        Some(self.invoke(op)).filter(|ret| ret != recorded)
    }

    fn refusal(&self, op: &Op, ret: &Ret) -> Option<String> {
        let (Op::Dequeue, Ret::Out(out)) = (op, ret) else {
            return None;
        };
        match (self.0.front(), out) {
            (None, Some(out)) => Some(format_short!("the queue was empty, so it could not return {out}")),
            (Some(next), None) => Some(format_short!("the queue was not empty; its next value was {next}")),
            (Some(next), Some(out)) if next != out => Some(format_short!("the next value was {next}, not {out}")),
            _ => None,
        }
    }
}
