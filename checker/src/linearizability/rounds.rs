//! Shares a budget among all partitions.
//!
//! A partition that [`zones`], [`queues`] or the greedy linearization ([`greedy`]) can decide costs no search. Every
//! other one gets the same number of steps in a round, and twice as many in the next. So a partition without a
//! linearization is found although another one is hard: each gets at most about four times the steps that it takes.
//!
//! Before a search goes on, the part of the history where it got stuck is tried by itself ([`window`]), for at most as
//! many steps.

use std::collections::BTreeSet;
use std::fmt;
use std::panic::resume_unwind;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;

use super::greedy::Stuck;
use super::keys::processors;
use super::{
    Answer, CertificateError, Entry, HardSpot, Linearization, Partition, Search, Wgl, chain, elements, greedy, queues,
    window, zones,
};
use crate::budget::{Budget, Limit};
use crate::sort::sort_by_number;
use crate::spec::erased::{self, erase};
use crate::spec::{Erased, Spec};

/// Steps for each partition in the first round: enough for most, in well under a millisecond or two.
const FIRST_ROUND_STEPS: u64 = 1 << 14;

/// Minimum number of steps for each operation in a round. Correct histories with five values and 20 clients, which are
/// hard, take up to 11 for each operation; a second search that begins before that only costs.
const STEPS_EACH_MIN: u64 = 24;

/// Maximum number of operations in a short partition, and the steps of the short search that it gets first.
const SHORT_MAX: usize = 512;
const SHORT_SEARCH_STEPS: u64 = 1 << 11;

/// The decision on one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// This order explains it, and was replayed.
    Linearizable(Linearization),
    /// An engine found an order that the replay refused: a bug here, or a specification that breaks its contract.
    Refuted(CertificateError),
    /// No order explains it.
    NotLinearizable,
    /// The search was given up.
    Unknown {
        /// The limit that ran out; `None` if the search ended because another partition is illegal.
        limit: Option<Limit>,
        /// Steps spent on it.
        steps: u64,
        /// The furthest point that was reached.
        hard_spot: HardSpot,
    },
}

impl Decision {
    /// Turns the response of an engine into a decision, after replaying its order.
    fn of<S: Spec>(entries: &[&Entry<S>], answer: Answer) -> Self {
        match answer {
            Answer::Linearizable(order) => {
                Linearization::new(entries, order).map_or_else(Self::Refuted, Self::Linearizable)
            }
            Answer::NotLinearizable => Self::NotLinearizable,
        }
    }
}

impl From<Answer<Linearization>> for Decision {
    fn from(answer: Answer<Linearization>) -> Self {
        match answer {
            Answer::Linearizable(order) => Self::Linearizable(order),
            Answer::NotLinearizable => Self::NotLinearizable,
        }
    }
}

/// The decisions on all partitions, and the engines that took part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decisions {
    /// By partition.
    pub decisions: Vec<Decision>,
    /// The engines that decided, or tried to.
    pub engines: BTreeSet<Engine>,
}

/// An engine that decides partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Engine {
    /// The order of revisions ([`super::revision_order`]).
    Revisions,
    /// Clusters of different values ([`zones`]).
    Zones,
    /// Prefixes of a list ([`super::prefix_conflict`]).
    Lists,
    /// The order of a queue ([`queues`]).
    Queues,
    /// The chain of reads of a set, and elements that it lacks ([`elements`]).
    Elements,
    /// The greedy linearization ([`greedy`]).
    Greedy,
    /// The depth-first search ([`super::wgl`]).
    DepthFirst,
}

#[expect(non_upper_case_globals, reason = "they were variants")]
impl Engine {
    /// The greedy linearization.
    #[deprecated(note = "it is called `Greedy`")]
    pub const Straight: Self = Self::Greedy;
    /// The breadth-first search.
    #[deprecated(note = "the depth-first search decides what it did")]
    pub const BreadthFirst: Self = Self::DepthFirst;
}

impl fmt::Display for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Revisions => "revisions",
            Self::Zones => "zones",
            Self::Lists => "lists",
            Self::Queues => "queues",
            Self::Elements => "elements",
            Self::Greedy => "greedy",
            Self::DepthFirst => "wgl",
        })
    }
}

