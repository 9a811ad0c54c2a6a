//! Workloads that consist of messages, for stores whose clients are separate processes.
//!
//! Types and fields are those of Maelstrom (`doc/workloads.md` of <https://github.com/jepsen-io/maelstrom>), so its
//! libraries can be used. Operations are recorded in the form that the workload's specification parses.
//!
//! | workload | request | answer | Maelstrom's name |
//! |---|---|---|---|
//! | `register` | `read {key}` | `read_ok {value}`, or error 20 for a key without a value | lin-kv |
//! | | `write {key, value}` | `write_ok` | |
//! | | `cas {key, from, to}` | `cas_ok`, or error 20 or 22 | |
//! | | `create {key, value}`, `remove {key}` | `create_ok` or error 21, `remove_ok` | |
//! | `set` | `add {element}`, `read` | `add_ok`, `read_ok {value: […]}` | g-set |
//! | `counter` | `add {delta}`, `read` | `add_ok`, `read_ok {value}` | pn-counter |
//! | `queue` | `enqueue {value}`, `dequeue` | `enqueue_ok`, `dequeue_ok {value}`, null if it is empty | |
//! | | `receive` and `ack {value}`, in place of `dequeue` | `receive_ok {value}`, `ack_ok` | |
//! | `unique-ids` | `generate` | `generate_ok {id}` | unique-ids |
//! | `append` | `txn {txn: [["r", key, null], ["append", key, value]]}` | `txn_ok {txn}` with the results of reads | txn-list-append |
//! | `bank` | `transfer {from, to, amount}`, `read` | `transfer_ok`, `read_ok {value: {account: balance}}` | |
//!
//! Every value, element and id is written once in a run. Counters grow by 1, so that indeterminate additions are
//! interchangeable and cheap to check. Accounts start empty and may be overdrawn, so that their total is 0 without any
//! preparation. Each client reads them before its first transfer, which shows whether the store has funded them instead.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;

use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use tribunal_history::Value;
use tribunal_history::phantom::RANGE_READ;
use tribunal_maelstrom::{Body, ErrorCode, Value as Json, json};

use crate::classify::Access;
use crate::client::{Call, Response};
use crate::contended::RegisterOps;
use crate::emulated_write;
use crate::generator::{BadReply, ClientIndex, Generator, Next, Op, UniqueValues, Workload, key_name};
use crate::ranges::{self, Statement, StepKind};
use crate::recorder::Completion;
use crate::rotation::{FailureStreaks, KeyRotation};
use crate::rpc;

/// A function that the clients of a workload provide.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Function {
    /// The type of its message, and its name in the history.
    pub name: &'static str,
    /// The effect that it may have.
    pub access: Access,
    /// True if the workload also works without it.
    pub is_optional: bool,
    /// The relative frequency.
    weight: u32,
}

impl Function {
    pub(crate) const fn optional(self) -> Self {
        Self {
            is_optional: true,
            ..self
        }
    }

    /// Returns the name of one of the functions, drawn by their weights.
    pub(crate) fn choose_weighted(functions: &[Self], rng: &mut ChaCha8Rng) -> Option<&'static str> {
        let total: u32 = functions.iter().map(|function| function.weight).sum();
        let mut draw = rng.random_range(0..total.max(1));
        let drawn = functions.iter().find(|function| {
            let is_drawn = draw < function.weight;
            draw = draw.saturating_sub(function.weight);
            is_drawn
        });
        drawn.map(|function| function.name)
    }
}

const fn read_function(name: &'static str, weight: u32) -> Function {
    Function {
        name,
        access: Access::Read,
        is_optional: false,
        weight,
    }
}

const fn write_function(name: &'static str, weight: u32) -> Function {
    Function {
        access: Access::Write,
        ..read_function(name, weight)
    }
}

