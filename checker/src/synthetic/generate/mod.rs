//! Generates histories from seeds, for benchmarks and tests: correct ones, and ones with a planted violation.
//!
//! A few clients are always busy with a store that does each operation at one moment between its invocation and its
//! completion. The same [`Shape`] makes the same history on every machine.
//!
//! ```
//! use tribunal_checker::generate::{Shape, Wrong, different_values};
//! use tribunal_checker::linearizability::{Answer, zones};
//!
//! let shape = Shape { operations: 3_000, clients: 20, info: 1, wrong: Wrong::Stale, seed: 9 };
//! let entries = different_values(&shape);
//! assert_eq!(zones::decide(&entries.iter().collect::<Vec<_>>()), Some(Answer::NotLinearizable));
//! ```

use std::collections::BTreeMap;

use tribunal_history::{Cause, CauseCode, Completion, Event, Invocation, NodeId, ProcessId, Revision, Seq, Value};

mod requests;
mod transactions;

use crate::engines::linearizability::Entry;
use crate::spec::etcd_kv::{self, EtcdKv, Txn};
use crate::spec::{CasRegister, Kv, Register, Spec, cas_register, kv, register};

pub use crate::support::random::Draw;
pub use requests::{Planted, Requests, requests, requests_with_model};
pub use transactions::list_transactions;

/// The parameters of a generated history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shape {
    /// The number of operations.
    pub operations: usize,
    /// The number of clients that are busy at the same time.
    pub clients: usize,
    /// The percentage of indeterminate operations. Half of them take effect. The client goes on after one.
    pub info: u32,
    /// The violation planted after two thirds of the history, if it has at least 60 operations for each client.
    pub wrong: Wrong,
    /// The seed.
    pub seed: u64,
}

/// A violation to plant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wrong {
    /// None.
    Nothing,
    /// One read returns an earlier state of its object. Where values repeat, that may still be right.
    Stale,
    /// The objects return to an earlier state.
    Lost,
}

/// Generates a register whose values are all different: reads, writes, and compare-and-sets from the current value.
pub fn different_values(shape: &Shape) -> Vec<Entry<Register>> {
    let mut last = 0i64;
    shape.history::<Register>(move |draw, held| {
        last += 1;
        match draw.below(4) {
            0..2 => register::Op::read("k"),
            2 => register::Op::write("k", last),
            _ => register::Op::cas("k", held.value(), last),
        }
    })
}

/// Generates a register that holds one of five values: hard for every search, above all with indeterminate operations.
pub fn five_values(shape: &Shape) -> Vec<Entry<CasRegister>> {
    shape.history::<CasRegister>(|draw, _| {
        let value = |draw: &mut Draw| (draw.below(5) as i64).into();
        let action = match draw.below(3) {
            0 => cas_register::Action::Read,
            1 => cas_register::Action::Write(value(draw)),
            _ => cas_register::Action::Cas {
                expect: value(draw),
                value: value(draw),
            },
        };
        cas_register::Op { key: None, action }
    })
}

/// Generates a register that holds one of a hundred values. Most compare-and-sets expect the current one.
pub fn hundred_values(shape: &Shape) -> Vec<Entry<CasRegister>> {
    shape.history::<CasRegister>(|draw, held| {
        let [value, guess] = [(); 2].map(|()| Value::from(draw.below(100) as i64));
        let action = match draw.below(10) {
            0..4 => cas_register::Action::Read,
            4..7 => cas_register::Action::Write(value),
            _ => cas_register::Action::Cas {
                expect: if draw.percent(70) { held.value() } else { guess },
                value,
            },
        };
        cas_register::Op { key: None, action }
    })
}

/// Generates one string, with reads, a few writes, and appends that are all different.
pub fn unique_appends(shape: &Shape) -> Vec<Entry<Kv>> {
    let mut last = 0;
    shape.history::<Kv>(move |draw, _| {
        last += 1;
        kv::Op {
            key: "k".into(),
            action: match draw.below(20) {
                0..10 => kv::Action::Get,
                10 => kv::Action::Put(format!("x{last}y").into()),
                _ => kv::Action::Append(format!("x{last}y").into()),
            },
        }
    })
}

