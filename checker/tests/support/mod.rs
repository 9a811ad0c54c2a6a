//! Generated histories for tests: small ones that may be correct or not, and long ones of a store that is correct
//! except for a planted violation.
#![allow(dead_code, reason = "each test file uses its part of this module")]

use std::collections::BTreeMap;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tribunal_history::{
    Cause, CauseCode, Completion, Event, Incarnation, Invocation, NodeEvent, NodeId, NodeState, ProcessId, Seq, Value,
};

/// Returns the number of random cases to try: `all` with `TRIBUNAL_THOROUGH=1` and otherwise a quarter.
pub(crate) fn cases<T: From<u8> + std::ops::Div<Output = T>>(all: T) -> T {
    let is_thorough = std::env::var("TRIBUNAL_THOROUGH").is_ok_and(|value| value == "1");
    if is_thorough { all } else { all / T::from(4) }
}

/// Builds a history event by event, with one event per millisecond.
#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    pub events: Vec<Event>,
    /// The nodes of processes; those of others follow from their numbers.
    pub nodes: BTreeMap<u32, u16>,
}

impl History {
    fn next(&self) -> (Seq, u64) {
        let index = self.events.len() as u64;
        (Seq(index), index * 1_000_000)
    }

    pub(crate) fn invoke(&mut self, process: u32, function: &str, input: Value) -> &mut Self {
        let (seq, time_ns) = self.next();
        self.events.push(Event::Invoke(Invocation {
            seq,
            time_ns,
            process: ProcessId(process),
            node: NodeId(self.nodes.get(&process).copied().unwrap_or(1 + (process % 3) as u16)),
            function: function.to_owned(),
            input,
        }));
        self
    }

    pub(crate) fn start_node(&mut self) {
        let (seq, time_ns) = self.next();
        self.events.push(Event::Node(NodeEvent {
            seq,
            time_ns,
            node: NodeId(1),
            incarnation: Incarnation(2),
            state: NodeState::Started,
            detail: String::new(),
        }));
    }

    fn completion(&self, process: u32, output: Value, code: Option<CauseCode>) -> Completion {
        let (seq, time_ns) = self.next();
        Completion {
            seq,
            time_ns,
            process: ProcessId(process),
            output,
            revision: None,
            term: None,
            member: None,
            cause: code.map(|code| Cause {
                code,
                text: "as planned".to_owned(),
            }),
        }
    }

    pub(crate) fn ok(&mut self, process: u32, output: Value) -> &mut Self {
        let completion = self.completion(process, output, None);
        self.events.push(Event::Ok(completion));
        self
    }

    pub(crate) fn fail(&mut self, process: u32) -> &mut Self {
        let completion = self.completion(process, Value::Null, Some(CauseCode::NotConnected));
        self.events.push(Event::Fail(completion));
        self
    }

    pub(crate) fn info(&mut self, process: u32) -> &mut Self {
        let completion = self.completion(process, Value::Null, Some(CauseCode::Timeout));
        self.events.push(Event::Info(completion));
        self
    }

    /// Adds a write that ends before the next event.
    pub(crate) fn write(&mut self, process: u32, key: &str, value: i64) -> &mut Self {
        self.invoke(process, "write", write(key, value))
            .ok(process, Value::Null)
    }

    /// Adds a read that ends before the next event.
    pub(crate) fn read(&mut self, process: u32, key: &str, value: impl Into<Value>) -> &mut Self {
        self.invoke(process, "read", read(key)).ok(process, value.into())
    }

    /// Adds a compare-and-set that ends before the next event.
    pub(crate) fn cas(
        &mut self,
        process: u32,
        key: &str,
        expect: impl Into<Value>,
        value: i64,
        output: Value,
    ) -> &mut Self {
        self.invoke(process, "cas", cas(key, expect, value)).ok(process, output)
    }
}

pub(crate) fn read(key: &str) -> Value {
    Value::map([("key", key.into())])
}

pub(crate) fn write(key: &str, value: i64) -> Value {
    Value::map([("key", key.into()), ("value", value.into())])
}