/// Reads of a whole set are long, so they are rare.
const SET: [Function; 2] = [read_function("read", 3), write_function("add", 97)];
/// Only [`ContentionGenerator`](crate::contended::ContentionGenerator) sends `create` and `remove`.
const REGISTER: [Function; 5] = [
    read_function("read", 50),
    write_function("write", 30),
    write_function("cas", 20).optional(),
    write_function("create", 0).optional(),
    write_function("remove", 0).optional(),
];
/// A `consume` moves the group's position, so it counts as a write.
const LOG: [Function; 3] = [
    write_function("send", 50),
    read_function("poll", 35),
    write_function("consume", 15).optional(),
];
const LISTING: [Function; 3] = [
    write_function("add", 1),
    write_function("remove", 1),
    read_function("list", 1),
];
const COUNTER: [Function; 2] = [read_function("read", 50), write_function("add", 50)];
const QUEUE: [Function; 4] = [
    write_function("enqueue", 60),
    write_function("dequeue", 40),
    // These two replace `dequeue`. An `ack` follows each `receive` of a value, so it is never drawn.
    read_function("receive", 40).optional(),
    write_function("ack", 0).optional(),
];
const UNIQUE_IDS: [Function; 1] = [write_function("generate", 1)];
pub(crate) const APPEND: [Function; 1] = [write_function("txn", 1)];
const BANK: [Function; 2] = [read_function("read", 50), write_function("transfer", 50)];

impl Workload {
    /// Returns the functions that a client must have, in Maelstrom's messages; empty if the workload cannot be run with
    /// messages.
    pub fn functions(self) -> &'static [Function] {
        match self {
            Self::Register => &REGISTER,
            Self::Set => &SET,
            Self::Counter => &COUNTER,
            Self::Queue => &QUEUE,
            Self::UniqueIds => &UNIQUE_IDS,
            Self::Append | Self::RwRegister => &APPEND,
            Self::Log => &LOG,
            Self::Listing => &LISTING,
            Self::Bank => &BANK,
            Self::Requests | Self::Lease | Self::Watch | Self::Lock | Self::Kubernetes => &[],
        }
    }
}

/// Settings of the workloads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageSettings {
    /// Prefix of every key in the store; the history omits it.
    pub prefix: String,
    /// Number of keys in use at a time.
    pub keys: NonZeroU32,
    /// The functions that the client has; `None` for all.
    pub functions: Option<BTreeSet<String>>,
}

impl Default for MessageSettings {
    fn default() -> Self {
        Self {
            prefix: String::new(),
            keys: NonZeroU32::new(10).unwrap_or(NonZeroU32::MIN),
            functions: None,
        }
    }
}

/// Number of accounts in `bank`.
const ACCOUNTS: u32 = 8;

/// Maximum amount of a transfer.
const AMOUNT_MAX: i64 = 5;

/// Maximum number of steps in a transaction of `append`.
const STEPS_MAX: u32 = 4;

/// Length at which clients leave a list for a fresh one. Clients use the length that they read, so one that was delayed
/// by a fault catches up with the others.
const LIST_LENGTH_MAX: usize = 32;

/// Share of the transfers that are made to go toward the later account, so that lost ones add up.
const UPWARD_SHARE: f64 = 0.75;

/// The generator of one client.
#[derive(Clone, Debug)]
pub struct Messages {
    workload: Workload,
    settings: MessageSettings,
    /// The number of the list that has replaced each of the first ones.
    lists: BTreeMap<u64, u64>,
    /// Replaces `lists`, if all clients move to fresh keys together.
    rotation: Option<KeyRotation>,
    /// All clients leave a failing key together, or a node that was cut off would get no reads of what it has missed.
    retired: KeyRotation,
    failures: FailureStreaks,
    /// True if transactions write registers instead of appending to lists.
    has_registers: bool,
    /// The total of the accounts in this client's first read.
    opening_total: Option<i64>,
    values: UniqueValues,
    /// The value of each register as this client last saw it.
    seen: BTreeMap<String, i64>,
    /// The value that it saw before that.
    seen_before: BTreeMap<String, i64>,
    /// True if the last dequeue found the queue empty.
    is_empty: bool,
    /// True if a drain has confirmed that the queue is empty.
    is_drained: bool,
    /// True if reads stop at an empty queue without a drain.
    defers_drain: bool,
    /// The value that was received and is to be acknowledged next.
    received: Option<Value>,
    read_share: Option<f64>,
}

