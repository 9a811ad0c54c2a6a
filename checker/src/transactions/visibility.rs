//! Read atomic and causal consistency: models that say which transactions are *visible* to another one.
//!
//! | model | visible to a transaction |
//! |---|---|
//! | read atomic | those that it read from |
//! | strong session read atomic | those, and the earlier ones of its client |
//! | causal | all that these two relations lead to, in any number of steps |
//!
//! A read must not return a version older than that of a visible transaction. So if `t` reads a key from `w`, every
//! other visible writer of the key comes before `w`. The model holds exactly if these edges and the dependencies have no
//! cycle (Biswas and Enea, "On the complexity of checking transactional consistency", OOPSLA 2019). A read of a list, or
//! of a register's initial value, is enough to show whether it missed a visible write.

use std::collections::{BTreeMap, VecDeque};

use tribunal_history::{AnomalyClass, Ending, ProcessId};

use super::cycles::{Cycle, Step};
use super::graph::{Builder, Graph, View, components, kind, topological};
use super::nodes::Nodes;
use super::parse::{self, Kind, Read, Transactions};
use crate::consistency::ConsistencyModel;
use crate::linearizability::QuickMap;

/// The kind of an edge from a visible writer to the writer of the version that was read instead.
pub(super) const OVERWRITTEN: u16 = kind::WW | kind::BY_SNAPSHOT;

/// Maximum number of entries in all vector clocks, which take four bytes each.
const CLOCKS_MAX: usize = 1 << 27;

/// The result of the check.
pub(super) enum Visibility {
    /// The model holds.
    Holds,
    /// The model is violated by this cycle. Each [`OVERWRITTEN`] edge has the dependencies that lead from its source
    /// to the transaction whose read shows it.
    Violated(Cycle, Vec<Vec<Step>>),
    /// There are too many concurrent sessions.
    TooWide,
}

/// Checks a model, given the dependencies and the order of each client in `builder`.
pub(super) fn check(
    parsed: &Transactions<'_>,
    nodes: &Nodes,
    mut builder: Builder,
    model: ConsistencyModel,
) -> Visibility {
    let sessions = if model == ConsistencyModel::ReadAtomic {
        0
    } else {
        kind::PROCESS
    };
    let view = |more| View {
        kinds: kind::WW | kind::WR | sessions | more,
        is_split: false,
    };
    // A list that is read after the transaction's own append has no dependency yet.
    for (node, operation) in (0..).zip(&nodes.operations).filter(|_| parsed.kind == Kind::Lists) {
        for (key, read) in outside_reads(parsed, *operation) {
            builder.edge(source(parsed, nodes, key, read).unwrap_or(node), node, kind::WR, key);
        }
    }
    let (graph, mut readers) = (builder.build(), QuickMap::default());
    let (known, all) = (view(0), view(kind::BY_SNAPSHOT));
    if let Some(order) = topological(&graph, known) {
        let mut pasts = Pasts::new(parsed, nodes, model);
        for node in order.into_iter().filter(|node| !graph.is_helper(*node)) {
            let reads = outside_reads(parsed, nodes.operations[node as usize]);
            let Some(visible) = pasts.visible_writers(node, &reads) else {
                return Visibility::TooWide;
            };
            for (index, writer) in visible {
                let (key, read) = reads[index];
                let source = source(parsed, nodes, key, read).filter(|_| parsed.kind == Kind::Registers);
                if let Some(source) = source {
                    if source != writer && !pasts.precedes(writer, source) {
                        builder.edge(writer, source, OVERWRITTEN, key);
                        readers.entry((writer, source, key)).or_insert(node);
                    }
                } else if lacks(parsed, (key, read), nodes.operations[writer as usize]) {
                    let mut steps = path(&graph, known, writer, node);
                    steps.push(Step {
                        from: node,
                        to: writer,
                        kind: kind::RW,
                        key,
                    });
                    return Visibility::Violated(named(steps), Vec::new());
                }
            }
        }
    }
    let whole = builder.build();
    let Some((_, members)) = components(&whole, all).members().into_iter().next() else {
        return Visibility::Holds;
    };
    const TRIED: usize = 16;
    let cycles = members
        .iter()
        .take(TRIED)
        .map(|member| path(&whole, all, *member, *member));
    let steps = cycles.min_by_key(Vec::len).unwrap_or_default();
    let inferred = steps.iter().filter(|step| step.kind == OVERWRITTEN);
    let reasons = inferred.map(|step| path(&graph, known, step.from, readers[&(step.from, step.to, step.key)]));
    let reasons = reasons.collect();
    Visibility::Violated(named(steps), reasons)
}

