//! Read atomic and causal consistency: models that say which transactions are *visible* to another one.
//!
//! | model | visible to a transaction |
//! |---|---|
//! | read atomic | those that it read from; for a list, the writers of all its elements |
//! | strong session read atomic | those, and the earlier ones of its client |
//! | causal | all that these two relations lead to, in any number of steps |
//!
//! A read must not return a version older than that of a visible transaction. So if `t` reads a key from `w`, every
//! other visible writer of the key comes before `w`. The model holds exactly if these edges and the dependencies have no
//! cycle (Biswas and Enea, "On the complexity of checking transactional consistency", OOPSLA 2019). A read of a list, or
//! of a register's initial value, is enough to show whether it missed a visible write.
//!
//! ```text
//! T1: write x = 1, write y = 1
//! T2: read x = 1, read y = nil      T1 is visible to T2, which missed its write of y: not read atomic
//! ```

mod causal;

use std::collections::VecDeque;
use std::iter;
use std::ops::ControlFlow;

use itertools::Itertools;
use tribunal_history::{AnomalyClass, Ending, Operation};

use super::accesses::{Accesses, INITIAL};
use super::cycles::{Cycle, CycleEdge, merge_session_edges};
use super::graph::{Graph, GraphBuilder, GraphView, NO_KEY, kind, strongly_connected_components, topological_order_by};
use super::nodes::CommittedTransactions;
use crate::consistency::Consistency;
use crate::engines::linearizability::FastHashMap;

/// The kind of an edge from a visible writer to the writer of the version that was read instead.
pub(super) const OVERWRITTEN: u16 = kind::WW | kind::BY_SNAPSHOT;

/// Number of transactions of a component from which a short cycle is sought.
const CYCLE_STARTS: usize = 16;

/// A read, and another writer of its key that was visible to the reader.
#[derive(Clone, Copy, Debug)]
pub(super) struct VisibleWrite {
    pub reader: u32,
    pub key: u32,
    /// The writer of the version that was read, or [`INITIAL`].
    pub source: u32,
    pub writer: u32,
}

/// A cycle that the model forbids.
pub(super) struct VisibilityViolation {
    pub cycle: Cycle,
    /// For each [`OVERWRITTEN`] edge: the dependencies that lead from its source to the transaction whose read shows it.
    pub reasons: Vec<Vec<CycleEdge>>,
    /// A write that was missed; none if sessions and reads form a cycle by themselves.
    pub missed: Option<VisibleWrite>,
}

/// The relations that make transactions visible to each other.
pub(super) struct VisibilityRelation<'a> {
    model: Consistency,
    operations: &'a [Operation],
    nodes: &'a CommittedTransactions,
    accesses: &'a Accesses,
    /// By version of a list: the writer of the version before it, or [`INITIAL`]. None for registers.
    previous_writers: Option<&'a [u32]>,
    /// By node: the last successful transaction of its client before it, if the model has sessions.
    session_before: Vec<Option<u32>>,
    /// Maximum number of entries in all vector clocks. Wider clocks are computed in several passes.
    clock_entries_max: usize,
}

impl<'a> VisibilityRelation<'a> {
    pub(super) fn new(
        model: Consistency,
        operations: &'a [Operation],
        nodes: &'a CommittedTransactions,
        accesses: &'a Accesses,
        previous_writers: Option<&'a [u32]>,
        memory_bytes: u64,
    ) -> Self {
        let mut session_before = vec![None; nodes.operations.len()];
        if model != Consistency::ReadAtomic {
            for (before, node) in nodes.session_pairs(operations, |_| true) {
                session_before[node as usize] = Some(before);
            }
        }
        Self {
            model,
            operations,
            nodes,
            accesses,
            previous_writers,
            session_before,
            // An entry takes four bytes, and the clocks get a sixteenth of the memory.
            clock_entries_max: usize::try_from(memory_bytes / 64).unwrap_or(usize::MAX),
        }
    }

