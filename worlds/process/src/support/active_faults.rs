//! The list of active faults that each kind of fault keeps.

use std::sync::{Mutex, MutexGuard};

use tribunal_history::{Fault, NodeId};

/// A fault in effect, with the state that is needed to prove and to undo it.
#[derive(Debug)]
pub(crate) struct ActiveFault<T> {
    pub(crate) fault: Fault,
    pub(crate) nodes: Vec<NodeId>,
    pub(crate) state: T,
}

impl<T> ActiveFault<T> {
    pub(crate) fn matches(&self, fault: &Fault, nodes: &[NodeId]) -> bool {
        self.fault == *fault && self.nodes == nodes
    }
}

/// The faults of one kind that are in effect, the oldest first.
#[derive(Debug)]
pub(crate) struct ActiveFaults<T>(Mutex<Vec<ActiveFault<T>>>);

impl<T> Default for ActiveFaults<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> ActiveFaults<T> {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Vec<ActiveFault<T>>> {
        super::lock(&self.0)
    }

    /// Adds a fault. Call this before the fault starts, so that it is undone even if only a part of it succeeds.
    pub(crate) fn add(&self, fault: &Fault, nodes: &[NodeId], state: T) {
        let fault = fault.clone();
        let nodes = nodes.to_vec();
        self.lock().push(ActiveFault { fault, nodes, state });
    }

    /// Calls `action` with the oldest such fault, if one is in effect.
    pub(crate) fn with_oldest_match<R>(
        &self,
        fault: &Fault,
        nodes: &[NodeId],
        action: impl FnOnce(&mut ActiveFault<T>) -> R,
    ) -> Option<R> {
        self.lock()
            .iter_mut()
            .find(|active| active.matches(fault, nodes))
            .map(action)
    }

    /// Removes the oldest such fault.
    pub(crate) fn remove(&self, fault: &Fault, nodes: &[NodeId]) -> Option<T> {
        let mut all = self.lock();
        let index = all.iter().position(|active| active.matches(fault, nodes))?;
        Some(all.remove(index).state)
    }

    /// Removes every such fault, or all faults if none is given.
    pub(crate) fn remove_all(&self, which: Option<(&Fault, &[NodeId])>) -> Vec<ActiveFault<T>> {
        let is_selected = |active: &mut ActiveFault<T>| which.is_none_or(|(fault, nodes)| active.matches(fault, nodes));
        self.lock().extract_if(.., is_selected).collect()
    }
}
