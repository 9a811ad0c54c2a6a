//! Guesses the specification of a history from its functions and their values.
//!
//! A specification is certain only if the values fit it and no other: checking a correct store against the wrong one
//! would report violations. Otherwise the possible ones are returned, for the user to choose.

use std::collections::{BTreeMap, BTreeSet};

use crate::event::{Event, Invocation, Phase, invocations};
use crate::id::ProcessId;
use crate::value::Value;

/// The specifications that a history may have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Guess {
    /// The operations fit this specification only.
    Certain(&'static str),
    /// The operations fit any of these; empty if they fit no known one.
    Ask(Vec<&'static str>),
}

impl Guess {
    /// Returns the specification, if it is certain.
    pub fn certain(&self) -> Option<&'static str> {
        match self {
            Self::Certain(name) => Some(name),
            Self::Ask(_) => None,
        }
    }
}

/// Most functions that are collected: more than any specification has.
const FUNCTIONS_MAX: usize = 12;

/// The functions of the Kafka workloads of Jepsen and Maelstrom.
const KAFKA: [&str; 9] = [
    "send",
    "poll",
    "txn",
    "assign",
    "subscribe",
    "crash",
    "debug-topic-partitions",
    "commit_offsets",
    "list_committed_offsets",
];

/// Properties of a history that was seen so far.
#[derive(Debug, Default)]
pub(super) struct HistoryShape {
    functions: BTreeSet<String>,
    /// Functions of the steps of transactions.
    steps: BTreeSet<String>,
    has_transactions: bool,
    has_others: bool,
    /// True if collections were written.
    writes_lists: bool,
    /// True if something other than a number was added.
    adds_names: bool,
    reads_lists: bool,
    reads_maps: bool,
    reads_single: bool,
    /// True if a client acquired a lock that it held.
    enters_again: bool,
    /// True if an acquire carried a value, which may be the name of its lock.
    has_lock_values: bool,
    /// True if a negative number was added.
    subtracts: bool,
    has_final_reads: bool,
    /// The lock that each process requested last, unless it has released one since.
    acquiring: BTreeMap<ProcessId, Option<String>>,
    /// Locks that are held, with their holders.
    held: BTreeSet<(ProcessId, Option<String>)>,
}

/// Guesses the specification of a history.
pub fn guess(events: &[Event]) -> Guess {
    let mut shape = HistoryShape::default();
    events.iter().for_each(|event| shape.record_event(event));
    shape.guess_specification()
}

/// Returns the functions in the steps of a transaction; `None` if the input is not one.
fn step_functions(input: &Value) -> Option<impl Iterator<Item = &str>> {
    let Value::List(steps) = input.get("value").unwrap_or(input) else {
        return None;
    };
    let name = |step: &'_ Value| match step {
        Value::List(parts) => match parts.as_slice() {
            [name, _, _] => matches!(name.as_name(), Some("r" | "w" | "append" | "read" | "write")),
            _ => false,
        },
        _ => false,
    };
    if steps.is_empty() || !steps.iter().all(name) {
        return None;
    }
    Some(steps.iter().filter_map(|step| match step {
        Value::List(parts) => parts.first()?.as_name(),
        _ => None,
    }))
}

impl HistoryShape {
    /// Takes the next event into account.
    pub(crate) fn record_event(&mut self, event: &Event) {
        if self.functions.len() > FUNCTIONS_MAX {
            return;
        }
        match event {
            Event::Invoke(invocation) => self.record_invocation(invocation),
            // A client that failed to acquire a lock does not hold it.
            Event::Fail(end) => {
                if let Some(key) = self.acquiring.remove(&end.process) {
                    self.held.remove(&(end.process, key));
                }
            }
            Event::Phase(phase) => self.has_final_reads |= phase.phase == Phase::FinalReads,
            Event::Ok(completion) => match &completion.output {
                Value::List(_) | Value::Set(_) => self.reads_lists = true,
                Value::Map(fields) if fields.get("swapped").is_none() => self.reads_maps = true,
                Value::Map(_) | Value::Null => {}
                _ => self.reads_single = true,
            },
            _ => {}
        }
    }

