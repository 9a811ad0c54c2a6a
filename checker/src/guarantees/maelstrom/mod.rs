//! The specifications that rest on final reads instead of an order of operations: eventually consistent sets, counters
//! and registers, logs with offsets, listings, and echoes. Most are those of Maelstrom's workloads.
//!
//! An eventually consistent object may be stale until its *final reads*, which are the reads after the phase event
//! [`Phase::FinalReads`]. Each must show every acknowledged write. If a history has no phase events at all, its last
//! read is final, provided that it began after all writes had completed. If the operations have keys, each key is an
//! object with its own final reads.
//!
//! Source: `doc/workloads.md` of <https://github.com/jepsen-io/maelstrom>.

use std::collections::BTreeMap;

use itertools::Itertools as _;
use tribunal_history::operation::pair;
use tribunal_history::text::plural;
use tribunal_history::{
    AnomalyClass, Ending, Event, NodeId, Operation, Outcome, Phase, ProcessId, Seq, Text, Value, text,
};

use crate::consistency::Consistency;
use crate::explanations::explain::{Anomaly, describe_client, labelled};
use crate::spec::ParseOperation;
use crate::spec::fields::{describe_with_result, key_in_sentence, operation_key};
use crate::support::budget::Budget;
use crate::synthetic::sensitivity::{Caught, Mutation, Sensitivity};
use crate::verdict::{CheckError, HistoryVerdict, Options, ensure_supported_model};

mod counter;
mod echo;
mod listing;
mod log;
mod register;
mod replicas;
mod set;
#[cfg(test)]
mod tests;

pub(crate) use counter::{Counter, GCounter, PnCounter};
pub(crate) use echo::Echo;
pub(crate) use listing::ListingGuarantee;
pub(crate) use log::{DurableLog, Kafka};
pub(crate) use register::Register;
pub(crate) use replicas::{EVENTUAL, EventualConvergence, count_unconverged_keys};
pub(crate) use set::{Broadcast, GSet, Set, find_phantom_elements};

/// Most findings of one class.
const FINDINGS_OF_CLASS_MAX: usize = 3;

/// The guarantee of one workload.
pub(crate) trait Guarantee {
    /// The name of the specification in flags and files.
    const NAME: &'static str;
    /// A description in one line.
    const SUMMARY: &'static str;
    /// The id and the title of its property in reports.
    const PROPERTY: (&'static str, &'static str);
    /// True if each key is an independent object.
    const IS_PER_KEY: bool = false;
    /// True if the final reads of an object must agree with each other. It is then enough that some objects have any.
    const MUST_AGREE: bool = false;

    /// Adds the violations in `history` to `found`. Returns the outcome and its reason in case there are none.
    fn check<'a>(history: &History<'a>, found: &mut Violations<'a>) -> Result<(Outcome, String), ParseOperation>;

    /// Returns an acknowledged write like `operation` that no read shows; `None` if `operation` changes nothing.
    fn make_lost_write(_operation: &Operation) -> Option<Operation> {
        None
    }
}

/// The operations on one object.
pub(crate) struct History<'a> {
    /// The key of the object; empty if there is only one.
    key: &'a str,
    has_nodes: bool,
    has_phases: bool,
    /// The event with which a run began to undo its faults.
    healed: Option<Seq>,
    /// The operations in order of invocation.
    operations: Vec<&'a Operation>,
    /// The event after which reads are final; `None` if there are no final reads.
    finals_after: Option<Seq>,
}

/// A successful final read.
struct FinalRead<'a> {
    read: &'a Operation,
    /// True if the previous final read had another result, so that the node may still have been catching up.
    is_changing: bool,
}

