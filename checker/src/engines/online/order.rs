//! One key in the order of the store's revisions, while its history grows.
//!
//! A key whose values repeat, because it is deleted again and again, has no [zones](super::key). But if each response
//! carries the revision of the store, a change is ordered at its own revision, and a read after the changes up to the
//! revision of its response. If that order respects real time and the specification accepts it, it is a linearization,
//! whatever else the revisions mean. If not, nothing is proved: the values alone may have another order. So a key is
//! followed or given up, and never reported as *violated*.
//!
//! **Final positions.** If an operation was called after a response had shown revision `r`, it comes after `r`: a
//! change has a higher revision, a read the same or a higher one. Otherwise the order is contradicted, and the key is
//! given up. So no operation can be inserted any more up to the lowest such bound of all open operations: those that
//! ended there are replayed and dropped, and those after it wait.
//!
//! **Indeterminate operations** are remembered until the replay needs them: when the next operation shows a value that
//! another one must have made, or none. The indeterminate operation is inserted right before it, if its bound allows
//! that; this is as late as possible, and excludes the least. If several are possible, one is guessed: any delete is as
//! good as another, and of writes before a delete that found a value, the oldest is taken, since it is the least likely
//! to be seen later. A wrong guess makes the key be given up later.

use std::collections::BTreeMap;

use tribunal_history::Revision;

use super::effect::{RegisterEffect, possible_write};
use super::key::StopReason;
use super::value_id::ValueId;
use crate::engines::linearizability::FastHashMap;
use crate::spec::words::Request;

/// A key that is followed by revisions. Moments are positions in the run's order.
#[derive(Clone, Debug)]
pub(crate) struct RevisionOrderChecker {
    /// The value of the key after all final operations.
    held: ValueId,
    /// Open operations, sorted by their calls.
    open: Vec<OpenOperation>,
    /// Operations that ended and are not final.
    waiting: BTreeMap<Position, RegisterEffect>,
    /// Indeterminate operations whose effect was not seen, by the value that they set.
    indeterminate: FastHashMap<ValueId, Vec<OpenOperation>>,
    /// Number of operations in `indeterminate`.
    indeterminate_count: usize,
    /// The highest revision in any response.
    seen: i64,
}

/// An operation that may take effect.
#[derive(Clone, Copy, Debug)]
struct OpenOperation {
    call: u64,
    /// The highest revision in any response before its call; its change has a higher one.
    bound: i64,
    request: Request<ValueId>,
}

/// A position in the order: at equal revisions the change comes first, and then the reads by their calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    revision: i64,
    is_read: bool,
    call: u64,
}

/// Maximum number of waiting operations, above which a key is given up. They wait while an earlier operation is open,
/// which takes a second or so; if one stays open for the rest of a history, the memory must not grow with that.
const WAITING_MAX: usize = 1 << 16;

impl Default for RevisionOrderChecker {
    /// Creates a key without a value.
    fn default() -> Self {
        Self {
            held: ValueId::NULL,
            open: Vec::new(),
            waiting: BTreeMap::new(),
            indeterminate: FastHashMap::default(),
            indeterminate_count: 0,
            seen: 0,
        }
    }
}

impl RevisionOrderChecker {
    /// Returns the number of operations in memory that are not open.
    pub(crate) fn retained_count(&self) -> usize {
        self.waiting.len() + self.indeterminate_count
    }

    /// Handles a request at `call`.
    pub(crate) fn on_invocation(&mut self, call: u64, request: Request<ValueId>) {
        assert!(
            self.open.last().is_none_or(|last| last.call < call),
            "calls come in their order"
        );
        let bound = self.seen;
        self.open.push(OpenOperation { call, bound, request });
    }

    /// Handles the end of the operation that was called at `call` and had this effect.
    pub(crate) fn on_response(
        &mut self,
        call: u64,
        effect: RegisterEffect,
        revision: Option<Revision>,
    ) -> Result<(), StopReason> {
        let OpenOperation { bound, .. } = self.close_operation(call);
        let revision = revision.ok_or(StopReason::GivenUp)?.0;
        let is_read = effect.is_read();
        let is_behind = if is_read { revision >= bound } else { revision > bound };
        if !is_behind || self.waiting.len() >= WAITING_MAX {
            return Err(StopReason::GivenUp);
        }
        self.seen = self.seen.max(revision);
        if self.waiting.is_empty() && revision <= self.finalized_revision() {
            return self.replay_effect(revision, effect);
        }
        let position = Position {
            revision,
            is_read,
            call,
        };
        self.waiting.insert(position, effect);
        self.replay_up_to(self.finalized_revision())
    }

