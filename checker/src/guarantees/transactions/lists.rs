//! Infers the dependencies of transactions over lists.
//!
//! Every element is appended once, so a read of a list names all transactions that wrote it, in order. The longest read
//! of a key is its version order, as far as it was seen; elements that are not in it were appended later, in an unknown
//! order. No serial order depends on it, so a history whose graph has no cycle is serializable. Snapshot isolation also
//! forbids two such appends to overlap, which [`super::versions`] decides.
//!
//! ```text
//! T1: append 1 to x
//! T2: append 2 to x
//! T3: read x = [1]       T1 --wr--> T3 --rw--> T2
//! T4: read x = [1 2]     T1 --ww--> T2 --wr--> T4
//! ```
//!
//! A key with contradictory reads has no version order. Only its wr dependencies are used.

use itertools::Itertools;
use tribunal_history::{AnomalyClass, Ending, Text, Value, text};

use super::accesses::{Accesses, INITIAL};
use super::direct_anomalies::{
    DirectAnomalies, ELEMENTS_MAX, describe_capitalized, describe_transaction, format_elements, format_value,
};
use super::graph::{GraphBuilder, kind};
use super::nodes::CommittedTransactions;
use super::parse::{Step, Transactions};
use crate::consistency::Consistency;

/// Maximum number of missed transactions that are considered. A correct history has no more, since they were
/// concurrent; in any other, a missing edge never causes a false alarm.
const NEAR_MAX: usize = 64;

/// The reads and writes of one key.
#[derive(Clone, Default)]
struct KeyAccesses<'a> {
    /// The longest list that was read.
    longest: &'a [Value],
    /// The transaction that read it.
    read_by: u32,
    /// The transaction that wrote each element; none if there is none.
    writers: Vec<Option<u32>>,
    /// True if the reads of the key contradict each other.
    is_inconsistent: bool,
    /// The first element written by a failed transaction, and the first that no transaction wrote.
    first_aborted: Option<usize>,
    first_phantom: Option<usize>,
}

/// A read that is its transaction's first access to the key.
struct ExternalRead {
    operation: u32,
    key: u32,
    /// The length of the list.
    length: usize,
}

/// The lists of a history.
pub(super) struct ListObservations<'a, 'p> {
    parsed: &'p Transactions<'a>,
    keys: Vec<KeyAccesses<'a>>,
    external: Vec<ExternalRead>,
    /// Later reads of a transaction that differ from the first: the reader, the key, and the transaction that appended
    /// the last element.
    repeated: Vec<(u32, u32, u32)>,
    /// By operation: true if a read shows one of its writes. This decides whether an indeterminate one took effect.
    pub seen: Vec<bool>,
}

impl<'a, 'p> ListObservations<'a, 'p> {
    /// Checks all reads.
    pub(super) fn from_transactions(parsed: &'p Transactions<'a>, anomalies: &mut DirectAnomalies) -> Self {
        let mut lists = Self {
            parsed,
            keys: longest_reads(parsed),
            external: Vec::new(),
            repeated: Vec::new(),
            seen: vec![false; parsed.operations.len()],
        };

        for key_id in 0..lists.keys.len() {
            lists.find_writers(key_id, anomalies);
        }

        let mut views = vec![KeyView::default(); lists.keys.len()];
        for (index, operation) in parsed.operations.iter().enumerate() {
            if operation.ending == Ending::Ok {
                lists.check_transaction(index as u32, &mut views, anomalies);
            }
        }

        lists.check_append_order(anomalies);
        lists.find_lost_updates(anomalies);
        lists
    }

