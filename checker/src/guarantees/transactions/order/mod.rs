//! Searches for an order of transactions that explains every read. Registers need it for snapshot isolation and
//! serializability, and lists only for snapshot isolation.
//!
//! The reads link the versions of a key into chains (`chains`). For each pair of chains of a key, one of the two must
//! come first, and either choice adds edges to the dependency graph. The history is valid exactly if some combination
//! of choices leaves the graph without a cycle (Papadimitriou 1979; for snapshot isolation, Huang et al., PolySI, VLDB
//! 2023). This is NP-complete, and the number of pairs is quadratic.
//!
//! ```text
//! T1: write x = 1
//! T2: write x = 2, write y = 2
//! T3: read x = 1, read y = 2
//!
//! x = 1 before x = 2:   T3 --rw--> T2 --wr--> T3    a cycle, so this choice is ruled out
//! x = 2 before x = 1:   T2, T1, T3                  a serial order
//! ```
//!
//! Most pairs never matter, so they are not listed. The search keeps one topological order of the graph (`dag`) and
//! replays it. Only where two chains overlap does it choose between them, repair the order, and replay on. A choice
//! that closes a cycle yields a clause, which rules out that combination from then on (`clauses`). If the replay reaches
//! the end, the order is a witness. If the clauses contradict each other, their cycles name the transactions at fault.
//!
//! Under snapshot isolation a transaction has two states: it reads its snapshot when it begins, and commits later.

mod chains;
mod clauses;
mod dag;

use std::collections::BTreeSet;

use super::accesses::{Accesses, INITIAL};
use super::graph::{Graph, GraphView, successors};
use crate::engines::linearizability::FastHashMap;
use crate::support::budget::{Budget, Limit};
use chains::VersionChains;
use clauses::{ClauseId, Clauses, Literal};
use dag::{FIXED, LabeledCycle, OrderedDag};

/// The result of a search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum OrderResult {
    /// An order that explains everything: the transactions, or in a split view the begin (`2 * node`) and the commit of
    /// each.
    Found(Vec<u32>),
    /// There is no such order.
    Refuted(Refutation),
    /// The search reached this limit.
    Undecided(Limit),
}

/// The evidence that there is no order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Refutation {
    /// Transactions that have no order even without all others, sorted.
    pub nodes: Vec<u32>,
    /// In a split view: the most read-write dependencies in any of the cycles that were needed.
    pub anti_dependencies: usize,
}

/// Searches for an order. `orders` has the edges of sessions and real time, which count as far as they are in `view`.
///
/// `priority` has a number for the begin and the commit of each transaction. The search starts with them in that
/// order, and leaves its last order there, so that a search of a similar problem can go on from it.
pub(super) fn find_order(
    accesses: &Accesses,
    orders: &Graph,
    view: GraphView,
    priority: &mut [[u64; 2]],
    budget: &mut Budget,
) -> OrderResult {
    let chains = match VersionChains::new(accesses) {
        Ok(chains) => chains,
        Err(lost_update) => {
            return OrderResult::Refuted(Refutation {
                nodes: with_read_sources(accesses, lost_update.into()),
                anti_dependencies: 1,
            });
        }
    };

    let halves = 1 + u32::from(view.is_split);
    let states = StateNumbering {
        halves,
        transactions: accesses.nodes().end,
        first_hub: orders.node_count() as u32 * halves,
    };
    let edges_from = |state| successors(orders, view, state).map(move |to| (state, to));
    let mut edges: Vec<(u32, u32)> = (0..states.first_hub).flat_map(edges_from).collect();
    chains.add_known_edges(accesses, &states, &mut edges);
    let problem = Polygraph {
        accesses,
        chains,
        states,
    };

    let count = problem.states.first_hub as usize + 2 * accesses.key_count();
    let states = &problem.states;
    let first_priority = |state| {
        let of = |node: u32| priority[node as usize][usize::from(state == states.commit_state(node))];
        states.node(state).map_or(0, of)
    };
    budget.spend((count + edges.len()) as u64);
    let mut search = match OrderedDag::new(count, &edges, first_priority) {
        Ok(dag) => OrderSearch::new(&problem, dag),
        Err(cycle) => return OrderResult::Refuted(problem.build_refutation([&cycle], &[])),
    };
    drop(edges);

    let result = search.run(budget);
    for (node, priority) in (0..).zip(priority) {
        *priority =
            [states.begin_state(node), states.commit_state(node)].map(|state| u64::from(search.dag.position(state)));
    }
    result
}

