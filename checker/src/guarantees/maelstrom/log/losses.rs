//! Finds the messages that a log has lost.
//!
//! A message is lost if no poll ever returned it, although one passed its offset, or the final polls ended before it.
//! A durable log has also lost a message that was returned earlier, if it is missing from the final polls. Those count
//! only if the final polls of *every* client passed the offset, so that a replica that lags is not accused.

use std::collections::{BTreeMap, BTreeSet};

use itertools::Itertools as _;
use tribunal_history::{AnomalyClass, Operation, Value, text};

use super::super::Violations;
use super::parse::Poll;
use super::{LogCheck, MessageTotals};

/// The offsets that one poll accounts for.
#[derive(Clone, Copy)]
struct PolledRange<'a> {
    first: i64,
    last: i64,
    poll: &'a Operation,
}

impl<'a> Poll<'a> {
    /// Returns its extent, given the start to assume if its own is unknown. An empty poll shows that the log ends
    /// before its start.
    fn polled_range(&self, assumed_start: Option<i64>) -> Option<PolledRange<'a>> {
        let assumed_start = assumed_start.filter(|_| self.operation.function != "consume");
        Some(PolledRange {
            first: self
                .from
                .or(assumed_start)
                .or(self.records.first().map(|first| first.offset))?,
            last: self.records.last().map_or(i64::MAX, |last| last.offset),
            poll: self.operation,
        })
    }
}

/// The offsets that some polls account for. Each extent starts and ends later than the one before it.
struct PolledRanges<'a>(Vec<PolledRange<'a>>);

impl<'a> PolledRanges<'a> {
    fn new(extents: impl Iterator<Item = PolledRange<'a>>) -> Self {
        let mut extents = extents.sorted_by_key(|extent| extent.first).collect_vec();
        extents.dedup_by(|next, kept| next.last <= kept.last);
        Self(extents)
    }

    /// Returns a poll that should have returned this offset.
    fn poll_covering(&self, offset: i64) -> Option<&'a Operation> {
        let started = &self.0[..self.0.partition_point(|extent| extent.first <= offset)];
        started
            .last()
            .filter(|extent| offset <= extent.last)
            .map(|extent| extent.poll)
    }
}

/// The final polls of one client.
struct FinalReader<'a> {
    messages: BTreeSet<&'a Value>,
    /// The offsets that it is known to have passed.
    passed: PolledRanges<'a>,
    /// The offsets after its last poll, if that was empty.
    end: Option<PolledRange<'a>>,
}

impl<'a> LogCheck<'a, '_> {
    fn final_readers(&self, assumed_start: Option<i64>) -> Vec<FinalReader<'a>> {
        let mut by_client: BTreeMap<_, Vec<&Poll<'a>>> = BTreeMap::new();
        for poll in &self.log.polls {
            if self.history.is_final(poll.operation) && poll.operation.function != "consume" {
                by_client.entry(poll.operation.process).or_default().push(poll);
            }
        }

        let reader = |polls: Vec<&Poll<'a>>| FinalReader {
            messages: polls
                .iter()
                .flat_map(|poll| &poll.records)
                .map(|record| record.message)
                .collect(),
            passed: PolledRanges::new(polls.iter().filter_map(|poll| poll.polled_range(None))),
            end: polls
                .last()
                .filter(|last| last.records.is_empty())
                .and_then(|last| last.polled_range(assumed_start)),
        };
        by_client.into_values().map(reader).collect()
    }

    /// Reports and returns the messages that are lost.
    pub(super) fn check_lost_messages(
        &self,
        has_unrecorded_polls: bool,
        found: &mut Violations<'a>,
        totals: &mut MessageTotals,
    ) -> BTreeSet<&'a Value> {
        // A new consumer starts at the beginning, or after messages that another one has received.
        let assumed_start = (!has_unrecorded_polls).then_some(i64::MIN);
        let nonempty = self.log.polls.iter().filter(|poll| !poll.records.is_empty());
        let passed = PolledRanges::new(nonempty.clone().filter_map(|poll| poll.polled_range(assumed_start)));
        let polled: BTreeSet<&Value> = nonempty
            .flat_map(|poll| &poll.records)
            .map(|record| record.message)
            .collect();
        let readers = self.final_readers(assumed_start);
        let last_final = self
            .log
            .polls
            .iter()
            .rfind(|poll| self.history.is_final(poll.operation));

        let mut lost = BTreeSet::new();
        for record in &self.records {
            let is_acknowledged = self.is_acknowledged(record.by, record.offset);
            totals.acknowledged += usize::from(is_acknowledged);

            // Without durability, an offset that has another message is reported only as that.
            let is_polled =
                self.log.polled.contains_key(&record.offset) && (!self.is_durable || polled.contains(record.message));
            let holders = readers
                .iter()
                .filter(|reader| reader.messages.contains(record.message))
                .count();
            let is_due = |poll: &&Operation| {
                record.by.completed < Some(poll.invoked) || self.history.has_phases && !self.history.is_final(record.by)
            };
            let final_miss = |reader: &FinalReader<'a>| {
                let end = reader
                    .end
                    .filter(|end| !is_polled && end.first <= record.offset)
                    .map(|end| end.poll);
                let passed = reader
                    .passed
                    .poll_covering(record.offset)
                    .filter(|_| self.is_durable && holders == 0);
                passed.or(end).filter(is_due)
            };
            let missed_by = match self.is_durable {
                true => readers
                    .iter()
                    .map(final_miss)
                    .reduce(|one, other| other.and(one))
                    .flatten(),
                // Maelstrom's clients poll until they give up, so the last poll decides.
                false => readers
                    .iter()
                    .filter_map(final_miss)
                    .find(|poll| last_final.is_some_and(|last| last.operation.invoked == poll.invoked)),
            };

            let (poll, why) = match (missed_by, passed.poll_covering(record.offset)) {
                (Some(poll), _) if self.is_durable => (poll, "It is missing from the final polls"),
                (_, Some(poll)) if !is_polled => (poll, "No poll returned it, although polls passed that offset"),
                (Some(poll), _) => (
                    poll,
                    "No poll returned it, although the final polls reached the end of the log",
                ),
                (None, _) => {
                    let needs_final_polls = self.is_durable && self.history.has_phases;
                    let is_confirmed = if needs_final_polls {
                        holders > 0 && holders == readers.len()
                    } else {
                        is_polled
                    };
                    totals.unconfirmed += usize::from(is_acknowledged && !is_confirmed);
                    continue;
                }
            };
            lost.insert(record.message);
            found.add(AnomalyClass::LostWrite, &[record.by, poll], || {
                let subject = if is_acknowledged {
                    self.history.describe_acknowledged_write(record.by)
                } else {
                    self.history.describe_read_result(record.by)
                };
                text!("{subject} {}. {why}.", self.describe_record(record))
            });
        }
        lost
    }

    /// Returns true if this operation sent the message at this offset, as opposed to polling it.
    fn is_acknowledged(&self, operation: &Operation, offset: i64) -> bool {
        let all = &self.log.acknowledged;
        let later = &all[all.partition_point(|send| send.by.invoked < operation.invoked)..];
        later
            .iter()
            .take_while(|send| send.by.invoked == operation.invoked)
            .any(|send| send.offset == offset)
    }
}
