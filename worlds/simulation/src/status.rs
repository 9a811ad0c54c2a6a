//! Derives the status of each node from its evidence. Requests for it would change the course of a seed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tribunal_history::evidence::Role;
use tribunal_history::status::{NodeRole, Status};
use tribunal_history::{Evidence, Incarnation, NodeId};
use tribunal_simulation::{Host, Recorded};
use tribunal_world::ClusterRecorder;

/// The shortest interval between two samples in which only the indexes differ.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);

pub(super) struct StatusSampler {
    recorder: Arc<dyn ClusterRecorder>,
    nodes: BTreeMap<NodeId, TrackedNode>,
    sampled_at: Duration,
}

#[derive(Default)]
struct TrackedNode {
    incarnation: u32,
    status: Status,
    has_changed: bool,
}

impl StatusSampler {
    pub(super) fn new(recorder: Arc<dyn ClusterRecorder>) -> Self {
        Self {
            recorder,
            nodes: BTreeMap::new(),
            sampled_at: Duration::ZERO,
        }
    }

    pub(super) fn on_evidence(&mut self, recorded: &Recorded) {
        let Host::Node(node) = recorded.place else { return };
        let evidence = &recorded.stamped.evidence;
        let tracked = self.nodes.entry(node).or_default();
        tracked.incarnation = recorded.incarnation;
        tracked.has_changed |= update(&mut tracked.status, evidence);

        let is_urgent = matches!(evidence, Evidence::Role { .. } | Evidence::Truncate { .. });
        if !is_urgent && recorded.at < self.sampled_at + SAMPLE_INTERVAL {
            return;
        }
        self.sampled_at = recorded.at;
        for (node, tracked) in &mut self.nodes {
            if std::mem::take(&mut tracked.has_changed) {
                self.recorder
                    .status(*node, Incarnation(tracked.incarnation), &tracked.status);
            }
        }
    }
}

/// Returns false if the event says nothing about the status.
fn update(status: &mut Status, evidence: &Evidence) -> bool {
    match evidence {
        Evidence::Boot { vote, last, .. } => {
            *status = Status::default();
            status.term = vote.map(|vote| vote.term.0);
            status.last = last.map(|last| last.index.0);
        }
        Evidence::Role { role, term } => {
            status.term = Some(term.0);
            status.role = match role {
                Role::Leader => Some(NodeRole::Leader),
                Role::Candidate => Some(NodeRole::Candidate),
                Role::Follower | Role::Learner => Some(NodeRole::Follower),
                Role::Shutdown => None,
            };
        }
        Evidence::Vote { term, .. } if status.role != Some(NodeRole::Leader) => status.term = Some(term.0),
        Evidence::Persist { to, .. } => status.last = Some(to.0),
        Evidence::Truncate { after } => status.last = after.map(|index| index.0),
        Evidence::Commit { index, .. } => status.commit = Some(index.0),
        Evidence::Apply { index, .. } => status.applied = Some(index.0),
        Evidence::Snapshot { last, .. } => {
            status.applied = status.applied.max(Some(last.index.0));
            status.last = status.last.max(Some(last.index.0));
        }
        _ => return false,
    }
    true
}
