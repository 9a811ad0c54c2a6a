//! Ordered streams, which break as a whole.
//!
//! Approximation: a sender that waits for room learns immediately that the other side has read, without a network
//! delay.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};

use bytes::Bytes;
use tribunal_env::{CallError, Method, PeerStream};

use super::link::Packet;
use super::{Network, StreamHandler};
use crate::executor::{Kernel, lock};
use crate::host::{Host, HostIncarnation};
use crate::runtime::spawn_with_owner;

/// Number of messages that may be in transit or unread before their sender has to wait.
const WINDOW: usize = 64;

/// The two ends of a stream; the first one opened it.
pub(super) struct Pipe {
    ends: [PipeEnd; 2],
    is_accepted: bool,
}

struct PipeEnd {
    host: Host,
    /// None until the stream is accepted.
    owner: Option<HostIncarnation>,
    inbox: VecDeque<Bytes>,
    state: PipeEndState,
    /// Number of messages that it has sent and the other end has not read.
    unread: usize,
    /// True if its handle was dropped, or its incarnation has ended.
    is_gone: bool,
    wakers: Vec<Waker>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum PipeEndState {
    Open,
    /// The other end sends no more messages.
    Closed,
    Broken(&'static str),
}

impl PipeEnd {
    fn new(host: Host, owner: Option<HostIncarnation>) -> Self {
        Self {
            host,
            owner,
            inbox: VecDeque::new(),
            state: PipeEndState::Open,
            unread: 0,
            is_gone: false,
            wakers: Vec::new(),
        }
    }

    fn wake(&mut self) {
        for waker in self.wakers.drain(..) {
            waker.wake();
        }
    }

    fn register_waker(&mut self, waker: &Waker) {
        if !self.wakers.iter().any(|known| known.will_wake(waker)) {
            self.wakers.push(waker.clone());
        }
    }

    fn set_state(&mut self, state: PipeEndState) {
        if !matches!(self.state, PipeEndState::Broken(_)) {
            self.state = state;
        }
        if matches!(self.state, PipeEndState::Broken(_)) {
            self.inbox.clear();
        }
        self.wake();
    }
}

impl Network {
    /// Breaks the streams of an ended incarnation. Returns the resets that its operating system sends to the other
    /// ends.
    pub(super) fn break_pipes(&mut self, owner: HostIncarnation) -> Vec<(Host, Packet)> {
        let mut broken = Vec::new();
        for (number, pipe) in &mut self.pipes {
            for end in 0..2 {
                if pipe.ends[end].owner == Some(owner) {
                    pipe.ends[end].is_gone = true;
                    let why = "the connection was reset";
                    let packet = Packet::Reset {
                        stream: *number,
                        end: 1 - end,
                        why,
                    };
                    broken.push((pipe.ends[1 - end].host, packet));
                }
            }
        }
        self.remove_closed_pipes();
        broken
    }

    /// Breaks both ends at once.
    pub(super) fn break_pipe(&mut self, stream: u64, why: &'static str) -> bool {
        let Some(pipe) = self.pipes.get_mut(&stream) else {
            return false;
        };
        for end in &mut pipe.ends {
            end.set_state(PipeEndState::Broken(why));
        }
        true
    }

    fn remove_closed_pipes(&mut self) {
        self.pipes.retain(|_, pipe| !pipe.ends.iter().all(|end| end.is_gone));
    }

    fn pipe_end_mut(&mut self, stream: u64, end: usize) -> Option<&mut PipeEnd> {
        self.pipes.get_mut(&stream).map(|pipe| &mut pipe.ends[end])
    }
}

impl Kernel {
    /// Opens a stream and waits until it is accepted, without a time limit.
    pub(super) async fn open_stream(
        self: &Arc<Self>,
        owner: HostIncarnation,
        to: Host,
        method: Method,
    ) -> Result<SimStream, CallError> {
        let stream = {
            let mut network = lock(&self.network);
            network.pipes_made += 1;
            let stream = network.pipes_made;
            let ends = [PipeEnd::new(owner.host, Some(owner)), PipeEnd::new(to, None)];
            network.pipes.insert(
                stream,
                Pipe {
                    ends,
                    is_accepted: false,
                },
            );
            stream
        };
        let handle = SimStream {
            kernel: Arc::clone(self),
            owner,
            stream,
            end: 0,
        };
        self.transmit(owner.host, to, Packet::Open { stream, method });
        poll_fn(|context| {
            let mut network = lock(&self.network);
            let Some(pipe) = network.pipes.get_mut(&stream) else {
                return Poll::Ready(Err(CallError::Refused("the stream is gone".to_owned())));
            };
            if let PipeEndState::Broken(why) = pipe.ends[0].state {
                // The receiver has seen no message before it accepts the stream, so this counts as a refusal.
                return Poll::Ready(Err(CallError::Refused(why.to_owned())));
            }
            if pipe.is_accepted {
                return Poll::Ready(Ok(()));
            }
            pipe.ends[0].register_waker(context.waker());
            Poll::Pending
        })
        .await?;
        Ok(handle)
    }

    /// Handles a request to open a stream.
    pub(super) fn handle_open_request(self: &Arc<Self>, from: Host, to: Host, stream: u64, method: Method) {
        let alive = self.live_incarnation(to);
        let mut network = lock(&self.network);
        let is_silent = network.silent.contains(&to);
        let service = network.services.get(&to).filter(|service| Some(service.owner) == alive);
        let handler: Option<(HostIncarnation, StreamHandler)> =
            service.and_then(|service| Some((service.owner, Arc::clone(service.streams.as_ref()?))));
        let end = network.pipe_end_mut(stream, 1);
        match (handler, end) {
            (Some((owner, handler)), Some(end)) => {
                end.owner = Some(owner);
                drop(network);
                let handle = SimStream {
                    kernel: Arc::clone(self),
                    owner,
                    stream,
                    end: 1,
                };
                self.transmit(to, from, Packet::Accept { stream });
                drop(spawn_with_owner(self, owner, async move {
                    handler(from, method, handle).await
                }));
            }
            (None, Some(end)) => {
                end.is_gone = true;
                drop(network);
                if !is_silent {
                    let why = "no streams are served there";
                    self.transmit(to, from, Packet::Reset { stream, end: 0, why });
                }
            }
            (_, None) => {}
        }
    }

    pub(super) fn accept_pipe(&self, stream: u64) {
        let mut network = lock(&self.network);
        if let Some(pipe) = network.pipes.get_mut(&stream) {
            pipe.is_accepted = true;
            pipe.ends[0].wake();
        }
    }

    /// Delivers a message of a stream.
    pub(super) fn deliver_stream_message(self: &Arc<Self>, from: Host, to: Host, stream: u64, end: usize, body: Bytes) {
        let mut network = lock(&self.network);
        let is_silent = network.silent.contains(&to);
        let Some(there) = network.pipe_end_mut(stream, end) else {
            return;
        };
        if !there.is_gone {
            if there.state == PipeEndState::Open {
                there.inbox.push_back(body);
                there.wake();
            }
            return;
        }
        drop(network);
        if !is_silent {
            let why = "the connection was reset";
            let end = 1 - end;
            self.transmit(to, from, Packet::Reset { stream, end, why });
        }
    }

    pub(super) fn close_end(&self, stream: u64, end: usize) {
        if let Some(end) = lock(&self.network).pipe_end_mut(stream, end) {
            end.set_state(PipeEndState::Closed);
        }
    }

    pub(super) fn break_end(&self, stream: u64, end: usize, why: &'static str) {
        if let Some(end) = lock(&self.network).pipe_end_mut(stream, end) {
            end.set_state(PipeEndState::Broken(why));
        }
    }
}

/// One end of an ordered stream. Dropping it closes the stream properly; a crash breaks it.
pub struct SimStream {
    kernel: Arc<Kernel>,
    owner: HostIncarnation,
    stream: u64,
    end: usize,
}

fn broken_stream_error(why: &str) -> CallError {
    CallError::TimedOut(format!("the stream is broken: {why}"))
}

impl PeerStream for SimStream {
    async fn send(&mut self, body: Bytes) -> Result<(), CallError> {
        let to = poll_fn(|context| {
            let mut network = lock(&self.kernel.network);
            let Some(end) = network.pipe_end_mut(self.stream, self.end) else {
                return Poll::Ready(Err(broken_stream_error("both ends are gone")));
            };
            if let PipeEndState::Broken(why) = end.state {
                return Poll::Ready(Err(broken_stream_error(why)));
            }
            if end.unread >= WINDOW {
                end.register_waker(context.waker());
                return Poll::Pending;
            }
            end.unread += 1;
            let other = network.pipe_end_mut(self.stream, 1 - self.end);
            Poll::Ready(
                other
                    .map(|end| end.host)
                    .ok_or_else(|| broken_stream_error("both ends are gone")),
            )
        })
        .await?;
        let packet = Packet::Data {
            stream: self.stream,
            end: 1 - self.end,
            body,
        };
        self.kernel.transmit(self.owner.host, to, packet);
        Ok(())
    }

    async fn receive(&mut self) -> Result<Option<Bytes>, CallError> {
        poll_fn(|context| {
            let mut network = lock(&self.kernel.network);
            let Some(end) = network.pipe_end_mut(self.stream, self.end) else {
                return Poll::Ready(Err(broken_stream_error("both ends are gone")));
            };
            if let Some(body) = end.inbox.pop_front() {
                if let Some(other) = network.pipe_end_mut(self.stream, 1 - self.end) {
                    other.unread = other.unread.saturating_sub(1);
                    other.wake();
                }
                return Poll::Ready(Ok(Some(body)));
            }
            match end.state {
                PipeEndState::Open => {
                    end.register_waker(context.waker());
                    Poll::Pending
                }
                PipeEndState::Closed => Poll::Ready(Ok(None)),
                PipeEndState::Broken(why) => Poll::Ready(Err(broken_stream_error(why))),
            }
        })
        .await
    }
}

impl Drop for SimStream {
    fn drop(&mut self) {
        if !self.kernel.state().is_alive(self.owner) {
            // The end of the incarnation has broken the stream already.
            return;
        }
        let mut network = lock(&self.kernel.network);
        let Some(end) = network.pipe_end_mut(self.stream, self.end) else {
            return;
        };
        end.is_gone = true;
        let says_so = !matches!(end.state, PipeEndState::Broken(_));
        let other = network.pipe_end_mut(self.stream, 1 - self.end).map(|end| {
            // An end that was not accepted yet never will be.
            end.is_gone |= end.owner.is_none();
            end.host
        });
        network.remove_closed_pipes();
        drop(network);
        if let Some(to) = other.filter(|_| says_so) {
            let packet = Packet::Close {
                stream: self.stream,
                end: 1 - self.end,
            };
            self.kernel.transmit(self.owner.host, to, packet);
        }
    }
}
