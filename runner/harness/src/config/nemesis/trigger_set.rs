//! The triggers of a run.

use tribunal_history::{Direction, Fault, Select, Step};

use super::trigger::{Event, Trigger, TriggerKind};

/// A kill whose nodes are chosen later.
pub const KILL: Fault = Fault::Kill { select: Select::All };
pub const PAUSE: Fault = Fault::Pause { select: Select::All };
pub const ISOLATE: Fault = Fault::Isolate {
    select: Select::All,
    direction: Direction::Both,
};

/// The triggers of a test.
#[derive(Clone, Debug, Default)]
pub struct TriggerSet {
    pub triggers: Vec<Trigger>,
    /// The steps of a sequence that wait for an event.
    pub steps: Vec<(Step, Event)>,
    /// True if crash points are recorded without being tried.
    pub is_observed: bool,
    /// True if the nodes get disks on which their file operations can be seen.
    pub needs_disks: bool,
}

impl TriggerSet {
    pub(crate) fn of_kind(&self, kind: TriggerKind) -> Vec<Trigger> {
        self.triggers
            .iter()
            .filter(|trigger| trigger.kind == kind)
            .cloned()
            .collect()
    }

    pub fn is_empty(&self) -> bool {
        self.triggers.is_empty() && self.steps.is_empty() && !self.is_observed
    }
}
