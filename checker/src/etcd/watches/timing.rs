//! The checks that depend on when a watch was open: it starts at the present, and it eventually delivers.
//!
//! etcd promises no bound on the delay of events, so these checks only apply while no fault is active, and their
//! margins are far longer than any delay of a working member.

use std::collections::BTreeMap;

use itertools::Itertools;
use tribunal_history::time::moment;
use tribunal_history::{AnomalyClass, Ending, Event, NodeId, Operation};

use super::read::{KnownChanges, Watch, number_field};
use super::{GuaranteeViolation, Violations, describe_change};
use crate::explanations::explain::Anomaly;
use crate::support::faults::{self, Periods};

/// The time after which a member has applied a write that it acknowledged. A member that forwards a write to the leader
/// may respond before it applies the write itself.
const APPLIED_WITHIN_NS: u64 = 4_000_000_000;

/// The time that one watch may stay behind a revision that its member had when the watch was created.
const SILENT_MAX_NS: u64 = 10_000_000_000;

/// The total time that consecutive final watches may deliver nothing.
const FINAL_SILENT_MAX_NS: u64 = 5_000_000_000;

/// The shortest final watch that counts toward that time. etcd catches up with a watch every 100 ms.
const FINAL_LISTENS_MIN_NS: u64 = 500_000_000;

/// Finds watches that replay the past although they start at the present, and watches that stop delivering.
pub(super) fn find_timing_violations(
    events: &[Event],
    operations: &[Operation],
    watches: &[Watch],
    known: &KnownChanges,
) -> Violations {
    let mut disturbed = faults::fault_intervals(events, |_| true);
    disturbed.extend(events.iter().filter_map(|event| match event {
        Event::Node(event) => Some((event.seq.0, event.seq.0)),
        _ => None,
    }));
    let disturbed = Periods::new(disturbed);
    // By node: its responses that have a revision, in order of completion.
    let mut responses: BTreeMap<NodeId, Vec<(usize, &Operation)>> = BTreeMap::new();
    let has_revision = |(_, one): &(usize, &Operation)| {
        one.revision.is_some() && ["put", "delete", "txn", "range"].contains(&one.function.as_str())
    };
    let all = operations.iter().enumerate().filter(has_revision);
    for (index, operation) in all.sorted_by_key(|(_, one)| one.completed_ns) {
        responses.entry(operation.node).or_default().push((index, operation));
    }
    let mut found = Violations::new();
    for (index, watch) in watches.iter().enumerate() {
        let stream = &operations[watch.operation];
        let end = stream.completed.map_or(u64::MAX, |seq| seq.0);
        let is_calm_since = |since: &Operation| !disturbed.overlaps(since.invoked.0, end);
        let of_node = responses.get(&stream.node).map_or(&[][..], Vec::as_slice);
        let applied_by = stream.invoked_ns.checked_sub(APPLIED_WITHIN_NS);
        let applied = of_node[..of_node.partition_point(|(_, one)| one.completed_ns <= applied_by)].last();
        if let Some(broken) = applied
            .filter(|(_, one)| is_calm_since(one))
            .and_then(|one| find_replayed_event(watch, *one))
        {
            found
                .entry(AnomalyClass::WatchBeforeStart)
                .or_default()
                .push((index, broken));
        } else if let Some(broken) = find_undelivered_change(watch, stream, known).filter(|_| is_calm_since(stream)) {
            found
                .entry(AnomalyClass::WatchMissedEvent)
                .or_default()
                .push((index, broken));
        }
    }
    found
}

/// Finds an event of a watch from the present that is no newer than a response that its member gave long before.
fn find_replayed_event(watch: &Watch, (index, response): (usize, &Operation)) -> Option<GuaranteeViolation> {
    let applied = response.revision?.0.min(watch.created);
    let old = watch
        .events()
        .next()
        .filter(|event| watch.is_from_now && event.revision <= applied)?;
    let what = format!(
        "requested only new events, but received {old}, although the same member had already returned revision \
         {applied} at {}",
        moment(response.completed_ns?)
    );
    Some(GuaranteeViolation::shown_by(index, old.revision, what))
}

