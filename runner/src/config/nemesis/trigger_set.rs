//! The triggers of a run.

use tribunal_history::{Fault, FaultKind, Select, Step};

use super::trigger::{Event, Trigger};
use crate::config::spec::RunSpec;

/// The faults from which scenarios are generated, with their weights. Only a kill loses state, so it is the most common.
pub(crate) const SCENARIO_FAULTS: [(FaultKind, u32); 4] = [
    (FaultKind::Kill, 6),
    (FaultKind::Isolate, 2),
    (FaultKind::Pause, 1),
    (FaultKind::Restart, 1),
];

/// The triggers of a test.
#[derive(Clone, Debug, Default)]
pub(crate) struct TriggerSet {
    pub triggers: Vec<Trigger>,
    /// The steps of a sequence that wait for an event.
    pub steps: Vec<(Step, Event)>,
    /// True if crash points are recorded without being tried.
    pub is_observed: bool,
    /// True if the nodes get disks on which their file operations can be seen.
    pub needs_disks: bool,
    /// The faults that generated scenarios may use, with their weights.
    pub scenario_faults: Vec<(FaultKind, u32)>,
}

impl TriggerSet {
    pub fn is_empty(&self) -> bool {
        self.triggers.is_empty() && self.steps.is_empty() && !self.is_observed
    }
}

/// Returns true unless the exclusions forbid this target for this fault.
pub(crate) fn may_target(spec: &RunSpec, fault: &Fault, select: &Select) -> bool {
    let exclusions = spec.nemesis.exclusions.iter();
    exclusions
        .filter(|exclusion| exclusion.applies_to(fault))
        .all(|exclusion| exclusion.instead_of(select, spec.cluster.nodes).as_ref() == Some(select))
}
