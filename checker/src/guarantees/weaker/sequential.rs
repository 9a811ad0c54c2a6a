//! Sequential consistency (Lamport, 1979): there is one order of all operations on all keys that preserves the order of
//! each client.
//!
//! This is not a local property, so keys cannot be checked separately, and it is hard in general; the search has a
//! budget. It goes depth first over the positions of all clients. Two rules make it fast on most histories: a read that
//! fits is linearized at once, since it changes nothing, and a value is not overwritten while there are reads of it to
//! come, since no value occurs twice.
//!
//! A wrong order of two writes may show only at a much later read, after the search has branched on every other key. It
//! therefore tries first the order that real time suggests, which most stores follow most of the time.

use std::collections::{BTreeMap, HashSet};

use tribunal_history::{Operation, ProcessId};

use super::values::{Action, ValueHistory};
use crate::spec::fingerprint_of;
use crate::support::budget::{Budget, Limit};

/// The result of a search.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum OrderResult {
    /// An order of indexes into [`ValueHistory::done`] that explains everything.
    Order(Vec<usize>),
    /// There is no such order. Holds the operations that could not be linearized where the search got furthest.
    None(Vec<usize>),
    /// The budget ran out.
    Open(Limit),
}

/// Operations that must be linearized in order.
#[derive(Default)]
struct OperationChain {
    operations: Vec<usize>,
    /// The chain waits until another one has reached a position.
    after: Option<(usize, usize)>,
}

struct SearchFrame {
    /// Chains whose next operation is a write that fits.
    choices: std::vec::IntoIter<usize>,
    /// The operations linearized since the previous frame: the chain, and the previous value of the key.
    log: Vec<(usize, u32)>,
}

struct SequentialOrderSearch<'a> {
    values: &'a ValueHistory,
    /// The rank of each operation among the choices. The lowest is tried first.
    ranks: Vec<u64>,
    chains: Vec<OperationChain>,
    positions: Vec<usize>,
    held: Vec<u32>,
    /// The number of operations yet to observe each value, by key and value.
    readers: Vec<Vec<u32>>,
    /// The operations that are linearized.
    order: Vec<usize>,
    known: HashSet<u128>,
}

/// Number of steps between two checks of the budget.
const STEPS_AT_ONCE: u64 = 1 << 12;

/// Searches for an order.
pub(super) fn find_sequential_order(
    values: &ValueHistory,
    operations: &[Operation],
    budget: &mut Budget,
) -> OrderResult {
    let mut search = SequentialOrderSearch::new(values, real_time_ranks(values, operations));
    let mut furthest = (0, Vec::new());
    let first = search.linearize_legal_reads();
    let mut frames = vec![SearchFrame {
        choices: search.candidate_chains().into_iter(),
        log: first,
    }];
    let mut steps = 0u64;
    loop {
        if search.order.len() == values.done.len() {
            return OrderResult::Order(search.order);
        }
        if search.order.len() >= furthest.0 {
            furthest = (search.order.len(), search.next_operations());
        }
        steps += 1;
        if steps.is_multiple_of(STEPS_AT_ONCE) {
            let memory = search.known.len() as u64 * 40 + frames.len() as u64 * 64;
            budget.spend(STEPS_AT_ONCE);
            if let Some(limit) = budget.reached(memory) {
                return OrderResult::Open(limit);
            }
        }
        let Some(frame) = frames.last_mut() else {
            return OrderResult::None(furthest.1);
        };
        let Some(chain) = frame.choices.next() else {
            let log = std::mem::take(&mut frame.log);
            frames.pop();
            search.undo(&log);
            continue;
        };
        let mut log = vec![search.linearize(chain)];
        log.extend(search.linearize_legal_reads());
        if search.mark_visited_if_new() {
            let choices = search.candidate_chains().into_iter();
            frames.push(SearchFrame { choices, log });
        } else {
            search.undo(&log);
        }
    }
}

