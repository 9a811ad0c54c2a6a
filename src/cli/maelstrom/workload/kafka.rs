//! Logs with offsets. Workers send to keys, and poll the keys assigned to them from their current offsets. After a poll
//! they commit the offsets that they reached, and a worker with newly assigned keys starts at the committed offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use tribunal_history::Value;
use tribunal_maelstrom::{Body, json};

use super::{Keys, Load, Op, Shape};

/// Default number of keys in use at a time.
const KEYS: u32 = 4;

/// Number of final polls after which a worker stops, even if it still gets messages.
const LAST_POLLS_MAX: usize = 1_000;

/// Sends messages and polls logs.
pub struct Kafka {
    keys: Keys,
    /// Every key that a message was sent to.
    used: BTreeSet<String>,
    workers: BTreeMap<usize, Consumer>,
}

/// The position of a worker in its logs.
#[derive(Debug, Default)]
struct Consumer {
    /// The next offset to read, for each assigned key.
    next: BTreeMap<String, i64>,
    /// The last offset that was read of each key since the last commit.
    read: BTreeMap<String, i64>,
    /// True if the last poll returned new messages.
    has_more: bool,
}

impl Kafka {
    /// Creates a workload of this shape.
    pub fn new(shape: Shape) -> Self {
        Self {
            keys: Keys::new(shape.keys.unwrap_or(KEYS), shape.writes_per_key),
            used: BTreeSet::new(),
            workers: BTreeMap::new(),
        }
    }
}

/// Returns the offsets of keys as they are recorded.
fn recorded(offsets: &BTreeMap<String, i64>) -> Value {
    Value::Map(
        offsets
            .iter()
            .map(|(key, offset)| (key.as_str(), Value::Int(*offset)))
            .collect(),
    )
}

fn poll(offsets: &BTreeMap<String, i64>) -> Op {
    Op::read(
        Value::map([("offsets", recorded(offsets))]),
        Body::of_type("poll").with("offsets", json!(offsets)),
    )
}

impl Load for Kafka {
    fn next(&mut self, worker: usize, rng: &mut ChaCha8Rng) -> Op {
        let consumer = self.workers.entry(worker).or_default();
        if !consumer.read.is_empty() {
            let read = std::mem::take(&mut consumer.read);
            return Op::update(
                Value::map([("offsets", recorded(&read))]),
                Body::of_type("commit_offsets").with("offsets", json!(read)),
            );
        }
        match rng.random_range(0..16) {
            0..8 => {
                let (key, message) = self.keys.fresh_value(rng);
                let key = key.to_string();
                self.used.insert(key.clone());
                Op::update(
                    Value::map([("key", key.as_str().into()), ("message", message.into())]),
                    Body::of_type("send").with("key", key).with("msg", message),
                )
            }
            8..15 if !consumer.next.is_empty() => poll(&consumer.next),
            _ => {
                let keys: BTreeSet<String> = self.keys.in_use.iter().map(|(key, _)| key.to_string()).collect();
                let count = rng.random_range(1..=keys.len());
                let skipped = rng.random_range(0..=keys.len() - count);
                let keys: Vec<String> = keys.into_iter().skip(skipped).take(count).collect();
                let named = keys.iter().map(|key| key.as_str().into());
                Op::read(
                    Value::map([("keys", Value::List(named.collect()))]),
                    Body::of_type("list_committed_offsets").with("keys", keys),
                )
            }
        }
    }

    fn answered(&mut self, worker: usize, op: &Op, answer: &Value) -> Result<Value, &'static str> {
        let consumer = self.workers.entry(worker).or_default();
        match op.function() {
            "send" => {
                let offset = answer.get("offset").and_then(Value::as_int);
                let offset = offset.ok_or("a whole number as `offset`")?;
                Ok(Value::map([("offset", offset.into())]))
            }
            "poll" => {
                const EXPECTED: &str = "`msgs` with a list of [offset, message] for each key";
                let Some(Value::Map(by_key)) = answer.get("msgs") else {
                    return Err(EXPECTED);
                };
                let offsets = |messages: &Value| -> Option<Vec<i64>> {
                    let pairs = messages.as_elements()?.iter();
                    pairs
                        .map(|pair| match pair.as_elements()? {
                            [Value::Int(offset), _] => Some(*offset),
                            _ => None,
                        })
                        .collect()
                };
                let read = by_key.iter().map(|(key, messages)| Some((key, offsets(messages)?)));
                let read: Vec<(&str, Vec<i64>)> = read.collect::<Option<_>>().ok_or(EXPECTED)?;
                consumer.has_more = false;
                for (key, offsets) in read {
                    let Some(last) = offsets.into_iter().max() else {
                        continue;
                    };
                    if let Some(next) = consumer.next.get_mut(key).filter(|next| last >= **next) {
                        *next = last.saturating_add(1);
                        consumer.has_more = true;
                    }
                    consumer.read.insert(key.to_owned(), last);
                }
                Ok(Value::map([("messages", Value::Map(by_key.clone()))]))
            }
            "list_committed_offsets" => {
                const EXPECTED: &str = "`offsets` with a whole number for each key";
                let Some(Value::Map(offsets)) = answer.get("offsets") else {
                    return Err(EXPECTED);
                };
                if offsets.iter().any(|(_, offset)| offset.as_int().is_none()) {
                    return Err(EXPECTED);
                }
                let requested = op.input.get("keys").and_then(Value::as_elements).unwrap_or_default();
                let before = std::mem::take(&mut consumer.next);
                for key in requested.iter().filter_map(Value::as_text) {
                    let committed = || offsets.get(key).and_then(Value::as_int);
                    let next = before.get(key).copied().or_else(committed).unwrap_or(0);
                    consumer.next.insert(key.to_owned(), next);
                }
                Ok(Value::map([("offsets", Value::Map(offsets.clone()))]))
            }
            _ => Ok(Value::Null),
        }
    }

    fn last(&mut self, worker: usize, answers: usize) -> Option<(Duration, Op)> {
        let consumer = self.workers.entry(worker).or_default();
        if answers == 0 {
            consumer.next = self.used.iter().map(|key| (key.clone(), 0)).collect();
        } else if !consumer.has_more || answers > LAST_POLLS_MAX {
            return None;
        }
        (!consumer.next.is_empty()).then(|| (Duration::ZERO, poll(&consumer.next)))
    }
}
