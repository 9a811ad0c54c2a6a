//! A greedy linearization, tried before anything is prepared.
//!
//! A store that works does most operations one after another, even where many clients are busy, so an order close to
//! the most obvious one explains the whole history. Finding it takes no table, no class and no hash, only the
//! operations as they are. The walk linearizes the operations that may come next in order of their ends, a read as soon
//! as it fits, and an indeterminate operation only where nothing else leads on.
//!
//! ```text
//! A: |--- write 1 ---|
//! B:    |--- write 2 ---|
//! C:                       |- read 1 -|
//! ```
//!
//! The walk tries A, B and is stuck at C. It undoes both choices, and succeeds with B, A, C.
//!
//! Where it is stuck it backtracks, but not far, and remembers the operation that it could not linearize: alternatives
//! that lead to it are tried first. An operation without alternatives, as most are if the store is not too busy, is
//! linearized at once and skipped when backtracking. The walk remembers no failures, so its step limit grows with its
//! progress, and it gives up when no steps are left. If it finds no order, that proves nothing; an order that it finds
//! is to be replayed like any other.

use std::collections::VecDeque;
use std::hint::black_box;

use tribunal_history::Value;

use super::prefix_conflict::{self, ConflictFinder};
use super::{Entry, initial};
use crate::spec::{Class, Spec};

/// Maximum number of choices that can be undone. An earlier mistake needs a search that remembers failures.
const UNDO_MAX: usize = 128;

/// Maximum number of open operations that are considered, those that end first.
const OPEN_MAX: usize = 128;

/// Steps for each operation that the walk has linearized, and for each that it is expected to linearize next. A search
/// takes as long to prepare itself.
pub(crate) const STEPS_EACH: usize = 8;

/// The number of operations that the walk is expected to linearize when it has not begun.
const INITIAL_PROGRESS: usize = 128;

/// Maximum number of operations that the walk remembers to have been stuck at.
const STUCK_MAX: usize = 16;

/// Steps without progress after which the walk checks whether the history can be explained at all.
const STALLED_STEPS: u64 = 128;

/// The reason why the walk found no order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stuck {
    /// The entry that contradicts an earlier one, or else the one that could not be linearized at the furthest point,
    /// if any.
    pub blocked: Option<u32>,
    /// True if no order exists ([`prefix_conflict`]). Otherwise a search may still find one.
    pub is_refuted: bool,
}

/// Returns an order that explains the entries, sorted by their calls, or why there is none; and the steps taken.
pub fn walk<S: Spec>(entries: &[&Entry<S>]) -> (Result<Vec<u32>, Stuck>, u64) {
    let mut walk = GreedySearch {
        entries,
        summaries: entries.iter().map(|entry| EntrySummary::from_entry(entry)).collect(),
        state: initial(entries),
        open: Vec::new(),
        indeterminate: Vec::new(),
        admitted: 0,
        order: Vec::with_capacity(entries.len()),
        choices: VecDeque::new(),
        stuck_at: Vec::new(),
        is_guided: true,
        grows: None,
        checked_until: 0,
        conflicts: ConflictFinder::new(entries),
        refuted_at: None,
        steps: 0,
    };
    walk.open_concurrent_operations();

    let result = match walk.run() {
        true => Ok(walk.order),
        false => Err(Stuck {
            is_refuted: walk.detect_nearby_conflict(),
            blocked: walk.refuted_at.or(walk.blocked_entry()),
        }),
    };
    (result, walk.steps)
}

struct GreedySearch<'a, S: Spec> {
    entries: &'a [&'a Entry<S>],
    /// By entry.
    summaries: Vec<EntrySummary>,
    state: S,
    /// Required operations that may come next, in order of ends.
    open: Vec<u32>,
    /// Indeterminate operations that have begun and are not linearized, in order of calls. No reads.
    indeterminate: Vec<u32>,
    /// The number of entries that were added to one or the other.
    admitted: usize,
    order: Vec<u32>,
    /// The last choices, with what it takes to undo them.
    choices: VecDeque<ChoicePoint<S>>,
    /// Operations that could not be linearized since the walk last made progress, and the values that they observe.
    stuck_at: Vec<(u32, Option<Value>)>,
    /// True while an alternative is tried only if it leads to where the walk was stuck.
    is_guided: bool,
    /// True if some operation adds to the current value; known once the walk was stuck.
    grows: Option<bool>,
    /// The history was checked for contradictions up to this entry.
    checked_until: usize,
    conflicts: ConflictFinder<'a, S>,
    /// An entry that contradicts an earlier one.
    refuted_at: Option<u32>,
    steps: u64,
}