impl<'a> History<'a> {
    /// Returns the history of each object, or one of everything unless `is_per_key`.
    fn split_by_object(events: &[Event], operations: &'a [Operation], is_per_key: bool) -> Vec<Self> {
        let phases = events.iter().filter_map(|event| match event {
            Event::Phase(event) => Some((event.phase, event.seq)),
            _ => None,
        });
        let phases = phases.collect_vec();
        // Maelstrom's first node has the number of an unknown one, but only Tribunal's own runs record earlier phases.
        let has_nodes = phases.first().is_some_and(|(phase, _)| *phase != Phase::FinalReads)
            || operations.iter().any(|operation| operation.node != NodeId::UNKNOWN);
        let mut objects: BTreeMap<&str, Vec<&Operation>> = BTreeMap::new();
        for operation in operations {
            let key = if is_per_key { operation_key(operation) } else { "" };
            objects.entry(key).or_default().push(operation);
        }
        if objects.is_empty() {
            objects.insert("", Vec::new());
        }
        let healed = phases
            .iter()
            .find(|(phase, _)| *phase == Phase::Heal)
            .map(|(_, seq)| *seq);
        let history = |(key, operations): (_, Vec<_>)| Self {
            key,
            has_nodes,
            has_phases: !phases.is_empty(),
            healed,
            finals_after: final_phase_start(&phases, &operations),
            operations,
        };
        objects.into_iter().map(history).collect()
    }

    /// Names the node of an operation, or its client if the history does not record nodes.
    fn node_or_client_name(&self, operation: &Operation) -> Text {
        match self.has_nodes {
            true => text!("{}", operation.node),
            false => describe_client(operation),
        }
    }

    /// Like [`Self::node_or_client_name`], for the start of a sentence.
    fn sentence_subject(&self, operation: &Operation) -> Text {
        self.node_or_client_name(operation).capitalized()
    }

    /// Says where an operation ran: `on n2`, or `by client 3`.
    fn describe_location(&self, operation: &Operation) -> Text {
        text!(
            "{} {}",
            if self.has_nodes { "on" } else { "by" },
            self.node_or_client_name(operation)
        )
    }

    /// Starts a sentence about the result of a read.
    fn describe_read_result(&self, read: &Operation) -> Text {
        text!(
            "{} {}",
            self.sentence_subject(read),
            if self.has_nodes { "returned" } else { "received" }
        )
    }

    /// Starts a sentence about the value of a successful write.
    fn describe_acknowledged_write(&self, write: &Operation) -> Text {
        text!(
            "{} {}",
            self.sentence_subject(write),
            if self.has_nodes {
                "acknowledged"
            } else {
                "successfully wrote"
            }
        )
    }

    /// Describes a final read: `final read on n2`, `final read of key 7 by client 3`.
    fn describe_final_read(&self, read: &Operation) -> Text {
        let of = match self.key {
            "" => Text::default(),
            key => text!(" of {}", key_in_sentence(key)),
        };
        text!("final read{of} {}", self.describe_location(read))
    }

    fn operations_with_function(&self, function: &'static str) -> impl DoubleEndedIterator<Item = &'a Operation> {
        let operations = self.operations.iter().copied();
        operations.filter(move |operation| {
            operation.function == function || function == "read" && operation.function == "get"
        })
    }

    fn successful_operations(&self, function: &'static str) -> impl DoubleEndedIterator<Item = &'a Operation> {
        self.operations_with_function(function)
            .filter(|operation| operation.ending == Ending::Ok)
    }

    fn is_final(&self, operation: &Operation) -> bool {
        self.finals_after.is_some_and(|after| operation.invoked > after)
    }

    fn writes(&self) -> impl Iterator<Item = &'a Operation> {
        self.operations.iter().copied().filter(|operation| is_write(operation))
    }

    /// Returns the last event of a write that did not fail.
    fn last_write_seq(&self) -> Option<Seq> {
        let writes = self.writes().filter(|write| write.ending != Ending::Fail);
        writes.map(|write| write.completed.unwrap_or(write.invoked)).max()
    }

    /// Returns the final reads that count. All do, except where a client waits for a known node to catch up: a run
    /// repeats its read of each node, and only the last one shows the final state.
    fn final_reads(&self, is_changing: impl Fn(&Operation, &Operation) -> bool) -> Vec<FinalRead<'a>> {
        if !self.has_nodes {
            let reads = self.successful_operations("read").filter(|read| self.is_final(read));
            return reads
                .map(|read| FinalRead {
                    read,
                    is_changing: false,
                })
                .collect();
        }

        let mut last: BTreeMap<(ProcessId, NodeId), FinalRead<'a>> = BTreeMap::new();
        for &read in self.operations.iter().filter(|operation| self.is_final(operation)) {
            let reader = (read.process, read.node);
            if read.ending == Ending::Info {
                // The client continues to read as another process.
                last.remove(&reader);
            } else if read.ending == Ending::Ok && is_read(read) {
                let is_changing = last.get(&reader).is_some_and(|before| is_changing(before.read, read));
                last.insert(reader, FinalRead { read, is_changing });
            }
        }
        last.into_values().collect()
    }

