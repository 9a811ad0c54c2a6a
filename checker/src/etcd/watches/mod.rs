//! Checks watches by etcd's guarantees, each of which has its own file.
//!
//! First, each event is compared with the changes that responses, reads and other watches show. This names the
//! guarantee that was violated, and needs no search. Then requests and events are checked together against the model
//! of the key-value API (`model`). Reports of etcd's robustness tests only get the first step, since their events lack
//! versions and leases, and the specification `etcd-kv` checks their requests.
//!
//! Source: etcd's documentation, <https://etcd.io/docs/v3.5/learning/api_guarantees/#watch-apis>.
//!
//! Left out: the latency of events. An event that had not arrived when its client stopped listening may have been on
//! its way, unless the watch was silent for a long time without a fault (`timing`).

mod atomic;
mod complete;
mod event_contents;
mod inject;
mod model;
mod ordered;
mod prev_kv;
mod progress;
pub(crate) mod read;
mod resumable;
mod start_revision;
#[cfg(test)]
mod tests;
mod timing;
mod unique;
mod view;

use std::collections::{BTreeMap, BTreeSet};

use tribunal_history::finding::WatchViolation;
use tribunal_history::operation::pair;
use tribunal_history::text::{grouped, plural};
use tribunal_history::time::moment;
use tribunal_history::{AnomalyClass, Event, Finding, Operation, Outcome, Value, text};

use crate::consistency::Consistency;
use crate::etcd::requests::{Compactions, Decision};
use crate::explanations::explain::{Anomaly, describe_node, labelled, phrase_if_nonzero};
use crate::synthetic::sensitivity::Sensitivity;
use crate::synthetic::sensitivity::windows::{self, window_containing};
use crate::verdict::{CheckError, HistoryVerdict, Options, ensure_supported_model};
use read::{KnownChange, KnownChanges, Response, Watch};

/// The name of the specification and of the property.
pub const SPECIFICATION: &str = "watch";

/// A description of the specification in one line.
pub const SUMMARY: &str = "etcd watches deliver every change exactly once, in order, and atomically per revision";

/// The property, for people.
pub const TITLE: &str = "Watches deliver every change exactly once and in order";

/// The check of a guarantee of a single watch.
type GuaranteeCheck = fn(&Watch, &KnownChanges) -> Option<GuaranteeViolation>;

/// The guarantees. Only the first violation of a watch is reported, since the others mostly follow from it.
const GUARANTEES: [(AnomalyClass, GuaranteeCheck); 10] = [
    (AnomalyClass::WatchBeforeStart, start_revision::check_start_revision),
    (AnomalyClass::WatchRepeatedEvent, unique::check_no_duplicate_events),
    (AnomalyClass::WatchOutOfOrder, ordered::check_revision_order),
    (AnomalyClass::WatchSplitRevision, atomic::check_revisions_not_split),
    (AnomalyClass::WatchNotResumed, resumable::check_resumable),
    (AnomalyClass::WatchMissedEvent, complete::check_no_missed_events),
    (AnomalyClass::WatchProgressAhead, progress::check_progress_notifications),
    (AnomalyClass::WatchWrongPrevious, prev_kv::check_prev_kv_correct),
    (AnomalyClass::WrongAnswer, event_contents::check_event_contents),
    (AnomalyClass::WatchWrongPrevious, prev_kv::check_prev_kv_present),
];

/// A violation of a guarantee by a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
struct GuaranteeViolation {
    /// The revision that was missed or delivered incorrectly.
    revision: i64,
    /// The violation, as the rest of a sentence about the watch.
    what: String,
    /// Index of another operation that shows it.
    shown: Option<usize>,
}

impl GuaranteeViolation {
    fn new(revision: i64, what: String) -> Self {
        Self {
            revision,
            what,
            shown: None,
        }
    }

    fn shown_by(operation: usize, revision: i64, what: String) -> Self {
        let shown = Some(operation);
        Self { revision, what, shown }
    }
}

