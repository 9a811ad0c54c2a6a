//! The transactions that took effect, with their times.

use std::collections::BTreeMap;

use tribunal_history::{Ending, Operation, ProcessId, Value};

use super::cycles::Times;
use super::graph::{Builder, NO_KEY, kind};
use super::parse::Transactions;

/// The transactions that took effect, numbered in the order in which they began: those that ended ok, and indeterminate
/// ones whose effect was seen. All others can be assumed not to have happened.
pub(super) struct Nodes {
    of: Vec<u32>,
    /// The operation of each node.
    pub operations: Vec<u32>,
}

const NONE: u32 = u32::MAX;

impl Nodes {
    /// Numbers the transactions that took effect.
    pub(super) fn new(operations: &[Operation], seen: &[bool]) -> Self {
        let mut nodes = Self {
            of: vec![NONE; operations.len()],
            operations: Vec::new(),
        };
        for (index, operation) in operations.iter().enumerate() {
            let happened = match operation.ending {
                Ending::Ok => true,
                Ending::Info => seen[index],
                Ending::Fail => false,
            };
            if happened {
                nodes.of[index] = nodes.operations.len() as u32;
                nodes.operations.push(index as u32);
            }
        }
        nodes
    }

    /// Restricts the transactions to these, which are sorted.
    pub(super) fn only(&self, kept: &[u32]) -> Self {
        Self {
            of: Vec::new(),
            operations: kept.iter().map(|node| self.operations[*node as usize]).collect(),
        }
    }

    /// Returns the node of an operation.
    pub(super) fn of(&self, operation: u32) -> Option<u32> {
        self.of.get(operation as usize).copied().filter(|node| *node != NONE)
    }

    /// Returns for each key the nodes that wrote a value to it that `counts`, in order.
    pub(super) fn writers(&self, parsed: &Transactions<'_>, counts: impl Fn(u32, &Value) -> bool) -> Vec<Vec<u32>> {
        let mut writers = vec![Vec::new(); parsed.keys.len()];
        for (node, operation) in (0..).zip(&self.operations) {
            for (key, _) in parsed.writes(*operation).filter(|(key, value)| counts(*key, value)) {
                writers[key as usize].push(node);
            }
        }
        writers.iter_mut().for_each(Vec::dedup);
        writers
    }

    /// Returns the times at which the transactions began and ended.
    pub(super) fn times(&self, operations: &[Operation]) -> Times {
        let of = |node: &u32| &operations[*node as usize];
        Times {
            began: self.operations.iter().map(|node| of(node).invoked.0).collect(),
            ended: self.operations.iter().map(|node| ended(of(node))).collect(),
        }
    }

    /// Adds the order of each client's transactions. An indeterminate one may have taken effect after its client gave
    /// up.
    pub(super) fn order_of_clients(&self, operations: &[Operation], builder: &mut Builder) {
        let mut last: BTreeMap<ProcessId, u32> = BTreeMap::new();
        for (node, index) in (0..).zip(&self.operations) {
            let operation = &operations[*index as usize];
            if let Some(&last) = last.get(&operation.process) {
                builder.edge(last, node, kind::PROCESS, NO_KEY);
            }
            if operation.ending == Ending::Ok {
                last.insert(operation.process, node);
            }
        }
    }

    /// Adds the real-time order, through a chain of helpers: one for each group of completions that is followed by
    /// invocations.
    pub(super) fn order_of_time(&self, times: &Times, builder: &mut Builder) {
        let mut moments: Vec<(u64, bool, u32)> = Vec::with_capacity(2 * times.began.len());
        for (node, (&began, &ended)) in (0..).zip(times.began.iter().zip(&times.ended)) {
            moments.push((began, false, node));
            if ended != u64::MAX {
                moments.push((ended, true, node));
            }
        }
        moments.sort_unstable();
        let mut helper: Option<u32> = None;
        let mut is_used = true;
        for (_, is_end, node) in moments {
            if is_end && is_used {
                let next = builder.helper();
                if let Some(before) = helper.replace(next) {
                    builder.edge(before, next, kind::TIME, NO_KEY);
                }
            }
            is_used = !is_end;
            let Some(helper) = helper else { continue };
            let (from, to) = if is_end { (node, helper) } else { (helper, node) };
            builder.edge(from, to, kind::TIME, NO_KEY);
        }
    }
}

/// Returns the position of an operation's completion, if it certainly took effect before that; `u64::MAX` otherwise.
pub(super) fn ended(operation: &Operation) -> u64 {
    match (operation.ending, operation.completed) {
        (Ending::Ok, Some(seq)) => seq.0,
        _ => u64::MAX,
    }
}
