//! Delayed messages: the rules of the `messages` layer.
//!
//! One message at a time can stay in flight, for any number of steps, terms and restarts. It can arrive any number of
//! times, or never. All other messages arrive at once, and so overtake it. A message carries the data of its sender at
//! the time of sending, and its receiver handles it by the rules of `protocol.rs`.
//!
//! Only vote requests, appends and their positive responses are delayed. A rejected request gets no response.
//! The response to an append also confirms a read, but only if the append was sent after the read began.

use std::fmt;

use crate::defect::ModelDefect;
use crate::event::{Event, ModelState};
use crate::protocol::Transition;
use crate::scope::Scope;
use crate::state::{Log, NodeIndex, NodeRenaming, Role, State, Vote};
use crate::step::Step;

/// A message in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Message {
    pub(crate) from: NodeIndex,
    pub(crate) to: NodeIndex,
    /// The term in which it was sent.
    pub(crate) term: u8,
    pub(crate) body: Body,
    /// True if this is an append that the leader sent after its current read began, or the response to one.
    pub(crate) is_after_read: bool,
}

/// The content of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Body {
    /// A request for a vote, with the candidate's log.
    VoteRequest { log: Log },
    /// A granted vote.
    Vote,
    /// A prefix of the leader's log, and the commit index within it.
    Append { log: Log, commit: u8 },
    /// The response to an append whose entries are durable.
    Ack { upto: u8 },
}

impl Message {
    /// Returns the request of a step, if it can be delayed.
    fn request_of(step: Step, state: &State) -> Option<Self> {
        let (from, to) = step.between();
        let sender = state.node(from);
        let body = match step {
            Step::Vote { heard: true, .. } => Body::VoteRequest { log: sender.log },
            Step::Append { upto, .. } => Body::Append {
                log: sender.log.upto(upto),
                commit: sender.commit.min(upto),
            },
            _ => return None,
        };
        Some(Self {
            from,
            to: to?,
            term: sender.vote.term,
            body,
            is_after_read: state.read.is_some_and(|read| read.leader == from),
        })
    }

    fn response(self, body: Body) -> Self {
        Self {
            from: self.to,
            to: self.from,
            body,
            ..self
        }
    }

    pub(crate) fn renamed(mut self, names: &NodeRenaming) -> Self {
        self.from = names.of(self.from);
        self.to = names.of(self.to);
        if let Body::VoteRequest { log } | Body::Append { log, .. } = &mut self.body {
            log.rename_nodes(names);
        }
        self
    }

    /// Describes the content, for display.
    pub(crate) fn subject(self) -> String {
        let term = self.term;
        match self.body {
            Body::VoteRequest { .. } => format!("vote request of term {term}"),
            Body::Vote => format!("vote of term {term}"),
            Body::Append { log, .. } if log.last() == 0 => format!("empty append of term {term}"),
            Body::Append { log, .. } => format!("append of term {term} up to entry {}", log.last()),
            Body::Ack { upto: 0 } => format!("heartbeat response of term {term}"),
            Body::Ack { upto } => format!("append response of term {term} for entry {upto}"),
        }
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the {} from n{} to n{}", self.subject(), self.from + 1, self.to + 1)
    }
}

/// Room for the steps of most states, so that listing them allocates once.
const STEPS_CAPACITY: usize = 32;

impl Scope {
    /// Adds the possible next events to `events`; some of them may change nothing.
    pub(crate) fn events(&self, state: &ModelState, events: &mut Vec<Event>) {
        let mut steps = Vec::with_capacity(STEPS_CAPACITY);
        self.steps(&state.cluster, &mut steps);
        events.extend(steps.iter().copied().map(Event::Step));

        if let Some(message) = state.in_flight {
            events.extend([Event::Deliver(message), Event::Duplicate(message), Event::Lose(message)]);
        } else if self.has_delays {
            let requests = steps
                .iter()
                .filter_map(|step| Message::request_of(*step, &state.cluster));
            events.extend(requests.map(Event::Send));
        }
    }

    /// Returns the state after an event; `None` if nothing has changed.
    pub(crate) fn apply(&self, state: &ModelState, event: Event) -> Option<ModelState> {
        let mut transition = Transition {
            scope: self,
            state: state.cluster,
        };
        let mut in_flight = state.in_flight;
        match event {
            Event::Step(step) => transition.apply_step(step),
            Event::Send(message) => in_flight = Some(message),
            Event::Deliver(message) => in_flight = transition.receive(message),
            Event::Duplicate(message) => {
                transition.receive(message);
            }
            Event::Lose(_) => in_flight = None,
        }
        transition.drop_read_if_deposed();

        let has_other_read = transition.state.read.is_none() || matches!(event, Event::Step(Step::Read { .. }));
        if has_other_read && let Some(message) = &mut in_flight {
            message.is_after_read = false;
        }

        let next = ModelState {
            cluster: transition.state,
            in_flight,
        };
        (next != *state).then_some(next)
    }
}

impl Transition<'_> {
    /// Handles a delayed message, and returns the response.
    fn receive(&mut self, message: Message) -> Option<Message> {
        let Message {
            from, to, term, body, ..
        } = message;
        let receiver = *self.state.node(to);
        let is_current = term == receiver.vote.term;

        match body {
            Body::VoteRequest { log } => {
                let is_granted = self.grant_vote(to, Vote::of(term, from), &log);
                is_granted.then(|| message.response(Body::Vote))
            }
            Body::Vote => {
                if receiver.role == Role::Candidate && (is_current || self.has_defect(ModelDefect::StaleVoteCounted)) {
                    self.count_vote(to, from);
                }
                None
            }
            Body::Append { log, commit } => {
                if !self.accept_leader(to, Vote::of(term, from).established(true)) {
                    return None;
                }

                let upto = log.last();
                if self.has_defect(ModelDefect::StaleAppendTruncates) && upto > 0 && upto < receiver.log.last() {
                    self.truncate(to, upto);
                }

                let is_acknowledged = self.store_entries(to, &log, commit);
                is_acknowledged.then(|| message.response(Body::Ack { upto }))
            }
            Body::Ack { upto } => {
                if receiver.leads() && (is_current || self.has_defect(ModelDefect::StaleAckCounted)) {
                    self.count_ack(to, from, upto);
                }
                if is_current && (message.is_after_read || self.has_defect(ModelDefect::StaleReadConfirmation)) {
                    self.confirm_read(to, from);
                }
                None
            }
        }
    }
}
