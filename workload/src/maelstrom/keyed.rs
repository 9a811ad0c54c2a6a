//! Registers and transactions. Each value is written once to its key, so that a read identifies its write.

use std::collections::BTreeMap;

use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use tribunal_history::Value;
use tribunal_maelstrom::{Body, ErrorCode, json};

use super::{ActiveKeys, Convergence, WorkloadState, build_op, malformed_reply_error};
use crate::classify::Access::{Read, Write};
use crate::generator::{BadReply, Op};
use crate::rpc::required_field;

/// Returns the key that messages use for a key of the history.
fn key_number(key: &str) -> i64 {
    key.parse().unwrap_or_default()
}

/// Reads, writes and compares registers.
pub(crate) struct RegisterWorkload {
    keys: ActiveKeys,
    /// The last known value of each key, so that comparisons can succeed.
    known: BTreeMap<i64, i64>,
}

impl RegisterWorkload {
    pub(crate) fn new(keys: ActiveKeys) -> Self {
        let known = BTreeMap::new();
        Self { keys, known }
    }
}

impl WorkloadState for RegisterWorkload {
    fn next(&mut self, client: u32, rng: &mut ChaCha8Rng) -> Op {
        let drawn = rng.random_range(0..3);
        if drawn == 0 {
            return self.read(client, &self.keys.random_key(rng).to_string());
        }
        let (number, value) = self.keys.fresh_value(rng);
        let key = number.to_string();
        let name = ("key", key.as_str().into());
        let written = ("value", value.into());
        let op = match self.known.get(&number) {
            Some(&expect) if drawn == 1 => {
                let input = Value::map([name, ("expect", expect.into()), written]);
                let fields = |body: Body| body.with("key", number).with("from", expect).with("to", value);
                build_op(Write, "cas", input, fields)
            }
            _ => {
                let fields = |body: Body| body.with("key", number).with("value", value);
                build_op(Write, "write", Value::map([name, written]), fields)
            }
        };
        Op { key, ..op }
    }

    fn read(&self, _: u32, key: &str) -> Op {
        let input = Value::map([("key", key.into())]);
        Op {
            key: key.to_owned(),
            ..build_op(Read, "read", input, |body| body.with("key", key_number(key)))
        }
    }

    fn output(&self, op: &Op, body: &Body) -> Result<Value, BadReply> {
        match op.function {
            "read" => required_field(op, body, "value"),
            "cas" => Ok(Value::map([("swapped", true.into())])),
            _ => Ok(Value::Null),
        }
    }

    fn output_of_error(&self, op: &Op, code: ErrorCode) -> Option<Value> {
        let not_swapped = ("swapped", false.into());
        match (op.function, code) {
            ("read", ErrorCode::KEY_DOES_NOT_EXIST) => Some(Value::Null),
            ("cas", ErrorCode::KEY_DOES_NOT_EXIST) => Some(Value::map([not_swapped, ("actual", Value::Null)])),
            ("cas", ErrorCode::PRECONDITION_FAILED) => Some(Value::map([not_swapped])),
            _ => None,
        }
    }

    fn observe(&mut self, _: u32, op: &Op, output: &Value) -> Convergence {
        if output.get("swapped") != Some(&Value::Bool(false)) {
            let value = op.input.get("value").unwrap_or(output).as_int();
            self.known.extend(value.map(|value| (key_number(&op.key), value)));
        }
        Convergence::Complete
    }
}

/// Sends transactions over lists or registers.
pub(crate) struct TxnWorkload {
    /// The step that writes: `append` or `w`.
    write: &'static str,
    keys: ActiveKeys,
    length_max: u32,
}

impl TxnWorkload {
    pub(crate) fn new(write: &'static str, keys: ActiveKeys, length_max: u32) -> Self {
        Self {
            write,
            keys,
            length_max,
        }
    }

    /// Returns true if `step` is a possible result of the `requested` step.
    fn is_possible_result(&self, requested: &Value, step: &Value) -> bool {
        let (Some(requested @ [_, _, value]), Some(step @ [_, _, result])) =
            (requested.as_elements(), step.as_elements())
        else {
            return false;
        };
        requested[..2] == step[..2]
            && match value {
                Value::Null => self.write == "w" || matches!(result, Value::List(_) | Value::Null),
                written => written == result,
            }
    }
}

fn txn_op(steps: &[(&str, i64, Option<i64>)]) -> Op {
    let recorded = steps.iter();
    let recorded = recorded.map(|&(function, key, value)| Value::List(vec![function.into(), key.into(), value.into()]));
    let writes = steps.iter().any(|(.., value)| value.is_some());
    let access = if writes { Write } else { Read };
    let input = Value::List(recorded.collect());
    build_op(access, "txn", input, |body| body.with("txn", json!(steps)))
}

impl WorkloadState for TxnWorkload {
    fn next(&mut self, _: u32, rng: &mut ChaCha8Rng) -> Op {
        let steps = (0..rng.random_range(1..=self.length_max.max(1))).map(|_| match rng.random() {
            true => ("r", self.keys.random_key(rng), None),
            false => {
                let (key, value) = self.keys.fresh_value(rng);
                (self.write, key, Some(value))
            }
        });
        txn_op(&steps.collect::<Vec<_>>())
    }

    fn read(&self, _: u32, key: &str) -> Op {
        txn_op(&[("r", key_number(key), None)])
    }

    fn output(&self, op: &Op, body: &Body) -> Result<Value, BadReply> {
        let output = required_field(op, body, "txn")?;
        let [requested, steps] = [&op.input, &output].map(|steps| steps.as_elements().unwrap_or_default());
        let mut pairs = requested.iter().zip(steps);
        if requested.len() == steps.len() && pairs.all(|(requested, step)| self.is_possible_result(requested, step)) {
            return Ok(output);
        }
        let expected = "the requested steps as `txn`, with the result of each read; an unwritten key must read as null";
        Err(malformed_reply_error(op, expected))
    }

    fn final_read_keys(&self, op: &Op) -> Vec<String> {
        let steps = op.input.as_elements().unwrap_or_default().iter();
        let keys = steps.filter_map(|step| step.as_elements()?.get(1));
        keys.map(Value::to_string).collect()
    }
}
