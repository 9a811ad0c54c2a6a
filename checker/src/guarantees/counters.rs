//! Checks a counter by the bounds on each read, and then searches for a linearization.
//!
//! A read includes every addition that was acknowledged before it began, and none that began after it ended. That gives
//! a lower and an upper bound, in O(n log n). If the counter only grows, earlier reads raise the lower bound: a read is
//! not below an earlier one, and indeterminate additions that an earlier read needed stay in effect.
//!
//! The bounds do not prove linearizability, which is NP-hard here: a read between them may be no sum of the additions.
//! If a short search does not decide it, the verdict is on [`Consistency::CounterBounds`] and says so.

use std::collections::BTreeMap;

use tribunal_history::operation::pair;
use tribunal_history::time::moment;
use tribunal_history::{AnomalyClass, Event, Finding, Operation, Outcome, text};

use crate::consistency::Consistency;
use crate::engines::entries::parse_erased_entries;
use crate::engines::linearizability::initial;
use crate::engines::online::first_illegal_entry;
use crate::explanations::explain::{Anomaly, describe_client, to_drawn_operation};
use crate::guarantees::objects::{check_objects, check_paired_operations, check_within_budget};
use crate::spec::counter::{Op, Ret};
use crate::spec::erased::{Partition, Reader, restore};
use crate::spec::{Counter, Entry, Erased, Recorded as _, Spec as _};
use crate::support::budget::Budget;
use crate::verdict::{CheckError, HistoryVerdict, Options, format_key_count};

/// Steps of the search unless linearizability was requested by name: without progress, and more for each operation.
const STALLED_STEPS: u64 = 1 << 21;
const STEPS_EACH: u64 = 33;

/// Most operations in a history whose violation is also minimized by a search.
const SHORT_MAX: usize = 500;

/// Most additions that a finding shows.
const SHOWN_MAX: usize = 6;

/// Checks the bounds, and linearizability as far as the options ask for it.
pub(crate) fn check_counter_history(
    reader: &dyn Reader,
    events: &[Event],
    options: &Options,
) -> Result<HistoryVerdict, CheckError> {
    match options.consistency {
        None | Some(Consistency::Linearizable) => {}
        Some(Consistency::CounterBounds) => return check_bounds(reader, events, options),
        Some(_) => return check_objects(reader, events, options),
    }
    let operations = pair(events)?;
    let scan = |is_followed| {
        check_reads_within_bounds(
            reader,
            events,
            &operations,
            Consistency::Linearizable,
            is_followed,
            options,
        )
    };
    let mut bounded = scan(false)?;
    let steps = options.steps.min(STALLED_STEPS + STEPS_EACH * operations.len() as u64);
    let search = |steps| {
        let budget = Budget::new(steps, options.time, options.memory_bytes).yielding_after(STALLED_STEPS);
        check_within_budget(reader, events, &operations, options, budget)
    };
    if bounded.outcome == Outcome::Fail {
        // In a short history, a search may find a few operations that are enough to show the violation.
        if operations.len() <= SHORT_MAX {
            for better in search(steps / 16)?.findings {
                let is_small = better.minimised.proved_again && better.operations.len() <= SHOWN_MAX + 2;
                if let Some(own) = bounded
                    .findings
                    .iter_mut()
                    .find(|own| is_small && own.key == better.key)
                {
                    *own = Finding {
                        class: own.class,
                        ..better
                    };
                }
            }
        }
        return Ok(bounded);
    }
    if options.consistency.is_some() {
        return check_paired_operations(reader, events, &operations, options);
    }
    let searched = search(steps)?;
    if searched.outcome != Outcome::Unknown {
        return Ok(searched);
    }
    bounded = scan(true)?;
    if bounded.outcome == Outcome::Fail {
        return Ok(bounded);
    }
    bounded.detail += "; linearizability was not decided (use --consistency linearizable for a longer search)";
    Ok(bounded.for_model(Consistency::CounterBounds))
}

