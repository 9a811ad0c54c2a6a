//! Turns a counterexample into a readable finding: its class, a sentence, the circumstances, and the reason why each
//! blocked operation does not fit.
//!
//! The verdict is already decided. The class is the usual name for what is seen; it describes the counterexample and
//! does not change the verdict.

use std::collections::{BTreeSet, HashSet};

use tribunal_history::{
    AnomalyClass, Blocked, DrawnOperation, Ending, Event, Finding, Minimised, NodeId, Operation, Text, Value,
    format_short, text,
};

use tribunal_history::finding::Linearized;
use tribunal_history::text::shorten_phrase;

use crate::engines::linearizability::{self, brute, initial};
use crate::explanations::minimise::Minimal;
use crate::spec::erased::{Entry, Partition, Reader, erase, reader};
use crate::spec::{Class, Erased, Recorded, Spec, fields};
use crate::support::sort::sort_by_number;

mod anomaly;
mod collections;
pub(crate) mod fault_context;
mod lineage;
mod patterns;
mod prior_value;
pub(crate) mod recovery;
mod sentence;
mod strings;

pub(crate) use anomaly::Anomaly;

use patterns::{AnomalyPattern, NewerValueFate};

/// The input of an explanation.
#[derive(Debug)]
pub struct Case<'a, S: Recorded> {
    /// The whole history.
    pub events: &'a [Event],
    /// Its operations, indexed by the ids of the entries.
    pub operations: &'a [Operation],
    /// The partition that has no linearization.
    pub partition: &'a linearizability::Partition<'a, S>,
    /// The minimised counterexample.
    pub minimal: &'a Minimal<S>,
}

/// Returns the finding for a case.
pub fn finding<S: Recorded>(case: &Case<'_, S>) -> Finding {
    let entries: Vec<Entry> = case.partition.entries.iter().map(|entry| erase(entry)).collect();
    explain_counterexample(&ErasedCase {
        events: case.events,
        operations: case.operations,
        partition: &Partition {
            key: case.partition.key.clone(),
            entries: entries.iter().collect(),
        },
        minimal: &Minimal {
            start: Erased::new(case.minimal.start.clone()),
            entries: case.minimal.entries.iter().map(erase).collect(),
            proved_again: case.minimal.proved_again,
            steps: case.minimal.steps,
        },
        reader: reader::<S>(),
    })
}

/// A [`Case`] without the type of its specification.
pub(crate) struct ErasedCase<'a> {
    pub events: &'a [Event],
    pub operations: &'a [Operation],
    pub partition: &'a Partition<'a>,
    pub minimal: &'a Minimal<Erased>,
    pub reader: &'a dyn Reader,
}

impl<'a> ErasedCase<'a> {
    /// Returns the recorded operation of an entry.
    fn recorded_operation(&self, entry: &Entry) -> &'a Operation {
        &self.operations[entry.id]
    }

    /// Finds a definite failure on the object that began before `observer` ended and satisfies `is_it`.
    fn find_failed_operation(&self, observer: &Entry, is_it: impl Fn(&Entry) -> bool) -> Option<Entry> {
        let mut failures = self.reader.failed_entries(self.operations, self.partition);
        failures.find(|failure| Some(failure.call) < observer.end && is_it(failure))
    }

    /// Returns the key for use in a sentence.
    fn describe_key(&self) -> Text {
        let key = self.partition.key.as_deref().filter(|key| !key.is_empty());
        key.map_or_else(|| "the object".into(), fields::key_in_sentence)
    }

    /// Returns the initial value of the object.
    fn initial_value(&self) -> Value {
        initial::<Erased>(&self.partition.entries).value()
    }
}

/// Returns the value that the operation left, or else the one that it observed.
fn written_or_observed_value(entry: &Entry) -> Option<Value> {
    let class = entry.class();
    class.made().or(class.observed()).cloned()
}

/// Maximum number of configurations that a brute-force search visits.
const WALK_MAX: usize = 1 << 16;

/// Maximum number of operations for which the longest legal order is computed. A longer one is unreadable.
const WALK_OPERATIONS_MAX: usize = 16;

/// Returns the finding for a counterexample.
pub(crate) fn explain_counterexample(case: &ErasedCase<'_>) -> Finding {
    let story = patterns::classify_anomaly(case);
    let mut ids: Vec<usize> = case.minimal.entries.iter().map(|entry| entry.id).collect();
    if let AnomalyPattern::Phantom { failed, .. } = story {
        // A definite failure is left out of every search, so it is no part of the proof, but it is the point here.
        ids.extend(failed);
    }
    sort_by_number(&mut ids, |&id| case.operations[id].invoked.0);
    let (longest_legal, blocked) = longest_order_and_rejections(case, &story, &ids);
    let drawn: Vec<_> = ids
        .iter()
        .map(|&id| to_drawn_operation(case.reader, &case.operations[id]))
        .collect();
    let time_ns = case
        .minimal
        .entries
        .iter()
        .filter(|entry| entry.is_required())
        .filter_map(|entry| case.recorded_operation(entry).completed_ns)
        .max()
        .unwrap_or_default();
    let begun_ns = drawn
        .iter()
        .map(|operation| operation.invoked_ns)
        .min()
        .unwrap_or(time_ns);
    let sentence = sentence::describe_anomaly(case, &story, &blocked, &ids);
    Finding {
        key: case.partition.key.clone(),
        context: context(
            case.events,
            begun_ns,
            story.fault_window_start_ns(case).unwrap_or(begun_ns),
            story.violation_time_ns(case).unwrap_or(time_ns),
        ),
        operations: drawn,
        state_before: prior_value::state_before(case, &ids),
        longest_legal,
        blocked,
        minimised: Minimised {
            from: case.partition.entries.len(),
            to: ids.len(),
            proved_again: case.minimal.proved_again == Some(true),
        },
        time_ns,
        ..Finding::new("linearizable", story.class(case), sentence)
    }
}