/// Names a cycle. An [`OVERWRITTEN`] edge stands for a read that missed a write.
fn named(steps: Vec<Step>) -> Cycle {
    let has = |wanted: u16| steps.iter().any(|step| step.kind & wanted != 0);
    let class = match (has(kind::RW | kind::BY_SNAPSHOT), has(kind::WR), has(kind::PROCESS)) {
        (true, _, false) => AnomalyClass::GSingle,
        (true, _, true) => AnomalyClass::GSingleProcess,
        (false, true, _) => AnomalyClass::G1cProcess,
        (false, false, _) => AnomalyClass::G0Process,
    };
    Cycle { class, steps }
}

/// Returns the first read of each key, if it came before the transaction's own writes. For a list, those are removed
/// from its end instead.
fn outside_reads<'a>(parsed: &Transactions<'a>, operation: u32) -> Vec<(u32, Read<'a>)> {
    let mut own: QuickMap<u32, Option<usize>> = QuickMap::default();
    let mut reads = Vec::new();
    for step in parsed.steps(operation as usize) {
        let writes = own.entry(step.key()).or_insert(Some(0));
        match (*step, *writes) {
            (parse::Step::Write { .. }, count) => *writes = count.map(|count| count + 1),
            (parse::Step::Read { key, value: Some(read) }, Some(count)) if count == 0 || parsed.kind == Kind::Lists => {
                let elements = &read.elements[..read.elements.len().saturating_sub(count)];
                reads.push((key, Read { elements, ..read }));
                *writes = None;
            }
            _ => {}
        }
    }
    reads
}

/// Returns the transaction that wrote the last element of a read.
fn source(parsed: &Transactions<'_>, nodes: &Nodes, key: u32, read: Read<'_>) -> Option<u32> {
    nodes.of(parsed.writer(key, read.elements.last()?)?.operation)
}

/// Returns true if a read lacks a value that the operation wrote to the key.
fn lacks(parsed: &Transactions<'_>, (key, read): (u32, Read<'_>), operation: u32) -> bool {
    let mut written = parsed.writes(operation).filter(|(written, _)| *written == key);
    written.any(|(_, value)| parsed.position(key, value).is_none_or(|at| at >= read.elements.len()))
}

/// Returns a shortest path of at least one edge.
fn path(graph: &Graph, view: View, from: u32, to: u32) -> Vec<Step> {
    let mut came: QuickMap<u32, Step> = QuickMap::default();
    let mut queue = VecDeque::from([from]);
    while let Some(node) = queue.pop_front().filter(|_| !came.contains_key(&to)) {
        for edge in graph.edges(node).iter().filter(|edge| view.has(edge.kind)) {
            came.entry(edge.to).or_insert_with(|| {
                queue.push_back(edge.to);
                Step {
                    from: node,
                    to: edge.to,
                    kind: edge.kind,
                    key: edge.key,
                }
            });
        }
    }
    let before = |step: &Step| came.get(&step.from).filter(|_| step.from != from).copied();
    let mut steps: Vec<Step> = std::iter::successors(came.get(&to).copied(), before).collect();
    steps.reverse();
    steps
}

/// The transactions that are visible to each one, found in topological order.
struct Pasts<'a, 'p> {
    parsed: &'p Transactions<'a>,
    nodes: &'p Nodes,
    model: ConsistencyModel,
    /// The last successful transaction of each client.
    sessions: QuickMap<ProcessId, u32>,
    /// The last successful transaction of each client that wrote a key.
    session_writes: QuickMap<(ProcessId, u32), u32>,
    /// The last transaction of each client in the whole history.
    ends: QuickMap<ProcessId, u32>,
    /// For causal consistency, transactions are arranged in chains in which each sees the one before. These are the
    /// last of each chain, and for each transaction its chain and its position from 1.
    tails: Vec<u32>,
    links: Vec<(u32, u32)>,
    /// By transaction: the position in each chain up to which transactions are visible to it.
    clocks: Vec<Vec<u32>>,
    entries: usize,
    /// By key and chain: the writers in order.
    chained: Vec<BTreeMap<u32, Vec<u32>>>,
    /// By key: all writers, sorted.
    writers: Vec<Vec<u32>>,
}

impl<'a, 'p> Pasts<'a, 'p> {
    fn new(parsed: &'p Transactions<'a>, nodes: &'p Nodes, model: ConsistencyModel) -> Self {
        let count = if model == ConsistencyModel::Causal {
            nodes.operations.len()
        } else {
            0
        };
        let process = |index: &u32| parsed.operations[*index as usize].process;
        Self {
            parsed,
            nodes,
            model,
            sessions: QuickMap::default(),
            session_writes: QuickMap::default(),
            ends: nodes.operations.iter().map(process).zip(0..).collect(),
            tails: Vec::new(),
            links: vec![(0, 0); count],
            clocks: vec![Vec::new(); count],
            entries: 0,
            chained: vec![BTreeMap::new(); parsed.keys.len()],
            writers: nodes.writers(parsed, |_, _| true),
        }
    }

