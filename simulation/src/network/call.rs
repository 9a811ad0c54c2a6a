//! Calls: their callers, and the state of their requests.

use std::sync::Arc;

use bytes::Bytes;
use openraft_rt::{Oneshot, OneshotSender as _};
use openraft_rt_tokio::{TokioOneshot, TokioOneshotSender};
use tribunal_env::{CallError, Method};
use tribunal_history::MemberId;

use super::link::Packet;
use super::{Handler, Network};
use crate::executor::{Kernel, lock};
use crate::host::{Host, HostIncarnation};
use crate::runtime::spawn_with_owner;

type CallResult = Result<Bytes, CallError>;
type Receiver = <TokioOneshot as Oneshot>::Receiver<CallResult>;

/// The state of a call. It is kept while the caller waits or a copy of the request is in transit.
pub(super) struct CallState {
    from: Host,
    waiting: Option<TokioOneshotSender<CallResult>>,
    /// Number of requests in transit.
    copies: u32,
    /// The nodes that are executing it, once for each copy.
    executing: Vec<HostIncarnation>,
    /// Number of copies that were executed, at least in part.
    executions: u32,
    /// True if the caller received a refusal. No copy of the request may be executed after that.
    was_refused: bool,
}

impl Network {
    fn new_call(&mut self, from: Host) -> (u64, Receiver) {
        let (waiting, receiver) = TokioOneshot::channel();
        self.calls_made += 1;
        self.calls.insert(
            self.calls_made,
            CallState {
                from,
                waiting: Some(waiting),
                copies: 1,
                executing: Vec::new(),
                executions: 0,
                was_refused: false,
            },
        );
        (self.calls_made, receiver)
    }

    pub(super) fn add_in_flight_copy(&mut self, call: u64) {
        if let Some(call) = self.calls.get_mut(&call) {
            call.copies += 1;
        }
    }

    pub(super) fn drop_in_flight_copy(&mut self, call: u64) {
        self.with_call(call, |call| call.copies -= 1);
    }

    /// Changes a call, and removes it if nothing more can happen to it.
    fn with_call<R>(&mut self, number: u64, change: impl FnOnce(&mut CallState) -> R) -> Option<R> {
        let call = self.calls.get_mut(&number)?;
        let result = change(call);
        if call.waiting.is_none() && call.copies == 0 && call.executing.is_empty() {
            self.calls.remove(&number);
        }
        Some(result)
    }

    /// Returns the calls that an ended incarnation was executing, with the responses of its operating system.
    pub(super) fn break_calls(&mut self, owner: HostIncarnation) -> Vec<(Host, Packet)> {
        let mut broken = Vec::new();
        let numbers: Vec<u64> = self.calls.keys().copied().collect();
        for number in numbers {
            self.with_call(number, |call| {
                if call.executing.contains(&owner) {
                    call.executing.retain(|executing| *executing != owner);
                    let answer = Err(CallError::TimedOut("the connection was reset".to_owned()));
                    broken.push((call.from, Packet::Reply { call: number, answer }));
                }
            });
        }
        broken
    }
}

/// Marks a call as canceled when the caller stops waiting for the response.
struct CancelGuard {
    kernel: Arc<Kernel>,
    call: u64,
}

impl Drop for CancelGuard {
    fn drop(&mut self) {
        let waiting = lock(&self.kernel.network).with_call(self.call, |call| call.waiting.take());
        drop(waiting);
    }
}

/// Sends a response when dropped, even if the handler panicked after executing part of the request.
struct ResponseGuard {
    kernel: Arc<Kernel>,
    owner: HostIncarnation,
    from: Host,
    call: u64,
    answer: Option<CallResult>,
}

impl Drop for ResponseGuard {
    fn drop(&mut self) {
        if !self.kernel.state().is_alive(self.owner) {
            return;
        }
        let executed = lock(&self.kernel.network).with_call(self.call, |call| {
            if let Some(index) = call.executing.iter().position(|owner| *owner == self.owner) {
                call.executing.remove(index);
            }
        });
        if executed.is_none() {
            return;
        }
        let broken = || Err(CallError::TimedOut("the call was broken off".to_owned()));
        let answer = self.answer.take().unwrap_or_else(broken);
        let packet = Packet::Reply {
            call: self.call,
            answer,
        };
        self.kernel.transmit(self.owner.host, self.from, packet);
    }
}

