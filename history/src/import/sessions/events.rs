//! Generates the events of sessions on demand, which is much faster than storing them.

use std::sync::Arc;

use super::super::edn::{Edn, Position};
use super::{Access, Sessions, Step};
use crate::event::{Cause, CauseCode, Completion, Event, Invocation};
use crate::flat::{FlatValueStore, Span, ValueNode};
use crate::id::{NodeId, ProcessId, Seq};
use crate::time::Label;
use crate::value::Value;
use crate::view::ValueView;

/// The names of the steps, with which the strings of the store begin.
const STEP_NAMES: &str = ":r:w";
const READ: Span = Span { begin: 0, end: 2 };
const WRITE: Span = Span { begin: 2, end: 4 };

/// A cursor that returns an invocation and a completion for each transaction.
pub(in super::super) struct SessionEvents {
    sessions: Arc<Sessions>,
    label: Label,
    seq: Seq,
    /// The index of the first step of the current transaction.
    first_step: usize,
    /// The steps of the current event.
    store: FlatValueStore,
    /// The name of each named key in `store`.
    names: Vec<Span>,
}

impl SessionEvents {
    /// Creates a cursor at the first event; see [`ReadOptions::has_labels`](super::super::ReadOptions::has_labels).
    pub(crate) fn new(sessions: Sessions, has_labels: bool) -> Self {
        let label = match has_labels {
            false => Label::Event,
            true if sessions
                .transactions()
                .is_sorted_by(|one, next| one.at.line < next.at.line) =>
            {
                Label::Line
            }
            true => Label::Transaction,
        };
        Self::at_first_event(Arc::new(sessions), label)
    }

    /// Returns another cursor at the first event.
    pub(crate) fn clone_at_start(&self) -> Self {
        Self::at_first_event(Arc::clone(&self.sessions), self.label)
    }

    fn at_first_event(sessions: Arc<Sessions>, label: Label) -> Self {
        let mut store = FlatValueStore {
            texts: STEP_NAMES.to_owned(),
            ..FlatValueStore::default()
        };
        let mut names = vec![Span::default(); sessions.names.len()];
        for (name, number) in &sessions.names {
            let begin = store.texts.len() as u32;
            if let Edn::Text(name) = name {
                store.texts.push_str(name);
            }
            names[*number as usize] = Span {
                begin,
                end: store.texts.len() as u32,
            };
        }
        Self {
            sessions,
            label,
            seq: Seq(0),
            first_step: 0,
            store,
            names,
        }
    }

    /// Returns the position of each transaction, and true if it committed.
    pub(crate) fn transaction_outcomes(&self) -> impl Iterator<Item = (Position, bool)> {
        self.sessions.transactions().map(|one| (one.at, one.is_committed))
    }

    pub(crate) fn next_event(&mut self) -> Option<Event> {
        let (mut event, steps) = self.next_with_steps()?;
        match &mut event {
            Event::Invoke(invocation) => invocation.input = Value::map([("value", steps.to_value())]),
            Event::Ok(completion) => completion.output = steps.to_value(),
            _ => {}
        }
        Some(event)
    }

    /// Returns the next event without its input or output, and a view of its steps.
    pub(crate) fn next_with_steps(&mut self) -> Option<(Event, ValueView<'_>)> {
        let rest = &self.sessions.steps[self.first_step..];
        let steps = rest
            .chunk_by(|one, other| one.transaction == other.transaction)
            .next()?;
        let transaction = &self.sessions.transactions[steps[0].transaction as usize];
        let seq = self.seq;
        let is_invocation = seq.0.is_multiple_of(2);
        self.seq.0 += 1;
        if !is_invocation {
            self.first_step += steps.len();
        }

        let count = steps.len() as u32;
        self.store.nodes.clear();
        self.store.nodes.push(ValueNode::List {
            count,
            nodes: 4 * count,
        });
        self.store.nodes.extend(
            steps
                .iter()
                .flat_map(|step| step_to_flat_nodes(step, is_invocation, &self.names)),
        );

        let process = ProcessId(transaction.session);
        let time_ns = self.label.at(match self.label {
            Label::Line => transaction.at.line as u64,
            Label::Transaction => seq.0 / 2 + 1,
            _ => seq.0,
        });
        let event = if is_invocation {
            Event::Invoke(Invocation {
                seq,
                time_ns,
                process,
                node: NodeId::UNKNOWN,
                function: "txn".to_owned(),
                input: Value::Null,
            })
        } else if transaction.is_committed {
            Event::Ok(Completion::new(seq, time_ns, process))
        } else {
            let cause = Some(Cause {
                code: CauseCode::Unknown,
                text: "aborted".to_owned(),
            });
            Event::Fail(Completion {
                cause,
                ..Completion::new(seq, time_ns, process)
            })
        };
        Some((event, self.store.view(0)))
    }
}

/// Returns a step as `[function key value]`.
fn step_to_flat_nodes(step: &Step, is_invocation: bool, names: &[Span]) -> [ValueNode; 4] {
    let key = if step.is_named {
        ValueNode::Text(names[step.key as usize])
    } else {
        ValueNode::Int(step.key)
    };
    let (function, value) = match step.access {
        Access::Write => (WRITE, ValueNode::Int(step.value)),
        Access::Read if !is_invocation => (READ, ValueNode::Int(step.value)),
        Access::Read | Access::ReadInitial => (READ, ValueNode::Null),
    };
    [
        ValueNode::List { count: 3, nodes: 3 },
        ValueNode::Literal(function),
        key,
        value,
    ]
}