    /// Finds the writers of the longest read of a key.
    fn find_writers(&mut self, key_id: usize, anomalies: &mut DirectAnomalies) {
        let parsed = self.parsed;
        let key = &mut self.keys[key_id];
        for (at, element) in key.longest.iter().enumerate() {
            if parsed.record_position(key_id as u32, element, at).is_some() && !key.is_inconsistent {
                key.is_inconsistent = true;
                report_duplicate(anomalies, key_id as u32, key.read_by, element);
            }
            let writer = parsed.writer(key_id as u32, element);
            key.writers.push(writer.map(|writer| writer.operation));
            match writer.map(|writer| writer.has_failed) {
                None => {
                    key.first_phantom.get_or_insert(at);
                }
                Some(true) => {
                    key.first_aborted.get_or_insert(at);
                }
                _ => {}
            }
        }

        for writer in key.writers.iter().flatten() {
            self.seen[*writer as usize] = true;
        }

        // An element on top of a failed transaction's element is a dirty update, unless its writer failed too.
        let Some(at) = key.first_aborted else { return };
        let built = (at + 1..key.writers.len()).find_map(|later| {
            let writer = key.writers[later]?;
            (parsed.operations[writer as usize].ending != Ending::Fail).then_some((later, writer))
        });
        if let (Some((later, writer)), Some(aborted)) = (built, key.writers[at]) {
            let operations = [aborted, writer, key.read_by];
            anomalies.add(AnomalyClass::DirtyUpdate, key_id as u32, &operations, || {
                text!(
                    "{} failed, but {} appended {} to {} after the failed transaction's element {}: {} read {}.",
                    describe_capitalized(parsed, aborted),
                    describe_transaction(parsed, writer),
                    key.longest[later],
                    parsed.keys[key_id],
                    key.longest[at],
                    describe_transaction(parsed, key.read_by),
                    format_prefix(key.longest, later + 1)
                )
            });
        }
    }