/// Finds a change that the member had when the watch was created, and that did not arrive on a long, intact stream.
fn find_undelivered_change(watch: &Watch, stream: &Operation, known: &KnownChanges) -> Option<GuaranteeViolation> {
    let listened = listen_duration_ns(stream).filter(|listened| *listened >= SILENT_MAX_NS && !watch.is_over)?;
    let pending = known.changes_in_range(
        &watch.range,
        watch.first.max(watch.delivered_revision().saturating_add(1)),
        watch.created,
    );
    let wanted = pending.filter(|(.., fact)| watch.passes_filters(fact.value.as_ref()));
    let (revision, key, fact) = wanted.min_by_key(|(revision, ..)| *revision)?;
    let what = format!(
        "stayed open for {} with no fault active, but never received the event at revision {revision} ({})",
        moment(listened),
        describe_change(key, fact.value.as_ref())
    );
    Some(GuaranteeViolation::shown_by(fact.shown_by, revision, what))
}

/// Returns how long the client of a stream listened; `None` if the stream broke or the client stopped early.
fn listen_duration_ns(stream: &Operation) -> Option<u64> {
    let is_intact = stream.ending == Ending::Ok && stream.output.get("broken").is_none();
    let planned = u64::try_from(number_field(&stream.input, "ms"))
        .ok()?
        .saturating_mul(1_000_000);
    is_intact.then_some(stream.completed_ns?.saturating_sub(stream.invoked_ns).min(planned))
}

/// The result of the watches at the end of a run, each of which must reach the revision in its `until`.
#[derive(Default)]
pub(super) struct FinalWatchResults {
    /// Number of nodes through which a watch reached it.
    pub arrived: usize,
    /// The first node whose watches stayed silent for too long.
    pub stuck: Option<Anomaly>,
    /// A description of a node whose watches were given up before that.
    pub unfinished: Option<String>,
}

/// Checks the final watches of each node.
pub(super) fn check_final_watches(operations: &[Operation]) -> FinalWatchResults {
    let mut streams: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
    for (index, operation) in operations.iter().enumerate() {
        if operation.function == "watch" && operation.input.get("until").is_some() {
            streams.entry(operation.node).or_default().push(index);
        }
    }
    let mut result = FinalWatchResults::default();
    for (node, streams) in streams {
        let mut until = 0;
        let mut reached = 0;
        let mut silent = Vec::new();
        for index in streams {
            let stream = &operations[index];
            until = number_field(&stream.input, "until");
            let watches = super::read::parse_stream(stream, index).unwrap_or_default();
            let now = watches.iter().map(Watch::delivered_revision).max().unwrap_or(0);
            if now > reached {
                reached = now;
                silent = Vec::new();
            } else if let Some(listened) =
                listen_duration_ns(stream).filter(|listened| *listened >= FINAL_LISTENS_MIN_NS)
            {
                silent.push((index, listened));
            }
        }
        let waited = silent
            .iter()
            .fold(0u64, |sum, (_, listened)| sum.saturating_add(*listened));
        if reached >= until {
            result.arrived += 1;
        } else if waited >= FINAL_SILENT_MAX_NS {
            let sentence = format!(
                "Watches on {node} stalled. After all faults were healed, the node listed the keys at revision \
                 {until}, but its watches never reached that revision: the last {} delivered nothing in {}.",
                silent.len(),
                moment(waited)
            );
            let shown = [silent[0].0, silent[silent.len() - 1].0];
            result
                .stuck
                .get_or_insert(Anomaly::new(AnomalyClass::WatchMissedEvent, shown, sentence));
        } else {
            let why = format!("the run ended before the final watch on {node} reached revision {until}");
            result.unfinished.get_or_insert(why);
        }
    }
    result
}