/// Generates strings under a hundred keys, which are read, written and appended to. Values repeat now and then.
pub fn hundred_keys(shape: &Shape) -> Vec<Entry<Kv>> {
    shape.history::<Kv>(|draw, _| kv::Op {
        key: format!("k{}", draw.below(100)).into(),
        action: match draw.below(4) {
            0..2 => kv::Action::Get,
            2 => kv::Action::Put(draw.below(1000).to_string().into()),
            _ => kv::Action::Append(draw.below(10).to_string().into()),
        },
    })
}

/// Generates ten lists as strings, with appends, reads and a few resets. Each token is appended about twice.
pub fn ten_lists(shape: &Shape) -> Vec<Entry<Kv>> {
    let tokens = (shape.operations as u64 / 4).max(1);
    shape.history::<Kv>(move |draw, _| {
        let token = |draw: &mut Draw| format!("x {} y", draw.below(tokens)).into();
        kv::Op {
            key: format!("k{}", draw.below(10)).into(),
            action: match draw.below(20) {
                0..10 => kv::Action::Get,
                10 => kv::Action::Put(token(draw)),
                _ => kv::Action::Append(token(draw)),
            },
        }
    })
}

/// Generates gets and puts on a hundred keys of one store with revisions. Answers have the revision in their header and
/// the values, as a workload of registers records them.
pub fn revisions(shape: &Shape) -> Vec<Entry<EtcdKv>> {
    let mut last = 0i64;
    let mut entries = shape.history::<EtcdKv>(move |draw, _| {
        last += 1;
        let key = format!("k{}", draw.below(100));
        etcd_kv::Op::Txn(match draw.below(4) {
            0..2 => Txn::get(&key),
            _ => Txn::put(&key, last),
        })
    });
    for ret in entries.iter_mut().filter_map(|entry| entry.ret.as_mut()) {
        let answers = ret.txn.as_mut().map(|txn| &mut txn.answers);
        for answer in answers.into_iter().flatten() {
            match answer {
                etcd_kv::Answer::Range { kvs, .. } => kvs.iter_mut().for_each(|kv| {
                    kv.modified = None;
                    kv.created = None;
                    kv.version = None;
                    kv.lease = None;
                }),
                etcd_kv::Answer::Put { prev } => *prev = None,
                _ => {}
            }
        }
    }
    entries
}

/// Passes the events of a history like that of [`different_values`], but of `keys` registers, to `sink` one after
/// another without holding them, so it can have any length. Values are different on all keys together.
pub fn stream<E>(shape: &Shape, keys: u64, mut sink: impl FnMut(&mut Event) -> Result<(), E>) -> Result<(), E> {
    struct OpenOperation {
        process: ProcessId,
        op: register::Op,
        ret: Option<register::Ret>,
    }
    let mut random = Draw::new(shape.seed);
    let names: Vec<String> = (0..keys).map(|key| format!("k{key}")).collect();
    let mut store: Store<Register> = Store::new();
    let mut past = store.clone();
    let mut is_planted = shape.wrong == Wrong::Nothing;
    let mut open: Vec<Option<OpenOperation>> = (0..shape.clients).map(|_| None).collect();
    let mut processes: Vec<u32> = (0..shape.clients as u32).collect();
    let mut next_process = shape.clients as u32;
    let mut begun = 0;
    let mut busy = 0;
    let mut last = 0i64;
    let mut seq = 0u64;
    while begun < shape.operations || busy > 0 {
        if begun == shape.operations / 3 * 2 {
            past = store.clone();
        }
        let client = random.below(shape.clients as u64) as usize;
        let event = match open[client].take() {
            None if begun == shape.operations => continue,
            None => {
                let key = &names[random.below(keys) as usize];
                last += 1;
                let held = store.get(key).map_or(Value::Null, Spec::value);
                let op = match random.below(4) {
                    0..2 => register::Op::read(key),
                    2 => register::Op::write(key, last),
                    _ => register::Op::cas(key, held, last),
                };
                begun += 1;
                busy += 1;
                let process = ProcessId(processes[client]);
                let request = recorded_request(&op);
                open[client] = Some(OpenOperation { process, op, ret: None });
                invocation(Seq(seq), seq * 1_000, process, 1 + (client % 3) as u16, request)
            }
            Some(OpenOperation { process, op, ret: None }) => {
                let is_due = !is_planted && begun > shape.operations / 3 * 2 + 20 * shape.clients;
                let is_indeterminate = random.percent(shape.info);
                let ret = (!is_indeterminate || random.percent(50)).then(|| {
                    let is_read = op.action == register::Action::Read;
                    if is_due && is_read && shape.wrong == Wrong::Lost {
                        store = past.clone();
                        is_planted = true;
                    }
                    let ret = apply_to_store(&mut store, &op);
                    if is_due && is_read && shape.wrong == Wrong::Stale {
                        is_planted = true;
                        return apply_to_store(&mut past.clone(), &op);
                    }
                    ret
                });
                if !is_indeterminate {
                    open[client] = Some(OpenOperation { process, op, ret });
                    continue;
                }
                busy -= 1;
                // After an indeterminate operation a client goes on as another process.
                processes[client] = next_process;
                next_process += 1;
                Event::Info(completion(seq, process, None))
            }
            Some(OpenOperation { process, ret, .. }) => {
                busy -= 1;
                Event::Ok(completion(seq, process, ret.as_ref()))
            }
        };
        seq += 1;
        sink(&mut { event })?;
    }
    Ok(())
}