    /// Checks the model, given the ww and wr dependencies in `builder`.
    pub(super) fn find_violation(&self, mut builder: GraphBuilder) -> Option<VisibilityViolation> {
        for (node, before) in (0..).zip(&self.session_before) {
            builder.add_edge(before.unwrap_or(node), node, kind::PROCESS, NO_KEY);
        }
        let view = GraphView {
            kinds: kind::WW | kind::WR | kind::BY_LATER_READ | kind::PROCESS | kind::BY_SNAPSHOT,
            is_split: false,
        };
        let estimates = self.nodes.estimate_order(self.operations, self.accesses);
        let mut overwrites = Vec::new();
        if let Some(order) = topological_order_by(&builder.build(), view, |node| estimates[node as usize]) {
            let ranks = TopologicalRanks::new(order);
            overwrites = match self.cycle_closing_writes(&ranks) {
                ControlFlow::Continue(overwrites) => overwrites,
                ControlFlow::Break(missed) => return Some(self.missed_write_violation(missed)),
            };
            if overwrites
                .iter()
                .all(|one| ranks.rank_of(one.writer) < ranks.rank_of(one.source))
            {
                return None;
            }
        }
        for one in &overwrites {
            builder.add_edge(one.writer, one.source, OVERWRITTEN, one.key);
        }
        let graph = builder.build();
        let (_, members) = strongly_connected_components(&graph, view)
            .cyclic_component_members()
            .into_iter()
            .next()?;
        let cycles = members.iter().take(CYCLE_STARTS);
        let steps = cycles
            .map(|start| merge_session_edges(shortest_cycle(&graph, view, *start)))
            .min_by_key(Vec::len)?;
        let shown_by = |step: &CycleEdge| {
            let is_same = |one: &&VisibleWrite| (one.writer, one.source, one.key) == (step.from, step.to, step.key);
            overwrites.iter().find(is_same).copied()
        };
        let missed = steps
            .iter()
            .filter(|step| step.kind == OVERWRITTEN)
            .filter_map(shown_by)
            .collect_vec();
        Some(VisibilityViolation {
            reasons: missed
                .iter()
                .map(|one| self.visibility_path(one.writer, one.reader))
                .collect(),
            missed: missed.first().copied(),
            cycle: classify_cycle(steps),
        })
    }

    /// Returns enough visible writes to close every cycle that all of them together would close. Breaks with a write
    /// that was certainly missed.
    fn cycle_closing_writes(&self, ranks: &TopologicalRanks) -> ControlFlow<VisibleWrite, Vec<VisibleWrite>> {
        let mut overwrites = Vec::new();
        let mut add = |one: VisibleWrite| {
            // The order respects the ww dependencies, so for lists it is the version order.
            let is_order_known = one.source == INITIAL || self.previous_writers.is_some();
            if is_order_known && ranks.rank_of(one.writer) > ranks.rank_of(one.source) {
                return ControlFlow::Break(one);
            }
            if !is_order_known && one.writer != one.source {
                overwrites.push(one);
            }
            ControlFlow::Continue(())
        };
        if self.model == Consistency::Causal {
            causal::visit_visible_writes(self, ranks, &mut add)?;
        } else {
            self.visit_source_writes(&mut add)?;
            self.visit_session_writes(&mut add)?;
        }
        ControlFlow::Continue(overwrites)
    }

    /// Visits, for each read, the writes of its key by the transactions that the reader has read from.
    fn visit_source_writes(&self, visit: &mut Visitor<'_>) -> ControlFlow<VisibleWrite> {
        let accesses = self.accesses;
        let mut last_reader = vec![u32::MAX; accesses.nodes().len()];
        // A single read cannot be fractured.
        for reader in accesses.nodes().filter(|reader| accesses.reads(*reader).len() > 1) {
            let reads = accesses.reads(reader);
            for writer in reads.iter().flat_map(|read| self.writers_observed_by(*read)) {
                if std::mem::replace(&mut last_reader[writer as usize], reader) == reader {
                    continue;
                }
                let mut visit = |(key, source)| {
                    visit(VisibleWrite {
                        reader,
                        key,
                        source,
                        writer,
                    })
                };
                // Going through the smaller of the two sets bounds the time by n^1.5 for n steps, even if a transaction
                // writes every key (Møldrup and Pavlogiannis, AWDIT, PLDI 2025).
                let writes = accesses.writes(writer);
                if writes.len() < reads.len() {
                    let read = |key: &u32| Some((*key, accesses.writer_read_by(*key, reader)?));
                    writes.iter().filter_map(read).try_for_each(&mut visit)?;
                } else {
                    let is_written = |(key, _): &(u32, u32)| writes.binary_search(key).is_ok();
                    reads.iter().copied().filter(is_written).try_for_each(&mut visit)?;
                }
            }
        }
        ControlFlow::Continue(())
    }

    /// Visits, for each read, the last write of its key in the reader's session. Earlier ones precede that one anyway.
    fn visit_session_writes(&self, visit: &mut Visitor<'_>) -> ControlFlow<VisibleWrite> {
        if self.model == Consistency::ReadAtomic {
            return ControlFlow::Continue(());
        }
        let mut last_writers = vec![None; self.accesses.key_count()];
        let by_session = self.accesses.nodes().map(|node| (self.operation(node).process, node));
        for (process, reader) in by_session.sorted_unstable() {
            for &(key, source) in self.accesses.reads(reader) {
                if let Some((_, writer)) = last_writers[key as usize].filter(|(by, _)| *by == process) {
                    visit(VisibleWrite {
                        reader,
                        key,
                        source,
                        writer,
                    })?;
                }
            }
            if self.is_in_session(reader) {
                for key in self.accesses.writes(reader) {
                    last_writers[*key as usize] = Some((process, reader));
                }
            }
        }
        ControlFlow::Continue(())
    }

    /// Returns the transactions that a read shows, the last writer first.
    fn writers_observed_by(&self, (key, source): (u32, u32)) -> impl Iterator<Item = u32> {
        let written = |writer: u32| (writer != INITIAL).then_some(writer);
        iter::successors(written(source), move |writer| {
            written(self.previous_writers?[self.accesses.version(key, *writer)? as usize])
        })
    }

