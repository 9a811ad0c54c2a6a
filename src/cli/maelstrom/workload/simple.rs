//! Workloads without keys: echo, unique ids, broadcast, sets and counters.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use tribunal_history::Value;
use tribunal_maelstrom::Body;

use super::{Load, Op, READ_AGAIN_AFTER};

/// Sends texts that nodes must return.
pub struct Echo;

impl Load for Echo {
    fn next(&mut self, _: usize, rng: &mut ChaCha8Rng) -> Op {
        let text = format!("Please echo {}", rng.random_range(0..128));
        Op::update(
            Value::map([("value", text.as_str().into())]),
            Body::of_type("echo").with("echo", text),
        )
    }

    fn answered(&mut self, _: usize, _: &Op, answer: &Value) -> Result<Value, &'static str> {
        answer.get("echo").cloned().ok_or("an `echo`")
    }
}

/// Requests unique ids.
pub struct UniqueIds;

impl Load for UniqueIds {
    fn next(&mut self, _: usize, _: &mut ChaCha8Rng) -> Op {
        Op::update(Value::Null, Body::of_type("generate"))
    }

    fn answered(&mut self, _: usize, _: &Op, answer: &Value) -> Result<Value, &'static str> {
        let id = answer.get("id").filter(|id| !id.is_null());
        id.cloned().ok_or("an `id` that is not null")
    }
}

/// Adds numbers to a set that only grows, and reads it.
pub struct Growing {
    function: &'static str,
    /// The field with the element in a request.
    element: &'static str,
    /// The field with all elements in an answer.
    elements: &'static str,
    added: i64,
    /// Number of elements in all reads together.
    read: usize,
    shown: BTreeMap<usize, Shown>,
}

/// The reads of a worker.
#[derive(Clone, Copy, Debug, Default)]
struct Shown {
    /// Number of elements in its last read.
    elements: usize,
    /// Number of reads since the last one with new elements.
    unchanged: usize,
}

/// Number of reads without new elements after which a node counts as complete.
const UNCHANGED_MAX: usize = 3;

/// Largest number of elements that are recorded in reads. Each read has all elements added before, so their number
/// grows with the square of the run's length. Beyond the limit, nothing is read until the end.
const READ_MAX: usize = 5_000_000;

impl Growing {
    /// Creates a workload with these names for the function that adds, and for the fields of its messages.
    pub fn new(function: &'static str, element: &'static str, elements: &'static str) -> Self {
        Self {
            function,
            element,
            elements,
            added: 0,
            read: 0,
            shown: BTreeMap::new(),
        }
    }
}

fn read() -> Op {
    Op::read(Value::Null, Body::of_type("read"))
}

impl Load for Growing {
    fn next(&mut self, _: usize, rng: &mut ChaCha8Rng) -> Op {
        if self.read < READ_MAX && rng.random() {
            return read();
        }
        let element = self.added;
        self.added += 1;
        Op::update(
            Value::map([("value", element.into())]),
            Body::of_type(self.function).with(self.element, element),
        )
    }

    fn answered(&mut self, worker: usize, op: &Op, answer: &Value) -> Result<Value, &'static str> {
        if !op.is_read {
            return Ok(Value::Null);
        }
        let elements = answer.get(self.elements).and_then(Value::as_elements);
        let expected = match self.elements {
            "messages" => "a list of `messages`",
            _ => "a list as `value`",
        };
        let elements = elements.ok_or(expected)?;
        self.read += elements.len();
        let shown = self.shown.entry(worker).or_default();
        shown.unchanged = match elements.len() > shown.elements {
            true => 0,
            false => shown.unchanged + 1,
        };
        shown.elements = elements.len();
        Ok(Value::List(elements.to_vec()))
    }

    /// Reads a node again as long as it gets new elements, since it
    /// may take a while on a busy machine until all have arrived.
    fn last(&mut self, worker: usize, answers: usize) -> Option<(Duration, Op)> {
        if answers == 0 {
            return Some((Duration::ZERO, read()));
        }
        let shown = self.shown.get(&worker).copied().unwrap_or_default();
        let has_all = i64::try_from(shown.elements).is_ok_and(|elements| elements >= self.added);
        (!has_all && shown.unchanged < UNCHANGED_MAX).then(|| (READ_AGAIN_AFTER, read()))
    }
}

/// Adds to a counter and reads it.
pub struct Counter {
    /// The smallest number that is added.
    least: i64,
    /// The last value that each worker read, and whether the read before returned the same.
    read: BTreeMap<usize, (i64, bool)>,
}

impl Counter {
    /// Creates a workload that adds numbers from `least` on.
    pub fn new(least: i64) -> Self {
        Self {
            least,
            read: BTreeMap::new(),
        }
    }
}

impl Load for Counter {
    fn next(&mut self, _: usize, rng: &mut ChaCha8Rng) -> Op {
        if rng.random() {
            return read();
        }
        let delta = rng.random_range(self.least..5);
        Op::update(
            Value::map([("value", delta.into())]),
            Body::of_type("add").with("delta", delta),
        )
    }

    fn answered(&mut self, worker: usize, op: &Op, answer: &Value) -> Result<Value, &'static str> {
        if !op.is_read {
            return Ok(Value::Null);
        }
        let value = answer.get("value").and_then(Value::as_int);
        let value = value.ok_or("a whole number as `value`")?;
        let before = self.read.get(&worker).map(|(before, _)| *before);
        self.read.insert(worker, (value, before == Some(value)));
        Ok(value.into())
    }

    /// Reads a node until it returns the same value twice.
    fn last(&mut self, worker: usize, answers: usize) -> Option<(Duration, Op)> {
        match (answers, self.read.get(&worker)) {
            (0, _) => Some((Duration::ZERO, read())),
            (1, _) | (_, Some((_, false))) => Some((READ_AGAIN_AFTER, read())),
            _ => None,
        }
    }
}
