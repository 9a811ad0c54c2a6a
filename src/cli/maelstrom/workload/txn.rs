//! Transactions over lists or registers. Every value is written once to its key.

use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use tribunal_history::Value;
use tribunal_maelstrom::{Body, json};

use super::{Keys, Load, Op, Shape};

/// Default number of keys in use at a time.
const KEYS: u32 = 10;

/// Sends transactions.
pub struct Transactions {
    /// The step that writes: `append` or `w`.
    write: &'static str,
    keys: Keys,
    length_max: u32,
}

impl Transactions {
    /// Creates transactions of this shape, in which writes have this name.
    pub fn new(write: &'static str, shape: Shape) -> Self {
        Self {
            write,
            keys: Keys::new(shape.keys.unwrap_or(KEYS), shape.writes_per_key),
            length_max: shape.txn_length.max(1),
        }
    }
}

impl Load for Transactions {
    fn next(&mut self, _: usize, rng: &mut ChaCha8Rng) -> Op {
        let length = rng.random_range(1..=self.length_max);
        let steps: Vec<_> = (0..length)
            .map(|_| match rng.random::<bool>() {
                true => ("r", self.keys.any(rng), None),
                false => {
                    let (key, value) = self.keys.fresh_value(rng);
                    (self.write, key, Some(value))
                }
            })
            .collect();
        let recorded = steps
            .iter()
            .map(|&(function, key, value)| Value::List(vec![function.into(), key.into(), value.into()]));
        Op {
            input: Value::List(recorded.collect()),
            request: Body::of_type("txn").with("txn", json!(steps)),
            is_read: steps.iter().all(|(function, ..)| *function == "r"),
        }
    }

    fn answered(&mut self, _: usize, op: &Op, answer: &Value) -> Result<Value, &'static str> {
        const EXPECTED: &str = "a `txn` with the requested steps and the values that they read";
        let requested = op.input.as_elements().unwrap_or_default();
        let steps = answer.get("txn").and_then(Value::as_elements).ok_or(EXPECTED)?;
        let is_answer = |(requested, step): (&Value, &Value)| {
            let (Some([function, key, value]), Some([same_function, same_key, answer])) =
                (requested.as_elements(), step.as_elements())
            else {
                return false;
            };
            let is_right = match function.as_text() {
                Some("r") if self.write == "append" => matches!(answer, Value::List(_) | Value::Null),
                Some("r") => true,
                _ => answer == value,
            };
            function == same_function && key == same_key && is_right
        };
        match steps.len() == requested.len() && requested.iter().zip(steps).all(is_answer) {
            true => Ok(Value::List(steps.to_vec())),
            false => Err(EXPECTED),
        }
    }
}
