//! Logs with offsets, as in Kafka. Offsets may be sparse.
//!
//! - Each offset has one message, which a client had begun to send, and each send has at most one offset.
//! - A consumer neither goes back nor skips a message. The consumer group skips none, but may receive one twice.
//! - The offsets of a client's acknowledged messages increase.
//! - A poll that passes the offset of an acknowledged message returns it (`losses`).
//!
//! These are the rules of Maelstrom's `kafka` workload. A *durable* log has two more:
//!
//! - A message has a higher offset than every message of its key that was acknowledged before it was sent.
//! - A message that was acknowledged or returned once is still there for the final polls.

mod losses;
mod parse;

use std::collections::{BTreeMap, BTreeSet};

use itertools::Itertools as _;
use tribunal_history::text::{grouped, plural};
use tribunal_history::{AnomalyClass, Ending, Operation, Outcome, ProcessId, Seq, Text, Value, text};

use self::parse::{Log, Logs, Record};
use super::{Guarantee, History, Violations};
use crate::spec::ParseOperation;
use crate::spec::fields::abbreviate_value;

/// The guarantee of the `kafka` workload.
pub(crate) type Kafka = OffsetLog<false>;

/// The guarantee of the `log` workload.
pub(crate) type DurableLog = OffsetLog<true>;

/// The guarantee of a log.
pub(crate) struct OffsetLog<const IS_DURABLE: bool>;

impl<const IS_DURABLE: bool> Guarantee for OffsetLog<IS_DURABLE> {
    const NAME: &'static str = if IS_DURABLE { "log" } else { "kafka" };
    const SUMMARY: &'static str = match IS_DURABLE {
        true => "durable logs with offsets, and a consumer group: send, poll, consume",
        false => "logs with offsets: send, poll, commit_offsets, list_committed_offsets",
    };
    const PROPERTY: (&'static str, &'static str) = match IS_DURABLE {
        true => ("log", "Logs keep every message, once and in order"),
        false => ("kafka", "Logs keep every message in order"),
    };

    fn check<'a>(history: &History<'a>, found: &mut Violations<'a>) -> Result<(Outcome, String), ParseOperation> {
        Ok(check_logs(
            history,
            &Logs::parse(Self::NAME, history)?,
            IS_DURABLE,
            found,
        ))
    }

    fn make_lost_write(operation: &Operation) -> Option<Operation> {
        let key = operation
            .input
            .get("key")
            .filter(|_| operation.function == "send")?
            .clone();
        Some(Operation {
            input: Value::map([("key", key), ("message", Value::Literal(":injected".to_owned()))]),
            output: Value::map([("offset", i64::MAX.into())]),
            ..operation.clone()
        })
    }
}

fn check_logs<'a>(
    history: &History<'a>,
    logs: &Logs<'a>,
    is_durable: bool,
    found: &mut Violations<'a>,
) -> (Outcome, String) {
    let open_consume = history
        .operations_with_function("consume")
        .find(|one| one.ending == Ending::Info)
        .map(|one| one.invoked);
    let mut totals = MessageTotals::default();
    for (key, log) in &logs.by_key {
        let polled = log.polls.iter().flat_map(|poll| &poll.records);
        let records = log.acknowledged.iter().chain(polled).copied();
        let check = LogCheck {
            history,
            log,
            name: if key.is_empty() {
                "the log".to_owned()
            } else {
                format!("key {key}")
            },
            is_durable,
            records: records.unique_by(|record| (record.offset, record.message)).collect(),
        };

        check.check_messages(found);
        check.check_offsets(found);
        check.check_polls(found);
        check.check_commits(found);
        let lost = check.check_lost_messages(logs.has_unrecorded_polls, found, &mut totals);
        check.check_send_order(&lost, found);
        check.check_consumer_group(open_consume, found, &mut totals);
    }
    totals.outcome_without_violations(history, is_durable, found)
}

/// Numbers of messages over all keys.
#[derive(Default)]
struct MessageTotals {
    acknowledged: usize,
    /// Acknowledged messages that are not known to be lost, but that the polls did not confirm either.
    unconfirmed: usize,
    /// Messages that the consumer group received.
    consumed: usize,
    /// Messages that the group skipped after an indeterminate `consume`.
    possibly_consumed: usize,
}

