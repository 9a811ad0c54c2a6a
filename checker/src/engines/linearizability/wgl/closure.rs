//! Finds the states that indeterminate operations lead to from one configuration.

use std::collections::BTreeMap;

use super::Wgl;
use super::prepare::NONE;
use crate::spec::Spec;

/// Maximum number of attempts per state of a closure. With the default memory limit, they take well under a second.
const ATTEMPTS_PER_STATE: usize = 128;

/// Returns the maximum number of states in a closure under a memory limit. It has an upper bound, since a closure
/// cannot be interrupted when the time is over.
pub(super) fn states_max(memory_bytes: u64) -> usize {
    (memory_bytes >> 16).clamp(1 << 16, 1 << 22) as usize
}

/// A state that is reached by linearizing indeterminate operations only.
#[derive(Debug)]
pub(crate) struct ClosureNode<S> {
    /// The state.
    pub state: S,
    /// The number of its value, or `NONE`.
    pub value: u32,
    /// The classes of the operations linearized, in order.
    pub classes: Vec<u32>,
}

impl<S: Spec> Wgl<'_, S> {
    /// Returns the states that can be reached from the last configuration on the path by indeterminate operations that
    /// begin before `deadline`, those with the fewest operations first, starting with the configuration itself. Of two
    /// ways to one state, the one that uses a part of the other's operations is kept. Where values are known, the closure
    /// only serves operations that exclude one value, and for those a single indeterminate operation is enough.
    ///
    /// A configuration has the same closure each time, so a search that comes back computes it again instead of keeping
    /// it. Returns `None` if the closure is too large.
    pub(super) fn indeterminate_closure(&mut self, deadline: u64) -> Option<Vec<ClosureNode<S>>> {
        // Checking a class costs a fraction of an attempt.
        self.steps += self.prepared.unknown.len() as u64 / 4;
        let here = &self.path[self.path.len() - 1];
        let begun: Vec<(u32, u32)> = (0..self.prepared.unknown.len())
            .map(|class| (class as u32, self.count_available(class, deadline) as u32))
            .filter(|&(_, begun)| begun > 0)
            .collect();

        let mut nodes = vec![ClosureNode {
            state: here.state.clone(),
            value: here.value,
            classes: Vec::new(),
        }];
        let mut by_state: BTreeMap<u128, Vec<usize>> = BTreeMap::from([(here.state.fingerprint(), vec![0])]);

        let mut at = 0;
        while at < nodes.len() && (at == 0 || self.prepared.values.is_none()) {
            if nodes.len() > self.closure_states_max || at * begun.len() > ATTEMPTS_PER_STATE * self.closure_states_max
            {
                return None;
            }

            for &(class, begun) in &begun {
                let node = &nodes[at];
                let unknown = &self.prepared.unknown[class as usize];
                // An overwrite erases the effect of the operations before it, so it is only tried from node 0.
                if unknown.overwrites && at > 0 {
                    continue;
                }

                self.steps += 1;
                let mut state = node.state.clone();
                state.invoke(&self.partition.entries[unknown.entries[0] as usize].op);
                if state == node.state
                    || (self.unobserved.as_ref())
                        .is_some_and(|unobserved| unobserved.is_never_observed(&state, &self.opens, None))
                {
                    continue;
                }

                let value = if unknown.makes == NONE {
                    node.value
                } else {
                    unknown.makes
                };
                let mut classes = node.classes.clone();
                classes.push(class);
                let fingerprint = state.fingerprint();
                let ways = by_state.get(&fingerprint).map_or(&[][..], |ways| ways);
                if ways.iter().any(|&way| is_sub_multiset(&nodes[way].classes, &classes)) {
                    continue;
                }

                if let Some(lost) = self
                    .growth
                    .as_ref()
                    .and_then(|growth| growth.unreachable_value(&state, None))
                {
                    self.record_missing_pinned_write(lost);
                    continue;
                }

                // This test comes last: a class counts as missing only if one more of it would really have helped.
                let used_here = node.classes.iter().filter(|&&used| used == class).count() as u32;
                if self.used[class as usize] + used_here >= begun {
                    let top = self.path.len() - 1;
                    self.path[top].lack.record_exhausted(class, begun - used_here);
                    continue;
                }

                by_state.entry(fingerprint).or_default().push(nodes.len());
                nodes.push(ClosureNode { state, value, classes });
            }
            at += 1;
        }
        Some(nodes)
    }
}

/// Returns true if `fewer` is a part of `more`, repeats counted.
fn is_sub_multiset(fewer: &[u32], more: &[u32]) -> bool {
    let count = |list: &[u32], class: u32| list.iter().filter(|&&other| other == class).count();
    fewer.iter().all(|&class| count(fewer, class) <= count(more, class))
}
