//! Reduces operations of any specification to their effect on unique values.
//!
//! Where a value is written twice, each write gets a version of its own, and the reads of that value are left out. That
//! only removes constraints, so a violation among the rest is real, but a pass proves nothing about such a key.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_history::{Ending, Operation, ProcessId, Value};

use crate::engines::linearizability::initial;
use crate::spec::erased::{Partition, Reader};
use crate::spec::{Class, Erased, Spec};
use crate::support::sort::sort_by_number;

/// The effect of an operation on its key. Values are numbered per key; 0 is the initial one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Observes this value.
    Read(u32),
    /// Sets this value.
    Write(u32),
    /// Observes the first value and sets the second.
    Update(u32, u32),
}

impl Action {
    /// Returns the value before the operation, if it observes it.
    pub(super) fn observed_value(self) -> Option<u32> {
        match self {
            Self::Read(value) | Self::Update(value, _) => Some(value),
            Self::Write(_) => None,
        }
    }

    /// Returns the value that the operation sets, if it does.
    pub(super) fn written_value(self) -> Option<u32> {
        match self {
            Self::Write(value) | Self::Update(_, value) => Some(value),
            Self::Read(_) => None,
        }
    }
}

/// An operation that took effect.
#[derive(Clone, Copy, Debug)]
pub(super) struct AppliedOperation {
    /// Its index in the recorded operations.
    pub id: usize,
    /// The client.
    pub process: ProcessId,
    /// The index of the key.
    pub key: u32,
    /// The effect.
    pub action: Action,
    /// True if the operation succeeded.
    pub is_certain: bool,
}

/// All operations of a history that took effect, in the order in which they began.
#[derive(Default)]
pub(super) struct ValueHistory {
    /// The operations.
    pub done: Vec<AppliedOperation>,
    /// The keys, for people.
    pub keys: Vec<String>,
    /// The values of each key by their numbers.
    pub values: Vec<Vec<Value>>,
    /// The keys of which operations were left out, each by its index and with the reason.
    pub inexact: BTreeMap<usize, &'static str>,
}

/// A value that was read although no operation wrote it, or only a failed one.
pub(super) struct UnwrittenValue {
    /// Index of the operation that read the value.
    pub reader: usize,
    /// Index of the failed operation that wrote it.
    pub failed: Option<usize>,
    pub key: String,
    pub value: Value,
}

