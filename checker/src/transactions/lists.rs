//! Infers the dependencies of transactions over lists.
//!
//! Every element is appended once, so a read of a list names all transactions that wrote it, in order. The longest read
//! of a key is its version order, as far as it was seen; elements that are not in it were appended later, in an unknown
//! order. No serial order depends on it, so a history whose graph has no cycle is serializable. Snapshot isolation also
//! forbids two such appends to overlap, which [`super::versions`] decides.
//!
//! A key with contradictory reads has no version order. Only its wr dependencies are used.

use itertools::Itertools;
use tribunal_history::{AnomalyClass, Ending, Value};

use super::accesses::{Accesses, INITIAL};
use super::direct::{DirectAnomalies, ELEMENTS_MAX, describe, describe_first, shown, shown_list};
use super::graph::{Builder, kind};
use super::nodes::Nodes;
use super::parse::{Step, Transactions};
use crate::consistency::Consistency;

/// Maximum number of missed transactions that are considered. A correct history has no more, since they were
/// concurrent; in any other, a missing edge never causes a false alarm.
const NEAR_MAX: usize = 64;

/// The reads and writes of one key.
#[derive(Clone, Default)]
struct Key<'a> {
    /// The longest list that was read.
    longest: &'a [Value],
    /// The transaction that read it.
    read_by: u32,
    /// The transaction that wrote each element; none if there is none.
    writers: Vec<Option<u32>>,
    /// True if the reads of the key contradict each other.
    is_broken: bool,
    /// The first element written by a failed transaction, and the first that no transaction wrote.
    first_aborted: Option<usize>,
    first_phantom: Option<usize>,
}

/// A read of a key before the transaction itself wrote to it.
struct ExternalRead {
    operation: u32,
    key: u32,
    /// The length of the list.
    length: usize,
}

/// The lists of a history.
pub(super) struct Lists<'a, 'p> {
    parsed: &'p Transactions<'a>,
    keys: Vec<Key<'a>>,
    external: Vec<ExternalRead>,
    /// Later reads of a transaction that differ from the first: the reader, the key, and the transaction that appended
    /// the last element.
    repeated: Vec<(u32, u32, u32)>,
    /// True for indeterminate operations whose effect was seen.
    pub seen: Vec<bool>,
}

impl<'a, 'p> Lists<'a, 'p> {
    /// Checks all reads.
    pub(super) fn read(parsed: &'p Transactions<'a>, anomalies: &mut DirectAnomalies) -> Self {
        let mut lists = Self {
            parsed,
            keys: longest(parsed),
            external: Vec::new(),
            repeated: Vec::new(),
            seen: vec![false; parsed.operations.len()],
        };
        for number in 0..lists.keys.len() {
            lists.find_writers(number, anomalies);
        }
        let mut views = vec![View::default(); lists.keys.len()];
        for operation in 0..parsed.operations.len() {
            if parsed.operations[operation].ending == Ending::Ok {
                lists.transaction(operation as u32, &mut views, anomalies);
            }
        }
        lists.own_order(anomalies);
        lists.lost_updates(anomalies);
        lists
    }

