//! Infers the dependencies of transactions over registers.
//!
//! Every value is written once, so a read names the transaction that wrote it. It does not tell the order of two
//! writes. Here versions are ordered as far as single observations determine it:
//!
//! - the initial nil comes before everything;
//! - the version that a transaction read comes before the one that it then wrote;
//! - if the model respects sessions: a version that a client had read or written comes before a different one that it
//!   reads later;
//! - if the model respects real time: a version comes before another if its write had ended before the write of the
//!   other began, or before a read of the other began.
//!
//! ```text
//! T1: write x = 1
//! T2: read x = 1, write x = 2     T1 --wr--> T2
//! T3: read x = 1                  T1 --wr--> T3 --rw--> T2
//! ```
//!
//! These edges give short explanations, but not every violation has a cycle of them. [`super::versions`] decides.

use std::collections::BTreeMap;

use itertools::Itertools;
use tribunal_history::{AnomalyClass, Ending, ProcessId, Value, text};

use super::accesses::{Accesses, INITIAL};
use super::cycles::TransactionTimes;
use super::direct_anomalies::{DirectAnomalies, describe_transaction, format_value};
use super::graph::{GraphBuilder, kind};
use super::nodes::CommittedTransactions;
use super::parse::{Step, Transactions, Writer};
use crate::consistency::Consistency;

/// A read that is its transaction's first access to the key.
struct ExternalRead<'a> {
    operation: u32,
    key: u32,
    value: &'a Value,
    /// The transaction that wrote the value; none for the initial nil and for a value that none wrote.
    writer: Option<u32>,
    /// True if the transaction then wrote to the key.
    writes: bool,
}

/// A key as the transaction that is being checked knows it.
#[derive(Clone, Copy, Default)]
struct KeyView<'a> {
    /// The value that it read or wrote last.
    value: Option<&'a Value>,
    is_written: bool,
    /// The index of its external read.
    read: Option<u32>,
}

/// The registers of a history.
pub(super) struct RegisterObservations<'a, 'p> {
    parsed: &'p Transactions<'a>,
    external: Vec<ExternalRead<'a>>,
    /// Later reads of a transaction that differ from the first: the reader, the key, and the writer.
    repeated: Vec<(u32, u32, u32)>,
    /// By operation: true if a read shows one of its writes. This decides whether an indeterminate one took effect.
    pub seen: Vec<bool>,
}

impl<'a, 'p> RegisterObservations<'a, 'p> {
    /// Checks all reads.
    pub(super) fn from_transactions(parsed: &'p Transactions<'a>, anomalies: &mut DirectAnomalies) -> Self {
        let mut registers = Self {
            parsed,
            external: Vec::new(),
            repeated: Vec::new(),
            seen: vec![false; parsed.operations.len()],
        };

        let mut views = vec![KeyView::default(); parsed.keys.len()];
        let mut sources = parsed.read_sources();
        for (index, operation) in (0..).zip(parsed.operations) {
            let sources = sources.by_ref().take(parsed.steps(index as usize).len());
            match operation.ending {
                Ending::Ok => registers.check_transaction(index, sources, &mut views, anomalies),
                // Consume its sources all the same, so that the next transaction gets its own.
                Ending::Fail | Ending::Info => sources.for_each(drop),
            }
        }

        registers.find_lost_updates(anomalies);
        registers
    }

