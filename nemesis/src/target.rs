//! Interface to the cluster under faults.

use std::collections::BTreeSet;
use std::future::Future;
use std::time::Duration;

use tribunal_history::{Fault, FaultKind, NemesisAction, NodeId};

/// A cluster to which faults can be applied. Every fault that was started must be undone by [`Target::stop`] or
/// [`Target::heal`], whatever happened in between.
pub trait Target: Send + 'static {
    /// Returns the members, in order.
    fn nodes(&self) -> Vec<NodeId>;

    /// Returns the nodes that could become members, in order.
    fn spares(&self) -> Vec<NodeId> {
        Vec::new()
    }

    /// Returns the kinds of faults that the cluster supports.
    fn abilities(&self) -> BTreeSet<FaultKind>;

    /// Returns the leader, if one of the nodes reports it; the one with the highest term.
    fn leader(&mut self) -> impl Future<Output = Option<NodeId>> + Send;

    /// Returns the node that was started last; `None` if all run since the beginning, or if it is unknown.
    fn restarted(&self) -> Option<NodeId> {
        None
    }

    /// Returns the nodes for the next turn of a fault that has only a name ([`Fault::Recorded`]), or `None` if the
    /// target does not know that name.
    fn choose(&mut self, _name: &str) -> Option<Vec<NodeId>> {
        None
    }

    /// Applies `fault` to `nodes`, as far as possible at the same instant.
    fn start(&mut self, fault: &Fault, nodes: &[NodeId]) -> impl Future<Output = Result<(), FaultError>> + Send;

    /// Looks for proof of the effect: a process that is gone, a stopped state, bytes that were held. Called repeatedly
    /// while the fault lasts, until there is proof.
    fn effect(&mut self, fault: &Fault, nodes: &[NodeId]) -> impl Future<Output = Effect> + Send;

    /// Undoes `fault` on `nodes`; returns once it is undone, not once the nodes have recovered.
    fn stop(&mut self, fault: &Fault, nodes: &[NodeId]) -> impl Future<Output = Result<(), FaultError>> + Send;

    /// Returns how long [`Target::heal`] may wait for the cluster, such as for a membership change to complete.
    fn settles_within(&self) -> Duration {
        Duration::ZERO
    }

    /// Undoes everything that may still be active.
    fn heal(&mut self) -> impl Future<Output = Result<(), FaultError>> + Send;
}

/// Effect of a fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The effect is proved; with the proof, for display.
    Proved(String),
    /// There is no proof so far; with the reason, for display.
    NotYet(String),
}

/// Error from applying or undoing a fault.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct FaultError(pub String);

/// Records the actions of the nemesis.
pub trait NemesisRecorder: Clone + Send + Sync + 'static {
    /// Records one stage of a step.
    fn nemesis(&self, step: u32, action: NemesisAction, fault: &Fault, nodes: &[NodeId], detail: &str);
}