/// Returns the first read that no order explains, as far as a single pass over the operations can tell.
fn first_unexplained_read(partition: &Partition<'_>, operations: &[Operation]) -> Option<Anomaly> {
    let id = first_illegal_entry(partition)?.id;
    let read = &operations[id];
    let sentence = text!(
        "{} read {} from the counter at {}, but no order of the increments explains this read and the earlier ones.",
        describe_client(read).capitalized(),
        read.output,
        moment(read.invoked_ns)
    );
    Some(Anomaly::new(AnomalyClass::NotLinearizable, [id], sentence).with_key(partition.key.as_ref()))
}

/// Checks only the bounds.
fn check_bounds(reader: &dyn Reader, events: &[Event], options: &Options) -> Result<HistoryVerdict, CheckError> {
    Ok(check_reads_within_bounds(
        reader,
        events,
        &pair(events)?,
        Consistency::CounterBounds,
        false,
        options,
    )?
    .for_model(Consistency::CounterBounds))
}

/// If `is_followed`, each key also gets the check of a stream, so that the bounds never accept what a stream rejects.
fn check_reads_within_bounds(
    reader: &dyn Reader,
    events: &[Event],
    operations: &[Operation],
    model: Consistency,
    is_followed: bool,
    options: &Options,
) -> Result<HistoryVerdict, CheckError> {
    let entries = parse_erased_entries(reader, operations)?;
    let partitions = entries.partitions();
    let mut verdict = HistoryVerdict {
        partitions: partitions.len(),
        reads: entries
            .done
            .iter()
            .filter(|entry| entry.class().observed().is_some())
            .count(),
        engine: "bounds".to_owned(),
        ..HistoryVerdict::from_counts(Counter::NAME, model, operations)
    };
    verdict.detail = verdict.describe_counts();
    let violations = partitions.iter().filter_map(|partition| {
        let unexplained = || is_followed.then(|| first_unexplained_read(partition, operations))?;
        Some((
            partition,
            first_out_of_bounds_read(partition, operations).or_else(unexplained)?,
        ))
    });
    let mut violations: Vec<_> = violations.collect();
    violations.sort_by_key(|(_, anomaly)| anomaly.end(operations));
    let count = violations.len();
    for (partition, anomaly) in violations.into_iter().take(options.findings_max) {
        let finding = anomaly.into_finding(model.name(), events, partition.entries.len(), |id| {
            to_drawn_operation(reader, &operations[id])
        });
        verdict.findings.push(finding);
    }
    match count {
        0 if verdict.reads == 0 => verdict.set_outcome(Outcome::Vacuous, crate::verdict::NOTHING_OBSERVED),
        0 => verdict.set_outcome(
            Outcome::Pass,
            "every read is within the bounds that the increments allow",
        ),
        _ => verdict.set_outcome(
            Outcome::Fail,
            &format!("a read contradicts the increments on {}", format_key_count(count)),
        ),
    }
    Ok(verdict)
}

/// The least value that a read may return.
#[derive(Clone, Copy, Default)]
struct LowerBound {
    value: i128,
    /// The index of the earlier read that it follows from, if any.
    after: Option<usize>,
}

/// Sums of the additions so far. The first of each pair includes the initial value.
#[derive(Clone, Copy)]
struct AdditionSums {
    /// Positive and negative additions that were acknowledged.
    acknowledged: [i128; 2],
    /// Positive and negative additions that began.
    begun: [i128; 2],
    /// The part of the additions that began and will be acknowledged.
    certain: i128,
}

