//! Faults that last until their requester ends them, for a script that follows the store instead of the clock.
//!
//! The driver injects them like any other step, so they are recorded, proved, and undone at the end of the run.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tribunal_history::{Fault, NodeId};

use crate::target::Effect;

/// The requests that wait for the driver.
#[derive(Debug, Default)]
pub struct FaultRequests(Mutex<VecDeque<Request>>);

#[derive(Debug)]
pub(crate) enum Request {
    Start(Arc<RequestedFault>),
    Stop(Arc<RequestedFault>),
}

/// A fault, with what the driver has done about it.
#[derive(Debug)]
pub struct RequestedFault {
    /// The fault. Its own target is ignored.
    pub fault: Fault,
    /// The nodes that it hits.
    pub nodes: Vec<NodeId>,
    state: Mutex<RequestState>,
}

/// The progress of a requested fault.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RequestState {
    /// It has not started yet.
    Waiting,
    /// It has started.
    Active(Effect),
    /// It has been undone or could not start, for this reason.
    Ended(String),
}

impl FaultRequests {
    /// Asks the driver to inject a fault.
    pub fn start(&self, fault: Fault, nodes: Vec<NodeId>) -> Arc<RequestedFault> {
        let requested = Arc::new(RequestedFault {
            fault,
            nodes,
            state: Mutex::new(RequestState::Waiting),
        });
        lock(&self.0).push_back(Request::Start(Arc::clone(&requested)));
        requested
    }

    /// Asks the driver to undo a fault, if it is still active.
    pub fn stop(&self, fault: &Arc<RequestedFault>) {
        lock(&self.0).push_back(Request::Stop(Arc::clone(fault)));
    }

    /// Returns true if a fault is to be stopped while the driver still waits for its start, as for a command that hangs.
    pub fn has_abandoned_start(&self) -> bool {
        let is_abandoned =
            |request: &Request| matches!(request, Request::Stop(fault) if fault.state() == RequestState::Waiting);
        lock(&self.0).iter().any(is_abandoned)
    }

    pub(crate) fn is_empty(&self) -> bool {
        lock(&self.0).is_empty()
    }

    pub(crate) fn pop_request(&self) -> Option<Request> {
        lock(&self.0).pop_front()
    }
}

impl RequestedFault {
    /// Returns its progress.
    pub fn state(&self) -> RequestState {
        lock(&self.state).clone()
    }

    pub(crate) fn set_state(&self, state: RequestState) {
        *lock(&self.state) = state;
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
