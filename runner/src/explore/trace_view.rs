//! Converts a trace of the model to the data from which a report draws it.

use tribunal_exploration::{Event, Node, Role, Step, TraceEvent, names_of};
use tribunal_history::{Sequence, SequenceStep};
use tribunal_reports::{TraceNode, TraceState, TraceStates};

use super::report::node_id;

/// Returns the steps of a trace in a cluster of `nodes`, and the state after each.
pub(super) fn trace_view(nodes: u8, trace: &[TraceEvent]) -> (Sequence, TraceStates) {
    let steps = trace.iter().map(|taken| {
        let (from, to) = taken.event.direction();
        let leaders = (0..nodes).filter(|node| taken.state.cluster.node(*node).leads());
        SequenceStep {
            from: node_id(from),
            to: to.map(node_id),
            is_crash: matches!(taken.event, Event::Step(Step::Crash { .. })),
            leaders: leaders.map(node_id).collect(),
            text: taken.sentence.clone(),
        }
    });
    let sequence = Sequence {
        nodes: (0..nodes).map(node_id).collect(),
        steps: steps.collect(),
    };

    let states = trace.iter().map(|taken| {
        let nodes = (0..nodes).map(|node| node_view(taken.state.cluster.node(node)));
        TraceState::new(nodes.collect(), taken.state.notes())
    });
    (sequence, TraceStates::new(states.collect()))
}

fn node_view(node: &Node) -> TraceNode {
    let labels = node.log.entries().iter().map(|entry| match entry.voters() {
        Some(voters) => format!("{}: voters {}", entry.term(), names_of(voters)),
        None => entry.term().to_string(),
    });

    let mut view = TraceNode::default();
    view.term = node.vote.term;
    view.role = match (node.role, node.vote.candidate()) {
        (Role::Leader, _) => "leader".to_owned(),
        (Role::Candidate, _) => format!("candidate, votes from {}", names_of(node.granted)),
        (Role::Follower, Some(leader)) if node.vote.is_established => format!("follower of {}", node_id(leader)),
        (Role::Follower, Some(candidate)) => format!("follower, voted for {}", node_id(candidate)),
        (Role::Follower, None) => "follower".to_owned(),
    };
    view.log = labels.collect();
    view.durable = node.durable;
    view.commit = node.commit;
    view.snapshot = node.snapshot;
    view
}