/// The numbering of the graph's states: those of transactions, those of the helpers for real time, and two hubs per key.
struct StateNumbering {
    /// The number of states per transaction.
    halves: u32,
    transactions: u32,
    first_hub: u32,
}

impl StateNumbering {
    fn begin_state(&self, node: u32) -> u32 {
        node * self.halves
    }

    fn commit_state(&self, node: u32) -> u32 {
        node * self.halves + self.halves - 1
    }

    /// Returns the transaction that a state belongs to, if any.
    fn node(&self, state: u32) -> Option<u32> {
        Some(state >> (self.halves - 1)).filter(|node| *node < self.transactions)
    }

    /// Returns the states after all reads and after all writes of the chain that starts with a key's initial value.
    fn chain_end_states(&self, key: u32) -> [u32; 2] {
        [self.first_hub + 2 * key, self.first_hub + 2 * key + 1]
    }
}

/// The transactions with their known dependencies and their open choices.
struct Polygraph<'a> {
    accesses: &'a Accesses,
    chains: VersionChains,
    states: StateNumbering,
}

impl Polygraph<'_> {
    /// Returns the edges that put one chain before another, as two groups of sources, each with its target. They lead
    /// to the later chain's first writer: rw edges from the readers of the earlier chain's last version, and a ww edge
    /// from the writer of that version.
    fn chain_order_edges(&self, [earlier, later]: [u32; 2]) -> [(Vec<u32>, u32); 2] {
        let chains = &self.chains;
        let states = &self.states;
        let last = chains.last[earlier as usize];
        let old = chains.writers[last as usize];
        let new = chains.writers[later as usize];
        let readers = chains
            .readers
            .get(last)
            .iter()
            .map(|reader| states.begin_state(*reader));
        [
            (readers.collect(), states.commit_state(new)),
            (vec![states.commit_state(old)], states.begin_state(new)),
        ]
    }

    /// Returns the transactions on these cycles, and all that their edges depend on. `pairs` are the variables.
    fn build_refutation<'c>(
        &self,
        cycles: impl IntoIterator<Item = &'c LabeledCycle>,
        pairs: &[[u32; 2]],
    ) -> Refutation {
        let states = &self.states;
        let mut nodes = BTreeSet::new();
        let mut chains = BTreeSet::new();
        let mut anti_dependencies = 0;
        for cycle in cycles {
            for &(state, label) in cycle {
                nodes.extend(states.node(state));
                chains.extend(
                    pairs
                        .get(label as usize / 2)
                        .filter(|_| label != FIXED)
                        .into_iter()
                        .flatten(),
                );

                // A hub stands for the chain of its key's initial version, which is numbered after all written ones.
                let hub = state.checked_sub(states.first_hub);
                chains.extend(hub.map(|hub| self.accesses.version_count() as u32 + hub / 2));
            }

            // An edge that leaves a begin leads to the transaction's own commit, or is a read-write dependency.
            let targets = cycle.iter().cycle().skip(1);
            let is_anti = |((from, _), (to, _)): &(&(u32, u32), &(u32, u32))| {
                states
                    .node(*from)
                    .is_some_and(|node| *from == states.begin_state(node) && *to != states.commit_state(node))
            };
            anti_dependencies = anti_dependencies.max(cycle.iter().zip(targets).filter(is_anti).count());
        }

        let versions = chains.into_iter().flat_map(|chain| self.chains.versions(chain));
        nodes.extend(versions.map(|version| self.chains.writers[version as usize]));
        Refutation {
            nodes: with_read_sources(self.accesses, nodes),
            anti_dependencies,
        }
    }
}

/// Adds the transactions that these have read from, and sorts them.
fn with_read_sources(accesses: &Accesses, mut nodes: BTreeSet<u32>) -> Vec<u32> {
    nodes.remove(&INITIAL);
    let reads = nodes.iter().flat_map(|node| accesses.reads(*node));
    let sources: Vec<u32> = reads.map(|(_, writer)| *writer).collect();
    nodes.extend(sources.into_iter().filter(|writer| *writer != INITIAL));
    nodes.into_iter().collect()
}

