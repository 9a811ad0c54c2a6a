//! A quick, incomplete search for a linearization, guided by the next result that has to be explained.
//!
//! After *k* concurrent appends, an exact search has up to *k*! states to tell apart, and a model gives no hint which of
//! them a later read will accept. This search asks the model what that read would return, and *scores* a state by the
//! length of the prefix that this result shares with the recorded one, in their `Debug` forms. It tries higher scores
//! first, and of the states with the same operations and the same score it explores only one, which leaves about 2^*k*.
//!
//! So it may miss a linearization, and its failure proves nothing. An order that it finds is replayed like any other.

use std::cmp::Reverse;
use std::fmt::Write as _;

use super::Model;
use super::adapter::PossibleStates;
use crate::spec::{Entry, Spec};
use crate::support::budget::Budget;
use crate::support::random::Draw;

/// Number of steps without progress after which the search gives up.
const PATIENCE: u64 = 1 << 15;

/// Maximum number of indeterminate operations that are tried at one point, the latest first.
const INDETERMINATE_MAX: usize = 16;

/// Number of configurations between two checks of the budget.
const BUDGET_INTERVAL: usize = 256;

/// Returns a linearization of `entries`, which are in order of their calls, if it finds one.
pub(super) fn find_linearization<M: Model>(
    entries: &[Entry<PossibleStates<M>>],
    budget: &mut Budget,
) -> Option<Vec<u32>> {
    let initial = PossibleStates::initial(&entries.first()?.op);
    let mut search = GuidedSearch::new(entries, &initial);
    let mut position = SearchPosition::default();
    let candidates = search.candidates(&mut position, &initial);
    let mut path = vec![SearchFrame { position, candidates }];
    let mut order: Vec<u32> = Vec::new();
    let mut visited = foldhash::HashSet::default();
    let mut furthest = 0;
    let mut steps_there = 0;
    while let Some(frame) = path.last_mut() {
        if frame.position.open.is_empty() {
            budget.spend(search.steps);
            return Some(order);
        }
        let Some(CandidateStep { index, state, score }) = frame.candidates.pop() else {
            path.pop();
            if let Some(index) = order.pop() {
                search.is_done[index as usize] = false;
            }
            continue;
        };
        let is_required = entries[index].is_required();
        let done = frame.position.done ^ if is_required { Draw::new(index as u64).bits() } else { 0 };
        if !visited.insert((done, score)) {
            continue;
        }
        let is_over_budget = || visited.len() % BUDGET_INTERVAL == 0 && budget.reached(0).is_some();
        if search.steps > steps_there + PATIENCE || search.steps >= budget.steps_left() || is_over_budget() {
            break;
        }
        let mut position = SearchPosition {
            done,
            ..frame.position.clone()
        };
        position.open.retain(|&open| open != index);
        position.count += usize::from(is_required);
        if position.count > furthest {
            furthest = position.count;
            steps_there = search.steps;
        }
        search.is_done[index] = true;
        order.push(index as u32);
        let candidates = search.candidates(&mut position, &state);
        path.push(SearchFrame { position, candidates });
    }
    budget.spend(search.steps);
    None
}

struct GuidedSearch<'a, M: Model> {
    entries: &'a [Entry<PossibleStates<M>>],
    /// The operations whose result depends on earlier ones, in order of their ends, each with its recorded result.
    observers: Vec<(usize, String)>,
    /// The indeterminate operations that may change the state, in order of their calls.
    indeterminate: Vec<usize>,
    is_done: Vec<bool>,
    steps: u64,
    /// Reused for formatting results.
    text: String,
}

/// The operations that are linearized at a point of the search.
#[derive(Clone, Default)]
struct SearchPosition {
    /// The required operations that may come next, in order of their ends.
    open: Vec<usize>,
    /// The number of entries that have begun.
    admitted: usize,
    /// The index in `observers` of the first one that is not linearized.
    observer: usize,
    /// A hash of the required operations that are linearized, and their number.
    done: u64,
    count: usize,
}

struct SearchFrame<M: Model> {
    position: SearchPosition,
    /// The steps that are still to be tried, the most promising last.
    candidates: Vec<CandidateStep<M>>,
}

struct CandidateStep<M: Model> {
    index: usize,
    state: PossibleStates<M>,
    score: usize,
}