    fn record_invocation(&mut self, invocation: &Invocation) {
        let Invocation { function, input, .. } = invocation;
        if !self.functions.contains(function) {
            self.functions.insert(function.clone());
        }
        if let Some(steps) = step_functions(input) {
            self.has_transactions = true;
            for step in steps {
                if !self.steps.contains(step) {
                    self.steps.insert(step.to_owned());
                }
            }
            return;
        }
        self.has_others = true;
        let value = input.get("value");
        let is_list = matches!(value, Some(Value::List(_) | Value::Set(_) | Value::Map(_)));
        self.writes_lists |= is_list || function == "put" && matches!(value, Some(Value::Bool(_)));
        self.adds_names |= function == "add" && !matches!(value, Some(Value::Int(_)));
        self.subtracts |= function == "add" && matches!(value, Some(Value::Int(..0)));
        self.has_lock_values |= function == "acquire" && value.is_some();
        if matches!(function.as_str(), "acquire" | "release") {
            let key = input.get("key").and_then(Value::as_text).map(str::to_owned);
            let holds = (invocation.process, key);
            if function == "release" {
                self.acquiring.remove(&holds.0);
                self.held.remove(&holds);
            } else {
                self.acquiring.insert(holds.0, holds.1.clone());
                self.enters_again |= !self.held.insert(holds);
            }
        }
    }

    fn uses_only_functions(&self, known: &[&str]) -> bool {
        !self.functions.is_empty() && self.functions.iter().all(|function| known.contains(&function.as_str()))
    }

    /// Guesses the specification from all events so far.
    pub(crate) fn guess_specification(&self) -> Guess {
        use Guess::{Ask, Certain};
        if self.functions.len() > FUNCTIONS_MAX {
            return Ask(Vec::new());
        }
        if self.uses_only_functions(&KAFKA)
            && (self.functions.contains("poll") || self.functions.contains("send") && self.writes_lists)
        {
            return Certain("kafka");
        }
        if self.functions.contains("consume")
            && self.functions.contains("send")
            && self.uses_only_functions(&["send", "poll", "consume"])
        {
            return Certain("log");
        }
        if self.has_transactions {
            return match self.has_others {
                true => Ask(Vec::new()),
                false => self.guess_transactional(),
            };
        }
        if self.functions.contains("transfer") && self.uses_only_functions(&["transfer", "read"]) {
            return Certain("bank");
        }
        if self.uses_only_functions(&["read", "write", "cas"]) {
            // A register returns what was written, not a collection of it.
            return match (self.reads_lists || self.reads_maps) && !self.writes_lists {
                false => Certain("cas-register"),
                true if self.reads_maps || self.functions.contains("cas") => Ask(Vec::new()),
                true => Ask(vec!["causal-reverse", "set"]),
            };
        }
        if self.uses_only_functions(&["get", "put", "append", "delete"]) {
            return match self.reads_lists || self.reads_maps || self.writes_lists {
                false => Certain("kv"),
                // Documents are values that nothing is appended to.
                true if self.writes_lists && !self.functions.contains("append") => Certain("cas-register"),
                true => Ask(Vec::new()),
            };
        }
        if self.uses_only_functions(&["get", "put", "append", "delete", "cas"]) && self.functions.contains("append") {
            return Certain("versioned-kv");
        }
        let appends_text = self.functions.contains("append") && !self.reads_lists && !self.reads_maps;
        if appends_text && self.uses_only_functions(&["read", "get", "write", "put", "append", "delete", "cas"]) {
            return Certain("versioned-kv");
        }
        if self.uses_only_functions(&["read", "get", "write", "put", "cas", "delete"]) {
            return match (self.reads_lists || self.reads_maps) && !self.writes_lists {
                false => Certain("cas-register"),
                true => Ask(Vec::new()),
            };
        }
        if self.uses_only_functions(&["acquire", "release"]) {
            return match self.enters_again {
                false => Certain("mutex"),
                true if self.has_lock_values => Ask(vec!["mutex", "named-mutex", "reentrant-mutex"]),
                true => Ask(vec!["mutex", "reentrant-mutex"]),
            };
        }
        if self.functions.contains("broadcast") && self.uses_only_functions(&["broadcast", "read"]) {
            return Certain("broadcast");
        }
        if self.uses_only_functions(&["echo"]) {
            return Certain("echo");
        }
        if self.uses_only_functions(&["generate"]) {
            return Certain("unique-ids");
        }
        if self.uses_only_functions(&["add", "read"]) {
            return match (self.reads_lists, self.reads_single || self.reads_maps) {
                (true, true) => Ask(vec!["counter", "set"]),
                (true, false) => Certain("set"),
                (false, _) if self.adds_names => Ask(vec!["set"]),
                (false, _) => Certain("counter"),
            };
        }
        let adds_numbers = self.functions.contains("add") && !self.adds_names && !self.reads_lists && !self.reads_maps;
        if adds_numbers && self.functions.contains("get") && self.uses_only_functions(&["get", "put", "add", "delete"])
        {
            return Certain("versioned-kv");
        }
        if self.uses_only_functions(&["insert", "read"]) && !self.reads_single && !self.reads_maps {
            return Ask(vec!["causal-reverse", "set"]);
        }
        if self.uses_only_functions(&["enqueue", "dequeue", "drain", "receive", "ack"]) {
            return match !self.uses_only_functions(&["enqueue", "dequeue"]) {
                true => Certain("total-queue"),
                false => Ask(vec!["fifo-queue", "total-queue", "unordered-queue"]),
            };
        }
        Ask(Vec::new())
    }

