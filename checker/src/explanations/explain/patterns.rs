//! Recognises the kind of anomaly that a counterexample shows.

use std::collections::BTreeSet;

use tribunal_history::Value;

use super::lineage::{HeldInterval, ValueLineage};
use super::recovery::{has_failed_to_recover, is_missing_after_recovery};
use super::{ErasedCase, WALK_MAX, WALK_OPERATIONS_MAX, collections, strings, written_or_observed_value};
use crate::engines::linearizability::brute;
use crate::engines::linearizability::elements::{self, Missing};
use crate::spec::erased::Entry;
use crate::spec::{Class, Erased, Spec};
use crate::support::sort::sort_by_number;

/// The anomaly that a counterexample shows. Operations are given by their index in the list of recorded operations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AnomalyPattern {
    /// A value was observed that no one could have made by then.
    Phantom {
        /// The operation that observed it, or a value made from it.
        observer: usize,
        /// The value that this operation observed.
        observed: Value,
        /// True if the value is a part of the observed one, false if the observed one was made from it.
        is_part: bool,
        /// The value that no one had made.
        value: Value,
        /// The first operation that makes it afterwards, if any.
        later: Option<usize>,
        /// An operation that would have made it, but definitely failed.
        failed: Option<usize>,
    },
    /// A compare-and-set found the value that it was itself to set, and that no one else had set.
    ExecutedTwice {
        /// The compare-and-set.
        operation: usize,
        /// The value.
        value: Value,
    },
    /// A value came out of a queue more often than it was put in.
    Repeated {
        /// An operation that took it out.
        observer: usize,
        /// The value.
        value: Value,
        /// The number of times it was put in, at most.
        ins: usize,
        /// The number of times it came out.
        outs: usize,
    },
    /// A value was observed although another one had already replaced it.
    Replaced {
        /// The operation that observed the old value, or one made from it.
        observer: usize,
        /// The observed value, the one that it was made from, and so on; the old value is the last.
        branch: Vec<Value>,
        /// The operation that made or showed the newer value, and had ended before.
        newer: usize,
        /// The newer value.
        new: Value,
        /// The fate of the newer value.
        fate: NewerValueFate,
    },
    /// Two updates were made on the same value.
    LostUpdate {
        /// The update that began first.
        first: usize,
        /// The other update.
        second: usize,
        /// The value that both found.
        from: Value,
    },
    /// Each of two values seems to have come after the other.
    Crossed {
        /// The value whose last evidence began first.
        one: ContradictingValue,
        /// The other value.
        other: ContradictingValue,
    },
    /// A string was read without a part that had been added to it.
    Missing {
        /// The read.
        observer: usize,
        /// The operation that had added the part, or had read it.
        shown_by: usize,
        /// The missing part.
        token: String,
        /// True if the string went on without it.
        is_lost: bool,
    },
    /// A set was read without elements that had been added to it.
    Lacks(Missing),
    /// None of the above.
    Other,
}

/// The fate of the newer value in [`AnomalyPattern::Replaced`], according to the whole history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NewerValueFate {
    /// It was permanently lost.
    Lost,
    /// It was there, but an update was made on the value before it.
    Overwritten,
    /// It was there, but a read returned the old value.
    Hidden,
}

/// One of two values that contradict each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ContradictingValue {
    /// The value.
    pub value: Value,
    /// An operation that shows that the value had been held.
    pub early: usize,
    /// An operation that shows that it was still or again held, begun after the other's `early` had ended.
    pub late: usize,
}

/// Size of the largest counterexample that is classified, in operations. Every pair is compared, and in a larger one
/// no one would recognise the anomaly.
const OPERATIONS_MAX: usize = 64;

/// Returns the narrowest story that fits, and prefers one that needs no second operation.
pub(crate) fn classify_anomaly(case: &ErasedCase<'_>) -> AnomalyPattern {
    let mut pattern = find_pattern(case);

    // A store that is still down may have the write on its disks.
    if has_failed_to_recover(case.events, case.operations) {
        match &mut pattern {
            AnomalyPattern::Replaced { fate, .. } if *fate == NewerValueFate::Lost => *fate = NewerValueFate::Hidden,
            AnomalyPattern::Missing { is_lost, .. } | AnomalyPattern::Lacks(Missing { is_lost, .. }) => {
                *is_lost = false
            }
            _ => {}
        }
    }
    pattern
}

