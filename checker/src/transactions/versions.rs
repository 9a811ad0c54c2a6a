//! Infers the order of the versions of registers from all observations together.
//!
//! A read shows which version it saw, but not which version that one replaced. But a writer that comes before the
//! reader of another version wrote before that version's writer, and a reader of a version comes before all writers
//! that replaced it. Each such dependency may lead to others, so they are added until there are no more.
//!
//! The predecessors of a transaction are stored as a position in each of a few chains of transactions, so that time and
//! memory are linear in the number of transactions, times the number of concurrent ones (Jagadish, 1990). Without
//! sessions and real time there may be many chains; inference stops when it would need more than [`MARKS_MAX`] marks.

use std::collections::BTreeSet;

use super::cycles::{self, Cycle, Times};
use super::graph::{Builder, Graph, View, kind, successors, topological};
use super::order::{OrderResult, search};
use super::refute;
use crate::consistency::Consistency;

/// Stands for the writer of an initial value.
pub(super) const INITIAL: u32 = u32::MAX;

/// The reads and writes of transactions over registers, by node. Reads of a transaction's own writes are left out.
#[derive(Default)]
pub(super) struct Accesses {
    /// The key, and the writer of the value that was read.
    reads: Vec<(u32, u32)>,
    /// The keys, each once per transaction.
    writes: Vec<u32>,
    /// The ends of the reads and writes of each transaction.
    ends: Vec<(u32, u32)>,
}

impl Accesses {
    /// Appends a transaction.
    pub(super) fn push(&mut self, reads: impl Iterator<Item = (u32, u32)>, writes: impl Iterator<Item = u32>) {
        self.reads.extend(reads);
        let begin = self.writes.len();
        for key in writes {
            if !self.writes[begin..].contains(&key) {
                self.writes.push(key);
            }
        }
        self.ends.push((self.reads.len() as u32, self.writes.len() as u32));
    }

    /// Returns the number of transactions.
    pub(super) fn len(&self) -> usize {
        self.ends.len()
    }

    fn begins(&self, node: u32) -> (u32, u32) {
        node.checked_sub(1).map_or((0, 0), |before| self.ends[before as usize])
    }

    /// Returns the reads of a transaction: the key, and the writer of the value.
    pub(super) fn reads(&self, node: u32) -> &[(u32, u32)] {
        &self.reads[self.begins(node).0 as usize..self.ends[node as usize].0 as usize]
    }

    /// Returns the keys that a transaction wrote.
    pub(super) fn writes(&self, node: u32) -> &[u32] {
        &self.writes[self.begins(node).1 as usize..self.ends[node as usize].1 as usize]
    }

    /// Returns the number of the version that `writer` made of `key`, below [`Self::versions`].
    pub(super) fn version(&self, key: u32, writer: u32) -> Option<u32> {
        let at = self.writes(writer).iter().position(|written| *written == key)?;
        Some(self.begins(writer).1 + at as u32)
    }

    /// Restricts the accesses to these transactions, which are sorted.
    pub(super) fn only(&self, kept: &[u32]) -> Self {
        let mut only = Self::default();
        for &node in kept {
            let reads = self.reads(node).iter().filter_map(|&(key, writer)| match writer {
                INITIAL => Some((key, INITIAL)),
                writer => Some((key, kept.binary_search(&writer).ok()? as u32)),
            });
            only.push(reads, self.writes(node).iter().copied());
        }
        only
    }

    /// Returns the number of written versions.
    pub(super) fn versions(&self) -> usize {
        self.writes.len()
    }
}

/// The versions of the registers of a history, with all that is known about their order.
pub(super) struct Versions {
    /// The reads and writes.
    pub accesses: Accesses,
    /// The time by which each transaction must have taken effect: before it ended, and before a transaction that saw it
    /// ended.
    latest: Vec<u64>,
    /// Number of edges that follow from single observations.
    direct_edges: usize,
    inferred: Vec<InferredEdge>,
}

impl Versions {
    /// Creates the versions. `builder` has the edges that follow from single observations.
    pub(super) fn new(accesses: Accesses, times: &Times, builder: &Builder) -> Self {
        let mut latest = times.ended.clone();
        for node in 0..accesses.len() as u32 {
            for (_, writer) in accesses.reads(node) {
                if let Some(latest) = latest.get_mut(*writer as usize) {
                    *latest = (*latest).min(times.ended[node as usize]);
                }
            }
        }
        Self {
            accesses,
            latest,
            direct_edges: builder.len(),
            inferred: Vec::new(),
        }
    }

    /// Adds the dependencies that follow under a model, until there is a cycle or a limit is reached. Returns the graph.
    pub(super) fn complete(&mut self, builder: &mut Builder, model: Consistency) -> Graph {
        let view = cycles::view_of(model);
        let time = view.kinds & kind::BY_TIME;
        let beside = match view.is_split {
            true => kind::BY_SNAPSHOT,
            false => kind::BY_ORDER,
        };
        // Real time implies the order of each client.
        let session = if time == 0 { view.kinds & kind::BY_PROCESS } else { 0 };
        let readers = readers(&self.accesses);
        for _ in 0..ROUNDS_MAX {
            let graph = builder.build();
            let mut round = Round::new(&self.accesses, &readers, &graph, view);
            if !round.run() || round.found.is_empty() {
                return graph;
            }
            let known = builder.len();
            for (found, kind) in round.found {
                builder.edge(found.from, found.to, kind | beside | time | session, found.key);
                self.inferred.push(InferredEdge { known, ..found });
            }
        }
        builder.build()
    }

