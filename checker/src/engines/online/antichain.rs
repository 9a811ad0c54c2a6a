//! The configurations met so far, without the dominated ones.
//!
//! Of two configurations that differ only in the indeterminate operations that they used, one whose operations are a
//! subset of the other's dominates the other: whatever follows, it can do the same.

use std::collections::HashMap;
use std::sync::Arc;

use crate::engines::linearizability::wgl::failure_cache::needs_no_more_than;

/// The number of indeterminate operations that are linearized, by class, sorted, without zeros.
pub(crate) type UsedIndeterminate = Arc<[(u32, u32)]>;

/// The rest of a configuration: the linearized open operations, and a fingerprint of the state.
pub(crate) type ConfigurationKey = (u128, u128);

/// The minimal sets of indeterminate operations met so far, by the rest of the configuration.
#[derive(Debug, Default)]
pub(crate) struct Antichains {
    met: HashMap<ConfigurationKey, Vec<UsedIndeterminate>>,
}

impl Antichains {
    /// Returns whether the configuration is new and not dominated, and records it in that case.
    pub(crate) fn insert_if_undominated(&mut self, key: ConfigurationKey, used: &UsedIndeterminate) -> bool {
        let met = self.met.entry(key).or_default();
        if met.iter().any(|other| needs_no_more_than(other, used)) {
            return false;
        }
        met.retain(|other| !needs_no_more_than(used, other));
        met.push(used.clone());
        true
    }

    /// Returns whether no configuration that was admitted later dominates this one.
    pub(crate) fn is_undominated(&self, key: ConfigurationKey, used: &UsedIndeterminate) -> bool {
        self.met.get(&key).is_some_and(|met| met.contains(used))
    }
}

/// Returns the number of operations of a class.
pub(crate) fn used_count(used: &[(u32, u32)], class: u32) -> u32 {
    used.iter().find(|one| one.0 == class).map_or(0, |one| one.1)
}

/// Adds one operation of a class.
pub(crate) fn with_one_more_used(used: &UsedIndeterminate, class: u32) -> UsedIndeterminate {
    let mut more = used.to_vec();
    match more.binary_search_by_key(&class, |(class, _)| *class) {
        Ok(index) => more[index].1 += 1,
        Err(index) => more.insert(index, (class, 1)),
    }
    more.into()
}
