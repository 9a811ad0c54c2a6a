//! Logs with offsets, as in Kafka. Each offset has one message and each message one offset, a poll neither goes back
//! nor skips a message, and some poll returns each acknowledged message. Offsets may be sparse.
//!
//! | function | input | output when ok |
//! |---|---|---|
//! | `send` | `{"key":"k","message":7}` | `{"offset":0}` |
//! | `poll` | `{"offsets":{"k":0}}` | `{"messages":{"k":[[0,7]]}}` |
//! | `commit_offsets` | `{"offsets":{"k":0}}` | ignored |
//! | `list_committed_offsets` | `{"keys":["k"]}` | `{"offsets":{"k":0}}` |
//!
//! Jepsen's form is accepted too: a list of steps `[:send k 7]` and `[:poll]`, which complete as `[:send k [0 7]]` and
//! `[:poll {k [[0 7]]}]`. It does not record where a poll begins, so only skips within a poll are found there.

use std::collections::BTreeMap;

use itertools::Itertools as _;
use tribunal_history::text::{grouped, plural};
use tribunal_history::{AnomalyClass, Ending, Operation, Outcome, Value};

use super::{Guarantee, History, Violations};
use crate::spec::fields::{brief, list, steps};
use crate::spec::{Fields, ParseOperation};

/// The guarantee of the `kafka` workload.
pub(crate) struct Kafka;

impl Guarantee for Kafka {
    const NAME: &'static str = "kafka";
    const SUMMARY: &'static str = "logs with offsets: send, poll, commit_offsets, list_committed_offsets";
    const PROPERTY: (&'static str, &'static str) = ("kafka", "Logs keep every message in order");

    fn check<'a>(history: &History<'a>, found: &mut Violations<'a>) -> Result<(Outcome, String), ParseOperation> {
        let mut logs = Logs::parse(Self::NAME, history)?;
        let (mut acknowledged, mut unseen) = (0, 0);
        for (key, log) in &mut logs.0 {
            log.check_offsets(key, found);
            log.check_polls(key, found);
            log.check_commits(key, found);
            unseen += log.check_losses(key, history, found);
            acknowledged += log.acknowledged().count();
        }
        Ok(if acknowledged == 0 {
            (Outcome::Vacuous, "no message was acknowledged".to_owned())
        } else if unseen == 0 {
            let detail = format!(
                "polls returned every acknowledged message ({acknowledged})",
                acknowledged = grouped(acknowledged)
            );
            (Outcome::Pass, detail)
        } else if let Some(reason) = history.missing_final_reads("poll") {
            (Outcome::Vacuous, reason)
        } else {
            let detail = format!(
                "the final polls stopped before they reached {unseen} of {acknowledged}",
                unseen = grouped(unseen),
                acknowledged = plural(acknowledged, "message")
            );
            (Outcome::Unknown, detail)
        })
    }

    fn lost_twin(operation: &Operation) -> Option<Operation> {
        let key = operation.input.get("key")?.clone();
        Some(Operation {
            input: Value::map([("key", key), ("message", Value::Literal(":injected".to_owned()))]),
            output: Value::map([("offset", i64::MAX.into())]),
            ..operation.clone()
        })
    }
}

/// The log of each key.
#[derive(Default)]
pub(super) struct Logs<'a>(pub BTreeMap<String, Log<'a>>);

