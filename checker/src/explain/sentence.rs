//! Tells a story in a sentence or two, with keys, clients, nodes and times.

use itertools::Itertools;
use tribunal_history::time::events_between;
use tribunal_history::{AnomalyClass, Blocked, Ending, NodeId, Operation, Value};

use super::story::{Fate, Story};
use super::{Facts, if_any, seconds};
use crate::linearizability::elements::Missing;
use crate::spec::erased::Entry;
use crate::spec::{Class, Erased, Spec};

/// Maximum number of operations that a sentence lists.
const LISTED_MAX: usize = 6;

/// Returns the sentence for a story. For [`Story::Other`] it says why the first of the `blocked` operations does not
/// fit; their indexes are those in `ids`.
pub fn sentence(case: &Facts<'_>, story: &Story, blocked: &[Blocked], ids: &[usize]) -> String {
    let key = case.key();
    match story {
        Story::Phantom {
            observer,
            observed,
            is_part,
            value,
            later,
            failed,
        } => {
            let seen = capital(&did(case, *observer)) + &made_of(observed, *is_part, value);
            match failed {
                Some(id) => format!("{seen}, but {}: it took effect all the same.", had_failed(case, *id)),
                None => format!("{seen}, but {}: a value out of nowhere.", unmade(case, value, *later)),
            }
        }
        Story::Repeated { value, ins, outs, .. } => {
            format!("{value} was put in {} and came out {}.", times(*ins), times(*outs))
        }
        Story::ExecutedTwice { operation, value } => format!(
            "{}, which is what this very operation was to make of {key}, and nobody else had tried to write {value} \
             by then: it took effect, was done once more, and failed against its own value.",
            capital(&did(case, *operation)),
        ),
        Story::Replaced {
            observer,
            branch,
            newer,
            new,
            fate,
        } => {
            let late = &case.operations[*observer];
            let early = &case.operations[*newer];
            let gap = gap(early, late);
            let wrote = class_of(case, *newer).is_some_and(|class| class.made().is_some());
            let had_been = had_been(case, *newer, new);
            let made_from = made_from(branch, new, class_of(case, *observer).as_ref());
            let count = case.minimal.entries.len();
            match fate {
                Fate::Lost => {
                    let what = if wrote { "a lost write" } else { "a lost value" };
                    let back = match branch.as_slice() {
                        [old] => format!("; {key} went back to {old}"),
                        _ => String::new(),
                    };
                    format!(
                        "{}, but {gap} later {}{made_from}, and {new} was not seen again. These {count} \
                         operations cannot all be correct: {what}{back}.",
                        match case.partition.key {
                            Some(_) => had_been,
                            None => capital(&had_been),
                        },
                        did(case, *observer),
                    )
                }
                Fate::Overwritten | Fate::Hidden => format!(
                    "{}{made_from}, but {had_been}, {gap} before {}. These {count} operations cannot all be correct: {}.",
                    capital(&did(case, *observer)),
                    began(class_of(case, *observer)),
                    match fate {
                        Fate::Hidden => "a stale read",
                        _ => "an update was made on a value that was gone, a lost update",
                    }
                ),
            }
        }
        Story::LostUpdate { first, second, from } => format!(
            "{}, and {}; but {key} held {from} only once, so one of the two was made on a state that was gone: a lost \
             update.",
            capital(&did(case, *first)),
            did(case, *second),
        ),
        Story::Crossed { one, other } => format!(
            "{}, when {}; and {}, when {}. {key} cannot have held {} and {} each before the other: {}.",
            capital(&did(case, one.late)),
            had_been(case, other.early, &other.value),
            did(case, other.late),
            had_been(case, one.early, &one.value),
            one.value,
            other.value,
            match story.class(case) {
                AnomalyClass::StaleRead => "a stale read",
                _ => "a lost update",
            }
        ),
        Story::Missing {
            observer,
            shown_by,
            token,
            is_lost,
        } => {
            let (early, late) = (&case.operations[*shown_by], &case.operations[*observer]);
            let how = match class_of(case, *shown_by) {
                Some(Class::Grow(_)) => "added",
                Some(Class::Write(_)) => "written",
                _ => "seen there",
            };
            let what = match is_lost {
                true => ", and the string went on without it: a lost write",
                false => ": a stale read",
            };
            format!(
                "{} read {key} at {} without {token:?}, which {} had {how} {} before. These {} \
                 operations cannot all be correct{what}.",
                capital(&client(late)),
                seconds(late.invoked_ns),
                client(early),
                gap(early, late),
                ids.len(),
            )
        }
        Story::Lacks(missing) => lacks(case, missing),
        Story::Other => {
            let on = case
                .partition
                .key
                .as_ref()
                .map_or_else(String::new, |key| format!(" on key {key}"));
            let why = match blocked.first() {
                Some(Blocked { operation, why }) => {
                    let operation = &case.operations[ids[*operation]];
                    let (label, when) = (case.reader.label(operation), seconds(operation.invoked_ns));
                    format!("{label} by {} at {when} does not fit, since {why}", client(operation))
                }
                None => listed(case),
            };
            format!(
                "No order of these {} operations{on} explains them all: {why}.",
                ids.len()
            )
        }
    }
}

