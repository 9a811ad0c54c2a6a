//! Registers under keys: read, write, compare-and-set. Every
//! value is written once, so that a read identifies its write.

use std::collections::BTreeMap;

use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use tribunal_history::Value;
use tribunal_maelstrom::{Body, ErrorCode};

use super::{Keys, Load, Op, Shape};

/// Default number of keys in use at a time.
const KEYS: u32 = 5;

/// Reads and writes registers.
pub struct Registers {
    keys: Keys,
    /// The last known value of each key, so that comparisons can succeed.
    known: BTreeMap<i64, i64>,
}

impl Registers {
    /// Creates a workload of this shape.
    pub fn new(shape: Shape) -> Self {
        Self {
            keys: Keys::new(shape.keys.unwrap_or(KEYS), shape.writes_per_key),
            known: BTreeMap::new(),
        }
    }
}

impl Load for Registers {
    fn next(&mut self, _: usize, rng: &mut ChaCha8Rng) -> Op {
        let drawn = rng.random_range(0..3);
        if drawn == 0 {
            let key = self.keys.any(rng);
            return Op::read(
                Value::map([("key", key.to_string().into())]),
                Body::of_type("read").with("key", key),
            );
        }
        let (key, value) = self.keys.fresh_value(rng);
        let name = key.to_string();
        match self.known.get(&key) {
            Some(&expect) if drawn == 1 => Op::update(
                Value::map([("key", name.into()), ("expect", expect.into()), ("value", value.into())]),
                Body::of_type("cas")
                    .with("key", key)
                    .with("from", expect)
                    .with("to", value),
            ),
            _ => Op::update(
                Value::map([("key", name.into()), ("value", value.into())]),
                Body::of_type("write").with("key", key).with("value", value),
            ),
        }
    }

    fn answered(&mut self, _: usize, op: &Op, answer: &Value) -> Result<Value, &'static str> {
        let output = match op.function() {
            "read" => answer.get("value").cloned().ok_or("a `value`")?,
            "cas" => Value::map([("swapped", true.into())]),
            _ => Value::Null,
        };
        let key = op.request.get("key").and_then(|key| key.as_i64());
        let value = op.input.get("value").unwrap_or(&output).as_int();
        self.known.extend(key.zip(value));
        Ok(output)
    }

    fn output_of_error(&self, op: &Op, error: ErrorCode) -> Option<Value> {
        match (op.function(), error) {
            ("read", ErrorCode::KEY_DOES_NOT_EXIST) => Some(Value::Null),
            ("cas", ErrorCode::KEY_DOES_NOT_EXIST) => {
                Some(Value::map([("swapped", false.into()), ("actual", Value::Null)]))
            }
            ("cas", ErrorCode::PRECONDITION_FAILED) => Some(Value::map([("swapped", false.into())])),
            _ => None,
        }
    }
}