    /// Finds the writers of the longest read of a key.
    fn find_writers(&mut self, number: usize, anomalies: &mut DirectAnomalies) {
        let parsed = self.parsed;
        let key = &mut self.keys[number];
        for (at, element) in key.longest.iter().enumerate() {
            if parsed.note(number as u32, element, at).is_some() && !key.is_broken {
                key.is_broken = true;
                duplicate(anomalies, number as u32, key.read_by, element);
            }
            let writer = parsed.writer(number as u32, element);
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
        let Some(at) = key.first_aborted else { return };
        let built = (at + 1..key.writers.len()).find_map(|later| {
            let writer = key.writers[later]?;
            (parsed.operations[writer as usize].ending != Ending::Fail).then_some((later, writer))
        });
        if let (Some((later, writer)), Some(aborted)) = (built, key.writers[at]) {
            let operations = [aborted, writer, key.read_by];
            anomalies.add(AnomalyClass::DirtyUpdate, number as u32, &operations, || {
                format!(
                    "{} failed, but {} appended {} to {} after the failed transaction's element {}: {} read {}.",
                    describe_first(parsed, aborted),
                    describe(parsed, writer),
                    key.longest[later],
                    parsed.keys[number],
                    key.longest[at],
                    describe(parsed, key.read_by),
                    cut(key.longest, later + 1)
                )
            });
        }
    }

    /// Checks the reads of one transaction. `views` are by key, and empty before and after.
    fn transaction(&mut self, operation: u32, views: &mut [View<'a>], anomalies: &mut DirectAnomalies) {
        let parsed = self.parsed;
        for step in parsed.steps(operation as usize) {
            match *step {
                Step::Write { key, value } => views[key as usize].append(parsed, anomalies, operation, (key, value)),
                Step::Read { key, value } => {
                    let list = value.map_or(&[][..], |read| read.elements);
                    let view = &mut views[key as usize];
                    let is_external = view.known.is_none() && view.appended.is_empty();
                    let is_new = view.read(anomalies, operation, (key, list));
                    self.compare(operation, key, list, anomalies);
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
        for step in parsed.steps(operation as usize) {
            let view = &mut views[step.key() as usize];
            view.known = None;
            view.longest = &[];
            view.appended.clear();
        }
    }

    /// Finds transactions that appended several elements to a key, which are there in another order, or of which a
    /// later one is there without an earlier one.
    fn own_order(&self, anomalies: &mut DirectAnomalies) {
        let parsed = self.parsed;
        // The last element appended to each key, with its transaction.
        let mut last: Vec<Option<(u32, &Value)>> = vec![None; self.keys.len()];
        for operation in 0..parsed.operations.len() as u32 {
            if parsed.operations[operation as usize].ending == Ending::Fail {
                continue;
            }
            for (number, value) in parsed.writes(operation) {
                let before = last[number as usize].replace((operation, value));
                let Some((_, earlier)) = before.filter(|(by, _)| *by == operation) else {
                    continue;
                };
                let key = &self.keys[number as usize];
                let Some(at) = parsed.position(number, value).filter(|_| !key.is_broken) else {
                    continue;
                };
                if parsed.position(number, earlier).is_none_or(|earlier| earlier > at) {
                    anomalies.own_write(number, &[operation, key.read_by], || {
                        format!(
                            "{} appended {earlier} to {} before {value}, but {} read {}.",
                            describe_first(parsed, operation),
                            parsed.keys[number as usize],
                            describe(parsed, key.read_by),
                            cut(key.longest, key.longest.len())
                        )
                    });
                }
            }
        }
    }

    /// Compares a read with the longest one of its key.
    fn compare(&mut self, operation: u32, number: u32, list: &'a [Value], anomalies: &mut DirectAnomalies) {
        let parsed = self.parsed;
        let name = parsed.keys[number as usize];
        let key = &mut self.keys[number as usize];
        // Most reads share their memory with the longest one.
        let is_prefix = std::ptr::eq(key.longest.as_ptr(), list.as_ptr()) || key.longest.starts_with(list);
        let mut aborted = None;
        let mut phantom = None;
        if is_prefix {
            // Reported once per key, for the first read that shows it.
            aborted = key.first_aborted.take_if(|at| *at < list.len());
            phantom = key.first_phantom.take_if(|at| *at < list.len());
        } else {
            if !key.is_broken {
                let longest = key.longest;
                anomalies.add(
                    AnomalyClass::IncompatibleOrder,
                    number,
                    &[key.read_by, operation],
                    || {
                        let differs = (0..list.len())
                            .find(|at| longest[*at] != list[*at])
                            .unwrap_or(list.len());
                        format!(
                            "{} read {name} as {}, but {} read it as {}. No order of appends can produce both \
                             lists.",
                            describe_first(parsed, key.read_by),
                            cut(longest, differs + 1),
                            describe(parsed, operation),
                            cut(list, differs + 1)
                        )
                    },
                );
            }
            key.is_broken = true;
            let mut sorted: Vec<&Value> = list.iter().collect();
            sorted.sort_unstable();
            if let Some(pair) = sorted.windows(2).find(|pair| pair[0] == pair[1]) {
                duplicate(anomalies, number, operation, pair[0]);
            }
            for (at, element) in list.iter().enumerate() {
                match parsed.writer(number, element) {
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
            let rest = || format!("as {}, but no client appended {} to it", cut(list, at + 1), list[at]);
            anomalies.read(AnomalyClass::PhantomValue, number, &[operation], rest);
        }
        if let Some((at, writer)) = aborted.and_then(|at| Some((at, parsed.writer(number, &list[at])?))) {
            anomalies.read(AnomalyClass::G1a, number, &[writer.operation, operation], || {
                let read = cut(list, at + 1);
                let element = &list[at];
                let writer = describe(parsed, writer.operation);
                format!(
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
        number: u32,
        list: &[Value],
        is_external: bool,
        anomalies: &mut DirectAnomalies,
    ) {
        let parsed = self.parsed;
        let writers = list.iter().rev().map(|element| parsed.writer(number, element));
        let mut others = writers.skip_while(|writer| writer.is_some_and(|writer| writer.operation == operation));
        let Some(writer) = others.next().flatten() else { return };
        if !is_external {
            self.repeated.push((operation, number, writer.operation));
        }
        if !writer.is_final && !writer.has_failed {
            anomalies.read(AnomalyClass::G1b, number, &[writer.operation, operation], || {
                let read = cut(list, list.len());
                let writer = describe(parsed, writer.operation);
                format!("as {read}, which includes only some of the elements appended by {writer}")
            });
        }
    }

    /// Finds transactions that read the same state of a key and then each appended to it.
    fn lost_updates(&self, anomalies: &mut DirectAnomalies) {
        let is_update = |read: &&ExternalRead| {
            !self.keys[read.key as usize].is_broken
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
            anomalies.updates(key, &operations, || {
                cut(&self.keys[key as usize].longest[..length], length)
            });
        }
    }

    /// Adds the dependencies that matter to a model to the graph.
    pub(super) fn depend(&self, nodes: &Nodes, model: Consistency, builder: &mut Builder) {
        let has_snapshots = model.implies(Consistency::SnapshotIsolation);
        let mut readers: Vec<Vec<(usize, u32)>> = vec![Vec::new(); self.keys.len()];
        for read in &self.external {
            if let Some(node) = nodes.of(read.operation) {
                readers[read.key as usize].push((read.length, node));
            }
        }
        // By key: the transactions whose appends no read shows.
        let later = nodes.writers(self.parsed, |key, value| self.parsed.position(key, value).is_none());
        for (number, key) in self.keys.iter().enumerate() {
            let writers = key.writers.iter().map(|writer| nodes.of((*writer)?)).collect_vec();
            if key.is_broken {
                continue;
            }
            let number = number as u32;
            // The last writer before each index.
            let mut before: Vec<Option<u32>> = vec![None; writers.len() + 1];
            for at in 0..writers.len() {
                before[at + 1] = writers[at].or(before[at]);
                if let (Some(earlier), Some(writer)) = (before[at], writers[at]) {
                    builder.edge(earlier, writer, kind::WW, number);
                }
            }
            let mut of_whole: Vec<u32> = Vec::new();
            for &(length, reader) in &readers[number as usize] {
                let from = before[length];
                if let Some(from) = from {
                    builder.edge(from, reader, kind::WR, number);
                }
                if !has_snapshots {
                    continue;
                }
                // If the writer that was read appended more later, that is another anomaly.
                let rest = || writers[length..].iter().flatten().copied();
                match rest().find(|writer| Some(*writer) != from) {
                    Some(missed) => builder.edge(reader, missed, kind::RW, number),
                    None if rest().next().is_none() => of_whole.push(reader),
                    None => {}
                }
            }
            self.depend_later(
                builder,
                number,
                before[writers.len()],
                of_whole,
                &later[number as usize],
            );
        }
        for &(reader, key, writer) in &self.repeated {
            if let (Some(reader), Some(writer)) = (nodes.of(reader), nodes.of(writer)) {
                builder.edge(writer, reader, kind::WR | kind::BY_LATER_READ, key);
            }
        }
        if has_snapshots {
            self.depend_first_wins(nodes, &later, builder);
        }
        self.depend_broken(nodes, builder);
    }

    /// Orders transactions that appended elements to a key which no read shows. Under snapshot isolation, one that
    /// missed a write of another came first, since it would have seen it otherwise.
    fn depend_first_wins(&self, nodes: &Nodes, later: &[Vec<u32>], builder: &mut Builder) {
        let parsed = self.parsed;
        let is_of = |key: u32, node: u32| later[key as usize].binary_search(&node).is_ok();
        for read in &self.external {
            let (Some(reader), key) = (nodes.of(read.operation), &self.keys[read.key as usize]) else {
                continue;
            };
            if key.is_broken {
                continue;
            }
            for (written, _) in parsed.writes(read.operation) {
                if later[written as usize].len() < 2 || !is_of(written, reader) {
                    continue;
                }
                let shown = key.writers[read.length..]
                    .iter()
                    .filter_map(|writer| nodes.of((*writer)?));
                // Concurrent transactions have adjacent numbers.
                let others = &later[read.key as usize];
                let near = others
                    .partition_point(|other| *other < reader)
                    .saturating_sub(NEAR_MAX / 2);
                let hidden = others[near..].iter().copied();
                for missed in shown.take(NEAR_MAX).chain(hidden.take(NEAR_MAX)) {
                    if missed != reader && is_of(written, missed) {
                        builder.edge(reader, missed, kind::FIRST_WINS, written);
                    }
                }
            }
        }
    }

    /// Elements that no read shows were appended after all others.
    fn depend_later(&self, builder: &mut Builder, key: u32, last: Option<u32>, mut readers: Vec<u32>, later: &[u32]) {
        if later.is_empty() {
            return;
        }
        if let Some(last) = last {
            for &writer in later {
                builder.edge(last, writer, kind::WW, key);
            }
        }
        if readers.is_empty() {
            return;
        }
        readers.sort_unstable();
        readers.dedup();
        let is_writer = |reader: &u32| later.binary_search(reader).is_ok();
        let (both, readers): (Vec<u32>, Vec<u32>) = readers.into_iter().partition(is_writer);
        let helper = builder.helper();
        for reader in readers {
            builder.edge(reader, helper, kind::RW, key);
        }
        for &writer in later {
            builder.edge(helper, writer, kind::RW_ON, key);
        }
        // If several transactions did both, they are lost updates, which are reported already.
        if let [one] = both.as_slice() {
            for &writer in later {
                builder.edge(*one, writer, kind::RW, key);
            }
        }
    }

    /// Adds the wr dependencies of keys whose reads contradict each other.
    fn depend_broken(&self, nodes: &Nodes, builder: &mut Builder) {
        let parsed = self.parsed;
        for read in &self.external {
            if !self.keys[read.key as usize].is_broken {
                continue;
            }
            let first = parsed.reads(read.operation).find(|(key, _)| *key == read.key);
            let last = first.and_then(|(_, list)| list.elements.last());
            let writer = last.and_then(|last| parsed.writer(read.key, last));
            let from = writer.and_then(|writer| nodes.of(writer.operation));
            if let (Some(from), Some(reader)) = (from, nodes.of(read.operation)) {
                builder.edge(from, reader, kind::WR, read.key);
            }
        }
    }

    /// Returns the reads and writes by node, for a history that satisfies read committed.
    ///
    /// If `appends_read`, an append that some read shows counts as a read of the version before it. Under snapshot
    /// isolation it has seen that version, and this is how the search learns the order of the lists.
    pub(super) fn accesses(&self, nodes: &Nodes, appends_read: bool) -> Accesses {
        let mut accesses = Accesses::new(self.keys.len());
        let mut reads: Vec<(u32, u32)> = Vec::new();
        for &operation in &nodes.operations {
            let lengths = self
                .parsed
                .steps(operation as usize)
                .iter()
                .filter_map(|step| match *step {
                    Step::Read { key, value } => Some((key, value?.elements.len())),
                    Step::Write { key, value } => Some((key, appends_read.then(|| self.parsed.position(key, value))??)),
                });
            reads.extend(lengths.map(|(key, length)| {
                let writers = self.keys[key as usize].writers.iter().take(length).flatten();
                let source = writers.rev().find(|writer| **writer != operation);
                (key, source.and_then(|source| nodes.of(*source)).unwrap_or(INITIAL))
            }));
            reads.sort_by_key(|(key, _)| *key);
            reads.dedup_by_key(|(key, _)| *key);
            accesses.push(reads.drain(..), self.parsed.writes(operation).map(|(key, _)| key));
        }
        accesses
    }

    /// Returns the writer of the version before each one; [`INITIAL`] for the first, and for those that no read shows.
    pub(super) fn previous_writers(&self, nodes: &Nodes, accesses: &Accesses) -> Vec<u32> {
        let mut previous = vec![INITIAL; accesses.version_count()];
        for (number, key) in (0..).zip(&self.keys) {
            let writers = key.writers.iter().filter_map(|writer| nodes.of((*writer)?));
            for (before, writer) in writers.dedup().tuple_windows() {
                if let Some(version) = accesses.version(number, writer) {
                    previous[version as usize] = before;
                }
            }
        }
        previous
    }

    /// Returns the number of reads of a key before the transaction itself wrote to it.
    pub(super) fn reads(&self) -> usize {
        self.external.len()
    }
}

/// Returns the longest read of each key.
fn longest<'a>(parsed: &Transactions<'a>) -> Vec<Key<'a>> {
    let mut keys = vec![Key::default(); parsed.keys.len()];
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

fn duplicate(anomalies: &mut DirectAnomalies, key: u32, reader: u32, element: &Value) {
    let rest = || format!("with {element} in it more than once, although that element was appended at most once");
    anomalies.read(AnomalyClass::DuplicateElements, key, &[reader], rest);
}

/// Formats the first `length` elements for people, or the whole list if it is short.
fn cut(list: &[Value], length: usize) -> String {
    if list.len() <= ELEMENTS_MAX {
        return shown_list(list);
    }
    let length = length.min(list.len());
    let cut = shown_list(&list[..length]);
    match list.len() - length {
        0 => cut,
        more => format!("{} and {more} more", cut.trim_end_matches(']').to_owned() + " …]"),
    }
}

/// The state of a key as a transaction knows it.
#[derive(Clone, Default)]
struct View<'a> {
    /// The part of its last read that others had appended.
    known: Option<&'a [Value]>,
    /// The longest list that it read.
    longest: &'a [Value],
    /// The elements that it appended.
    appended: Vec<&'a Value>,
}

impl<'a> View<'a> {
    /// Records an append, and reports it if the transaction has already read the element.
    fn append(
        &mut self,
        parsed: &Transactions<'_>,
        anomalies: &mut DirectAnomalies,
        operation: u32,
        (key, value): (u32, &'a Value),
    ) {
        let list = self.longest;
        // A read that has the element at another position is not a prefix of the longest one, which is reported too.
        if !list.is_empty() && parsed.position(key, value).and_then(|at| list.get(at)) == Some(value) {
            anomalies.own_read(key, operation, || {
                let list = cut(list, list.len());
                format!("as {list}, which already includes the {value} that the same transaction appended later")
            });
        }
        self.appended.push(value);
    }

    /// Records a read, and reports it if it disagrees with earlier steps. Returns false if it shows nothing new.
    fn read(&mut self, anomalies: &mut DirectAnomalies, operation: u32, (key, list): (u32, &'a [Value])) -> bool {
        let (others, own) = list.split_at(list.len().saturating_sub(self.appended.len()));
        let lacks_own = self.appended.iter().copied().ne(own);
        let differs = self.known.is_some_and(|known| known != others);
        let rest = || {
            let read = cut(list, list.len());
            let mut appended = self.appended.iter().copied();
            let expected = match self.known {
                Some(known) => shown(&Value::List(known.iter().chain(appended).cloned().collect())),
                None => format!("[… {}]", appended.join(" ")),
            };
            format!("as {read}, but its own earlier reads and appends imply {expected}")
        };
        if lacks_own {
            anomalies.own_read(key, operation, rest);
        } else if differs {
            anomalies.read(AnomalyClass::Internal, key, &[operation], rest);
        }
        if list.len() > self.longest.len() {
            self.longest = list;
        }
        self.known.replace(others).is_none() || lacks_own || differs
    }
}