/// Returns the function and the input of a register's operation as recorded.
fn recorded_request(op: &register::Op) -> (&'static str, Value) {
    op.action.as_request().map(Value::clone).recorded(Some(&op.key))
}

/// Returns the invocation of a request, which is a function and its input.
fn invocation(seq: Seq, time_ns: u64, process: ProcessId, node: u16, (function, input): (&str, Value)) -> Event {
    Event::Invoke(Invocation {
        seq,
        time_ns,
        process,
        node: NodeId(node),
        function: function.to_owned(),
        input,
    })
}

fn cause(code: CauseCode, text: &str) -> Cause {
    let text = text.to_owned();
    Cause { code, text }
}

/// Returns the completion of a register's operation as recorded; without a result it is indeterminate.
fn completion(seq: u64, process: ProcessId, ret: Option<&register::Ret>) -> Completion {
    let output = match ret {
        None | Some(register::Ret::Written) => Value::Null,
        Some(register::Ret::Value(value)) => value.clone(),
        Some(register::Ret::Swapped) => Value::map([("swapped", true.into())]),
        Some(register::Ret::Differs(actual)) => Value::map([("swapped", false.into()), ("actual", actual.clone())]),
        Some(register::Ret::Deleted(was_there)) => Value::map([("deleted", (*was_there).into())]),
    };
    Completion {
        output,
        cause: ret.is_none().then(|| cause(CauseCode::Timeout, "no response")),
        ..Completion::new(Seq(seq), seq * 1_000, process)
    }
}

/// Returns the events of a register's history, as it would have been recorded.
pub fn events(entries: &[Entry<Register>]) -> Vec<Event> {
    register_events(entries.iter().map(|entry| (entry.clone(), None)))
}

/// Returns the events of [`revisions`], as a workload of registers would have recorded them.
pub fn events_with_revisions(entries: &[Entry<EtcdKv>]) -> Vec<Event> {
    let as_register = |entry: &Entry<EtcdKv>| {
        let etcd_kv::Op::Txn(txn) = &entry.op else {
            panic!("a get or a put, not {:?}", entry.op);
        };
        let op = match &txn.then[..] {
            [etcd_kv::Request::Range(range)] => register::Op::read(&range.key),
            [etcd_kv::Request::Put { key, value, .. }] => register::Op::write(key, value.clone()),
            other => panic!("a get or a put, not {other:?}"),
        };
        let answer = entry.ret.as_ref().and_then(|ret| ret.txn.as_ref()?.answers.first());
        let ret = answer.map(|answer| match answer {
            etcd_kv::Answer::Range { kvs, .. } => {
                let value = kvs.first().and_then(|kv| kv.value.clone());
                register::Ret::Value(value.unwrap_or_default())
            }
            _ => register::Ret::Written,
        });
        entry.with_operation((op, ret))
    };
    let revision = |entry: &Entry<EtcdKv>| entry.ret.as_ref()?.revision.map(|revision| Revision(revision as i64));
    register_events(entries.iter().map(|entry| (as_register(entry), revision(entry))))
}

