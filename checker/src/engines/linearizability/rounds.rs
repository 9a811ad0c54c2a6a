//! Shares a budget among all partitions.
//!
//! A partition that [`zones`], [`queues`] or the greedy linearization ([`greedy`]) can decide costs no search. Every
//! other one gets the same number of steps in a round, and twice as many in the next. So a partition without a
//! linearization is found although another one is hard: each gets at most about four times the steps that it takes.
//!
//! ```text
//! key   needs         round 1 (16k)   round 2 (32k)
//! x     10k steps     linearizable
//! y     40k steps     paused          not linearizable
//! z     10^9 steps    paused          paused, then reported as unknown
//! ```
//!
//! Before a search goes on, the part of the history where it got stuck is tried by itself ([`window`]), for at most as
//! many steps.

use std::collections::BTreeSet;
use std::fmt;
use std::panic::resume_unwind;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;

use super::keys::cpu_count;
use super::{
    Answer, CertificateError, Entry, HardSpot, Linearization, Partition, Search, Wgl, chain, elements, greedy, queues,
    strings, window, zones,
};
use crate::spec::erased::{self, erase};
use crate::spec::{Erased, Spec};
use crate::support::budget::{Budget, Limit};
use crate::support::sort::sort_by_number;

/// Steps for each partition in the first round: enough for most, in well under a millisecond or two.
const FIRST_ROUND_STEPS: u64 = 1 << 14;

/// Minimum number of steps for each operation in a round. Correct histories with five values and 20 clients, which are
/// hard, take up to 11 for each operation; a second search that begins before that only costs.
const STEPS_EACH_MIN: u64 = 24;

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
    fn from_engine_result<S: Spec>(entries: &[&Entry<S>], answer: Answer) -> Self {
        match answer {
            Answer::Linearizable(order) => {
                Linearization::new(entries, order).map_or_else(Self::Refuted, Self::Linearizable)
            }
            Answer::NotLinearizable => Self::NotLinearizable,
        }
    }

    /// Replays the order of a rewritten history on the original one, so that a pass does not rest on the rewriting.
    fn replay_on<S: Spec>(&mut self, original: &[&Entry<S>]) {
        if let Self::Linearizable(order) = self {
            *self = Self::from_engine_result(original, Answer::Linearizable(order.to_vec()));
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
    /// The order of appends in the reads of a string ([`strings`]).
    Strings,
    /// Prefixes of a list ([`super::prefix_conflict`]).
    Lists,
    /// The order of a queue ([`queues`]).
    Queues,
    /// The chain of reads of a set, and elements that it lacks ([`elements`]).
    Elements,
    /// The greedy linearization ([`greedy`]).
    Greedy,
    /// The depth-first search (`wgl`).
    DepthFirst,
}

impl fmt::Display for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Revisions => "revisions",
            Self::Zones => "zones",
            Self::Strings => "strings",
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
    // Try the cheap engines first. Threads are used only if the steps cannot run out, since otherwise scheduling would
    // decide which partitions get them.
    let operations: usize = partitions.iter().map(|partition| partition.entries.len()).sum();
    let steps = partitions
        .iter()
        .map(|partition| max_steps_before_rounds(partition.entries.len()));
    let use_threads = operations >= PARALLEL_OPERATIONS_MIN && budget.steps_left() >= steps.sum();
    let quick_results = map_in_parallel(
        &mut (0..partitions.len()),
        use_threads,
        budget,
        &|index: usize, budget: &mut Budget| (index, decide_before_rounds(&partitions[index].entries, budget)),
    );

    let mut undecided: Vec<(usize, UndecidedPartition)> = Vec::new();
    let mut decided = DecidedPartitions {
        decisions: partitions.iter().map(|_| None).collect(),
        engines: BTreeSet::new(),
        illegal: false,
    };
    for (index, quick_result) in quick_results {
        match quick_result {
            Ok((decision, engine)) => decided.record_decision(index, decision, engine),
            Err(pending) => undecided.push((index, pending)),
        }
    }

    // Threads return their results in any order.
    undecided.sort_by_key(|(index, _)| *index);
    let mut all = search_in_rounds(&undecided, decided, budget);
    for (index, _) in undecided.iter().filter(|(_, pending)| pending.is_rewritten) {
        all.decisions[*index].replay_on(&partitions[*index].entries);
    }
    all
}

