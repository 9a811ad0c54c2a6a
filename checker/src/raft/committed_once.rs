//! Committed once: the entry of an operation is committed at no more than one index.
//!
//! Source: the store's guarantee that a command is proposed at most once (etcd's clients rely on it: a put has no
//! idempotency key). Evidence: applied entries with their operations.
//!
//! Blind spot: operations without a number, which come from other clients.

use std::collections::BTreeMap;

use tribunal_history::{Evidence, LogIndex};

use super::{Broken, Invariant, Scene};

/// The invariant that an operation is committed at most once.
#[derive(Default)]
pub(crate) struct CommittedOnce {
    committed_at: BTreeMap<u64, LogIndex>,
}

/// Number of operations that are remembered: those with the highest numbers, which are the latest.
const OPERATIONS_MAX: usize = 1 << 20;

impl Invariant for CommittedOnce {
    const ID: &'static str = "committed-once";
    const TITLE: &'static str = "each operation is committed at most once";

    fn observe(&mut self, scene: &mut Scene<'_>, checked: &mut u64) -> Option<Broken> {
        let Evidence::Apply { index, operation, .. } = *scene.evidence else {
            return None;
        };
        if operation == 0 {
            return None;
        }
        *checked += 1;
        let first = *self.committed_at.entry(operation).or_insert(index);
        if self.committed_at.len() > OPERATIONS_MAX {
            self.committed_at.pop_first();
        }
        (first != index).then(|| {
            let node = scene.moment.node;
            let sentence =
                format!("Operation {operation} was committed twice, as entries {first} and {index} (seen on {node})");
            Broken::at_entry(index, None, sentence)
        })
    }
}
