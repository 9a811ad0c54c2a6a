//! The driver's interface to faults that start on an event instead of at a time.

use std::time::Duration;

use tribunal_history::{Fault, NodeId, Select, Step};

use crate::requests::FaultRequests;
use crate::resolve::with_target;

/// A source of faults that start on events. The driver polls it, so no method may block.
///
/// Every [`Firing`] is followed by either [`Triggers::skipped`], or [`Triggers::prepare`] and [`Triggers::started`].
pub trait Triggers: Send + Sync {
    /// Starts to watch for events. No trigger may fire within the last second of `time_limit`.
    fn open(&self, time_limit: Duration);

    /// Returns true if `step` waits for an event, and starts to watch for it. `None` gives up the wait.
    fn wait_for(&self, step: Option<&Step>) -> bool;

    /// Returns the next event that has occurred.
    fn fired(&self) -> Option<Firing>;

    /// Reports that the fault cannot start now. A file operation that was held continues.
    fn skipped(&self);

    /// Prepares the injection of `fault` into `nodes`. It is called until it returns a description of the event.
    fn prepare(&self, fault: &Fault, nodes: &[NodeId]) -> Option<String>;

    /// Reports that the injection has succeeded or failed. A file operation that was held continues.
    fn started(&self, has_succeeded: bool);

    /// Reports that a fault on `nodes` is about to be undone. `is_own` is true if it came from [`Firing::fault`].
    fn ending(&self, nodes: &[NodeId], is_own: bool);

    /// Stops watching, and releases everything that is held.
    fn close(&self);

    /// Returns the faults that a script requests beside those of the events.
    fn requests(&self) -> Option<&FaultRequests> {
        None
    }
}

/// An event that starts a fault.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Firing {
    /// The node on which the event occurred.
    pub node: NodeId,
    /// The fault with its duration in milliseconds, or `None` if a step of the schedule was waiting for the event.
    pub fault: Option<(Fault, u64)>,
    /// The target of a fault that has only a name, and so cannot hold one itself.
    pub(crate) target: Option<Select>,
}

impl Firing {
    /// Creates a firing.
    pub fn new(node: NodeId, fault: Option<(Fault, u64)>) -> Self {
        Self {
            node,
            fault,
            target: None,
        }
    }

    /// Creates a firing that starts `fault` on `target`.
    pub fn aimed(node: NodeId, fault: Fault, target: Select, duration_ms: u64) -> Self {
        Self {
            node,
            target: (!fault.injected().is_built_in()).then(|| target.clone()),
            fault: Some((with_target(fault, target), duration_ms)),
        }
    }
}