/// A partition that must be searched.
#[derive(Default)]
struct UndecidedPartition {
    entries: Vec<erased::Entry>,
    /// True if the entries are those of a register that stands for a string.
    is_rewritten: bool,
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
    fn record_decision(&mut self, index: usize, decision: Decision, engine: Engine) {
        self.illegal |= decision == Decision::NotLinearizable;
        self.engines.insert(engine);
        self.decisions[index] = Some(decision);
    }
}

/// Searches the undecided partitions in rounds.
fn search_in_rounds(
    undecided: &[(usize, UndecidedPartition)],
    mut decided: DecidedPartitions,
    budget: &mut Budget,
) -> Decisions {
    let mut limit = budget.reached(0);
    let partitions: Vec<erased::Partition<'_>> = undecided
        .iter()
        .map(|(_, pending)| Partition::new(None, &pending.entries))
        .collect();
    let mut searches: Vec<PartitionSearch<'_>> = undecided
        .iter()
        .zip(&partitions)
        .map(|((index, pending), partition)| PartitionSearch::new(*index, pending.blocked, partition))
        .collect();

    // One violation settles the verdict, but every partition gets one round, so that the report names the easy ones.
    let mut is_first_round = true;
    let mut steps = FIRST_ROUND_STEPS;
    while !searches.is_empty() && (is_first_round || !decided.illegal) && limit.is_none() {
        let held = searches.iter().map(PartitionSearch::memory_bytes);
        let round = SearchRound {
            steps,
            held: AtomicU64::new(held.fold(0, u64::saturating_add)),
        };
        let use_threads = searches.len() > 1 && round.can_run_in_parallel(&searches, budget);
        let mut progress = map_in_parallel(
            &mut searches.into_iter(),
            use_threads,
            budget,
            &|search, budget: &mut Budget| round.resume_search(search, budget),
        );

        sort_by_number(&mut progress, |(index, _)| *index as u64);
        searches = Vec::new();
        for (index, progress) in progress {
            match progress {
                RoundResult::Finished(decision) => decided.record_decision(index, decision, Engine::DepthFirst),
                RoundResult::Paused(search, reached) => {
                    limit = limit.or(reached);
                    searches.push(search);
                }
            }
        }

        is_first_round = false;
        steps = steps.saturating_mul(2);
    }

    // The remaining searches were stopped by a limit, or by a violation in another partition.
    for search in searches {
        if search.steps() > 0 {
            decided.engines.insert(Engine::DepthFirst);
        }
        decided.decisions[search.index] = Some(search.unknown_decision(limit));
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
    window_steps: u64,
    /// The steps of the search when it last got further.
    steps_at_progress: u64,
}

/// Steps between two checks of the clock and the memory.
const STEPS_BETWEEN_CHECKS: u64 = 1 << 15;

impl<'a> PartitionSearch<'a> {
    fn new(index: usize, blocked: Option<u32>, partition: &'a erased::Partition<'a>) -> Self {
        Self {
            index,
            partition,
            search: None,
            blocked,
            window_steps: 0,
            steps_at_progress: 0,
        }
    }

    /// Runs for `steps` more steps, checking the budget now and then; `held` is the memory that everything else holds.
    fn advance(&mut self, steps: u64, held: u64, budget: &mut Budget) -> Result<Option<Answer>, Limit> {
        // A violation is usually close to where the last round got stuck, and a window around it is cheap to search.
        if let Some(blocked) = self.search.as_ref().and_then(|search| search.hard_spot().blocked) {
            let steps = steps.min(budget.steps_left());
            let (part, steps) = window::refutes(&self.partition.entries, blocked, window::WRITES_MAX, steps);
            budget.spend(steps);
            self.window_steps += steps;
            if part.is_some() {
                return Ok(Some(Answer::NotLinearizable));
            }
        }

        let start = || Box::new(Wgl::new(self.partition).with_memory_limit(budget.memory_limit()));
        let search = self.search.get_or_insert_with(start);
        let until = search.steps().saturating_add(steps);
        while search.steps() < until {
            let before = search.steps();
            let hard_spot = search.hard_spot();
            let answer = search.advance((until - before).min(STEPS_BETWEEN_CHECKS).min(budget.steps_left()));
            budget.spend(search.steps() - before);

            if answer.is_some() {
                return Ok(answer);
            }
            if let Some(limit) = budget.reached(held.saturating_add(search.memory_bytes())) {
                return Err(limit);
            }
            if search.hard_spot() != hard_spot {
                self.steps_at_progress = search.steps();
            } else if budget.is_stalled_after(search.steps() - self.steps_at_progress) {
                return Err(Limit::Steps);
            }
        }
        Ok(None)
    }

    fn memory_bytes(&self) -> u64 {
        self.search.as_ref().map_or(0, |search| search.memory_bytes())
    }

    fn steps(&self) -> u64 {
        self.window_steps + self.search.as_ref().map_or(0, |search| search.steps())
    }

    /// Returns the decision on a search that was stopped, by `limit` or because another partition is illegal.
    fn unknown_decision(&self, limit: Option<Limit>) -> Decision {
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
struct SearchRound {
    /// Steps for each partition, unless its length requires more.
    steps: u64,
    /// The memory that all searches hold, in bytes.
    held: AtomicU64,
}

/// The result of a search after a round. One that is over frees its memory at once.
enum RoundResult<'a> {
    /// It has decided, or exceeds the memory limit.
    Finished(Decision),
    /// It continues in the next round, unless a limit was reached.
    Paused(PartitionSearch<'a>, Option<Limit>),
}

/// Maximum memory that a search takes for a step or an operation, in bytes, roughly.
const BYTES_EACH: u64 = 512;

impl SearchRound {
    fn step_allowance(&self, search: &PartitionSearch<'_>) -> u64 {
        self.steps.max(first_round_steps(search.partition.entries.len()))
    }

    /// Returns true if no limit of steps or memory can be reached in this round, and it is worth more than one thread.
    fn can_run_in_parallel(&self, searches: &[PartitionSearch<'_>], budget: &Budget) -> bool {
        let operations: usize = searches.iter().map(|search| search.partition.entries.len()).sum();
        // The search of a part of the history may take as many.
        let steps = searches
            .iter()
            .map(|search| 2 * self.step_allowance(search))
            .fold(0, u64::saturating_add);
        let bytes = steps.saturating_add(operations as u64).saturating_mul(BYTES_EACH);
        let held = self.held.load(Ordering::Relaxed).saturating_add(bytes);
        operations >= PARALLEL_OPERATIONS_MIN && budget.steps_left() > steps && budget.reached(held).is_none()
    }

    fn resume_search<'a>(&self, mut search: PartitionSearch<'a>, budget: &mut Budget) -> (usize, RoundResult<'a>) {
        // Take this search's memory out of the total while it runs. It is added back only if the search is paused.
        let own = search.memory_bytes();
        let others = self.held.fetch_sub(own, Ordering::Relaxed).saturating_sub(own);

        let reached = match budget.reached(others.saturating_add(own)) {
            Some(limit) => Some(limit),
            None => match search.advance(self.step_allowance(&search), others, budget) {
                Ok(Some(answer)) => {
                    return (
                        search.index,
                        RoundResult::Finished(Decision::from_engine_result(&search.partition.entries, answer)),
                    );
                }
                // Dropping this search frees its memory, so the other partitions can still be decided.
                Err(Limit::Memory) => {
                    return (
                        search.index,
                        RoundResult::Finished(search.unknown_decision(Some(Limit::Memory))),
                    );
                }
                reached => reached.err(),
            },
        };

        self.held.fetch_add(search.memory_bytes(), Ordering::Relaxed);
        (search.index, RoundResult::Paused(search, reached))
    }
}

/// The number of operations from which a second thread is worth its start.
const PARALLEL_OPERATIONS_MIN: usize = 1 << 13;

/// Calls `work` for each of `items`. If `use_threads`, all processors share them, and the results come in any order.
/// Partitions are independent, so the results do not depend on which thread finds them, as long as no limit is near.
fn map_in_parallel<T: Send, R: Send>(
    items: &mut (dyn Iterator<Item = T> + Send),
    use_threads: bool,
    budget: &mut Budget,
    work: &(dyn Fn(T, &mut Budget) -> R + Sync),
) -> Vec<R> {
    let helpers = match use_threads {
        true => cpu_count() - 1,
        false => 0,
    };
    if helpers == 0 {
        return items.map(|item| work(item, budget)).collect();
    }

    let items = Mutex::new(items);
    let next = || items.lock().unwrap_or_else(PoisonError::into_inner).next();
    let run_worker = |mut budget: Budget| {
        let done: Vec<R> = std::iter::from_fn(next).map(|item| work(item, &mut budget)).collect();
        (done, budget.steps_used())
    };
    let share = || budget.share(u64::MAX);

    let results = thread::scope(|scope| {
        let helpers: Vec<_> = (0..helpers).map(|_| scope.spawn(|| run_worker(share()))).collect();
        let mut results = vec![run_worker(share())];
        results.extend(
            helpers
                .into_iter()
                .map(|helper| helper.join().unwrap_or_else(|panic| resume_unwind(panic))),
        );
        results
    });

    // Each thread counted its steps in its own budget, so charge them to the shared one.
    results
        .into_iter()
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

/// Returns the steps that `decide_before_rounds` may take for this many operations.
fn max_steps_before_rounds(operations: usize) -> u64 {
    greedy_steps(operations) + first_round_steps(operations)
}

/// Tries the specialized engines, the greedy linearization and a window, in that order.
fn decide_before_rounds<S: Spec>(
    entries: &[&Entry<S>],
    budget: &mut Budget,
) -> Result<(Decision, Engine), UndecidedPartition> {
    // No round runs once the budget is spent, so the entries need not be copied.
    if budget.reached(0).is_some() {
        return Err(UndecidedPartition::default());
    }

    // Each specialized engine returns `None` if it cannot decide these operations.
    let decided = zones::decide(entries).map(|answer| (answer, Engine::Zones));
    let decided = decided.or_else(|| queues::decide(entries).map(|answer| (answer, Engine::Queues)));
    let is_missing = || elements::missing(entries).map(|_| (Answer::NotLinearizable, Engine::Elements));
    let in_chain = || {
        Some((
            chain::decide_grow_only_set(entries)?.map_or(Answer::NotLinearizable, Answer::Linearizable),
            Engine::Elements,
        ))
    };
    let decided = decided.or_else(in_chain).or_else(is_missing);

    if let Some((answer, engine)) = decided {
        budget.spend(entries.len() as u64);
        return Ok((answer.into(), engine));
    }

    if let Some(register) = strings::as_register(entries) {
        let (mut decision, _) =
            decide_before_rounds(&Vec::from_iter(&register), budget).map_err(|pending| UndecidedPartition {
                is_rewritten: true,
                ..pending
            })?;
        decision.replay_on(entries);
        return Ok((decision, Engine::Strings));
    }

    let undecided = |blocked| UndecidedPartition {
        entries: entries.iter().map(|entry| erase(entry)).collect(),
        is_rewritten: false,
        blocked,
    };
    if budget.steps_left() < greedy_steps(entries.len()) {
        // The few steps that are left are for a search that can say what was hard.
        return Err(undecided(None));
    }

    let (order, steps) = greedy::walk(entries);
    budget.spend(steps);
    match order {
        Ok(order) => Ok((
            Decision::from_engine_result(entries, Answer::Linearizable(order)),
            Engine::Greedy,
        )),
        Err(stuck) if stuck.is_refuted => Ok((Decision::NotLinearizable, Engine::Lists)),
        Err(stuck) => (stuck
            .blocked
            .and_then(|blocked| refute_by_window(entries, blocked, budget)))
        .ok_or_else(|| undecided(stuck.blocked)),
    }
}

/// Tries the part of the history where the greedy linearization got stuck, for as many steps as a search gets in its
/// first round. Most incorrect histories are refuted here, without preparing their other operations.
fn refute_by_window<S: Spec>(entries: &[&Entry<S>], blocked: u32, budget: &mut Budget) -> Option<(Decision, Engine)> {
    let steps = first_round_steps(entries.len()).min(budget.steps_left());
    let (part, steps) = window::refutes(entries, blocked, window::WRITES_MAX, steps);
    budget.spend(steps);
    part.map(|_| (Decision::NotLinearizable, Engine::DepthFirst))
}