pub(crate) fn cas(key: &str, expect: impl Into<Value>, value: i64) -> Value {
    Value::map([("key", key.into()), ("expect", expect.into()), ("value", value.into())])
}

pub(crate) fn swapped() -> Value {
    Value::map([("swapped", true.into())])
}

pub(crate) fn differs(actual: impl Into<Value>) -> Value {
    Value::map([("swapped", false.into()), ("actual", actual.into())])
}

/// The shape of a small history.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SmallHistoryShape {
    pub operations: usize,
    pub processes: u32,
    pub keys: u32,
    /// Values are drawn from 1 to this number, so they repeat if it is low.
    pub values: i64,
    /// Percentages of indeterminate and of failed operations.
    pub info: u32,
    pub fail: u32,
    /// Percentage of results that are drawn at random instead of taken from the store.
    pub lies: u32,
}

impl SmallHistoryShape {
    /// Draws a shape.
    pub(crate) fn any(rng: &mut ChaCha8Rng, operations_max: usize) -> Self {
        Self {
            operations: rng.random_range(1..=operations_max),
            processes: rng.random_range(1..=5),
            keys: rng.random_range(1..=2),
            values: rng.random_range(1..=4),
            info: [0, 20, 50][rng.random_range(0..3)],
            fail: [0, 20][rng.random_range(0..2)],
            lies: [0, 10, 40][rng.random_range(0..3)],
        }
    }

    /// Generates a history of this shape: processes act on a store at random moments, and some results are wrong.
    pub(crate) fn history(&self, rng: &mut ChaCha8Rng) -> History {
        #[derive(Clone)]
        struct PendingOperation {
            function: &'static str,
            input: Value,
            output: Option<Value>,
        }
        let mut history = History::default();
        let mut store: BTreeMap<String, Value> = BTreeMap::new();
        let mut names: Vec<u32> = (0..self.processes).collect();
        let mut next_name = self.processes;
        let mut open: BTreeMap<u32, PendingOperation> = BTreeMap::new();
        let mut begun = 0;
        // Some operations are left open at the end.
        let events = self.operations * 4;
        for _ in 0..events {
            let index = rng.random_range(0..names.len());
            let name = names[index];
            match open.get(&name).cloned() {
                None if begun < self.operations => {
                    begun += 1;
                    let key = format!("k{}", rng.random_range(0..self.keys));
                    let value = rng.random_range(1..=self.values);
                    let (function, input) = match rng.random_range(0..3) {
                        0 => ("read", read(&key)),
                        1 => ("write", write(&key, value)),
                        _ => {
                            let expect = rng.random_range(0..=self.values);
                            let expect = (expect > 0).then_some(expect);
                            ("cas", cas(&key, expect, value))
                        }
                    };
                    history.invoke(name, function, input.clone());
                    open.insert(
                        name,
                        PendingOperation {
                            function,
                            input,
                            output: None,
                        },
                    );
                }
                None => {}
                Some(PendingOperation { output: None, .. }) => {
                    let one = open.get_mut(&name).expect("it is open");
                    one.output = Some(apply_operation(&mut store, one.function, &one.input));
                }
                Some(one) => {
                    open.remove(&name);
                    let draw = rng.random_range(0..100);
                    if draw < self.info {
                        history.info(name);
                        names[index] = next_name;
                        next_name += 1;
                    } else if draw < self.info + self.fail {
                        history.fail(name);
                    } else if rng.random_range(0..100) < self.lies {
                        history.ok(name, self.wrong_output(rng, one.function));
                    } else {
                        history.ok(name, one.output.expect("it acted"));
                    }
                }
            }
        }
        history
    }

    fn wrong_output(&self, rng: &mut ChaCha8Rng, function: &str) -> Value {
        let value = rng.random_range(0..=self.values);
        let value: Value = (value > 0).then_some(value).into();
        match function {
            "read" => value,
            "write" => Value::Null,
            _ if rng.random_range(0..2) == 0 => swapped(),
            _ => differs(value),
        }
    }
}

