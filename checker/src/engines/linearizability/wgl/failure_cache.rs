//! Remembers the configurations that failed, and what they lacked.
//!
//! A configuration consists of the required operations that are linearized, the state, and the number of indeterminate
//! operations used from each class. When one fails, the only classes that matter are those of which one more operation
//! would have helped. A failure records how many were used of each such class: its [`MissingOperations`], or *lack*.
//! Another configuration with the same required operations and state fails too if it has used at least as many of those
//! classes, whatever it has used of the others.
//!
//! The proof is an induction over the search. Each alternative of the configuration was refused for a reason that does
//! not depend on what is used (the specification, real time, a value that nothing observes), or since a class was used
//! up, which is then in the lack with that number, or since the configuration after it failed, whose lack is included
//! less the operations taken on the way. So every alternative of the other configuration is refused as well: it has no
//! more left of what was missed, and what it has more of was not missed. Conflict clauses serve SAT solvers in the same
//! way (Marques-Silva and Sakallah, "GRASP", 1999).
//!
//! Keys are 128-bit fingerprints.

use crate::engines::linearizability::FastHashMap;

/// The classes that a failed configuration ran out of, each with the number that it had used. Sorted, without zeros.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct MissingOperations(Vec<(u32, u32)>);

impl MissingOperations {
    /// Records that `class` runs out in every configuration that has used at least `used` of its operations.
    pub(crate) fn record_exhausted(&mut self, class: u32, used: u32) {
        if used == 0 {
            return;
        }
        match self.0.binary_search_by_key(&class, |(class, _)| *class) {
            Ok(index) => self.0[index].1 = self.0[index].1.max(used),
            Err(index) => self.0.insert(index, (class, used)),
        }
    }

    /// Adds the reasons of a configuration that was reached by using one of each of `taken`, repeats counted.
    pub(crate) fn merge_from_child(&mut self, taken: &[u32], lack: &[(u32, u32)]) {
        for &(class, used) in lack {
            let on_the_way = taken.iter().filter(|&&other| other == class).count() as u32;
            self.record_exhausted(class, used.saturating_sub(on_the_way));
        }
    }

    /// Returns the reasons.
    pub(crate) fn as_slice(&self) -> &[(u32, u32)] {
        &self.0
    }
}

/// A stored [`MissingOperations`].
type StoredFailure = Box<[(u32, u32)]>;

/// All configurations that failed.
#[derive(Debug, Default)]
pub(crate) struct FailureCache {
    by_key: FastHashMap<u128, Vec<StoredFailure>>,
    /// Failures that lacked nothing: no indeterminate operation saves them.
    outright: foldhash::HashSet<u128>,
    bytes: u64,
}

impl FailureCache {
    /// Returns true if nothing has failed yet, so that no key is needed.
    pub(crate) fn is_empty(&self) -> bool {
        self.by_key.is_empty() && self.outright.is_empty()
    }

    /// Returns the missing operations of a known failure that also applies to this configuration, if there is one. The
    /// configuration has used `used`, and one more of each class in `taken`.
    pub(crate) fn rules_out(&self, key: u128, used: &[u32], taken: &[u32]) -> Option<&[(u32, u32)]> {
        if self.outright.contains(&key) {
            return Some(&[]);
        }
        let used_of = |class: u32| {
            let on_the_way = taken.iter().filter(|&&other| other == class).count() as u32;
            used[class as usize] + on_the_way
        };
        let failures = self.by_key.get(&key)?;
        let applies = |lack: &&[(u32, u32)]| lack.iter().all(|&(class, least)| used_of(class) >= least);
        failures.iter().map(|lack| &**lack).find(applies)
    }

    /// Remembers a failure, unless a more general one is known.
    pub(crate) fn record_failure(&mut self, key: u128, lack: &MissingOperations) {
        let lack = lack.as_slice();
        if lack.is_empty() {
            self.by_key.remove(&key);
            // The key, and the spare room of the table.
            self.bytes += 32 * u64::from(self.outright.insert(key));
            return;
        }
        if self.outright.contains(&key) {
            return;
        }
        let failures = self.by_key.entry(key).or_default();
        if failures.iter().any(|failure| needs_no_more_than(failure, lack)) {
            return;
        }
        failures.retain(|failure| !needs_no_more_than(lack, failure));
        // Key, vector and its allocation, then the pairs. What was removed is still counted.
        self.bytes += 80 + 8 * lack.len() as u64;
        failures.push(lack.into());
    }

    /// Returns the memory held, in bytes, roughly.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.bytes
    }
}

/// Returns true if `fewer` needs no more of any class than `more`. Both are sorted.
pub(crate) fn needs_no_more_than(fewer: &[(u32, u32)], more: &[(u32, u32)]) -> bool {
    let mut more = more.iter();
    fewer.iter().all(|(class, least)| {
        more.by_ref()
            .find(|(other, _)| other >= class)
            .is_some_and(|(other, most)| other == class && least <= most)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn missing_operations(pairs: &[(u32, u32)]) -> MissingOperations {
        let mut lack = MissingOperations::default();
        for &(class, used) in pairs {
            lack.record_exhausted(class, used);
        }
        lack
    }

    #[test]
    fn cached_failure_prunes_configurations_missing_the_same_operations() {
        let mut failures = FailureCache::default();
        failures.record_failure(1, &missing_operations(&[(2, 1), (0, 2)]));
        assert!(failures.rules_out(1, &[2, 0, 1], &[]).is_some());
        assert!(
            failures.rules_out(1, &[2, 9, 0], &[2]).is_some(),
            "what is taken counts"
        );
        assert!(
            failures.rules_out(1, &[1, 9, 1], &[2]).is_none(),
            "one of class 0 is left"
        );
        assert!(
            failures.rules_out(3, &[9, 9, 9], &[]).is_none(),
            "another configuration"
        );
    }

    #[test]
    fn cache_keeps_the_more_general_failure() {
        let mut failures = FailureCache::default();
        failures.record_failure(1, &missing_operations(&[(0, 1), (1, 1)]));
        failures.record_failure(1, &missing_operations(&[(1, 1)]));
        assert_eq!(failures.by_key[&1].len(), 1);
        failures.record_failure(1, &missing_operations(&[(1, 2), (3, 1)]));
        assert_eq!(failures.by_key[&1].len(), 1);
        failures.record_failure(1, &MissingOperations::default());
        assert_eq!(failures.rules_out(1, &[0, 0], &[]), Some(&[][..]));
    }

    #[test]
    fn parent_missing_operations_exclude_those_used_by_step() {
        let mut before = missing_operations(&[(1, 1)]);
        before.merge_from_child(&[0, 0, 1], &[(0, 2), (1, 3), (2, 1)]);
        assert_eq!(before.as_slice(), &[(1, 2), (2, 1)]);
    }
}
