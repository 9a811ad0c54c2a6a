//! The states along a trace of the model: each node's term, role and log after each step.
//!
//! The page has all of them, and shows the last one. `script/trace.js` steps through the others.

use std::path::Path;

use itertools::Itertools as _;
use minijinja::{Value as TemplateValue, context};
use serde::{Deserialize, Serialize};
use tribunal_history::{Record, Sequence};

use super::sanitize_text;
use crate::svg::sequence::{NODES_MAX, STEPS_MAX};

/// Most entries of a log, and most notes, in a file from another person's run.
const ITEMS_MAX: usize = 16;

/// The state after each step of a [`Sequence`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TraceStates {
    states: Vec<TraceState>,
}

impl TraceStates {
    /// The name of the file, in the directory of a finding.
    pub const FILE: &str = "states.json";

    /// Collects one state for each step.
    pub fn new(states: Vec<TraceState>) -> Self {
        Self { states }
    }
}

impl Record for TraceStates {
    const FORMAT: &'static str = "tribunal-trace-states";
    const VERSION: u32 = 1;
}

/// The cluster after a step.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TraceState {
    nodes: Vec<TraceNode>,
    notes: Vec<String>,
}

impl TraceState {
    /// Creates a state from the nodes in the order of the sequence, and sentences about the whole cluster.
    pub fn new(nodes: Vec<TraceNode>, notes: Vec<String>) -> Self {
        Self { nodes, notes }
    }
}

/// A node after a step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TraceNode {
    /// Its current term.
    pub term: u8,
    /// Its role and vote, for display.
    pub role: String,
    /// The label of each log entry.
    pub log: Vec<String>,
    /// Index of its last durable entry, counted from 1.
    pub durable: u8,
    /// Its commit index.
    pub commit: u8,
    /// Index of the last entry in its snapshot.
    pub snapshot: u8,
}

/// Returns the states of finding `number` for the template, if the run directory has one for each step.
pub(super) fn trace_states(dir: &Path, number: usize, trace: &Sequence) -> Option<TemplateValue> {
    let file = format!("findings/{number}/{}", TraceStates::FILE);
    let states = TraceStates::load_within(dir, file).ok()?.states;
    if states.len() != trace.steps.len() || !(1..=STEPS_MAX).contains(&states.len()) {
        return None;
    }

    let steps = trace
        .steps
        .iter()
        .zip(&states)
        .enumerate()
        .map(|(index, (step, state))| {
            let nodes = trace.nodes.iter().zip(&state.nodes).take(NODES_MAX).enumerate();
            let nodes = nodes.map(|(position, (id, node))| {
                let is_changed = match states[..index].last() {
                    Some(before) => before.nodes.get(position) != Some(node),
                    None => *id == step.from,
                };
                let cell = |text: String, is_leader: bool| context! { text, is_leader };
                context! {
                    name => id.to_string(),
                    cells => [
                        cell(node.term.to_string(), false),
                        cell(sanitize_text(&node.role), step.leaders.contains(id)),
                    ],
                    is_changed,
                    log => log_view(node),
                }
            });
            context! {
                text => sanitize_text(&step.text),
                nodes => TemplateValue::from_iter(nodes),
                notes => state.notes.iter().take(ITEMS_MAX).map(|note| sanitize_text(note)).join(" "),
            }
        });
    Some(context! {
        heads => ["Term", "Role"],
        steps => TemplateValue::from_iter(steps),
        start => states.len(),
        has_logs => true,
    })
}

fn log_view(node: &TraceNode) -> TemplateValue {
    let entries = node.log.iter().take(ITEMS_MAX).zip(1..).map(|(label, index)| {
        let status = if index > node.durable {
            "unsynced"
        } else if index <= node.snapshot {
            "compacted"
        } else if index <= node.commit {
            "committed"
        } else {
            "durable"
        };
        context! { label => sanitize_text(label), status }
    });
    TemplateValue::from_iter(entries)
}
