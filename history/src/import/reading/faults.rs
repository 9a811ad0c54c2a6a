//! Actions of the nemesis, from the start of a fault to its end.
//!
//! Jepsen's nemesis reports everything twice with `:info`: when it is told to act, and when it has acted. A fault lasts
//! until something ends it: `:stop` ends `:start`, `:stop-partition` ends `:start-partition`, `:start` ends `:kill`,
//! `:resume` ends `:pause`, and so on. A fault that nothing can end is over as soon as it is applied.
//!
//! Other tools write one row for each action. So the first row of an action does all that it can, and a second one only
//! adds the result and the time at which the action was complete.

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
    /// The faults that a later action may end, with their names.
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
    /// Its first row, which is also its result if no second one follows.
    result: ActionResult,
}

/// What a row says about the effect of an action.
#[derive(Debug)]
struct ActionResult {
    action: NemesisAction,
    nodes: Vec<NodeId>,
    detail: String,
}

impl ActionResult {
    fn of(row: &Row) -> Self {
        Self {
            action: match row.error.is_none() && row.ending != Some(Ending::Fail) {
                true => NemesisAction::Effective,
                false => NemesisAction::Error,
            },
            nodes: listed_nodes(row),
            detail: row.error.clone().unwrap_or_else(|| abbreviate(&row.value)),
        }
    }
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
        let result = ActionResult::of(&row);
        let name = row.function;

        if let Some(pending) = self.pending.take() {
            let is_second_row = pending.name == name;
            let outcome = if is_second_row { &result } else { &pending.result };
            let has_failed = !pending.is_end && outcome.action == NemesisAction::Error;
            for (step, begun) in &pending.steps {
                if !pending.is_end {
                    add(*step, begun, outcome.action, outcome.nodes.clone(), &outcome.detail);
                }
                if has_failed {
                    self.lasting.retain(|(other, _)| other != step);
                } else if is_second_row && (pending.is_end || !can_be_ended(begun)) {
                    // Healing takes time, too: the fault lasts until it is done.
                    add(*step, begun, NemesisAction::Stop, Vec::new(), &outcome.detail);
                }
            }
            if is_second_row {
                return events;
            }
        }

        let mut steps = Vec::from_iter(self.lasting.extract_if(.., |(_, begun)| ends_fault(&name, begun)));
        let is_end = !steps.is_empty() || is_healing_action(&name);
        if !is_end {
            add(self.steps, &name, NemesisAction::Start, Vec::new(), &result.detail);
            steps.push((self.steps, name.clone()));
            self.steps += 1;

            // An action such as `stop-netem` may still extend the last `netem`.
            self.lasting.retain(|(_, begun)| *begun != name || can_be_ended(begun));
            self.lasting.extend_from_slice(&steps);
        }
        for (step, begun) in steps.iter().filter(|_| is_end || !can_be_ended(&name)) {
            add(*step, begun, NemesisAction::Stop, Vec::new(), &result.detail);
        }
        self.pending = Some(PendingAction {
            name,
            steps,
            is_end,
            result,
        });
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

/// Returns the nodes that a value names, or that are the keys of a map of actions.
fn listed_nodes(row: &Row) -> Vec<NodeId> {
    use super::super::edn::Edn;
    let named = |name: &Edn| match name {
        Edn::Text(name) | Edn::Keyword(name) => name.parse().ok(),
        _ => None,
    };
    let found: Option<Vec<NodeId>> = match &row.value {
        Edn::Text(_) => named(&row.value).map(|node| vec![node]),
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