/// Returns the first read that is out of bounds.
fn first_out_of_bounds_read(partition: &Partition<'_>, operations: &[Operation]) -> Option<Anomaly> {
    let entries: Vec<Entry<Counter>> = partition.entries.iter().map(|entry| restore(entry)).collect();
    let only_grows = entries.iter().all(|entry| !matches!(entry.op, Op::Add(..0)));
    let mut moments: Vec<(u64, bool, usize)> = Vec::with_capacity(2 * entries.len());
    for (index, entry) in entries.iter().enumerate() {
        moments.push((entry.call, false, index));
        moments.extend(entry.end.map(|end| (end, true, index)));
    }
    moments.sort_unstable();
    let start = i128::from(initial::<Erased>(&partition.entries).value().as_int().unwrap_or(0));
    let mut sums = AdditionSums {
        acknowledged: [start, 0],
        begun: [start, 0],
        certain: start,
    };
    // The highest read, and the highest sum of indeterminate additions that a read needed.
    let mut highest = LowerBound {
        value: start,
        after: None,
    };
    let mut needed = LowerBound::default();
    let mut open = BTreeMap::new();
    for (_, is_end, index) in moments {
        let entry = &entries[index];
        match (entry.op, entry.ret, is_end) {
            (Op::Add(amount), _, true) => sums.acknowledged[usize::from(amount < 0)] += i128::from(amount),
            (Op::Add(amount), _, false) => {
                sums.begun[usize::from(amount < 0)] += i128::from(amount);
                sums.certain += if entry.is_required() { amount.into() } else { 0 };
            }
            (Op::Read, Some(_), false) => {
                let value = sums.acknowledged[0] + needed.value;
                let floor = if highest.value > value {
                    highest
                } else {
                    LowerBound { value, ..needed }
                };
                open.insert(index, (sums.acknowledged, floor));
            }
            (Op::Read, Some(Ret::Sum(sum)), true) => {
                let (acknowledged, floor) = open.remove(&index)?;
                let least = acknowledged[0] + sums.begun[1];
                let most = acknowledged[1] + sums.begun[0];
                let floor = if sum < least || !only_grows {
                    LowerBound {
                        value: least,
                        after: None,
                    }
                } else {
                    floor
                };
                if !(floor.value..=most).contains(&sum) {
                    let anomaly = out_of_bounds_anomaly(&entries, operations, index, (sum, floor, most));
                    return Some(anomaly.with_key(partition.key.as_ref()));
                }
                for (floor, value) in [(&mut highest, sum), (&mut needed, sum - sums.certain)] {
                    if value > floor.value {
                        *floor = LowerBound {
                            value,
                            after: Some(index),
                        };
                    }
                }
            }
            (Op::Read, ..) => {}
        }
    }
    None
}

/// Describes the read at `index`, which returned `sum`.
fn out_of_bounds_anomaly(
    entries: &[Entry<Counter>],
    operations: &[Operation],
    index: usize,
    (sum, floor, most): (i128, LowerBound, i128),
) -> Anomaly {
    let read = &entries[index];
    let earlier = floor.after.filter(|_| sum < floor.value).map(|index| &entries[index]);
    let is_relevant = |add: &&Entry<Counter>| add.op != Op::Read && !read.precedes(add);
    let additions = entries.iter().filter(is_relevant).count();
    let mut shown: Vec<usize> = entries
        .iter()
        .rev()
        .filter(is_relevant)
        .take(SHOWN_MAX)
        .map(|add| add.id)
        .collect();
    shown.extend([read].into_iter().chain(earlier).map(|entry| entry.id));
    let (class, why) = match earlier.map(|earlier| &operations[earlier.id]) {
        Some(earlier) => {
            let who = describe_client(earlier);
            let at = moment(earlier.completed_ns.unwrap_or_default());
            let why = text!(
                "{who} had read {} at {at}, so with the increments since then it was at least {}",
                earlier.output,
                floor.value
            );
            (AnomalyClass::StaleRead, why)
        }
        None if sum < floor.value => {
            let why = text!(
                "the increments acknowledged before the read add up to at least {}",
                floor.value
            );
            // The additions are lost if no later read makes up for them.
            let is_back = |later: &Entry<Counter>| matches!(later.ret, Some(Ret::Sum(sum)) if sum >= floor.value);
            let mut later = entries[index + 1..]
                .iter()
                .filter(|later| later.op == Op::Read && later.is_required());
            let is_lost = later.clone().next().is_some() && !later.any(is_back);
            (
                if is_lost {
                    AnomalyClass::LostWrite
                } else {
                    AnomalyClass::StaleRead
                },
                why,
            )
        }
        None => {
            let why = text!("all increments sent by then add up to at most {most}");
            (AnomalyClass::PhantomValue, why)
        }
    };
    let operation = &operations[read.id];
    let who = describe_client(operation).capitalized();
    let at = moment(operation.invoked_ns);
    Anomaly::new(
        class,
        shown,
        text!("{who} read {sum} from the counter at {at}, but {why}."),
    )
    .with_confirmation(additions <= SHOWN_MAX)
}
