//! Checks requests and events together against the model of the key-value API.
//!
//! An event is an observation of the store, like a serializable read: a put shows every field of its key at its
//! revision, a delete shows that the key existed just before and not afterward, and a previous value shows the key one
//! revision earlier. The absence of an event is an observation too: that revision left the watched keys unchanged. The
//! search for the indeterminate requests that created unacknowledged revisions must satisfy all of them.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_history::{Ending, Event, Operation};

use super::SPECIFICATION;
use super::read::{self, KnownChanges, Watch, WatchEvent};
use crate::engines::linearizability::{Entry, FastHashMap};
use crate::etcd::requests::parse::parse_call;
use crate::etcd::requests::{Decision, History, RequestFormat, describe, revision_of};
use crate::spec::etcd_kv::{Answer, EtcdKv, Few, Key, Kv, Op, Ret, Txn, TxnRet};
use crate::verdict::{CheckError, Options};

/// The format of the workloads `watch` and `kubernetes`.
const FORMAT: RequestFormat = RequestFormat {
    parse: |operation| match operation.function.as_str() {
        "watch" => Ok(None),
        _ => parse_call(SPECIFICATION, operation).map(Some),
    },
    describe: |operation| describe(operation).unwrap_or_else(|| "a watch".to_owned()),
};

/// Parses the requests of a history; `None` for a report of etcd's robustness tests. The watches of such a report do
/// not say how long their client listened, and it may not begin with an empty store.
pub(super) fn parse_history<'a>(
    events: &'a [Event],
    operations: &'a [Operation],
) -> Result<Option<History<'a>>, CheckError> {
    let mut streams = operations.iter().filter(|operation| operation.function == "watch");
    match streams.next().map(|stream| stream.input.get("ms").is_some()) {
        Some(true) => History::new(events, operations, FORMAT).map(Some),
        Some(false) => Ok(None),
        // Only a run records its phases.
        None if events.iter().any(|event| matches!(event, Event::Phase(_))) => {
            History::new(events, operations, FORMAT).map(Some)
        }
        None => Ok(None),
    }
}

/// Checks the requests together with the events of `watches`. Changes that only the model knows are added to `known`,
/// and then the second result is true: the caller must check the guarantees again, to find the watch that missed one.
pub(super) fn check_requests_with_watches(
    history: &mut History<'_>,
    operations: &[Operation],
    watches: &[Watch],
    known: &mut KnownChanges,
    options: &Options,
) -> (Decision, bool) {
    let requests = history.entries.len();
    let gaps = unacknowledged_revisions(&history.entries);
    history.entries.extend(watch_events_as_reads(operations, watches));
    let silence = UnchangedKeys::new(watches, &gaps);
    let mut decision = history.check_against_model(&|key, revision| silence.is_unchanged_at(key, revision), options);
    // Changes before the first gap are the same in every order.
    let mut certain_before = gaps.first().copied().unwrap_or(u64::MAX);
    if decision.violation().is_some() && !silence.watches.is_empty() {
        // If an order fits all events, then every such order has a change that some watch missed.
        match history.check_against_model(&|_, _| false, options) {
            Decision::Unknown(_) => {}
            relaxed => (decision, certain_before) = (relaxed, u64::MAX),
        }
    }
    match decision {
        Decision::Valid(order) => {
            let is_extended = !watches.is_empty() && add_model_changes(&history.entries, &order, certain_before, known);
            (Decision::Valid(order), is_extended)
        }
        Decision::Violation(mut anomaly) if !watches.is_empty() => {
            history.entries.truncate(requests);
            match history.check_against_model(&|_, _| false, options) {
                Decision::Violation(of_requests) => anomaly = of_requests,
                Decision::Valid(_) => anomaly.sentence += " Without the watches, the history is valid.",
                Decision::Unknown(_) => {}
            }
            (Decision::Violation(anomaly), false)
        }
        other => (other, false),
    }
}

/// Adds the model's changes before a revision to `known`. Returns true if one of them is new.
fn add_model_changes(entries: &[Entry<EtcdKv>], order: &[usize], before: u64, known: &mut KnownChanges) -> bool {
    let mut state = EtcdKv::default();
    // By revision: the operation that created it.
    let mut makers = vec![0; 2];
    for entry in order
        .iter()
        .map(|index| &entries[*index])
        .filter(|entry| !entry.class().is_read())
    {
        entry.step(&mut state);
        makers.resize(state.revision() as usize + 1, entry.id);
    }
    let mut is_extended = false;
    for (key, revision, value) in state.changes().filter(|(_, revision, _)| *revision < before) {
        if known.change_at(key, revision.cast_signed()).is_none() {
            known.add(key, revision.cast_signed(), value.cloned(), makers[revision as usize]);
            is_extended = true;
        }
    }
    is_extended
}

