//! Failed stays out: an operation that was reported to its client as failed never takes effect.
//!
//! Source: the meaning of a definite failure. Evidence: the completions that clients recorded, and applied entries: an
//! entry has an effect if it changes the revision.
//!
//! Blind spot: an entry that the state machine refuses (because its lease is gone, or a revision in it is compacted) is
//! in the log and fails by contract. An entry whose effect does not change the revision looks the same.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_history::{Evidence, LogIndex, NodeId, Revision};

use super::{Broken, Invariant, Scene};

/// The invariant that a failed operation has no effect.
#[derive(Default)]
pub(crate) struct FailedNeverCommitted {
    failed: BTreeSet<u64>,
    /// Operations that had an effect, with the index of their entries.
    effective: BTreeMap<u64, LogIndex>,
    /// The last applied entry of each node, and the revision after it.
    revisions: BTreeMap<NodeId, (LogIndex, Revision)>,
}

/// Number of operations that are remembered: those with the highest numbers, which are the latest.
const OPERATIONS_MAX: usize = 1 << 20;

impl Invariant for FailedNeverCommitted {
    const ID: &'static str = "failed-stays-out";
    const TITLE: &'static str = "failed operations are never committed";

    fn observe(&mut self, scene: &mut Scene<'_>, _checked: &mut u64) -> Option<Broken> {
        let Evidence::Apply {
            index,
            operation,
            revision,
            ..
        } = *scene.evidence
        else {
            return None;
        };
        let before = self.revisions.insert(scene.moment.node, (index, revision));
        let follows = before.is_some_and(|(before, _)| before.0 + 1 == index.0);
        let has_effect = follows && before.is_some_and(|(_, before)| before != revision);
        if operation == 0 || !has_effect || self.effective.insert(operation, index).is_some() {
            return None;
        }
        if self.effective.len() > OPERATIONS_MAX {
            self.effective.pop_first();
        }
        self.failed
            .contains(&operation)
            .then(|| failed_operation_violation(operation, index))
    }

    fn failed(&mut self, operation: u64, checked: &mut u64) -> Option<Broken> {
        *checked += 1;
        self.failed.insert(operation);
        let index = *self.effective.get(&operation)?;
        Some(failed_operation_violation(operation, index))
    }
}

fn failed_operation_violation(operation: u64, index: LogIndex) -> Broken {
    let sentence = format!(
        "Operation {operation} was committed as entry {index}, although its client was told that it had failed"
    );
    Broken::at_entry(index, None, sentence)
}