impl Messages {
    /// Creates the generator of one client.
    pub fn new(workload: Workload, settings: MessageSettings, lane: ClientIndex) -> Self {
        Self {
            workload,
            settings,
            lists: BTreeMap::new(),
            rotation: None,
            retired: KeyRotation::default(),
            failures: FailureStreaks::default(),
            has_registers: false,
            opening_total: None,
            values: UniqueValues::new(lane),
            seen: BTreeMap::new(),
            seen_before: BTreeMap::new(),
            is_empty: false,
            is_drained: false,
            defers_drain: false,
            received: None,
            read_share: None,
        }
    }

    /// Sets the share of the operations that read, from 0 to 1. For a queue, those are the ones that take a value.
    #[must_use]
    pub(crate) fn with_read_share(self, read_share: Option<f64>) -> Self {
        Self { read_share, ..self }
    }

    /// Returns the request that takes a value from the queue.
    fn dequeue_function_name(&self) -> &'static str {
        if self.supports("receive") { "receive" } else { "dequeue" }
    }

    /// Makes the next operation of a queue's consumer.
    fn consume(&self) -> Op {
        let Some(value) = &self.received else {
            return self.single_object_op(
                self.dequeue_function_name(),
                Value::Null,
                Body::of_type(self.dequeue_function_name()),
            );
        };
        let body = Body::of_type("ack").with("value", json!(value));
        self.single_object_op("ack", Value::map([("value", value.clone())]), body)
    }

    /// Makes the transactions of `append` write registers instead.
    pub(crate) fn with_register_writes(mut self) -> Self {
        self.has_registers = true;
        self
    }

    pub(crate) fn with_rotation(mut self, rotation: Option<KeyRotation>) -> Self {
        self.rotation = rotation;
        self
    }

    pub(crate) fn with_retired_keys(self, retired: KeyRotation) -> Self {
        Self { retired, ..self }
    }

    fn random_key(&self, rng: &mut ChaCha8Rng) -> String {
        let keys = u64::from(self.settings.keys.get());
        // Half of the accesses go to the first fifth of the keys, so that transactions conflict.
        let among = if rng.random_bool(0.5) { keys.div_ceil(5) } else { keys };
        let slot = rng.random_range(0..among);
        if let Some(rotation) = &self.rotation {
            return key_name(rotation.current_key(slot, keys));
        }
        key_name(
            self.retired
                .current_key(slot, keys)
                .max(*self.lists.get(&slot).unwrap_or(&slot)),
        )
    }

    /// Moves on from the keys that a transaction filled, or found to be full.
    fn rotate_full_lists(&mut self, steps: &Value) {
        let keys = u64::from(self.settings.keys.get());
        for step in steps.as_elements().unwrap_or_default() {
            let Some([function, Value::Text(key), value]) = step.as_elements() else {
                continue;
            };
            if let Some(rotation) = self.rotation.as_ref().filter(|_| key.starts_with('r'))
                && function.as_text() != Some("r")
            {
                rotation.count_range_write();
            }
            let Some(Ok(number)) = key.strip_prefix('k').map(str::parse::<u64>) else {
                continue;
            };
            if let Some(rotation) = &self.rotation {
                if function.as_text() != Some("r") {
                    rotation.count_write(number, keys);
                }
            } else if matches!(value, Value::List(list) if list.len() >= LIST_LENGTH_MAX) {
                self.lists.insert(number % keys, number + keys);
            }
        }
    }

    /// Moves on from the keys of a transaction on which too many have failed.
    fn retire_failing_keys(&mut self, op: &Op, is_ok: bool) {
        let keys = u64::from(self.settings.keys.get());
        let touched = self.touched(op);
        let numbers = touched
            .iter()
            .filter_map(|key| key.strip_prefix('k')?.parse::<u64>().ok());
        for number in BTreeSet::from_iter(numbers) {
            if self.failures.count(number % keys, is_ok) {
                self.rotation.as_ref().unwrap_or(&self.retired).retire(number, keys);
            }
        }
    }

    fn random_transfer(&self, rng: &mut ChaCha8Rng) -> Op {
        let from = rng.random_range(0..ACCOUNTS);
        let to = (from + rng.random_range(1..ACCOUNTS)) % ACCOUNTS;
        // Funded accounts must not be overdrawn, which a steady flow would soon do.
        let is_upward = self.opening_total == Some(0) && rng.random_bool(UPWARD_SHARE);
        let (from, to) = if is_upward {
            (from.min(to), from.max(to))
        } else {
            (from, to)
        };
        self.transfer(from, to, rng.random_range(1..=AMOUNT_MAX))
    }

    fn supports(&self, function: &str) -> bool {
        let functions = self.settings.functions.as_ref();
        let is_default = !["receive", "ack", "create", "remove", "remove-if"].contains(&function);
        functions.map_or(is_default, |functions| functions.contains(function))
    }

    fn wire_key(&self, key: &str) -> String {
        format!("{}{key}", self.settings.prefix)
    }

    /// Makes an operation on the single object of the workload.
    fn single_object_op(&self, function: &'static str, input: Value, body: Body) -> Op {
        self.build_op(function, self.workload.name(), input, body)
    }

    fn build_op(&self, function: &'static str, key: &str, input: Value, body: Body) -> Op {
        let known = self.workload.functions().iter().find(|known| known.name == function);
        Op {
            function,
            input,
            key: key.to_owned(),
            access: known.map_or(Access::Write, |known| known.access),
            call: Call::Message(body),
        }
    }

    /// Makes a compare-and-set that expects this value.
    pub fn swap(&mut self, key: &str, expect: i64) -> Op {
        let value = self.values.next_value();
        let input = Value::map([("key", key.into()), ("expect", expect.into()), ("value", value.into())]);
        let body = Body::of_type("cas").with("key", self.wire_key(key));
        self.build_op("cas", key, input, body.with("from", expect).with("to", value))
    }

    fn transfer(&self, from: u32, to: u32, amount: i64) -> Op {
        let (from, to) = (i64::from(from), i64::from(to));
        let moved = Value::map([("from", from.into()), ("to", to.into()), ("amount", amount.into())]);
        let body = Body::of_type("transfer").with("from", from).with("to", to);
        self.single_object_op("transfer", Value::map([("value", moved)]), body.with("amount", amount))
    }

    /// Makes a transaction of these steps, each with its key.
    fn txn(&self, steps: &[(String, StepKind)]) -> Op {
        let write = if self.has_registers { "w" } else { "append" };
        let parts = |kind: StepKind| match kind {
            StepKind::Read => ("r", Value::Null),
            StepKind::RangeRead => ("r", RANGE_READ.into()),
            StepKind::Write(value) => (write, value.into()),
        };

        let mut input = Vec::new();
        let mut sent: Vec<Json> = Vec::new();
        for (key, kind) in steps {
            let (function, value) = parts(*kind);
            sent.push(json!([function, self.wire_key(key), value]));
            input.push(Value::List(vec![function.into(), key.as_str().into(), value]));
        }
        let key = steps.first().map_or("", |(key, _)| key);
        self.build_op("txn", key, Value::List(input), Body::of_type("txn").with("txn", sent))
    }

    fn random_step(&mut self, rng: &mut ChaCha8Rng) -> (String, StepKind) {
        let key = self.random_key(rng);
        match rng.random_bool(1.0 - self.read_share.unwrap_or(0.5)) {
            true => (key, StepKind::Write(self.values.next_value())),
            false => (key, StepKind::Read),
        }
    }

    fn random_txn(&mut self, rng: &mut ChaCha8Rng) -> Op {
        let range_writes = self.rotation.as_ref().and_then(KeyRotation::range_writes);
        let Some(keys) = range_writes.and_then(|writes| ranges::draw_range(writes, rng)) else {
            let steps = Vec::from_iter((0..rng.random_range(1..=STEPS_MAX)).map(|_| self.random_step(rng)));
            return self.txn(&steps);
        };

        let mut steps = Vec::new();
        for statement in ranges::draw_statements(rng) {
            match statement {
                Statement::ReadRange => steps.extend(keys.iter().map(|key| (key.clone(), StepKind::RangeRead))),
                Statement::WriteInRange => {
                    let key = keys[rng.random_range(0..keys.len())].clone();
                    steps.push((key, StepKind::Write(self.values.next_value())));
                }
                Statement::Other => steps.push(self.random_step(rng)),
            }
        }
        self.txn(&steps)
    }

    /// Notes the value of a register that this client has read or written.
    fn remember_value(&mut self, key: &str, value: i64) {
        let before = self
            .seen
            .insert(key.to_owned(), value)
            .filter(|before| *before != value);
        self.seen_before.extend(before.map(|before| (key.to_owned(), before)));
    }

    /// Returns the steps of a transaction with the results of its reads, and with the keys as in the history.
    fn parse_txn_results(&self, op: &Op, answer: &Value) -> Result<Value, BadReply> {
        let (Value::List(steps), Value::List(answers)) = (&op.input, answer) else {
            return Err(BadReply(
                "the response to a transaction must contain its steps".to_owned(),
            ));
        };
        let is_same = |step: &Value, answer: &Value| match (step, answer) {
            (Value::List(step), Value::List(answer)) => {
                let key = step[1].as_text().map(|key| self.wire_key(key));
                answer.len() == 3 && step[0] == answer[0] && answer[1].as_text() == key.as_deref()
            }
            _ => false,
        };
        let is_answer = steps.len() == answers.len() && steps.iter().zip(answers).all(|(step, one)| is_same(step, one));
        if !is_answer {
            return Err(BadReply(format!(
                "the steps of the transaction were returned as {answer}"
            )));
        }
        let merged = steps.iter().zip(answers).map(|(step, answer)| match (step, answer) {
            (Value::List(step), Value::List(answer)) if step[0].as_text() == Some("r") => {
                Value::List(vec![step[0].clone(), step[1].clone(), answer[2].clone()])
            }
            (step, _) => step.clone(),
        });
        Ok(Value::List(merged.collect()))
    }

    /// Returns the output in a successful response.
    fn parse_output(&self, op: &Op, body: &Body) -> Result<Value, BadReply> {
        let field = |name| rpc::required_field(op, body, name);
        match (self.workload, op.function) {
            (Workload::Queue, "drain") => match field("value")? {
                Value::Null => Ok(Value::List(Vec::new())),
                value => Ok(Value::List(vec![value])),
            },
            (_, "read" | "dequeue" | "receive") => field("value"),
            (_, "generate") => field("id"),
            (_, "txn") => self.parse_txn_results(op, &field("txn")?),
            (_, "cas") => Ok(Value::map([("swapped", true.into())])),
            _ => Ok(Value::Null),
        }
    }
}