    /// Returns true if `one` is known to be in the causal past of `other`.
    fn precedes(&self, one: u32, other: u32) -> bool {
        self.model == ConsistencyModel::Causal && self.is_within(one, &self.clocks[other as usize])
    }

    fn is_within(&self, node: u32, clock: &[u32]) -> bool {
        let (chain, position) = self.links[node as usize];
        position > 0 && clock.get(chain as usize).is_some_and(|seen| *seen >= position)
    }

    /// Returns visible writers of the keys that a transaction read, each with the index of the read. Any other visible
    /// writer comes before one of them. `None` if that takes too much memory.
    fn visible_writers(&mut self, node: u32, reads: &[(u32, Read<'a>)]) -> Option<Vec<(usize, u32)>> {
        let index = self.nodes.operations[node as usize];
        let operation = &self.parsed.operations[index as usize];
        let (process, is_done) = (operation.process, operation.ending == Ending::Ok);
        if self.model == ConsistencyModel::Causal {
            let before = self.sessions.get(&process).copied();
            if is_done {
                self.sessions.insert(process, node);
            }
            return self.causal(node, before, reads);
        }
        let mut sources: Vec<u32> = reads
            .iter()
            .filter_map(|(key, read)| source(self.parsed, self.nodes, *key, *read))
            .collect();
        sources.sort_unstable();
        sources.dedup();
        let mut visible = Vec::new();
        for (at, (key, _)) in reads.iter().enumerate() {
            let writers = &self.writers[*key as usize];
            let wrote = sources.iter().filter(|source| writers.binary_search(source).is_ok());
            visible.extend(wrote.map(|source| (at, *source)));
        }
        if self.model == ConsistencyModel::StrongSessionReadAtomic {
            let own = |at: usize| Some((at, *self.session_writes.get(&(process, reads[at].0))?));
            visible.extend((0..reads.len()).filter_map(own));
            let written = self.parsed.writes(index).filter(|_| is_done);
            self.session_writes
                .extend(written.map(|(key, _)| ((process, key), node)));
        }
        Some(visible)
    }

    fn causal(&mut self, node: u32, before: Option<u32>, reads: &[(u32, Read<'a>)]) -> Option<Vec<(usize, u32)>> {
        let (parsed, nodes) = (self.parsed, self.nodes);
        // A read of a list saw every transaction that appended to it. Later ones have mostly seen the earlier ones.
        let sources = reads.iter().flat_map(|(key, read)| {
            let elements = read.elements.iter().rev();
            elements.filter_map(|element| nodes.of(parsed.writer(*key, element)?.operation))
        });
        let mut clock = vec![0; self.tails.len()];
        for source in before.into_iter().chain(sources) {
            if !self.is_within(source, &clock) {
                let (chain, position) = self.links[source as usize];
                let seen = clock.iter_mut().zip(&self.clocks[source as usize]);
                seen.for_each(|(own, other)| *own = (*own).max(*other));
                clock[chain as usize] = position;
            }
        }
        let mut visible = Vec::new();
        for (at, (key, _)) in reads.iter().enumerate() {
            for writers in self.chained[*key as usize].values() {
                let seen = writers.partition_point(|writer| self.is_within(*writer, &clock));
                visible.extend(writers[..seen].last().map(|writer| (at, *writer)));
            }
        }
        // A transaction continues the chain of its session, or else one whose session is over.
        let process = |node: u32| parsed.operations[nodes.operations[node as usize] as usize].process;
        let is_free = |tail: &u32| self.is_within(*tail, &clock) && self.ends[&process(*tail)] == *tail;
        let chain = self.tails.iter().position(|tail| Some(*tail) == before);
        let chain = chain
            .or_else(|| self.tails.iter().position(is_free))
            .unwrap_or(self.tails.len());
        self.links[node as usize] = (chain as u32, clock.get(chain).map_or(1, |seen| seen + 1));
        match self.tails.get_mut(chain) {
            Some(tail) => *tail = node,
            None => self.tails.push(node),
        }
        for (key, _) in parsed.writes(nodes.operations[node as usize]) {
            self.chained[key as usize].entry(chain as u32).or_default().push(node);
        }
        self.entries += clock.len();
        self.clocks[node as usize] = clock;
        (self.entries <= CLOCKS_MAX).then_some(visible)
    }
}