/// Returns the events of a register's operations, each by a client of its own, with the revisions of the responses.
fn register_events(entries: impl Iterator<Item = (Entry<Register>, Option<Revision>)>) -> Vec<Event> {
    let mut events = Vec::new();
    for (process, (entry, revision)) in (0u32..).map(ProcessId).zip(entries) {
        let request = recorded_request(&entry.op);
        events.push(invocation(Seq(entry.call), entry.call * 1_000, process, 1, request));
        if let Some(end) = entry.end {
            events.push(Event::Ok(Completion {
                revision,
                ..completion(end, process, entry.ret.as_ref())
            }));
        }
    }
    events.sort_by_key(Event::seq);
    events
}

/// Objects by key.
type Store<S> = BTreeMap<String, S>;

fn apply_to_store<S: Spec>(store: &mut Store<S>, op: &S::Op) -> S::Ret {
    let key = S::partition(op).unwrap_or_default();
    if let Some(object) = store.get_mut(key) {
        return object.invoke(op);
    }
    store.entry(key.to_owned()).or_default().invoke(op)
}

impl Shape {
    /// Generates a history of this shape. `draw` makes the operations, given the current state of the object under `k`,
    /// or of the only object.
    pub fn history<S: Spec>(&self, mut draw: impl FnMut(&mut Draw, &S) -> S::Op) -> Vec<Entry<S>> {
        struct OpenOperation<R> {
            id: usize,
            ret: Option<R>,
        }
        let mut random = Draw::new(self.seed);
        let mut store: Store<S> = Store::new();
        let mut past = store.clone();
        let mut is_planted = self.wrong == Wrong::Nothing;
        let mut open: Vec<Option<OpenOperation<S::Ret>>> = (0..self.clients).map(|_| None).collect();
        let mut busy = 0;
        let mut entries: Vec<Entry<S>> = Vec::with_capacity(self.operations);
        let fresh = S::default();
        let mut now = 0;
        while entries.len() < self.operations || busy > 0 {
            now += 1;
            if entries.len() == self.operations / 3 * 2 {
                past = store.clone();
            }
            let is_due = !is_planted && entries.len() > self.operations / 3 * 2 + 20 * self.clients;
            let client = random.below(self.clients as u64) as usize;
            match open[client].take() {
                None if entries.len() < self.operations => {
                    busy += 1;
                    let id = entries.len();
                    open[client] = Some(OpenOperation { id, ret: None });
                    let held = store.get("k").or_else(|| store.get("")).unwrap_or(&fresh);
                    entries.push(Entry::indeterminate(id, draw(&mut random, held), now));
                }
                None => {}
                Some(OpenOperation { id, ret: None }) => {
                    let op = &entries[id].op;
                    let is_indeterminate = random.percent(self.info);
                    if is_indeterminate && random.percent(50) {
                        busy -= 1;
                        continue;
                    }
                    // A read observes the loss at once.
                    if is_due && self.wrong == Wrong::Lost && S::class(op, None).is_read() {
                        store = past.clone();
                        is_planted = true;
                    }
                    let mut ret = apply_to_store(&mut store, op);
                    if is_due && self.wrong == Wrong::Stale && S::class(op, Some(&ret)).is_read() {
                        ret = apply_to_store(&mut past.clone(), op);
                        is_planted = true;
                    }
                    if is_indeterminate {
                        busy -= 1;
                    } else {
                        open[client] = Some(OpenOperation { id, ret: Some(ret) });
                    }
                }
                Some(OpenOperation { id, ret }) => {
                    busy -= 1;
                    entries[id].ret = ret;
                    entries[id].end = Some(now);
                }
            }
        }
        entries
    }
}