/// Ranks the operations in the order of a linearization, if the history has one.
///
/// A write, the compare-and-sets that build on it, and the reads of their values form a block, which no other write to
/// that key can interrupt. A block begins before its earliest completion. If all of its operations overlap, it can begin as
/// early as its latest invocation, which keeps it out of the way of the others (Gibbons and Korach's zones).
fn real_time_ranks(values: &ValueHistory, operations: &[Operation]) -> Vec<u64> {
    let mut successors: BTreeMap<(u32, u32), u32> = BTreeMap::new();
    for done in &values.done {
        if let Action::Update(from, to) = done.action {
            successors.insert((done.key, from), to);
        }
    }

    // The earliest completion and the latest invocation of the operations that make or observe each value.
    let mut zones: BTreeMap<(u32, u32), (u64, u64)> = BTreeMap::new();
    for done in &values.done {
        let operation = &operations[done.id];
        let completed = operation.completed.filter(|_| done.is_certain);
        for value in done
            .action
            .written_value()
            .into_iter()
            .chain(done.action.observed_value())
        {
            let (completion, invocation) = zones.entry((done.key, value)).or_insert((u64::MAX, 0));
            *completion = completed.map_or(*completion, |seq| seq.0.min(*completion));
            *invocation = operation.invoked.0.max(*invocation);
        }
    }

    let rank_of_block = |key: u32, first: u32| {
        // No value is made twice, so the chain that begins at a write has no cycle.
        let chain = std::iter::successors(Some(first), |value| successors.get(&(key, *value)).copied());
        let (completion, invocation) = chain
            .map(|value| zones[&(key, value)])
            .fold((u64::MAX, 0), |all, one| (all.0.min(one.0), all.1.max(one.1)));
        completion.min(invocation)
    };
    let ranks = values.done.iter().map(|done| match done.action {
        Action::Write(value) => rank_of_block(done.key, value),
        // Once these fit, nothing else can happen to their key.
        Action::Read(_) | Action::Update(..) => 0,
    });
    ranks.collect()
}

impl<'a> SequentialOrderSearch<'a> {
    fn new(values: &'a ValueHistory, ranks: Vec<u64>) -> Self {
        let mut chains: Vec<OperationChain> = Vec::new();
        let mut of_process: BTreeMap<ProcessId, usize> = BTreeMap::new();
        let mut readers: Vec<Vec<u32>> = values.values.iter().map(|all| vec![0; all.len()]).collect();
        for (index, done) in values.done.iter().enumerate() {
            if let Some(value) = done.action.observed_value() {
                readers[done.key as usize][value as usize] += 1;
            }
            let chain = *of_process.entry(done.process).or_insert_with(|| {
                chains.push(OperationChain::default());
                chains.len() - 1
            });
            if done.is_certain {
                chains[chain].operations.push(index);
            } else {
                // Later operations of the client do not wait for an indeterminate one.
                let after = Some((chain, chains[chain].operations.len()));
                chains.push(OperationChain {
                    operations: vec![index],
                    after,
                });
            }
        }
        Self {
            positions: vec![0; chains.len()],
            held: vec![0; values.keys.len()],
            values,
            ranks,
            chains,
            readers,
            order: Vec::new(),
            known: HashSet::new(),
        }
    }

    /// Returns the next operation of a chain, unless it waits for another chain.
    fn next_in_chain(&self, chain: usize) -> Option<usize> {
        let of = &self.chains[chain];
        let waits = of.after.is_some_and(|(other, until)| self.positions[other] < until);
        of.operations.get(self.positions[chain]).copied().filter(|_| !waits)
    }

    fn next_operations(&self) -> Vec<usize> {
        (0..self.chains.len())
            .filter_map(|chain| self.next_in_chain(chain))
            .collect()
    }

    fn is_legal_next(&self, index: usize) -> bool {
        let done = &self.values.done[index];
        let held = self.held[done.key as usize];
        if done.action.observed_value().is_some_and(|value| value != held) {
            return false;
        }
        // No value is written twice, so a write must wait for all reads of the value that it replaces.
        let left = self.readers[done.key as usize][held as usize];
        match done.action {
            Action::Read(_) => true,
            Action::Write(_) => left == 0,
            Action::Update(..) => left == 1,
        }
    }