impl MessageTotals {
    /// Returns the outcome of a history without violations.
    fn outcome_without_violations(
        &self,
        history: &History<'_>,
        is_durable: bool,
        found: &mut Violations<'_>,
    ) -> (Outcome, String) {
        if self.acknowledged == 0 {
            return (Outcome::Vacuous, "no message was acknowledged".to_owned());
        }

        let acknowledged = plural(self.acknowledged, "acknowledged message");
        let unconfirmed = format!("{} of {acknowledged}", grouped(self.unconfirmed));
        if self.unconfirmed > 0 {
            return match history.missing_final_reads("poll") {
                Some(reason) if history.has_phases => (Outcome::Vacuous, reason),
                None if history.has_phases => (
                    Outcome::Unknown,
                    format!("some final polls did not reach {unconfirmed}; they must read the log from its beginning"),
                ),
                _ if self.unconfirmed == self.acknowledged => {
                    (Outcome::Vacuous, "no poll returned an acknowledged message".to_owned())
                }
                // A history without final polls does not claim to have read everything.
                _ => {
                    found.unchecked = Some(format!("{unconfirmed}, which no poll reached"));
                    (Outcome::Pass, "no poll missed a message".to_owned())
                }
            };
        }

        let mut detail = format!(
            "polls returned every acknowledged message ({})",
            grouped(self.acknowledged)
        );
        if is_durable && history.has_phases {
            if let Some(reason) = history.missing_final_reads("poll") {
                return (Outcome::Vacuous, reason);
            }
            detail = format!("the final polls returned all {acknowledged}");
        }
        if history.operations_with_function("consume").next().is_some() {
            detail += &format!("; the consumer group received {}", grouped(self.consumed));
        }
        if self.possibly_consumed > 0 {
            detail += &format!(
                ", and indeterminate requests may have taken another {}",
                grouped(self.possibly_consumed)
            );
        }
        (Outcome::Pass, detail)
    }
}

/// The check of one key.
struct LogCheck<'a, 'h> {
    history: &'h History<'a>,
    log: &'h Log<'a>,
    /// The name of the log in a sentence.
    name: String,
    is_durable: bool,
    /// Each message at each of its offsets, from its send if that was acknowledged, and otherwise from a poll.
    records: Vec<Record<'a>>,
}

/// The sends of one message.
struct SendAttempts<'a> {
    /// The first one that did not fail, or else one that did.
    first: &'a Operation,
    /// The number of those that did not fail.
    count: usize,
}