/// Converts an operation for a finding.
pub(crate) fn to_drawn_operation(reader: &dyn Reader, operation: &Operation) -> DrawnOperation {
    labelled(operation, reader.label(operation))
}

/// Converts an operation for a finding, with a given label.
pub fn labelled(operation: &Operation, label: String) -> DrawnOperation {
    DrawnOperation {
        process: operation.process,
        node: operation.node,
        function: operation.function.clone(),
        input: operation.input.clone(),
        output: operation.output.clone(),
        label: shorten_phrase(label),
        ending: operation.ending,
        cause: operation.cause.clone(),
        invoked: operation.invoked,
        invoked_ns: operation.invoked_ns,
        completed: operation.completed,
        completed_ns: operation.completed_ns,
        revision: operation.revision,
        term: operation.term,
    }
}

/// Returns the longest legal order by index into `ids`, and the reason why each required operation that is not in it
/// does not fit.
fn longest_order_and_rejections(
    case: &ErasedCase<'_>,
    story: &AnomalyPattern,
    ids: &[usize],
) -> (Vec<Linearized>, Vec<Blocked>) {
    let entries = &case.minimal.entries;
    if entries.len() > WALK_OPERATIONS_MAX {
        return (Vec::new(), Vec::new());
    }
    let start = &case.minimal.start;
    let Some(order) = brute::longest_legal_order(start, entries, WALK_MAX) else {
        return (Vec::new(), Vec::new());
    };
    let index_of = |entry: &Entry| {
        ids.iter()
            .position(|&id| id == entry.id)
            .expect("every entry of the counterexample is drawn")
    };
    let mut state = start.clone();
    let mut states = vec![start.clone()];
    let linearized: Vec<Linearized> = order
        .iter()
        .map(|&at| {
            let legal = entries[at].step(&mut state);
            assert!(legal, "the longest legal order is legal");
            states.push(state.clone());
            Linearized {
                operation: index_of(&entries[at]),
                state: state.value(),
            }
        })
        .collect();
    let left: Vec<&Entry> = (0..entries.len())
        .filter(|at| !order.contains(at))
        .map(|at| &entries[at])
        .filter(|entry| entry.is_required())
        .collect();
    // The order may end with operations that overlap a blocked one, or that never responded. It did not have to see
    // those, so it is explained against the state after the last operation that completed before it started.
    let last_due = |entry: &Entry| {
        let last = order.iter().rposition(|&at| entries[at].precedes(entry));
        &states[last.map_or(0, |last| last + 1)]
    };
    let mut blocked: Vec<Blocked> = left
        .iter()
        .filter_map(|entry| {
            let first = left.iter().find(|other| other.precedes(entry));
            let why = match (first, &entry.ret) {
                (Some(first), _) => {
                    let first = case.reader.label(case.recorded_operation(first));
                    format!("it started after {first} completed, so it cannot come before that operation")
                }
                (None, Some(ret)) => story
                    .rejection_reason(entry.id, &state.value())
                    .or_else(|| describe_possible_values(start, entries, entry))
                    .or_else(|| case.reader.refusal(last_due(entry), &entry.op, ret))
                    .or_else(|| case.reader.refusal(&state, &entry.op, ret))?,
                (None, None) => return None,
            };
            Some(Blocked {
                operation: index_of(entry),
                why: Text::quote(shorten_phrase(why)),
            })
        })
        .collect();
    sort_by_number(&mut blocked, |blocked| blocked.operation as u64);
    (linearized, blocked)
}

