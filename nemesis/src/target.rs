//! Interface to the cluster under faults.

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use tribunal_history::fault::FaultRole;
use tribunal_history::{Fault, FaultKind, NemesisAction, NodeId, Select, Step};

use crate::exclude::Exclusion;
use crate::footprint::Footprint;
use crate::handle::Permit;
use crate::triggers::Triggers;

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

    /// Returns the nodes for the next turn of a fault that has only a name, or `None` if the
    /// target does not know that name.
    fn choose(&mut self, _name: &str) -> Option<Vec<NodeId>> {
        None
    }

    /// Returns the target of a step if it is not the one in its fault.
    fn retarget(&mut self, _step: &Step) -> Option<Retarget> {
        None
    }

    /// Returns true if `fault` may hit `node`. The leader, a majority or all nodes are chosen among those that it may
    /// hit, and the next such node stands in for any other.
    fn may_hit(&self, _fault: &Fault, _node: NodeId) -> bool {
        true
    }

    /// Returns the exclusions for the steps of the schedule, or for the faults that triggers and requests add.
    fn exclusions(&self, _is_scheduled: bool) -> Vec<Exclusion> {
        Vec::new()
    }

    /// Returns what `fault` occupies on `nodes`. Before a fault starts, active faults with a conflicting footprint are
    /// stopped. The default is for a target that handles any combination of faults itself.
    fn footprint(&self, _fault: &Fault, _nodes: &[NodeId]) -> Footprint {
        Footprint::default()
    }

    /// Returns the source of faults that start on events, if there is one.
    fn triggers(&self) -> Option<Arc<dyn Triggers>> {
        None
    }

    /// Applies `fault` to `nodes`, as far as possible at the same instant.
    fn start(
        &mut self,
        fault: &Fault,
        nodes: &[NodeId],
        permit: Permit,
    ) -> impl Future<Output = Result<(), FaultError>> + Send;

    /// Looks for proof of the effect: a process that is gone, a stopped state, bytes that were held. Called repeatedly
    /// while the fault lasts, until there is proof.
    fn effect(&mut self, fault: &Fault, nodes: &[NodeId]) -> impl Future<Output = Effect> + Send;

    /// Undoes `fault` on `nodes`; returns once it is undone, not once the nodes have recovered.
    fn stop(&mut self, fault: &Fault, nodes: &[NodeId]) -> impl Future<Output = Result<(), FaultError>> + Send;

    /// Returns the target's own time limit for starting or stopping a fault. The nemesis waits at least that long.
    fn fault_timeout(&self) -> Duration {
        Duration::ZERO
    }

    /// Returns how long each step of a member change may take while no other fault is active.
    fn settles_within(&self) -> Duration {
        Duration::ZERO
    }

    /// Returns the oldest member change that is in progress. It may outlast its fault, and also [`Target::heal`].
    fn open_change(&self) -> Option<OpenChange> {
        None
    }

    /// Stops repeating the changes that are in progress. Their nodes keep their data, but no longer count as members.
    fn give_up_changes(&mut self) {}

    /// Undoes everything that may still be active.
    fn heal(&mut self) -> impl Future<Output = Result<(), FaultError>> + Send;
}

/// A member change that is in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenChange {
    /// The kind of change.
    pub kind: FaultKind,
    /// The node that joins, leaves or is replaced.
    pub node: NodeId,
    /// The step that it has reached, such as "adding the member". No step is repeated once it is complete.
    pub step: &'static str,
    /// The reason why it is not complete, for display.
    pub reason: String,
    /// True if the store got this step's request and has not granted it. Otherwise, nothing is known against the store.
    pub is_refused: bool,
}

impl OpenChange {
    /// Creates a change that waits for its turn.
    pub fn new(kind: FaultKind, node: NodeId) -> Self {
        Self {
            kind,
            node,
            step: "",
            reason: "it has not begun yet".to_owned(),
            is_refused: false,
        }
    }

    /// Moves on to the next step, of which the store has refused nothing yet.
    pub fn begin(&mut self, step: &'static str) {
        self.step = step;
        self.reason = format!("{step} did not complete");
        self.is_refused = false;
    }

    pub(crate) fn is_at_step_of(&self, other: &Self) -> bool {
        (self.kind, self.node, self.step) == (other.kind, other.node, other.step)
    }
}

/// A target that the fault of a step cannot express.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Retarget {
    /// This target, for a fault that has only a name.
    To(Select),
    /// The nodes that an earlier step hit. If it did not start, the fault's own target applies.
    SameAs(Step),
    /// The node on which the event occurred that the step was waiting for.
    Triggered,
}

/// Effect of a fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The effect is proved; with the proof, for display.
    Proved(String),
    /// There is no proof so far; with the reason, for display.
    NotYet(String),
}

impl Effect {
    /// Returns the reason as an error if there is no proof.
    ///
    /// # Errors
    /// Returns it for [`Effect::NotYet`].
    pub fn into_result(self) -> Result<(), String> {
        match self {
            Self::Proved(_) => Ok(()),
            Self::NotYet(reason) => Err(reason),
        }
    }
}

/// Error from applying or undoing a fault.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct FaultError(pub String);

/// Records the actions of the nemesis.
pub trait NemesisRecorder: 'static {
    /// Records one stage of a step.
    fn nemesis(&self, step: u32, action: NemesisAction, fault: &Fault, nodes: &[NodeId], detail: &str);

    /// Returns the step for a fault that is not part of a schedule. Only a history needs a new one each time.
    fn new_step(&self, role: FaultRole) -> u32 {
        role.step(0)
    }
}

/// Records nothing, for faults that belong to no history.
impl NemesisRecorder for () {
    fn nemesis(&self, _: u32, _: NemesisAction, _: &Fault, _: &[NodeId], _: &str) {}
}