/// Describes a definite failure.
fn had_failed(case: &Facts<'_>, id: usize) -> String {
    let operation = &case.operations[id];
    let cause = operation.cause.iter().map(|cause| format!(" ({})", cause.text));
    let at = operation.completed_ns.map(|time| format!(" at {}", seconds(time)));
    let (label, client) = (case.reader.label(operation), client(operation));
    format!(
        "{label} by {client} had definitely failed{}",
        cause.chain(at).format("")
    )
}

/// Says that nobody had written a value, which the operation `later` may have written afterwards.
fn unmade(case: &Facts<'_>, value: &Value, later: Option<usize>) -> String {
    if let Some(later) = later.map(|id| &case.operations[id]) {
        let (who, when) = (client(later), seconds(later.invoked_ns));
        return format!("nobody had tried to write {value} by then; {who} first did at {when}");
    }
    match twin(case, value) {
        Some(twin) => format!("only {} was written, never {}", with_kind(&twin), with_kind(value)),
        None => format!("nobody ever tried to write {value}"),
    }
}

/// Describes the elements that a read lacks, and when they had been acknowledged.
fn lacks(case: &Facts<'_>, missing: &Missing) -> String {
    let recorded = |index: usize| case.recorded(case.partition.entries[index]);
    let acknowledged = |index: usize| {
        let add = recorded(index);
        seconds(add.completed_ns.unwrap_or(add.invoked_ns))
    };
    let read = recorded(missing.read);
    let of = case
        .partition
        .key
        .as_ref()
        .map_or_else(|| "the set".to_owned(), |key| format!("the set {key}"));
    let begin = format!(
        "{} read {of} at {} without",
        capital(&client(read)),
        seconds(read.invoked_ns)
    );
    let ((Some((first, added)), Some((_, last))), count) =
        ((missing.parts.first(), missing.parts.last()), missing.parts.len())
    else {
        return begin;
    };
    let (who, when) = (client(recorded(*added)), acknowledged(*added));
    if count == 1 {
        let what = if missing.is_lost {
            "a lost write"
        } else {
            "a stale read"
        };
        return format!("{begin} {first}, which {who} had added; that was acknowledged at {when}: {what}.");
    }
    let what = if missing.is_lost { "lost writes" } else { "a stale read" };
    format!(
        "{begin} {count} of the {} elements that had been added before; they had been acknowledged from {when} ({first}, added by \
         {who}) to {}: {what}.",
        missing.added,
        acknowledged(*last)
    )
}

/// Lists the first operations of a counterexample with their times, and counts the others.
fn listed(case: &Facts<'_>) -> String {
    let entries = &case.minimal.entries;
    let mut listed = entries.iter().take(LISTED_MAX).map(|entry| {
        let operation = case.recorded(entry);
        let end = operation.completed_ns.map_or_else(|| "no end".to_owned(), seconds);
        let (label, begin) = (case.reader.label(operation), seconds(operation.invoked_ns));
        format!("{label} by {} ({begin} to {end})", client(operation))
    });
    listed.join(", ") + &if_any(entries.len().saturating_sub(LISTED_MAX), |n| format!(" and {n} more"))
}

/// Names a client: `client 4 (on n2)`, without the node if an imported history does not record it.
fn client(operation: &Operation) -> String {
    match operation.node {
        NodeId::UNKNOWN => format!("client {}", operation.process),
        node => format!("client {} (on {node})", operation.process),
    }
}

/// Describes how `value` was known: `k2 = 1131 had been acknowledged to client 4 (on n2) at 0.003 s`.
fn had_been(case: &Facts<'_>, id: usize, value: &Value) -> String {
    let operation = &case.operations[id];
    let how = match class_of(case, id) {
        Some(class) if class.made() == Some(value) => "acknowledged to",
        Some(Class::Update { .. }) => "found by",
        _ => "read by",
    };
    let when = seconds(operation.completed_ns.unwrap_or(operation.invoked_ns));
    format!(
        "{} = {value} had been {how} {} at {when}",
        case.key(),
        client(operation)
    )
}