/// Decides every partition within `budget`. Once one of them has no linearization, the others get the rest of that
/// round and no further one.
///
/// Everything but the searches is compiled for `S`, so that it is fast; searches are compiled once, for [`Erased`].
pub fn decide<S: Spec>(partitions: &[Partition<'_, S>], budget: &mut Budget) -> Decisions {
    let operations: usize = partitions.iter().map(|partition| partition.entries.len()).sum();
    let steps = partitions.iter().map(|partition| most_steps(partition.entries.len()));
    let is_long = operations >= PARALLEL_OPERATIONS_MIN && budget.steps_left() >= steps.sum();
    let easy = in_parallel(
        &mut (0..partitions.len()),
        is_long,
        budget,
        &|index: usize, budget: &mut Budget| match budget.reached(0) {
            None => (index, without_search(&partitions[index], budget)),
            Some(_) => (index, Err(None)),
        },
    );
    let mut all: Vec<UndecidedPartition> = Vec::new();
    let mut decided = DecidedPartitions {
        decisions: partitions.iter().map(|_| None).collect(),
        engines: BTreeSet::new(),
        illegal: false,
    };
    let is_over = budget.reached(0).is_some();
    for (index, easy) in easy {
        match easy {
            Ok((decision, engine)) => decided.note(index, decision, engine),
            Err(blocked) => all.push(UndecidedPartition {
                index,
                entries: match is_over {
                    true => Vec::new(),
                    false => partitions[index].entries.iter().map(|entry| erase(entry)).collect(),
                },
                blocked,
            }),
        }
    }
    all.sort_by_key(|one| one.index);
    search(&all, decided, budget)
}

/// A partition that must be searched.
struct UndecidedPartition {
    index: usize,
    entries: Vec<erased::Entry>,
    /// The entry that the greedy linearization could not get past, if it was tried.
    blocked: Option<u32>,
}

/// The decisions so far.
struct DecidedPartitions {
    /// By partition.
    decisions: Vec<Option<Decision>>,
    engines: BTreeSet<Engine>,
    /// True if some partition has no linearization.
    illegal: bool,
}

impl DecidedPartitions {
    fn note(&mut self, index: usize, decision: Decision, engine: Engine) {
        self.illegal |= decision == Decision::NotLinearizable;
        self.engines.insert(engine);
        self.decisions[index] = Some(decision);
    }
}

/// Searches the undecided partitions in rounds.
fn search(all: &[UndecidedPartition], mut decided: DecidedPartitions, budget: &mut Budget) -> Decisions {
    let mut limit = budget.reached(0);
    let partitions: Vec<erased::Partition<'_>> = all.iter().map(|one| Partition::new(None, &one.entries)).collect();
    let mut searched: Vec<PartitionSearch<'_>> = all
        .iter()
        .zip(&partitions)
        .map(|(one, partition)| PartitionSearch::new(one, partition))
        .collect();
    // One violation settles the verdict, but every partition gets one round, so that the report names the easy ones.
    let mut is_first_round = true;
    let mut steps = FIRST_ROUND_STEPS;
    while !searched.is_empty() && (is_first_round || !decided.illegal) && limit.is_none() {
        let held = searched.iter().map(PartitionSearch::memory_bytes);
        let round = Round {
            steps,
            held: AtomicU64::new(held.fold(0, u64::saturating_add)),
        };
        let is_long = searched.len() > 1 && round.has_room(&searched, budget);
        let mut progress = in_parallel(
            &mut searched.into_iter(),
            is_long,
            budget,
            &|one, budget: &mut Budget| round.resume(one, budget),
        );
        sort_by_number(&mut progress, |(index, _)| *index as u64);
        searched = Vec::new();
        for (index, progress) in progress {
            match progress {
                Progress::Finished(decision) => decided.note(index, decision, Engine::DepthFirst),
                Progress::Paused(one, reached) => {
                    limit = limit.or(reached);
                    searched.push(one);
                }
            }
        }
        is_first_round = false;
        steps = steps.saturating_mul(2);
    }
    for one in searched {
        if one.steps() > 0 {
            decided.engines.insert(Engine::DepthFirst);
        }
        decided.decisions[one.index] = Some(one.unknown(limit));
    }
    Decisions {
        decisions: decided
            .decisions
            .into_iter()
            .map(|decision| decision.expect("each partition was decided or given up"))
            .collect(),
        engines: decided.engines,
    }
}

/// A partition that is being searched.
struct PartitionSearch<'a> {
    index: usize,
    partition: &'a erased::Partition<'a>,
    /// Created when its turn comes.
    search: Option<Box<Wgl<'a, Erased>>>,
    /// The entry that the greedy linearization could not get past, if it was tried.
    blocked: Option<u32>,
    /// Steps spent on parts of the history.
    steps_for_parts: u64,
}

/// Steps between two checks of the clock and the memory.
const STEPS_BETWEEN_CHECKS: u64 = 1 << 15;

impl<'a> PartitionSearch<'a> {
    fn new(one: &UndecidedPartition, partition: &'a erased::Partition<'a>) -> Self {
        Self {
            index: one.index,
            partition,
            search: None,
            blocked: one.blocked,
            steps_for_parts: 0,
        }
    }