    /// Returns the reason why the final reads, which have this function, do not cover every node.
    fn missing_final_reads(&self, function: &'static str) -> Option<String> {
        let mut has_responded = BTreeMap::new();
        for read in self
            .operations_with_function(function)
            .filter(|read| self.is_final(read))
        {
            *has_responded.entry(read.node).or_insert(false) |= read.ending == Ending::Ok;
        }
        let silent = has_responded.iter().filter(|(_, has_responded)| !**has_responded);
        match silent.map(|(node, _)| node).join(", ") {
            _ if has_responded.is_empty() => Some("the history has no final reads".to_owned()),
            silent if silent.is_empty() => None,
            _ if !self.has_nodes => Some("no final read succeeded".to_owned()),
            silent => Some(format!("no final read succeeded on {silent}")),
        }
    }
}

fn is_read(operation: &Operation) -> bool {
    matches!(operation.function.as_str(), "read" | "get" | "poll" | "list")
}

fn is_write(operation: &Operation) -> bool {
    const OF_CONSUMERS: [&str; 7] = [
        "assign",
        "subscribe",
        "crash",
        "consume",
        "commit_offsets",
        "list_committed_offsets",
        "debug-topic-partitions",
    ];
    !is_read(operation) && !OF_CONSUMERS.contains(&operation.function.as_str())
}

/// Returns the value of a write; null for a deletion.
fn written_value(write: &Operation) -> &Value {
    write.input.get("value").unwrap_or(&Value::Null)
}

/// Returns false if a write is known to have had no effect.
fn may_have_written(write: &Operation) -> bool {
    let is_rejected = |field| write.output.get(field).and_then(Value::as_bool) == Some(false);
    write.ending != Ending::Fail && !is_rejected("swapped") && !is_rejected("deleted")
}

/// Returns true if the successful operation `first` precedes `second`, in real time or in their client's order.
fn precedes(first: &Operation, second: &Operation) -> bool {
    first.completed < Some(second.invoked) || first.process == second.process && first.invoked < second.invoked
}

/// If a read cannot have got its value from this write, returns the class of the violation and the end of its sentence.
fn impossible_source_violation(write: Option<&Operation>, read: &Operation) -> Option<(AnomalyClass, &'static str)> {
    match write {
        None => Some((AnomalyClass::PhantomValue, ", but no client sent it")),
        Some(write) if !may_have_written(write) => Some((
            AnomalyClass::FailedTookEffect,
            ", although its write had definitely failed",
        )),
        Some(write) => precedes(read, write).then_some((AnomalyClass::PhantomValue, " before it was sent")),
    }
}

/// Returns the anomaly that some of the `operations` show.
fn build_anomaly(operations: &[Operation], class: AnomalyClass, shown: &[&Operation], sentence: Text) -> Anomaly {
    let index = |one: &&Operation| operations.partition_point(|other| other.invoked < one.invoked);
    Anomaly::new(class, shown.iter().map(index), sentence)
}