    /// Does the same for each model that `model` implies, the weakest first, so that each edge is marked with the
    /// weakest assumption that it needs. Also returns the models that have no legal order, although there is no cycle.
    pub(super) fn complete_by_model(&mut self, builder: &mut Builder, model: Consistency) -> (Graph, Vec<Consistency>) {
        builder.truncate(self.direct_edges);
        self.inferred.clear();
        let mut broken = Vec::new();
        for weaker in Consistency::OF_TRANSACTIONS {
            if model.implies(weaker) && weaker.implies(Consistency::SnapshotIsolation) {
                let graph = self.complete(builder, weaker);
                if cycles::allows(&graph, weaker) && self.order(&graph, weaker) == OrderResult::None {
                    broken.push(weaker);
                }
            }
        }
        (builder.build(), broken)
    }

    /// Searches for an order of all transactions that the graph allows and that explains their reads.
    pub(super) fn order(&self, graph: &Graph, model: Consistency) -> OrderResult {
        search(&self.accesses, graph, cycles::view_of(model), &self.latest)
    }

    /// Returns the transactions that a cycle rests on.
    pub(super) fn support(&self, cycle: &Cycle, builder: &Builder) -> BTreeSet<u32> {
        refute::support(&self.accesses, cycle, &self.inferred, builder)
    }
}

/// A dependency that follows from others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct InferredEdge {
    /// The transaction that comes first.
    pub from: u32,
    /// The transaction that comes after it.
    pub to: u32,
    /// The key.
    pub key: u32,
    /// Two states, as in [`successors`]. The dependency follows because the first comes before the second.
    pub because: (u32, u32),
    /// The number of edges that were known before.
    pub known: usize,
}

/// Maximum number of marks, which take four bytes each.
const MARKS_MAX: usize = 1 << 26;

/// Maximum number of passes over all transactions.
const ROUNDS_MAX: usize = 64;

/// Returns the reads of each version as (key, writer, reader), sorted.
fn readers(accesses: &Accesses) -> Vec<(u32, u32, u32)> {
    let mut readers = Vec::with_capacity(accesses.reads.len());
    for node in 0..accesses.len() as u32 {
        let reads = accesses.reads(node).iter().filter(|(_, writer)| *writer != INITIAL);
        readers.extend(reads.map(|&(key, writer)| (key, writer, node)));
    }
    readers.sort_unstable();
    readers
}

/// The position of a transaction in the chains.
#[derive(Clone, Copy)]
struct Link {
    chain: u32,
    /// The position in the chain, from 1; 0 before it has one.
    position: u32,
}

/// The writers of a key in one chain, in order.
struct Writers {
    chain: u32,
    all: Vec<(u32, u32)>,
}

/// One pass over all transactions in topological order.
struct Round<'a> {
    accesses: &'a Accesses,
    readers: &'a [(u32, u32, u32)],
    graph: &'a Graph,
    view: View,
    /// The number of states per transaction: two if it begins and commits at different moments.
    halves: u32,
    links: Vec<Link>,
    /// The length of each chain.
    chains: Vec<u32>,
    writers: Vec<Vec<Writers>>,
    /// By state: the position in each chain up to which transactions come before it. In a split view there are two per
    /// chain, for the transactions that committed and those that began.
    marks: Vec<Vec<u32>>,
    marked: usize,
    found: Vec<(InferredEdge, u16)>,
}

impl<'a> Round<'a> {
    fn new(accesses: &'a Accesses, readers: &'a [(u32, u32, u32)], graph: &'a Graph, view: View) -> Self {
        let halves = if view.is_split { 2 } else { 1 };
        let keys = accesses.reads.iter().map(|(key, _)| key).chain(&accesses.writes).max();
        Self {
            accesses,
            readers,
            graph,
            view,
            halves,
            links: vec![Link { chain: 0, position: 0 }; accesses.len()],
            chains: Vec::new(),
            writers: (0..keys.map_or(0, |last| last + 1)).map(|_| Vec::new()).collect(),
            marks: vec![Vec::new(); graph.nodes() * halves as usize],
            marked: 0,
            found: Vec::new(),
        }
    }

    /// Returns whether the pass was completed: there is no cycle, and the limit was not reached.
    fn run(&mut self) -> bool {
        let Some(order) = topological(self.graph, self.view) else {
            return false;
        };
        for state in order {
            let node = state / self.halves;
            let is_helper = self.graph.is_helper(node);
            if !is_helper {
                if state.is_multiple_of(self.halves) {
                    self.begins(node, state);
                }
                if state == self.commit(node) {
                    self.commits(node, state);
                }
                self.marked += self.marks[state as usize].len();
                if self.marked > MARKS_MAX {
                    return false;
                }
            }
            let marks = std::mem::take(&mut self.marks[state as usize]);
            for to in successors(self.graph, self.view, state) {
                merge(&mut self.marks[to as usize], &marks);
            }
            if !is_helper {
                self.marks[state as usize] = marks;
            }
        }
        true
    }

