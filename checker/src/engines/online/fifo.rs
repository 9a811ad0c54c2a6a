//! A first-in, first-out queue, while its history grows.
//!
//! The order in which values went in need not be known before they come out. A value may come out as soon as no value
//! is left that had gone in before the value was requested to go in; letting it out then delays nothing else. So there
//! is hardly any choice, however many values are in the queue.
//!
//! - **An indeterminate enqueue** delays nothing, and its value comes out if a client got it.
//! - **An indeterminate dequeue** has removed a value that was in the way of another one that came out, or a value that
//!   was there before the queue was found empty.
//! - **Of two dequeues that returned the same value**, the one that ends last is reported, since an equal value may
//!   still go in until then.
//!
//! If there is a choice nevertheless, because values repeat or because the queue may have been empty at several
//! moments, the queue is given up and not reported as violated.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_history::Value;

use super::Reason;
use super::delayed::ObjectChecker;
use super::key::StopReason;
use crate::spec::erased::{Entry, Op};
use crate::spec::{Erased, Passage, Spec};

/// The queue, with the operations that wait for its values.
#[derive(Clone, Debug, Default)]
pub(crate) struct FifoChecker {
    /// Values that were requested to go in and have not come out.
    values: Backlog,
    /// Open dequeues whose value could not come out yet.
    outs: Vec<(u64, Value)>,
    /// Open dequeues whose value came out.
    got: Vec<(u64, Value)>,
    /// Values that two open dequeues returned, so that another equal value must still go in.
    twice: Vec<Value>,
    /// True if there was ever a choice between equal values.
    repeats: bool,
    /// Open dequeues that found the queue empty although it was not.
    empty: Vec<EmptyDequeue>,
    /// Number of indeterminate dequeues that may remove a value.
    takers: usize,
    /// The position of the last event.
    now: u64,
}

#[derive(Clone, Debug)]
struct QueuedValue {
    value: Value,
    /// `u64::MAX` for an indeterminate enqueue.
    end: u64,
}

/// The values in the queue, each identified by the call of its enqueue. There may be many, so no lookup scans them.
#[derive(Clone, Debug, Default)]
struct Backlog {
    by_call: BTreeMap<u64, QueuedValue>,
    /// The end and the call of each enqueue.
    by_end: BTreeSet<(u64, u64)>,
    by_value: BTreeSet<(Value, u64, u64)>,
}

impl Backlog {
    fn insert(&mut self, value: Value, call: u64, end: u64) {
        self.by_end.insert((end, call));
        self.by_value.insert((value.clone(), end, call));
        self.by_call.insert(call, QueuedValue { value, end });
    }

    fn remove(&mut self, call: u64) {
        if let Some(QueuedValue { value, end }) = self.by_call.remove(&call) {
            self.by_end.remove(&(end, call));
            self.by_value.remove(&(value, end, call));
        }
    }

    /// Returns the enqueues of a value, the one that ended first in front.
    fn enqueues_of(&self, value: &Value) -> impl Iterator<Item = u64> {
        let from_value = self.by_value.range((value.clone(), 0, 0)..);
        from_value
            .take_while(move |(other, ..)| other == value)
            .map(|(.., call)| *call)
    }

    /// Returns the enqueues that ended before a moment.
    fn enqueues_ended_before(&self, moment: u64) -> impl Iterator<Item = u64> {
        self.by_end.range(..(moment, 0)).map(|(_, call)| *call)
    }
}

#[derive(Clone, Debug)]
struct EmptyDequeue {
    call: u64,
    /// The number of values and of indeterminate dequeues when the queue held only values that had gone in before its
    /// call.
    nearly: Option<(usize, usize)>,
    /// True if a value was removed that may have been removed in time for this dequeue.
    may_hold: bool,
}

impl FifoChecker {
    /// Removes all values that may come out.
    fn dequeue_ready_values(&mut self) {
        while let Some((out, call)) =
            (0..self.outs.len()).find_map(|out| Some((out, self.removable_enqueue(&self.outs[out].1)?)))
        {
            self.values.remove(call);
            self.got.push(self.outs.remove(out));
        }

        let left = self.values.by_end.range(..=(self.now, u64::MAX));
        let Some((last, _)) = left.clone().next_back() else {
            return self.empty.clear();
        };
        for empty in self.empty.iter_mut().filter(|empty| *last < empty.call) {
            // If there are more values than dequeues to take them, it does not matter how many.
            empty.nearly = Some((left.clone().take(self.takers + 1).count(), self.takers));
        }
    }