/// The operations on one key, in order of invocation.
#[derive(Default)]
pub(super) struct Log<'a> {
    /// Each message that was sent, with its offset if it was acknowledged.
    sends: Vec<(&'a Value, Option<i64>, &'a Operation)>,
    /// The results of `poll` and `consume`.
    pub polls: Vec<Poll<'a>>,
    /// Offsets that may have been committed.
    commits: Vec<(i64, &'a Operation)>,
    /// Offsets that were listed as committed.
    listed: Vec<(i64, &'a Operation)>,
    /// The message at each offset, with the first operation that shows it.
    messages: BTreeMap<i64, (&'a Value, &'a Operation)>,
    /// The first poll that returned each offset.
    pub polled: BTreeMap<i64, &'a Operation>,
}

/// The result of a successful poll for one key.
pub(super) struct Poll<'a> {
    pub operation: &'a Operation,
    /// The requested offset, if it was recorded.
    pub from: Option<i64>,
    pub messages: Vec<(i64, &'a Value)>,
}

/// Returns the entries of a map; null has none.
fn entries(value: Option<&Value>) -> Option<Vec<(&str, &Value)>> {
    match value? {
        Value::Map(fields) => Some(fields.iter().collect()),
        Value::Null => Some(Vec::new()),
        _ => None,
    }
}

/// Returns the map in the field `offsets`.
fn offsets(value: &Value) -> Option<Vec<(&str, i64)>> {
    let entries = entries(value.get("offsets"))?.into_iter();
    entries.map(|(key, offset)| Some((key, offset.as_int()?))).collect()
}

fn offset_and_message(pair: &Value) -> Option<(i64, &Value)> {
    let [offset, message] = list(pair)?.as_array()?;
    Some((offset.as_int()?, message))
}

impl<'a> Logs<'a> {
    fn log(&mut self, key: &str) -> &mut Log<'a> {
        self.0.entry(key.to_owned()).or_default()
    }

    /// Sorts the operations by key. Errors name the `specification`.
    pub fn parse(specification: &'static str, history: &History<'a>) -> Result<Self, ParseOperation> {
        let mut logs = Self::default();
        for operation in &history.operations {
            logs.add(specification, operation)?;
        }
        Ok(logs)
    }

    fn add(&mut self, specification: &'static str, operation: &'a Operation) -> Result<(), ParseOperation> {
        const MESSAGES: &str = "\"messages\", a list of [offset, message] for each key";
        const OFFSETS: &str = "\"offsets\", an integer for each key";
        let fields = Fields::named(specification, operation);
        let (input, output) = (&operation.input, &operation.output);
        match operation.function.as_str() {
            "send" | "poll" | "txn" if steps(input).is_some() => {
                let parsed = self.parse_steps(operation, if fields.is_done() { output } else { input });
                parsed.ok_or_else(|| fields.wrong_output("steps such as [:send k [0 7]] and [:poll {k [[0 7]]}]"))?;
            }
            "send" => {
                let message = input.get("message");
                let message = message.ok_or_else(|| fields.wrong_input("an input with \"message\""))?;
                let offset = output.get("offset").and_then(Value::as_int);
                if fields.is_done() && offset.is_none() {
                    return Err(fields.wrong_output("an output with \"offset\", an integer"));
                }
                self.log(fields.key()?).sends.push((message, offset, operation));
            }
            "poll" if fields.is_done() => {
                let requested = offsets(input).ok_or_else(|| fields.wrong_input(OFFSETS))?;
                let parsed = self.parse_poll(operation, &requested, output.get("messages"));
                parsed.ok_or_else(|| fields.wrong_output(MESSAGES))?;
            }
            "consume" if specification != Kafka::NAME => {
                if fields.is_done() {
                    let parsed = self.parse_poll(operation, &[], output.get("messages"));
                    parsed.ok_or_else(|| fields.wrong_output(MESSAGES))?;
                }
            }
            "commit_offsets" if operation.ending != Ending::Fail => {
                for (key, offset) in offsets(input).ok_or_else(|| fields.wrong_input(OFFSETS))? {
                    self.log(key).commits.push((offset, operation));
                }
            }
            "list_committed_offsets" if fields.is_done() => {
                for (key, offset) in offsets(output).ok_or_else(|| fields.wrong_output(OFFSETS))? {
                    self.log(key).listed.push((offset, operation));
                }
            }
            "poll" | "commit_offsets" | "list_committed_offsets" => {}
            // Jepsen's operations on the consumer itself.
            "assign" | "subscribe" | "crash" | "debug-topic-partitions" => {}
            _ => return Err(fields.wrong_function("send, poll, commit_offsets or list_committed_offsets")),
        }
        Ok(())
    }

    fn parse_steps(&mut self, operation: &'a Operation, value: &'a Value) -> Option<()> {
        for step in steps(value)? {
            let (function, arguments) = list(step)?.split_first()?;
            match (function.as_name()?, arguments) {
                ("send", [key, sent]) => {
                    let (offset, message) = match operation.ending {
                        Ending::Ok => offset_and_message(sent).map(|(offset, message)| (Some(offset), message))?,
                        _ => (None, sent),
                    };
                    let key = key.as_text().map_or_else(|| key.to_string(), str::to_owned);
                    self.log(&key).sends.push((message, offset, operation));
                }
                ("poll", [messages]) => self.parse_poll(operation, &[], Some(messages))?,
                ("poll", []) => {}
                _ => return None,
            }
        }
        Some(())
    }

    fn parse_poll(&mut self, operation: &'a Operation, from: &[(&str, i64)], result: Option<&'a Value>) -> Option<()> {
        let mut from: BTreeMap<&str, i64> = from.iter().copied().collect();
        let poll = |from, messages| Poll {
            operation,
            from,
            messages,
        };
        for (key, pairs) in entries(result)? {
            let pairs = if pairs.is_null() { &[] } else { list(pairs)? };
            let messages = pairs.iter().map(offset_and_message).collect::<Option<_>>()?;
            self.log(key).polls.push(poll(from.remove(key), messages));
        }
        for (key, from) in from {
            self.log(key).polls.push(poll(Some(from), Vec::new()));
        }
        Some(())
    }
}