    /// Handles the end of the operation that was called at `call` and failed.
    pub(crate) fn on_failure(&mut self, call: u64) -> Result<(), StopReason> {
        self.close_operation(call);
        self.replay_up_to(self.finalized_revision())
    }

    /// Handles the end of the operation that was called at `call` and is indeterminate.
    pub(crate) fn on_indeterminate(&mut self, call: u64) -> Result<(), StopReason> {
        let open = self.close_operation(call);
        self.add_indeterminate(open);
        self.replay_up_to(self.finalized_revision())
    }

    /// Returns whether the order explains everything if the history ends here.
    pub(crate) fn is_valid_if_history_ends(&self) -> bool {
        if self.waiting.is_empty() {
            return true;
        }
        let mut last = self.clone();
        for open in std::mem::take(&mut last.open) {
            last.add_indeterminate(open);
        }
        last.replay_up_to(i64::MAX).is_ok()
    }

    /// Removes an operation from the open ones.
    fn close_operation(&mut self, call: u64) -> OpenOperation {
        let index = self.open.iter().position(|open| open.call == call);
        self.open.remove(index.expect("what ends was called"))
    }

    /// Returns the revision up to which no operation can be inserted any more.
    fn finalized_revision(&self) -> i64 {
        // Bounds only increase, so the oldest call has the lowest.
        self.open.first().map_or(self.seen, |oldest| oldest.bound)
    }

    fn add_indeterminate(&mut self, open: OpenOperation) {
        if let Some((_, made)) = possible_write(open.request) {
            self.indeterminate.entry(made).or_default().push(open);
            self.indeterminate_count += 1;
        }
    }

    /// Replays the waiting operations up to `revision`.
    fn replay_up_to(&mut self, revision: i64) -> Result<(), StopReason> {
        while let Some(first) = self.waiting.first_entry() {
            if first.key().revision > revision {
                break;
            }
            let (position, effect) = first.remove_entry();
            self.replay_effect(position.revision, effect)?;
        }
        Ok(())
    }

    fn replay_effect(&mut self, revision: i64, effect: RegisterEffect) -> Result<(), StopReason> {
        if let Some(held) = effect.value_after(self.held) {
            self.held = held;
            return Ok(());
        }
        let held = match effect.observed_value() {
            Some(value) => {
                self.linearize_writers_of(value, revision)?;
                value
            }
            None => self.linearize_enabling_write(effect, revision)?,
        };
        self.held = effect.value_after(held).ok_or(StopReason::GivenUp)?;
        Ok(())
    }

    /// Linearizes indeterminate operations that make `value`, before `revision`.
    fn linearize_writers_of(&mut self, value: ValueId, revision: i64) -> Result<(), StopReason> {
        let mut wanted = value;
        loop {
            let indeterminate = self.indeterminate.get_mut(&wanted).ok_or(StopReason::GivenUp)?;
            let fitting = (0..indeterminate.len()).filter(|&index| indeterminate[index].bound < revision);
            // Prefer an operation without an expected value, then one that expects the current value.
            let index = fitting.min_by_key(|&index| match possible_write(indeterminate[index].request) {
                Some((Some(from), _)) => (1 + u8::from(from != self.held), indeterminate[index].call),
                _ => (0, indeterminate[index].call),
            });
            let open = indeterminate.remove(index.ok_or(StopReason::GivenUp)?);
            if indeterminate.is_empty() {
                self.indeterminate.remove(&wanted);
            }
            self.indeterminate_count -= 1;
            match possible_write(open.request) {
                Some((Some(from), _)) if from != self.held => wanted = from,
                _ => return Ok(()),
            }
        }
    }

    /// Linearizes the oldest indeterminate operation that makes `effect` possible, before `revision`. Returns the value
    /// that it sets.
    fn linearize_enabling_write(&mut self, effect: RegisterEffect, revision: i64) -> Result<ValueId, StopReason> {
        let after = |open: &OpenOperation| match possible_write(open.request)? {
            (Some(from), _) if from != self.held => None,
            (_, made) => Some(made),
        };
        let fitting = self.indeterminate.values().flatten().filter(|open| {
            let is_possible = after(open).is_some_and(|held| effect.value_after(held).is_some());
            open.bound < revision && is_possible
        });
        let OpenOperation { call, request, .. } = *fitting.min_by_key(|open| open.call).ok_or(StopReason::GivenUp)?;
        let (_, made) = possible_write(request).ok_or(StopReason::GivenUp)?;
        self.indeterminate.retain(|_, indeterminate| {
            indeterminate.retain(|open| open.call != call);
            !indeterminate.is_empty()
        });
        self.indeterminate_count -= 1;
        Ok(made)
    }
}