fn find_pattern(case: &ErasedCase<'_>) -> AnomalyPattern {
    // An opaque operation hides the value that it makes, so only strings can be traced to their origin.
    let is_opaque = |entry: &&Entry| entry.class().hides_values();
    if case.minimal.entries.len() > OPERATIONS_MAX {
        return AnomalyPattern::Other;
    }
    if let Some(missing) = elements::missing(&case.partition.entries) {
        return AnomalyPattern::Lacks(missing);
    }
    if let Some(story) = collections::classify_collection_anomaly(case) {
        return story;
    }
    if case.partition.entries.iter().any(is_opaque) {
        return strings::classify_string_anomaly(case).unwrap_or(AnomalyPattern::Other);
    }
    let lineage = ValueLineage::new(&case.minimal.entries);
    find_phantom(case, &lineage)
        .or_else(|| {
            find_lost_update(case, &lineage, |first, second| {
                !first.precedes(second) && !second.precedes(first)
            })
        })
        .or_else(|| find_overwritten_read(case, &lineage))
        .or_else(|| find_lost_update(case, &lineage, |_, _| true))
        .or_else(|| find_interleaved_value_chains(case, &lineage))
        .unwrap_or(AnomalyPattern::Other)
}

fn find_phantom(case: &ErasedCase<'_>, lineage: &ValueLineage<'_>) -> Option<AnomalyPattern> {
    case.minimal.entries.iter().find_map(|entry| {
        let observed = entry.class().observed().cloned()?;
        let end = entry.end?;
        lineage
            .ancestors(&observed)
            .into_iter()
            .find_map(|value| explain_phantom_value(case, entry, end, &observed, value))
    })
}

/// Returns the story if no one can have made `value` by `end`, the end of `entry`, which observed it or a value made
/// from it.
fn explain_phantom_value(
    case: &ErasedCase<'_>,
    entry: &Entry,
    end: u64,
    observed: &Value,
    value: Value,
) -> Option<AnomalyPattern> {
    let mut makers = case
        .partition
        .entries
        .iter()
        .filter(|other| writes_value(other, &value));
    if value == case.initial_value() || makers.clone().any(|other| other.call < end && other.id != entry.id) {
        return None;
    }
    let later = makers.find(|other| other.id != entry.id).map(|other| other.id);
    let observer = entry.id;
    let observed = observed.clone();
    let failed = case
        .find_failed_operation(entry, |one| writes_value(one, &value))
        .map(|one| one.id);
    if failed.is_none() {
        // It was to set the value, and answered that it was already there.
        if observed == value && Erased::class(&entry.op, None).made() == Some(&value) && !writes_value(entry, &value) {
            let operation = observer;
            return Some(AnomalyPattern::ExecutedTwice { operation, value });
        }
        if let story @ Some(AnomalyPattern::Phantom { failed: Some(_), .. }) = strings::find_phantom_token(case, entry)
        {
            return story;
        }
    }
    Some(AnomalyPattern::Phantom {
        observer,
        observed,
        is_part: false,
        value,
        later,
        failed,
    })
}

fn writes_value(entry: &Entry, value: &Value) -> bool {
    entry.class().made() == Some(value)
}

/// Finds two updates that satisfy `concerns` and were made on a value that was there only once. An indeterminate one
/// counts, since it would not be here if nothing depended on its effect.
fn find_lost_update(
    case: &ErasedCase<'_>,
    lineage: &ValueLineage<'_>,
    concerns: impl Fn(&Entry, &Entry) -> bool,
) -> Option<AnomalyPattern> {
    let initial = case.initial_value();
    let updates: Vec<(&Entry, Value)> = case
        .minimal
        .entries
        .iter()
        .filter_map(|entry| match entry.class() {
            Class::Update { from, to } if from != to && (entry.is_required() || lineage.is_observed(&to)) => {
                Some((entry, from))
            }
            _ => None,
        })
        .collect();
    updates.iter().enumerate().find_map(|(index, (first, from))| {
        let (second, _) = updates[index + 1..]
            .iter()
            .find(|(second, other)| other == from && concerns(first, second))?;
        let made_of = |entry: &&Entry| entry.class().made().cloned();
        let once = |value: &Value| {
            let made = case
                .partition
                .entries
                .iter()
                .filter(|entry| writes_value(entry, value))
                .count();
            // If it was made twice, it could have been found twice.
            made + usize::from(*value == initial) == 1
        };
        let certain = |entry: &&Entry| entry.is_required() || made_of(entry).is_some_and(|to| once(&to));
        (once(from) && certain(first) && certain(second)).then(|| AnomalyPattern::LostUpdate {
            first: first.id,
            second: second.id,
            from: from.clone(),
        })
    })
}