    /// Checks the reads of one transaction. `views` are by key, and empty before and after.
    fn check_transaction(&mut self, operation: u32, views: &mut [KeyView<'a>], anomalies: &mut DirectAnomalies) {
        let parsed = self.parsed;
        for step in parsed.steps(operation as usize) {
            match *step {
                Step::Write { key, value } => {
                    views[key as usize].record_append(parsed, anomalies, operation, (key, value))
                }
                Step::Read { key, value } => {
                    let list = value.map_or(&[][..], |read| read.elements);
                    let view = &mut views[key as usize];
                    let is_external = view.known.is_none() && view.appended.is_empty();
                    let is_new = view.record_read(anomalies, operation, (key, list));
                    self.compare_with_longest_read(operation, key, list, anomalies);
                    if is_external {
                        self.external.push(ExternalRead {
                            operation,
                            key,
                            length: list.len(),
                        });
                    }
                    if is_new {
                        self.check_last_writer(operation, key, list, is_external, anomalies);
                    }
                }
            }
        }

        // Reset only the keys that were used, so that the cost does not depend on the number of keys.
        for step in parsed.steps(operation as usize) {
            let view = &mut views[step.key() as usize];
            view.known = None;
            view.longest = &[];
            view.appended.clear();
        }
    }

    /// Finds transactions that appended several elements to a key, which are there in another order, or of which a
    /// later one is there without an earlier one.
    fn check_append_order(&self, anomalies: &mut DirectAnomalies) {
        let parsed = self.parsed;
        // The last element appended to each key, with its transaction.
        let mut last: Vec<Option<(u32, &Value)>> = vec![None; self.keys.len()];
        for operation in 0..parsed.operations.len() as u32 {
            if parsed.operations[operation as usize].ending == Ending::Fail {
                continue;
            }
            for (key_id, value) in parsed.writes(operation) {
                let before = last[key_id as usize].replace((operation, value));
                let Some((_, earlier)) = before.filter(|(by, _)| *by == operation) else {
                    continue;
                };

                let key = &self.keys[key_id as usize];
                let Some(at) = parsed.position_in_list(key_id, value).filter(|_| !key.is_inconsistent) else {
                    continue;
                };
                if parsed
                    .position_in_list(key_id, earlier)
                    .is_none_or(|earlier| earlier > at)
                {
                    anomalies.add_own_write_anomaly(key_id, &[operation, key.read_by], || {
                        text!(
                            "{} appended {earlier} to {} before {value}, but {} read {}.",
                            describe_capitalized(parsed, operation),
                            parsed.keys[key_id as usize],
                            describe_transaction(parsed, key.read_by),
                            format_prefix(key.longest, key.longest.len())
                        )
                    });
                }
            }
        }
    }

    /// Compares a read with the longest one of its key.
    fn compare_with_longest_read(
        &mut self,
        operation: u32,
        key_id: u32,
        list: &'a [Value],
        anomalies: &mut DirectAnomalies,
    ) {
        let parsed = self.parsed;
        let name = parsed.keys[key_id as usize];
        let key = &mut self.keys[key_id as usize];

        // Most reads share their memory with the longest one.
        let is_prefix = std::ptr::eq(key.longest.as_ptr(), list.as_ptr()) || key.longest.starts_with(list);
        let mut aborted = None;
        let mut phantom = None;
        if is_prefix {
            // Reported once per key, for the first read that shows it.
            aborted = key.first_aborted.take_if(|at| *at < list.len());
            phantom = key.first_phantom.take_if(|at| *at < list.len());
        } else {
            if !key.is_inconsistent {
                let longest = key.longest;
                anomalies.add(
                    AnomalyClass::IncompatibleOrder,
                    key_id,
                    &[key.read_by, operation],
                    || {
                        let differs = (0..list.len())
                            .find(|at| longest[*at] != list[*at])
                            .unwrap_or(list.len());
                        text!(
                            "{} read {name} as {}, but {} read it as {}. No order of appends can produce both \
                             lists.",
                            describe_capitalized(parsed, key.read_by),
                            format_prefix(longest, differs + 1),
                            describe_transaction(parsed, operation),
                            format_prefix(list, differs + 1)
                        )
                    },
                );
            }
            key.is_inconsistent = true;

            let mut sorted: Vec<&Value> = list.iter().collect();
            sorted.sort_unstable();
            if let Some(pair) = sorted.windows(2).find(|pair| pair[0] == pair[1]) {
                report_duplicate(anomalies, key_id, operation, pair[0]);
            }
            for (at, element) in list.iter().enumerate() {
                match parsed.writer(key_id, element) {
                    None => phantom = phantom.or(Some(at)),
                    Some(writer) => {
                        self.seen[writer.operation as usize] = true;
                        if writer.has_failed {
                            aborted = aborted.or(Some(at));
                        }
                    }
                }
            }
        }

        if let Some(at) = phantom {
            let rest = || {
                text!(
                    "as {}, but no client appended {} to it",
                    format_prefix(list, at + 1),
                    list[at]
                )
            };
            anomalies.add_read_anomaly(AnomalyClass::PhantomValue, key_id, &[operation], rest);
        }
        if let Some((at, writer)) = aborted.and_then(|at| Some((at, parsed.writer(key_id, &list[at])?))) {
            anomalies.add_read_anomaly(AnomalyClass::G1a, key_id, &[writer.operation, operation], || {
                let read = format_prefix(list, at + 1);
                let element = &list[at];
                let writer = describe_transaction(parsed, writer.operation);
                text!(
                    "as {read}, which includes {element} from {writer}, although that transaction had definitely \
                     failed"
                )
            });
        }
    }

    /// Checks the transaction that appended the last element written by others.
    fn check_last_writer(
        &mut self,
        operation: u32,
        key_id: u32,
        list: &[Value],
        is_external: bool,
        anomalies: &mut DirectAnomalies,
    ) {
        let parsed = self.parsed;
        let writers = list.iter().rev().map(|element| parsed.writer(key_id, element));
        let mut others = writers.skip_while(|writer| writer.is_some_and(|writer| writer.operation == operation));
        let Some(writer) = others.next().flatten() else { return };

        if !is_external {
            self.repeated.push((operation, key_id, writer.operation));
        }
        if !writer.is_final && !writer.has_failed {
            anomalies.add_read_anomaly(AnomalyClass::G1b, key_id, &[writer.operation, operation], || {
                let read = format_prefix(list, list.len());
                let writer = describe_transaction(parsed, writer.operation);
                text!("as {read}, which includes only some of the elements appended by {writer}")
            });
        }
    }

    /// Finds transactions that read the same state of a key and then each appended to it.
    fn find_lost_updates(&self, anomalies: &mut DirectAnomalies) {
        let is_update = |read: &&ExternalRead| {
            !self.keys[read.key as usize].is_inconsistent
                && self.parsed.writes(read.operation).any(|(key, _)| key == read.key)
        };
        let updates = self.external.iter().filter(is_update);
        let updates = updates
            .map(|read| ((read.key, read.length), read.operation))
            .sorted_unstable()
            .collect_vec();

        for same in updates
            .chunk_by(|one, other| one.0 == other.0)
            .filter(|same| same.len() > 1)
        {
            let (key, length) = same[0].0;
            let operations = same.iter().map(|(_, operation)| *operation).collect_vec();
            anomalies.add_lost_update(key, &operations, || {
                format_prefix(&self.keys[key as usize].longest[..length], length)
            });
        }
    }

    /// Adds the dependencies that matter to a model to the graph.
    pub(super) fn add_dependencies(
        &self,
        nodes: &CommittedTransactions,
        model: Consistency,
        builder: &mut GraphBuilder,
    ) {
        let has_snapshots = model.implies(Consistency::SnapshotIsolation);
        let mut readers: Vec<Vec<(usize, u32)>> = vec![Vec::new(); self.keys.len()];
        for read in &self.external {
            if let Some(node) = nodes.node_of_operation(read.operation) {
                readers[read.key as usize].push((read.length, node));
            }
        }

        // By key: the transactions whose appends no read shows.
        let unobserved_writers = nodes.writers_by_key(self.parsed, |key, value| {
            self.parsed.position_in_list(key, value).is_none()
        });
        for (key_id, key) in self.keys.iter().enumerate() {
            let writers = key
                .writers
                .iter()
                .map(|writer| nodes.node_of_operation((*writer)?))
                .collect_vec();
            if key.is_inconsistent {
                continue;
            }

            let key_id = key_id as u32;
            // The last writer before each index.
            let mut before: Vec<Option<u32>> = vec![None; writers.len() + 1];
            for at in 0..writers.len() {
                before[at + 1] = writers[at].or(before[at]);
                if let (Some(earlier), Some(writer)) = (before[at], writers[at]) {
                    builder.add_edge(earlier, writer, kind::WW, key_id);
                }
            }

            let mut readers_of_longest: Vec<u32> = Vec::new();
            for &(length, reader) in &readers[key_id as usize] {
                let from = before[length];
                if let Some(from) = from {
                    builder.add_edge(from, reader, kind::WR, key_id);
                }
                if !has_snapshots {
                    continue;
                }
                // If the writer that was read appended more later, that is another anomaly.
                let rest = || writers[length..].iter().flatten().copied();
                match rest().find(|writer| Some(*writer) != from) {
                    Some(missed) => builder.add_edge(reader, missed, kind::RW, key_id),
                    None if rest().next().is_none() => readers_of_longest.push(reader),
                    None => {}
                }
            }

            self.add_unobserved_append_edges(
                builder,
                key_id,
                before[writers.len()],
                readers_of_longest,
                &unobserved_writers[key_id as usize],
            );
        }

        for &(reader, key, writer) in &self.repeated {
            if let (Some(reader), Some(writer)) = (nodes.node_of_operation(reader), nodes.node_of_operation(writer)) {
                builder.add_edge(writer, reader, kind::WR | kind::BY_LATER_READ, key);
            }
        }

        if has_snapshots {
            self.add_first_committer_wins_edges(nodes, &unobserved_writers, builder);
        }
        self.add_inconsistent_key_edges(nodes, builder);
    }

    /// Orders transactions that appended elements to a key which no read shows. Under snapshot isolation, one that
    /// missed a write of another came first, since it would have seen it otherwise.
    fn add_first_committer_wins_edges(
        &self,
        nodes: &CommittedTransactions,
        unobserved_writers: &[Vec<u32>],
        builder: &mut GraphBuilder,
    ) {
        let parsed = self.parsed;
        let has_unobserved_append = |key: u32, node: u32| unobserved_writers[key as usize].binary_search(&node).is_ok();
        for read in &self.external {
            let (Some(reader), key) = (nodes.node_of_operation(read.operation), &self.keys[read.key as usize]) else {
                continue;
            };
            if key.is_inconsistent {
                continue;
            }
            for (written, _) in parsed.writes(read.operation) {
                if unobserved_writers[written as usize].len() < 2 || !has_unobserved_append(written, reader) {
                    continue;
                }

                let shown = key.writers[read.length..]
                    .iter()
                    .filter_map(|writer| nodes.node_of_operation((*writer)?));
                // Concurrent transactions have adjacent numbers.
                let others = &unobserved_writers[read.key as usize];
                let near = others
                    .partition_point(|other| *other < reader)
                    .saturating_sub(NEAR_MAX / 2);
                let hidden = others[near..].iter().copied();
                for missed in shown.take(NEAR_MAX).chain(hidden.take(NEAR_MAX)) {
                    if missed != reader && has_unobserved_append(written, missed) {
                        builder.add_edge(reader, missed, kind::FIRST_WINS, written);
                    }
                }
            }
        }
    }

    /// Elements that no read shows were appended after all others.
    fn add_unobserved_append_edges(
        &self,
        builder: &mut GraphBuilder,
        key: u32,
        last: Option<u32>,
        mut readers: Vec<u32>,
        unobserved_writers: &[u32],
    ) {
        if unobserved_writers.is_empty() {
            return;
        }

        if let Some(last) = last {
            for &writer in unobserved_writers {
                builder.add_edge(last, writer, kind::WW, key);
            }
        }

        if readers.is_empty() {
            return;
        }
        readers.sort_unstable();
        readers.dedup();
        let is_writer = |reader: &u32| unobserved_writers.binary_search(reader).is_ok();
        let (both, readers): (Vec<u32>, Vec<u32>) = readers.into_iter().partition(is_writer);

        // Every reader precedes every writer. A helper node says so with a linear number of edges.
        let helper = builder.add_helper_node();
        for reader in readers {
            builder.add_edge(reader, helper, kind::RW, key);
        }
        for &writer in unobserved_writers {
            builder.add_edge(helper, writer, kind::RW_ON, key);
        }
        // If several transactions did both, they are lost updates, which are reported already.
        if let [one] = both.as_slice() {
            for &writer in unobserved_writers {
                builder.add_edge(*one, writer, kind::RW, key);
            }
        }
    }

    /// Adds the wr dependencies of keys whose reads contradict each other.
    fn add_inconsistent_key_edges(&self, nodes: &CommittedTransactions, builder: &mut GraphBuilder) {
        let parsed = self.parsed;
        for read in &self.external {
            if !self.keys[read.key as usize].is_inconsistent {
                continue;
            }
            let first = parsed.reads(read.operation).find(|(key, _)| *key == read.key);
            let last = first.and_then(|(_, list)| list.elements.last());
            let writer = last.and_then(|last| parsed.writer(read.key, last));
            let from = writer.and_then(|writer| nodes.node_of_operation(writer.operation));
            if let (Some(from), Some(reader)) = (from, nodes.node_of_operation(read.operation)) {
                builder.add_edge(from, reader, kind::WR, read.key);
            }
        }
    }

    /// Returns the reads and writes by node, for a history that satisfies read committed.
    ///
    /// If `appends_read`, an append that some read shows counts as a read of the version before it. Under snapshot
    /// isolation it has seen that version, and this is how the search learns the order of the lists.
    pub(super) fn accesses(&self, nodes: &CommittedTransactions, appends_read: bool) -> Accesses {
        let mut accesses = Accesses::new(self.keys.len());
        let mut reads: Vec<(u32, u32)> = Vec::new();
        for &operation in &nodes.operations {
            let lengths = self
                .parsed
                .steps(operation as usize)
                .iter()
                .filter_map(|step| match *step {
                    Step::Read { key, value } => Some((key, value?.elements.len())),
                    Step::Write { key, value } => {
                        Some((key, appends_read.then(|| self.parsed.position_in_list(key, value))??))
                    }
                });
            reads.extend(lengths.map(|(key, length)| {
                let writers = self.keys[key as usize].writers.iter().take(length).flatten();
                let source = writers.rev().find(|writer| **writer != operation);
                (
                    key,
                    source
                        .and_then(|source| nodes.node_of_operation(*source))
                        .unwrap_or(INITIAL),
                )
            }));

            // The sort is stable, so the first access to each key is kept.
            reads.sort_by_key(|(key, _)| *key);
            reads.dedup_by_key(|(key, _)| *key);
            accesses.push_transaction(reads.drain(..), self.parsed.writes(operation).map(|(key, _)| key));
        }
        accesses
    }

    /// Returns the writer of the version before each one; [`INITIAL`] for the first, and for those that no read shows.
    pub(super) fn previous_writers(&self, nodes: &CommittedTransactions, accesses: &Accesses) -> Vec<u32> {
        let mut previous = vec![INITIAL; accesses.version_count()];
        for (key_id, key) in (0..).zip(&self.keys) {
            let writers = key
                .writers
                .iter()
                .filter_map(|writer| nodes.node_of_operation((*writer)?));
            for (before, writer) in writers.dedup().tuple_windows() {
                if let Some(version) = accesses.version(key_id, writer) {
                    previous[version as usize] = before;
                }
            }
        }
        previous
    }

    /// Returns the number of reads that are their transaction's first access to the key.
    pub(super) fn external_read_count(&self) -> usize {
        self.external.len()
    }
}

/// Returns the longest read of each key.
fn longest_reads<'a>(parsed: &Transactions<'a>) -> Vec<KeyAccesses<'a>> {
    let mut keys = vec![KeyAccesses::default(); parsed.keys.len()];
    for operation in 0..parsed.operations.len() as u32 {
        for (key, value) in parsed.reads(operation) {
            let key = &mut keys[key as usize];
            let list = value.elements;
            if list.len() > key.longest.len() {
                key.longest = list;
                key.read_by = operation;
            }
        }
    }
    keys
}