impl Kernel {
    /// Sends a request and waits for its response, without a time limit.
    pub(super) async fn call(
        self: &Arc<Self>,
        from: Host,
        (to, member): (Host, MemberId),
        method: Method,
        body: Bytes,
    ) -> CallResult {
        let (call, answer) = lock(&self.network).new_call(from);
        let _cancel_guard = CancelGuard {
            kernel: Arc::clone(self),
            call,
        };
        let request = Packet::Request {
            call,
            member,
            method,
            body,
        };
        self.transmit(from, to, request);
        answer
            .await
            .unwrap_or_else(|_| Err(CallError::TimedOut("the network is gone".to_owned())))
    }

    /// Handles a request that arrives. The host responds only if it is still the member that the request addresses: a
    /// request may outlive its member, and the next member on that host is not bound by the promises of the previous
    /// one.
    pub(super) fn handle_request(
        self: &Arc<Self>,
        (from, to): (Host, Host),
        call: u64,
        member: MemberId,
        method: Method,
        body: Bytes,
    ) {
        let alive = self.live_incarnation(to);
        let mut network = lock(&self.network);
        let is_silent = network.silent.contains(&to);
        let is_meant = network.members.get(&member).map(|node| Host::Node(*node)) == Some(to);
        let service = network.services.get(&to);
        let service = service.filter(|service| Some(service.owner) == alive && is_meant);
        let handler: Option<(HostIncarnation, Handler)> =
            service.and_then(|service| Some((service.owner, Arc::clone(service.calls.as_ref()?))));
        let says_no = network.with_call(call, |call| {
            call.copies -= 1;
            match &handler {
                _ if call.was_refused => None,
                Some((owner, _)) => {
                    call.executing.push(*owner);
                    call.executions += 1;
                    Some(false)
                }
                None if is_silent || call.executions > 0 => None,
                None => {
                    call.was_refused = true;
                    Some(true)
                }
            }
        });
        drop(network);
        match (says_no.flatten(), handler) {
            (Some(false), Some((owner, handler))) => {
                let kernel = Arc::clone(self);
                let response_guard = ResponseGuard {
                    kernel,
                    owner,
                    from,
                    call,
                    answer: None,
                };
                drop(spawn_with_owner(self, owner, async move {
                    let mut response_guard = response_guard;
                    let answer = handler(from, method, body).await;
                    response_guard.answer = Some(answer);
                }));
            }
            (Some(true), _) => {
                let why = match alive {
                    Some(_) if is_meant => "nobody serves there yet",
                    Some(_) => "another member is there",
                    None => "nobody is there",
                };
                let answer = Err(CallError::Refused(why.to_owned()));
                self.transmit(to, from, Packet::Reply { call, answer });
            }
            _ => {}
        }
    }

    /// Handles a response that arrives.
    pub(super) fn handle_response(&self, call: u64, answer: CallResult) {
        let waiting = lock(&self.network).with_call(call, |call| {
            if matches!(answer, Err(CallError::Refused(_))) {
                // The handler refused this copy, but another copy was executed, so the call must not count as refused.
                if call.executions > 1 {
                    return None;
                }
                call.was_refused = true;
            }
            call.waiting.take()
        });
        if let Some(waiting) = waiting.flatten() {
            // The caller may have given up at this instant.
            let _ = waiting.send(answer);
        }
    }

    /// Refuses a call before it arrives, at a link or by a rule.
    pub(super) fn reject_before_delivery(&self, call: u64, why: &str) {
        let is_refused = lock(&self.network).with_call(call, |call| {
            call.copies -= 1;
            let may_refuse = call.executions == 0;
            call.was_refused |= may_refuse;
            may_refuse
        });
        if is_refused == Some(true) {
            self.handle_response(call, Err(CallError::Refused(why.to_owned())));
        }
    }
}