/// Returns the event after which the reads among an object's `operations` are final.
fn final_phase_start(phases: &[(Phase, Seq)], operations: &[&Operation]) -> Option<Seq> {
    if phases.is_empty() {
        let mut successful = operations.iter().filter(|operation| operation.ending == Ending::Ok);
        let read = successful.clone().rfind(|operation| is_read(operation))?;
        let is_after_writes = successful.all(|other| !is_write(other) || precedes(other, read));
        return is_after_writes.then(|| Seq(read.invoked.0.saturating_sub(1)));
    }
    // The phase of final reads can end and begin again, if keys are tested one after another.
    operations.iter().find_map(|operation| {
        let earlier = &phases[..phases.partition_point(|(_, seq)| *seq < operation.invoked)];
        let last = earlier.iter().rfind(|(phase, _)| *phase != Phase::End);
        last.filter(|(phase, _)| *phase == Phase::FinalReads)
            .map(|(_, seq)| *seq)
    })
}

/// Checks each object. Returns the worst outcome and its reason in case there are no violations.
fn check_objects<'a, G: Guarantee>(
    objects: &[History<'a>],
    found: &mut Violations<'a>,
) -> Result<(Outcome, String), ParseOperation> {
    let mut results = Vec::new();
    for object in objects {
        found.lacks_writes = false;
        let (outcome, detail) = G::check(object, found)?;
        let rank = match outcome {
            // A key without acknowledged writes cannot have lost any.
            Outcome::Vacuous if found.lacks_writes => 0,
            Outcome::Vacuous if G::MUST_AGREE => 1,
            Outcome::Pass => 2,
            Outcome::Vacuous => 3,
            _ => 4,
        };
        results.push((rank, outcome, detail, object.key));
    }

    let unread = results.iter().filter(|(rank, ..)| *rank == 1).count();
    let worst = results.into_iter().rev().max_by_key(|(rank, ..)| *rank);
    let (_, outcome, detail, key) = worst.expect("there is at least one object");
    Ok(match (objects.len(), outcome) {
        (1, _) => (outcome, detail),
        (keys, Outcome::Pass) => {
            let passed = format!(
                "the final reads of {} have all acknowledged writes",
                plural(keys - unread, "key")
            );
            found.unchecked = (unread > 0).then(|| format!("{} without a final read", plural(unread, "key")));
            (outcome, passed)
        }
        _ => (outcome, format!("{}: {detail}", key_in_sentence(key))),
    })
}

/// The violations in a history.
#[derive(Default)]
pub(crate) struct Violations<'a> {
    /// The first few of each class, with their operations and sentences.
    shown: Vec<(AnomalyClass, Vec<&'a Operation>, Text)>,
    counts: BTreeMap<&'static str, usize>,
    /// The part of the history in which a violation would not have shown.
    unchecked: Option<String>,
    /// True if the object that was checked last has no acknowledged write.
    lacks_writes: bool,
}

impl<'a> Violations<'a> {
    /// Returns the result for an object without acknowledged writes.
    fn no_writes(&mut self) -> (Outcome, String) {
        self.lacks_writes = true;
        (Outcome::Vacuous, "no write was acknowledged".to_owned())
    }

    fn count(&self) -> usize {
        self.counts.values().sum()
    }