/// Returns the revisions that indeterminate requests may have created, sorted.
fn unacknowledged_revisions(entries: &[Entry<EtcdKv>]) -> Vec<u64> {
    let changes = entries.iter().filter(|entry| !entry.class().is_read());
    let acknowledged: BTreeSet<u64> = changes.clone().filter_map(revision_of).collect();
    let indeterminate = changes.filter(|entry| !entry.is_required()).count();
    (2..)
        .filter(|revision| !acknowledged.contains(revision))
        .take(indeterminate)
        .collect()
}

/// The keys that unacknowledged revisions left unchanged, according to watches without filters.
struct UnchangedKeys<'a> {
    /// By revision: the watches that received all their events of it.
    watches: BTreeMap<u64, Vec<&'a Watch>>,
    /// The changes that any watch received for these revisions.
    received: BTreeSet<(u64, &'a str)>,
}

impl<'a> UnchangedKeys<'a> {
    fn new(all: &'a [Watch], gaps: &[u64]) -> Self {
        let mut watches: BTreeMap<u64, Vec<&Watch>> = BTreeMap::new();
        for watch in all.iter().filter(|watch| watch.without == [false; 2]) {
            let from = gaps.partition_point(|gap| *gap < clamp_to_unsigned(watch.first));
            let reached = clamp_to_unsigned(watch.delivered_revision());
            for gap in gaps[from..].iter().take_while(|gap| **gap <= reached) {
                watches.entry(*gap).or_default().push(watch);
            }
        }
        let events = all.iter().flat_map(Watch::events);
        let received = events.map(|event| (clamp_to_unsigned(event.revision), event.key.as_str()));
        Self {
            received: received
                .filter(|(revision, _)| watches.contains_key(revision))
                .collect(),
            watches,
        }
    }

    /// Returns true if a watch of the key went past the revision without an event for it.
    fn is_unchanged_at(&self, key: &Key, revision: u64) -> bool {
        let mut watches = self.watches.get(&revision).into_iter().flatten();
        watches.any(|watch| watch.range.contains(key)) && !self.received.contains(&(revision, key.as_str()))
    }
}

/// Returns what the watches observed, as reads that may be stale. Equal observations are merged into the one that
/// completed first.
fn watch_events_as_reads(operations: &[Operation], watches: &[Watch]) -> Vec<Entry<EtcdKv>> {
    let mut by_end: Vec<&Watch> = watches.iter().collect();
    by_end.sort_by_key(|watch| operations[watch.operation].completed);
    let mut seen: FastHashMap<(u64, &str), Vec<Option<Kv>>> = FastHashMap::default();
    let mut entries = Vec::new();
    for watch in by_end {
        let stream = &operations[watch.operation];
        let end = stream
            .completed
            .filter(|_| stream.ending == Ending::Ok)
            .map(|seq| seq.0);
        let mut observe = |revision: u64, txn: Txn, answers: Few<Answer>| {
            let ret = Ret {
                revision: Some(revision),
                txn: Some(TxnRet {
                    succeeded: true,
                    answers,
                }),
            };
            entries.push(Entry {
                id: watch.operation,
                op: Op::Txn(txn),
                ret: Some(ret),
                call: 0,
                end,
            });
        };
        for event in watch.events() {
            for (revision, kv) in key_states_in_event(event) {
                let earlier = seen.entry((revision, event.key.as_str())).or_default();
                if !earlier.contains(&kv) {
                    earlier.push(kv.clone());
                    let kvs = kv.into_iter().collect();
                    observe(
                        revision,
                        Txn::get(&event.key),
                        Few::One(Answer::Range { kvs, count: None }),
                    );
                }
            }
        }
        // A progress notification shows that its revision exists.
        if let Some(revision) = watch.progress_revisions().max().filter(|revision| *revision > 1) {
            observe(clamp_to_unsigned(revision), Txn::default(), Few::default());
        }
    }
    entries
}

/// Returns the states of its key that an event shows, each with its revision; `None` where the key is absent.
fn key_states_in_event(event: &WatchEvent) -> impl Iterator<Item = (u64, Option<Kv>)> {
    let revision = clamp_to_unsigned(event.revision);
    let unknown = Kv {
        key: event.key.as_str().into(),
        value: None,
        modified: None,
        created: None,
        version: None,
        lease: None,
    };
    let after = event.value.as_ref().map(|value| Kv {
        value: Some(value.clone()),
        modified: Some(revision),
        created: Some(clamp_to_unsigned(event.created)),
        version: Some(clamp_to_unsigned(event.version)),
        lease: Some(event.lease),
        ..unknown.clone()
    });
    let previous = |kv: &read::Kv| Kv {
        value: kv.value.clone(),
        modified: Some(clamp_to_unsigned(kv.modified)),
        created: Some(clamp_to_unsigned(kv.created)),
        version: Some(clamp_to_unsigned(kv.version)),
        lease: Some(kv.lease),
        ..unknown.clone()
    };
    let before = event
        .before
        .as_ref()
        .map(previous)
        .or(after.is_none().then_some(unknown));
    let before = before.map(|kv| (revision.saturating_sub(1), Some(kv)));
    before.into_iter().chain([(revision, after)])
}

fn clamp_to_unsigned(number: i64) -> u64 {
    u64::try_from(number).unwrap_or(0)
}
