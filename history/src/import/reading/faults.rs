//! Actions of the nemesis, from the start of a fault to its end.
//!
//! Jepsen's nemesis reports everything twice with `:info`: when it is told to act, and when it has acted. A fault lasts
//! until something ends it: `:stop` ends `:start`, `:stop-partition` ends `:start-partition`, `:start` ends `:kill`,
//! `:resume` ends `:pause`, and so on. A fault that nothing can end is over as soon as it is applied.

use super::{Row, abbreviate};
use crate::event::{Ending, Event, NemesisAction, NemesisEvent};
use crate::fault::{Fault, FaultKind};
use crate::id::{NodeId, Seq};

/// Names of actions that end a fault, with the names of those that begin it. Both are prefixes.
const ENDS: [(&str, &[&str]); 9] = [
    ("start", &["kill", "crash", "shutdown"]),
    ("restart", &["kill", "crash", "shutdown", "start", "stop"]),
    ("resume", &["pause", "suspend", "start"]),
    ("reset", &["bump", "skew", "scramble", "jump", "start"]),
    ("heal", &["partition", "isolate", "cut", "split", "start"]),
    ("recover", &["partition", "isolate", "kill", "crash", "start"]),
    ("join", &["leave"]),
    ("stop", &["start"]),
    ("end", &["begin", "start"]),
];

/// State of the nemesis.
#[derive(Debug, Default)]
pub(super) struct NemesisState {
    /// Number of faults so far.
    steps: u32,
    /// Active faults, with their names.
    lasting: Vec<(u32, String)>,
    /// The action that the nemesis was told to take, until it reports the result.
    pending: Option<PendingAction>,
}

/// An action that the nemesis was told to take.
#[derive(Debug)]
struct PendingAction {
    name: String,
    /// The faults that it begins or ends, with their names.
    steps: Vec<(u32, String)>,
    is_end: bool,
}

impl NemesisState {
    /// Returns the events of a row, numbered from `seq` on.
    pub(crate) fn row_to_events(&mut self, row: Row, seq: Seq, time_ns: u64) -> Vec<Event> {
        let mut events = Vec::new();
        let mut add = |step: u32, name: &str, action, nodes, detail: &str| {
            events.push(Event::Nemesis(NemesisEvent {
                seq: Seq(seq.0 + events.len() as u64),
                time_ns,
                step,
                action,
                kind: FaultKind::Recorded,
                fault: Fault::Recorded { name: name.to_owned() },
                nodes,
                detail: detail.to_owned(),
            }));
        };
        let name = row.function.clone();
        let name = name.as_str();
        let said = match &row.error {
            Some(error) => error.clone(),
            None => abbreviate(&row.value),
        };
        match self.pending.take().filter(|pending| pending.name == name) {
            None => {
                let ended: Vec<(u32, String)> = self
                    .lasting
                    .extract_if(.., |(_, begun)| ends_fault(name, begun))
                    .collect();
                for (step, name) in &ended {
                    add(*step, name, NemesisAction::Stop, Vec::new(), &said);
                }
                let is_end = !ended.is_empty() || is_healing_action(name);
                let steps = match is_end {
                    true => ended,
                    false => {
                        add(self.steps, name, NemesisAction::Start, Vec::new(), &said);
                        self.steps += 1;
                        vec![(self.steps - 1, name.to_owned())]
                    }
                };
                self.pending = Some(PendingAction {
                    name: row.function,
                    steps,
                    is_end,
                });
            }
            // Healing takes time, too: the fault lasts until it is done.
            Some(PendingAction {
                steps, is_end: true, ..
            }) => {
                for (step, name) in &steps {
                    add(*step, name, NemesisAction::Stop, Vec::new(), &said);
                }
            }
            Some(PendingAction { steps, .. }) => {
                let is_done = row.error.is_none() && row.ending != Some(Ending::Fail);
                let action = if is_done {
                    NemesisAction::Effective
                } else {
                    NemesisAction::Error
                };
                for (step, name) in steps {
                    add(step, &name, action, listed_nodes(&row), &said);
                    if is_done && can_be_ended(&name) {
                        self.lasting.push((step, name));
                    } else if is_done {
                        add(step, &name, NemesisAction::Stop, Vec::new(), &said);
                    }
                }
            }
        }
        events
    }
}

/// Returns true if the action `name` ends the fault `begun`.
fn ends_fault(name: &str, begun: &str) -> bool {
    ENDS.iter().any(|(end, begins)| {
        let Some(of) = name.strip_prefix(end).filter(|of| of.is_empty() || of.starts_with('-')) else {
            return false;
        };
        // `:stop` ends all faults of its kind, `:stop-partition` only partitions.
        begins.iter().any(|begin| {
            let about = begun.strip_prefix(begin);
            about.is_some_and(|about| of.is_empty() || about == of) || of.strip_prefix('-') == Some(begun)
        })
    })
}

/// Returns true if an action of this name can only end a fault, even if none is active.
fn is_healing_action(name: &str) -> bool {
    ["stop", "resume", "reset", "heal", "recover", "end", "restart"]
        .iter()
        .any(|end| {
            name.strip_prefix(end)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('-'))
        })
}

/// Returns true if another action can end the fault.
fn can_be_ended(name: &str) -> bool {
    ENDS.iter()
        .flat_map(|(_, begins)| begins.iter())
        .any(|begin| name.starts_with(begin))
}

/// Returns the nodes that a value lists, or that are the keys of a map of actions.
fn listed_nodes(row: &Row) -> Vec<NodeId> {
    use super::super::edn::Edn;
    let named = |name: &Edn| match name {
        Edn::Text(name) | Edn::Keyword(name) => name.parse().ok(),
        _ => None,
    };
    let found: Option<Vec<NodeId>> = match &row.value {
        Edn::List(names) | Edn::Set(names) => names.iter().map(named).collect(),
        Edn::Map(pairs) => {
            let is_cut = pairs
                .iter()
                .any(|(_, what)| matches!(what, Edn::List(_) | Edn::Set(_) | Edn::Map(_)));
            pairs.iter().filter(|_| !is_cut).map(|(name, _)| named(name)).collect()
        }
        _ => None,
    };
    let mut found = found.unwrap_or_default();
    found.sort_unstable();
    found.dedup();
    found
}