impl<'a> LogCheck<'a, '_> {
    fn describe_record(&self, record: &Record<'_>) -> Text {
        text!(
            "message {} at offset {} of {}",
            abbreviate_value(record.message),
            record.offset,
            self.name
        )
    }

    fn send_attempts(&self) -> BTreeMap<&'a Value, SendAttempts<'a>> {
        let mut all = BTreeMap::new();
        for &(message, send) in &self.log.sends {
            let attempts = all.entry(message).or_insert(SendAttempts { first: send, count: 0 });
            if attempts.count == 0 {
                attempts.first = send;
            }
            attempts.count += usize::from(send.ending != Ending::Fail);
        }
        all
    }

    /// Reports polled messages that no send can have written by then.
    fn check_messages(&self, found: &mut Violations<'a>) {
        let attempts = self.send_attempts();
        let mut reported = BTreeSet::new();
        for record in self.log.polls.iter().flat_map(|poll| &poll.records) {
            let send = attempts.get(record.message).map(|attempts| attempts.first);
            if let Some((class, why)) = super::impossible_source_violation(send, record.by)
                && reported.insert(record.message)
            {
                let shown = send.into_iter().chain([record.by]).collect_vec();
                found.add(class, &shown, || {
                    text!(
                        "{} {}{why}.",
                        self.history.describe_read_result(record.by),
                        self.describe_record(record)
                    )
                });
            }
        }
    }

    /// Reports offsets with two messages, and messages with more offsets than sends.
    fn check_offsets(&self, found: &mut Violations<'a>) {
        let attempts = self.send_attempts();
        let mut by_offset = BTreeMap::new();
        let mut by_message = BTreeMap::new();
        for record in &self.records {
            let other = *by_offset.entry(record.offset).or_insert(record);
            let (first, copies) = by_message.entry(record.message).or_insert((record, 0));
            *copies += 1;

            // A message that was never sent is reported already.
            let Some(sends @ 1..) = attempts.get(record.message).map(|attempts| attempts.count) else {
                continue;
            };
            if other.message != record.message {
                found.add(AnomalyClass::WrongAnswer, &[other.by, record.by], || {
                    let [one, two] = [other, record].map(|one| {
                        text!(
                            "{} {}",
                            abbreviate_value(one.message),
                            self.history.describe_location(one.by)
                        )
                    });
                    text!(
                        "Offset {} of {} has two messages: {one}, and {two}.",
                        record.offset,
                        self.name
                    )
                });
            } else if *copies > sends {
                found.add(AnomalyClass::DuplicateElements, &[first.by, record.by], || {
                    let returned = self.history.describe_read_result(record.by);
                    text!(
                        "{returned} {}, but the same message is also at offset {}.",
                        self.describe_record(record),
                        first.offset
                    )
                });
            }
        }
    }

    /// Reports polls that go back, or that skip a message which another poll returns.
    fn check_polls(&self, found: &mut Violations<'a>) {
        for poll in &self.log.polls {
            let subject = || {
                text!(
                    "A poll of {} {}",
                    self.name,
                    self.history.describe_location(poll.operation)
                )
            };
            let shown = |other| {
                poll.previous
                    .into_iter()
                    .chain(other)
                    .chain([poll.operation])
                    .collect_vec()
            };
            let mut next = poll.from;
            for &Record { offset, .. } in &poll.records {
                let from = next.unwrap_or(offset);
                if offset < from {
                    found.add(AnomalyClass::SessionGuarantee, &shown(None), || {
                        text!(
                            "{} went back to offset {offset}, instead of {from} or later.",
                            subject()
                        )
                    });
                } else if let Some((skipped, other)) = self.log.polled.range(from..offset).next() {
                    found.add(AnomalyClass::SessionGuarantee, &shown(Some(*other)), || {
                        text!("{} skipped offset {skipped} and returned offset {offset}.", subject())
                    });
                }
                next = Some(offset.saturating_add(1));
            }
        }
    }

    /// Reports listed offsets that make a consumer miss a message which no client has committed. So a node may list
    /// the committed offset, the one after it, or a lower one such as -1.
    fn check_commits(&self, found: &mut Violations<'a>) {
        let offsets: BTreeMap<i64, &Operation> = self.records.iter().map(|record| (record.offset, record.by)).collect();
        let mut commits = self.log.commits.iter().peekable();
        let mut uncommitted = i64::MIN;
        for &(listed, list) in self.log.listed.iter().sorted_by_key(|(_, list)| list.completed) {
            while let Some((offset, _)) = commits.next_if(|(_, commit)| Some(commit.invoked) < list.completed) {
                uncommitted = uncommitted.max(offset.saturating_add(1));
            }

            let first = offsets.range(uncommitted..).next();
            if let Some((missed, by)) = first.filter(|(first, _)| **first < listed) {
                found.add(AnomalyClass::WrongAnswer, &[by, list], || {
                    text!(
                        "{} listed offset {listed} of {} as committed, but no client had committed offset {missed} or \
                         a later one.",
                        self.history.sentence_subject(list),
                        self.name
                    )
                });
            }
        }
    }

    /// Reports messages whose offsets contradict the order of their sends. A log reuses the offsets of `lost` messages,
    /// so those would only repeat the loss.
    fn check_send_order(&self, lost: &BTreeSet<&'a Value>, found: &mut Violations<'a>) {
        let mut sends = self.log.acknowledged.clone();
        if self.is_durable {
            // A poll shows the offset of a message whose send is indeterminate.
            let attempts = self.send_attempts();
            sends.extend(self.records.iter().filter_map(|record| {
                let only = attempts
                    .get(record.message)
                    .filter(|attempts| attempts.count == 1)?
                    .first;
                (only.ending == Ending::Info).then_some(Record { by: only, ..*record })
            }));
        }
        sends.retain(|send| !lost.contains(send.message));
        sends.sort_by_key(|send| send.by.invoked);

        let acknowledged = sends.iter().filter(|send| send.by.ending == Ending::Ok);
        let mut completed = acknowledged.sorted_by_key(|send| send.by.completed).peekable();
        let mut highest: Option<&Record<'a>> = None;
        let mut last_of_client: BTreeMap<ProcessId, &Record<'a>> = BTreeMap::new();
        for send in &sends {
            while let Some(earlier) = completed.next_if(|earlier| earlier.by.completed < Some(send.by.invoked)) {
                highest = highest
                    .filter(|highest| highest.offset > earlier.offset)
                    .or(Some(earlier));
            }

            let own = last_of_client.get(&send.by.process).copied();
            let mut earlier = highest.filter(|_| self.is_durable).into_iter().chain(own);
            if let Some(earlier) = earlier.find(|earlier| earlier.offset > send.offset) {
                found.add(AnomalyClass::NotLinearizable, &[earlier.by, send.by], || {
                    text!(
                        "The log is reordered: {} was sent after message {} had been acknowledged at offset {}.",
                        self.describe_record(send),
                        abbreviate_value(earlier.message),
                        earlier.offset
                    )
                });
            }
            if send.by.ending == Ending::Ok {
                last_of_client.insert(send.by.process, send);
            }
        }
    }

    /// Reports messages that the consumer group never received, although it received a later one. `open_consume` is
    /// the start of the first indeterminate `consume`, which may have taken any messages at any later time.
    fn check_consumer_group(&self, open_consume: Option<Seq>, found: &mut Violations<'a>, totals: &mut MessageTotals) {
        let mut consumed: BTreeMap<i64, &Operation> = BTreeMap::new();
        let consumes = self
            .log
            .polls
            .iter()
            .filter(|poll| poll.operation.function == "consume");
        for record in consumes.flat_map(|poll| &poll.records) {
            consumed.entry(record.offset).or_insert(record.by);
        }
        totals.consumed += consumed.len();

        for &Record { offset, by, .. } in self
            .records
            .iter()
            .filter(|record| !consumed.contains_key(&record.offset))
        {
            let Some((next, consume)) = consumed.range(offset..).next() else {
                continue;
            };
            if open_consume.is_some_and(|start| Some(start) < consume.completed) {
                totals.possibly_consumed += 1;
                continue;
            }
            found.add(AnomalyClass::SessionGuarantee, &[by, consume], || {
                let received = text!("The consumer group received offset {next} of {}", self.name);
                text!("{received}, but none of its members received offset {offset}.")
            });
        }
    }
}