impl<'a> Log<'a> {
    pub fn acknowledged(&self) -> impl Iterator<Item = (i64, &'a Value, &'a Operation)> {
        let sends = self.sends.iter().filter(|(.., send)| send.ending == Ending::Ok);
        sends.filter_map(|&(message, offset, send)| Some((offset?, message, send)))
    }

    /// Returns each message with its offset and the operation that shows it: first the sends, and then the polls.
    pub fn observed(&self) -> impl Iterator<Item = (i64, &'a Value, &'a Operation)> {
        let polled = self.polls.iter().flat_map(|poll| {
            let messages = poll.messages.iter();
            messages.map(|&(offset, message)| (offset, message, poll.operation))
        });
        self.acknowledged().chain(polled)
    }

    /// Finds the message at each offset, and reports contradictions and messages that were not sent.
    pub fn check_offsets(&mut self, key: &str, found: &mut Violations<'a>) {
        let sends: BTreeMap<_, _> = self.sends.iter().map(|&(message, _, send)| (message, send)).collect();
        let observed = self.observed().collect_vec();
        for poll in &self.polls {
            for &(offset, _) in &poll.messages {
                self.polled.entry(offset).or_insert(poll.operation);
            }
        }
        let mut offsets = BTreeMap::new();
        for (offset, message, by) in observed
            .into_iter()
            .unique_by(|&(offset, message, _)| (offset, message))
        {
            let at = || format!("message {} at offset {offset} of key {key}", brief(message));
            let (other, first) = *self.messages.entry(offset).or_insert((message, by));
            let (elsewhere, earlier) = *offsets.entry(message).or_insert((offset, by));
            match sends.get(message) {
                None => found.add(AnomalyClass::PhantomValue, &[by], || {
                    format!("{} returned {}, but no client sent it.", by.node, at())
                }),
                Some(&send) if send.ending == Ending::Fail => {
                    found.add(AnomalyClass::FailedTookEffect, &[send, by], || {
                        format!(
                            "{} returned {}, although sending it had definitely failed.",
                            by.node,
                            at()
                        )
                    })
                }
                Some(_) if other != message => found.add(AnomalyClass::WrongAnswer, &[first, by], || {
                    let (other, message) = (brief(other), brief(message));
                    let (one, two) = (first.node, by.node);
                    format!("Offset {offset} of key {key} has two messages: {other} on {one}, and {message} on {two}.")
                }),
                Some(_) if elsewhere != offset => found.add(AnomalyClass::DuplicateElements, &[earlier, by], || {
                    format!(
                        "{} has {}, but the same message is also at offset {elsewhere}.",
                        by.node,
                        at()
                    )
                }),
                Some(_) => {}
            }
        }
    }

