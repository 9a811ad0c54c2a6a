//! Eventual consistency: a read may be stale, but it invents nothing, and the replicas converge without losing a write.
//!
//! Any read can show an invented value. Convergence is checked by the last read of each node in the final phase of a run,
//! which begins once the store has had its time. A store may also pick a stale replica for any single read. So a key
//! fails only if the last reads before that phase had not converged either.
//!
//! A history without phases does not say when the store was quiet. Only its very last read of a key counts as final, if
//! it began after all writes.

mod objects;

use std::collections::BTreeMap;

use itertools::Itertools as _;
use tribunal_history::operation::pair;
use tribunal_history::text::plural;
use tribunal_history::{AnomalyClass, Ending, Event, Operation, Outcome, Phase, Seq, Value};

pub(crate) use self::objects::{Counter, Register, Set};
use crate::consistency::Consistency;
use crate::entries::read;
use crate::explain::{Anomaly, draw};
use crate::spec::erased::reader;
use crate::spec::{ParseOperation, Recorded, fields};
use crate::verdict::{CheckError, HistoryVerdict, Options, keys, only};

/// The id and the title of the property.
pub(crate) const PROPERTY: (&str, &str) = ("eventual", "Eventually consistent");

/// An operation with its index in the history.
#[derive(Clone, Copy)]
pub(crate) struct Indexed<'a> {
    pub id: usize,
    pub op: &'a Operation,
}

/// A kind of object with replicas. Its functions get the operations on one key, in the order of their invocations.
pub(crate) trait Replicated {
    /// The specification that defines the form of its operations.
    type Object: Recorded;
    const NAME: &'static str;
    const SUMMARY: &'static str;

    /// Returns the first read of something that no client had written.
    fn invented(operations: &[Indexed<'_>]) -> Option<Anomaly>;

    /// Returns an acknowledged write that a final read does not reflect.
    fn lost(operations: &[Indexed<'_>], read: Indexed<'_>) -> Option<Anomaly>;

    /// Returns the state that a read shows, in a form that can be compared.
    fn state(output: &Value) -> Value;
}

fn is_read(operation: &Operation) -> bool {
    ["read", "get"].contains(&operation.function.as_str())
}

/// Returns the successful reads.
fn reads<'a>(operations: &[Indexed<'a>]) -> impl DoubleEndedIterator<Item = Indexed<'a>> {
    let all = operations.iter().copied();
    all.filter(|one| is_read(one.op) && one.op.ending == Ending::Ok)
}

/// Groups operations by their key.
pub(crate) fn by_key(operations: &[Operation]) -> BTreeMap<&str, Vec<Indexed<'_>>> {
    let mut by_key: BTreeMap<&str, Vec<Indexed<'_>>> = BTreeMap::new();
    for (id, op) in operations.iter().enumerate() {
        by_key.entry(fields::key(op)).or_default().push(Indexed { id, op });
    }
    by_key
}

/// Returns the last read of each node among those that began after all writes and satisfy `is_wanted`.
fn last_reads<'a>(operations: &[Indexed<'a>], is_wanted: impl Fn(Seq) -> bool) -> Vec<Indexed<'a>> {
    let writes = operations
        .iter()
        .filter(|one| !is_read(one.op) && one.op.ending != Ending::Fail);
    let quiet = writes.map(|one| one.op.completed.unwrap_or(one.op.invoked)).max();
    let later = reads(operations).filter(|read| Some(read.op.invoked) > quiet && is_wanted(read.op.invoked));
    later.rev().unique_by(|read| read.op.node).collect()
}