impl<'a, M: Model> GuidedSearch<'a, M> {
    fn new(entries: &'a [Entry<PossibleStates<M>>], initial: &PossibleStates<M>) -> Self {
        let mut search = Self {
            entries,
            observers: Vec::new(),
            indeterminate: Vec::new(),
            is_done: vec![false; entries.len()],
            steps: entries.len() as u64,
            text: String::new(),
        };
        search.prefetch((0..entries.len()).map(|index| (initial, index)));
        for (index, entry) in entries.iter().enumerate() {
            match &entry.ret {
                Some(Some(ret)) if !entry.step(&mut initial.clone()) => {
                    search.observers.push((index, format!("{ret:?}")))
                }
                None if !entry.class().is_read() => search.indeterminate.push(index),
                _ => {}
            }
        }
        search.observers.sort_by_key(|(index, _)| entries[*index].end);
        search
    }

    fn prefetch<'s>(&'s self, steps: impl Iterator<Item = (&'s PossibleStates<M>, usize)>) {
        let steps = steps.map(|(states, index)| (states, &self.entries[index].op.op));
        let mut steps = steps.flat_map(|(states, op)| states.all.iter().map(move |state| (state, op)));
        self.entries[0].op.shared.model.prefetch(&mut steps);
    }

    /// Opens the operations that begin before the first open one ends.
    fn open_concurrent_operations(&self, position: &mut SearchPosition) {
        let end = |index: usize| self.entries[index].end;
        while let Some(entry) = self.entries.get(position.admitted) {
            if position
                .open
                .first()
                .is_some_and(|&first| end(first) < Some(entry.call))
            {
                break;
            }
            if entry.is_required() {
                let at = position.open.partition_point(|&open| end(open) < entry.end);
                position.open.insert(at, position.admitted);
            }
            position.admitted += 1;
        }
        let is_done = |(index, _): &(usize, String)| self.is_done[*index];
        while self.observers.get(position.observer).is_some_and(is_done) {
            position.observer += 1;
        }
    }

    /// Completes `position`, and returns the legal steps from it in `state`.
    fn candidates(&mut self, position: &mut SearchPosition, state: &PossibleStates<M>) -> Vec<CandidateStep<M>> {
        self.open_concurrent_operations(position);
        let begun = self.indeterminate.partition_point(|&index| index < position.admitted);
        let indeterminate = self.indeterminate[..begun].iter().rev().take(INDETERMINATE_MAX);
        let indexes = position.open.iter().chain(indeterminate).copied();
        let indexes: Vec<usize> = indexes.filter(|&index| !self.is_done[index]).collect();
        self.prefetch(indexes.iter().map(|&index| (state, index)));
        let mut candidates = Vec::new();
        for index in indexes {
            self.steps += 1;
            let entry = &self.entries[index];
            let mut next = state.clone();
            if !entry.step(&mut next) || next == *state && !entry.is_required() {
                continue;
            }
            // An operation that changes nothing has no alternatives worth trying.
            let is_idle = next == *state;
            if is_idle {
                candidates.clear();
            }
            candidates.push(CandidateStep {
                index,
                state: next,
                score: 0,
            });
            if is_idle {
                break;
            }
        }
        self.score_candidates(position, &mut candidates);
        candidates.sort_by_key(|candidate| (!self.entries[candidate.index].is_required(), Reverse(candidate.score)));
        candidates.reverse();
        candidates
    }

    /// Scores each candidate by the first observer that is left after it.
    fn score_candidates(&mut self, position: &SearchPosition, candidates: &mut [CandidateStep<M>]) {
        let observer = |candidate: &CandidateStep<M>| {
            let mut left = self.observers[position.observer..].iter();
            left.find(|(index, _)| *index != candidate.index && !self.is_done[*index])
        };
        self.prefetch(candidates.iter().filter_map(|one| Some((&one.state, observer(one)?.0))));
        for candidate in candidates {
            let Some((index, recorded)) = observer(candidate) else {
                continue;
            };
            let Entry {
                op,
                ret: Some(Some(ret)),
                ..
            } = &self.entries[*index]
            else {
                continue;
            };
            self.steps += 1;
            self.text.clear();
            if let Some(expected) = candidate.state.expected_result(op, ret) {
                let _ = write!(self.text, "{expected:?}");
            }
            candidate.score = self
                .text
                .bytes()
                .zip(recorded.bytes())
                .take_while(|(a, b)| a == b)
                .count();
        }
    }
}
