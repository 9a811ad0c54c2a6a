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

use tribunal_history::Value;

use super::Reason;
use super::delayed::Object;
use super::key::StopReason;
use crate::spec::erased::{Entry, Op};
use crate::spec::{Erased, Passage, Spec};

/// The queue, with the operations that wait for its values.
#[derive(Clone, Debug, Default)]
pub struct Fifo {
    /// Values that were requested to go in and have not come out, sorted by their calls.
    values: Vec<Waiting>,
    /// Open dequeues whose value could not come out yet.
    outs: Vec<(u64, Value)>,
    /// Open dequeues whose value came out.
    got: Vec<(u64, Value)>,
    /// Values that two open dequeues returned, so that another equal value must still go in.
    twice: Vec<Value>,
    /// True if there was ever a choice between equal values.
    repeats: bool,
    /// Open dequeues that found the queue empty although it was not.
    empty: Vec<Empty>,
    /// Number of indeterminate dequeues that may remove a value.
    takers: usize,
    /// The position of the last event.
    now: u64,
}

#[derive(Clone, Debug)]
struct Waiting {
    value: Value,
    call: u64,
    /// `u64::MAX` for an indeterminate enqueue.
    end: u64,
}

#[derive(Clone, Debug)]
struct Empty {
    call: u64,
    /// The number of values and of indeterminate dequeues when the queue held only values that had gone in before its
    /// call.
    nearly: Option<(usize, usize)>,
    /// True if a value was removed that may have been removed in time for this dequeue.
    may_hold: bool,
}

impl Fifo {
    /// Removes all values that may come out.
    fn settle(&mut self) {
        while let Some((out, index)) = (0..self.outs.len()).find_map(|out| Some((out, self.free(&self.outs[out].1)?))) {
            self.values.remove(index);
            self.got.push(self.outs.remove(out));
        }
        let now = self.now;
        let left = || self.values.iter().filter(|value| value.end <= now);
        let (count, last) = (left().count(), left().map(|value| value.end).max());
        if count == 0 {
            self.empty.clear();
        }
        for empty in &mut self.empty {
            if last.is_some_and(|last| last < empty.call) {
                empty.nearly = Some((count, self.takers));
            }
        }
    }

    /// Returns the index of a value that may come out; of equal ones, the one that went in first.
    fn free(&self, value: &Value) -> Option<usize> {
        let equal = (0..self.values.len()).filter(|index| self.values[*index].value == *value);
        equal
            .min_by_key(|index| self.values[*index].end)
            .filter(|index| self.before(*index).next().is_none())
    }

    /// Returns the indexes of the values that had gone in before the one at `index` was requested to go in.
    fn before(&self, index: usize) -> impl Iterator<Item = usize> {
        let call = self.values[index].call;
        (0..index).filter(move |other| self.values[*other].end < call)
    }

    /// Lets indeterminate dequeues remove the values at these indexes, except those that another dequeue returned.
    fn take(&mut self, indexes: &[usize]) -> Result<(), StopReason> {
        let got = |index: &&usize| self.outs.iter().any(|(_, out)| *out == self.values[**index].value);
        let taken: Vec<usize> = indexes.iter().filter(|index| !got(index)).copied().collect();
        if taken.len() > self.takers {
            return Err(self.stop());
        }
        self.takers -= taken.len();
        for index in taken.iter().rev() {
            self.values.remove(*index);
        }
        for empty in &mut self.empty {
            empty.may_hold = true;
        }
        self.settle();
        Ok(())
    }

    /// Returns the result for an event that has no explanation.
    fn stop(&self) -> StopReason {
        match self.repeats {
            true => StopReason::GivenUp,
            false => StopReason::Violated(Reason::NoOrder),
        }
    }

    /// Makes a value come out for the dequeue that was called at `call` and is ending.
    fn force_out(&mut self, call: u64, value: &Value) -> Result<(), StopReason> {
        let equal: Vec<usize> = (0..self.values.len())
            .filter(|index| self.values[*index].value == *value)
            .collect();
        match equal[..] {
            [] => {}
            [index] => self.take(&self.before(index).collect::<Vec<_>>())?,
            _ => return Err(StopReason::GivenUp),
        }
        if self.got.iter().any(|(other, _)| *other == call) {
            return Ok(());
        }
        // The value came out for another dequeue, which may still get an equal value that goes in later.
        let other = self.got.iter().position(|(_, got)| got == value).ok_or(self.stop())?;
        self.twice.push(value.clone());
        self.outs.push(self.got.remove(other));
        Ok(())
    }

    /// Makes the queue empty for a dequeue that found it empty and is ending.
    fn force_empty(&mut self, empty: &Empty) -> Result<(), StopReason> {
        let is_left = |index: &usize| self.values[*index].end < empty.call;
        let left: Vec<usize> = (0..self.values.len()).filter(is_left).collect();
        match empty.nearly {
            _ if empty.may_hold => Err(StopReason::GivenUp),
            _ if self.takers == 0 => Err(self.stop()),
            Some((count, takers)) if count == left.len() && count <= takers => self.take(&left),
            _ => Err(StopReason::GivenUp),
        }
    }
}

impl Object for Fifo {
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
                self.repeats |= self.values.iter().any(|other| other.value == value);
                self.repeats |= self.got.iter().any(|(_, other)| *other == value) || self.twice.contains(&value);
                self.values.push(Waiting {
                    value,
                    call,
                    end: entry.end.unwrap_or(u64::MAX),
                });
            }
            Passage::Out(Some(value)) => self.outs.push((call, value)),
            Passage::Out(None) => self.empty.push(Empty {
                call,
                nearly: None,
                may_hold: false,
            }),
            Passage::OutUnseen => self.takers += 1,
        }
        self.settle();
        Ok(())
    }

    fn end(&mut self, call: u64) -> Result<(), StopReason> {
        if let Some(ended) = self.values.iter().find(|value| value.call == call) {
            self.now = ended.end;
        } else if let Some((_, value)) = self.outs.iter().find(|(other, _)| *other == call) {
            self.force_out(call, &value.clone())?;
        } else if let Some(index) = self.empty.iter().position(|empty| empty.call == call) {
            let empty = self.empty.remove(index);
            self.force_empty(&empty)?;
        }
        self.outs.retain(|(other, _)| *other != call);
        self.got.retain(|(other, _)| *other != call);
        Ok(())
    }

    fn remembered(&self) -> usize {
        self.values.len() + self.outs.len() + self.empty.len() + self.takers
    }
}