    /// Checks the reads of one transaction, given the source of each step. `views` are by key, and empty before and after.
    fn check_transaction(
        &mut self,
        operation: u32,
        sources: impl Iterator<Item = Option<Writer>>,
        views: &mut [KeyView<'a>],
        anomalies: &mut DirectAnomalies,
    ) {
        let parsed = self.parsed;
        for (step, source) in parsed.steps(operation as usize).iter().zip(sources) {
            let key = step.key();
            let view = &mut views[step.key() as usize];
            let value = match *step {
                Step::Read { value: None, .. } => continue,
                Step::Read { value: Some(read), .. } => read.value(),
                Step::Write { value, .. } => {
                    view.value = Some(value);
                    view.is_written = true;
                    if let Some(read) = view.read {
                        self.external[read as usize].writes = true;
                    }
                    continue;
                }
            };

            // A read is external if it is the transaction's first access to the key.
            let Some(known) = view.value.replace(value) else {
                view.read = Some(self.external.len() as u32);
                let writer = self.check_external_read(operation, (key, value), source, anomalies);
                self.external.push(ExternalRead {
                    operation,
                    key,
                    value,
                    writer,
                    writes: false,
                });
                continue;
            };
            if known == value {
                continue;
            }

            let why = "but its own earlier reads and writes imply";
            let rest = || text!("as {}, {why} {}", format_value(value), format_value(known));
            if view.is_written {
                anomalies.add_internal_read_anomaly(key, operation, rest);
            } else {
                anomalies.add_read_anomaly(AnomalyClass::Internal, key, &[operation], rest);
            }

            let is_own = source.is_some_and(|writer| writer.operation == operation);
            if !(view.is_written && is_own)
                && let Some(writer) = self.check_external_read(operation, (key, value), source, anomalies)
            {
                self.repeated.push((operation, key, writer));
            }
        }

        for step in parsed.steps(operation as usize) {
            views[step.key() as usize] = KeyView::default();
        }
    }

    /// Returns the writer of a value that a transaction read from another one, and reports anomalies of this read.
    fn check_external_read(
        &mut self,
        operation: u32,
        (key, value): (u32, &Value),
        source: Option<Writer>,
        anomalies: &mut DirectAnomalies,
    ) -> Option<u32> {
        let parsed = self.parsed;
        if value.is_null() {
            return None;
        }

        let Some(written) = source else {
            let rest = || match value {
                Value::Int(0) => "as 0, but no client wrote that value; an unwritten key must be read as null".into(),
                _ => text!("as {}, but no client wrote that value", format_value(value)),
            };
            anomalies.add_read_anomaly(AnomalyClass::PhantomValue, key, &[operation], rest);
            return None;
        };

        let writer = written.operation;
        self.seen[writer as usize] = true;
        if writer == operation {
            let rest = || text!("as {} before it wrote that value itself", format_value(value));
            anomalies.add_internal_read_anomaly(key, operation, rest);
            return None;
        }

        let (class, what) = match written.has_failed {
            true => (AnomalyClass::G1a, "although that transaction had definitely failed"),
            _ if !written.is_final => (
                AnomalyClass::G1b,
                "although that transaction overwrote the value before it committed",
            ),
            _ => return Some(writer),
        };
        let rest = || {
            text!(
                "as {}, which was written by {}, {what}",
                format_value(value),
                describe_transaction(parsed, writer)
            )
        };
        anomalies.add_read_anomaly(class, key, &[writer, operation], rest);
        Some(writer)
    }

    /// Finds transactions that read the same value of a key and then each wrote to it.
    fn find_lost_updates(&self, anomalies: &mut DirectAnomalies) {
        let version = |read: &&ExternalRead<'_>| (read.key, read.writer);
        let updates = self
            .external
            .iter()
            .filter(|read| read.writes)
            .sorted_by_key(version)
            .collect_vec();

        let is_same = |one: &&ExternalRead<'_>, other: &&ExternalRead<'_>| {
            version(one) == version(other) && one.value == other.value
        };
        for same in updates.chunk_by(is_same).filter(|same| same.len() > 1) {
            let operations = same.iter().map(|read| read.operation).collect_vec();
            anomalies.add_lost_update(same[0].key, &operations, || format_value(same[0].value));
        }
    }

    /// Adds the dependencies that matter to a model to the graph.
    pub(super) fn add_dependencies(
        &self,
        nodes: &CommittedTransactions,
        model: Consistency,
        builder: &mut GraphBuilder,
    ) {
        let first = self
            .external
            .iter()
            .filter_map(|read| Some((read.operation, read.key, read.writer?, kind::WR)));
        let later = self
            .repeated
            .iter()
            .map(|&(reader, key, writer)| (reader, key, writer, kind::WR | kind::BY_LATER_READ));
        for (reader, key, writer, kind) in first.chain(later) {
            if let (Some(reader), Some(writer)) = (nodes.node_of_operation(reader), nodes.node_of_operation(writer)) {
                builder.add_edge(writer, reader, kind, key);
            }
        }

        // The remaining edges matter only to snapshot isolation and stronger models.
        if !model.implies(Consistency::SnapshotIsolation) {
            return;
        }

        let key = |writers| KeyAccesses {
            writers,
            ..KeyAccesses::default()
        };
        let writers = nodes.writers_by_key(self.parsed, |_, _| true);
        let mut keys = writers.into_iter().map(key).collect_vec();
        for read in &self.external {
            let Some(reader) = nodes.node_of_operation(read.operation) else {
                continue;
            };
            let from = read.writer.and_then(|writer| nodes.node_of_operation(writer));
            let key = &mut keys[read.key as usize];
            if read.value.is_null() {
                key.nil_readers.push(reader);
            } else if let Some(from) = from {
                let readers = key.readers.entry(from).or_default();
                readers.all.push(reader);
                if read.writes {
                    readers.writing.push(reader);
                }
            }
        }

        if model.implies(Consistency::StrongSessionSnapshotIsolation) {
            self.add_session_dependencies(nodes, &keys, builder);
        }
        let has_time = model.implies(Consistency::StrongSnapshotIsolation);
        let times = has_time.then(|| nodes.times(self.parsed.operations));
        self.add_first_committer_wins_edges(nodes, &keys, builder);
        for (key_id, key) in (0..).zip(&keys) {
            key.add_dependencies(key_id, builder);
            if let Some(times) = &times {
                key.add_real_time_dependencies(key_id, times, builder);
            }
        }
    }

    /// Adds the dependencies that follow from sessions: a version that a client had read or written comes before one
    /// that it reads later, and every reader of the earlier version missed the later one.
    fn add_session_dependencies(
        &self,
        nodes: &CommittedTransactions,
        keys: &[KeyAccesses],
        builder: &mut GraphBuilder,
    ) {
        let parsed = self.parsed;
        // The writer of the version that each client saw last, by key.
        let mut known: BTreeMap<(ProcessId, u32), u32> = BTreeMap::new();
        let mut reads = self.external.iter().peekable();
        for (index, operation) in (0..).zip(parsed.operations) {
            if operation.ending != Ending::Ok {
                continue;
            }
            while let Some(read) = reads.next_if(|read| read.operation == index) {
                let Some(writer) = read.writer.and_then(|writer| nodes.node_of_operation(writer)) else {
                    continue;
                };
                let before = known.insert((operation.process, read.key), writer);
                let Some(before) = before.filter(|before| *before != writer) else {
                    continue;
                };

                builder.add_edge(before, writer, kind::WW | kind::BY_PROCESS, read.key);
                let missed = keys[read.key as usize].readers.get(&before);
                for &reader in missed.iter().flat_map(|readers| &readers.all).take(SINGLE_EDGES_MAX) {
                    builder.add_edge(reader, writer, kind::RW | kind::BY_PROCESS, read.key);
                }
            }

            if let Some(node) = nodes.node_of_operation(index) {
                known.extend(parsed.writes(index).map(|(key, _)| ((operation.process, key), node)));
            }
        }
    }

    /// Orders transactions that wrote the same key. Under snapshot isolation, one that missed a write of the other came
    /// first.
    fn add_first_committer_wins_edges(
        &self,
        nodes: &CommittedTransactions,
        keys: &[KeyAccesses],
        builder: &mut GraphBuilder,
    ) {
        for read in self.external.iter().filter(|read| read.value.is_null()) {
            let Some(reader) = nodes.node_of_operation(read.operation) else {
                continue;
            };
            let writers = &keys[read.key as usize].writers;
            let near = writers
                .partition_point(|writer| *writer < reader)
                .saturating_sub(SINGLE_EDGES_MAX / 2);

            for &missed in writers[near..]
                .iter()
                .take(SINGLE_EDGES_MAX)
                .filter(|missed| **missed != reader)
            {
                for (key, _) in self.parsed.writes(read.operation) {
                    if keys[key as usize].writers.binary_search(&missed).is_ok() {
                        builder.add_edge(reader, missed, kind::FIRST_WINS, key);
                    }
                }
            }
        }
    }

    /// Returns the reads and writes of the transactions that took effect, by node.
    pub(super) fn accesses(&self, nodes: &CommittedTransactions) -> Accesses {
        let mut accesses = Accesses::new(self.parsed.keys.len());
        let mut reads = self.external.iter().peekable();
        for &index in &nodes.operations {
            // A read from a transaction that did not take effect is an anomaly by itself, and says nothing about the
            // order.
            let own = reads
                .peeking_take_while(|read| read.operation == index)
                .filter_map(|read| match read.writer {
                    Some(writer) => Some((read.key, nodes.node_of_operation(writer)?)),
                    None => read.value.is_null().then_some((read.key, INITIAL)),
                });
            accesses.push_transaction(own, self.parsed.writes(index).map(|(key, _)| key));
        }
        accesses
    }

    /// Returns the number of reads that are their transaction's first access to the key.
    pub(super) fn external_read_count(&self) -> usize {
        self.external.len()
    }
}

/// The transactions that read a value.
#[derive(Default)]
struct Readers {
    all: Vec<u32>,
    /// Those that then wrote to the key.
    writing: Vec<u32>,
}

/// The writers and readers of a key, as nodes.
#[derive(Default)]
struct KeyAccesses {
    /// The writers, in the order in which they began.
    writers: Vec<u32>,
    nil_readers: Vec<u32>,
    /// The readers, by the writer of the value that they read.
    readers: BTreeMap<u32, Readers>,
}

/// Maximum number of edges that are added one by one where no helper replaces them. A correct history has no more,
/// since these transactions were concurrent; in any other, a missing edge never causes a false alarm.
const SINGLE_EDGES_MAX: usize = 64;

impl KeyAccesses {
    /// Adds the dependencies that do not depend on time.
    fn add_dependencies(&self, key_id: u32, builder: &mut GraphBuilder) {
        if !self.nil_readers.is_empty() && !self.writers.is_empty() {
            // A reader of nil comes before every other writer, whether that began earlier or later than the reader.
            let up = add_helper_chain(HelperChain::Up, &self.writers, key_id, builder);
            let down = add_helper_chain(HelperChain::Down, &self.writers, key_id, builder);
            for &reader in &self.nil_readers {
                let (before, after) = match self.writers.binary_search(&reader) {
                    Ok(own) => (own.checked_sub(1), own + 1),
                    Err(index) => (index.checked_sub(1), index),
                };
                if let Some(before) = before {
                    builder.add_edge(reader, down[before], kind::RW, key_id);
                }
                if after < self.writers.len() {
                    builder.add_edge(reader, up[after], kind::RW, key_id);
                }
            }
        }

        // A reader of a value comes before the transaction that read the same value and then wrote. If several wrote,
        // they are lost updates, which are reported already.
        for readers in self.readers.values() {
            if let [one] = readers.writing.as_slice() {
                for &reader in &readers.all {
                    builder.add_edge(reader, *one, kind::RW, key_id);
                }
            }
        }
    }