/// Formats a count: `once`, `twice`, `3 times`.
fn times(count: usize) -> String {
    match count {
        1 => "once".to_owned(),
        2 => "twice".to_owned(),
        count => format!("{count} times"),
    }
}

/// Returns a written value that looks like `value` but has another type.
fn twin(case: &Facts<'_>, value: &Value) -> Option<Value> {
    let plain = |value: &Value| value.as_text().map_or_else(|| value.to_string(), str::to_owned);
    let looks_alike = |other: &Value| other != value && plain(other) == plain(value);
    let written = case.partition.entries.iter().flat_map(|entry| {
        let parts = Erased::parts(&entry.op, entry.ret.as_ref());
        parts.into_iter().chain(entry.class().made().cloned())
    });
    written.into_iter().find(looks_alike)
}

fn with_kind(value: &Value) -> String {
    match value {
        Value::Int(_) => format!("the number {value}"),
        Value::Text(_) => format!("the string {value}"),
        Value::Literal(text) if text.starts_with(':') => format!("the keyword {value}"),
        _ => value.to_string(),
    }
}

/// Describes how an observed value relates to one that nobody can have made.
fn made_of(observed: &Value, is_part: bool, value: &Value) -> String {
    match value {
        _ if observed == value => String::new(),
        Value::Text(part) if is_part => format!(", with {part:?} in it"),
        _ if is_part => format!(", with {value} in it"),
        _ => format!(", which can only have been made from {value}"),
    }
}

/// Describes how the first value of `branch` was made from the last one, the old value, if they differ.
fn made_from(branch: &[Value], new: &Value, observer: Option<&Class>) -> String {
    let [observed, between @ .., old] = branch else {
        return String::new();
    };
    let steps = between.iter().rev().join(", ");
    let way = if_any(between.len(), |_| format!(" by way of {steps}"));
    let which = match observer {
        Some(Class::Read(_)) => "which was".to_owned(),
        _ => format!("{observed} having been"),
    };
    format!(", {which} made from {old}{way}, the value before {new}")
}

/// Describes an operation with its time: `client 0 (on n1) read k2 → 1844 at 36.481 s`.
fn did(case: &Facts<'_>, id: usize) -> String {
    let operation = &case.operations[id];
    let (who, when, key) = (client(operation), seconds(operation.invoked_ns), case.key());
    let is_open = operation.ending == Ending::Info;
    match case
        .reader
        .parse(operation)
        .map(|(op, ret)| (Erased::class(&op, None), Erased::class(&op, ret.as_ref())))
    {
        Ok((Class::Update { .. }, Class::Read(Some(value)))) => {
            format!("{who} compared {key} and found {value} at {when}")
        }
        Ok((_, Class::Read(Some(value)))) => format!("{who} read {key} → {value} at {when}"),
        Ok((_, Class::Update { from, to })) if is_open => {
            format!("{who} tried to change {key} from {from} to {to} at {when}, which took effect")
        }
        Ok((_, Class::Update { from, to })) => format!("{who} changed {key} from {from} to {to} at {when}"),
        Ok((_, Class::Write(value))) if is_open => {
            format!("{who} tried to write {key} = {value} at {when}, which took effect")
        }
        Ok((_, Class::Write(value))) => format!("{who} wrote {key} = {value} at {when}"),
        _ => format!("{who} did {} at {when}", case.reader.label(operation)),
    }
}

fn class_of(case: &Facts<'_>, id: usize) -> Option<Class> {
    case.minimal
        .entries
        .iter()
        .find(|entry| entry.id == id)
        .map(Entry::class)
}

fn began(class: Option<Class>) -> &'static str {
    match class {
        Some(Class::Read(_)) => "the read began",
        _ => "that began",
    }
}

/// Formats the time between the end of one operation and the beginning of another: `2.4 s`, `213 ms`, `0.350 ms`. If
/// the history has no times, it counts events.
fn gap(early: &Operation, late: &Operation) -> String {
    let end = early.completed_ns.unwrap_or(early.invoked_ns);
    if let Some(events) = events_between(end, late.invoked_ns) {
        return if events == 1 {
            "1 event".to_owned()
        } else {
            format!("{events} events")
        };
    }
    match late.invoked_ns.saturating_sub(end) {
        ns if ns >= 1_000_000_000 => format!("{:.1} s", ns as f64 / 1e9),
        ns if ns >= 10_000_000 => format!("{} ms", (ns + 500_000) / 1_000_000),
        ns => format!("{:.3} ms", ns as f64 / 1e6),
    }
}

pub(crate) fn capital(text: &str) -> String {
    let mut chars = text.chars();
    chars
        .next()
        .map_or_else(String::new, |first| first.to_uppercase().chain(chars).collect())
}