    /// Runs for `steps` more steps, checking the budget now and then; `held` is the memory that everything else holds.
    fn advance(&mut self, steps: u64, held: u64, budget: &mut Budget) -> Result<Option<Answer>, Limit> {
        if let Some(blocked) = self.search.as_ref().and_then(|search| search.hard_spot().blocked) {
            let steps = steps.min(budget.steps_left());
            let (part, steps) = window::refutes(&self.partition.entries, blocked, window::WRITES_MAX, steps);
            budget.spend(steps);
            self.steps_for_parts += steps;
            if part.is_some() {
                return Ok(Some(Answer::NotLinearizable));
            }
        }
        let start = || Box::new(Wgl::new(self.partition).with_memory_limit(budget.memory_limit()));
        let search = self.search.get_or_insert_with(start);
        let until = search.steps().saturating_add(steps);
        while search.steps() < until {
            let before = search.steps();
            let answer = search.advance((until - before).min(STEPS_BETWEEN_CHECKS).min(budget.steps_left()));
            budget.spend(search.steps() - before);
            if answer.is_some() {
                return Ok(answer);
            }
            if let Some(limit) = budget.reached(held.saturating_add(search.memory_bytes())) {
                return Err(limit);
            }
        }
        Ok(None)
    }

    fn memory_bytes(&self) -> u64 {
        self.search.as_ref().map_or(0, |search| search.memory_bytes())
    }

    fn steps(&self) -> u64 {
        self.steps_for_parts + self.search.as_ref().map_or(0, |search| search.steps())
    }

    /// Returns the decision on a search that was stopped, by `limit` or because another partition is illegal.
    fn unknown(&self, limit: Option<Limit>) -> Decision {
        let at_first = HardSpot {
            blocked: self.blocked,
            ..HardSpot::default()
        };
        Decision::Unknown {
            limit,
            steps: self.steps(),
            hard_spot: self.search.as_ref().map_or(at_first, |search| search.hard_spot()),
        }
    }
}

/// A round of all searches.
struct Round {
    /// Steps for each partition, unless its length requires more.
    steps: u64,
    /// The memory that all searches hold, in bytes.
    held: AtomicU64,
}

/// The result of a search after a round. One that is over frees its memory at once.
enum Progress<'a> {
    /// It has decided, or exceeds the memory limit.
    Finished(Decision),
    /// It continues in the next round, unless a limit was reached.
    Paused(PartitionSearch<'a>, Option<Limit>),
}

/// Maximum memory that a search takes for a step or an operation, in bytes, roughly.
const BYTES_EACH: u64 = 512;

impl Round {
    fn steps(&self, one: &PartitionSearch<'_>) -> u64 {
        self.steps.max(first_round_steps(one.partition.entries.len()))
    }

    /// Returns true if no limit of steps or memory can be reached in this round, and it is worth more than one thread.
    fn has_room(&self, searched: &[PartitionSearch<'_>], budget: &Budget) -> bool {
        let operations: usize = searched.iter().map(|one| one.partition.entries.len()).sum();
        // The search of a part of the history may take as many.
        let steps = searched
            .iter()
            .map(|one| 2 * self.steps(one))
            .fold(0, u64::saturating_add);
        let bytes = steps.saturating_add(operations as u64).saturating_mul(BYTES_EACH);
        let held = self.held.load(Ordering::Relaxed).saturating_add(bytes);
        operations >= PARALLEL_OPERATIONS_MIN && budget.steps_left() > steps && budget.reached(held).is_none()
    }

    fn resume<'a>(&self, mut one: PartitionSearch<'a>, budget: &mut Budget) -> (usize, Progress<'a>) {
        let own = one.memory_bytes();
        let others = self.held.fetch_sub(own, Ordering::Relaxed).saturating_sub(own);
        let reached = match budget.reached(others.saturating_add(own)) {
            Some(limit) => Some(limit),
            None => match one.advance(self.steps(&one), others, budget) {
                Ok(Some(answer)) => {
                    return (
                        one.index,
                        Progress::Finished(Decision::of(&one.partition.entries, answer)),
                    );
                }
                // Dropping this search frees its memory, so the other partitions can still be decided.
                Err(Limit::Memory) => return (one.index, Progress::Finished(one.unknown(Some(Limit::Memory)))),
                reached => reached.err(),
            },
        };
        self.held.fetch_add(one.memory_bytes(), Ordering::Relaxed);
        (one.index, Progress::Paused(one, reached))
    }
}

/// The number of operations from which a second thread is worth its start.
const PARALLEL_OPERATIONS_MIN: usize = 1 << 13;

