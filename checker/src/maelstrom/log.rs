//! Durable logs with offsets. They obey the rules of [`kafka`](super::kafka), and three more:
//!
//! - A message that was acknowledged or returned once is still there for the final polls.
//! - A message has a higher offset than every message of its key that was acknowledged before it was sent.
//! - The consumer group skips no message. It may receive one more than once.
//!
//! | function | input | output when ok |
//! |---|---|---|
//! | `send`, `poll` | as in `kafka` | as in `kafka` |
//! | `consume` | ignored | `{"messages":{"k":[[0,7]]}}` |

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use itertools::Itertools as _;
use tribunal_history::text::{grouped, plural};
use tribunal_history::{AnomalyClass, Ending, Operation, Outcome, ProcessId, Value};

use super::kafka::{Kafka, Log, Logs, Poll};
use super::{Guarantee, History, Violations};
use crate::spec::ParseOperation;
use crate::spec::fields::brief;

/// The guarantee of the `log` workload.
pub(crate) struct DurableLog;

impl Guarantee for DurableLog {
    const NAME: &'static str = "log";
    const SUMMARY: &'static str = "durable logs with offsets, and a consumer group: send, poll, consume";
    const PROPERTY: (&'static str, &'static str) = ("log", "Logs keep every message, once and in order");

    fn check<'a>(history: &History<'a>, found: &mut Violations<'a>) -> Result<(Outcome, String), ParseOperation> {
        let mut logs = Logs::parse(Self::NAME, history)?;
        let mut totals = Totals::default();
        for (key, log) in &mut logs.0 {
            log.check_offsets(key, found);
            log.check_polls(key, found);
            log.check_commits(key, found);
            let lost = check_losses(log, key, history, found, &mut totals);
            check_order(log, key, &lost, found);
            check_group(log, key, history, found, &mut totals);
        }
        Ok(totals.conclude(history))
    }

    fn lost_twin(operation: &Operation) -> Option<Operation> {
        Kafka::lost_twin(operation)
    }
}

/// Numbers of messages over all keys.
#[derive(Default)]
struct Totals {
    acknowledged: usize,
    /// Acknowledged messages that a client's final polls lack, but that are not known to be lost.
    unconfirmed: usize,
    /// Messages that the consumer group received.
    consumed: usize,
    /// Messages that the group skipped after an indeterminate `consume`.
    possibly_consumed: usize,
}

impl Totals {
    /// Returns the outcome of a history without violations.
    fn conclude(&self, history: &History<'_>) -> (Outcome, String) {
        let acknowledged = plural(self.acknowledged, "acknowledged message");
        if self.acknowledged == 0 {
            return (Outcome::Vacuous, "no message was acknowledged".to_owned());
        }
        if let Some(reason) = history.missing_final_reads("poll") {
            return (Outcome::Vacuous, reason);
        }
        if self.unconfirmed > 0 {
            let unconfirmed = grouped(self.unconfirmed);
            let detail = format!("the final polls of some nodes did not reach {unconfirmed} of {acknowledged}");
            return (Outcome::Unknown, detail);
        }
        let mut detail = format!("the final polls returned all {acknowledged}");
        if history.of("consume").next().is_some() {
            detail += &format!("; the consumer group received {}", grouped(self.consumed));
        }
        if self.possibly_consumed > 0 {
            let count = grouped(self.possibly_consumed);
            detail += &format!(", and indeterminate requests may have taken another {count}");
        }
        (Outcome::Pass, detail)
    }
}

impl Poll<'_> {
    /// Returns the offsets that the result accounts for. An empty final poll shows that the log ends before its start.
    fn extent(&self, is_final: bool) -> Option<RangeInclusive<i64>> {
        let last = self.messages.last().map(|(offset, _)| *offset);
        Some(self.from?..=last.or(is_final.then_some(i64::MAX))?)
    }
}

/// The final polls of one client for one key. Each continues where the previous one ended.
struct FinalReader<'a> {
    polls: Vec<(RangeInclusive<i64>, &'a Operation)>,
    messages: BTreeSet<&'a Value>,
}

impl<'a> FinalReader<'a> {
    fn all(log: &Log<'a>, history: &History<'a>) -> Vec<Self> {
        let mut readers: BTreeMap<ProcessId, Self> = BTreeMap::new();
        for poll in log.polls.iter().filter(|poll| history.is_final(poll.operation)) {
            let Some(extent) = poll.extent(true) else { continue };
            let reader = readers.entry(poll.operation.process).or_insert_with(|| Self {
                polls: Vec::new(),
                messages: BTreeSet::new(),
            });
            reader.polls.push((extent, poll.operation));
            reader.messages.extend(poll.messages.iter().map(|(_, value)| *value));
        }
        readers.into_values().collect()
    }

    /// Returns the poll that should have returned this offset.
    fn poll_of(&self, offset: i64) -> Option<&'a Operation> {
        let mut polls = self.polls.iter();
        polls.find_map(|(extent, poll)| extent.contains(&offset).then_some(*poll))
    }
}

