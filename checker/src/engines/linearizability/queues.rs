//! Decides first-in, first-out queues whose values are all different, in the time of sorting them.
//!
//! The values go in and come out in the same order. A value precedes another one if it went in before it or came out
//! before it; values that never came out are last. So the order is found by repeatedly taking a value that none of the
//! remaining ones precedes. If there is none, take the value whose enqueue ended first and the one whose dequeue ended
//! first: the first went in before the second, and came out after it. That proves that no legal order exists.
//!
//! ```text
//! |- enqueue a -|  |- enqueue b -|  |- dequeue b -|  |- dequeue a -|
//!
//! a went in first and b came out first: each precedes the other, so neither can be taken.
//! ```
//!
//! A dequeue without a response may have taken a missing value. That is assumed only where a value must have been taken,
//! since a later one came out, and then nothing else can have taken it.
//!
//! A dequeue that found the queue empty did so at one moment of its duration. A value is certainly in the queue from
//! the end of its enqueue to the beginning of its dequeue; if such values fill all of that duration, no legal order
//! exists. Otherwise any moment that they leave will do (Henzinger, Sezgin and Vafeiadis, CONCUR 2013): what had gone
//! in or come out by then goes before it, and everything else after it.
//!
//! Left out: queues that were found empty while unanswered dequeues may have taken something, unless the first guess at
//! what they took explains the history, or no guess can. The preconditions are verified from the operations, never
//! assumed, and an order is replayed before it is returned.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_history::Value;

use super::{Answer, Entry, Linearization};
use crate::spec::{Passage, Spec};
use crate::support::sort::sort_by_number;

/// Decides these entries, which are in order of invocation; returns `None` if the preconditions do not hold.
pub fn decide<S: Spec>(entries: &[&Entry<S>]) -> Option<Answer<Linearization>> {
    let mut values: BTreeMap<Value, EnqueueDequeuePair> = BTreeMap::new();
    let mut unseen: Vec<usize> = Vec::new();
    let mut outs: Vec<(Value, usize)> = Vec::new();
    let mut empty: Vec<usize> = Vec::new();
    for (index, entry) in entries.iter().enumerate() {
        match S::passage(&entry.op, entry.ret.as_ref())? {
            Passage::In(value) => {
                let passed = EnqueueDequeuePair {
                    way_in: index,
                    way_out: None,
                };
                if values.insert(value, passed).is_some() {
                    return None;
                }
            }
            Passage::Out(Some(value)) => outs.push((value, index)),
            Passage::OutUnseen if !entry.is_required() => unseen.push(index),
            Passage::Out(None) if entry.is_required() => empty.push(index),
            Passage::Out(None) | Passage::OutUnseen => return None,
        }
    }
    for (value, index) in outs {
        match values.get_mut(&value) {
            Some(passed) if passed.way_out.is_none() && !entries[index].precedes(entries[passed.way_in]) => {
                passed.way_out = Some(index);
            }
            // The value was never put in, came out twice, or came out before it was put in.
            _ => return Some(Answer::NotLinearizable),
        }
    }
    let is_there = |passed: &EnqueueDequeuePair| passed.way_out.is_some() || entries[passed.way_in].is_required();
    let passed: Vec<EnqueueDequeuePair> = values.into_values().filter(is_there).collect();
    if empty.is_empty() {
        let Some(passed) = fifo_value_order(entries, passed, unseen) else {
            return Some(Answer::NotLinearizable);
        };
        let order = interleave_operations(entries, &passed)?;
        return Linearization::new(entries, order).ok().map(Answer::Linearizable);
    }
    let is_certain = unseen.is_empty();
    // A legal history stays legal without the values never seen to come out and the dequeues that may have taken them.
    let seen = || {
        passed
            .iter()
            .filter(|passed| passed.way_out.is_some())
            .copied()
            .collect()
    };
    if !is_certain && order_with_empty_dequeues(entries, seen(), Vec::new(), &empty).is_none() {
        return Some(Answer::NotLinearizable);
    }
    match order_with_empty_dequeues(entries, passed, unseen, &empty) {
        Some(order) => Linearization::new(entries, order).ok().map(Answer::Linearizable),
        None => is_certain.then_some(Answer::NotLinearizable),
    }
}

