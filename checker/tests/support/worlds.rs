//! Objects of every kind as plain collections, and the histories that their clients record, with a given rate of wrong
//! results.

use std::collections::{BTreeMap, VecDeque};

use tribunal_checker::generate::Draw;
use tribunal_history::{Completion, Event, Invocation, NodeId, ProcessId, Revision, Seq, Value};

/// The shape of a history.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Run {
    /// The specification.
    pub kind: &'static str,
    pub operations: usize,
    pub clients: usize,
    /// Number of keys, or of different values; 0 for unique values.
    pub names: u64,
    /// Indeterminate operations per thousand.
    pub indeterminate: u64,
    /// Operations per thousand whose result is taken from an earlier state.
    pub lies: u64,
    pub seed: u64,
}

/// Objects of all kinds; a run uses one of them.
#[derive(Clone, Debug, Default)]
struct ObjectStates {
    strings: BTreeMap<String, String>,
    numbers: BTreeMap<String, i64>,
    queue: VecDeque<i64>,
    sum: i64,
    owner: Option<(i64, u32)>,
    last: i64,
    revision: i64,
}

/// An open operation of a client.
struct PendingOperation {
    process: u32,
    function: &'static str,
    input: Value,
    /// The response; none if the request was refused.
    response: Option<Option<(Value, Option<i64>)>>,
    is_indeterminate: bool,
}