/// Returns the sum of the balances that a read shows.
fn total_balance(accounts: &Value) -> i64 {
    let add = |sum: i64, balance: &Value| sum.saturating_add(balance.as_int().unwrap_or(0));
    match accounts {
        Value::Map(balances) => balances.iter().map(|(_, balance)| balance).fold(0, add),
        other => other.as_elements().unwrap_or_default().iter().fold(0, add),
    }
}

impl RegisterOps for Messages {
    fn create(&mut self, key: &str) -> Op {
        let value = self.values.next_value();
        let input = Value::map([("key", key.into()), ("expect", Value::Null), ("value", value.into())]);
        let body = Body::of_type("create").with("key", self.wire_key(key));
        self.build_op("cas", key, input, body.with("value", value))
    }

    fn remove(&mut self, key: &str) -> Op {
        let body = Body::of_type("remove").with("key", self.wire_key(key));
        self.build_op("remove", key, Value::map([("key", key.into())]), body)
    }

    fn remove_if(&mut self, key: &str, is_stale: bool) -> Op {
        let seen = if is_stale { &self.seen_before } else { &self.seen };
        let Some(expect) = seen.get(key).copied().filter(|_| self.supports("remove-if")) else {
            return self.remove(key);
        };
        let input = Value::map([("key", key.into()), ("expect", expect.into())]);
        let body = Body::of_type("remove-if").with("key", self.wire_key(key));
        self.build_op("remove", key, input, body.with("from", expect))
    }