/// Returns what is wrong if these reads show the final states of their nodes.
fn unsettled<R: Replicated>(operations: &[Indexed<'_>], reads: &[Indexed<'_>]) -> Option<Anomaly> {
    let (first, others) = reads.split_first()?;
    let state = R::state(&first.op.output);
    let Some(other) = others.iter().find(|other| R::state(&other.op.output) != state) else {
        return R::lost(operations, *first);
    };
    let [one, two] = [first, other].map(|read| fields::brief(&read.op.output));
    let mut sentence = format!(
        "The replicas did not converge after the last write: {} returned {one}, but {} returned {two}.",
        first.op.node, other.op.node
    );
    let mut shown = vec![first.id, other.id];
    if let Some(lost) = [first, other].into_iter().find_map(|read| R::lost(operations, *read)) {
        sentence = format!("{sentence} {}", lost.sentence);
        shown.extend(lost.shown);
    }
    Some(Anomaly::new(AnomalyClass::MembersDiffer, shown, sentence))
}

/// Returns the number of keys whose latest reads have not converged.
pub(crate) fn unsettled_keys<R: Replicated>(operations: &[Operation]) -> usize {
    let is_unsettled = |all: &Vec<Indexed<'_>>| unsettled::<R>(all, &last_reads(all, |_| true)).is_some();
    by_key(operations).into_values().filter(is_unsettled).count()
}

/// Checks a history, each key separately.
pub(crate) fn check<R: Replicated>(events: &[Event], options: &Options) -> Result<HistoryVerdict, CheckError> {
    only(&[Consistency::Invariant], R::NAME, options)?;
    let (operations, reader) = (pair(events)?, reader::<R::Object>());
    read(reader, &operations).map_err(|error| ParseOperation {
        specification: R::NAME,
        ..error
    })?;
    let phases = events.iter().filter_map(|event| match event {
        Event::Phase(event) => Some((event.phase, event.seq)),
        _ => None,
    });
    let phases: BTreeMap<Phase, Seq> = phases.collect();
    let final_phase = phases.get(&Phase::FinalReads).copied();
    let by_key = by_key(&operations);
    let mut verdict = HistoryVerdict {
        partitions: by_key.len(),
        engine: "convergence".to_owned(),
        ..HistoryVerdict::counted(R::NAME, Consistency::Invariant, &operations)
    };
    let (mut violated, mut settled) = (0, 0);
    for (key, all) in &by_key {
        verdict.reads += reads(all).count();
        let mut last = last_reads(all, |invoked| {
            final_phase.map_or(phases.is_empty(), |begin| invoked > begin)
        });
        if phases.is_empty() {
            last.truncate(1);
        }
        let had_converged = || {
            let before = last_reads(all, |invoked| Some(invoked) < final_phase);
            let is_covered = |read: &Indexed<'_>| before.iter().any(|other| other.op.node == read.op.node);
            last.iter().all(is_covered) && unsettled::<R>(all, &before).is_none()
        };
        let anomaly = R::invented(all).or_else(|| unsettled::<R>(all, &last).filter(|_| !had_converged()));
        let Some(anomaly) = anomaly else {
            settled += usize::from(!last.is_empty());
            continue;
        };
        violated += 1;
        if verdict.findings.len() < options.findings_max {
            let anomaly = anomaly.on(Some(key).filter(|key| !key.is_empty()));
            let finding = anomaly.finding(PROPERTY.0, events, all.len(), |id| draw(reader, &operations[id]));
            verdict.findings.push(finding);
        }
    }
    verdict.detail = verdict.counts();
    let acknowledged = operations
        .iter()
        .filter(|one| !is_read(one) && one.ending == Ending::Ok);
    let (outcome, why) = match (violated, settled, acknowledged.count()) {
        (1.., ..) => (Outcome::Fail, format!("violated on {}", keys(violated))),
        (0, 0, _) => (
            Outcome::Vacuous,
            "there is no final read, so convergence was not checked".to_owned(),
        ),
        (0, _, 0) => (
            Outcome::Vacuous,
            "no write was acknowledged, so none could have been lost".to_owned(),
        ),
        (0, _, writes) => (
            Outcome::Pass,
            format!(
                "{} converged after {}",
                keys(settled),
                plural(writes, "acknowledged write")
            ),
        ),
    };
    verdict.conclude(outcome, &why);
    Ok(verdict)
}