/// Lists the values that the object can hold at a read that does not fit, if that depends on indeterminate operations.
fn describe_possible_values(start: &Erased, entries: &[Entry], read: &Entry) -> Option<String> {
    const VALUES_MAX: usize = 6;
    let seen = read.class().observed().cloned()?;
    let others: Vec<&Entry> = entries.iter().filter(|entry| entry.id != read.id).collect();
    if others.iter().all(|entry| entry.is_required()) {
        return None;
    }
    let mut values: BTreeSet<Value> = BTreeSet::new();
    let mut open: Vec<(Erased, u32)> = vec![(start.clone(), 0)];
    let mut known: HashSet<(u128, u32)> = HashSet::new();
    while let Some((state, done)) = open.pop() {
        let is_left = |at: &usize| done & (1 << at) == 0;
        if (0..others.len()).filter(is_left).all(|at| !others[at].precedes(read)) {
            values.insert(state.value());
        }
        for at in (0..others.len()).filter(is_left) {
            let waits = (0..others.len())
                .filter(is_left)
                .any(|other| others[other].precedes(others[at]));
            let mut after = state.clone();
            let done = done | 1 << at;
            if !waits && others[at].step(&mut after) && known.insert((after.fingerprint(), done)) {
                open.push((after, done));
            }
        }
    }
    if values.contains(&seen) || !(2..=VALUES_MAX).contains(&values.len()) {
        return None;
    }
    let mut values: Vec<String> = values.iter().map(|value| format_short!("{value}")).collect();
    let last = values.pop()?;
    Some(format_short!(
        "the value could only have been {} or {last}, not {seen}",
        values.join(", ")
    ))
}

/// Names the client of an operation: `client 3 on n2`.
pub(crate) fn describe_client(operation: &Operation) -> Text {
    match operation.node {
        NodeId::UNKNOWN => text!("client {}", operation.process),
        node => text!("client {} on {node}", operation.process),
    }
}

/// Names the node of an operation, which a history from elsewhere may not have recorded.
pub(crate) fn describe_node(operation: &Operation) -> Text {
    match operation.node {
        NodeId::UNKNOWN => "a node".into(),
        node => text!("{node}"),
    }
}

/// Returns the phrase for a count, or nothing if the count is 0.
pub(crate) fn phrase_if_nonzero(count: usize, phrase: impl FnOnce(usize) -> String) -> String {
    if count == 0 { String::new() } else { phrase(count) }
}

pub use fault_context::context;

impl AnomalyPattern {
    /// Returns the usual name of the anomaly.
    fn class(&self, case: &ErasedCase<'_>) -> AnomalyClass {
        match self {
            Self::Phantom { failed: None, .. } => AnomalyClass::PhantomValue,
            Self::Phantom { .. } => AnomalyClass::FailedTookEffect,
            Self::ExecutedTwice { .. } | Self::Repeated { .. } => AnomalyClass::ExecutedTwice,
            Self::Replaced { fate, .. } => match fate {
                NewerValueFate::Lost => AnomalyClass::LostWrite,
                NewerValueFate::Overwritten => AnomalyClass::LostUpdate,
                NewerValueFate::Hidden => AnomalyClass::StaleRead,
            },
            Self::LostUpdate { .. } => AnomalyClass::LostUpdate,
            Self::Crossed { one, other } => {
                let is_read = |id: usize| {
                    let mut entries = case.minimal.entries.iter();
                    entries.any(|entry| entry.id == id && matches!(entry.class(), Class::Read(_)))
                };
                if is_read(one.late) || is_read(other.late) {
                    AnomalyClass::StaleRead
                } else {
                    AnomalyClass::LostUpdate
                }
            }
            Self::Missing { is_lost: true, .. } => AnomalyClass::LostWrite,
            Self::Lacks(missing) if missing.is_lost => AnomalyClass::LostWrite,
            Self::Lacks(_) => AnomalyClass::StaleRead,
            Self::Missing { .. } => AnomalyClass::StaleRead,
            Self::Other => AnomalyClass::NotLinearizable,
        }
    }

    /// Returns why operation `id` does not fit in `state`, if the story knows it better than the specification.
    fn rejection_reason(&self, id: usize, state: &Value) -> Option<String> {
        match self {
            Self::Missing { observer, token, .. } if *observer == id && state.as_text()?.contains(token.as_str()) => {
                Some(format!("{} is missing", Text::data(format_args!("{token:?}"))))
            }
            _ => None,
        }
    }

    /// Returns the time at which the operation that does not fit began.
    fn violation_time_ns(&self, case: &ErasedCase<'_>) -> Option<u64> {
        let id = match self {
            Self::Phantom { observer, .. }
            | Self::Replaced { observer, .. }
            | Self::Repeated { observer, .. }
            | Self::Missing { observer, .. } => *observer,
            Self::Lacks(missing) => case.partition.entries[missing.read].id,
            Self::ExecutedTwice { operation, .. } => *operation,
            // The effect of an indeterminate update was observed later.
            Self::LostUpdate { second, .. } if case.operations[*second].ending == Ending::Info => return None,
            Self::LostUpdate { second, .. } => *second,
            Self::Crossed { other, .. } => other.late,
            Self::Other => return None,
        };
        Some(case.operations[id].invoked_ns)
    }

    /// Returns the time from which a fault may have played a part: when the lost or missed operation began, if known.
    fn fault_window_start_ns(&self, case: &ErasedCase<'_>) -> Option<u64> {
        let id = match self {
            Self::Replaced { newer, .. } => *newer,
            Self::Missing { shown_by, .. } => *shown_by,
            Self::Lacks(missing) => case.partition.entries[missing.parts.first()?.1].id,
            Self::LostUpdate { first, .. } => *first,
            _ => return None,
        };
        Some(case.operations[id].invoked_ns)
    }
}
