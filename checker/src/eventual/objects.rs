//! What eventual consistency requires of sets, counters and registers.

use std::collections::{BTreeMap, HashMap, HashSet};

use itertools::Itertools as _;
use tribunal_history::{AnomalyClass, Ending, Operation, ProcessId, Value};

use super::{Indexed, Replicated, is_read, reads};
use crate::explain::{Anomaly, capital, client, seconds};
use crate::spec;

/// A set that only grows. It must end with every acknowledged element.
pub(crate) struct Set;

/// A counter. It must end with every acknowledged addition, and any of the indeterminate ones.
pub(crate) struct Counter;

/// A register. It may end with any value that was not superseded: replicas may order concurrent writes as they like, but
/// a write is newer than the values that its client had read or written.
pub(crate) struct Register;

/// Returns the value of a write; null for a deletion.
fn written(write: &Operation) -> &Value {
    write.input.get("value").unwrap_or(&Value::Null)
}

/// Returns false if a write is known to have had no effect.
fn may_have_written(write: &Operation) -> bool {
    let is_refused = |field| write.output.get(field).and_then(Value::as_bool) == Some(false);
    write.ending != Ending::Fail && !is_refused("swapped") && !is_refused("deleted")
}

fn writes<'a>(operations: &[Indexed<'a>]) -> impl Iterator<Item = Indexed<'a>> {
    operations.iter().copied().filter(|one| !is_read(one.op))
}

fn acknowledged<'a>(operations: &[Indexed<'a>]) -> impl Iterator<Item = Indexed<'a>> {
    writes(operations).filter(|write| write.op.ending == Ending::Ok && may_have_written(write.op))
}

fn describe_acknowledgment(write: &Operation) -> String {
    let at = seconds(write.completed_ns.unwrap_or(write.invoked_ns));
    format!("{} and acknowledged at {at}", client(write))
}

/// Returns the first read that shows a value before any write of it could have taken effect.
fn unwritten<'a>(operations: &[Indexed<'a>], values: impl Fn(&'a Value) -> &'a [Value]) -> Option<Anomaly> {
    let (mut possible, mut failed) = (HashMap::new(), HashMap::new());
    for write in writes(operations) {
        let known = if may_have_written(write.op) {
            &mut possible
        } else {
            &mut failed
        };
        known.entry(written(write.op)).or_insert(write);
    }
    reads(operations).find_map(|read| {
        let has_begun = |write: &&Indexed<'_>| Some(write.op.invoked) < read.op.completed;
        let mut values = values(&read.op.output).iter();
        let value = values.find(|value| possible.get(value).filter(has_begun).is_none())?;
        let failed = failed.get(value).filter(has_begun);
        let (class, why) = match failed {
            Some(_) => (AnomalyClass::FailedTookEffect, "its write had definitely failed"),
            None => (AnomalyClass::PhantomValue, "no client had begun to write it"),
        };
        let (who, at) = (capital(&client(read.op)), seconds(read.op.invoked_ns));
        let shown = failed.into_iter().chain([&read]).map(|one| one.id);
        Some(Anomaly::new(class, shown, format!("{who} read {value} at {at}, but {why}.")).proved(true))
    })
}

impl Replicated for Set {
    type Object = spec::Set;
    const NAME: &'static str = "eventual-set";
    const SUMMARY: &'static str = "an eventually consistent set: add, read";

    fn invented(operations: &[Indexed<'_>]) -> Option<Anomaly> {
        let duplicate = |read: Indexed<'_>| {
            let element = read.op.output.as_elements()?.iter().duplicates().next()?;
            let (who, at) = (capital(&client(read.op)), seconds(read.op.invoked_ns));
            let sentence = format!("{who} read the set at {at} and found {element} in it more than once.");
            Some(Anomaly::new(AnomalyClass::DuplicateElements, [read.id], sentence).proved(true))
        };
        unwritten(operations, |output| output.as_elements().unwrap_or_default())
            .or_else(|| reads(operations).find_map(duplicate))
    }

    fn lost(operations: &[Indexed<'_>], read: Indexed<'_>) -> Option<Anomaly> {
        let present: HashSet<&Value> = read.op.output.as_elements().unwrap_or_default().iter().collect();
        let mut missing = acknowledged(operations).filter(|add| !present.contains(written(add.op)));
        let (add, others) = (missing.next()?, missing.count());
        let others = match others {
            0 => String::new(),
            others => format!(", along with {others} more"),
        };
        let sentence = format!(
            "The element {} was added by {}, but it was missing on {} at the end{others}.",
            written(add.op),
            describe_acknowledgment(add.op),
            read.op.node
        );
        Some(Anomaly::new(AnomalyClass::LostWrite, [add.id, read.id], sentence).proved(true))
    }

    fn state(output: &Value) -> Value {
        Value::List(
            output
                .as_elements()
                .unwrap_or_default()
                .iter()
                .cloned()
                .sorted()
                .collect(),
        )
    }
}

fn number(value: &Value) -> i128 {
    value.as_int().unwrap_or(0).into()
}

impl Replicated for Counter {
    type Object = spec::Counter;
    const NAME: &'static str = "eventual-counter";
    const SUMMARY: &'static str = "an eventually consistent counter: add, read";