    /// Returns the eventually consistent specification of a set or a counter with final reads, and the linearizable one.
    pub(crate) fn eventual_specification(&self) -> Option<(&'static str, &'static str)> {
        match self.guess_specification().certain().filter(|_| self.has_final_reads)? {
            "set" => Some(("g-set", "set")),
            "counter" if self.subtracts => Some(("pn-counter", "counter")),
            "counter" => Some(("g-counter", "counter")),
            _ => None,
        }
    }

    fn guess_transactional(&self) -> Guess {
        let has = |step: &str| self.steps.contains(step);
        let long_names = has("read") || has("write");
        Guess::Certain(match (has("append"), has("w"), long_names) {
            (true, false, false) => "list-append",
            // Transactions that either read or write are those of the long-fork test.
            (false, _, false) if self.uses_only_functions(&["read", "write"]) => "long-fork",
            (false, true, false) => "rw-register",
            (false, false, true) => "multi-register",
            (false, false, false) => return Guess::Ask(vec!["list-append", "rw-register"]),
            _ => return Guess::Ask(Vec::new()),
        })
    }
}

/// Guesses the specification of a history in Tribunal's own formats that does not name it. Registers have a key there.
pub fn guess_own(events: &[Event]) -> Guess {
    match guess(events) {
        Guess::Certain("cas-register") if fits_register(events) => Guess::Certain("register"),
        Guess::Ask(names) if names.is_empty() => guess_register_or_etcd(events),
        other => other,
    }
}

/// Returns true if all operations have a key and plain values, and all results that `register` requires.
fn fits_register(events: &[Event]) -> bool {
    let mut deleting = BTreeSet::new();
    for event in events {
        match event {
            Event::Invoke(call) if call.function == "delete" => _ = deleting.insert(call.process),
            Event::Invoke(call) => _ = deleting.remove(&call.process),
            Event::Ok(end) => {
                let is_rejected = end.output.get("swapped") == Some(&Value::Bool(false));
                if deleting.contains(&end.process) && end.output.is_null()
                    || is_rejected && end.output.get("actual").is_none()
                {
                    return false;
                }
            }
            _ => {}
        }
    }
    invocations(events).all(|invocation| {
        let is_plain = !matches!(
            invocation.input.get("value"),
            Some(Value::List(_) | Value::Set(_) | Value::Map(_) | Value::Bool(_))
        );
        invocation.input.get("key").is_some() && is_plain
    })
}

/// Distinguishes registers with deletes from requests to etcd.
fn guess_register_or_etcd(events: &[Event]) -> Guess {
    let is_of = |known: &[&str]| invocations(events).all(|invocation| known.contains(&invocation.function.as_str()));
    if is_of(&["read", "write", "cas", "delete"]) {
        Guess::Certain(if fits_register(events) {
            "register"
        } else {
            "cas-register"
        })
    } else if is_of(&[
        "range",
        "put",
        "delete",
        "txn",
        "lease-grant",
        "lease-revoke",
        "compact",
    ]) {
        Guess::Certain("etcd-kv")
    } else {
        Guess::Ask(Vec::new())
    }
}