impl Run {
    /// Generates the events in order.
    pub(crate) fn events(&self, mut sink: impl FnMut(Event)) {
        let mut draw = Draw::new(self.seed);
        let mut world = ObjectStates::default();
        let mut past = world.clone();
        let mut clients: Vec<Option<PendingOperation>> = (0..self.clients).map(|_| None).collect();
        let mut processes: Vec<u32> = (0..self.clients as u32).collect();
        let mut late: Vec<(&'static str, Value)> = Vec::new();
        let mut begun = 0;
        let mut busy = 0;
        let mut seq = 0;
        while begun < self.operations || busy > 0 {
            let client = draw.below(self.clients as u64) as usize;
            if !late.is_empty() && draw.below(20) == 0 {
                let (function, input) = late.swap_remove(draw.below(late.len() as u64) as usize);
                world.apply_request(self, &mut draw, function, &input);
            }
            if draw.below(8) == 0 {
                past = world.clone();
            }
            let event = match clients[client].take() {
                None if begun == self.operations => continue,
                None => {
                    let process = processes[client];
                    let (function, input) = world.random_request(self, &mut draw, begun as i64 + 1, client);
                    begun += 1;
                    busy += 1;
                    clients[client] = Some(PendingOperation {
                        process,
                        function,
                        input: input.clone(),
                        response: None,
                        is_indeterminate: draw.below(1_000) < self.indeterminate,
                    });
                    Event::Invoke(Invocation {
                        seq: Seq(seq),
                        time_ns: seq * 1_000,
                        process: ProcessId(process),
                        node: NodeId(1),
                        function: function.to_owned(),
                        input,
                    })
                }
                Some(mut one) if one.response.is_none() && !(one.is_indeterminate && draw.percent(50)) => {
                    let response = world.apply_request(self, &mut draw, one.function, &one.input);
                    let lie = draw.below(1_000) < self.lies;
                    one.response = Some(match lie {
                        true => past.clone().apply_request(self, &mut draw, one.function, &one.input),
                        false => response,
                    });
                    clients[client] = Some(one);
                    continue;
                }
                Some(one) => {
                    busy -= 1;
                    let empty = Completion::new(Seq(seq), seq * 1_000, ProcessId(one.process));
                    if one.is_indeterminate {
                        processes[client] += self.clients as u32;
                        if one.response.is_none() && draw.percent(50) {
                            late.push((one.function, one.input));
                        }
                        Event::Info(empty)
                    } else if let Some((output, revision)) = one.response.flatten() {
                        Event::Ok(Completion {
                            output,
                            revision: revision.map(Revision),
                            ..empty
                        })
                    } else {
                        Event::Fail(empty)
                    }
                }
            };
            seq += 1;
            sink(event);
        }
    }
}

fn input<const N: usize>(fields: [(&'static str, Value); N]) -> Value {
    Value::map(fields)
}

fn transaction_step(function: &str, key: &str, value: Value) -> Value {
    Value::List(vec![function.into(), key.into(), value])
}

impl ObjectStates {
    /// Draws a request of a client.
    fn random_request(&self, run: &Run, draw: &mut Draw, made: i64, client: usize) -> (&'static str, Value) {
        let below = |draw: &mut Draw| draw.below(run.names.max(1)) as i64;
        let value = match run.names {
            0 => made,
            _ => below(draw),
        };
        let key = |draw: &mut Draw| Value::Text(format!("k{}", below(draw)));
        match run.kind {
            "kv" => {
                let text = if draw.percent(30) {
                    "a".to_owned()
                } else {
                    made.to_string()
                };
                match draw.below(20) {
                    0..10 => ("get", input([("key", key(draw))])),
                    10..15 => ("put", input([("key", key(draw)), ("value", text.into())])),
                    15..19 => ("append", input([("key", key(draw)), ("value", text.into())])),
                    _ => ("delete", input([("key", key(draw))])),
                }
            }
            "multi-register" => {
                let one = |draw: &mut Draw| match key(draw) {
                    Value::Text(key) if draw.percent(50) => transaction_step("w", &key, made.into()),
                    Value::Text(key) => transaction_step("r", &key, Value::Null),
                    _ => Value::Null,
                };
                let parts = (0..1 + draw.below(2)).map(|_| one(draw)).collect();
                ("txn", input([("value", Value::List(parts))]))
            }
            "mutex" => (["acquire", "release"][draw.below(2) as usize], Value::Null),
            "reentrant-mutex" => (
                ["acquire", "release"][draw.below(2) as usize],
                input([("value", (client as i64).into())]),
            ),
            "set" if draw.percent(80) => ("add", input([("value", value.into())])),
            "counter" if draw.percent(50) => ("add", input([("value", (draw.below(3) as i64 - 1).into())])),
            "set" | "counter" => ("read", Value::Null),
            "fifo-queue" | "unordered-queue" if draw.percent(48) => ("enqueue", input([("value", value.into())])),
            "fifo-queue" | "unordered-queue" => ("dequeue", Value::Null),
            "unique-ids" => ("generate", Value::Null),
            "etcd-kv" => match draw.below(20) {
                0..10 => ("read", input([("key", key(draw))])),
                10..15 => ("write", input([("key", key(draw)), ("value", made.into())])),
                15 => ("delete", input([("key", key(draw))])),
                _ => {
                    let key = key(draw);
                    let held = key.as_text().and_then(|key| self.numbers.get(key)).copied();
                    (
                        "cas",
                        input([("key", key), ("expect", held.into()), ("value", made.into())]),
                    )
                }
            },
            other => panic!("no world for {other}"),
        }
    }

    /// Applies a request and returns the response; none if it was refused and had no effect.
    fn apply_request(
        &mut self,
        run: &Run,
        draw: &mut Draw,
        function: &str,
        input: &Value,
    ) -> Option<(Value, Option<i64>)> {
        let key = input.get("key").and_then(Value::as_text).unwrap_or_default().to_owned();
        let value = input.get("value").cloned().unwrap_or_default();
        let number = value.as_int().unwrap_or_default();
        let output = match (run.kind, function) {
            ("kv", "get") => self.strings.get(&key).cloned().unwrap_or_default().into(),
            ("kv", "delete") => self.strings.remove(&key).map_or(Value::Null, |_| Value::Null),
            ("kv", _) => {
                let text = self.strings.entry(key).or_default();
                if function == "put" {
                    text.clear();
                }
                text.push_str(value.as_text().unwrap_or_default());
                Value::Null
            }
            ("multi-register", _) => {
                let Value::List(parts) = value else { return None };
                let done = parts.into_iter().map(|one| match &one {
                    Value::List(fields) => {
                        let key = fields[1].as_text().unwrap_or_default();
                        match fields[0].as_text() {
                            Some("w") => {
                                self.numbers
                                    .insert(key.to_owned(), fields[2].as_int().unwrap_or_default());
                                one
                            }
                            _ => transaction_step("r", key, self.numbers.get(key).copied().into()),
                        }
                    }
                    _ => one,
                });
                Value::List(done.collect())
            }
            ("mutex", "acquire") if self.owner.is_none() => self.set_lock_owner(Some((0, 1))),
            ("mutex", "release") if self.owner.is_some() => self.set_lock_owner(None),
            ("reentrant-mutex", "acquire") => match self.owner {
                None => self.set_lock_owner(Some((number, 1))),
                Some((owner, times)) if owner == number => self.set_lock_owner(Some((owner, times + 1))),
                Some(_) => return None,
            },
            ("reentrant-mutex", "release") => match self.owner {
                Some((owner, times)) if owner == number => {
                    self.set_lock_owner(Some((owner, times - 1)).filter(|(_, times)| *times > 0))
                }
                _ => return None,
            },
            ("mutex", _) => return None,
            ("set", "add") => self
                .numbers
                .insert(format!("{number:09}"), number)
                .map_or(Value::Null, |_| Value::Null),
            ("set", _) => Value::List(self.numbers.values().map(|number| (*number).into()).collect()),
            ("counter", "add") => {
                self.sum += number;
                Value::Null
            }
            ("counter", _) => self.sum.into(),
            (_, "enqueue") => {
                self.queue.push_back(number);
                Value::Null
            }
            ("fifo-queue", _) => self.queue.pop_front().into(),
            ("unordered-queue", _) if self.queue.is_empty() => return None,
            ("unordered-queue", _) => self.queue.remove(draw.below(self.queue.len() as u64) as usize).into(),
            ("unique-ids", _) => {
                self.last += 1;
                self.last.into()
            }
            ("etcd-kv", _) => return Some(self.apply_etcd_request(function, key, input, number)),
            other => panic!("no world for {other:?}"),
        };
        Some((output, None))
    }

    fn set_lock_owner(&mut self, owner: Option<(i64, u32)>) -> Value {
        self.owner = owner;
        Value::Null
    }

    /// Applies a request to an etcd, whose first revision is 1.
    fn apply_etcd_request(&mut self, function: &str, key: String, input: &Value, number: i64) -> (Value, Option<i64>) {
        let held: Value = self.numbers.get(&key).copied().into();
        let (output, changes) = match function {
            "read" => (held, false),
            "delete" => {
                let deleted = self.numbers.remove(&key).is_some();
                (Value::map([("deleted", i64::from(deleted).into())]), deleted)
            }
            "cas" if Some(&held) != input.get("expect") => {
                (Value::map([("swapped", false.into()), ("actual", held)]), false)
            }
            _ => {
                self.numbers.insert(key, number);
                let swapped = Value::map([("swapped", true.into())]);
                (if function == "cas" { swapped } else { Value::Null }, true)
            }
        };
        self.revision += i64::from(changes);
        (output, Some(1 + self.revision))
    }
}