    fn update(&mut self, key: &str) -> Op {
        match self.seen.get(key).copied() {
            Some(expect) if self.supports("cas") => self.swap(key, expect),
            _ => self.write(key),
        }
    }
}

impl Generator for Messages {
    fn next(&mut self, rng: &mut ChaCha8Rng) -> Op {
        if self.received.is_some() {
            return self.consume();
        }
        let is_read = self.read_share.map(|share| rng.random_bool(share));
        let is_there = |function: &&Function| {
            let reads = function.access == Access::Read || function.name == "dequeue";
            self.supports(function.name) && is_read.is_none_or(|is_read| is_read == reads)
        };
        let there: Vec<Function> = self.workload.functions().iter().filter(is_there).copied().collect();
        let drawn = Function::choose_weighted(&there, rng);
        let key = self.random_key(rng);
        match (self.workload, drawn.unwrap_or("read")) {
            (Workload::Append, _) => self.random_txn(rng),
            (Workload::Bank, _) if self.opening_total.is_none() => self.read(&key),
            (Workload::Bank, "transfer") => self.random_transfer(rng),
            (_, "cas") => match self.seen.get(&key).copied() {
                Some(expect) => self.swap(&key, expect),
                // The client knows no value to compare with yet.
                None => self.read(&key),
            },
            (_, "dequeue" | "receive") => self.consume(),
            (_, "read") => self.read(&key),
            _ => self.write(&key),
        }
    }