/// Calls `work` for each of `items`. If `is_long`, all processors share them, and the results come in any order.
/// Partitions are independent, so the results do not depend on which thread finds them, as long as no limit is near.
fn in_parallel<T: Send, R: Send>(
    items: &mut (dyn Iterator<Item = T> + Send),
    is_long: bool,
    budget: &mut Budget,
    work: &(dyn Fn(T, &mut Budget) -> R + Sync),
) -> Vec<R> {
    let helpers = match is_long {
        true => processors() - 1,
        false => 0,
    };
    if helpers == 0 {
        return items.map(|item| work(item, budget)).collect();
    }
    let items = Mutex::new(items);
    let next = || items.lock().unwrap_or_else(PoisonError::into_inner).next();
    let take = |mut budget: Budget| {
        let done: Vec<R> = std::iter::from_fn(next).map(|item| work(item, &mut budget)).collect();
        (done, budget.steps_used())
    };
    let share = || budget.share(u64::MAX);
    let all = thread::scope(|scope| {
        let helpers: Vec<_> = (0..helpers).map(|_| scope.spawn(|| take(share()))).collect();
        let mut all = vec![take(share())];
        all.extend(
            helpers
                .into_iter()
                .map(|helper| helper.join().unwrap_or_else(|panic| resume_unwind(panic))),
        );
        all
    });
    all.into_iter()
        .flat_map(|(done, steps)| {
            budget.spend(steps);
            done
        })
        .collect()
}

/// Returns the steps that the greedy linearization of this many operations may take.
fn greedy_steps(operations: usize) -> u64 {
    (4 * greedy::STEPS_EACH * operations) as u64
}

/// Returns the steps for this many operations in the first round.
fn first_round_steps(operations: usize) -> u64 {
    FIRST_ROUND_STEPS.max(operations as u64 * STEPS_EACH_MIN)
}

/// Returns the steps that [`without_search`] may take for this many operations.
fn most_steps(operations: usize) -> u64 {
    greedy_steps(operations) + 2 * SHORT_SEARCH_STEPS + first_round_steps(operations)
}

/// Decides without a search, or returns the entry that the greedy linearization could not get past, if it was tried.
fn without_search<S: Spec>(
    partition: &Partition<'_, S>,
    budget: &mut Budget,
) -> Result<(Decision, Engine), Option<u32>> {
    let entries = &partition.entries;
    let decided = zones::decide(entries).map(|answer| (answer, Engine::Zones));
    let decided = decided.or_else(|| queues::decide(entries).map(|answer| (answer, Engine::Queues)));
    let is_missing = || elements::missing(entries).map(|_| (Answer::NotLinearizable, Engine::Elements));
    let in_chain = || {
        Some((
            chain::decide(entries)?.map_or(Answer::NotLinearizable, Answer::Linearizable),
            Engine::Elements,
        ))
    };
    let decided = decided.or_else(in_chain).or_else(is_missing);
    if let Some((answer, engine)) = decided {
        budget.spend(entries.len() as u64);
        return Ok((answer.into(), engine));
    }
    if budget.steps_left() < greedy_steps(entries.len()) {
        // The few steps that are left are for a search that can say what was hard.
        return Err(None);
    }
    let (order, steps) = greedy::walk(entries);
    budget.spend(steps);
    match order {
        Ok(order) => Ok((Decision::of(entries, Answer::Linearizable(order)), Engine::Greedy)),
        Err(stuck) if stuck.is_refuted => Ok((Decision::NotLinearizable, Engine::Lists)),
        Err(stuck) => decided_soon(entries, stuck, budget)
            .or_else(|| refuted_by_part(entries, stuck.blocked?, budget))
            .ok_or(stuck.blocked),
    }
}

/// Decides a short partition by a short search. Returns `None` if the partition is long, or harder than that.
fn decided_soon<S: Spec>(entries: &[&Entry<S>], stuck: Stuck, budget: &mut Budget) -> Option<(Decision, Engine)> {
    // If nothing grows, a part of the history is likely to contradict itself, which is tried next.
    if !stuck.grows || entries.len() > SHORT_MAX || budget.steps_left() < 2 * SHORT_SEARCH_STEPS {
        return None;
    }
    let erased: Vec<erased::Entry> = entries.iter().map(|entry| erase(entry)).collect();
    let partition = Partition::new(None, &erased);
    let mut search = Wgl::new(&partition);
    let answer = search.advance(SHORT_SEARCH_STEPS);
    budget.spend(search.steps());
    Some((Decision::of(entries, answer?), Engine::DepthFirst))
}

/// Tries the part of the history where the greedy linearization got stuck, for as many steps as a search gets in its
/// first round. Most incorrect histories are refuted here, without preparing their other operations.
fn refuted_by_part<S: Spec>(entries: &[&Entry<S>], blocked: u32, budget: &mut Budget) -> Option<(Decision, Engine)> {
    let steps = first_round_steps(entries.len()).min(budget.steps_left());
    let (part, steps) = window::refutes(entries, blocked, window::WRITES_MAX, steps);
    budget.spend(steps);
    part.map(|_| (Decision::NotLinearizable, Engine::DepthFirst))
}
