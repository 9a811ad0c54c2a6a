//! The four session guarantees (Terry et al., 1994) for sets.
//!
//! A read of a set shows exactly which additions it reflects, so no order has to be found. Each client builds up a list
//! of elements, and each guarantee says which reads must have them:
//!
//! | guarantee | the list has the elements that the client | they must be in |
//! |---|---|---|
//! | monotonic reads | has read | its later reads |
//! | read your writes | has added | its later reads |
//! | monotonic writes | has added | every read that has one of its later additions |
//! | writes follow reads | has read | every read that has one of its later additions |

use std::collections::{BTreeMap, HashMap, HashSet};

use itertools::Itertools as _;
use tribunal_history::operation::pair;
use tribunal_history::time::moment;
use tribunal_history::{AnomalyClass, Ending, Event, Operation, Outcome, ProcessId, Value, text};

use crate::consistency::Consistency::{self, MonotonicReads, MonotonicWrites, ReadYourWrites, WritesFollowReads};
use crate::engines::entries::parse_erased_entries;
use crate::explanations::explain::{Anomaly, describe_client, to_drawn_operation};
use crate::guarantees::maelstrom::find_phantom_elements;
use crate::guarantees::weaker::{first_undecided_key, untested_reason};
use crate::spec::erased::reader;
use crate::spec::{Recorded as _, Set, fields};
use crate::verdict::{CheckError, HistoryVerdict, NOTHING_OBSERVED, Options, format_key_count};

/// An operation with its index in the history.
#[derive(Clone, Copy)]
struct IndexedOperation<'a> {
    id: usize,
    op: &'a Operation,
}

/// Checks a history. Returns `None` if the model is not a session guarantee.
pub(super) fn check_session_guarantee(
    events: &[Event],
    options: &Options,
) -> Result<Option<HistoryVerdict>, CheckError> {
    let Some(model @ (MonotonicReads | MonotonicWrites | ReadYourWrites | WritesFollowReads)) = options.consistency
    else {
        return Ok(None);
    };
    let operations = pair(events)?;
    let entries = parse_erased_entries(reader::<Set>(), &operations)?;
    let mut by_key: BTreeMap<&str, Vec<IndexedOperation<'_>>> = BTreeMap::new();
    for (id, op) in operations.iter().enumerate() {
        by_key
            .entry(fields::operation_key(op))
            .or_default()
            .push(IndexedOperation { id, op });
    }
    let mut invented = find_phantom_elements(&operations);

    let mut verdict = HistoryVerdict {
        partitions: by_key.len(),
        reads: operations.iter().filter(|one| is_read(one)).count(),
        engine: "sessions".to_owned(),
        ..HistoryVerdict::from_counts(Set::NAME, model, &operations)
    };
    verdict.detail = verdict.describe_counts();
    let violations = by_key.iter().filter_map(|(key, all)| {
        let anomaly = invented.remove(key).or_else(|| find_violation(all, model))?;
        Some((anomaly.with_key(Some(key).filter(|key| !key.is_empty())), all.len()))
    });
    let mut violations = Vec::from_iter(violations);
    violations.sort_by_key(|(anomaly, _)| anomaly.end(&operations));

    let violated = violations.len();
    for (anomaly, from) in violations.into_iter().take(options.findings_max) {
        let draw = |id: usize| to_drawn_operation(reader::<Set>(), &operations[id]);
        let finding = anomaly
            .with_confirmation(true)
            .into_finding(model.name(), events, from, draw);
        verdict.findings.push(finding);
    }

    // Only the guarantees about writes need to know which addition a read saw.
    let partitions = entries.partitions();
    let inexact = partitions.iter().filter(|partition| {
        let mut added = partition
            .entries
            .iter()
            .filter_map(|entry| added_element(&operations[entry.id]));
        matches!(model, MonotonicWrites | WritesFollowReads) && !added.all_unique()
    });
    let inexact = inexact.map(|partition| (partition, "an element was added twice"));

    if violated > 0 {
        verdict.set_outcome(Outcome::Fail, &format!("violated on {}", format_key_count(violated)));
    } else if verdict.reads == 0 {
        verdict.set_outcome(Outcome::Vacuous, NOTHING_OBSERVED);
    } else if let Some(why) = untested_reason(reader::<Set>(), model, &operations, &partitions) {
        verdict.set_outcome(Outcome::Vacuous, &why);
    } else if let Some(why) = first_undecided_key(reader::<Set>(), &operations, inexact, options) {
        verdict.set_outcome(Outcome::Unknown, &why);
    } else {
        verdict.set_outcome(Outcome::Pass, "every read has the elements that the sessions require");
    }
    Ok(Some(verdict))
}

