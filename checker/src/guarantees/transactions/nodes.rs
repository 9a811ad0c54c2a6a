//! The transactions that took effect, with their times.

use tribunal_history::{Ending, Operation, ProcessId, Value};

use super::accesses::Accesses;
use super::cycles::TransactionTimes;
use super::graph::{GraphBuilder, NO_KEY, kind};
use super::parse::Transactions;
use crate::engines::linearizability::FastHashMap;

/// The transactions that took effect, numbered in the order in which they began: those that succeeded, and indeterminate
/// ones whose effect was seen. All others can be assumed not to have happened.
#[derive(Clone)]
pub(super) struct CommittedTransactions {
    of: Vec<u32>,
    /// The operation of each node.
    pub operations: Vec<u32>,
}

const NONE: u32 = u32::MAX;

impl CommittedTransactions {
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
    pub(super) fn restrict_to(&self, kept: &[u32]) -> Self {
        Self {
            of: Vec::new(),
            operations: kept.iter().map(|node| self.operations[*node as usize]).collect(),
        }
    }

    /// Returns the node of an operation.
    pub(super) fn node_of_operation(&self, operation: u32) -> Option<u32> {
        self.of.get(operation as usize).copied().filter(|node| *node != NONE)
    }

    /// Returns for each key the nodes that wrote a value to it that `counts`, in order.
    pub(super) fn writers_by_key(
        &self,
        parsed: &Transactions<'_>,
        counts: impl Fn(u32, &Value) -> bool,
    ) -> Vec<Vec<u32>> {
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
    pub(super) fn times(&self, operations: &[Operation]) -> TransactionTimes {
        let of = |node: &u32| &operations[*node as usize];
        TransactionTimes {
            began: self.operations.iter().map(|node| of(node).invoked.0).collect(),
            ended: self
                .operations
                .iter()
                .map(|node| completion_position(of(node)))
                .collect(),
        }
    }

    /// Returns the session edges `(previous, node)` among the nodes that `counts` accepts. `previous` is the last
    /// successful transaction of the same client. An indeterminate one precedes nothing, since it may have taken effect
    /// after its client gave up.
    pub(super) fn session_pairs(
        &self,
        operations: &[Operation],
        counts: impl Fn(u32) -> bool,
    ) -> impl Iterator<Item = (u32, u32)> {
        let mut last: FastHashMap<ProcessId, u32> = FastHashMap::default();
        let nodes = (0..).zip(&self.operations).filter(move |(node, _)| counts(*node));
        nodes.filter_map(move |(node, index)| {
            let operation = &operations[*index as usize];
            let before = match operation.ending {
                Ending::Ok => last.insert(operation.process, node),
                _ => last.get(&operation.process).copied(),
            };
            Some((before?, node))
        })
    }

    /// Returns a number for each transaction that estimates when it took effect. Searches start from this order, so
    /// their time depends on it, but their result does not.
    pub(super) fn estimate_order(&self, operations: &[Operation], accesses: &Accesses) -> Vec<u64> {
        let of = |index: &u32| &operations[*index as usize];
        let processes: Vec<ProcessId> = self.operations.iter().map(|index| of(index).process).collect();
        let runs = || processes.chunk_by(|one, other| one == other);
        let mut seen: FastHashMap<ProcessId, ()> = FastHashMap::default();
        // A file without times lists one session after the other. They probably ran side by side, at a steady pace.
        if runs().all(|run| seen.insert(run[0], ()).is_none()) && 2 * seen.len() < processes.len() {
            if processes.len() <= SHORT_SESSION_MAX * seen.len() {
                let lengths: Vec<usize> = runs().map(<[ProcessId]>::len).collect();
                return super::time_estimate::estimate_times(&lengths, accesses);
            }
            let fractions = |length: u64| (1..=length).map(move |position| (position << 32) / length);
            return runs().flat_map(|run| fractions(run.len() as u64)).collect();
        }

        // A transaction took effect before it completed, and before any that read from it completed.
        let ends: Vec<u64> = self
            .operations
            .iter()
            .map(|index| completion_position(of(index)))
            .collect();
        let mut estimates = ends.clone();
        for (reader, end) in accesses.nodes().zip(ends) {
            for (_, writer) in accesses.reads(reader) {
                if let Some(estimate) = estimates.get_mut(*writer as usize) {
                    *estimate = end.min(*estimate);
                }
            }
        }
        estimates
    }

    /// Adds the real-time order, through a chain of helpers: one for each group of completions that is followed by
    /// invocations.
    pub(super) fn add_real_time_edges(&self, times: &TransactionTimes, builder: &mut GraphBuilder) {
        let mut moments: Vec<(u64, bool, u32)> = Vec::with_capacity(2 * times.began.len());
        for (node, (&began, &ended)) in (0..).zip(times.began.iter().zip(&times.ended)) {
            moments.push((began, false, node));
            if ended != u64::MAX {
                moments.push((ended, true, node));
            }
        }
        moments.sort_unstable();

        // Consecutive completions share a helper. Once it leads to an invocation, a later completion needs a new one,
        // or it would be ordered before that invocation.
        let mut helper: Option<u32> = None;
        let mut needs_new_helper = true;
        for (_, is_end, node) in moments {
            if is_end && needs_new_helper {
                let next = builder.add_helper_node();
                if let Some(before) = helper.replace(next) {
                    builder.add_edge(before, next, kind::TIME, NO_KEY);
                }
            }
            needs_new_helper = !is_end;
            let Some(helper) = helper else { continue };
            let (from, to) = if is_end { (node, helper) } else { (helper, node) };
            builder.add_edge(from, to, kind::TIME, NO_KEY);
        }
    }
}

/// Average length of a session up to which its pace is too irregular to estimate times from.
const SHORT_SESSION_MAX: usize = 200;

/// Returns the position of an operation's completion, if it certainly took effect before that; `u64::MAX` otherwise.
pub(super) fn completion_position(operation: &Operation) -> u64 {
    match (operation.ending, operation.completed) {
        (Ending::Ok, Some(seq)) => seq.0,
        _ => u64::MAX,
    }
}