    /// Reports polls that go back, or that skip a message which another poll returns.
    pub fn check_polls(&self, key: &str, found: &mut Violations<'a>) {
        for poll in &self.polls {
            let (node, mut next) = (poll.operation.node, poll.from);
            for &(offset, _) in &poll.messages {
                let from = next.unwrap_or(offset);
                if offset < from {
                    found.add(AnomalyClass::SessionGuarantee, &[poll.operation], || {
                        format!(
                            "A poll of key {key} on {node} went back to offset {offset}, instead of {from} or later."
                        )
                    });
                } else if let Some((skipped, other)) = self.polled.range(from..offset).next() {
                    found.add(AnomalyClass::SessionGuarantee, &[other, poll.operation], || {
                        format!("A poll of key {key} on {node} skipped offset {skipped} and returned offset {offset}.")
                    });
                }
                next = Some(offset.saturating_add(1));
            }
        }
    }

    /// Reports listed offsets that make a consumer miss a message which no client has committed. So a node may list
    /// the committed offset, the one after it, or a lower one such as -1.
    pub fn check_commits(&mut self, key: &str, found: &mut Violations<'a>) {
        self.listed.sort_by_key(|(_, list)| list.completed);
        let mut commits = self.commits.iter().peekable();
        let mut uncommitted = i64::MIN;
        for &(listed, list) in &self.listed {
            while let Some((offset, _)) = commits.next_if(|(_, commit)| Some(commit.invoked) < list.completed) {
                uncommitted = uncommitted.max(offset.saturating_add(1));
            }
            let first = self.messages.range(uncommitted..).next();
            if let Some((missed, (_, by))) = first.filter(|(first, _)| **first < listed) {
                found.add(AnomalyClass::WrongAnswer, &[by, list], || {
                    format!(
                        "{} listed offset {listed} of key {key} as committed, but no client had committed offset \
                         {missed} or a later one.",
                        list.node
                    )
                });
            }
        }
    }

    /// Reports acknowledged messages that no poll returns, if a poll has a later offset or the final polls reached the
    /// end of the log. Returns the number of the other messages that were never polled.
    fn check_losses(&self, key: &str, history: &History<'a>, found: &mut Violations<'a>) -> usize {
        let last = self.polls.iter().rfind(|poll| history.is_final(poll.operation));
        let mut end = last.filter(|poll| poll.messages.is_empty()).map(|poll| poll.operation);
        if self.polls.iter().all(|poll| poll.from.is_none()) {
            // Jepsen's polls do not record their keys.
            let last = history.successful("poll").next_back();
            end = last.filter(|poll| history.is_final(poll) && poll.input.get("offsets").is_none());
        }
        let mut unseen = 0;
        for (offset, message, send) in self.acknowledged() {
            let (poll, why) = match (self.polled.range(offset..).next(), end) {
                (Some((polled, _)), _) if *polled == offset => continue,
                (Some((_, later)), _) => (*later, "polls returned later offsets"),
                (None, Some(end)) => (end, "the final polls reached the end of the log"),
                (None, None) => {
                    unseen += 1;
                    continue;
                }
            };
            found.add(AnomalyClass::LostWrite, &[send, poll], || {
                format!(
                    "{} acknowledged message {} at offset {offset} of key {key}. No poll returned it, although \
                     {why}.",
                    send.node,
                    brief(message)
                )
            });
        }
        unseen
    }
}
