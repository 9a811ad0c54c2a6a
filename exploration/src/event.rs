//! Events of the model: the atomic steps of `step.rs`, and what the network does with a delayed message.

use std::fmt;

use crate::invariant::Invariant;
use crate::messages::Message;
use crate::state::{NodeIndex, NodeRenaming, State};
use crate::step::{Step, describe_consequences};

/// The cluster and its network.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct ModelState {
    /// The nodes.
    pub cluster: State,
    /// The delayed message.
    pub in_flight: Option<Message>,
}

/// Limited because millions of states are in memory at a time.
const _: () = assert!(size_of::<ModelState>() <= 256, "a state has become too large");

impl ModelState {
    /// Describes the parts of the state that belong to no node, in one sentence each.
    pub fn notes(&self) -> Vec<String> {
        let committed = self.cluster.committed;
        let mut notes = vec![match committed.last() {
            0 => "Nothing is committed yet.".to_owned(),
            last => format!(
                "The last committed entry is entry {last}, of term {}.",
                committed.last_term()
            ),
        }];
        if let Some(read) = self.cluster.read {
            notes.push(format!("A read on n{} is waiting for a quorum.", read.leader + 1));
        }
        notes.extend(self.in_flight.map(|message| format!("In flight: {message}.")));
        notes
    }

    pub(crate) fn renamed(&self, names: &NodeRenaming) -> Self {
        Self {
            cluster: self.cluster.renamed(names),
            in_flight: self.in_flight.map(|message| message.renamed(names)),
        }
    }
}

impl From<State> for ModelState {
    fn from(cluster: State) -> Self {
        Self {
            cluster,
            in_flight: None,
        }
    }
}

impl fmt::Debug for ModelState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.cluster)?;
        match self.in_flight {
            Some(message) => write!(f, "\nin flight: {message:?}"),
            None => Ok(()),
        }
    }
}

/// A transition of the model.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// A step whose messages arrive at once.
    Step(Step),
    /// A node sends a request, which stays in flight.
    Send(Message),
    /// The message in flight arrives. The response to it is then in flight.
    Deliver(Message),
    /// A copy of the message in flight arrives. The response to that copy is lost.
    Duplicate(Message),
    /// The message in flight is lost.
    Lose(Message),
}

impl Event {
    /// Returns the node that acts, and the node that receives its message in this event.
    pub fn direction(self) -> (NodeIndex, Option<NodeIndex>) {
        match self {
            // These steps describe the response.
            Self::Step(Step::Vote { candidate, voter, .. }) => (voter, Some(candidate)),
            Self::Step(Step::Learn { node, from }) => (from, Some(node)),
            Self::Step(step) => step.between(),
            Self::Send(message) | Self::Lose(message) => (message.from, None),
            Self::Deliver(message) | Self::Duplicate(message) => (message.from, Some(message.to)),
        }
    }

    pub(crate) fn renamed(self, names: &NodeRenaming) -> Self {
        match self {
            Self::Step(step) => Self::Step(step.renamed(|node| names.of(node))),
            Self::Send(message) => Self::Send(message.renamed(names)),
            Self::Deliver(message) => Self::Deliver(message.renamed(names)),
            Self::Duplicate(message) => Self::Duplicate(message.renamed(names)),
            Self::Lose(message) => Self::Lose(message.renamed(names)),
        }
    }

    /// Describes a possible event, for display. Its effect depends on the state.
    pub(crate) fn words(self) -> String {
        match self {
            Self::Step(step) => step.words(),
            Self::Send(message) => format!(
                "n{} sends n{} its {}, which stays in flight",
                message.from + 1,
                message.to + 1,
                message.subject()
            ),
            Self::Deliver(message) => format!(
                "n{} receives n{}'s {}",
                message.to + 1,
                message.from + 1,
                message.subject()
            ),
            Self::Duplicate(message) => format!("{}, and a copy stays in flight", Self::Deliver(message).words()),
            Self::Lose(message) => format!("the network loses {message}"),
        }
    }

    /// Describes the effect of the event, for display, given the states before and after it.
    pub(crate) fn sentence(self, before: &ModelState, after: &ModelState) -> String {
        let mut sentence = match self {
            Self::Step(step) => step.sentence(&before.cluster, &after.cluster),
            _ => self.words(),
        };

        if let Self::Deliver(message) | Self::Duplicate(message) = self {
            let old = before.cluster.node(message.to).log;
            let kept = old.common(&after.cluster.node(message.to).log);
            if kept < old.last() {
                sentence += &format!("; n{} truncates its log from entry {}", message.to + 1, kept + 1);
            }
            if after.in_flight.is_some_and(|response| response != message) {
                sentence += "; the response is delayed";
            }
            sentence += &describe_consequences(&before.cluster, &after.cluster);
        }

        // The state does not record responses to clients, so only a premature one is visible.
        if after.cluster.violated & !before.cluster.violated & Invariant::AcknowledgedOnQuorum.bit() != 0 {
            sentence += "; the client's write is acknowledged";
        }
        sentence
    }
}
