//! Judges watches by etcd's guarantees, each of which has its own file.
//!
//! The changes are known from the answers to the requests that made them, from reads, and from other watches. So every
//! event is checked against all that is known about its change.
//!
//! Source: etcd's documentation, <https://etcd.io/docs/v3.5/learning/api_guarantees/#watch-apis>.
//!
//! Left out: the latency of events. A late event is no violation, and one that had not arrived when its client stopped
//! listening may have been on its way.

mod atomic;
mod complete;
mod ordered;
mod previous;
mod progress;
pub(crate) mod read;
mod resumable;
mod start;
#[cfg(test)]
mod tests;
mod truthful;
mod unique;
mod view;

use std::collections::{BTreeMap, BTreeSet};

use tribunal_history::operation::pair;
use tribunal_history::{AnomalyClass, Event, Finding, Operation, Value};

use crate::consistency::Consistency;
use crate::explain::{Anomaly, if_any, labelled, seconds};
use crate::verdict::{JudgeError, Judgement, Options, only};
use read::{Changes, Fact, Response, Watch};

/// The name of the specification and of the property.
pub const SPECIFICATION: &str = "watch";

/// A description of the specification in one line.
pub const SUMMARY: &str = "watches of etcd hear of every change, once, in order, and whole";

/// The property, for people.
pub const TITLE: &str = "Watches hear of every change, once, in order, and whole";

/// The check of a guarantee of a single watch.
type Check = fn(&Watch, &Changes) -> Option<Broken>;

/// The guarantees. Only the first violation of a watch is reported, since the others mostly follow from it.
const GUARANTEES: [(AnomalyClass, Check); 9] = [
    (AnomalyClass::WatchBeforeStart, start::check),
    (AnomalyClass::WatchRepeatedEvent, unique::check),
    (AnomalyClass::WatchOutOfOrder, ordered::check),
    (AnomalyClass::WatchSplitRevision, atomic::check),
    (AnomalyClass::WatchNotResumed, resumable::check),
    (AnomalyClass::WatchMissedEvent, complete::check),
    (AnomalyClass::WatchProgressAhead, progress::check),
    (AnomalyClass::WatchWrongPrevious, previous::check),
    (AnomalyClass::WrongAnswer, truthful::check),
];

/// A violation of a guarantee by a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Broken {
    /// The violation, as the rest of a sentence about the watch.
    what: String,
    /// Index of another operation that shows it.
    shown: Option<usize>,
}

impl Broken {
    fn new(what: String) -> Self {
        Self { what, shown: None }
    }

    fn shown_by(operation: usize, what: String) -> Self {
        let shown = Some(operation);
        Self { what, shown }
    }
}

/// Judges a history of the workloads `watch` and `kubernetes`.
///
/// # Errors
/// Returns an error if the events contradict each other, if an operation is not of this specification, or if another
/// model is requested.
pub fn judge(events: &[Event], options: &Options) -> Result<Judgement, JudgeError> {
    only(&[Consistency::Invariant], SPECIFICATION, options)?;
    let operations = pair(events)?;
    let (known, watches) = read::read(&operations)?;
    let received: usize = watches.iter().map(|watch| watch.events().count()).sum();
    // The violations by class: the first one is shown, the others are counted.
    let mut found: BTreeMap<AnomalyClass, Vec<(usize, Broken)>> = BTreeMap::new();
    for (index, watch) in watches.iter().enumerate() {
        let broken = GUARANTEES
            .iter()
            .find_map(|(class, check)| Some((*class, check(watch, &known)?)));
        if let Some((class, broken)) = broken {
            found.entry(class).or_default().push((index, broken));
        }
    }
    let (views, compared) = view::check(&watches, &known);
    if found.is_empty() && !views.is_empty() {
        found.insert(AnomalyClass::WatchMissedEvent, views);
    }
    let mut findings: Vec<Finding> = found
        .into_iter()
        .map(|(class, broken)| finding(events, &operations, &watches, class, &broken))
        .collect();
    findings.sort_by_key(|finding| finding.time_ns);
    let views = if_any(compared, |n| {
        format!("; {n} lists are what an earlier list and the events since then make")
    });
    let passed = format!(
        "{} watches received {received} events: each once, in order, whole, and none was missed that anybody \
         else saw{views}",
        watches.len()
    );
    let counted = Judgement::counted(SPECIFICATION, Consistency::Invariant, &operations);
    let mut judgement = counted.found("revisions", received, findings, passed);
    judgement.partitions = watches.len();
    judgement.findings.truncate(options.findings_max);
    Ok(judgement)
}