    fn is_mid_sequence(&self) -> bool {
        self.received.is_some()
    }

    fn read(&self, key: &str) -> Op {
        match self.workload {
            Workload::Register => {
                let body = Body::of_type("read").with("key", self.wire_key(key));
                self.build_op("read", key, Value::map([("key", key.into())]), body)
            }
            Workload::Append => self.txn(&[(key.to_owned(), StepKind::Read)]),
            // The last dequeue found nothing. A drain confirms that the queue is empty, so that missing elements are
            // lost.
            Workload::Queue if self.is_empty && !self.defers_drain => {
                let input = Value::map([("via", self.dequeue_function_name().into())]);
                self.single_object_op("drain", input, Body::of_type(self.dequeue_function_name()))
            }
            Workload::Queue => self.consume(),
            Workload::UniqueIds => self.single_object_op("generate", Value::Null, Body::of_type("generate")),
            _ => self.single_object_op("read", Value::Null, Body::of_type("read")),
        }
    }

    fn write(&mut self, key: &str) -> Op {
        let value = self.values.next_value();
        let input = Value::map([("value", value.into())]);
        match self.workload {
            Workload::Register => {
                let input = Value::map([("key", key.into()), ("value", value.into())]);
                let wire_key = self.wire_key(key);
                let body = match self.supports("write") {
                    true => Body::of_type("write").with("key", wire_key).with("value", value),
                    false => emulated_write::request(&wire_key, self.seen.get(key).copied(), value),
                };
                self.build_op("write", key, input, body)
            }
            Workload::Append => self.txn(&[(key.to_owned(), StepKind::Write(value))]),
            Workload::Counter => {
                let input = Value::map([("value", 1.into())]);
                self.single_object_op("add", input, Body::of_type("add").with("delta", 1))
            }
            Workload::Queue => self.single_object_op("enqueue", input, Body::of_type("enqueue").with("value", value)),
            Workload::UniqueIds => self.read(key),
            Workload::Bank => self.transfer(0, 1, 1),
            _ => self.single_object_op("add", input, Body::of_type("add").with("element", value)),
        }
    }

