//! Sorts the operations on logs by key, and follows the position of each consumer.
//!
//! | function | input | output when ok |
//! |---|---|---|
//! | `send` | `{"key":"k","message":7}` | `{"offset":0}` |
//! | `poll` | `{"offsets":{"k":0}}` | `{"messages":{"k":[[0,7]]}}` |
//! | `consume` | ignored | `{"messages":{"k":[[0,7]]}}` |
//! | `commit_offsets` | `{"offsets":{"k":0}}` | ignored |
//! | `list_committed_offsets` | `{"keys":["k"]}` | `{"offsets":{"k":0}}` |
//!
//! An operation on one log may have a `"key"`, and that key's entry in place of each map.
//!
//! Jepsen's form is a list of steps `[:send k 7]` and `[:poll]`, which complete as `[:send k [0 7]]` and
//! `[:poll {k [[0 7]]}]`. A poll that requests no offset continues where its client's previous one ended.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_history::{Ending, Operation, ProcessId, Value};

use super::super::History;
use crate::spec::fields::{as_list, non_null_field, operation_key, transaction_steps};
use crate::spec::{Fields, ParseOperation};

/// A message at an offset, with the operation that shows it there.
#[derive(Clone, Copy)]
pub(super) struct Record<'a> {
    pub offset: i64,
    pub message: &'a Value,
    pub by: &'a Operation,
}

/// The operations on one key, in order of invocation.
#[derive(Default)]
pub(super) struct Log<'a> {
    /// Each message that was sent, whatever the outcome.
    pub sends: Vec<(&'a Value, &'a Operation)>,
    pub acknowledged: Vec<Record<'a>>,
    /// The results of `poll` and `consume`.
    pub polls: Vec<Poll<'a>>,
    /// The first poll that returned each offset.
    pub polled: BTreeMap<i64, &'a Operation>,
    /// Offsets that may have been committed.
    pub commits: Vec<(i64, &'a Operation)>,
    /// Offsets that were listed as committed.
    pub listed: Vec<(i64, &'a Operation)>,
}

/// The result of a successful poll for one key.
pub(super) struct Poll<'a> {
    pub operation: &'a Operation,
    /// The requested offset or the consumer's position, if either is known.
    pub from: Option<i64>,
    /// The earlier poll that left the consumer at `from`.
    pub previous: Option<&'a Operation>,
    pub records: Vec<Record<'a>>,
}

/// The keys that a consumer polls.
#[derive(Default)]
enum Assignment {
    #[default]
    Unknown,
    Keys(BTreeSet<String>),
    /// A consumer group may move keys between its members at any time, so positions cannot be followed.
    Subscribed,
}

#[derive(Default)]
struct Consumer<'a> {
    assignment: Assignment,
    /// The next offset of each key, with the poll that returned the one before it.
    positions: BTreeMap<String, (i64, &'a Operation)>,
}

/// The log of each key.
#[derive(Default)]
pub(super) struct Logs<'a> {
    pub by_key: BTreeMap<String, Log<'a>>,
    /// True if a poll succeeded, but its result is missing. Maelstrom's files end with such polls.
    pub has_unrecorded_polls: bool,
    has_assignments: bool,
    consumers: BTreeMap<ProcessId, Consumer<'a>>,
}

/// Returns the name of a log. Maelstrom writes the same key as `4` and as `"4"`, and the keys of JSON objects are
/// always strings.
fn log_name(name: &str) -> String {
    name.trim_matches('"').to_owned()
}

fn log_name_of(key: &Value) -> String {
    key.as_text().map_or_else(|| key.to_string(), log_name)
}

/// Returns the entries of a map by the names of their logs. Any other value belongs to the operation's key.
fn entries_by_log<'a>(operation: &Operation, value: &'a Value) -> Vec<(String, &'a Value)> {
    match value {
        Value::Map(fields) => fields.iter().map(|(name, value)| (log_name(name), value)).collect(),
        Value::Null if operation_key(operation).is_empty() => Vec::new(),
        value => vec![(log_name(operation_key(operation)), value)],
    }
}

