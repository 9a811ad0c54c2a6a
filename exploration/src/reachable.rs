//! Events that must be reachable within the bounds. An invariant that holds because nothing ever went wrong says
//! little.

use crate::model::Protocol;
use crate::settings::Settings;
use crate::state::{Node, NodeIndex, OnDisk, Role, State};

/// A reachable event.
pub struct ReachableEvent {
    /// Name of the event.
    pub name: &'static str,
    /// Returns true if the event is possible with these settings.
    pub is_possible: fn(&Settings) -> bool,
    /// Returns true if the event has happened in a state.
    pub happens: fn(&Protocol, &State) -> bool,
}

/// Every reachable event.
pub const REACHABLE_EVENTS: [ReachableEvent; 12] = [
    ReachableEvent {
        name: "a leader is elected",
        is_possible: |_| true,
        happens: |_, state| state.nodes.iter().any(Node::leads),
    },
    ReachableEvent {
        name: "two nodes are leaders in different terms",
        // Bounds that allow no second leader test no invariant, so they must be reported as missing this event. Two
        // nodes can only lead one after the other.
        is_possible: |settings| settings.founders != 2 || settings.terms == 1,
        happens: |_, state| state.nodes.iter().filter(|node| node.leads()).count() > 1,
    },
    ReachableEvent {
        name: "a conflicting log is truncated",
        is_possible: |settings| settings.founders > 2 && settings.terms > 1,
        happens: |_, state| {
            state
                .nodes
                .iter()
                .any(|leader| leader.leads() && has_conflicting_follower(state, leader))
        },
    },
    ReachableEvent {
        name: "a leader commits an entry of an earlier leader",
        is_possible: |settings| settings.founders > 1 && settings.terms > 1 && settings.entries > 1,
        happens: |_, state| {
            let terms = state.committed.entries().iter().map(|entry| entry.term());
            terms.min() < last_committed_term(state)
        },
    },
    ReachableEvent {
        name: "a candidate restarts as a follower",
        is_possible: |_| true,
        happens: |_, state| (0..).zip(&state.nodes).any(|(index, node)| has_restarted(index, node)),
    },
    ReachableEvent {
        name: "entries are waiting to be synced",
        is_possible: |settings| settings.is_slow,
        happens: |_, state| state.nodes.iter().any(|node| node.durable < node.log.last()),
    },
    ReachableEvent {
        name: "a read waits for a quorum while another leader commits",
        is_possible: |settings| settings.has_reads && settings.founders > 2 && settings.terms > 1,
        happens: |_, state| state.read.is_some_and(|read| state.committed.last() > read.floor),
    },
    ReachableEvent {
        name: "nodes disagree about the voters",
        is_possible: |settings| settings.has_changes,
        happens: |protocol, state| (1..protocol.settings.nodes).any(|node| state.voters(node) != state.voters(0)),
    },
    ReachableEvent {
        name: "a node takes a snapshot",
        is_possible: |settings| settings.has_snapshots,
        happens: |_, state| state.nodes.iter().any(|node| node.leads() && node.snapshot > 0),
    },
    ReachableEvent {
        name: "a leader's snapshot is waiting to be synced",
        is_possible: |settings| settings.has_snapshots && settings.founders > 2,
        happens: |_, state| state.nodes.iter().any(|node| node.on_disk.is_some()),
    },
    ReachableEvent {
        name: "a snapshot replaces a conflicting log",
        is_possible: |settings| {
            settings.has_snapshots && settings.founders > 2 && settings.terms > 1 && settings.entries > 1
        },
        happens: |_, state| state.nodes.iter().any(snapshot_replaces_conflicting_log),
    },
    ReachableEvent {
        name: "a node restarts from a snapshot",
        is_possible: |settings| settings.has_snapshots,
        happens: |_, state| {
            (0..)
                .zip(&state.nodes)
                .any(|(index, node)| node.snapshot > 0 && has_restarted(index, node))
        },
    },
];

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
