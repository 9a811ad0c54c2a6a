//! Mutual exclusion and fencing: the periods in which two clients certainly hold one lock never overlap.
//!
//! A client certainly holds a lock from the response that grants it until it sends an unlock request or its lease may
//! have expired. A guarded change that takes effect proves that it still held the lock when it sent the change.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_history::time::moment;
use tribunal_history::{AnomalyClass, Ending, Operation, Seq, Text, Value, text};

use super::{GuardedChange, text_field};
use crate::explanations::explain::{Anomaly, describe_client, describe_node};
use crate::support::faults::Periods;

/// A lease cannot expire within its time to live divided by this. The margin covers members whose clocks run fast.
const CLOCK_MARGIN: u64 = 2;

/// One grant of a lock. Numbers are indexes of operations.
struct Holder<'a> {
    name: &'a str,
    key: &'a str,
    lock: usize,
    /// The grant of its lease, with the time before which the lease cannot expire.
    lease: Option<(usize, u64)>,
    /// The first unlock request that may have taken effect.
    unlock: Option<usize>,
    /// The last guarded change that took effect.
    changed: Option<usize>,
}

/// The holders of all locks in a history.
pub(super) struct Holders<'a> {
    operations: &'a [Operation],
    clock_faults: &'a Periods,
    all: Vec<Holder<'a>>,
    /// Changes that took effect after their holder had released the lock.
    pub after_unlock: Vec<Anomaly>,
    /// Changes that the store rejected while their client held the lock.
    pub rejected_early: Vec<Anomaly>,
}

impl<'a> Holders<'a> {
    /// Finds the holders of each lock. `changes` has the writes to guarded keys, by the index of their operation.
    pub(crate) fn new(
        operations: &'a [Operation],
        changes: &BTreeMap<usize, GuardedChange<'a>>,
        clock_faults: &'a Periods,
    ) -> Self {
        let mut holders = Self {
            operations,
            clock_faults,
            all: Vec::new(),
            after_unlock: Vec::new(),
            rejected_early: Vec::new(),
        };
        let mut leases: BTreeMap<i64, (usize, u64)> = BTreeMap::new();
        // By the key of a lock: its newest holder, and an indeterminate unlock that may still arrive.
        let mut newest: BTreeMap<&str, usize> = BTreeMap::new();
        let mut pending: BTreeMap<&str, usize> = BTreeMap::new();
        for (index, operation) in operations.iter().enumerate() {
            let number = |value: &Value, name| value.get(name).and_then(Value::as_int);
            let input = &operation.input;
            let output = &operation.output;
            match operation.function.as_str() {
                "grant" => {
                    let ttl = number(output, "ttl")
                        .and_then(|ttl| u64::try_from(ttl).ok())
                        .unwrap_or(0);
                    let until = operation
                        .invoked_ns
                        .saturating_add(ttl.saturating_mul(1_000_000_000 / CLOCK_MARGIN));
                    leases.extend(number(output, "lease").map(|lease| (lease, (index, until))));
                }
                "lock" if operation.ending == Ending::Ok => {
                    let key = text_field(output, "key");
                    newest.insert(key, holders.all.len());
                    holders.all.push(Holder {
                        name: text_field(input, "name"),
                        key,
                        lock: index,
                        lease: number(input, "lease").and_then(|lease| leases.get(&lease).copied()),
                        unlock: pending.get(key).copied(),
                        changed: None,
                    });
                }
                // An indeterminate request may have acquired the lock again under the same key.
                "lock" if operation.ending == Ending::Info => {
                    let key = format!(
                        "{}/{:x}",
                        text_field(input, "name"),
                        number(input, "lease").unwrap_or(0)
                    );
                    newest.remove(key.as_str());
                }
                "unlock" if operation.ending != Ending::Fail => {
                    if let Some(holder) = newest.get(text_field(input, "key")) {
                        holders.all[*holder].unlock.get_or_insert(index);
                    }
                    if operation.ending == Ending::Info {
                        pending.insert(text_field(input, "key"), index);
                    }
                }
                _ => {
                    if let Some(change) = changes.get(&index)
                        && let Some(holder) = change.lock.and_then(|key| newest.get(key))
                    {
                        holders.add_change(*holder, index, change);
                    }
                }
            }
        }
        holders
    }

    /// Returns the number of times that a lock was granted, and how many of those grants followed another one.
    pub(crate) fn grant_and_handover_counts(&self) -> (usize, usize) {
        let names: BTreeSet<&str> = self.all.iter().map(|holder| holder.name).collect();
        (self.all.len(), self.all.len() - names.len())
    }