/// Checks a history of the workloads `watch` and `kubernetes`.
///
/// # Errors
/// Returns an error if the events contradict each other, if an operation is not of this specification, or if another
/// model is requested.
pub fn check(events: &[Event], options: &Options) -> Result<HistoryVerdict, CheckError> {
    ensure_supported_model(&[Consistency::Invariant], SPECIFICATION, options)?;
    let operations = pair(events)?;
    let (mut known, mut watches) = read::parse_changes_and_watches(&operations)?;
    let mut history = model::parse_history(events, &operations)?;
    if let Some(history) = &history {
        let compactions = Compactions::from_history(history);
        for watch in &mut watches {
            let end = operations[watch.operation].completed.map_or(u64::MAX, |seq| seq.0);
            watch.compacted_max = i64::try_from(compactions.possibly_compacted_by(end)).unwrap_or(i64::MAX);
        }
    } else if let Some(compacted) = highest_requested_compaction(&operations) {
        watches.iter_mut().for_each(|watch| watch.compacted_max = compacted);
    }

    /// Returns the highest revision that a report of etcd's robustness tests tried to compact, or 0. Without requests, as in a
    /// single `watch.json`, that is unknown.
    fn highest_requested_compaction(operations: &[Operation]) -> Option<i64> {
        let revisions = operations
            .iter()
            .filter_map(|operation| match operation.function.as_str() {
                "watch" => None,
                "compact" => operation.input.get("revision")?.as_int(),
                _ => Some(0),
            });
        revisions.max()
    }
    let (mut found, compared) = find_violations(&watches, &known);
    let mut decision = None;
    if let Some(history) = &mut history {
        if found.is_empty() {
            found = timing::find_timing_violations(events, &operations, &watches, &known);
        }
        // Events that violate a guarantee would only hide whether the requests are right.
        let observed = if found.is_empty() { &watches[..] } else { &[] };
        let (decided, is_extended) =
            model::check_requests_with_watches(history, &operations, observed, &mut known, options);
        if is_extended {
            found = find_violations(&watches, &known).0;
        }
        decision = Some(decided);
    }
    let final_watches = timing::check_final_watches(&operations);
    let of_watches = found
        .iter()
        .map(|(class, broken)| violations_to_anomaly(&operations, &watches, *class, broken));
    let finding = |anomaly: Anomaly| {
        // The label of a stream names only the watch that is at fault, if there is one.
        let blamed = anomaly.blamed.as_ref().zip(anomaly.watch.as_ref());
        let blamed = blamed.map(|((stream, _), violation)| (*stream, violation.watch));
        let draw = |index| {
            let only = blamed.filter(|(stream, _)| *stream == index).map(|(_, id)| id);
            let is_named = |watch: &&Watch| watch.operation == index && only.is_none_or(|id| id == watch.id);
            labelled(
                &operations[index],
                describe_operation(&operations[index], watches.iter().filter(is_named)),
            )
        };
        anomaly.into_finding(SPECIFICATION, events, operations.len(), draw)
    };
    let mut findings: Vec<Finding> = of_watches.chain(final_watches.stuck).map(finding).collect();
    findings.sort_by_key(|finding| finding.time_ns);
    // A store that loses or reorders writes confuses its watches too, so the cause comes first.
    findings.splice(
        ..0,
        decision.as_ref().and_then(Decision::violation).cloned().map(finding),
    );

    let received: usize = watches.iter().map(|watch| watch.events().count()).sum();
    let covering = |watch: &Watch| {
        watch
            .progress_revisions()
            .filter(|revision| *revision >= watch.first)
            .count()
    };
    let checked = received + watches.iter().map(covering).sum::<usize>();
    let mut passed = format!(
        "{} received {received} in order, with no duplicates or split revisions",
        plural(watches.len(), "watch"),
        received = plural(received, "event")
    );
    passed += match history {
        Some(_) => "; all events and responses match a sequential model of the API",
        None => ", and missed no change that another client saw",
    };
    passed += &phrase_if_nonzero(compared, |n| {
        format!(
            "; {n} matched an earlier list plus the events since then",
            n = plural(n, "list")
        )
    });
    passed += &phrase_if_nonzero(final_watches.arrived, |n| {
        format!(
            "; the final watches on {n} reached the last revision",
            n = plural(n, "node")
        )
    });
    let untested = match checked {
        0 if watches.is_empty() => Some("no watch was created, so watches were not tested".to_owned()),
        0 => Some(format!(
            "no watch received an event ({} created), so watches were not tested",
            grouped(watches.len())
        )),
        _ => final_watches.unfinished,
    };
    let counted = HistoryVerdict::from_counts(SPECIFICATION, Consistency::Invariant, &operations);
    let mut verdict = counted.conclude_from_findings("revisions", checked, findings, passed);
    match (decision, untested) {
        _ if verdict.outcome == Outcome::Fail => {}
        (Some(Decision::Unknown(why)), _) => (verdict.outcome, verdict.detail) = (Outcome::Unknown, why.into()),
        (_, Some(why)) => (verdict.outcome, verdict.detail) = (Outcome::Vacuous, why.into()),
        _ => {}
    }
    verdict.partitions = watches.len();
    verdict.limit_findings(options.findings_max);
    Ok(verdict)
}

/// Measures sensitivity: the event of an acknowledged put is altered, dropped or repeated in every watch that got it.
pub(crate) fn measure_sensitivity(
    events: &[Event],
    each: usize,
    _: &Options,
) -> Result<Option<Sensitivity>, CheckError> {
    let operations = pair(events)?;
    let is_violated = |window: &[Operation]| {
        let (known, watches) = read::parse_changes_and_watches(window)?;
        Ok(!find_violations(&watches, &known).0.is_empty())
    };
    let window = |at| window_containing(&operations, at).to_vec();
    windows::measure_in_windows(operations.len(), each, &window, &inject::ALL, &is_violated)
}

/// Violations by class, each with the index of its watch. The first one of a class is shown, the others are counted.
type Violations = BTreeMap<AnomalyClass, Vec<(usize, GuaranteeViolation)>>;

