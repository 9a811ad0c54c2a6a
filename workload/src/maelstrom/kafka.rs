//! Logs with offsets. Clients send to any key and poll the keys that are assigned to them. After a poll, a client
//! commits the offsets that it reached. It starts a newly assigned key at the committed offset.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use tribunal_history::{Fields, Value};
use tribunal_maelstrom::{Body, json};

use super::{ActiveKeys, Convergence, WorkloadState, build_op, malformed_reply_error};
use crate::classify::Access::{self, Read, Write};
use crate::generator::{BadReply, Op};
use crate::rpc::required_field;

/// An offset for each key.
type Offsets = BTreeMap<String, i64>;

/// Sends messages and polls logs.
pub(super) struct KafkaWorkload {
    keys: ActiveKeys,
    /// The highest acknowledged offset of each key that was sent to.
    ends: BTreeMap<String, Option<i64>>,
    consumers: BTreeMap<u32, Consumer>,
}

/// The position of a client in its logs.
#[derive(Default)]
struct Consumer {
    /// The next offset to read of each assigned key.
    next: Offsets,
    /// The last offset that was read of each key since the last commit.
    uncommitted: Offsets,
}

impl KafkaWorkload {
    pub(crate) fn new(keys: ActiveKeys) -> Self {
        Self {
            keys,
            ends: BTreeMap::new(),
            consumers: BTreeMap::new(),
        }
    }
}

fn offsets_op(access: Access, function: &'static str, offsets: &Offsets) -> Op {
    let recorded = offsets.iter().map(|(key, offset)| (key.as_str(), Value::Int(*offset)));
    let input = Value::map([("offsets", Value::Map(recorded.collect()))]);
    build_op(access, function, input, |body| body.with("offsets", json!(offsets)))
}

/// Returns the entries of a map, without those that are null. Go encodes empty maps and slices as null.
fn non_null_entries(value: &Value) -> Option<Fields> {
    match value {
        Value::Null => Some(Fields::new()),
        Value::Map(fields) => {
            let given = fields.iter().filter(|(_, value)| !value.is_null());
            Some(given.map(|(key, value)| (key, value.clone())).collect())
        }
        _ => None,
    }
}

/// Returns the offsets in a list of `[offset, message]` pairs.
pub(crate) fn parse_offsets(pairs: &Value) -> Option<Vec<i64>> {
    let offset = |pair: &Value| match pair.as_elements()? {
        [offset, _] => offset.as_int(),
        _ => None,
    };
    pairs.as_elements()?.iter().map(offset).collect()
}

/// Returns the field `msgs` of a response.
pub(crate) fn parse_polled_messages(op: &Op, body: &Body) -> Result<Fields, BadReply> {
    let entries = non_null_entries(&required_field(op, body, "msgs")?);
    let valid = entries.filter(|entries| entries.iter().all(|(_, pairs)| parse_offsets(pairs).is_some()));
    valid.ok_or_else(|| malformed_reply_error(op, "a list of [offset, message] for each key in `msgs`"))
}

impl WorkloadState for KafkaWorkload {
    fn next(&mut self, client: u32, rng: &mut ChaCha8Rng) -> Op {
        let consumer = self.consumers.entry(client).or_default();
        if !consumer.uncommitted.is_empty() {
            return offsets_op(Write, "commit_offsets", &std::mem::take(&mut consumer.uncommitted));
        }
        match rng.random_range(0..16) {
            0..8 => {
                let (key, message) = self.keys.fresh_value(rng);
                let key = key.to_string();
                self.ends.entry(key.clone()).or_default();
                let input = Value::map([("key", key.as_str().into()), ("message", message.into())]);
                build_op(Write, "send", input, |body| body.with("key", key).with("msg", message))
            }
            8..15 if !consumer.next.is_empty() => offsets_op(Read, "poll", &consumer.next),
            _ => {
                let keys: BTreeSet<String> = self.keys.in_use.iter().map(|(key, _)| key.to_string()).collect();
                let count = rng.random_range(1..=keys.len());
                let skipped = rng.random_range(0..=keys.len() - count);
                let keys: Vec<String> = keys.into_iter().skip(skipped).take(count).collect();
                let recorded = Value::List(keys.iter().map(|key| key.as_str().into()).collect());
                let input = Value::map([("keys", recorded)]);
                build_op(Read, "list_committed_offsets", input, |body| body.with("keys", keys))
            }
        }
    }

    fn read(&self, client: u32, _: &str) -> Op {
        let next = |key| self.consumers.get(&client)?.next.get(key).copied();
        let offsets = self.ends.keys().map(|key| (key.clone(), next(key).unwrap_or(0)));
        offsets_op(Read, "poll", &offsets.collect())
    }

    fn output(&self, op: &Op, body: &Body) -> Result<Value, BadReply> {
        Ok(match op.function {
            "send" => match required_field(op, body, "offset")? {
                offset @ Value::Int(_) => Value::map([("offset", offset)]),
                _ => return Err(malformed_reply_error(op, "an integer as `offset`")),
            },
            "poll" => Value::map([("messages", Value::Map(parse_polled_messages(op, body)?))]),
            "list_committed_offsets" => {
                let entries = non_null_entries(&required_field(op, body, "offsets")?);
                let valid = entries.filter(|entries| entries.iter().all(|(_, offset)| offset.as_int().is_some()));
                let offsets = valid.ok_or_else(|| malformed_reply_error(op, "an integer for each key in `offsets`"))?;
                Value::map([("offsets", Value::Map(offsets))])
            }
            _ => Value::Null,
        })
    }

    fn observe(&mut self, client: u32, op: &Op, output: &Value) -> Convergence {
        let consumer = self.consumers.entry(client).or_default();
        if let Some(key) = op.input.get("key").and_then(Value::as_text) {
            let end = self.ends.entry(key.to_owned()).or_default();
            *end = (*end).max(output.get("offset").and_then(Value::as_int));
        } else if let Some(keys) = op.input.get("keys").and_then(Value::as_elements) {
            let assigned = keys.iter().filter_map(Value::as_text).map(|key| {
                // Some nodes list -1 if nothing is committed.
                let committed = || Some(output.get("offsets")?.get(key)?.as_int()?.max(0));
                let next = consumer.next.get(key).copied().or_else(committed);
                (key.to_owned(), next.unwrap_or(0))
            });
            consumer.next = assigned.collect();
        } else if let (Some(Value::Map(requested)), Some(messages)) = (op.input.get("offsets"), output.get("messages"))
        {
            let mut has_advanced = false;
            let mut is_complete = true;
            for (key, from) in requested.iter() {
                let from = from.as_int().unwrap_or(0);
                let last = messages
                    .get(key)
                    .and_then(|pairs| parse_offsets(pairs)?.into_iter().max());
                if let Some(last) = last.filter(|last| *last >= from) {
                    consumer.next.insert(key.to_owned(), last.saturating_add(1));
                    consumer.uncommitted.insert(key.to_owned(), last);
                    has_advanced = true;
                }
                is_complete &= self.ends.get(key).copied().flatten() < Some(from);
            }
            return match (has_advanced, is_complete) {
                (true, _) => Convergence::Partial,
                (false, true) => Convergence::Complete,
                (false, false) => Convergence::Unchanged,
            };
        }
        Convergence::Complete
    }
}