/// Returns the changes that a watch requested and did not receive, up to the last revision that it received.
fn missed<'a>(watch: &'a Watch, known: &'a Changes) -> impl Iterator<Item = (i64, &'a str, &'a Fact)> {
    let received: BTreeSet<(i64, &str)> = watch
        .events()
        .map(|event| (event.revision, event.key.as_str()))
        .collect();
    let last = received.last().map_or(0, |(revision, _)| *revision);
    // The missing fragments of a response may hold more events of its last revision.
    let last = if watch.is_cut { last - 1 } else { last };
    known
        .changes(&watch.range, watch.first, last)
        .filter(move |(revision, key, fact)| watch.wants(fact.value.as_ref()) && !received.contains(&(*revision, *key)))
}

/// Describes a change for people: `k1 = 17`, or `k1 deleted`.
fn change(key: &str, value: Option<&Value>) -> String {
    match value {
        Some(value) => format!("{key} = {value}"),
        None => format!("{key} deleted"),
    }
}

/// Describes the keys of a watch for people.
fn name(watch: &Watch) -> String {
    let (key, end) = (&watch.range.key, &watch.range.end);
    match (key.as_str(), end.as_str()) {
        (_, "") => key.clone(),
        ("\0", "\0") => "all keys".to_owned(),
        (_, "\0") => format!("{key} and all that follow"),
        _ => format!("{key} up to {end}"),
    }
}

fn finding(
    events: &[Event],
    operations: &[Operation],
    watches: &[Watch],
    class: AnomalyClass,
    found: &[(usize, Broken)],
) -> Finding {
    let (index, broken) = &found[0];
    let watch = &watches[*index];
    let opened = &operations[watch.operation];
    let more = match found.len() - 1 {
        0 => String::new(),
        1 => " The same is true of another watch.".to_owned(),
        more => format!(" The same is true of {more} other watches."),
    };
    let sentence = format!(
        "A watch of {} from revision {} on, opened through {} at {}, {}.{more}",
        name(watch),
        watch.first,
        opened.node,
        seconds(opened.invoked_ns),
        broken.what
    );
    let shown = broken.shown.iter().copied().chain([watch.operation]);
    let draw = |id| labelled(&operations[id], label(id, &operations[id], watches));
    Anomaly::new(class, shown, sentence).finding(SPECIFICATION, events, operations.len(), draw)
}

/// Maximum number of watches that a label names.
const NAMED_MAX: usize = 3;

/// Describes an operation in one line, for people.
fn label(index: usize, operation: &Operation, watches: &[Watch]) -> String {
    if operation.function != "watch" {
        return crate::requests::describe(operation).unwrap_or_default();
    }
    let of_stream = watches.iter().filter(|watch| watch.operation == index);
    let each = of_stream.take(NAMED_MAX).map(|watch| {
        let events = watch.events().count();
        let last = watch.responses.iter().rev().find_map(|response| match response {
            Response::Events(events) => events.last().map(|event| event.revision),
            Response::Progress(revision) => Some(*revision),
            Response::Compacted(_) => None,
        });
        let last = last.map_or_else(String::new, |last| format!(", up to revision {last}"));
        format!("{} from revision {} → {events} events{last}", name(watch), watch.first)
    });
    format!("watch {}", each.collect::<Vec<_>>().join("; "))
}