    /// Adds the dependencies that follow from real time.
    fn add_real_time_dependencies(&self, key_id: u32, times: &TransactionTimes, builder: &mut GraphBuilder) {
        let began = |node: u32| times.began[node as usize];
        let ended = |node: u32| times.ended[node as usize];
        if self.writers.len() < 2 || self.readers.is_empty() {
            return;
        }

        let up = add_helper_chain(HelperChain::Up, &self.writers, key_id, builder);
        let mut by_end = self.writers.clone();
        by_end.sort_by_key(|writer| ended(*writer));
        let before = add_helper_chain(HelperChain::Before, &by_end, key_id, builder);

        for (&writer, readers) in &self.readers {
            // Writers that began after this one had ended overwrote its value, so its readers missed them.
            let after = self.writers.partition_point(|other| began(*other) <= ended(writer));
            for &reader in &readers.all {
                if after == self.writers.len() {
                    break;
                }

                // A reader that is among those writers must skip its own helper, which would lead back to it.
                match self.writers[after..].binary_search(&reader) {
                    Ok(own) => {
                        for &other in self.writers[after..after + own].iter().take(SINGLE_EDGES_MAX) {
                            builder.add_edge(reader, other, kind::RW | kind::BY_TIME, key_id);
                        }
                        if after + own + 1 < self.writers.len() {
                            let rest = up[after + own + 1];
                            builder.add_edge(reader, rest, kind::RW | kind::BY_TIME, key_id);
                        }
                    }
                    Err(_) => builder.add_edge(reader, up[after], kind::RW | kind::BY_TIME, key_id),
                }
            }

            // Writers that had ended before a read of this value began were overwritten by it.
            let Some(last) = readers.all.iter().map(|reader| began(*reader)).max() else {
                continue;
            };
            let until = by_end.partition_point(|other| ended(*other) < last);
            // No two transactions end at the same position, except those without an end, which come after `until`.
            let own = by_end[..until].binary_search_by_key(&ended(writer), |other| ended(*other));
            if let Some(last) = own.unwrap_or(until).checked_sub(1) {
                builder.add_edge(before[last], writer, kind::WW_ON, key_id);
            }

            let Ok(own) = own else { continue };
            // The reader missed every writer that began after this one had ended, which is covered above.
            let together = by_end[own + 1..until]
                .iter()
                .filter(|other| began(**other) < ended(writer));
            for &other in together.take(SINGLE_EDGES_MAX) {
                builder.add_edge(other, writer, kind::WW | kind::BY_TIME, key_id);
            }
        }
    }
}

/// The writers of a key that a helper from [`add_helper_chain`] stands for.
#[derive(Clone, Copy)]
enum HelperChain {
    /// The helper leads to its writer and all later ones.
    Up,
    /// The helper leads to its writer and all earlier ones.
    Down,
    /// Its writer and all earlier ones lead to the helper.
    Before,
}

/// Adds a helper for each writer of a key, and returns the helpers.
fn add_helper_chain(chain: HelperChain, writers: &[u32], key: u32, builder: &mut GraphBuilder) -> Vec<u32> {
    let helpers = writers.iter().map(|_| builder.add_helper_node()).collect_vec();
    for (&helper, &writer) in helpers.iter().zip(writers) {
        match chain {
            HelperChain::Up | HelperChain::Down => builder.add_edge(helper, writer, kind::RW_ON, key),
            HelperChain::Before => builder.add_edge(writer, helper, kind::WW | kind::BY_TIME, key),
        }
    }

    for (&one, &next) in helpers.iter().tuple_windows() {
        match chain {
            HelperChain::Up => builder.add_edge(one, next, kind::RW_ON, key),
            HelperChain::Down => builder.add_edge(next, one, kind::RW_ON, key),
            HelperChain::Before => builder.add_edge(one, next, kind::WW_ON, key),
        }
    }
    helpers
}