struct OrderSearch<'a> {
    problem: &'a Polygraph<'a>,
    dag: OrderedDag,
    clauses: Clauses,
    replay: OrderReplay<'a>,
    /// By variable: its two chains, in the order that its first literal stands for.
    pairs: Vec<[u32; 2]>,
    /// The literal that each pair of chains had last. It is tried first, since the order was built around it.
    literals: FastHashMap<[u32; 2], Literal>,
    /// For each literal of the trail whose edges are in the graph: the number of added edges before them.
    applied: Vec<usize>,
    /// The cycles that were met, by the clause that each of them gave.
    cycles: FastHashMap<ClauseId, LabeledCycle>,
    cycle_bytes: u64,
}

impl<'a> OrderSearch<'a> {
    fn new(problem: &'a Polygraph<'a>, dag: OrderedDag) -> Self {
        Self {
            problem,
            dag,
            clauses: Clauses::default(),
            replay: OrderReplay::new(problem),
            pairs: Vec::new(),
            literals: FastHashMap::default(),
            applied: Vec::new(),
            cycles: FastHashMap::default(),
            cycle_bytes: 0,
        }
    }

    fn run(&mut self, budget: &mut Budget) -> OrderResult {
        loop {
            if let Some(conflict) = self.propagate() {
                let Some(undone) = self.clauses.learn_from_conflict(conflict) else {
                    let premises = self.clauses.premises(conflict);
                    let cycles = premises.iter().filter_map(|id| self.cycles.get(id));
                    return OrderResult::Refuted(self.problem.build_refutation(cycles, &self.pairs));
                };

                // The order stays as it is, so the choices that are undone cost nothing unless they overlap again.
                // `learn_from_conflict` has appended one literal to the trail, and its edges are not in the graph yet.
                let kept = self.clauses.trail.len() - 1;
                self.dag.truncate(self.applied[kept]);
                self.applied.truncate(kept);
                for literal in undone {
                    self.literals.insert(self.pairs[literal as usize / 2], literal);
                }
            } else if let Some(overlap) = self.replay.next_overlap(&mut self.dag) {
                self.choose_chain_order(overlap);
            } else {
                self.charge_budget(budget);
                let is_transaction = |state: &u32| self.problem.states.node(*state).is_some();
                return OrderResult::Found(self.dag.order().iter().copied().filter(is_transaction).collect());
            }

            self.charge_budget(budget);
            if let Some(limit) = budget.reached(self.clauses.bytes + self.cycle_bytes) {
                return OrderResult::Undecided(limit);
            }
        }
    }

    fn charge_budget(&mut self, budget: &mut Budget) {
        budget.spend(std::mem::take(&mut self.dag.steps) + std::mem::take(&mut self.clauses.steps));
    }

    /// Adds the edges of all new literals, and of those that follow from them. Returns a clause that is false, if any.
    fn propagate(&mut self) -> Option<ClauseId> {
        while let Some(&literal) = self.clauses.trail.get(self.applied.len()) {
            self.applied.push(self.dag.added_edge_count());
            if let Some(conflict) = self.clauses.propagate(literal) {
                return Some(conflict);
            }

            let mut pair = self.pairs[literal as usize / 2];
            pair.rotate_left(literal as usize % 2);
            for (sources, target) in self.problem.chain_order_edges(pair) {
                if let Err(cycle) = self.dag.try_add_edges(&sources, target, literal) {
                    // At least one of the choices on the cycle must be reversed.
                    let labels = cycle.iter().map(|(_, label)| *label).filter(|label| *label != FIXED);
                    let conflict = self
                        .clauses
                        .add_conflict_clause(labels.map(|label| label ^ 1).collect());
                    self.cycle_bytes += size_of_val(&cycle[..]) as u64;
                    self.cycles.insert(conflict, cycle);
                    return Some(conflict);
                }
            }
        }
        None
    }