fn report_duplicate(anomalies: &mut DirectAnomalies, key: u32, reader: u32, element: &Value) {
    let rest = || text!("with {element} in it more than once, although that element was appended at most once");
    anomalies.add_read_anomaly(AnomalyClass::DuplicateElements, key, &[reader], rest);
}

/// Formats the first `length` elements for people, or the whole list if it is short.
fn format_prefix(list: &[Value], length: usize) -> Text {
    match list.len().saturating_sub(length) {
        more @ 1.. if list.len() > ELEMENTS_MAX => text!("[{} …] and {more} more", format_elements(&list[..length])),
        _ => text!("[{}]", format_elements(list)),
    }
}

/// The state of a key as a transaction knows it.
#[derive(Clone, Default)]
struct KeyView<'a> {
    /// The part of its last read that others had appended.
    known: Option<&'a [Value]>,
    /// The longest list that it read.
    longest: &'a [Value],
    /// The elements that it appended.
    appended: Vec<&'a Value>,
}

impl<'a> KeyView<'a> {
    /// Records an append, and reports it if the transaction has already read the element.
    fn record_append(
        &mut self,
        parsed: &Transactions<'_>,
        anomalies: &mut DirectAnomalies,
        operation: u32,
        (key, value): (u32, &'a Value),
    ) {
        let list = self.longest;
        // A read that has the element at another position is not a prefix of the longest one, which is reported too.
        if !list.is_empty() && parsed.position_in_list(key, value).and_then(|at| list.get(at)) == Some(value) {
            anomalies.add_internal_read_anomaly(key, operation, || {
                let list = format_prefix(list, list.len());
                text!("as {list}, which already includes the {value} that the same transaction appended later")
            });
        }
        self.appended.push(value);
    }

    /// Records a read, and reports it if it disagrees with earlier steps. Returns false if it shows nothing new.
    fn record_read(
        &mut self,
        anomalies: &mut DirectAnomalies,
        operation: u32,
        (key, list): (u32, &'a [Value]),
    ) -> bool {
        let (others, own) = list.split_at(list.len().saturating_sub(self.appended.len()));
        let lacks_own = self.appended.iter().copied().ne(own);
        let differs = self.known.is_some_and(|known| known != others);

        let rest = || {
            let read = format_prefix(list, list.len());
            let appended = self.appended.iter().copied();
            let expected = match self.known {
                Some(known) => format_value(&Value::List(known.iter().chain(appended).cloned().collect())),
                None => text!("[… {}]", Text::join(appended, " ")),
            };
            text!("as {read}, but its own earlier reads and appends imply {expected}")
        };
        if lacks_own {
            anomalies.add_internal_read_anomaly(key, operation, rest);
        } else if differs {
            anomalies.add_read_anomaly(AnomalyClass::Internal, key, &[operation], rest);
        }

        if list.len() > self.longest.len() {
            self.longest = list;
        }
        self.known.replace(others).is_none() || lacks_own || differs
    }
}