    /// Returns the position in a chain up to which transactions had committed, or begun, before a state.
    fn mark(&self, state: u32, chain: u32, is_begin: bool) -> u32 {
        let column = chain * self.halves + if is_begin { self.halves - 1 } else { 0 };
        self.marks[state as usize].get(column as usize).copied().unwrap_or(0)
    }

    fn set_mark(&mut self, state: u32, link: Link, is_begin: bool) {
        let column = (link.chain * self.halves + if is_begin { self.halves - 1 } else { 0 }) as usize;
        let marks = &mut self.marks[state as usize];
        if marks.len() <= column {
            marks.resize(column + 1, 0);
        }
        marks[column] = link.position;
    }

    /// Returns whether `node` had committed, or begun, before a state.
    fn is_before(&self, node: u32, state: u32, is_begin: bool) -> bool {
        let Link { chain, position } = self.links[node as usize];
        position > 0 && self.mark(state, chain, is_begin) >= position
    }

    fn begins(&mut self, node: u32, state: u32) {
        for &(key, writer) in self.accesses.reads(node) {
            if writer == INITIAL {
                continue;
            }
            // A writer that comes before this read wrote before the version that was read.
            for other in self.last_writers(key, state, false, [writer, node]) {
                if !self.is_before(other, writer * self.halves, false) {
                    self.add(other, writer, key, kind::WW, (self.commit(other), state));
                }
            }
        }
        // Extends a chain whose last transaction comes before this one, if there is one.
        let is_behind = |(chain, length): (usize, &u32)| self.mark(state, chain as u32, false) == *length;
        let chain = self.chains.iter().enumerate().position(is_behind).unwrap_or_else(|| {
            self.chains.push(0);
            self.chains.len() - 1
        });
        self.chains[chain] += 1;
        let link = Link {
            chain: chain as u32,
            position: self.chains[chain],
        };
        self.links[node as usize] = link;
        for key in self.accesses.writes(node) {
            let of_key = &mut self.writers[*key as usize];
            match of_key.iter_mut().find(|writers| writers.chain == link.chain) {
                Some(writers) => writers.all.push((link.position, node)),
                None => of_key.push(Writers {
                    chain: link.chain,
                    all: vec![(link.position, node)],
                }),
            }
        }
        if self.view.is_split {
            self.set_mark(state, link, true);
        }
    }

    fn commits(&mut self, node: u32, state: u32) {
        let link = self.links[node as usize];
        for &key in self.accesses.writes(node) {
            for other in self.last_writers(key, state, true, [node, node]) {
                // Under snapshot isolation, one of two transactions that write a key commits before the other begins.
                if self.view.is_split && !self.is_before(other, node * self.halves, false) {
                    self.add(other, node, key, kind::WW, (other * self.halves, state));
                }
                let begin = self.readers.partition_point(|reader| *reader < (key, other, 0));
                let readers = self.readers[begin..].iter();
                for &(.., reader) in readers.take_while(|(of, writer, _)| (*of, *writer) == (key, other)) {
                    if reader != node && !self.is_before(reader, state, true) {
                        self.add(reader, node, key, kind::RW, (other * self.halves, state));
                    }
                }
            }
        }
        self.set_mark(state, link, false);
    }

    /// Returns the last writers of a key that had committed, or begun, before a state: those that no other of them
    /// follows.
    fn last_writers(&self, key: u32, state: u32, is_begin: bool, but: [u32; 2]) -> Vec<u32> {
        let last = |writers: &Writers| {
            let until = self.mark(state, writers.chain, is_begin);
            let until = writers.all.partition_point(|(position, _)| *position <= until);
            let mut before = writers.all[..until].iter().rev().map(|(_, node)| *node);
            before.find(|node| *node != but[1]).filter(|node| *node != but[0])
        };
        let all: Vec<u32> = self.writers[key as usize].iter().filter_map(last).collect();
        let is_last = |node: &u32| {
            let mut others = all.iter().filter(|other| *other != node);
            !others.any(|other| self.is_before(*node, other * self.halves, false))
        };
        all.iter().copied().filter(is_last).collect()
    }

    /// Returns the state in which a transaction commits.
    fn commit(&self, node: u32) -> u32 {
        node * self.halves + self.halves - 1
    }

    fn add(&mut self, from: u32, to: u32, key: u32, kind: u16, because: (u32, u32)) {
        let found = InferredEdge {
            from,
            to,
            key,
            because,
            known: 0,
        };
        self.found.push((found, kind));
    }
}

fn merge(into: &mut Vec<u32>, from: &[u32]) {
    if into.len() < from.len() {
        into.resize(from.len(), 0);
    }
    for (into, from) in into.iter_mut().zip(from) {
        *into = (*into).max(*from);
    }
}
