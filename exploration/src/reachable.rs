//! Events that must be reachable within the bounds. An invariant that holds because nothing ever went wrong says
//! little.

use stateright::Property;

use crate::event::ModelState;
use crate::messages::{Body, Message};
use crate::model::{ClusterModel, RaftModel, StatePredicate};
use crate::scope::Scope;
use crate::state::{Node, NodeIndex, OnDisk, Role, State};

/// A reachable event.
struct ReachableEvent<M: ClusterModel> {
    name: &'static str,
    /// True if the event is possible within the bounds.
    is_possible: bool,
    /// Returns true if the event has happened in a state.
    happens: StatePredicate<M>,
}

impl<M: ClusterModel> ReachableEvent<M> {
    fn property(&self) -> Option<Property<M>> {
        self.is_possible.then(|| Property::sometimes(self.name, self.happens))
    }
}

/// Returns a property for each event that the cluster must reach.
pub(crate) fn reachability_properties<M: ClusterModel>(scope: &Scope) -> Vec<Property<M>> {
    let events: &[ReachableEvent<M>] = &[
        ReachableEvent {
            name: "a leader is elected",
            is_possible: true,
            happens: |_, state| M::cluster(state).nodes.iter().any(Node::leads),
        },
        ReachableEvent {
            name: "two nodes are leaders in different terms",
            // Bounds that allow no second leader test no invariant, so they must be reported as missing this event. Two
            // nodes can only lead one after the other.
            is_possible: scope.founders != 2 || scope.terms == 1,
            happens: |_, state| M::cluster(state).nodes.iter().filter(|node| node.leads()).count() > 1,
        },
        ReachableEvent {
            name: "a conflicting log is truncated",
            is_possible: scope.founders > 2 && scope.terms > 1,
            happens: |_, state| {
                M::cluster(state)
                    .nodes
                    .iter()
                    .any(|leader| leader.leads() && has_conflicting_follower(M::cluster(state), leader))
            },
        },
        ReachableEvent {
            name: "a leader commits an entry of an earlier leader",
            is_possible: scope.founders > 1 && scope.terms > 1 && scope.entries > 1,
            happens: |_, state| {
                let terms = M::cluster(state).committed.entries().iter().map(|entry| entry.term());
                terms.min() < last_committed_term(M::cluster(state))
            },
        },
        ReachableEvent {
            name: "a candidate restarts as a follower",
            is_possible: true,
            happens: |_, state| {
                (0..)
                    .zip(&M::cluster(state).nodes)
                    .any(|(index, node)| has_restarted(index, node))
            },
        },
        ReachableEvent {
            name: "entries are waiting to be synced",
            is_possible: scope.is_slow,
            happens: |_, state| {
                M::cluster(state)
                    .nodes
                    .iter()
                    .any(|node| node.durable < node.log.last())
            },
        },
        ReachableEvent {
            name: "a read waits for a quorum while another leader commits",
            is_possible: scope.has_reads && scope.founders > 2 && scope.terms > 1,
            happens: |_, state| {
                M::cluster(state)
                    .read
                    .is_some_and(|read| M::cluster(state).committed.last() > read.floor)
            },
        },
        ReachableEvent {
            name: "nodes disagree about the voters",
            is_possible: scope.has_changes,
            happens: |model, state| {
                (1..model.protocol().scope.nodes)
                    .any(|node| M::cluster(state).voters(node) != M::cluster(state).voters(0))
            },
        },
        ReachableEvent {
            name: "a node takes a snapshot",
            is_possible: scope.has_snapshots,
            happens: |_, state| {
                M::cluster(state)
                    .nodes
                    .iter()
                    .any(|node| node.leads() && node.snapshot > 0)
            },
        },
        ReachableEvent {
            name: "a leader's snapshot is waiting to be synced",
            is_possible: scope.has_snapshots && scope.founders > 2,
            happens: |_, state| M::cluster(state).nodes.iter().any(|node| node.on_disk.is_some()),
        },
        ReachableEvent {
            name: "a snapshot replaces a conflicting log",
            is_possible: scope.has_snapshots && scope.founders > 2 && scope.terms > 1 && scope.entries > 1,
            happens: |_, state| M::cluster(state).nodes.iter().any(snapshot_replaces_conflicting_log),
        },
        ReachableEvent {
            name: "a node restarts from a snapshot",
            is_possible: scope.has_snapshots,
            happens: |_, state| {
                (0..)
                    .zip(&M::cluster(state).nodes)
                    .any(|(index, node)| node.snapshot > 0 && has_restarted(index, node))
            },
        },
    ];
    events.iter().filter_map(ReachableEvent::property).collect()
}

