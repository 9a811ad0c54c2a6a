//! Traces that together take every transition of a small model, to be replayed on the store.

use std::collections::BTreeMap;

use stateright::Model as _;

use crate::model::Protocol;
use crate::scope::{OutOfRange, Scope};
use crate::state::State;
use crate::step::Step;
use crate::trace::{TraceStep, tell};

/// Maximum number of steps in a trace. Further transitions start a new trace.
const LENGTH_MAX: usize = 40;

/// Traces that together take every transition within the bounds.
#[derive(Clone, Debug)]
pub struct TransitionCover {
    /// The traces, each from the founding of the cluster.
    pub ways: Vec<Vec<TraceStep>>,
    /// Number of states within the bounds.
    pub states: usize,
    /// Number of transitions between them.
    pub transitions: usize,
}

/// A transition: the step, and the state to which it leads.
struct Edge {
    step: Step,
    to: usize,
    is_taken: bool,
}

/// Finds traces that together take every transition within the bounds. States that differ only in the names of nodes
/// count as one, and so do transitions. All of them are held in memory, so the bounds must be small.
///
/// # Errors
/// If the bounds exceed the capacity of the model.
pub fn cover(scope: &Scope) -> Result<TransitionCover, OutOfRange> {
    scope.check()?;
    let protocol = Protocol::new(scope.clone());
    let mut graph = StateGraph::from_protocol(&protocol);
    let mut traces = Vec::new();
    for index in 0..graph.edges.len() {
        while let Some(trace) = graph.trace_through(index) {
            traces.push(tell(&protocol, trace));
        }
    }
    Ok(TransitionCover {
        ways: traces,
        states: graph.edges.len(),
        transitions: graph.edges.iter().map(Vec::len).sum(),
    })
}

struct StateGraph {
    /// The outgoing edges of each state. States are in the order of their discovery.
    edges: Vec<Vec<Edge>>,
    /// The state and the edge through which each state was reached first.
    met: Vec<Option<(usize, usize)>>,
}

impl StateGraph {
    fn from_protocol(protocol: &Protocol) -> Self {
        let mut states = protocol.init_states();
        let mut indexes: BTreeMap<Vec<u8>, usize> = BTreeMap::new();
        indexes.extend(states.iter().map(State::deduplication_key).zip(0..));
        let mut graph = Self {
            edges: Vec::new(),
            met: vec![None; states.len()],
        };
        let mut index = 0;
        while let Some(state) = states.get(index).copied() {
            let mut edges = Vec::new();
            for (step, next) in protocol.next_steps(&state) {
                let to = *indexes.entry(next.deduplication_key()).or_insert_with(|| {
                    states.push(next);
                    graph.met.push(Some((index, edges.len())));
                    states.len() - 1
                });
                edges.push(Edge {
                    step,
                    to,
                    is_taken: false,
                });
            }
            graph.edges.push(edges);
            index += 1;
        }
        graph
    }

    fn traverse_edge(&mut self, index: usize, edge: usize, trace: &mut Vec<Step>) -> usize {
        let edge = &mut self.edges[index][edge];
        edge.is_taken = true;
        trace.push(edge.step);
        edge.to
    }

    /// Returns the shortest trace to a state, extended by transitions that no trace has covered yet. Returns `None` if
    /// all transitions from that state are covered.
    fn trace_through(&mut self, index: usize) -> Option<Vec<Step>> {
        let new = |edges: &[Edge]| edges.iter().position(|edge| !edge.is_taken);
        let mut next = new(&self.edges[index])?;
        let mut before = Vec::new();
        let mut at = index;
        while let Some(met) = self.met[at] {
            before.push(met);
            at = met.0;
        }
        let mut trace = Vec::new();
        for (from, edge) in before.into_iter().rev() {
            self.traverse_edge(from, edge, &mut trace);
        }
        at = index;
        loop {
            at = self.traverse_edge(at, next, &mut trace);
            match new(&self.edges[at]) {
                Some(edge) if trace.len() < LENGTH_MAX => next = edge,
                _ => return Some(trace),
            }
        }
    }
}
