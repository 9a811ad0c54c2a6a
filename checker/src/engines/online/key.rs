//! The zones of one key, while they grow.
//!
//! This is the incremental form of [`zones`](crate::engines::linearizability::zones): contiguous blocks of values span zones
//! between the first end `f` of their operations and the last call `s`, and two blocks are in conflict exactly if each
//! has its `f` before the other's `s` (this covers both overlapping forward zones and backward zones within forward
//! ones). Since events come in order, `f` is known with the first end and never changes, and `s` only increases; so a
//! conflict is final, and so is its absence between blocks that no longer grow.
//!
//! **Garbage collection.** Every operation that ends later was called at the watermark `W` or after it: the oldest open
//! call. A block is dead, as it can take no more operations without a conflict, once another block has its `f` before
//! `W` and its `s` after the `f` of this one. Live blocks never have a conflict with a dead one: a live `f` is after
//! every `s` of a block whose `f` is before `W`. Inside a block, a value is dead once a value made after it has an end
//! before `W`. Dead blocks and values are dropped. If a dead value is seen again, it has no known writer, which is
//! reported as the violation that it is; if it is written again, it is a new value, since a read of it cannot mean the
//! dead one.
//!
//! An indeterminate write is kept until its value is seen, forever if necessary. Such writes are stored separately
//! from those that took effect, and never scanned.

use std::collections::hash_map::Entry;

use super::Reason;
use super::blocks::ValueBlocks;
use super::value_id::ValueId;
use crate::engines::linearizability::FastHashMap;

/// The reason why a key is no longer followed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StopReason {
    /// The key is violated.
    Violated(Reason),
    /// The key cannot be checked, for example because values repeat.
    GivenUp,
}

/// A value that a client requested to write.
#[derive(Clone, Copy, Debug)]
struct RequestedValue {
    /// The call of the operation that makes it; 0 for the initial value.
    call: u64,
    /// The value that this operation expects.
    from: Option<ValueId>,
    /// The state of the value, if it took effect: an operation that depends on it has ended.
    made: Option<WrittenValue>,
}

/// A value that took effect.
#[derive(Clone, Copy, Debug)]
struct WrittenValue {
    /// The first end of any value made after it in its block; no operation on it may be called later.
    limit: u64,
    /// The number of its block.
    block: u64,
    /// True if a value that took effect was made from this one.
    has_next: bool,
    /// True if an operation on the value itself has ended.
    has_ended: bool,
}

impl WrittenValue {
    /// Creates a value of a block. The last one that takes effect has been seen by an operation.
    fn new(block: u64, is_last: bool) -> Self {
        Self {
            limit: NEVER,
            block,
            has_next: !is_last,
            has_ended: is_last,
        }
    }
}

/// Stands for no end.
const NEVER: u64 = u64::MAX;

type RequestedValues = FastHashMap<ValueId, RequestedValue>;

/// A key that is followed. Moments are positions in the run's order plus one, so that 0 is before all of them.
#[derive(Clone, Debug)]
pub(crate) struct KeyZoneChecker {
    /// Values that took effect and may be seen again, and those that open operations request.
    values: RequestedValues,
    /// Values of indeterminate operations that were not seen.
    indeterminate: RequestedValues,
    blocks: ValueBlocks,
    /// Number of values at which to look again for dead ones.
    sweep_at: usize,
    /// Reused buffer for values that take effect together, each with the one that it was made from.
    chain: Vec<(ValueId, Option<ValueId>)>,
}

/// Minimum number of values for a sweep: a few dozen clients have as many at a time.
const SWEEP_AT_MIN: usize = 32;

impl Default for KeyZoneChecker {
    /// Creates a key without a value.
    fn default() -> Self {
        let mut blocks = ValueBlocks::default();
        let initial = RequestedValue {
            call: 0,
            from: None,
            made: Some(WrittenValue::new(blocks.start_block(0, 0), true)),
        };
        Self {
            values: std::iter::once((ValueId::NULL, initial)).collect(),
            indeterminate: FastHashMap::default(),
            blocks,
            sweep_at: SWEEP_AT_MIN,
            chain: Vec::new(),
        }
    }
}

impl KeyZoneChecker {
    /// Returns the number of values in memory.
    pub(crate) fn retained_count(&self) -> usize {
        self.values.len() + self.indeterminate.len()
    }

    /// Handles a call that may set `to`, whatever the value is, or if it is `from`.
    pub(crate) fn on_write_invoked(&mut self, call: u64, from: Option<ValueId>, to: ValueId) -> Result<(), StopReason> {
        if self.indeterminate.contains_key(&to) {
            return Err(StopReason::GivenUp);
        }
        match self.values.entry(to) {
            Entry::Occupied(_) => Err(StopReason::GivenUp),
            Entry::Vacant(vacant) => {
                vacant.insert(RequestedValue { call, from, made: None });
                Ok(())
            }
        }
    }