/// Finds an observation of a value, or of one made from it, after another one had replaced it.
fn find_overwritten_read(case: &ErasedCase<'_>, lineage: &ValueLineage<'_>) -> Option<AnomalyPattern> {
    let entries = &case.minimal.entries;
    let mut observers: Vec<&Entry> = entries.iter().filter(|entry| entry.is_required()).collect();
    sort_by_number(&mut observers, |entry| u64::MAX - entry.end.unwrap_or_default());
    observers.into_iter().find_map(|observer| {
        let observed = observer.class().observed().cloned()?;
        let ancestors = lineage.ancestors(&observed);
        (1..=ancestors.len()).find_map(|length| {
            let branch = &ancestors[..length];
            let candidates = entries
                .iter()
                .filter(|entry| entry.precedes(observer))
                .filter_map(|entry| Some((entry, written_or_observed_value(entry)?)))
                .filter(|(entry, new)| !branch.contains(new) && lineage.was_written_before(&branch[length - 1], entry));
            // A write says more than a read, and the one that ended last is the closest.
            let (newer, new) = candidates.max_by_key(|(entry, _)| (entry.class().made().is_some(), entry.end))?;
            Some(AnomalyPattern::Replaced {
                observer: observer.id,
                branch: branch.to_vec(),
                newer: newer.id,
                fate: classify_missed_write(case, lineage, branch, newer, &new, observer),
                new,
            })
        })
    })
}

/// Finds two runs of values that were each held before the other was held for the last time.
fn find_interleaved_value_chains(case: &ErasedCase<'_>, lineage: &ValueLineage<'_>) -> Option<AnomalyPattern> {
    let mut runs: Vec<(Vec<Value>, HeldInterval<'_>)> = Vec::new();
    for value in case.minimal.entries.iter().filter_map(written_or_observed_value) {
        let ancestors = lineage.ancestors(&value);
        for length in 1..=ancestors.len() {
            let run = &ancestors[..length];
            if let Some(zone) = lineage.held_interval(run)
                && !runs.iter().any(|(known, _)| known == run)
            {
                runs.push((run.to_vec(), zone));
            }
        }
    }
    // The shortest runs make the simplest story.
    sort_by_number(&mut runs, |(run, _)| run.len() as u64);
    let crossing = |run: &[Value], zone: &HeldInterval<'_>| ContradictingValue {
        value: [zone.early.class().made(), zone.early.class().observed()]
            .into_iter()
            .flatten()
            .find(|value| run.contains(value))
            .expect("the operation shows a value of the run")
            .clone(),
        early: zone.early.id,
        late: zone.late.id,
    };
    runs.iter().enumerate().find_map(|(index, (run, zone))| {
        let (its_run, its_zone) = runs[..index].iter().find(|(other, its)| {
            let apart = !run.iter().any(|value| other.contains(value));
            apart && zone.early.precedes(its.late) && its.early.precedes(zone.late)
        })?;
        let one = crossing(run, zone);
        let other = crossing(its_run, its_zone);
        // The value whose last evidence began later comes second.
        let late = |crossing: &ContradictingValue| case.operations[crossing.late].invoked;
        Some(if late(&one) < late(&other) {
            AnomalyPattern::Crossed { one, other }
        } else {
            AnomalyPattern::Crossed { one: other, other: one }
        })
    })
}

