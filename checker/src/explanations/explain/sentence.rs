//! Describes an anomaly in a sentence or two, with keys, clients, nodes and times.

use tribunal_history::text::plural;
use tribunal_history::time::distance;
use tribunal_history::time::moment;
use tribunal_history::{AnomalyClass, Blocked, Ending, Operation, Text, Value, text};

use super::patterns::{AnomalyPattern, NewerValueFate};
use super::{ErasedCase, describe_client, phrase_if_nonzero};
use crate::engines::linearizability::elements::Missing;
use crate::spec::erased::Entry;
use crate::spec::{Class, Erased, Spec};

/// Maximum number of operations that a sentence lists.
const LISTED_MAX: usize = 6;

/// Returns the sentence for a pattern. For [`AnomalyPattern::Other`] it says why one of the `blocked` operations does not
/// fit; their indexes are those in `ids`.
pub(crate) fn describe_anomaly(
    case: &ErasedCase<'_>,
    story: &AnomalyPattern,
    blocked: &[Blocked],
    ids: &[usize],
) -> Text {
    let key = case.describe_key();
    match story {
        AnomalyPattern::Phantom {
            observer,
            observed,
            is_part,
            value,
            later,
            failed,
        } => {
            let seen =
                describe_operation(case, *observer).capitalized() + &describe_phantom_origin(observed, *is_part, value);
            match failed {
                Some(id) => text!(
                    "{seen}, but {}. The failed operation took effect.",
                    describe_failure(case, *id)
                ),
                None => text!("{seen}, but {}.", describe_unwritten_value(case, value, *later)),
            }
        }
        AnomalyPattern::Repeated { value, ins, outs, .. } => {
            text!(
                "The value {value} was enqueued {}, but dequeued {}.",
                format_repeat_count(*ins),
                format_repeat_count(*outs)
            )
        }
        AnomalyPattern::ExecutedTwice { operation, value } => text!(
            "{}. That is the value that this operation was itself writing, and no other client had tried to write \
             {value}, so the operation ran twice.",
            describe_operation(case, *operation).capitalized(),
        ),
        AnomalyPattern::Replaced {
            observer,
            branch,
            newer,
            new,
            fate,
        } => {
            let gap = format_time_between(&case.operations[*newer], &case.operations[*observer]);
            let shown = describe_evidence(case, *newer, new);
            let did = describe_operation(case, *observer);
            let lineage = describe_derivation(branch, new);
            match fate {
                NewerValueFate::Lost => {
                    let lineage = match branch.as_slice() {
                        [Value::Null] => Text::default(),
                        [old] => text!(" The value {old} was written before {new}."),
                        _ => lineage,
                    };
                    text!(
                        "{}, but {gap} later {did}.{lineage} The value {new} was never seen again. This is a lost write.",
                        shown.capitalized()
                    )
                }
                NewerValueFate::Overwritten | NewerValueFate::Hidden => text!(
                    "{}, but {gap} before that, {shown}.{lineage} This is {}.",
                    did.capitalized(),
                    match fate {
                        NewerValueFate::Hidden => "a stale read",
                        _ => "a lost update",
                    }
                ),
            }
        }
        AnomalyPattern::LostUpdate { first, second, from } => text!(
            "{}, and {}. The value was {from} only once, so both cannot have succeeded. This is a lost update.",
            describe_operation(case, *first).capitalized(),
            describe_operation(case, *second),
        ),
        AnomalyPattern::Crossed { one, other } => text!(
            "Clients saw the values {} and {} of {key} in opposite orders. {}, and then {}. \
             But {}, and then {}. This is {}.",
            one.value,
            other.value,
            describe_evidence(case, other.early, &other.value).capitalized(),
            describe_operation(case, one.late),
            describe_evidence(case, one.early, &one.value),
            describe_operation(case, other.late),
            match story.class(case) {
                AnomalyClass::StaleRead => "a stale read",
                _ => "a lost update",
            }
        ),
        AnomalyPattern::Missing {
            observer,
            shown_by,
            token,
            is_lost,
        } => {
            let token = Text::data(format_args!("{token:?}"));
            let early = &case.operations[*shown_by];
            let late = &case.operations[*observer];
            let how = match class_of(case, *shown_by) {
                Some(Class::Grow(_)) => "appended",
                Some(Class::Write(_)) => "written",
                _ => "read",
            };
            let what = match is_lost {
                true => "Later reads do not contain it either. This is a lost write.",
                false => "This is a stale read.",
            };
            text!(
                "{} read {key} at {} without {token}, which {} had {how} {} earlier. {what}",
                describe_client(late).capitalized(),
                moment(late.invoked_ns),
                describe_client(early),
                format_time_between(early, late),
            )
        }
        AnomalyPattern::Lacks(missing) => describe_missing_elements(case, missing),
        AnomalyPattern::Other => {
            let key = case.partition.key.as_ref();
            let on = key.map_or_else(Text::default, |key| text!(" on key {}", Text::data(key)));
            let no_order = text!("No order of the {}{on} is legal", plural(ids.len(), "operation"));
            // The operation that ended first is the one that cannot be placed. The others may only wait for it.
            match blocked
                .iter()
                .min_by_key(|blocked| case.operations[ids[blocked.operation]].completed)
            {
                Some(Blocked { operation, why }) => {
                    let operation = &case.operations[ids[*operation]];
                    let label = Text::label(&case.reader.label(operation));
                    let when = moment(operation.invoked_ns);
                    text!(
                        "{no_order}. The operation {label} by {} at {when} is impossible: {why}.",
                        describe_client(operation)
                    )
                }
                None => text!("{no_order}: {}.", list_operations(case)),
            }
        }
    }
}