    /// Linearizes the next operation of a chain. Returns what is needed to undo it.
    fn linearize(&mut self, chain: usize) -> (usize, u32) {
        let done = self.values.done[self.chains[chain].operations[self.positions[chain]]];
        let key = done.key as usize;
        let before = self.held[key];
        if let Some(value) = done.action.observed_value() {
            self.readers[key][value as usize] -= 1;
        }
        if let Some(value) = done.action.written_value() {
            self.held[key] = value;
        }
        self.order.push(self.chains[chain].operations[self.positions[chain]]);
        self.positions[chain] += 1;
        (chain, before)
    }

    fn undo(&mut self, log: &[(usize, u32)]) {
        for &(chain, before) in log.iter().rev() {
            self.positions[chain] -= 1;
            self.order.pop();
            let done = self.values.done[self.chains[chain].operations[self.positions[chain]]];
            let key = done.key as usize;
            self.held[key] = before;
            if let Some(value) = done.action.observed_value() {
                self.readers[key][value as usize] += 1;
            }
        }
    }

    /// Linearizes reads that fit until there are none left.
    fn linearize_legal_reads(&mut self) -> Vec<(usize, u32)> {
        let mut log = Vec::new();
        loop {
            let before = log.len();
            for chain in 0..self.chains.len() {
                while let Some(index) = self.next_in_chain(chain) {
                    let is_read = matches!(self.values.done[index].action, Action::Read(_));
                    if !is_read || !self.is_legal_next(index) {
                        break;
                    }
                    log.push(self.linearize(chain));
                }
            }
            if log.len() == before {
                return log;
            }
        }
    }

    /// Returns the chains whose next operation fits, in the order in which they are tried.
    fn candidate_chains(&self) -> Vec<usize> {
        let mut choices: Vec<(usize, usize)> = (0..self.chains.len())
            .filter_map(|chain| Some((self.next_in_chain(chain)?, chain)))
            .filter(|(index, _)| self.is_legal_next(*index))
            .collect();
        choices.sort_unstable_by_key(|(index, _)| (self.ranks[*index], *index));
        choices.into_iter().map(|(_, chain)| chain).collect()
    }

    /// Returns whether this state was not visited before.
    fn mark_visited_if_new(&mut self) -> bool {
        self.known.insert(fingerprint_of(&(&self.positions, &self.held)))
    }
}

/// The reason why an order does not explain the history.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReplayError {
    #[error("the order refers to an operation that does not exist")]
    UnknownOperation,
    #[error("the order has operation {0} twice")]
    Duplicate(usize),
    #[error("the order swaps operations {0} and {1} of one client")]
    Reordered(usize, usize),
    #[error("operation {0} would return a different value")]
    WrongResult(usize),
    #[error("the order omits operation {0}")]
    Omitted(usize),
}

/// Replays an order. It must contain every operation once and preserve the order of each client, and each operation
/// must observe the current value.
pub(super) fn verify_order_by_replay(values: &ValueHistory, order: &[usize]) -> Result<(), ReplayError> {
    let mut linearized = vec![false; values.done.len()];
    let mut held: BTreeMap<u32, u32> = BTreeMap::new();
    let mut last: BTreeMap<ProcessId, usize> = BTreeMap::new();
    let before: Vec<Option<usize>> = (0..)
        .zip(&values.done)
        .map(|(index, done)| match done.is_certain {
            true => last.insert(done.process, index),
            false => last.get(&done.process).copied(),
        })
        .collect();
    for &index in order {
        let done = values.done.get(index).ok_or(ReplayError::UnknownOperation)?;
        if std::mem::replace(&mut linearized[index], true) {
            return Err(ReplayError::Duplicate(index));
        }
        if let Some(before) = before[index].filter(|before| !linearized[*before]) {
            return Err(ReplayError::Reordered(before, index));
        }
        let held = held.entry(done.key).or_insert(0);
        if done.action.observed_value().is_some_and(|value| value != *held) {
            return Err(ReplayError::WrongResult(index));
        }
        if let Some(value) = done.action.written_value() {
            *held = value;
        }
    }
    match linearized.iter().position(|linearized| !linearized) {
        Some(missing) => Err(ReplayError::Omitted(missing)),
        None => Ok(()),
    }
}