/// Parses an offset. JavaScript clients write it as a string, and a data frame with empty cells as `4.0`.
fn parse_offset(offset: &Value) -> Option<i64> {
    match offset {
        Value::Text(text) => text.trim_suffix(".0").parse().ok(),
        other => other.as_int(),
    }
}

/// Returns the field `offsets` of an input or an output.
fn offsets_field(operation: &Operation, value: &Value) -> Option<BTreeMap<String, i64>> {
    let entries = non_null_field(value, "offsets")
        .into_iter()
        .flat_map(|offsets| entries_by_log(operation, offsets));
    entries
        .map(|(key, offset)| Some((key, parse_offset(offset)?)))
        .collect()
}

fn parse_record<'a>(pair: &'a Value, by: &'a Operation) -> Option<Record<'a>> {
    let [offset, message] = as_list(pair)?.as_array()?;
    Some(Record {
        offset: parse_offset(offset)?,
        message,
        by,
    })
}

impl<'a> Logs<'a> {
    /// Parses all operations. Errors name the `specification`.
    pub(crate) fn parse(specification: &'static str, history: &History<'a>) -> Result<Self, ParseOperation> {
        let has_assignments = history
            .operations_with_function("assign")
            .chain(history.operations_with_function("subscribe"))
            .next()
            .is_some();
        let mut logs = Self {
            has_assignments,
            ..Self::default()
        };
        for operation in &history.operations {
            logs.add_operation(
                Fields::with_specification_name(specification, operation),
                history.is_final(operation),
            )?;
        }
        Ok(logs)
    }

