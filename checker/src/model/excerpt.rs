//! Shortens a counterexample that is too long to read.
//!
//! Removing a change from the middle of a history can make a correct history look wrong, so the minimizer keeps all
//! changes of a model unless only one state is possible after them. A stack with two concurrent pushes at its bottom
//! never has only one. An excerpt takes one legal order of everything before the violation, and replaces its beginning
//! by the state that it leaves. The rest is illegal from that state, or else the whole history would be legal.
//!
//! An excerpt illustrates the violation. The proof remains the search through all orders.

use std::collections::BTreeSet;

use crate::engines::linearizability::rounds::{Decision, Decisions};
use crate::engines::linearizability::{brute, initial};
use crate::explanations::minimise::{Minimal, history_prefix};
use crate::spec::Erased;
use crate::spec::erased::{Entry, Partition};
use crate::support::budget::Budget;

/// Counterexamples with up to this many operations are shown whole.
const READABLE_MAX: usize = 12;

/// Number of changes before the violation that an excerpt shows.
const CHANGES: usize = 5;

/// Maximum number of operations in an excerpt that the legal order does not need.
const UNORDERED_MAX: usize = 4;

/// Maximum number of configurations in the search that verifies an excerpt.
const CONFIGURATIONS_MAX: usize = 1 << 16;

/// Returns an excerpt of `minimal`, the counterexample for `entries`, if it needs one and one is found.
pub(super) fn find_counterexample_excerpt(
    entries: &[Entry],
    minimal: &Minimal<Erased>,
    decide: fn(&[Partition<'_>], &mut Budget) -> Decisions,
    budget: &mut Budget,
) -> Option<Minimal<Erased>> {
    if minimal.entries.len() <= READABLE_MAX {
        return None;
    }
    let last = minimal.entries.iter().max_by_key(|entry| entry.end)?;
    let before = history_prefix(entries, last.end?.checked_sub(1)?);
    let before = [Partition::new(None, &before)];
    let Decision::Linearizable(order) = decide(&before, budget).decisions.pop()? else {
        return None;
    };
    let order: Vec<&Entry> = order.iter().map(|&index| before[0].entries[index as usize]).collect();
    let is_change = |(_, entry): &(usize, &&Entry)| !entry.class().is_read();
    let (first, _) = order.iter().enumerate().filter(is_change).nth_back(CHANGES - 1)?;
    // The violating operation may be in the order, as an indeterminate one.
    let first = first.min(order.iter().position(|entry| entry.id == last.id).unwrap_or(first));
    let mut start: Erased = initial(entries);
    for entry in &order[..first] {
        entry.step(&mut start);
    }
    let ids = |entries: &[&Entry]| entries.iter().map(|entry| entry.id).collect::<BTreeSet<_>>();
    let replaced = ids(&order[..first]);
    let ordered = ids(&order[first..]);
    let mut unordered = 0;
    let is_shown = |entry: &&Entry| {
        let is_unordered = !entry.is_required() && !ordered.contains(&entry.id);
        unordered += usize::from(is_unordered);
        !is_unordered || unordered <= UNORDERED_MAX
    };
    let left = minimal.entries.iter().filter(|entry| !replaced.contains(&entry.id));
    let mut shown: Vec<Entry> = left.rev().filter(is_shown).cloned().collect();
    shown.reverse();
    let is_illegal = brute::by_sets_from(&start, &shown, CONFIGURATIONS_MAX) == Some(false);
    is_illegal.then(|| Minimal {
        start,
        entries: shown,
        proved_again: minimal.proved_again,
        steps: minimal.steps + budget.steps_used(),
    })
}