/// Returns a property for each way in which a message must become stale.
pub(crate) fn delayed_message_properties(scope: &Scope) -> Vec<Property<RaftModel>> {
    let events: &[ReachableEvent<RaftModel>] = &[
        ReachableEvent {
            name: "a vote of an earlier term is in flight to a candidate",
            is_possible: scope.has_delays,
            happens: |_, state| matches!(stale_message(state), Some(Body::Vote)),
        },
        ReachableEvent {
            name: "an append response of an earlier term is in flight to a leader",
            is_possible: scope.has_delays,
            happens: |_, state| matches!(stale_message(state), Some(Body::Ack { .. })),
        },
        ReachableEvent {
            name: "an append is overtaken by a longer one",
            is_possible: scope.has_delays,
            happens: |_, state| matches!(stale_message(state), Some(Body::Append { .. })),
        },
        ReachableEvent {
            name: "a delayed response is about to confirm a read",
            is_possible: scope.has_delays && scope.has_reads,
            happens: |_, state| response_during_read(state).is_some_and(|response| response.is_after_read),
        },
        ReachableEvent {
            name: "a response from before a read is in flight to its leader",
            is_possible: scope.has_delays && scope.has_reads,
            happens: |_, state| response_during_read(state).is_some_and(|response| !response.is_after_read),
        },
    ];
    events.iter().filter_map(ReachableEvent::property).collect()
}

/// Returns the message in flight if it is outdated, and its receiver could mistake it for a current one.
fn stale_message(state: &ModelState) -> Option<Body> {
    let message = state.in_flight?;
    let receiver = state.cluster.node(message.to);
    let is_old_term = message.term < receiver.vote.term;
    let is_stale = match message.body {
        Body::VoteRequest { .. } => false,
        Body::Vote => is_old_term && receiver.role == Role::Candidate,
        Body::Ack { .. } => is_old_term && receiver.leads(),
        Body::Append { log, .. } => {
            !is_old_term && receiver.log.last_term() == message.term && (1..receiver.log.last()).contains(&log.last())
        }
    };
    is_stale.then_some(message.body)
}

/// Returns the message in flight if it is an append response of the current term, to a leader with a pending read.
fn response_during_read(state: &ModelState) -> Option<Message> {
    let leader = state.cluster.read?.leader;
    let term = state.cluster.node(leader).vote.term;
    state
        .in_flight
        .filter(|message| matches!(message.body, Body::Ack { .. }) && message.to == leader && message.term == term)
}

fn has_conflicting_follower(state: &State, leader: &Node) -> bool {
    let cuts = |node: &Node| {
        leader.vote.replaces(node.vote) && node.log.common(&leader.log) < node.log.last().min(leader.log.last())
    };
    state.nodes.iter().any(cuts)
}

fn snapshot_replaces_conflicting_log(node: &Node) -> bool {
    let differs = |on_disk: OnDisk| !node.log.starts_with(&on_disk.log);
    node.on_disk.is_some_and(differs)
}

fn last_committed_term(state: &State) -> Option<u8> {
    state.committed.entries().last().map(|entry| entry.term())
}

/// Returns true if a node has restarted since it voted for itself: it is a follower.
fn has_restarted(index: NodeIndex, node: &Node) -> bool {
    node.role == Role::Follower && node.vote.candidate() == Some(index)
}
