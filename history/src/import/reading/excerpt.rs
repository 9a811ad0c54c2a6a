//! Histories that begin in the middle.
//!
//! The first rows of an excerpt end operations whose invocations were cut off. The state of the objects at that point
//! is unknown, and the first reads reveal it. So each value that was seen and that no operation in the excerpt can have
//! written gets a write without a completion: it may have taken effect at any time, or never. This causes no false
//! violations, and all others are still found.
//!
//! A value that was also written later may have been there before. In that case it was seen before the first write that
//! succeeded, by an operation that began before the later write.
//!
//! A history can also be whole, and only start from an unknown state. No write was running at its start then, so each
//! register gets one value, and these writes end before the first row.
//!
//! The initial state of a counter or of an append-only string is a part of everything that is read later. Such an
//! excerpt is rejected.

use crate::import::edn::Position;
use std::collections::{BTreeMap, BTreeSet};

use super::clients::ClientNumbering;
use super::{RowError, row_error};
use crate::event::{Completion, Event, Invocation};
use crate::fields::Fields;
use crate::id::{NodeId, ProcessId, Seq};
use crate::value::Value;

/// Evidence in an excerpt for the state before it.
#[derive(Debug, Default)]
pub(super) struct PriorState {
    objects: BTreeMap<ObjectKey, ObjectValues>,
    open: BTreeMap<ProcessId, Invocation>,
    /// The locks that are held, with their holders.
    held: BTreeSet<(ProcessId, ObjectKey)>,
    /// Functions that clients called.
    functions: BTreeSet<String>,
    /// The writes of transactions: function and step name, with true for those that write to lists.
    steps: BTreeMap<bool, (String, Value)>,
    /// True if a number was read alone, not as one of several values.
    has_numbers: bool,
    first: Option<(Position, u64)>,
}

/// An object: its key, and true if transactions use it.
type ObjectKey = (Option<Value>, bool);

/// The values that were written to an object, and those that were seen in it.
#[derive(Debug, Default)]
struct ObjectValues {
    /// Start of the first write of each value.
    written: BTreeMap<Value, Seq>,
    /// End of the first write that succeeded.
    replaced: Option<Seq>,
    /// The values that were seen: start and end of the first operation that saw each, and true if it was one of
    /// several.
    values: BTreeMap<Value, (Seq, Seq, bool)>,
    /// True if a client released a lock that it had not acquired.
    is_held: bool,
}

impl ObjectValues {
    fn record_write(&mut self, value: &Value, begun: Seq) {
        self.written.entry(value.clone()).or_insert(begun);
    }

    fn record_read(&mut self, value: &Value, begun: Seq, ended: Seq) {
        let (values, is_part) = match value {
            Value::List(values) | Value::Set(values) => (values.as_slice(), true),
            Value::Null | Value::Map(_) => return,
            value => (std::slice::from_ref(value), false),
        };
        for value in values {
            let (first, end, _) = self.values.entry(value.clone()).or_insert((begun, ended, is_part));
            *first = begun.min(*first);
            *end = ended.min(*end);
        }
    }

    /// Returns the values that may have been there before the excerpt, with true for one of several.
    fn possible_prior_values(&self) -> impl Iterator<Item = (&Value, bool)> {
        self.values.iter().filter_map(|(value, (begun, ended, is_part))| {
            let may_be = match self.written.get(value) {
                None => true,
                Some(written) if *is_part => ended < written,
                Some(written) => begun < written && self.replaced.is_none_or(|replaced| *begun < replaced),
            };
            may_be.then_some((value, *is_part))
        })
    }

    /// Returns the first value of a register that was seen before any write of it began.
    fn initial_value(&self) -> Option<&Value> {
        let unwritten = self.values.iter().filter(|(value, (_, ended, is_part))| {
            !is_part && self.written.get(*value).is_none_or(|written| ended < written)
        });
        unwritten
            .min_by_key(|(_, (_, ended, _))| *ended)
            .map(|(value, _)| value)
    }
}

/// A write before the first row.
struct PriorWrite {
    function: String,
    input: Value,
    /// Its output, if it has certainly ended by then.
    output: Option<Value>,
}

/// Returns the parts of a step of a transaction.
fn step_parts(step: &Value) -> Option<(&Value, &Value, &Value)> {
    match step {
        Value::List(parts) => match parts.as_slice() {
            [name, key, value] if name.as_name().is_some() => Some((name, key, value)),
            _ => None,
        },
        _ => None,
    }
}

fn transaction_steps(value: Option<&Value>) -> impl Iterator<Item = (&Value, &Value, &Value)> {
    let list = match value {
        Some(Value::List(steps)) if steps.iter().all(|step| step_parts(step).is_some()) => steps.as_slice(),
        _ => &[],
    };
    list.iter().filter_map(step_parts)
}

fn is_read(step: &Value) -> bool {
    matches!(step.as_name(), Some("r" | "read"))
}

impl PriorState {
    /// Takes an event of the excerpt into account.
    pub(crate) fn record_event(&mut self, event: &Event, at: Position) {
        self.first.get_or_insert((at, event.time_ns()));
        match event {
            Event::Invoke(invocation) => {
                self.record_invocation(invocation);
                self.open.insert(invocation.process, invocation.clone());
            }
            Event::Ok(completion) => {
                if let Some(invocation) = self.open.remove(&completion.process) {
                    self.record_completion(&invocation, &completion.output, completion.seq);
                }
            }
            Event::Fail(completion) | Event::Info(completion) => {
                self.open.remove(&completion.process);
            }
            _ => {}
        }
    }