    fn invented(operations: &[Indexed<'_>]) -> Option<Anomaly> {
        let mut adds = writes(operations).filter(|add| may_have_written(add.op)).peekable();
        let (mut least, mut most) = (0, 0);
        reads(operations).sorted_by_key(|read| read.op.completed).find_map(|read| {
            while let Some(add) = adds.next_if(|add| Some(add.op.invoked) < read.op.completed) {
                least += number(written(add.op)).min(0);
                most += number(written(add.op)).max(0);
            }
            let sum = Some(number(&read.op.output)).filter(|sum| !(least..=most).contains(sum))?;
            let (who, at) = (capital(&client(read.op)), seconds(read.op.invoked_ns));
            let sentence = format!(
                "{who} read {sum} from the counter at {at}, but the increments sent by then allow only {least} to {most}."
            );
            Some(Anomaly::new(AnomalyClass::PhantomValue, [read.id], sentence))
        })
    }

    fn lost(operations: &[Indexed<'_>], read: Indexed<'_>) -> Option<Anomaly> {
        let (mut least, mut most) = (0, 0);
        for add in writes(operations).filter(|add| may_have_written(add.op)) {
            let (amount, is_certain) = (number(written(add.op)), add.op.ending == Ending::Ok);
            least += if is_certain { amount } else { amount.min(0) };
            most += if is_certain { amount } else { amount.max(0) };
        }
        let sum = Some(number(&read.op.output)).filter(|sum| !(least..=most).contains(sum))?;
        let bound = if sum < least {
            format!("at least {least}")
        } else {
            format!("at most {most}")
        };
        let sentence = format!(
            "The increments add up to {bound}, but {} returned {sum} at the end.",
            read.op.node
        );
        let shown = acknowledged(operations).last().into_iter().chain([read]);
        Some(Anomaly::new(AnomalyClass::LostWrite, shown.map(|one| one.id), sentence))
    }

    fn state(output: &Value) -> Value {
        output.as_int().unwrap_or(0).into()
    }
}

impl Replicated for Register {
    type Object = spec::Register;
    const NAME: &'static str = "eventual-register";
    const SUMMARY: &'static str = "eventually consistent registers under many keys: read, write, cas, delete";

    fn invented(operations: &[Indexed<'_>]) -> Option<Anomaly> {
        unwritten(operations, |output| {
            if output.is_null() {
                &[]
            } else {
                std::slice::from_ref(output)
            }
        })
    }

    fn lost(operations: &[Indexed<'_>], read: Indexed<'_>) -> Option<Anomaly> {
        let value = &read.op.output;
        // If a value has several sources, it is not known which of them a client saw.
        let sources = writes(operations).filter(|write| may_have_written(write.op) && written(write.op) == value);
        if sources.count() + usize::from(value.is_null()) > 1 {
            return None;
        }
        // The first operation in which each client saw the value.
        let mut seen: BTreeMap<ProcessId, usize> = BTreeMap::new();
        for one in reads(operations).filter(|other| other.op.output == *value) {
            seen.entry(one.op.process).or_insert(one.id);
        }
        for one in acknowledged(operations).filter(|write| written(write.op) == value) {
            seen.insert(one.op.process, one.id);
        }
        let earlier = |write: &Indexed<'_>| seen.get(&write.op.process).copied().filter(|id| *id < write.id);
        let newer = acknowledged(operations).find(|write| {
            let follows = value.is_null() || earlier(write).is_some() || write.op.input.get("expect") == Some(value);
            follows && written(write.op) != value
        })?;
        let held = match value {
            Value::Null => "no value".to_owned(),
            value => format!("{value}, which that write had replaced"),
        };
        let sentence = format!(
            "The value {} was written by {}, but at the end {} returned {held}.",
            written(newer.op),
            describe_acknowledgment(newer.op),
            read.op.node
        );
        let shown = earlier(&newer).into_iter().chain([newer.id, read.id]);
        Some(Anomaly::new(AnomalyClass::LostWrite, shown, sentence))
    }

    fn state(output: &Value) -> Value {
        output.clone()
    }
}