/// Describes a definite failure.
fn describe_failure(case: &ErasedCase<'_>, id: usize) -> Text {
    let operation = &case.operations[id];
    let cause = operation
        .cause
        .iter()
        .map(|cause| text!(" ({})", Text::quote(&cause.text)));
    let at = operation.completed_ns.map(|time| text!(" at {}", moment(time)));
    let label = case.reader.label(operation);
    let client = describe_client(operation);
    text!(
        "{label} by {client} had definitely failed{}",
        Text::concat(cause.chain(at))
    )
}

/// Says that no client had written a value, which the operation `later` may have written afterwards.
fn describe_unwritten_value(case: &ErasedCase<'_>, value: &Value, later: Option<usize>) -> Text {
    if let Some(later) = later.map(|id| &case.operations[id]) {
        let who = describe_client(later);
        let when = moment(later.invoked_ns);
        return text!("no client had tried to write {value} by then; {who} was the first to do so, at {when}");
    }
    match same_value_of_other_type(case, value) {
        Some(twin) => text!(
            "only {} was written, never {}",
            format_with_type(&twin),
            format_with_type(value)
        ),
        None => match write_to_other_key(case, value) {
            Some((write, key)) => text!(
                "no client tried to write {value} to that key; {} sent it to {} at {}",
                describe_client(write),
                Text::data(key.as_text().map_or_else(|| key.to_string(), str::to_owned)),
                moment(write.invoked_ns)
            ),
            None => text!("no client ever tried to write {value}"),
        },
    }
}

/// Returns the first operation that writes this value to another key, with that key. A store may have mixed up two replies.
fn write_to_other_key<'a>(case: &ErasedCase<'a>, value: &Value) -> Option<(&'a Operation, &'a Value)> {
    let own = case
        .recorded_operation(case.partition.entries.first()?)
        .input
        .get("key")?;
    let mut writes = case
        .operations
        .iter()
        .filter(|one| one.input.get("value") == Some(value));
    writes.find_map(|write| Some((write, write.input.get("key").filter(|key| *key != own)?)))
}

/// Describes the elements that a read lacks, and when they had been acknowledged.
fn describe_missing_elements(case: &ErasedCase<'_>, missing: &Missing) -> Text {
    let recorded = |index: usize| case.recorded_operation(case.partition.entries[index]);
    let acknowledged = |index: usize| {
        let add = recorded(index);
        moment(add.completed_ns.unwrap_or(add.invoked_ns))
    };
    let read = recorded(missing.read);
    let of = case
        .partition
        .key
        .as_ref()
        .map_or_else(|| "the set".into(), |key| text!("the set {}", Text::data(key)));
    let begin = text!(
        "{} read {of} at {}",
        describe_client(read).capitalized(),
        moment(read.invoked_ns)
    );
    let ((Some((first, added)), Some((_, last))), count) =
        ((missing.parts.first(), missing.parts.last()), missing.parts.len())
    else {
        return text!("{begin}, and acknowledged elements were missing.");
    };
    let who = describe_client(recorded(*added));
    let when = acknowledged(*added);
    let what = match (missing.is_lost, count) {
        (false, _) => "This is a stale read",
        (true, 1) => "This is a lost write",
        (true, _) => "These are lost writes",
    };
    if count == 1 {
        return text!("{begin} without {first}, which {who} had added (acknowledged at {when}). {what}.");
    }
    // The durability check states the total. It counts up to another moment, so a total here would contradict it.
    text!(
        "{begin}, and {} were missing, for example {first}. The missing elements were acknowledged between \
         {when} and {}. {what}.",
        plural(count, "acknowledged element"),
        acknowledged(*last)
    )
}

/// Lists the first operations of a counterexample with their times, and counts the others.
fn list_operations(case: &ErasedCase<'_>) -> Text {
    let entries = &case.minimal.entries;
    let listed = entries.iter().take(LISTED_MAX).map(|entry| {
        let operation = case.recorded_operation(entry);
        let end = operation.completed_ns.map_or_else(|| "no response".to_owned(), moment);
        let label = case.reader.label(operation);
        let begin = moment(operation.invoked_ns);
        text!("{label} by {} ({begin} to {end})", describe_client(operation))
    });
    Text::join(listed, ", ") + phrase_if_nonzero(entries.len().saturating_sub(LISTED_MAX), |n| format!(" and {n} more"))
}

