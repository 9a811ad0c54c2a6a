//! Eventually consistent sets that only grow. Every acknowledged element must be in each final read, and no read may
//! have an element twice or one that was not added.
//!
//! | function | input | output when ok |
//! |---|---|---|
//! | `add`, or `broadcast` | `{"value":3}` | ignored |
//! | `read` | null | the elements as a list; null if there are none |

use std::collections::{BTreeMap, BTreeSet};

use itertools::Itertools as _;
use tribunal_history::text::grouped;
use tribunal_history::{AnomalyClass, Ending, Operation, Outcome, Value, text};

use super::replicas::{self, FinalReadViolation, ReplicatedObject};
use super::{Guarantee, History, Violations, impossible_source_violation, written_value};
use crate::explanations::explain::Anomaly;
use crate::spec::fields::abbreviate_value;
use crate::spec::{Fields, ParseOperation};

/// A replicated set.
pub(crate) struct Set;

/// The guarantee of the `broadcast` workload.
pub(crate) struct Broadcast;

/// The guarantee of the `g-set` workload.
pub(crate) struct GSet;

impl Guarantee for Broadcast {
    const NAME: &'static str = "broadcast";
    const SUMMARY: &'static str = "messages that eventually reach every node: broadcast, read";
    const PROPERTY: (&'static str, &'static str) = ("broadcast", "Acknowledged messages reach every node");
    const IS_PER_KEY: bool = true;

    fn check<'a>(history: &History<'a>, found: &mut Violations<'a>) -> Result<(Outcome, String), ParseOperation> {
        replicas::check_replicated_object::<Set>(Self::NAME, Self::MUST_AGREE, history, found)
    }

    fn make_lost_write(operation: &Operation) -> Option<Operation> {
        GSet::make_lost_write(operation)
    }
}

impl Guarantee for GSet {
    const NAME: &'static str = "g-set";
    const SUMMARY: &'static str = "an eventually consistent set that only grows: add, read";
    const PROPERTY: (&'static str, &'static str) = ("g-set", "Acknowledged elements stay in the set");
    const IS_PER_KEY: bool = true;

    fn check<'a>(history: &History<'a>, found: &mut Violations<'a>) -> Result<(Outcome, String), ParseOperation> {
        replicas::check_replicated_object::<Set>(Self::NAME, Self::MUST_AGREE, history, found)
    }

    fn make_lost_write(operation: &Operation) -> Option<Operation> {
        (operation.function != "read").then(|| Operation {
            input: Value::map([("value", Value::Literal(":injected".to_owned()))]),
            ..operation.clone()
        })
    }
}

fn elements(read: &Operation) -> &[Value] {
    read.output.as_elements().unwrap_or_default()
}

/// Returns the word for the elements of this set.
fn element_noun(history: &History<'_>) -> &'static str {
    if history.operations_with_function("broadcast").next().is_some() {
        "message"
    } else {
        "element"
    }
}

/// Returns each acknowledged element with the addition that completed first.
fn acknowledged_elements<'a>(history: &History<'a>) -> Vec<(&'a Value, &'a Operation)> {
    let adds = history.writes().filter(|add| add.ending == Ending::Ok);
    let mut adds = adds.map(|add| (written_value(add), add)).collect_vec();
    adds.sort_by_key(|(element, add)| (*element, add.completed));
    adds.dedup_by_key(|(element, _)| *element);
    adds
}

impl ReplicatedObject for Set {
    const EVENTUAL: (&'static str, &'static str) = ("eventual-set", "an eventually consistent set: add, read");

    fn validate(specification: &'static str, operation: &Operation) -> Result<(), ParseOperation> {
        let fields = Fields::with_specification_name(specification, operation);
        match (operation.function.as_str(), specification == Broadcast::NAME) {
            ("broadcast", true) | ("add" | "insert" | "write", false) => fields.value().map(drop),
            ("read", _) if operation.output.as_elements().is_some() || operation.output.is_null() => Ok(()),
            ("read", _) => Err(fields.wrong_output("a list as output")),
            (_, true) => Err(fields.wrong_function("broadcast or read")),
            (_, false) => Err(fields.wrong_function("add or read")),
        }
    }

    fn check_reads<'a>(history: &History<'a>, found: &mut Violations<'a>) {
        // For each element, the first addition that did not fail, or else one that did.
        let adds = history.writes().sorted_by_key(|add| add.ending == Ending::Fail).rev();
        let adds: BTreeMap<&Value, &Operation> = adds.map(|add| (written_value(add), add)).collect();