    fn add_change(&mut self, holder: usize, index: usize, change: &GuardedChange<'_>) {
        let operation = &self.operations[index];
        let held = &self.all[holder];
        if change.took_effect {
            let is_before = |unlock: &usize| {
                let unlock = &self.operations[*unlock];
                unlock.ending == Ending::Ok && unlock.completed < Some(operation.invoked)
            };
            if let Some(unlock) = held.unlock.filter(is_before) {
                let sentence = text!(
                    "A write succeeded after its lock had been released. The lock {} was released at {}, but a \
                     write to {} that required it was sent at {} and took effect.",
                    held.key,
                    self.format_end_time(unlock),
                    change.key,
                    moment(operation.invoked_ns)
                );
                let anomaly = Anomaly::new(AnomalyClass::WrongAnswer, [held.lock, unlock, index], sentence);
                self.after_unlock.push(anomaly.with_key(Some(change.key)));
            }
            self.all[holder].changed = Some(index);
        } else if operation.ending == Ending::Ok
            && self.operations[held.lock].completed < Some(operation.invoked)
            && self.is_neither_released_nor_expired(held, operation)
        {
            let sentence = text!(
                "The lock {} was granted at {}, but {} rejected a write to {} that required it at {}, before the \
                 lock was released or its lease could expire.",
                held.key,
                self.format_end_time(held.lock),
                describe_node(operation),
                change.key,
                self.format_end_time(index)
            );
            let shown = held.lease.map(|(grant, _)| grant).into_iter().chain([held.lock, index]);
            let anomaly = Anomaly::new(AnomalyClass::LeaseEndedEarly, shown, sentence);
            self.rejected_early.push(anomaly.with_key(Some(change.key)));
        }
    }

    /// Returns an anomaly for each holder that was granted a lock while another one held it.
    pub(crate) fn find_overlapping_holders(&self) -> Vec<Anomaly> {
        let mut by_grant: Vec<&Holder> = self.all.iter().collect();
        by_grant.sort_by_key(|holder| self.operations[holder.lock].completed);
        // By name: the earlier holders that cannot have lost the lock yet.
        let mut holding: BTreeMap<&str, Vec<&Holder>> = BTreeMap::new();
        let mut found = Vec::new();
        for holder in by_grant {
            let earlier = holding.entry(holder.name).or_default();
            earlier.retain(|earlier| self.cannot_have_expired(earlier, holder));
            let overlaps = |earlier: &&&Holder| earlier.key != holder.key && self.cannot_have_expired(holder, earlier);
            found.extend(
                earlier
                    .iter()
                    .find(overlaps)
                    .map(|earlier| self.overlap_anomaly(earlier, holder)),
            );
            earlier.push(holder);
        }
        found
    }

    /// Returns true if `holder` cannot have acquired and lost its lock before `other` got the response that granted it.
    fn cannot_have_expired(&self, holder: &Holder<'_>, other: &Holder<'_>) -> bool {
        let granted = &self.operations[other.lock];
        let last = holder.changed.unwrap_or(holder.lock);
        Some(self.operations[last].invoked) > granted.completed || self.is_neither_released_nor_expired(holder, granted)
    }

    /// Returns true if nothing can have ended a holder's claim by the time at which an operation completed.
    fn is_neither_released_nor_expired(&self, holder: &Holder<'_>, operation: &Operation) -> bool {
        let end = operation.completed.unwrap_or(Seq(u64::MAX));
        let is_alive = |(grant, until): (usize, u64)| {
            operation.completed_ns.is_some_and(|time| time < until)
                && !self.clock_faults.overlaps(self.operations[grant].invoked.0, end.0)
        };
        holder.unlock.is_none_or(|unlock| self.operations[unlock].invoked > end) && holder.lease.is_some_and(is_alive)
    }

    fn overlap_anomaly(&self, earlier: &Holder<'_>, later: &Holder<'_>) -> Anomaly {
        let granted = &self.operations[later.lock];
        let is_late = |change: &usize| Some(self.operations[*change].invoked) > granted.completed;
        let (proof, why) = match earlier.changed.filter(is_late) {
            Some(change) => {
                let sent = moment(self.operations[change].invoked_ns);
                (
                    Some(change),
                    text!("a write that required that lock was sent at {sent} and succeeded"),
                )
            }
            None => (
                earlier.lease.map(|(grant, _)| grant),
                "that lock had not been released, and its lease could not have expired yet".into(),
            ),
        };
        let sentence = text!(
            "Two clients held {} at the same time. It was granted to {} at {}, while client {} \
             had held it since {} ({why}).",
            Text::data(later.name),
            describe_client(granted),
            self.format_end_time(later.lock),
            self.operations[earlier.lock].process,
            self.format_end_time(earlier.lock)
        );
        Anomaly::new(
            AnomalyClass::WrongAnswer,
            proof.into_iter().chain([earlier.lock, later.lock]),
            sentence,
        )
        .with_key(Some(later.name))
        .with_culprit(later.lock, "another client still held the lock")
    }

    /// Formats the time at which an operation completed.
    fn format_end_time(&self, index: usize) -> String {
        moment(self.operations[index].completed_ns.unwrap_or_default())
    }
}