/// The properties of an entry that are needed often. Entries may lie far apart, with those of all other keys between
/// them: reading them one by one as needed waits for memory each time, and reading all of them first does not.
struct EntrySummary {
    call: u64,
    end: Option<u64>,
    /// True if the operation leaves every state as it is.
    is_read: bool,
    /// True if it does so whatever it returns, so that it can be tried on the state itself. A delete that found nothing
    /// is a read, but tried on a state with a value it would delete that.
    only_reads: bool,
}

impl EntrySummary {
    fn from_entry<S: Spec>(entry: &Entry<S>) -> Self {
        // The result is not needed yet, but will be, and it lies in another cache line.
        black_box(entry.ret.is_some());
        Self {
            call: entry.call,
            end: entry.end,
            is_read: S::is_read(&entry.op, entry.ret.as_ref()),
            only_reads: S::is_read(&entry.op, None),
        }
    }
}

/// A choice among several operations, with the state before it.
struct ChoicePoint<S> {
    state: S,
    admitted: usize,
    /// The number of operations linearized before it.
    before: usize,
    /// The alternatives that were tried, including the last one.
    tried: TriedAlternatives,
}

/// The open operation to linearize next, by its index in that list.
enum NextOperation<S> {
    /// A read. It needs no backtracking, since any legal order stays legal if the read moves to where it first fits.
    Read { index: usize },
    /// An operation with alternatives, and the state after it.
    Choice { index: usize, state: S },
}

/// The alternatives that were tried at one position.
#[derive(Clone, Copy, Default, PartialEq)]
struct TriedAlternatives {
    /// Open operations, as a bit set of their indexes.
    open: u128,
    /// Indeterminate operations: all from this index on.
    indeterminate: Option<usize>,
}