    fn record_invocation(&mut self, invocation: &Invocation) {
        let Invocation {
            seq,
            process,
            function,
            input,
            ..
        } = invocation;
        if !self.functions.contains(function) {
            self.functions.insert(function.clone());
        }
        let object = (input.get("key").cloned(), false);
        match (function.as_str(), input.get("value")) {
            ("acquire", _) => {
                self.held.insert((*process, object));
            }
            ("release", _) if self.held.remove(&(*process, object.clone())) => {}
            ("release", _) => self.objects.entry(object).or_default().is_held = true,
            (_, value) if transaction_steps(value).next().is_some() => {
                for (name, key, value) in transaction_steps(value).filter(|(name, ..)| !is_read(name)) {
                    let is_list = name.as_text().is_some_and(|name| name.ends_with("append"));
                    self.steps
                        .entry(is_list)
                        .or_insert_with(|| (function.clone(), name.clone()));
                    let object = self.objects.entry((Some(key.clone()), true)).or_default();
                    object.record_write(value, *seq);
                }
            }
            (_, Some(value)) => self.objects.entry(object).or_default().record_write(value, *seq),
            _ => {}
        }
    }

    fn record_completion(&mut self, begun: &Invocation, output: &Value, ended: Seq) {
        let is_transaction = transaction_steps(begun.input.get("value")).next().is_some();
        if is_transaction {
            for (_, key, value) in transaction_steps(Some(output)).filter(|(name, ..)| is_read(name)) {
                let object = self.objects.entry((Some(key.clone()), true)).or_default();
                object.record_read(value, begun.seq, ended);
            }
            return;
        }
        let object = self
            .objects
            .entry((begun.input.get("key").cloned(), false))
            .or_default();
        match begun.function.as_str() {
            "cas" if output.get("swapped") == Some(&Value::Bool(false)) => {}
            "write" | "put" | "cas" => {
                object.replaced.get_or_insert(ended);
                if let Some(expected) = begun.input.get("expect") {
                    object.record_read(expected, begun.seq, ended);
                }
            }
            "read" | "get" | "dequeue" | "drain" => {
                self.has_numbers |= matches!(output, Value::Int(_));
                object.record_read(output, begun.seq, ended);
            }
            _ => {}
        }
    }

    /// Returns the writes that may have come before the excerpt, each with the position of the excerpt's first row.
    /// If the history `is_whole`, they only set its initial state.
    pub(crate) fn prior_write_events(
        self,
        is_whole: bool,
        clients: &mut ClientNumbering,
    ) -> Result<Vec<(Event, Position)>, RowError> {
        let Some((at, time_ns)) = self.first else {
            return Ok(Vec::new());
        };
        let has = |name: &str| self.functions.contains(name);
        if has("append") || has("add") && self.has_numbers {
            return row_error(
                at,
                "the history starts in the middle of a run, and later reads depend on the initial value of its \
                 counters or strings: add a first row that writes that value",
            );
        }
        let first = |names: &[&'static str]| names.iter().copied().find(|name| has(name));
        let mut writes = Vec::new();
        for ((key, is_of_transactions), seen) in &self.objects {
            let on_key = || key.iter().map(|key| ("key", key.clone()));
            let initial = seen.initial_value().filter(|_| is_whole && !has("dequeue"));
            for (value, is_part) in seen.possible_prior_values() {
                if !is_part && initial.is_some_and(|initial| initial != value) {
                    continue;
                }
                let has_ended = initial == Some(value) || is_whole && !seen.written.contains_key(value);
                if *is_of_transactions {
                    let (function, name) = self.steps.get(&is_part).cloned().unwrap_or_else(|| {
                        let step = if is_part { ":append" } else { ":w" };
                        ("txn".to_owned(), Value::Literal(step.to_owned()))
                    });
                    let step = Value::List(vec![name, key.clone().unwrap_or_default(), value.clone()]);
                    let steps = Value::List(vec![step]);
                    writes.push(PriorWrite {
                        function,
                        output: has_ended.then(|| steps.clone()),
                        input: Value::map([("value", steps)]),
                    });
                    continue;
                }
                let function = match is_part || has("dequeue") {
                    true => first(&["add", "insert", "enqueue", "write"]).unwrap_or("add"),
                    false => first(&["write", "put"]).unwrap_or(if has("get") { "put" } else { "write" }),
                };
                let input: Fields = on_key().chain([("value", value.clone())]).collect();
                writes.push(PriorWrite {
                    function: function.to_owned(),
                    input: Value::Map(input),
                    output: has_ended.then_some(Value::Null),
                });
            }
            if seen.is_held {
                let input: Fields = on_key().collect();
                let input = if input.is_empty() {
                    Value::Null
                } else {
                    Value::Map(input)
                };
                writes.push(PriorWrite {
                    function: "acquire".to_owned(),
                    input,
                    output: None,
                });
            }
        }
        Ok(to_concurrent_events(writes, time_ns, clients)
            .into_iter()
            .map(|event| (event, at))
            .collect())
    }
}

/// Returns the events of writes that all overlap, because their order is unknown.
fn to_concurrent_events(writes: Vec<PriorWrite>, time_ns: u64, clients: &mut ClientNumbering) -> Vec<Event> {
    let mut events = Vec::new();
    let mut ended = Vec::new();
    for write in writes {
        let process = ProcessId(clients.allocate_number());
        ended.extend(write.output.map(|output| (process, output)));
        events.push(Event::Invoke(Invocation {
            seq: Seq(events.len() as u64),
            time_ns,
            process,
            node: NodeId::UNKNOWN,
            function: write.function,
            input: write.input,
        }));
    }
    for (process, output) in ended {
        events.push(Event::Ok(Completion {
            output,
            ..Completion::new(Seq(events.len() as u64), time_ns, process)
        }));
    }
    events
}