/// Describes how `value` was known: `client 4 on n2 wrote 1131 to k2 (acknowledged at 0.003 s)`.
fn describe_evidence(case: &ErasedCase<'_>, id: usize, value: &Value) -> Text {
    let operation = &case.operations[id];
    let who = describe_client(operation);
    let key = case.describe_key();
    let when = moment(operation.completed_ns.unwrap_or(operation.invoked_ns));
    match class_of(case, id) {
        Some(class) if class.made() == Some(value) => text!("{who} wrote {value} to {key} (acknowledged at {when})"),
        Some(Class::Update { .. }) => text!("{who} found {value} in {key} with a compare-and-set at {when}"),
        _ => text!("{who} read {value} from {key} at {when}"),
    }
}

/// Formats a count: `once`, `twice`, `3 times`.
fn format_repeat_count(count: usize) -> String {
    match count {
        1 => "once".to_owned(),
        2 => "twice".to_owned(),
        count => format!("{count} times"),
    }
}

/// Returns a written value that looks like `value` but has another type.
fn same_value_of_other_type(case: &ErasedCase<'_>, value: &Value) -> Option<Value> {
    let plain = |value: &Value| value.as_text().map_or_else(|| value.to_string(), str::to_owned);
    let looks_alike = |other: &Value| other != value && plain(other) == plain(value);
    let written = case.partition.entries.iter().flat_map(|entry| {
        let parts = Erased::parts(&entry.op, entry.ret.as_ref());
        parts.into_iter().chain(entry.class().made().cloned())
    });
    written.into_iter().find(looks_alike)
}

fn format_with_type(value: &Value) -> Text {
    match value {
        Value::Int(_) => text!("the number {value}"),
        Value::Text(_) => text!("the string {value}"),
        Value::Literal(text) if text.starts_with(':') => text!("the keyword {value}"),
        _ => text!("{value}"),
    }
}

/// Describes how an observed value relates to one that no client wrote.
fn describe_phantom_origin(observed: &Value, is_part: bool, value: &Value) -> Text {
    match value {
        _ if observed == value => Text::default(),
        Value::Text(part) if is_part => text!(", which contains {}", Text::data(format_args!("{part:?}"))),
        _ if is_part => text!(", which contains {value}"),
        _ => text!(", which can only derive from {value}"),
    }
}

/// Returns a sentence on how the first value of `branch` derives from the last one, the old value, if they differ.
fn describe_derivation(branch: &[Value], new: &Value) -> Text {
    let [observed, between @ .., old] = branch else {
        return Text::default();
    };
    let steps = Text::join(between.iter().rev(), ", ");
    let way = phrase_if_nonzero(between.len(), |_| format!(" (through {steps})"));
    text!(" The value {observed} derives from {old}{way}, which {new} had already replaced.")
}

/// Describes an operation with its time: `client 0 on n1 read 1844 from k2 at 36.481 s`.
fn describe_operation(case: &ErasedCase<'_>, id: usize) -> Text {
    let operation = &case.operations[id];
    let who = describe_client(operation);
    let when = moment(operation.invoked_ns);
    let key = case.describe_key();
    let is_open = operation.ending == Ending::Info;
    match case
        .reader
        .parse(operation)
        .map(|(op, ret)| (Erased::class(&op, None), Erased::class(&op, ret.as_ref())))
    {
        Ok((Class::Update { .. }, Class::Read(Some(value)))) => {
            text!("{who} found {value} in {key} with a compare-and-set at {when}")
        }
        Ok((_, Class::Read(Some(value)))) => text!("{who} read {value} from {key} at {when}"),
        Ok((_, Class::Update { from, to })) if is_open => {
            text!("{who} changed {key} from {from} to {to} at {when} (never acknowledged, but later observed)")
        }
        Ok((_, Class::Update { from, to })) => text!("{who} changed {key} from {from} to {to} at {when}"),
        Ok((_, Class::Write(value))) if is_open => {
            text!("{who} wrote {value} to {key} at {when} (never acknowledged, but later observed)")
        }
        Ok((_, Class::Write(value))) => text!("{who} wrote {value} to {key} at {when}"),
        _ => text!("{who} ran {} at {when}", case.reader.label(operation)),
    }
}

fn class_of(case: &ErasedCase<'_>, id: usize) -> Option<Class> {
    case.minimal
        .entries
        .iter()
        .find(|entry| entry.id == id)
        .map(Entry::class)
}

/// Formats the time between the end of one operation and the beginning of another: `2.4 s`, `213 ms`, `0.350 ms`. If
/// the history has no times, it counts what stands in for them.
fn format_time_between(early: &Operation, late: &Operation) -> String {
    let end = early.completed_ns.unwrap_or(early.invoked_ns);
    if let Some(distance) = distance(end, late.invoked_ns) {
        return distance;
    }
    match late.invoked_ns.saturating_sub(end) {
        ns if ns >= 1_000_000_000 => format!("{:.1} s", ns as f64 / 1e9),
        ns if ns >= 10_000_000 => format!("{} ms", (ns + 500_000) / 1_000_000),
        ns => format!("{:.3} ms", ns as f64 / 1e6),
    }
}