impl<S: Spec> GreedySearch<'_, S> {
    fn run(&mut self) -> bool {
        let mut furthest = 0;
        let mut steps_at_furthest = 0;
        let mut tried = TriedAlternatives::default();

        while !self.open.is_empty() {
            let is_forced = self.open.len() == 1 && tried == TriedAlternatives::default();
            if is_forced && self.linearize_forced_operations() || self.advance(tried) {
                tried = TriedAlternatives::default();
                if self.order.len() > furthest {
                    furthest = self.order.len();
                    steps_at_furthest = self.steps;
                    self.stuck_at.clear();
                    self.is_guided = true;
                }
                continue;
            }

            // Nothing fits here. Give up if the steps are spent, or if the history provably has no linearization.
            if self.steps > self.step_limit(furthest)
                || self.steps > steps_at_furthest + STALLED_STEPS && self.detect_nearby_conflict()
            {
                return false;
            }

            tried = match self.backtrack() {
                Some(before) => before,
                // Try once more from here, with all alternatives.
                None if std::mem::take(&mut self.is_guided) => TriedAlternatives::default(),
                None => return false,
            };
        }
        true
    }

    /// Returns the operation that could not be linearized at the furthest point.
    fn blocked_entry(&self) -> Option<u32> {
        self.stuck_at.first().map(|(blocked, _)| *blocked)
    }

    /// Returns true if operations around the hard spot contradict each other. Checks each part of the history once.
    fn detect_nearby_conflict(&mut self) -> bool {
        if let Some(blocked) = self
            .blocked_entry()
            .filter(|blocked| *blocked as usize >= self.checked_until)
        {
            self.checked_until = blocked as usize + prefix_conflict::AROUND;
            if self.grows == Some(true) {
                self.refuted_at = self.conflicts.find_near(blocked);
            }
        }
        self.refuted_at.is_some()
    }

    /// Returns the steps that may be taken before the walk gets further than `furthest`. They grow with the progress
    /// made, so hopeless starts end early.
    fn step_limit(&self, furthest: usize) -> u64 {
        let likely = self.entries.len().min(STEPS_EACH * furthest + INITIAL_PROGRESS);
        (STEPS_EACH * (likely + furthest)) as u64
    }

    /// Linearizes the only operation that may come next, and those after it as long as each of them is alone and fits.
    /// Returns whether any did. If nothing is indeterminate either, there is no choice to undo.
    fn linearize_forced_operations(&mut self) -> bool {
        let length_before = self.order.len();
        let Some(mut index) = self.open.pop() else {
            return false;
        };

        loop {
            self.steps += 1;
            let entry = self.entries[index as usize];
            let summary = &self.summaries[index as usize];
            let is_legal = match summary.only_reads {
                true => entry.step(&mut self.state),
                false => self.apply_forced_operation(entry, summary.is_read),
            };
            if !is_legal {
                self.open.push(index);
                break;
            }

            self.order.push(index);
            if !self.is_next_forced() {
                self.open_concurrent_operations();
                break;
            }
            index = self.admitted as u32;
            self.admitted += 1;
        }

        self.order.len() > length_before
    }

    /// Applies an operation that has no alternatives but indeterminate ones; returns whether that is legal.
    fn apply_forced_operation(&mut self, entry: &Entry<S>, is_read: bool) -> bool {
        let before = self.state.clone();
        if !entry.step(&mut self.state) {
            self.state = before;
            return false;
        }

        if !self.indeterminate.is_empty() && !is_read {
            let tried = TriedAlternatives {
                open: 1,
                indeterminate: None,
            };
            self.push_choice_point(before, tried);
        }
        true
    }

    /// Returns true if the next operation ends before another one begins.
    fn is_next_forced(&self) -> bool {
        match &self.summaries[self.admitted..] {
            [next, other, ..] => next.end.is_some_and(|end| other.call > end),
            [next] => next.end.is_some(),
            [] => false,
        }
    }

    /// Linearizes one more operation that was not tried yet; returns false if there is none.
    fn advance(&mut self, mut tried: TriedAlternatives) -> bool {
        if tried.indeterminate.is_none() {
            match self.choose_open_operation(tried.open) {
                Some(NextOperation::Read { index }) => {
                    let entry = self.open.remove(index);
                    self.order.push(entry);
                    self.open_concurrent_operations();
                    return true;
                }
                Some(NextOperation::Choice { index, state }) => {
                    tried.open |= 1 << index;
                    let entry = self.open.remove(index);
                    self.linearize(entry, tried, state);
                    return true;
                }
                None => {}
            }
            if tried.open == 0 {
                self.record_stuck_operation();
            }
        }

        // No required operation is left to try, so look for an indeterminate one that unblocks the walk.
        let op = |index: usize| &self.entries[self.indeterminate[index] as usize].op;
        for index in (0..tried.indeterminate.unwrap_or(self.indeterminate.len())).rev() {
            self.steps += 1;
            let mut next = self.state.clone();
            next.invoke(op(index));
            // Equal indeterminate operations are interchangeable, so only the last of them is tried.
            let is_new = |index: usize| (index + 1..self.indeterminate.len()).all(|other| op(other) != op(index));
            if next != self.state && self.unblocks_stuck_operation(&next) && is_new(index) {
                tried.indeterminate = Some(index);
                let entry = self.indeterminate.remove(index);
                self.linearize(entry, tried, next);
                return true;
            }
        }
        false
    }

    /// Chooses the next open operation: one that changes nothing, or one that leads to where the walk was stuck, or the
    /// one that ends first.
    fn choose_open_operation(&mut self, tried: u128) -> Option<NextOperation<S>> {
        let is_stuck = !self.stuck_at.is_empty();
        let mut found = None;
        let mut unblocks = false;
        for index in 0..self.open.len().min(OPEN_MAX) {
            if tried >> index & 1 == 1 {
                continue;
            }

            self.steps += 1;
            let entry = &self.entries[self.open[index] as usize];
            let summary = &self.summaries[self.open[index] as usize];
            if summary.only_reads {
                match entry.step(&mut self.state) {
                    true => return Some(NextOperation::Read { index }),
                    false => continue,
                }
            }

            let mut state = self.state.clone();
            if !entry.step(&mut state) {
                continue;
            }
            if state == self.state {
                return Some(match summary.is_read {
                    true => NextOperation::Read { index },
                    false => NextOperation::Choice { index, state },
                });
            }

            if is_stuck && !unblocks && self.unblocks_stuck_operation(&state) {
                unblocks = true;
                found = Some(NextOperation::Choice { index, state });
            } else if found.is_none() && (tried == 0 || self.may_unblock(index, &state)) {
                found = Some(NextOperation::Choice { index, state });
            }
        }
        found
    }

    /// Returns true if another open operation leads on after the one at `index` led to `state`. If the walk is not
    /// guided, or knows too little to be, any operation will do.
    fn may_unblock(&mut self, index: usize, state: &S) -> bool {
        if !self.is_guided || self.grows != Some(true) {
            return true;
        }
        (0..self.open.len()).filter(|&other| other != index).any(|other| {
            self.steps += 1;
            let mut next = state.clone();
            self.entries[self.open[other] as usize].step(&mut next) && self.unblocks_stuck_operation(&next)
        })
    }

    /// Remembers the operation that must be linearized next and cannot be.
    fn record_stuck_operation(&mut self) {
        let entries = self.entries;
        let adds = |entry: &&Entry<S>| matches!(entry.class(), Class::Grow(_));
        self.grows.get_or_insert_with(|| entries.iter().any(adds));

        let blocked = self.open[0];
        let is_new = self.stuck_at.iter().all(|(other, _)| *other != blocked);
        if is_new && self.stuck_at.len() < STUCK_MAX {
            let entry = &self.entries[blocked as usize];
            let observed = entry.class().observed().cloned();
            self.stuck_at.push((blocked, observed));
        }
    }

    /// Returns true if an operation at which the walk was stuck fits in this state, or in one that it may grow to.
    fn unblocks_stuck_operation(&self, state: &S) -> bool {
        self.stuck_at.iter().any(|(blocked, observed)| match observed {
            Some(value) if self.grows == Some(true) => state.may_grow_to(value),
            _ => self.entries[*blocked as usize].step(&mut state.clone()),
        })
    }

    fn linearize(&mut self, entry: u32, tried: TriedAlternatives, next: S) {
        let before = std::mem::replace(&mut self.state, next);
        self.push_choice_point(before, tried);
        self.order.push(entry);
        self.open_concurrent_operations();
    }

    /// Remembers the current choice, and the state before it.
    fn push_choice_point(&mut self, state: S, tried: TriedAlternatives) {
        if self.choices.len() == UNDO_MAX {
            self.choices.pop_front();
        }
        self.choices.push_back(ChoicePoint {
            state,
            admitted: self.admitted,
            before: self.order.len(),
            tried,
        });
    }

    /// Undoes the last choice and everything after it. Returns the alternatives tried there.
    fn backtrack(&mut self) -> Option<TriedAlternatives> {
        let choice = self.choices.pop_back()?;
        // Operations that were opened after the choice will be opened again when the walk reaches them.
        let was_admitted = |entry: &u32| (*entry as usize) < choice.admitted;
        if choice.admitted < self.admitted {
            self.open.retain(was_admitted);
            let kept = self.indeterminate.partition_point(was_admitted);
            self.indeterminate.truncate(kept);
            self.admitted = choice.admitted;
        }

        self.state = choice.state;
        for index in choice.before..self.order.len() {
            let entry = self.order[index];
            if was_admitted(&entry) {
                self.add_open_operation(entry);
            }
        }
        self.order.truncate(choice.before);
        Some(choice.tried)
    }

    /// Adds an operation to those that may come next.
    fn add_open_operation(&mut self, entry: u32) {
        let end_of = |entry: u32| self.summaries[entry as usize].end;
        let end = end_of(entry);
        match end {
            Some(_) => {
                let index = self.open.partition_point(|open| end_of(*open) < end);
                self.open.insert(index, entry);
            }
            None => {
                let index = self.indeterminate.partition_point(|other| *other < entry);
                self.indeterminate.insert(index, entry);
            }
        }
    }

    /// Adds the operations that begin before the first end among the open ones.
    fn open_concurrent_operations(&mut self) {
        while let Some(entry) = self.summaries.get(self.admitted) {
            let end_of = |open: &u32| self.summaries[*open as usize].end;
            if self
                .open
                .first()
                .and_then(end_of)
                .is_some_and(|first| entry.call > first)
            {
                break;
            }

            // An indeterminate read has neither a result to check nor an effect.
            if entry.end.is_some() || !entry.is_read {
                self.add_open_operation(self.admitted as u32);
            }
            self.admitted += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::register::{Action, Op, Ret};

    #[test]
    fn illegal_step_leaves_state_unchanged() {
        let entry = |op, ret, call, end| Entry::<crate::spec::Register> {
            id: 0,
            op,
            ret: Some(ret),
            call,
            end: Some(end),
        };
        let delete = || Op {
            key: "k".into(),
            action: Action::Delete,
        };
        // The second delete ends first and is tried first, and it found nothing.
        let entries = [
            entry(Op::write("k", 1), Ret::Written, 0, 1),
            entry(delete(), Ret::Deleted(false), 2, 4),
            entry(delete(), Ret::Deleted(true), 3, 5),
            entry(delete(), Ret::Deleted(false), 6, 7),
        ];
        let (order, _) = walk(&entries.iter().collect::<Vec<_>>());
        assert_eq!(order, Ok(vec![0, 2, 1, 3]));
    }
}