    /// Handles the end of the operation that was called at `call` and did not set `to`.
    pub(crate) fn on_write_failed(&mut self, call: u64, to: ValueId) -> Result<(), StopReason> {
        match self.values.entry(to) {
            Entry::Occupied(requested) if requested.get().call == call && requested.get().made.is_none() => {
                requested.remove();
                Ok(())
            }
            // The value was seen. If it has died since, another operation may have requested it again.
            _ => Err(StopReason::Violated(Reason::DidNotHappen)),
        }
    }

    /// Handles the end of the operation that was called at `call` if it is not known whether it set `to`.
    pub(crate) fn on_write_indeterminate(&mut self, call: u64, to: ValueId) {
        if let Entry::Occupied(requested) = self.values.entry(to)
            && requested.get().call == call
            && requested.get().made.is_none()
        {
            self.indeterminate.insert(to, requested.remove());
        }
    }

    /// Handles the end of the operation that was called at `call`, and set `value` if `is_maker` or else observed it.
    pub(crate) fn on_operation_succeeded(
        &mut self,
        call: u64,
        now: u64,
        value: ValueId,
        is_maker: bool,
    ) -> Result<(), StopReason> {
        let (block, last_call) = match self.values.get_mut(&value) {
            // The value was seen and has died while this operation was still open, so it does not affect live values.
            // The call is included in its zone.
            None if is_maker => return Ok(()),
            Some(requested) if is_maker && requested.call != call => return Ok(()),
            Some(RequestedValue {
                from, made: Some(made), ..
            }) => {
                if made.limit < call {
                    return Err(StopReason::Violated(Reason::NotCurrent));
                }
                let block = made.block;
                let from = *from;
                if !std::mem::replace(&mut made.has_ended, true) {
                    self.mark_overwritten_at(from, now);
                }
                (block, call)
            }
            // Most values are written unconditionally, so no other takes effect with them.
            Some(RequestedValue {
                call: requested_at,
                from: None,
                made,
            }) => {
                let block = self.blocks.start_block(now, call.max(*requested_at));
                *made = Some(WrittenValue::new(block, true));
                return Ok(());
            }
            _ => self.apply_write_chain(call, now, value)?,
        };
        if self.blocks.add_and_detect_conflict(block, last_call) {
            return Err(StopReason::Violated(Reason::Overlap));
        }
        Ok(())
    }

    /// Makes `value`, which is seen for the first time, take effect, together with all values that it was made from.
    /// Returns its block, and the last call that joins the block with it.
    fn apply_write_chain(&mut self, call: u64, now: u64, value: ValueId) -> Result<(u64, u64), StopReason> {
        let mut last_call = call;
        let mut next = value;
        // The values that take effect with it, the last one first.
        self.chain.clear();
        let joined = loop {
            let requested = self.values.get(&next).copied().or_else(|| {
                let unseen = self.indeterminate.remove(&next)?;
                self.values.insert(next, unseen);
                Some(unseen)
            });
            let RequestedValue { call, from, .. } = requested.ok_or(StopReason::Violated(Reason::NotCurrent))?;
            last_call = last_call.max(call);
            self.chain.push((next, from));
            let Some(from) = from else { break None };
            if let Some(made) = self.values.get_mut(&from).and_then(|before| before.made.as_mut()) {
                if std::mem::replace(&mut made.has_next, true) {
                    return Err(StopReason::Violated(Reason::Replaced));
                }
                break Some(made.block);
            }
            if self.chain.iter().any(|(value, _)| *value == from) {
                return Err(StopReason::Violated(Reason::Replaced));
            }
            next = from;
        };
        let block = joined.unwrap_or_else(|| self.blocks.start_block(now, last_call));
        for (index, (value, _)) in self.chain.iter().enumerate() {
            if let Some(requested) = self.values.get_mut(value) {
                requested.made = Some(WrittenValue::new(block, index == 0));
            }
        }
        self.mark_overwritten_at(self.chain[0].1, now);
        Ok((block, last_call))
    }

    /// Sets the limit of `value` and of those that it was made from: a later value has its first end now.
    fn mark_overwritten_at(&mut self, mut value: Option<ValueId>, now: u64) {
        while let Some(requested) = value.and_then(|value| self.values.get_mut(&value))
            && let Some(made) = &mut requested.made
            // Ends come in order, so the first limit is the lowest.
            && made.limit == NEVER
        {
            made.limit = now;
            value = requested.from;
        }
    }

    /// Drops dead values from time to time. Every operation that ends later was called at `watermark` or after it.
    #[inline]
    pub(crate) fn prune_dead_values(&mut self, watermark: u64) {
        if self.values.len() >= self.sweep_at {
            self.forget_before(watermark);
        }
    }

    fn forget_before(&mut self, watermark: u64) {
        let dead = self.blocks.closed_blocks(watermark);
        self.values.retain(|_, requested| {
            let made = requested.made.as_ref();
            made.is_none_or(|made| made.limit >= watermark && !self.blocks.is_closed(made.block, &dead))
        });
        self.blocks.drop_closed_blocks(&dead);
        self.sweep_at = (2 * self.values.len()).max(SWEEP_AT_MIN);
    }
}
