//! Eventually consistent sets that only grow. Every acknowledged element must be in each final read, and no read may
//! have an element twice or one that was not added.
//!
//! | function | input | output when ok |
//! |---|---|---|
//! | `add`, or `broadcast` | `{"value":3}` | ignored |
//! | `read` | null | the elements as a list; null if there are none |

use std::collections::{BTreeMap, HashSet};

use itertools::Itertools as _;
use tribunal_history::text::grouped;
use tribunal_history::{AnomalyClass, Ending, Operation, Outcome, Value};

use super::{FinalRead, Guarantee, History, Violations};
use crate::spec::fields::brief;
use crate::spec::{Fields, ParseOperation};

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
        check(
            history,
            found,
            Self::NAME,
            ("broadcast", "broadcast or read"),
            "message",
        )
    }

    fn lost_twin(operation: &Operation) -> Option<Operation> {
        GSet::lost_twin(operation)
    }
}

impl Guarantee for GSet {
    const NAME: &'static str = "g-set";
    const SUMMARY: &'static str = "an eventually consistent set that only grows: add, read";
    const PROPERTY: (&'static str, &'static str) = ("g-set", "Acknowledged elements stay in the set");
    const IS_PER_KEY: bool = true;

    fn check<'a>(history: &History<'a>, found: &mut Violations<'a>) -> Result<(Outcome, String), ParseOperation> {
        check(history, found, Self::NAME, ("add", "add or read"), "element")
    }

    fn lost_twin(operation: &Operation) -> Option<Operation> {
        (operation.function != "read").then(|| Operation {
            input: Value::map([("value", Value::Literal(":injected".to_owned()))]),
            ..operation.clone()
        })
    }
}

/// The operations that concern one element.
#[derive(Default)]
struct Element<'a> {
    /// The first add that did not fail, or else one that did.
    attempt: Option<&'a Operation>,
    /// The first add that succeeded.
    acknowledged: Option<&'a Operation>,
    /// The earliest time at which an acknowledgement or a read showed the element.
    known_ns: Option<u64>,
    /// True once a violation was reported for it.
    is_reported: bool,
}

impl Element<'_> {
    fn shown_by(&mut self, operation: &Operation) {
        self.known_ns = self.known_ns.into_iter().chain(operation.completed_ns).min();
    }
}

fn elements(read: &Operation) -> &[Value] {
    read.output.as_elements().unwrap_or_default()
}

fn check<'a>(
    history: &History<'a>,
    found: &mut Violations<'a>,
    name: &'static str,
    (add, functions): (&str, &'static str),
    noun: &str,
) -> Result<(Outcome, String), ParseOperation> {
    let mut added: BTreeMap<&Value, Element<'a>> = BTreeMap::new();
    for &operation in &history.operations {
        let fields = Fields::named(name, operation);
        if operation.function == add {
            let element = added.entry(fields.value()?).or_default();
            let earlier = element.attempt.filter(|earlier| earlier.ending != Ending::Fail);
            element.attempt = earlier.or(Some(operation));
            if fields.is_done() {
                element.acknowledged.get_or_insert(operation);
                element.shown_by(operation);
            }
        } else if operation.function != "read" {
            return Err(fields.wrong_function(functions));
        } else if operation.output.as_elements().is_none() && !operation.output.is_null() {
            return Err(fields.wrong_output("a list as output"));
        }
    }
    for read in history.successful("read") {
        check_read(history, read, &mut added, found, noun);
    }

    let acknowledged = added.iter();
    let acknowledged = acknowledged.filter_map(|(value, element)| Some((*value, element.acknowledged?)));
    let acknowledged = acknowledged.collect_vec();
    let reads = history.final_reads(|before, read| elements(before).len() >= elements(read).len());
    let mut behind = Vec::new();
    for &FinalRead { read, is_changing } in &reads {
        let seen: HashSet<&Value> = elements(read).iter().collect();
        let due = acknowledged
            .iter()
            .filter(|(_, add)| add.completed < Some(read.invoked));
        let mut lost = due.filter(|(value, _)| !seen.contains(value));
        match lost.next() {
            None => {}
            Some(_) if is_changing => behind.push(read),
            Some(&(value, add)) => found.add(AnomalyClass::LostWrite, &[add, read], || {
                format!(
                    "{} acknowledged {noun} {}, but the {} does not contain it. That read is \
                     missing {} of {} acknowledged {noun}s.",
                    history.subject(add),
                    brief(value),
                    history.final_read(read),
                    grouped(1 + lost.count()),
                    grouped(acknowledged.len())
                )
            }),
        }
    }
    let passed = format!(
        "all acknowledged {noun}s ({}) are in every final read ({}); stable-latencies {} ms",
        grouped(acknowledged.len()),
        grouped(reads.len()),
        stable_latencies(history, &added)
    );
    Ok(history.converged(acknowledged.len(), &behind, passed))
}

/// Reports the elements that a read has twice, or that cannot have been added before it ended.
fn check_read<'a>(
    history: &History<'a>,
    read: &'a Operation,
    added: &mut BTreeMap<&'a Value, Element<'a>>,
    found: &mut Violations<'a>,
    noun: &str,
) {
    let mut seen = HashSet::new();
    for value in elements(read) {
        let element = added.entry(value).or_default();
        element.shown_by(read);
        let (class, why) = match element.attempt {
            _ if element.is_reported => continue,
            None => (AnomalyClass::PhantomValue, ", but no client sent it"),
            Some(add) if add.ending == Ending::Fail => (
                AnomalyClass::FailedTookEffect,
                ", although its write had definitely failed",
            ),
            Some(add) if Some(add.invoked) > read.completed => (AnomalyClass::PhantomValue, " before it was sent"),
            Some(_) if !seen.insert(value) => (AnomalyClass::DuplicateElements, " twice in one read"),
            Some(_) => continue,
        };
        element.is_reported = true;
        let shown = element.attempt.into_iter().chain([read]).collect_vec();
        let sentence = || format!("{} returned {noun} {}{why}.", history.subject(read), brief(value));
        found.add(class, &shown, sentence);
    }
}

/// Formats quantiles of the time from when an element was known to exist until the last read without it began, as
/// Jepsen's `set-full` checker does.
fn stable_latencies(history: &History<'_>, added: &BTreeMap<&Value, Element<'_>>) -> String {
    let known = added
        .iter()
        .filter_map(|(value, element)| Some((*value, element.known_ns?)));
    let mut pending = known.collect_vec();
    let mut latencies_ms = Vec::new();
    // An element stays pending only while reads have it, so the cost is linear in the size of the reads.
    for read in history.successful("read").rev() {
        let seen: HashSet<&Value> = elements(read).iter().collect();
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