    fn add(&mut self, class: AnomalyClass, operations: &[&'a Operation], sentence: impl FnOnce() -> Text) {
        let count = self.counts.entry(class.title()).or_default();
        *count += 1;
        if *count <= FINDINGS_OF_CLASS_MAX {
            self.shown.push((class, operations.to_vec(), sentence()));
        }
    }
}

/// Checks a history against the guarantee `G`.
pub(crate) fn check_guarantee<G: Guarantee>(events: &[Event], options: &Options) -> Result<HistoryVerdict, CheckError> {
    ensure_supported_model(&[Consistency::Invariant], G::NAME, options)?;
    let operations = pair(events)?;
    let mut found = Violations::default();
    let objects = History::split_by_object(events, &operations, G::IS_PER_KEY);
    let (mut outcome, mut detail) = check_objects::<G>(&objects, &mut found)?;
    if !found.counts.is_empty() {
        let mut counts = found.counts.iter().map(|(class, count)| format!("{count} × {class}"));
        outcome = Outcome::Fail;
        detail = counts.join(", ");
    }
    found.shown.sort_by_key(|(class, ..)| *class != AnomalyClass::LostWrite);
    let shown = found.shown.into_iter().take(options.findings_max);
    let findings = shown.map(|(class, shown, sentence)| {
        let draw = |id| labelled(&operations[id], describe_with_result(&operations[id]));
        let key = shown
            .first()
            .map(|one| operation_key(one))
            .filter(|key| G::IS_PER_KEY && !key.is_empty());
        build_anomaly(&operations, class, &shown, sentence)
            .with_key(key)
            .into_finding(G::PROPERTY.0, events, operations.len(), draw)
    });
    let has_result = |operation: &&Operation| !operation.output.is_null();
    let counted = HistoryVerdict::from_counts(G::NAME, Consistency::Invariant, &operations);
    let mut verdict = HistoryVerdict {
        outcome,
        detail: detail.into(),
        reads: operations.iter().filter(has_result).count(),
        engine: "invariant".to_owned(),
        findings: findings.collect(),
        partitions: if objects.len() > 1 {
            objects.len()
        } else {
            counted.partitions
        },
        ..counted
    };
    if let Some(gap) = found.unchecked.filter(|_| outcome == Outcome::Pass) {
        verdict.add_gap(&gap);
    }
    Ok(verdict)
}

/// Injects up to `each` lost writes and as many false failures, and counts those that the final reads reveal. Of
/// several objects, it takes the one with the most operations.
pub(crate) fn measure_sensitivity<G: Guarantee>(
    events: &[Event],
    each: usize,
    options: &Options,
) -> Result<Option<Sensitivity>, CheckError> {
    let budget = Budget::new(options.steps, options.time, options.memory_bytes);
    let operations = pair(events)?;
    let objects = History::split_by_object(events, &operations, G::IS_PER_KEY).into_iter();
    let Some(mut history) = objects.max_by_key(|object| object.operations.len()) else {
        return Ok(None);
    };
    let is_needed = |operation: &&Operation| history.is_final(operation) || G::make_lost_write(operation).is_some();
    history.operations = history.operations.iter().copied().filter(is_needed).collect();
    let writes = history.operations.iter().enumerate();
    let writes = writes.filter(|(_, write)| write.ending == Ending::Ok);
    let writes = writes.filter_map(|(index, write)| Some((index, G::make_lost_write(write)?)));
    let writes = writes.collect_vec();
    if writes.is_empty() || each == 0 {
        return Ok(None);
    }
    let mut caught = [Mutation::LostAcknowledgement, Mutation::FalseFailure].map(Caught::new);
    for (index, twin) in writes.iter().step_by(writes.len().div_ceil(each)) {
        if budget.time_left().is_some_and(|left| left.is_zero()) {
            break;
        }
        let failed = Operation {
            ending: Ending::Fail,
            ..history.operations[*index].clone()
        };
        for result in &mut caught {
            let mut operations = history.operations.clone();
            match result.mutation {
                Mutation::FalseFailure => operations[*index] = &failed,
                _ => operations.insert(*index, twin),
            }
            let mut found = Violations::default();
            G::check(&History { operations, ..history }, &mut found)?;
            result.tried += 1;
            result.caught += usize::from(!found.counts.is_empty());
        }
    }
    Ok(Some(Sensitivity {
        caught: caught.to_vec(),
        keys: 1,
        unread_after_heal: None,
    }))
}