impl ValueHistory {
    /// Parses the partitions of a history. Indeterminate operations whose effect was not seen are left out, since they
    /// may not have taken effect.
    pub(super) fn from_partitions(
        reader: &dyn Reader,
        operations: &[Operation],
        partitions: &[Partition<'_>],
    ) -> Result<Self, UnwrittenValue> {
        let mut all = Self::default();
        for partition in partitions {
            all.add_partition(reader, operations, partition)?;
        }
        sort_by_number(&mut all.done, |done| operations[done.id].invoked.0);
        Ok(all)
    }

    fn add_partition(
        &mut self,
        reader: &dyn Reader,
        operations: &[Operation],
        partition: &Partition<'_>,
    ) -> Result<(), UnwrittenValue> {
        let key = self.keys.len() as u32;
        let name = partition.key.clone().unwrap_or_else(|| "the object".to_owned());
        let initial = initial::<Erased>(&partition.entries).value();
        let mut numbers: BTreeMap<Value, u32> = [(initial.clone(), 0)].into();
        let mut values = vec![initial];
        let mut classes: Vec<(usize, Class)> = Vec::new();
        for entry in &partition.entries {
            match entry.class() {
                Class::Opaque | Class::Grow(_) => {
                    self.inexact.insert(
                        key as usize,
                        "the operations do not expose the values that this model needs",
                    );
                    classes.clear();
                    break;
                }
                Class::Differs(_) if entry.is_required() => {
                    self.inexact.insert(
                        key as usize,
                        "a compare-and-set was rejected without returning the current value",
                    );
                }
                Class::Read(None) | Class::Differs(_) => {}
                class => classes.push((entry.id, class)),
            }
        }
        drop_impossible_cas(operations, &values[0], &mut classes);
        if separate_repeated_values(&values[0], &mut classes) {
            self.inexact.insert(
                key as usize,
                "a value was written twice, so reads cannot be matched to writes",
            );
        }
        for (_, class) in &classes {
            let Some(made) = class.made() else { continue };
            numbers.insert(made.clone(), values.len() as u32);
            values.push(made.clone());
        }
        let mut done: Vec<AppliedOperation> = Vec::new();
        for (id, class) in classes {
            let number = |value: &Value| numbers.get(value).copied();
            let operation = &operations[id];
            let is_certain = operation.ending == Ending::Ok;
            let observed = class.observed().cloned();
            let action = match &class {
                Class::Read(Some(value)) => number(value).map(Action::Read),
                Class::Write(value) => number(value).map(Action::Write),
                Class::Update { from, to } => number(from).zip(number(to)).map(|(from, to)| Action::Update(from, to)),
                _ => None,
            };
            match (action, observed) {
                (Some(action), _) => done.push(AppliedOperation {
                    id,
                    process: operation.process,
                    key,
                    action,
                    is_certain,
                }),
                (None, Some(value)) if is_certain => {
                    let mut failures = reader.failed_entries(operations, partition);
                    let failed = failures.find(|failure| failure.class().made() == Some(&value));
                    return Err(UnwrittenValue {
                        reader: id,
                        failed: failed.map(|failure| failure.id),
                        key: name,
                        value,
                    });
                }
                // An indeterminate operation that cannot have taken effect.
                (None, _) => {}
            }
        }
        drop_unobserved_indeterminates(&mut done, values.len());
        self.keys.push(name);
        self.values.push(values);
        self.done.extend(done);
        Ok(())
    }
}

/// Renames each write of a repeated value, and forgets that the value was observed. Returns true if there is one.
fn separate_repeated_values(initial: &Value, classes: &mut [(usize, Class)]) -> bool {
    let mut written = BTreeSet::from([initial]);
    let repeated = classes
        .iter()
        .filter_map(|(_, class)| class.made())
        .filter(|made| !written.insert(*made));
    let mut copies: BTreeMap<Value, u32> = repeated.map(|value| (value.clone(), 0)).collect();
    if copies.is_empty() {
        return false;
    }

    for (_, class) in classes {
        let observed = class.observed().filter(|value| !copies.contains_key(value)).cloned();
        let made = class.made().map(|value| match copies.get_mut(value) {
            Some(count) => {
                *count += 1;
                Value::Literal(format!("{value} (copy {count})"))
            }
            None => value.clone(),
        });
        *class = match (observed, made) {
            (Some(from), Some(to)) => Class::Update { from, to },
            (None, Some(to)) => Class::Write(to),
            (observed, None) => Class::Read(observed),
        };
    }
    true
}

/// Removes indeterminate compare-and-sets that cannot have succeeded, since no remaining operation can have written
/// their expected value.
fn drop_impossible_cas(operations: &[Operation], initial: &Value, classes: &mut Vec<(usize, Class)>) {
    loop {
        let before = classes.len();
        let made: BTreeSet<Value> = classes.iter().filter_map(|(_, class)| class.made().cloned()).collect();
        classes.retain(|(id, class)| match class {
            Class::Update { from, .. } => {
                operations[*id].ending == Ending::Ok || from == initial || made.contains(from)
            }
            _ => true,
        });
        if classes.len() == before {
            return;
        }
    }
}

/// Removes indeterminate operations whose effect was not seen, directly or through a later compare-and-set.
/// Indeterminate reads say nothing.
fn drop_unobserved_indeterminates(done: &mut Vec<AppliedOperation>, values: usize) {
    let mut makers: Vec<Option<Action>> = vec![None; values];
    for operation in done.iter() {
        if let Some(made) = operation.action.written_value() {
            makers[made as usize] = Some(operation.action);
        }
    }
    let mut seen: BTreeSet<u32> = BTreeSet::new();
    let certain = done.iter().filter(|operation| operation.is_certain);
    let mut look: Vec<u32> = certain
        .filter_map(|operation| operation.action.observed_value())
        .collect();
    while let Some(value) = look.pop() {
        if seen.insert(value) {
            look.extend(makers[value as usize].and_then(Action::observed_value));
        }
    }
    done.retain(|operation| {
        let is_seen = operation
            .action
            .written_value()
            .is_some_and(|made| seen.contains(&made));
        operation.is_certain || is_seen
    });
}
