//! Finds indeterminate operations that lead to the value which a required operation observes.
//!
//! Where all operations name their values, indeterminate ones are needed only right before such an observer, as a
//! *chain*: a write or a compare-and-set from the current value, and then further compare-and-sets. The number of chains
//! grows exponentially with the number of timeouts, but all chains to one value lead to the same state. So the search
//! takes a shortest one, found backward from the value, and tries another only if the failure was the chain's fault.
//!
//! A failure says which classes it ran out of (`failure_cache`). Any chain that has all of those that the failed one had
//! fails in the same way. So for each of them, the search looks for a chain in which it is *banned*, in addition to the
//! classes that were banned before. If there is no chain, the classes that are used up and would have led on are missing.

use super::prepare::NONE;
use super::{TriedAlternatives, Wgl};
use crate::engines::linearizability::FastHashMap;
use crate::spec::Spec;

/// The sets of banned classes for the chains to one required operation.
#[derive(Debug, Default)]
pub(super) struct Bans {
    /// That of the chain which is being tried.
    current: Vec<u32>,
    untried: Vec<Vec<u32>>,
}

impl Bans {
    /// Plans the chains that avoid the failure of `chain`, which ran out of the classes in `lack`.
    pub(super) fn avoid(&mut self, chain: &[u32], lack: &[(u32, u32)]) {
        for (class, _) in lack.iter().filter(|(class, _)| chain.contains(class)) {
            self.untried.push([&self.current[..], &[*class]].concat());
        }
    }
}

impl<S: Spec> Wgl<'_, S> {
    /// Goes on by linearizing a chain and then one of the `open` operations. The chain is empty for an operation that fits,
    /// but strands an observer. `resumed` is the operation that was tried last.
    pub(super) fn descend_by_chain(&mut self, resumed: Option<u32>, open: &[u32], deadline: u64) -> bool {
        let top = self.path.len() - 1;
        let value = self.path[top].value;
        let stranded_by_chain = self.stranded_observer(value, None, NONE);

        for &op_index in open.iter().filter(|&&op_index| Some(op_index) >= resumed) {
            let wanted = match self.required_operation(op_index).observes {
                NONE => value,
                observes => observes,
            };
            let is_new = match wanted == value {
                true => self.stranded_observers(value, op_index) != [None; 2],
                false => stranded_by_chain.is_none_or(|observer| self.may_be_served(observer, &[])),
            };
            if !is_new {
                continue;
            }
            self.path[top].tried = TriedAlternatives::Chains { last: Some(op_index) };
            if Some(op_index) != resumed {
                self.path[top].bans.untried.push(Vec::new());
            }

            while let Some(banned) = self.path[top].bans.untried.pop() {
                let Some(chain) = self.shortest_chain(value, wanted, &banned, deadline) else {
                    continue;
                };
                self.path[top].bans.current = banned;
                let mut stranded = self.stranded_observers(wanted, op_index).into_iter().flatten();
                if !stranded.all(|observer| self.may_be_served(observer, &chain)) {
                    continue;
                }

                let mut state = self.path[top].state.clone();
                for &class in &chain {
                    let entry = self.prepared.unknown[class as usize].entries[0];
                    state.invoke(&self.partition.entries[entry as usize].op);
                }
                if let Some((state, value)) = self.try_linearize(&state, wanted, &chain, op_index) {
                    self.push_configuration(chain, op_index, state, value);
                    return true;
                }
            }
        }
        false
    }

    /// Returns the classes of a shortest chain from one value to another, in order, by a breadth-first search backward.
    fn shortest_chain(&mut self, from: u32, to: u32, banned: &[u32], deadline: u64) -> Option<Vec<u32>> {
        if from == to {
            return Some(Vec::new());
        }
        let unknown = &self.prepared.unknown;
        // For each value from which `to` can be reached, the class to take next.
        let mut next_class: FastHashMap<u32, u32> = FastHashMap::default();
        let mut values = vec![to];
        let mut exhausted = Vec::new();

        let mut at = 0;
        while let Some(&value) = values.get(at) {
            at += 1;
            let makers = self.prepared.classes_that_make(value);
            let begun = makers.partition_point(|&class| unknown[class as usize].calls[0] < deadline);
            // Looking at a class costs a fraction of an attempt.
            self.steps += 1 + begun as u64 / 8;

            let mut first = None;
            for &class in makers[..begun].iter().filter(|class| !banned.contains(class)) {
                let one = &unknown[class as usize];
                let unused = one.calls.get(self.used[class as usize] as usize);
                if unused.is_none_or(|call| *call >= deadline) {
                    exhausted.push(class);
                } else if one.observes == from {
                    // A write could take the place of this operation later, but not the other way around.
                    first = Some(class);
                    break;
                } else if one.overwrites {
                    first = Some(class);
                } else if one.observes != to && !next_class.contains_key(&one.observes) {
                    next_class.insert(one.observes, class);
                    values.push(one.observes);
                }
            }

            if first.is_some() {
                let next = |class: &u32| next_class.get(&unknown[*class as usize].makes).copied();
                return Some(std::iter::successors(first, next).collect());
            }
        }

        let top = self.path.len() - 1;
        for class in exhausted {
            let expected = unknown[class as usize].observes;
            if expected != to && !next_class.contains_key(&expected) {
                let begun = self.count_available(class as usize, deadline);
                self.path[top].lack.record_exhausted(class, begun as u32);
            }
        }
        None
    }
}