    /// Chooses an order for two chains that overlap: at first, the one that moves transactions the shorter distance.
    fn choose_chain_order(&mut self, mut pair: [u32; 2]) {
        pair.sort_unstable();
        let distance = |pair: [u32; 2]| {
            let of_group = |(sources, target): (Vec<u32>, u32)| {
                let last = sources.iter().map(|source| self.dag.position(*source)).max();
                last.map_or(0, |last| last.saturating_sub(self.dag.position(target)))
            };
            self.problem.chain_order_edges(pair).map(of_group).into_iter().max()
        };

        let literal = *self.literals.entry(pair).or_insert_with(|| {
            self.pairs.push(pair);
            self.clauses.add_variable() + u32::from(distance([pair[1], pair[0]]) < distance(pair))
        });
        self.clauses.assume_literal(literal);
    }
}

/// Runs a prefix of the order, in which no two chains of a key overlap.
///
/// Reads need no check. The known edges put each one after the write of its version, and the replay does not replace a
/// version while reads of it are still to come.
struct OrderReplay<'a> {
    problem: &'a Polygraph<'a>,
    /// The states that have run.
    done: Vec<u32>,
    /// By key: its version, and the version of a transaction that has begun and will write the key.
    current: Vec<u32>,
    pending: Vec<Option<u32>>,
    /// By version: the one that it replaced, and the number of its reads that are still to come.
    replaced: Vec<u32>,
    unread: Vec<u32>,
}

impl<'a> OrderReplay<'a> {
    fn new(problem: &'a Polygraph<'a>) -> Self {
        let written = problem.accesses.version_count();
        let keys = problem.accesses.key_count();
        let readers = |version| problem.chains.readers.get(version).len() as u32;
        Self {
            problem,
            done: Vec::new(),
            current: (written as u32..).take(keys).collect(),
            pending: vec![None; keys],
            replaced: vec![0; written],
            unread: (0..(written + keys) as u32).map(readers).collect(),
        }
    }

    /// Goes back to where the order has changed, and runs on to the first two chains that overlap.
    fn next_overlap(&mut self, dag: &mut OrderedDag) -> Option<[u32; 2]> {
        let unchanged = dag.take_unchanged_prefix_len();
        while self.done.len() > unchanged
            && let Some(state) = self.done.pop()
        {
            self.undo_state(state);
        }

        while let Some(&state) = dag.order().get(self.done.len()) {
            dag.steps += 1;
            if let Some(versions) = self.apply_state(state) {
                return Some(versions.map(|version| self.problem.chains.chain_of[version as usize]));
            }
            self.done.push(state);
        }
        None
    }

    /// Runs a state, unless it would write a version too early. In that case, returns it with the one in its way.
    fn apply_state(&mut self, state: u32) -> Option<[u32; 2]> {
        let Polygraph {
            accesses,
            chains,
            states,
        } = self.problem;
        let node = states.node(state)?;
        let begins = state == states.begin_state(node);
        let commits = state == states.commit_state(node);

        // Two chains overlap if a writer begins while another writer of the key is uncommitted, or if a blind write
        // commits while the current version still has reads to come.
        let overlap = accesses.written_versions(node).find_map(|(version, key)| {
            let current = self.current[key as usize];
            let is_blind = chains.chain_of[version as usize] == version;
            // The known edges put all other readers of a version before the transaction that continues its chain.
            let unread = (commits && is_blind && self.unread[current as usize] > 0).then_some(current);
            Some([self.pending[key as usize].filter(|_| begins).or(unread)?, version])
        });
        if overlap.is_some() {
            return overlap;
        }

        for &version in if begins { chains.reads.get(node) } else { &[] } {
            self.unread[version as usize] -= 1;
        }
        for (version, key) in accesses.written_versions(node) {
            self.pending[key as usize] = (!commits).then_some(version);
            if commits {
                self.replaced[version as usize] = std::mem::replace(&mut self.current[key as usize], version);
            }
        }
        None
    }

    fn undo_state(&mut self, state: u32) {
        let Polygraph {
            accesses,
            chains,
            states,
        } = self.problem;
        let Some(node) = states.node(state) else { return };
        let begins = state == states.begin_state(node);
        let commits = state == states.commit_state(node);

        for &version in if begins { chains.reads.get(node) } else { &[] } {
            self.unread[version as usize] += 1;
        }
        for (version, key) in accesses.written_versions(node) {
            self.pending[key as usize] = (!begins).then_some(version);
            if commits {
                self.current[key as usize] = self.replaced[version as usize];
            }
        }
    }
}