        let mut reported = BTreeSet::new();
        for read in history.successful_operations("read") {
            for (copies, element) in elements(read).iter().sorted().dedup_with_count() {
                let add = adds.get(element).copied();
                let duplicate = (copies > 1).then_some((AnomalyClass::DuplicateElements, " twice in one read"));
                if let Some((class, why)) = impossible_source_violation(add, read).or(duplicate)
                    && reported.insert(element)
                {
                    let shown = add.into_iter().chain([read]).collect_vec();
                    found.add(class, &shown, || {
                        text!(
                            "{} {} {}{why}.",
                            history.describe_read_result(read),
                            element_noun(history),
                            abbreviate_value(element)
                        )
                    });
                }
            }
        }
    }

    fn losses<'a>(history: &History<'a>) -> impl Fn(&'a Operation) -> Option<FinalReadViolation<'a>> {
        let acknowledged = acknowledged_elements(history);
        let noun = element_noun(history);
        move |read| {
            let seen: BTreeSet<&Value> = elements(read).iter().collect();
            let mut lost = acknowledged
                .iter()
                .filter(|(element, add)| super::precedes(add, read) && !seen.contains(element));
            let &(element, add) = lost.next()?;

            let sentence = text!(
                "{} {noun} {}, but the {} does not contain it. That read is missing {} of {} acknowledged {noun}s.",
                history.describe_acknowledged_write(add),
                abbreviate_value(element),
                history.describe_final_read(read),
                grouped(1 + lost.count()),
                grouped(acknowledged.len())
            );
            Some(FinalReadViolation {
                class: AnomalyClass::LostWrite,
                operations: vec![add, read],
                sentence,
            })
        }
    }

    fn is_same(one: &Operation, other: &Operation) -> bool {
        elements(one).iter().sorted().eq(elements(other).iter().sorted())
    }

    fn is_changing(before: &Operation, read: &Operation) -> bool {
        elements(before).len() < elements(read).len()
    }

    fn describe_pass(history: &History<'_>, final_reads: usize) -> String {
        format!(
            "all acknowledged {}s ({}) are in every final read ({}); stable-latencies {} ms",
            element_noun(history),
            grouped(acknowledged_elements(history).len()),
            grouped(final_reads),
            format_stable_latencies(history)
        )
    }
}

/// Returns for each key the first read that has an element twice, or one that no client had added.
pub(crate) fn find_phantom_elements(operations: &[Operation]) -> BTreeMap<&str, Anomaly> {
    let objects = History::split_by_object(&[], operations, true);
    let invented = objects.iter().filter_map(|object| {
        let mut found = Violations::default();
        Set::check_reads(object, &mut found);
        let (class, shown, sentence) = found.shown.into_iter().next()?;
        Some((object.key, super::build_anomaly(operations, class, &shown, sentence)))
    });
    invented.collect()
}

/// Formats quantiles of the time from when an element was known to exist until the last read without it began, as
/// Jepsen's `set-full` checker does.
fn format_stable_latencies(history: &History<'_>) -> String {
    let read = history
        .successful_operations("read")
        .flat_map(|read| elements(read).iter().map(move |element| (element, read)));
    let mut known_ns: BTreeMap<&Value, u64> = BTreeMap::new();
    for (element, by) in acknowledged_elements(history).into_iter().chain(read) {
        let earliest = known_ns.entry(element).or_insert(u64::MAX);
        *earliest = by.completed_ns.unwrap_or(u64::MAX).min(*earliest);
    }

    let mut pending = known_ns.into_iter().collect_vec();
    let mut latencies_ms = Vec::new();
    // An element stays pending only while reads have it, so the cost is linear in the size of the reads.
    for read in history.successful_operations("read").rev() {
        let seen: BTreeSet<&Value> = elements(read).iter().collect();
        let absent = pending.extract_if(.., |(value, _)| !seen.contains(value));
        latencies_ms.extend(absent.map(|(_, known_ns)| read.invoked_ns.saturating_sub(known_ns) / 1_000_000));
    }
    latencies_ms.extend(pending.iter().map(|_| 0));
    latencies_ms.sort_unstable();
    let quantiles = [0.0, 0.5, 0.95, 0.99, 1.0].into_iter().filter_map(|quantile: f64| {
        let index = (latencies_ms.len() as f64 * quantile) as usize;
        Some(format!(
            "{quantile} {}",
            latencies_ms.get(index).or(latencies_ms.last())?
        ))
    });
    format!("{{{}}}", quantiles.format(", "))
}
