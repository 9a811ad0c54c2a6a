//! The driver's side of [requested faults](crate::requests).

use std::sync::Arc;

use tribunal_env::Env;
use tribunal_history::{Select, Step};

use super::Driver;
use crate::requests::{FaultRequests, Request, RequestState, RequestedFault};
use crate::resolve::with_target;
use crate::target::Target;

impl<E: Env, T: Target> Driver<'_, '_, E, T> {
    pub(super) fn requests(&self) -> Option<&FaultRequests> {
        self.triggers.as_ref()?.requests()
    }

    pub(super) async fn handle_request(&mut self, request: Request) {
        match request {
            Request::Start(fault) => self.start_requested(fault).await,
            Request::Stop(fault) => {
                let is_requested_fault =
                    |number| self.requested.get(number).is_some_and(|one| Arc::ptr_eq(one, &fault));
                if let Some(index) = self.active.iter().position(|active| is_requested_fault(&active.number)) {
                    self.finish_step(index).await;
                }
            }
        }
    }

    async fn start_requested(&mut self, requested: Arc<RequestedFault>) {
        let nodes = requested.nodes.clone();
        let step = Step {
            at_ms: self.now().saturating_sub(self.began).as_millis() as u64,
            // A request has no duration, so the step is planned up to the time limit. `Request::Stop` ends it earlier.
            duration_ms: self.end.saturating_sub(self.now()).as_millis() as u64,
            fault: with_target(requested.fault.clone(), Select::Nodes { nodes: nodes.clone() }),
        };

        let members = self.nemesis.target.nodes();
        if !nodes.iter().all(|node| members.contains(node)) || !self.can_start_without_conflict(&step.fault, &nodes) {
            return requested.set_state(RequestState::Ended("another fault was in the way".to_owned()));
        }

        let number = self.steps.len() as u32;
        self.steps.push(step);
        self.requested.insert(number, requested);
        self.inject_fault(number, nodes, false).await;
    }
}
