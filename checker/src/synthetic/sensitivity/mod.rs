//! Measures the sensitivity of a passing check: errors are injected into the history, and it is checked again.
//!
//! After a pass, the order that explains the history is changed as one of three errors would have changed it, and the
//! results are replaced by those that clients would have got:
//!
//! - **stale read**: a read returns a state from before a change that had ended when the read began;
//! - **lost acknowledgement**: an acknowledged change never took effect, and later reads do not show it;
//! - **duplicated effect**: a change takes effect again, after a later one.
//!
//! Each changed history is checked by an engine. The error was *caught* if the history is not linearizable. One that is
//! not caught shows a place that no operation observed: an error there would have gone unnoticed. This says how much a
//! pass is worth; it does not change the verdict.
//!
//! A history of etcd is checked by its revisions, and the new results hold as much as its clients had recorded.
//! Transactions have errors of their own: see [`Mutation::OF_TRANSACTIONS`].

use std::collections::BTreeSet;

use tribunal_history::operation::pair;
use tribunal_history::{Ending, Event, Phase, Seq};

use crate::engines::entries::parse_erased_entries;
use crate::engines::linearizability::rounds::{Decision, decide};
use crate::engines::linearizability::{Linearization, initial};
use crate::etcd::revisions;
pub use crate::registry::sensitivity;
use crate::spec::erased::{Entry, Partition, Reader, reader};
use crate::spec::{Erased, EtcdKv, Recorded, Spec};
use crate::support::budget::Budget;
use crate::verdict::{CheckError, Options};

pub(crate) mod transactions;
pub(crate) mod windows;
pub(crate) mod workloads;

/// An injected error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mutation {
    /// A read returns an earlier state.
    StaleRead,
    /// An acknowledged change never took effect.
    LostAcknowledgement,
    /// A change takes effect twice.
    DuplicatedEffect,
    /// A change that took effect was reported as failed.
    FalseFailure,
}

impl Mutation {
    /// The errors injected into histories of objects.
    pub const OF_OBJECTS: [Self; 3] = [Self::StaleRead, Self::LostAcknowledgement, Self::DuplicatedEffect];

    /// The errors injected into histories of transactions, where every value is written once anyway.
    pub const OF_TRANSACTIONS: [Self; 3] = [Self::StaleRead, Self::LostAcknowledgement, Self::FalseFailure];

    /// Returns the name in the plural, for people.
    pub fn title(self) -> &'static str {
        match self {
            Self::StaleRead => "stale reads",
            Self::LostAcknowledgement => "lost writes",
            Self::DuplicatedEffect => "duplicated writes",
            Self::FalseFailure => "false failures",
        }
    }
}

/// Number of injected errors of one kind, and how many were caught.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Caught {
    /// The kind of error.
    pub mutation: Mutation,
    /// Histories with such an error.
    pub tried: usize,
    /// Those that were found to be wrong.
    pub caught: usize,
    /// Those that could not be checked within the budget.
    pub undecided: usize,
}

impl Caught {
    pub(crate) fn new(mutation: Mutation) -> Self {
        Self {
            mutation,
            tried: 0,
            caught: 0,
            undecided: 0,
        }
    }
}

/// The injected errors that a check of this history detects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sensitivity {
    /// The results, by kind of error.
    pub caught: Vec<Caught>,
    /// Number of objects; of lists, where transactions are on several.
    pub keys: usize,
    /// Keys that were used before the faults were healed, and not read afterwards; none if the history has no such moment,
    /// or if keys are not separate objects.
    pub unread_after_heal: Option<Vec<String>>,
}

/// Like [`sensitivity`], for a custom specification.
pub fn of<S: Recorded>(events: &[Event], each: usize, options: &Options) -> Result<Option<Sensitivity>, CheckError> {
    measure_with_decider(reader::<S>(), events, each, options, &|partitions, budget| {
        decide(partitions, budget).decisions
    })
}

/// Like [`sensitivity`], for an etcd, which is checked by its revisions.
pub(crate) fn measure_etcd(
    events: &[Event],
    each: usize,
    options: &Options,
) -> Result<Option<Sensitivity>, CheckError> {
    measure_with_decider(reader::<EtcdKv>(), events, each, options, &|partitions, budget| {
        revisions::decide_partitions(partitions, options.owns_store, budget)
    })
}

/// Decides partitions within a budget.
type DecideFn<'a> = dyn Fn(&[Partition<'_>], &mut Budget) -> Vec<Decision> + 'a;

