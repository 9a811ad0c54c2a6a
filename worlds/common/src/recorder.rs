//! The interface for recording node states and leaders.

use tribunal_history::status::Status;
use tribunal_history::{Incarnation, NodeId, NodeState, Term};

/// Records node states and leaders. The methods are called from several tasks and must not block.
pub trait ClusterRecorder: Send + Sync + 'static {
    /// Records a change of a node's state; `detail` is human-readable (an exit status, the last line of a log).
    fn node(&self, node: NodeId, incarnation: Incarnation, state: NodeState, detail: &str);

    /// Records a node that was seen to lead `term` for the first time.
    fn leader(&self, node: NodeId, term: Term);

    /// Records what a node has just reported about itself, even if that has not changed.
    fn status(&self, _node: NodeId, _incarnation: Incarnation, _status: &Status) {}
}

/// Records nothing: for a cluster that is only kept running.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoRecorder;

impl ClusterRecorder for NoRecorder {
    fn node(&self, _: NodeId, _: Incarnation, _: NodeState, _: &str) {}

    fn leader(&self, _: NodeId, _: Term) {}
}