    /// Returns the enqueue of a value that may come out; of equal ones, the one that went in first.
    fn removable_enqueue(&self, value: &Value) -> Option<u64> {
        let first = self.values.enqueues_of(value).next();
        first.filter(|call| self.values.enqueues_ended_before(*call).next().is_none())
    }

    /// Lets indeterminate dequeues remove the values of these enqueues, except those that another dequeue returned.
    fn remove_by_indeterminate_dequeues(&mut self, calls: &[u64]) -> Result<(), StopReason> {
        let got = |call: &u64| self.outs.iter().any(|(_, out)| *out == self.values.by_call[call].value);
        let taken: Vec<u64> = calls.iter().copied().filter(|call| !got(call)).collect();
        if taken.len() > self.takers {
            return Err(self.stop_reason());
        }
        self.takers -= taken.len();
        for call in taken {
            self.values.remove(call);
        }
        for empty in &mut self.empty {
            empty.may_hold = true;
        }
        self.dequeue_ready_values();
        Ok(())
    }

    /// Returns the result for an event that has no explanation.
    fn stop_reason(&self) -> StopReason {
        match self.repeats {
            true => StopReason::GivenUp,
            false => StopReason::Violated(Reason::NoOrder),
        }
    }

    /// Makes a value come out for the dequeue that was called at `call` and is ending.
    fn force_dequeue(&mut self, call: u64, value: &Value) -> Result<(), StopReason> {
        let equal: Vec<u64> = self.values.enqueues_of(value).take(2).collect();
        match equal[..] {
            [] => {}
            [enqueue] => {
                self.remove_by_indeterminate_dequeues(&self.values.enqueues_ended_before(enqueue).collect::<Vec<_>>())?
            }
            _ => return Err(StopReason::GivenUp),
        }
        if self.got.iter().any(|(other, _)| *other == call) {
            return Ok(());
        }
        // The value came out for another dequeue, which may still get an equal value that goes in later.
        let other = self
            .got
            .iter()
            .position(|(_, got)| got == value)
            .ok_or(self.stop_reason())?;
        self.twice.push(value.clone());
        self.outs.push(self.got.remove(other));
        Ok(())
    }

    /// Makes the queue empty for a dequeue that found it empty and is ending.
    fn force_empty(&mut self, empty: &EmptyDequeue) -> Result<(), StopReason> {
        let left: Vec<u64> = self.values.enqueues_ended_before(empty.call).collect();
        match empty.nearly {
            _ if empty.may_hold => Err(StopReason::GivenUp),
            _ if self.takers == 0 => Err(self.stop_reason()),
            Some((count, takers)) if count == left.len() && count <= takers => {
                self.remove_by_indeterminate_dequeues(&left)
            }
            _ => Err(StopReason::GivenUp),
        }
    }
}

impl ObjectChecker for FifoChecker {
    type Rest = ();

    fn fresh(_: &Op) {}

    fn resume((): ()) -> Self {
        Self::default()
    }

    fn begin(&mut self, entry: Entry) -> Result<(), StopReason> {
        let call = entry.call;
        self.now = call;
        match Erased::passage(&entry.op, entry.ret.as_ref()).ok_or(StopReason::GivenUp)? {
            Passage::In(value) => {
                self.repeats |= self.values.enqueues_of(&value).next().is_some();
                self.repeats |= self.got.iter().any(|(_, other)| *other == value) || self.twice.contains(&value);
                self.values.insert(value, call, entry.end.unwrap_or(u64::MAX));
            }
            Passage::Out(Some(value)) => self.outs.push((call, value)),
            Passage::Out(None) => self.empty.push(EmptyDequeue {
                call,
                nearly: None,
                may_hold: false,
            }),
            Passage::OutUnseen => self.takers += 1,
        }
        self.dequeue_ready_values();
        Ok(())
    }

    fn end(&mut self, call: u64) -> Result<(), StopReason> {
        if let Some(ended) = self.values.by_call.get(&call) {
            self.now = ended.end;
        } else if let Some((_, value)) = self.outs.iter().find(|(other, _)| *other == call) {
            self.force_dequeue(call, &value.clone())?;
        } else if let Some(index) = self.empty.iter().position(|empty| empty.call == call) {
            let empty = self.empty.remove(index);
            self.force_empty(&empty)?;
        }
        self.outs.retain(|(other, _)| *other != call);
        self.got.retain(|(other, _)| *other != call);
        Ok(())
    }

    fn remembered(&self) -> usize {
        self.values.by_call.len() + self.outs.len() + self.empty.len() + self.takers
    }
}