/// Returns an order of all operations on a queue that those at `empty` found empty; `None` if there is none for this
/// guess at which value each unanswered dequeue took.
fn order_with_empty_dequeues<S: Spec>(
    entries: &[&Entry<S>],
    mut passed: Vec<EnqueueDequeuePair>,
    unseen: Vec<usize>,
    empty: &[usize],
) -> Option<Vec<u32>> {
    // The values that had gone in before the queue was found empty for the last time must have been taken. The
    // unanswered dequeue that began first took the value that went in first.
    let last = empty.iter().map(|index| entries[*index].call).max().unwrap_or_default();
    let mut unseen = unseen.into_iter().peekable();
    sort_by_number(&mut passed, |passed| end_or_max(entries[passed.way_in]));
    for passed in &mut passed {
        if passed.way_out.is_none() && end_or_max(entries[passed.way_in]) < last {
            passed.way_out = Some(unseen.next()?);
        }
    }
    let mut passed = fifo_value_order(entries, passed, unseen.collect())?;
    let out_end = |passed: &EnqueueDequeuePair| passed.way_out.map_or(u64::MAX, |out| end_or_max(entries[out]));
    let in_end = |passed: &EnqueueDequeuePair| end_or_max(entries[passed.way_in]).min(out_end(passed));
    let out_call = |passed: &EnqueueDequeuePair| passed.way_out.map_or(u64::MAX, |out| entries[out].call);

    // The spans in which the queue certainly holds something: from the first event on, up to the second.
    let mut filled: Vec<(u64, u64)> = passed.iter().map(|passed| (in_end(passed), out_call(passed))).collect();
    filled.retain(|(from, to)| from < to);
    filled.sort_unstable();
    filled.dedup_by(|next, before| {
        let is_one = next.0 <= before.1;
        before.1 = if is_one { before.1.max(next.1) } else { before.1 };
        is_one
    });
    let mut moments: Vec<(u64, usize)> = Vec::with_capacity(empty.len());
    for &index in empty {
        let call = entries[index].call;
        let around = filled.partition_point(|(from, _)| *from <= call).checked_sub(1);
        let moment = around.map_or(call, |around| call.max(filled[around].1));
        if moment >= end_or_max(entries[index]) {
            return None;
        }
        moments.push((moment, index));
    }
    moments.sort_unstable();

    // The values that had passed by each moment are grouped, since none of them waits for a later one.
    sort_by_number(&mut passed, |passed| {
        moments.partition_point(|(moment, _)| *moment < in_end(passed)) as u64
    });
    let mut order = Vec::with_capacity(entries.len());
    let mut rest = passed.as_slice();
    for (moment, index) in moments {
        let (before, behind) = rest.split_at(rest.partition_point(|passed| in_end(passed) <= moment));
        order.extend(interleave_operations(entries, before)?);
        order.push(u32::try_from(index).ok()?);
        rest = behind;
    }
    order.extend(interleave_operations(entries, rest)?);
    Some(order)
}

/// The indexes of the operations that put a value in and took it out, if one did.
#[derive(Clone, Copy, Debug)]
struct EnqueueDequeuePair {
    way_in: usize,
    way_out: Option<usize>,
}

fn end_or_max<S: Spec>(entry: &Entry<S>) -> u64 {
    entry.end.unwrap_or(u64::MAX)
}

/// Returns the values in an order in which they can have passed; `None` if there is none.
fn fifo_value_order<S: Spec>(
    entries: &[&Entry<S>],
    mut passed: Vec<EnqueueDequeuePair>,
    unseen: Vec<usize>,
) -> Option<Vec<EnqueueDequeuePair>> {
    sort_by_number(&mut passed, |passed| entries[passed.way_in].call);
    let out_end = |passed: &EnqueueDequeuePair| passed.way_out.map_or(u64::MAX, |out| end_or_max(entries[out]));
    // A value that came out had gone in by then.
    let in_end = |passed: &EnqueueDequeuePair| end_or_max(entries[passed.way_in]).min(out_end(passed));
    let out_call = |passed: &EnqueueDequeuePair| passed.way_out.map_or(u64::MAX, |out| entries[out].call);
    let mut by_in_end: BTreeSet<(u64, usize)> = passed.iter().map(in_end).zip(0..).collect();
    let mut by_out_end: BTreeSet<(u64, usize)> = passed.iter().map(out_end).zip(0..).collect();
    // The values that can go in next, by the beginning of their dequeue.
    let mut free: BTreeSet<(u64, usize)> = BTreeSet::new();
    let mut next = 0;
    let mut unseen = unseen.into_iter().peekable();
    let mut order = Vec::with_capacity(passed.len());
    while let (Some(&(first_in, one)), Some(&(first_out, _))) = (by_in_end.first(), by_out_end.first()) {
        while next < passed.len() && entries[passed[next].way_in].call < first_in {
            free.insert((out_call(&passed[next]), next));
            next += 1;
        }
        if let Some(&(call, index)) = free.first().filter(|(call, _)| *call <= first_out) {
            free.remove(&(call, index));
            by_in_end.remove(&(in_end(&passed[index]), index));
            by_out_end.remove(&(out_end(&passed[index]), index));
            order.push(passed[index]);
        } else if passed[one].way_out.is_none() {
            // It must have been taken before the end of the first remaining dequeue.
            let taker = unseen.next_if(|taker| entries[*taker].call < first_out)?;
            free.remove(&(u64::MAX, one));
            passed[one].way_out = Some(taker);
            free.insert((entries[taker].call, one));
        } else {
            return None;
        }
    }
    Some(order)
}

/// Returns the operations in the order of their values, with each enqueue as early as possible.
fn interleave_operations<S: Spec>(entries: &[&Entry<S>], passed: &[EnqueueDequeuePair]) -> Option<Vec<u32>> {
    let ins: Vec<usize> = passed.iter().map(|passed| passed.way_in).collect();
    let outs: Vec<usize> = passed.iter().filter_map(|passed| passed.way_out).collect();
    // The first end from each index on.
    let first_ends = |indexes: &[usize]| {
        let mut ends = vec![u64::MAX; indexes.len() + 1];
        for at in (0..indexes.len()).rev() {
            ends[at] = ends[at + 1].min(end_or_max(entries[indexes[at]]));
        }
        ends
    };
    let in_ends = first_ends(&ins);
    let out_ends = first_ends(&outs);
    let mut entered = 0;
    let mut left = 0;
    let mut order = Vec::with_capacity(ins.len() + outs.len());
    while entered < ins.len() || left < outs.len() {
        let index = if entered < ins.len() && entries[ins[entered]].call < out_ends[left] {
            entered += 1;
            ins[entered - 1]
        } else if left < outs.len().min(entered) && entries[outs[left]].call < in_ends[entered] {
            left += 1;
            outs[left - 1]
        } else {
            return None;
        };
        order.push(u32::try_from(index).ok()?);
    }
    Some(order)
}