pub(crate) fn measure_with_decider(
    reader: &dyn Reader,
    events: &[Event],
    each: usize,
    options: &Options,
    decide: &DecideFn<'_>,
) -> Result<Option<Sensitivity>, CheckError> {
    let mut budget = Budget::new(options.steps, options.time, options.memory_bytes);
    let operations = pair(events)?;
    let entries = parse_erased_entries(reader, &operations)?;
    let partitions = entries.partitions();
    let mut explained: Vec<LinearizedPartition<'_>> = Vec::with_capacity(partitions.len());
    let decisions = decide(&partitions, &mut budget);
    for (partition, decision) in partitions.iter().zip(decisions) {
        match decision {
            Decision::Linearizable(order) => explained.push(LinearizedPartition {
                reader,
                partition,
                order,
            }),
            _ => return Ok(None),
        }
    }

    // Each kind of error gets its share of the time, so that a slow one does not crowd out the others.
    let mut caught = Vec::new();
    for mutation in Mutation::OF_OBJECTS {
        let kinds_left = (Mutation::OF_OBJECTS.len() - caught.len()) as u32;
        let mut share = Budget::new(
            budget.steps_left(),
            budget.time_left().map(|left| left / kinds_left),
            options.memory_bytes,
        );
        caught.push(run_injections(&explained, mutation, each, decide, &mut share));
        budget.spend(share.steps_used());
    }
    if budget.time_left().is_some_and(|left| left.is_zero()) && caught.iter().all(|kind| kind.tried == 0) {
        return Ok(None);
    }

    let healed = events.iter().find_map(|event| match event {
        Event::Phase(phase) if phase.phase == Phase::Heal => Some(phase.seq),
        _ => None,
    });
    let read_after = |healed: Seq| -> BTreeSet<&str> {
        let reads = partitions.iter().filter(|partition| {
            partition.entries.iter().any(|entry| {
                entry.call > healed.0
                    && operations[entry.id].ending == Ending::Ok
                    && entry.ret.as_ref().is_some_and(|ret| reader.observes(&entry.op, ret))
            })
        });
        reads.filter_map(|partition| partition.key.as_deref()).collect()
    };
    let has_keys = partitions.iter().any(|partition| partition.key.is_some());
    let unread_after_heal = healed.filter(|_| has_keys).map(|healed| {
        let read = read_after(healed);
        // This counts the keys that met the faults of the schedule. The quorum probes come later, with keys of their own.
        let exposed = partitions
            .iter()
            .filter(|partition| partition.entries.iter().any(|entry| entry.call < healed.0));
        let keys = exposed.filter_map(|partition| partition.key.clone());
        keys.filter(|key| !read.contains(key.as_str())).collect()
    });
    Ok(Some(Sensitivity {
        caught,
        keys: partitions.len(),
        unread_after_heal,
    }))
}

/// A partition with a legal order of its operations.
struct LinearizedPartition<'a> {
    reader: &'a dyn Reader,
    partition: &'a Partition<'a>,
    order: Linearization,
}

/// Steps for checking one changed history: a few seconds of search at most.
const STEPS_EACH: u64 = 5_000_000;