    fn swap_from(&mut self, key: &str, expect: i64) -> Option<Op> {
        (self.workload == Workload::Register).then(|| self.swap(key, expect))
    }

    fn understand(&self, op: &Op, response: &Response) -> Result<Value, BadReply> {
        self.parse_output(op, rpc::expect_ok_body(op, response)?)
    }

    fn proceed(&self, op: &Op, responses: &[Response]) -> Result<Next, BadReply> {
        if op.function == "write"
            && !self.supports("write")
            && let Some(value) = op.input.get("value").and_then(Value::as_int)
        {
            return emulated_write::proceed(&self.wire_key(&op.key), value, responses);
        }

        let is_absent = |code| code == ErrorCode::KEY_DOES_NOT_EXIST && op.function == "read";
        rpc::complete_single_request(self, op, responses, |code| is_absent(code).then_some(Value::Null))
    }

    fn touched(&self, op: &Op) -> Vec<String> {
        match (&op.input, self.workload) {
            (Value::List(steps), Workload::Append) => {
                let key = |step: &Value| match step {
                    Value::List(step) => step[1].as_text().map(str::to_owned),
                    _ => None,
                };
                steps.iter().filter_map(key).collect()
            }
            // There is nothing to read at the end.
            (_, Workload::UniqueIds) => Vec::new(),
            _ => vec![op.key.clone()],
        }
    }

    fn observe(&mut self, op: &Op, completion: &Completion) {
        // A value whose acknowledgment fails may be delivered again, which the check allows.
        self.received = None;
        if self.workload == Workload::Append {
            self.retire_failing_keys(op, matches!(completion, Completion::Ok(_)));
        }
        let Completion::Ok(reply) = completion else {
            // The queue may not be empty after all.
            self.is_empty = false;
            return;
        };
        match (self.workload, op.function) {
            (Workload::Register, "read") => match reply.output.as_int() {
                Some(value) => self.remember_value(&op.key, value),
                None => drop(self.seen.remove(&op.key)),
            },
            (Workload::Register, _) => {
                if let Some(written) = op.input.get("value").and_then(Value::as_int) {
                    self.remember_value(&op.key, written);
                }
            }
            (Workload::Queue, "dequeue" | "receive" | "drain") => {
                let value = match (op.function, &reply.output) {
                    ("drain", values) => values.as_elements().and_then(<[Value]>::first),
                    (_, value) => Some(value).filter(|value| !value.is_null()),
                };
                self.is_empty = value.is_none();
                self.is_drained = self.is_empty && (op.function == "drain" || self.defers_drain);
                self.received = value.filter(|_| self.supports("ack")).cloned();
            }
            (Workload::Append, _) => self.rotate_full_lists(&reply.output),
            (Workload::Bank, "read") => self.opening_total = self.opening_total.or(Some(total_balance(&reply.output))),
            _ => {}
        }
    }

    fn is_read_out(&self, _key: &str) -> bool {
        self.workload != Workload::Queue || self.is_drained
    }

    fn defer_drain(&mut self) {
        self.defers_drain = true;
    }

    fn keys(&self) -> Vec<String> {
        match self.workload {
            Workload::Register | Workload::Append => (0..self.settings.keys.get()).map(key_name).collect(),
            workload => vec![workload.name().to_owned()],
        }
    }
}
