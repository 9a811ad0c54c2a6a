//! The `log` workload: clients append to logs, and read them from an offset or as a consumer group.
//!
//! `send` and `poll` are the messages of Maelstrom's `kafka` workload.
//!
//! | request | response |
//! |---|---|
//! | `send {key, msg}` | `send_ok {offset}` |
//! | `poll {offsets: {key: offset}}` | `poll_ok {msgs: {key: [[offset, msg], …]}}` |
//! | `consume {keys}` | `consume_ok {msgs}` |

use std::collections::BTreeMap;
use std::time::Duration;

use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use tribunal_history::Value;
use tribunal_maelstrom::{Body, json};

use crate::classify::Access;
use crate::client::{Call, Response};
use crate::definition::GeneratorContext;
use crate::generator::{BadReply, Generator, Next, Op, UniqueValues, Workload, key_name};
use crate::maelstrom::kafka::{parse_offsets, parse_polled_messages};
use crate::messages::Function;
use crate::recorder::Completion;
use crate::rpc;

/// Share of the polls that go back, to read messages again that a failover may have replaced.
const REWIND_SHARE: f64 = 0.1;

/// Largest number of offsets by which a poll goes back. It keeps the size of the history linear.
const REWIND_MAX: i64 = 20;

/// Time before the final polls. A log may acknowledge a message before consumers can see it.
pub(crate) const RECOVERY_TIME: Duration = Duration::from_secs(3);

pub(crate) fn generator(context: &GeneratorContext) -> Box<dyn Generator> {
    let is_listed = |function: &&Function| context.functions.as_ref().is_none_or(|all| all.contains(function.name));
    Box::new(LogGenerator {
        functions: Workload::Log.functions().iter().filter(is_listed).copied().collect(),
        read_share: context.read_share,
        prefix: context.key_prefix.clone(),
        keys: context.settings.keys.get(),
        values: UniqueValues::new(context.lane),
        positions: BTreeMap::new(),
        has_advanced: false,
    })
}

/// The generator of one client.
struct LogGenerator {
    functions: Vec<Function>,
    read_share: Option<f64>,
    /// Prefix of every key in the store; the history omits it.
    prefix: String,
    keys: u32,
    values: UniqueValues,
    /// The offset after the last one that this client has polled, by key.
    positions: BTreeMap<String, i64>,
    /// True if the last poll returned a new message.
    has_advanced: bool,
}

impl LogGenerator {
    fn wire_key(&self, key: &str) -> String {
        format!("{}{key}", self.prefix)
    }

    fn position(&self, key: &str) -> i64 {
        self.positions.get(key).copied().unwrap_or(0)
    }

    fn poll(&self, key: &str, from: i64) -> Op {
        let input = Value::map([("offsets", Value::Map([(key, Value::Int(from))].into_iter().collect()))]);
        let body = Body::of_type("poll").with("offsets", json!({ self.wire_key(key): from }));
        build_op("poll", Access::Read, key, input, body)
    }

    fn consume(&self) -> Op {
        let keys: Vec<String> = self.keys().iter().map(|key| self.wire_key(key)).collect();
        let body = Body::of_type("consume").with("keys", keys);
        build_op("consume", Access::Write, "", Value::Null, body)
    }

    /// Returns the messages in a response, with the keys as in the history.
    fn parse_messages(&self, op: &Op, body: &Body) -> Result<Value, BadReply> {
        let requested = if op.key.is_empty() {
            self.keys()
        } else {
            vec![op.key.clone()]
        };
        let messages = parse_polled_messages(op, body)?;
        let renamed = messages.iter().map(|(key, pairs)| {
            let own = key.strip_prefix(&self.prefix);
            let own = own.filter(|own| requested.iter().any(|key| key == own));
            let unknown = || {
                BadReply(format!(
                    "{}_ok has the key {key:?}, which was not requested",
                    op.function
                ))
            };
            own.map(|own| (own, pairs.clone())).ok_or_else(unknown)
        });
        Ok(Value::Map(renamed.collect::<Result<_, _>>()?))
    }
}

fn build_op(function: &'static str, access: Access, key: &str, input: Value, body: Body) -> Op {
    Op {
        function,
        input,
        key: key.to_owned(),
        access,
        call: Call::Message(body),
    }
}

impl Generator for LogGenerator {
    fn next(&mut self, rng: &mut ChaCha8Rng) -> Op {
        let is_read = self.read_share.map(|share| rng.random_bool(share));
        let mut functions = self.functions.clone();
        functions.retain(|function| is_read.is_none_or(|is_read| is_read == (function.name != "send")));
        let function = Function::choose_weighted(&functions, rng);
        let key = key_name(rng.random_range(0..self.keys));
        let rewind = i64::from(rng.random_bool(REWIND_SHARE)) * rng.random_range(1..=REWIND_MAX);
        match function {
            Some("send") => self.write(&key),
            Some("consume") => self.consume(),
            _ => self.poll(&key, (self.position(&key) - rewind).max(0)),
        }
    }

    fn read(&self, key: &str) -> Op {
        self.poll(key, self.position(key))
    }

    fn write(&mut self, key: &str) -> Op {
        let message = self.values.next_value();
        let input = Value::map([("key", key.into()), ("message", message.into())]);
        let body = Body::of_type("send").with("key", self.wire_key(key));
        build_op("send", Access::Write, key, input, body.with("msg", message))
    }

    fn understand(&self, op: &Op, response: &Response) -> Result<Value, BadReply> {
        let body = rpc::expect_ok_body(op, response)?;
        if op.function != "send" {
            return Ok(Value::map([("messages", self.parse_messages(op, body)?)]));
        }
        match rpc::required_field(op, body, "offset")? {
            offset @ Value::Int(0..) => Ok(Value::map([("offset", offset)])),
            other => Err(BadReply(format!(
                "send_ok must have an integer from 0 as `offset`, not {other}"
            ))),
        }
    }

    fn proceed(&self, op: &Op, responses: &[Response]) -> Result<Next, BadReply> {
        rpc::complete_single_request(self, op, responses, |_| None)
    }

    fn observe(&mut self, op: &Op, completion: &Completion) {
        let (Completion::Ok(reply), "poll") = (completion, op.function) else {
            return;
        };
        let last = || {
            parse_offsets(reply.output.get("messages")?.get(&op.key)?)?
                .into_iter()
                .max()
        };
        let last = last().filter(|last| *last >= self.position(&op.key));
        self.has_advanced = last.is_some();
        let next = last.map(|last| (op.key.clone(), last.saturating_add(1)));
        self.positions.extend(next);
    }

    /// A `consume` can succeed without reaching a server.
    fn is_write(&self, op: &Op) -> bool {
        op.function == "send"
    }

    fn is_read_out(&self, _: &str) -> bool {
        !self.has_advanced
    }

    /// The liveness phase may send to any key, so the final polls read them all.
    fn touched(&self, _: &Op) -> Vec<String> {
        self.keys()
    }

    fn keys(&self) -> Vec<String> {
        (0..self.keys).map(key_name).collect()
    }
}