    fn operation(&self, node: u32) -> &Operation {
        &self.operations[self.nodes.operations[node as usize] as usize]
    }

    /// Returns whether the later transactions of its client must see a transaction.
    fn is_in_session(&self, node: u32) -> bool {
        self.model != Consistency::ReadAtomic && self.operation(node).ending == Ending::Ok
    }

    fn missed_write_violation(&self, missed: VisibleWrite) -> VisibilityViolation {
        let mut steps = self.visibility_path(missed.writer, missed.reader);
        steps.push(CycleEdge {
            from: missed.reader,
            to: missed.writer,
            kind: kind::RW,
            key: missed.key,
        });
        VisibilityViolation {
            cycle: classify_cycle(steps),
            reasons: Vec::new(),
            missed: Some(missed),
        }
    }

    /// Returns a short chain of reads and session order that makes `from` visible to `to`.
    fn visibility_path(&self, from: u32, to: u32) -> Vec<CycleEdge> {
        let step = |from, to, kind, key| CycleEdge { from, to, kind, key };
        let mut onward: FastHashMap<u32, CycleEdge> = FastHashMap::default();
        let mut queue = VecDeque::from([to]);
        while let Some(node) = queue.pop_front().filter(|_| !onward.contains_key(&from)) {
            let reads = self.accesses.reads(node).iter().flat_map(|&(key, source)| {
                let writers = self.writers_observed_by((key, source));
                writers.map(move |writer| step(writer, node, kind::WR, key))
            });
            // A session leads to `from` in one step, however many transactions lie between.
            let is_same_session = self.operation(from).process == self.operation(node).process;
            let earlier = (is_same_session && from < node && self.is_in_session(from)).then_some(from);
            let earlier = earlier.or(self.session_before[node as usize]);
            for step in reads.chain(earlier.map(|earlier| step(earlier, node, kind::PROCESS, NO_KEY))) {
                onward.entry(step.from).or_insert_with(|| {
                    queue.push_back(step.from);
                    step
                });
            }
        }
        let steps = iter::successors(onward.get(&from), |step| onward.get(&step.to)).copied();
        let join = |one: CycleEdge, next: CycleEdge| match one.kind & next.kind {
            kind::PROCESS => Ok(CycleEdge { to: next.to, ..one }),
            _ => Err((one, next)),
        };
        steps.coalesce(join).collect()
    }
}

/// Takes a visible write, and breaks if it was certainly missed.
type Visitor<'v> = dyn FnMut(VisibleWrite) -> ControlFlow<VisibleWrite> + 'v;

/// An order of all transactions that respects sessions and dependencies.
struct TopologicalRanks {
    order: Vec<u32>,
    ranks: Vec<u32>,
}

impl TopologicalRanks {
    fn new(order: Vec<u32>) -> Self {
        let mut ranks = vec![0; order.len()];
        for (rank, node) in (1..).zip(&order) {
            ranks[*node as usize] = rank;
        }
        Self { order, ranks }
    }

    /// Returns the position of a transaction, from 1. That of [`INITIAL`] is 0.
    fn rank_of(&self, node: u32) -> u32 {
        self.ranks.get(node as usize).copied().unwrap_or(0)
    }

    fn node_at_rank(&self, rank: u32) -> u32 {
        self.order[rank as usize - 1]
    }
}

/// Names a cycle. An [`OVERWRITTEN`] edge stands for a read that missed a write.
fn classify_cycle(steps: Vec<CycleEdge>) -> Cycle {
    let has = |wanted: u16| steps.iter().any(|step| step.kind & wanted != 0);
    let class = match (has(kind::RW | kind::BY_SNAPSHOT), has(kind::WR), has(kind::PROCESS)) {
        (true, _, false) => AnomalyClass::GSingle,
        (true, _, true) => AnomalyClass::GSingleProcess,
        (false, true, _) => AnomalyClass::G1cProcess,
        (false, false, _) => AnomalyClass::G0Process,
    };
    Cycle { class, steps }
}

/// Returns a shortest cycle through `start`.
fn shortest_cycle(graph: &Graph, view: GraphView, start: u32) -> Vec<CycleEdge> {
    let mut parents: FastHashMap<u32, CycleEdge> = FastHashMap::default();
    let mut queue = VecDeque::from([start]);
    while let Some(node) = queue.pop_front().filter(|_| !parents.contains_key(&start)) {
        for edge in graph
            .outgoing_edges(node)
            .iter()
            .filter(|edge| view.includes_edge_kind(edge.kind))
        {
            parents.entry(edge.to).or_insert_with(|| {
                queue.push_back(edge.to);
                CycleEdge {
                    from: node,
                    to: edge.to,
                    kind: edge.kind,
                    key: edge.key,
                }
            });
        }
    }
    let before = |step: &CycleEdge| parents.get(&step.from).filter(|_| step.from != start).copied();
    let mut steps: Vec<CycleEdge> = iter::successors(parents.get(&start).copied(), before).collect();
    steps.reverse();
    steps
}