/// Returns true if all operations on these values but a single read can be explained: then nothing need have been lost.
fn is_one_stale_read(case: &ErasedCase<'_>, branch: &[Value], new: &Value) -> bool {
    let concerns = |value: &Value| value == new || branch.contains(value);
    let is_about = |class: Class| class.made().is_some_and(concerns) || class.observed().is_some_and(concerns);
    let shown = case.partition.entries.iter().filter(|entry| is_about(entry.class()));
    let shown: Vec<Entry> = shown.take(WALK_OPERATIONS_MAX + 1).copied().cloned().collect();
    let reads = |entry: &Entry| entry.is_required() && matches!(Erased::class(&entry.op, None), Class::Read(_));
    shown.len() <= WALK_OPERATIONS_MAX
        && (0..shown.len()).filter(|at| reads(&shown[*at])).any(|at| {
            let mut others = shown.clone();
            others.remove(at);
            brute::by_sets_from(&case.minimal.start, &others, WALK_MAX) == Some(true)
        })
}

/// Returns the fate of `new`, which `newer` shows, according to the whole history. Where that leaves it open, a stale
/// read claims less than a lost write.
fn classify_missed_write(
    case: &ErasedCase<'_>,
    lineage: &ValueLineage<'_>,
    branch: &[Value],
    newer: &Entry,
    new: &Value,
    observer: &Entry,
) -> NewerValueFate {
    // A compare-and-set is decided where writes are, so the value that it found is what the store holds.
    let is_compare = |entry: &Entry| matches!(Erased::class(&entry.op, None), Class::Update { .. });
    let has_swapped = |entry: &Entry| matches!(entry.class(), Class::Update { .. });
    let swapped = has_swapped(observer)
        || branch
            .iter()
            .filter_map(|value| lineage.sole_writer_of(value))
            .any(|maker| newer.precedes(maker) && has_swapped(maker));
    let otherwise = if swapped {
        NewerValueFate::Overwritten
    } else {
        NewerValueFate::Hidden
    };
    let whole = &case.partition.entries;
    let required = || whole.iter().copied().filter(|entry| entry.is_required());
    let ended = observer.end.unwrap_or(u64::MAX);
    if required().any(|entry| entry.class().observed() == Some(new) && entry.end > Some(ended)) {
        return otherwise;
    }
    let reverted: Vec<&Entry> = required()
        .filter(|entry| newer.precedes(entry) && entry.class().observed().is_some_and(|value| branch.contains(value)))
        .collect();
    let by_compare = swapped || reverted.iter().any(|entry| is_compare(entry));
    let nodes: BTreeSet<_> = reverted
        .iter()
        .map(|entry| case.recorded_operation(entry).node)
        .collect();
    let is_overwritten_after = |start: u64| {
        whole.iter().any(|entry| {
            entry.id != newer.id
                && entry.class().made().is_some_and(|made| made != new)
                && entry.end.is_none_or(|end| end > start)
        })
    };
    // The read shows the revision of the write or a later one, and yet it lacks the write.
    let by_revision = match (
        case.recorded_operation(observer).revision,
        case.recorded_operation(newer).revision,
    ) {
        (Some(observed), Some(written)) => newer.class().made().is_some() && observed >= written,
        _ => false,
    };

    // Once the key is overwritten, no later read can bring the value back. The reads until then must show the loss alone.
    let came_back = if is_overwritten_after(observer.call) {
        nodes.len() > 1 && is_missing_after_recovery(case, &reverted)
    } else {
        nodes.len() > 1 || !is_overwritten_after(newer.call) && reverted.len() > 1
    };
    // A later value that outlasts the observer shows that the store had kept its writes.
    let successors: BTreeSet<Value> = required()
        .filter(|entry| newer.precedes(entry) && entry.precedes(observer))
        .filter_map(|entry| entry.class().made().cloned())
        .filter(|value| !branch.contains(value))
        .collect();
    let first_later_value = required().filter(|entry| observer.precedes(entry)).find_map(|entry| {
        entry
            .class()
            .observed()
            .filter(|value| successors.contains(value))
            .cloned()
    });
    let has_caught_up =
        first_later_value.is_some_and(|value| whole.iter().filter(|entry| writes_value(entry, &value)).count() == 1);
    if by_compare || by_revision || (came_back && !has_caught_up && !is_one_stale_read(case, branch, new)) {
        NewerValueFate::Lost
    } else {
        otherwise
    }
}