/// Reports and returns the messages that are lost. A message is lost only if the final polls of *every* client passed
/// its offset, so that a replica that lags is not accused. Without that evidence, it is lost if no poll has ever
/// returned it, although one passed its offset.
fn check_losses<'a>(
    log: &Log<'a>,
    key: &str,
    history: &History<'a>,
    found: &mut Violations<'a>,
    totals: &mut Totals,
) -> BTreeSet<&'a Value> {
    let readers = FinalReader::all(log, history);
    let polled = log.polls.iter().flat_map(|poll| &poll.messages);
    let polled: BTreeSet<&Value> = polled.map(|(_, message)| *message).collect();
    // For each start of a poll, the poll that got furthest among those that start there or earlier.
    let mut furthest: BTreeMap<i64, (i64, &Operation)> = BTreeMap::new();
    let extents = log.polls.iter().filter_map(|poll| Some((poll.extent(false)?, poll)));
    for (extent, poll) in extents.sorted_by_key(|(extent, _)| *extent.start()) {
        if furthest.last_key_value().is_none_or(|(_, (end, _))| end < extent.end()) {
            furthest.insert(*extent.start(), (*extent.end(), poll.operation));
        }
    }
    let mut lost = BTreeSet::new();
    for (offset, message, by) in log.observed().unique_by(|(_, message, _)| *message) {
        let is_acknowledged = by.function == "send";
        totals.acknowledged += usize::from(is_acknowledged);
        let holders = readers.iter().filter(|reader| reader.messages.contains(message));
        let holders = holders.count();
        if holders > 0 && holders == readers.len() {
            continue;
        }
        let finals: Option<Vec<_>> = readers.iter().map(|reader| reader.poll_of(offset)).collect();
        let passed = furthest.range(..=offset).next_back();
        let (poll, why) = match (finals.unwrap_or_default().first(), passed) {
            (Some(poll), _) if holders == 0 => (*poll, "It is missing from the final polls"),
            (_, Some((_, (end, poll)))) if *end >= offset && !polled.contains(message) => {
                (*poll, "No poll returned it, although polls passed that offset")
            }
            _ => {
                totals.unconfirmed += usize::from(is_acknowledged);
                continue;
            }
        };
        lost.insert(message);
        found.add(AnomalyClass::LostWrite, &[by, poll], || {
            let verb = if is_acknowledged { "acknowledged" } else { "returned" };
            let (node, message) = (by.node, brief(message));
            format!("{node} {verb} message {message} at offset {offset} of key {key}. {why}.")
        });
    }
    lost
}

/// Reports messages whose offsets contradict the order of their sends. A log reuses the offsets of `lost` messages, so
/// those would only repeat the loss.
fn check_order<'a>(log: &Log<'a>, key: &str, lost: &BTreeSet<&'a Value>, found: &mut Violations<'a>) {
    let sends = log.acknowledged().filter(|(_, message, _)| !lost.contains(message));
    let sends = sends.collect_vec();
    let mut completed = sends.iter().sorted_by_key(|(.., send)| send.completed).peekable();
    let mut highest: Option<&(i64, &Value, &Operation)> = None;
    for &(offset, message, send) in &sends {
        while let Some(earlier) = completed.next_if(|(.., earlier)| earlier.completed < Some(send.invoked)) {
            highest = highest.filter(|highest| highest.0 > earlier.0).or(Some(earlier));
        }
        if let Some(&(high, other, earlier)) = highest.filter(|highest| highest.0 > offset) {
            found.add(AnomalyClass::NotLinearizable, &[earlier, send], || {
                format!(
                    "Key {key} is reordered: message {} has offset {offset}, but it was sent after message {} had been \
                     acknowledged at offset {high}.",
                    brief(message),
                    brief(other)
                )
            });
        }
    }
}

/// Reports messages that the consumer group never received, although it received a later one.
fn check_group<'a>(log: &Log<'a>, key: &str, history: &History<'a>, found: &mut Violations<'a>, totals: &mut Totals) {
    let mut consumed: BTreeMap<i64, &Operation> = BTreeMap::new();
    for poll in log.polls.iter().filter(|poll| poll.operation.function == "consume") {
        for (offset, _) in &poll.messages {
            consumed.entry(*offset).or_insert(poll.operation);
        }
    }
    totals.consumed += consumed.len();
    // An indeterminate request may have taken any number of messages, at any later time.
    let indeterminate = history.of("consume").find(|one| one.ending == Ending::Info);
    for (offset, poll) in log.polled.iter().filter(|(offset, _)| !consumed.contains_key(offset)) {
        let Some((next, consume)) = consumed.range(offset..).next() else {
            return;
        };
        if indeterminate.is_some_and(|one| Some(one.invoked) < consume.completed) {
            totals.possibly_consumed += 1;
            continue;
        }
        found.add(AnomalyClass::SessionGuarantee, &[poll, consume], || {
            format!("The consumer group received offset {next} of key {key}, but none of its members received offset {offset}.")
        });
    }
}