/// Checks every guarantee of every watch. Also returns the number of lists that were compared with views.
fn find_violations(watches: &[Watch], known: &KnownChanges) -> (Violations, usize) {
    let mut found = Violations::new();
    for (index, watch) in watches.iter().enumerate() {
        let broken = GUARANTEES
            .iter()
            .find_map(|(class, check)| Some((*class, check(watch, known)?)));
        if let Some((class, broken)) = broken {
            found.entry(class).or_default().push((index, broken));
        }
    }
    let (views, compared) = view::compare_watch_views_with_lists(watches, known);
    if found.is_empty() && !views.is_empty() {
        found.insert(AnomalyClass::WatchMissedEvent, views);
    }
    (found, compared)
}

/// Returns the changes that a watch requested and did not receive, up to the last revision that it received.
fn missed_changes<'a>(
    watch: &'a Watch,
    known: &'a KnownChanges,
) -> impl Iterator<Item = (i64, &'a str, &'a KnownChange)> {
    let received: BTreeSet<(i64, &str)> = watch
        .events()
        .map(|event| (event.revision, event.key.as_str()))
        .collect();
    let last = received.last().map_or(0, |(revision, _)| *revision);
    // The missing fragments of a response may hold more events of its last revision.
    let last = if watch.is_cut { last - 1 } else { last };
    known
        .changes_in_range(&watch.range, watch.first, last)
        .filter(move |(revision, key, fact)| {
            watch.passes_filters(fact.value.as_ref()) && !received.contains(&(*revision, *key))
        })
}

/// Describes a change for people: `k1 = 17`, or `k1 deleted`.
fn describe_change(key: &str, value: Option<&Value>) -> String {
    match value {
        Some(value) => format!("{key} = {value}"),
        None => format!("{key} deleted"),
    }
}

/// Describes the keys of a watch for people.
fn describe_watched_keys(watch: &Watch) -> String {
    let key = &watch.range.key;
    let end = &watch.range.end;
    match (key.as_str(), end.as_str()) {
        (_, "") => key.clone(),
        ("\0", "\0") => "all keys".to_owned(),
        (_, "\0") => format!("{key} and all later keys"),
        _ => match range_as_prefix(key, end) {
            Some(prefix) if prefix == key => format!("all keys with the prefix {prefix}"),
            Some(prefix) => format!("{key} and all later keys with the prefix {prefix}"),
            None => format!("the keys from {key} up to {end}"),
        },
    }
}

/// Returns the prefix of `key` whose keys end just before `end`, if there is one.
fn range_as_prefix<'a>(key: &'a str, end: &str) -> Option<&'a str> {
    let prefix = key.get(..end.len())?;
    let (last, stem) = prefix.as_bytes().split_last()?;
    let (next, same) = end.as_bytes().split_last()?;
    (stem == same && last.checked_add(1) == Some(*next)).then_some(prefix)
}

fn violations_to_anomaly(
    operations: &[Operation],
    watches: &[Watch],
    class: AnomalyClass,
    found: &[(usize, GuaranteeViolation)],
) -> Anomaly {
    let (index, broken) = &found[0];
    let watch = &watches[*index];
    let opened = &operations[watch.operation];
    let more = match found.len() - 1 {
        0 => String::new(),
        1 => " The same happened to one other watch.".to_owned(),
        more => format!(" The same happened to {more} other watches.", more = grouped(more)),
    };
    let sentence = text!(
        "A watch on {} from revision {} (opened on {} at {}) {}.{more}",
        describe_watched_keys(watch),
        watch.first,
        describe_node(opened),
        moment(opened.invoked_ns),
        broken.what
    );
    let shown = broken.shown.iter().copied().chain([watch.operation]);
    let violation = WatchViolation {
        watch: watch.id,
        revision: broken.revision,
        what: broken.what.clone(),
    };
    Anomaly::new(class, shown, sentence).with_watch(watch.operation, violation)
}

/// Maximum number of watches that a label names.
const NAMED_MAX: usize = 3;

/// Describes an operation in one line. `watches` are those of its stream, if it opened one.
fn describe_operation<'a>(operation: &Operation, watches: impl Iterator<Item = &'a Watch>) -> String {
    if operation.function != "watch" {
        return crate::etcd::requests::describe(operation).unwrap_or_default();
    }
    let each = watches.take(NAMED_MAX).map(|watch| {
        let events = watch.events().count();
        let last = watch.responses.iter().rev().find_map(|response| match response {
            Response::Events(events) => events.last().map(|event| event.revision),
            Response::Progress(revision) => Some(*revision),
            Response::Compacted(_) => None,
        });
        let last = last.map_or_else(String::new, |last| format!(", up to revision {last}"));
        format!(
            "{} from revision {} → {events}{last}",
            describe_watched_keys(watch),
            watch.first,
            events = plural(events, "event")
        )
    });
    format!("watch {}", each.collect::<Vec<_>>().join("; "))
}