    fn log_mut(&mut self, key: String) -> &mut Log<'a> {
        self.by_key.entry(key).or_default()
    }

    fn consumer_mut(&mut self, operation: &Operation) -> &mut Consumer<'a> {
        self.consumers.entry(operation.process).or_default()
    }

    fn add_operation(&mut self, fields: Fields<'a>, is_final: bool) -> Result<(), ParseOperation> {
        const MESSAGES: &str = "\"messages\", a list of [offset, message] for each key";
        const OFFSETS: &str = "\"offsets\", an integer for each key";
        const STEPS: &str = "steps such as [:send k [0 7]] and [:poll {k [[0 7]]}]";
        let operation = fields.operation;
        let Operation {
            function,
            input,
            output,
            ..
        } = operation;

        // The consumer may or may not have advanced.
        if !fields.is_done() && matches!(function.as_str(), "poll" | "txn") {
            self.consumer_mut(operation).positions.clear();
        }

        match function.as_str() {
            "send" | "poll" | "txn" if transaction_steps(input).or(transaction_steps(output)).is_some() => {
                self.add_steps(operation, is_final)
                    .ok_or_else(|| fields.wrong_output(STEPS))?;
            }
            "send" => {
                let message = non_null_field(input, "message").or(non_null_field(input, "msg"));
                let message = message.ok_or_else(|| fields.wrong_input("an input with \"message\""))?;
                let log = self.log_mut(log_name(operation_key(operation)));
                log.sends.push((message, operation));
                if fields.is_done() {
                    let offset = output.get("offset").and_then(parse_offset);
                    let offset = offset.ok_or_else(|| fields.wrong_output("an output with \"offset\", an integer"))?;
                    log.acknowledged.push(Record {
                        offset,
                        message,
                        by: operation,
                    });
                }
            }
            "poll" | "consume" if fields.is_done() => {
                let requested = offsets_field(operation, input).ok_or_else(|| fields.wrong_input(OFFSETS))?;
                let result = output.get("messages").or(output.get("msgs"));
                let added = result.and_then(|result| self.add_poll(operation, &requested, result, is_final));
                added.ok_or_else(|| fields.wrong_output(MESSAGES))?;
            }
            "commit_offsets" if operation.ending != Ending::Fail => {
                for (key, offset) in offsets_field(operation, input).ok_or_else(|| fields.wrong_input(OFFSETS))? {
                    self.log_mut(key).commits.push((offset, operation));
                }
            }
            "list_committed_offsets" if fields.is_done() => {
                for (key, offset) in offsets_field(operation, output).ok_or_else(|| fields.wrong_output(OFFSETS))? {
                    self.log_mut(key).listed.push((offset, operation));
                }
            }
            "assign" | "subscribe" | "crash" => self.reset_consumer(operation),
            "poll" | "consume" | "commit_offsets" | "list_committed_offsets" | "debug-topic-partitions" => {}
            _ => return Err(fields.wrong_function("send, poll, consume, commit_offsets or list_committed_offsets")),
        }
        Ok(())
    }

    /// Replaces a client's consumer with one that may start anywhere.
    fn reset_consumer(&mut self, operation: &Operation) {
        let keys = operation.input.get("value").unwrap_or(&operation.output).as_elements();
        let assignment = match (operation.function.as_str(), keys) {
            ("subscribe", _) => Assignment::Subscribed,
            ("assign", Some(keys)) if operation.ending == Ending::Ok => {
                Assignment::Keys(keys.iter().map(log_name_of).collect())
            }
            _ => Assignment::Unknown,
        };
        *self.consumer_mut(operation) = Consumer {
            assignment,
            ..Consumer::default()
        };
    }

    fn add_steps(&mut self, operation: &'a Operation, is_final: bool) -> Option<()> {
        let is_done = operation.ending == Ending::Ok;
        for step in transaction_steps(if is_done { &operation.output } else { &operation.input })? {
            let (function, arguments) = as_list(step)?.split_first()?;
            match (function.as_name()?, arguments) {
                ("send", [key, sent]) if is_done => {
                    let record = parse_record(sent, operation)?;
                    let log = self.log_mut(log_name_of(key));
                    log.sends.push((record.message, operation));
                    log.acknowledged.push(record);
                }
                ("send", [key, message]) => self.log_mut(log_name_of(key)).sends.push((message, operation)),
                ("poll", [result]) if is_done => self.add_poll(operation, &BTreeMap::new(), result, is_final)?,
                ("poll", [] | [_]) => {
                    self.has_unrecorded_polls |= is_done;
                    self.consumer_mut(operation).positions.clear();
                }
                _ => return None,
            }
        }
        Some(())
    }

    fn add_poll(
        &mut self,
        operation: &'a Operation,
        requested: &BTreeMap<String, i64>,
        result: &'a Value,
        is_final: bool,
    ) -> Option<()> {
        let consumer = self.consumers.entry(operation.process).or_default();
        let has_position = operation.function != "consume" && !matches!(consumer.assignment, Assignment::Subscribed);
        let returned = entries_by_log(operation, result);

        // A response may omit the keys without messages. That matters in a final poll, which then shows their ends.
        let polled_keys: Vec<&String> = match &consumer.assignment {
            _ if !requested.is_empty() => requested.keys().collect(),
            _ if !is_final || !has_position || !operation_key(operation).is_empty() => Vec::new(),
            Assignment::Keys(keys) => keys.iter().collect(),
            _ if !self.has_assignments && returned.is_empty() => self.by_key.keys().collect(),
            _ => Vec::new(),
        };
        let mut results: BTreeMap<String, &Value> =
            polled_keys.into_iter().map(|key| (key.clone(), &Value::Null)).collect();
        results.extend(returned);

        for (key, pairs) in results {
            let pairs = if pairs.is_null() { &[] } else { as_list(pairs)? };
            let records: Vec<_> = pairs
                .iter()
                .map(|pair| parse_record(pair, operation))
                .collect::<Option<_>>()?;
            let (from, previous) = match requested.get(&key) {
                Some(from) => (Some(*from), None),
                None => consumer.positions.get(&key).copied().filter(|_| has_position).unzip(),
            };

            let next = records
                .last()
                .map(|last| last.offset.saturating_add(1))
                .or(requested.get(&key).copied());
            if let Some(next) = next.filter(|_| has_position) {
                consumer.positions.insert(key.clone(), (next, operation));
            }

            let log = self.by_key.entry(key).or_default();
            for record in &records {
                log.polled.entry(record.offset).or_insert(operation);
            }
            log.polls.push(Poll {
                operation,
                from,
                previous,
                records,
            });
        }
        Some(())
    }
}