fn added_element(operation: &Operation) -> Option<&Value> {
    operation.input.get("value").filter(|_| operation.function == "add")
}

fn is_read(operation: &Operation) -> bool {
    operation.function == "read" && operation.ending == Ending::Ok
}

fn elements(read: &Operation) -> &[Value] {
    read.output.as_elements().unwrap_or_default()
}

/// The elements that a client has read or added, in order, each with the first operation that did so.
#[derive(Default)]
struct Session<'a> {
    list: Vec<(&'a Value, IndexedOperation<'a>)>,
    members: HashSet<&'a Value>,
}

/// Returns the first read of one set that lacks a required element.
fn find_violation(operations: &[IndexedOperation<'_>], model: Consistency) -> Option<Anomaly> {
    let lists_reads = matches!(model, MonotonicReads | WritesFollowReads);
    let mut sessions: HashMap<ProcessId, Session<'_>> = HashMap::new();
    let mut adds = HashMap::new();
    for one in operations.iter().copied().filter(|one| one.op.ending != Ending::Fail) {
        let added = added_element(one.op);
        if let Some(element) = added {
            // An element that is added twice identifies neither addition.
            adds.entry(element).and_modify(|add| *add = None).or_insert(Some(one));
        }
        let listed = match added {
            // An indeterminate addition may never take effect.
            Some(element) if !lists_reads && one.op.ending == Ending::Ok => std::slice::from_ref(element),
            None if lists_reads => elements(one.op),
            _ => &[],
        };
        let Session { list, members } = sessions.entry(one.op.process).or_default();
        list.extend(
            listed
                .iter()
                .filter(|element| members.insert(element))
                .map(|element| (element, one)),
        );
    }
    operations
        .iter()
        .copied()
        .filter(|one| is_read(one.op))
        .find_map(|read| {
            // For each client, the operation before which its list must be in this read.
            let mut latest = BTreeMap::new();
            if matches!(model, MonotonicReads | ReadYourWrites) {
                latest.insert(read.op.process, read);
            } else {
                for add in elements(read.op)
                    .iter()
                    .filter_map(|element| adds.get(element)?.as_ref())
                {
                    let known = latest.entry(add.op.process).or_insert(*add);
                    if add.id > known.id {
                        *known = *add;
                    }
                }
            }
            let present: HashSet<&Value> = elements(read.op).iter().collect();
            latest.into_iter().find_map(|(process, later)| {
            let mut required = sessions[&process].list.iter().take_while(|(_, by)| by.id < later.id);
            let (element, earlier) = required.find(|(element, _)| !present.contains(element))?;
            let who = describe_client(earlier.op).capitalized();
            let verb = if lists_reads { "read" } else { "added" };
            let first = moment(earlier.op.invoked_ns);
            let at = moment(read.op.invoked_ns);
            let sentence = match later.op.input.get("value").filter(|_| later.id != read.id) {
                Some(next) => text!(
                    "{who} {verb} {element} at {first} and then added {next}, but the read by {} at {at} has {next} \
                     without {element}.",
                    describe_client(read.op)
                ),
                None => text!("{who} {verb} {element} at {first}, but its read at {at} does not have it."),
            };
            Some(Anomaly::new(AnomalyClass::SessionGuarantee, [earlier.id, later.id, read.id], sentence))
        })
        })
}
