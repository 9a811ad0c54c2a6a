//! A crash state from which the nodes did not recover, and what its failure depends on.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_history::{Event, NodeId};

use super::plan::RestartOrder;
use super::recording::CrashState;
use super::symptom::Symptom;

/// A crash state from which the nodes did not recover.
pub(super) struct FailedState {
    pub state: CrashState,
    pub symptom: Symptom,
    pub history: Vec<Event>,
    /// The end of each node's output during the recovery.
    pub logs: BTreeMap<NodeId, String>,
    pub conditions: BTreeSet<FailureCondition>,
    /// True if the recovery has failed before the nodes outside its bare quorum started.
    pub is_rest_down: bool,
    /// Another order of the restarts, in which the same files recover.
    pub harmless_order: Option<RestartOrder>,
}

/// Something that a failure may depend on. A finding with fewer conditions is simpler or more serious.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FailureCondition {
    /// This kind of change is lost.
    Loses(String),
    /// The crash comes in this step of the tour.
    Step(String),
    /// Level `ext4` does not allow the state.
    Posix,
    SecondCrash,
    /// No operation has been acknowledged.
    NoResponse,
    /// No acknowledged write is lost, only data that a read returned after a plain kill.
    ReadAfterKill,
    /// The tour or the workload itself has failed, before any crash of all nodes.
    DuringTour,
}

impl FailedState {
    /// Returns true if it fails in the same way as `other`.
    pub(crate) fn is_same_failure(&self, other: &Self) -> bool {
        let needs_reads = |failed: &Self| failed.conditions.contains(&FailureCondition::ReadAfterKill);
        self.symptom.is_same_symptom(&other.symptom) && needs_reads(self) == needs_reads(other)
    }

    pub(crate) fn is_possible_on_ext4(&self) -> bool {
        !self.conditions.contains(&FailureCondition::Posix)
    }

    /// Returns the conditions that identify its cause. The step of the tour counts only if neither a message nor a lost change
    /// does, since most bugs show in several steps.
    pub(crate) fn causal_conditions(&self) -> BTreeSet<FailureCondition> {
        let mut conditions = self.conditions.clone();
        if self.symptom.cause.is_some() || conditions.iter().any(|one| matches!(one, FailureCondition::Loses(_))) {
            conditions.retain(|condition| !matches!(condition, FailureCondition::Step(_)));
        }
        conditions
    }
}