/// Applies an operation to a store and returns its output.
fn apply_operation(store: &mut BTreeMap<String, Value>, function: &str, input: &Value) -> Value {
    let key = input.get("key").and_then(Value::as_text).expect("a key").to_owned();
    let now = store.get(&key).cloned().unwrap_or_default();
    let value = input.get("value").cloned().unwrap_or_default();
    match function {
        "read" => now,
        "write" => {
            store.insert(key, value);
            Value::Null
        }
        _ if input.get("expect") == Some(&now) => {
            store.insert(key, value);
            swapped()
        }
        _ => differs(now),
    }
}

/// The shape of a long history with unique values.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LongHistoryShape {
    pub operations: usize,
    pub clients: u32,
    pub keys: u32,
    /// Indeterminate operations per thousand.
    pub info: u32,
    pub seed: u64,
}

/// The violation planted in the middle of a long history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Planted {
    /// No violation.
    Nothing,
    /// For a while one client reads from an old copy of the store.
    StaleReads,
    /// The store loses its last acknowledged writes and continues from there.
    LostWrites,
}

impl LongHistoryShape {
    /// Generates a history of this shape.
    pub(crate) fn history(&self, planted: Planted) -> History {
        struct PendingOperation {
            function: &'static str,
            input: Value,
            output: Option<Value>,
        }
        let mut rng = ChaCha8Rng::seed_from_u64(self.seed);
        let mut history = History::default();
        let mut store: BTreeMap<String, Value> = BTreeMap::new();
        let mut old_copy: Option<BTreeMap<String, Value>> = None;
        let mut lost_at = usize::MAX;
        let mut clients: Vec<Option<PendingOperation>> = (0..self.clients).map(|_| None).collect();
        let mut processes: Vec<u32> = (0..self.clients).collect();
        let mut next_process = self.clients;
        let mut begun = 0;
        let mut value = 0;
        // Indeterminate operations that have not taken effect yet.
        let mut late: Vec<(&'static str, Value)> = Vec::new();
        while begun < self.operations || clients.iter().any(Option::is_some) {
            let middle = self.operations / 2;
            if planted != Planted::Nothing && begun == middle && old_copy.is_none() {
                old_copy = Some(store.clone());
                lost_at = middle + 4 * self.keys as usize * self.clients as usize;
            }
            if planted == Planted::LostWrites && begun == lost_at {
                store = old_copy.clone().expect("copied before");
                lost_at = usize::MAX;
            }
            let index = rng.random_range(0..clients.len());
            let process = processes[index];
            match clients[index].take() {
                None if begun < self.operations => {
                    begun += 1;
                    value += 1;
                    let key = format!("k{}", rng.random_range(0..self.keys));
                    let now = store.get(&key).cloned().unwrap_or_default();
                    let (function, input) = match rng.random_range(0..10) {
                        0..5 => ("read", read(&key)),
                        5..8 => ("write", write(&key, value)),
                        _ => ("cas", cas(&key, now, value)),
                    };
                    history.invoke(process, function, input.clone());
                    clients[index] = Some(PendingOperation {
                        function,
                        input,
                        output: None,
                    });
                }
                None => {}
                Some(mut open) if open.output.is_none() => {
                    if rng.random_range(0..1000) < self.info {
                        history.info(process);
                        processes[index] = next_process;
                        history.nodes.insert(next_process, 1 + (index % 3) as u16);
                        next_process += 1;
                        late.push((open.function, open.input));
                        continue;
                    }
                    let is_stale = planted == Planted::StaleReads
                        && index == 0
                        && begun > lost_at
                        && begun < lost_at.saturating_add(middle / 10);
                    open.output = Some(match &mut old_copy {
                        Some(copy) if is_stale && open.function == "read" => {
                            apply_operation(copy, open.function, &open.input)
                        }
                        _ => apply_operation(&mut store, open.function, &open.input),
                    });
                    clients[index] = Some(open);
                }
                Some(open) => {
                    history.ok(process, open.output.expect("it acted"));
                }
            }
            if rng.random_range(0..4) == 0
                && let Some((function, input)) = late.pop()
                && rng.random_range(0..2) == 0
            {
                apply_operation(&mut store, function, &input);
            }
        }
        history
    }
}
