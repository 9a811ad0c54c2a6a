//! Workloads without keys: echo, unique ids, sets and counters.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use tribunal_history::Value;
use tribunal_maelstrom::Body;

use super::{Convergence, OBJECT, WorkloadState, build_op, malformed_reply_error};
use crate::classify::Access::{Read, Write};
use crate::generator::{BadReply, Op};
use crate::rpc::required_field;

/// Sends texts that nodes must return.
pub(crate) struct Echo;

impl WorkloadState for Echo {
    fn next(&mut self, _: u32, rng: &mut ChaCha8Rng) -> Op {
        let text = format!("Please echo {}", rng.random_range(0..128));
        let input = Value::map([("value", text.as_str().into())]);
        build_op(Write, "echo", input, |body| body.with("echo", text))
    }

    fn output(&self, op: &Op, body: &Body) -> Result<Value, BadReply> {
        required_field(op, body, "echo")
    }

    fn final_read_keys(&self, _: &Op) -> Vec<String> {
        Vec::new()
    }
}

/// Requests unique ids.
pub(crate) struct UniqueIds;

impl WorkloadState for UniqueIds {
    fn next(&mut self, _: u32, _: &mut ChaCha8Rng) -> Op {
        build_op(Write, "generate", Value::Null, |body| body)
    }

    fn output(&self, op: &Op, body: &Body) -> Result<Value, BadReply> {
        match required_field(op, body, "id")? {
            Value::Null => Err(malformed_reply_error(op, "an `id` that is not null")),
            id => Ok(id),
        }
    }

    fn final_read_keys(&self, _: &Op) -> Vec<String> {
        Vec::new()
    }
}

/// Maximum number of elements that are recorded in reads, whose total size grows with the square of the run's length.
/// Beyond this limit, there are only final reads.
const ELEMENTS_READ_MAX: usize = 5_000_000;

/// Adds numbers to a set and reads it.
pub(crate) struct SetWorkload {
    /// The function that adds an element.
    add: &'static str,
    /// The field with the element in a request.
    element: &'static str,
    /// The field with all elements in a response.
    elements: &'static str,
    next: i64,
    acknowledged: BTreeSet<i64>,
    elements_read: usize,
    /// The size of each client's last read.
    sizes: BTreeMap<u32, usize>,
}

impl SetWorkload {
    pub(crate) fn new(add: &'static str, element: &'static str, elements: &'static str) -> Self {
        Self {
            add,
            element,
            elements,
            next: 0,
            acknowledged: BTreeSet::new(),
            elements_read: 0,
            sizes: BTreeMap::new(),
        }
    }
}

impl WorkloadState for SetWorkload {
    fn next(&mut self, client: u32, rng: &mut ChaCha8Rng) -> Op {
        if self.elements_read < ELEMENTS_READ_MAX && rng.random() {
            return self.read(client, OBJECT);
        }
        let element = self.next;
        self.next += 1;
        let input = Value::map([("value", element.into())]);
        build_op(Write, self.add, input, |body| body.with(self.element, element))
    }

    fn output(&self, op: &Op, body: &Body) -> Result<Value, BadReply> {
        if op.access == Write {
            return Ok(Value::Null);
        }
        match required_field(op, body, self.elements)? {
            // Go encodes an empty slice as null.
            Value::Null => Ok(Value::List(Vec::new())),
            list @ Value::List(_) => Ok(list),
            _ => Err(malformed_reply_error(op, &format!("a list as `{}`", self.elements))),
        }
    }

    fn observe(&mut self, client: u32, op: &Op, output: &Value) -> Convergence {
        let Some(elements) = output.as_elements() else {
            self.acknowledged.extend(op.input.get("value").and_then(Value::as_int));
            return Convergence::Complete;
        };
        self.elements_read += elements.len();
        let before = self.sizes.insert(client, elements.len());
        let numbers = elements.iter().filter_map(Value::as_int);
        if numbers.filter(|number| self.acknowledged.contains(number)).count() >= self.acknowledged.len() {
            Convergence::Complete
        } else if before < Some(elements.len()) {
            Convergence::Changed
        } else {
            Convergence::Unchanged
        }
    }
}

/// Adds to a counter and reads it.
pub(crate) struct CounterWorkload {
    delta_min: i64,
    /// The sum of the acknowledged additions.
    sum: i64,
    /// The result of each client's last read.
    values: BTreeMap<u32, i64>,
}

impl CounterWorkload {
    pub(crate) fn new(delta_min: i64) -> Self {
        Self {
            delta_min,
            sum: 0,
            values: BTreeMap::new(),
        }
    }
}

impl WorkloadState for CounterWorkload {
    fn next(&mut self, client: u32, rng: &mut ChaCha8Rng) -> Op {
        if rng.random() {
            return self.read(client, OBJECT);
        }
        let delta = rng.random_range(self.delta_min..5);
        let input = Value::map([("value", delta.into())]);
        build_op(Write, "add", input, |body| body.with("delta", delta))
    }

    fn output(&self, op: &Op, body: &Body) -> Result<Value, BadReply> {
        match op.access {
            Write => Ok(Value::Null),
            Read => match required_field(op, body, "value")? {
                value @ Value::Int(_) => Ok(value),
                _ => Err(malformed_reply_error(op, "an integer as `value`")),
            },
        }
    }

    fn observe(&mut self, client: u32, op: &Op, output: &Value) -> Convergence {
        self.sum += op.input.get("value").and_then(Value::as_int).unwrap_or(0);
        match output.as_int().filter(|value| *value != self.sum) {
            None => Convergence::Complete,
            Some(value) if self.values.insert(client, value) == Some(value) => Convergence::Unchanged,
            Some(_) => Convergence::Changed,
        }
    }
}