fn run_injections(
    explained: &[LinearizedPartition<'_>],
    mutation: Mutation,
    each: usize,
    decide: &DecideFn<'_>,
    budget: &mut Budget,
) -> Caught {
    let mut result = Caught::new(mutation);
    let total: usize = explained.iter().map(|one| one.order.len()).sum();
    if total == 0 || each == 0 {
        return result;
    }
    // The indexes are spread evenly over the history; from each, the first one is taken where the error is possible.
    let mut begin = 0;
    let mut due = 0;
    for one in explained {
        let end = begin + one.order.len();
        // The same error is injected only once, however short the history is.
        let mut unused = 0;
        while due < each && due * total / each < end {
            if budget.reached(0).is_some() {
                return result;
            }

            let from = (due * total / each).saturating_sub(begin).max(unused);
            due += 1;
            let Some((index, entries)) = one.inject_error(mutation, from, budget) else {
                continue;
            };
            unused = index + 1;
            result.tried += 1;
            let partition = [Partition::new(one.partition.key.clone(), &entries)];
            let mut share = budget.share(STEPS_EACH);
            match decide(&partition, &mut share).first() {
                Some(Decision::NotLinearizable) => result.caught += 1,
                Some(Decision::Linearizable(_)) => {}
                Some(Decision::Refuted(_) | Decision::Unknown { .. }) | None => result.undecided += 1,
            }
            budget.spend(share.steps_used());
        }
        begin = end;
    }
    result
}

impl LinearizedPartition<'_> {
    fn entry(&self, index: usize) -> &Entry {
        self.partition.entries[self.order[index] as usize]
    }

    /// Injects the error at the first index from `from` on where it is possible. Returns the index and the entries.
    fn inject_error(&self, mutation: Mutation, from: usize, budget: &Budget) -> Option<(usize, Vec<Entry>)> {
        // Copying a large state is slow, so go straight to an operation that can have the error.
        let needs_read = mutation == Mutation::StaleRead;
        let until = self.order.len().min(from + LOOK_AHEAD);
        let is_read = |entry: &Entry| {
            entry
                .ret
                .as_ref()
                .is_some_and(|ret| self.reader.observes(&entry.op, ret))
        };
        let from = (from..until).find(|index| !needs_read || is_read(self.entry(*index)))?;

        // The states before each index, kept only from shortly before `from` on, since a history may be long.
        let mut state: Erased = initial(&self.partition.entries);
        let mut past: Vec<Erased> = Vec::new();
        let begin = if needs_read {
            from.saturating_sub(LOOK_BACK)
        } else {
            from
        };
        for index in 0..until {
            if index >= begin {
                if budget.reached(0).is_some() {
                    return None;
                }
                past.push(state.clone());
            }
            if !self.entry(index).step(&mut state) {
                return None;
            }
            if index < from {
                continue;
            }
            let before = past.last()?;
            let found = match mutation {
                Mutation::StaleRead => self.inject_stale_read(index, before, &state, &past, begin),
                Mutation::LostAcknowledgement if state != *before && self.entry(index).is_required() => {
                    self.replay_from_state(index + 1, before.clone(), state.clone(), budget)
                }
                Mutation::DuplicatedEffect if state != *before && self.entry(index).is_required() => {
                    self.duplicate_operation(index, state.clone(), budget)
                }
                Mutation::LostAcknowledgement | Mutation::DuplicatedEffect | Mutation::FalseFailure => None,
            };
            if let Some(entries) = found {
                return Some((index, entries));
            }
        }
        None
    }

    /// Changes the read at `index` to return the state from before the last change that had ended when it began and
    /// that affects its result.
    fn inject_stale_read(
        &self,
        index: usize,
        before: &Erased,
        after: &Erased,
        past: &[Erased],
        begin: usize,
    ) -> Option<Vec<Entry>> {
        let read = self.entry(index);
        let ret = read.ret.as_ref()?;
        if before != after || !read.is_required() || !self.reader.observes(&read.op, ret) {
            return None;
        }
        // Where all keys are one object, the last change may have been to another key.
        let stale = (begin..index).rev().find_map(|earlier| {
            let old = &past[earlier - begin];
            if *old == past[earlier + 1 - begin] || !self.entry(earlier).precedes(read) {
                return None;
            }
            let mut state = old.clone();
            let stale = self.reader.answer_as_told(&mut state, &read.op, ret);
            (stale != *ret && state == *old).then_some(stale)
        })?;
        let mut entries = self.partition.to_vec();
        entries[self.order[index] as usize].ret = Some(stale);
        Some(entries)
    }

    /// Repeats the operation at `index` after the next change that makes the repetition visible.
    fn duplicate_operation(&self, index: usize, mut state: Erased, budget: &Budget) -> Option<Vec<Entry>> {
        let again = &self.entry(index).op;
        for later in index + 1..self.order.len().min(index + LOOK_AHEAD) {
            let before = state.clone();
            if budget.reached(0).is_some() || !self.entry(later).step(&mut state) {
                return None;
            }
            if state == before {
                continue;
            }
            let mut twice = state.clone();
            twice.invoke(again);
            if twice != state {
                return self.replay_from_state(later + 1, twice, state, budget);
            }
        }
        None
    }

    /// Returns the entries with the results that clients would have got from `index` on if the object had held `other`
    /// instead of `state`, until the two are equal again. `None` if the time runs out.
    fn replay_from_state(
        &self,
        index: usize,
        mut other: Erased,
        mut state: Erased,
        budget: &Budget,
    ) -> Option<Vec<Entry>> {
        let mut entries = self.partition.to_vec();
        for &at in &self.order[index.min(self.order.len())..] {
            if other == state {
                break;
            }
            if budget.reached(0).is_some() {
                return None;
            }
            let entry = &self.partition.entries[at as usize];
            entry.step(&mut state);
            match &entry.ret {
                Some(ret) => {
                    if let Some(corrected) = self.reader.corrected(&mut other, &entry.op, ret) {
                        entries[at as usize].ret = Some(corrected);
                    }
                }
                None => {
                    other.invoke(&entry.op);
                }
            }
        }
        Some(entries)
    }
}

/// Number of steps back in which a stale read looks for a change.
const LOOK_BACK: usize = 64;

/// Number of steps ahead in which an index is looked for where an error is possible.
const LOOK_AHEAD: usize = 64;
