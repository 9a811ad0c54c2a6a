//! The network: calls and ordered streams, as bytes, over links that fail.
//!
//! A call is a request and a response, each a message on the link in its direction. The caller gets the response, or
//! *refused*, which means that no copy of the request was or ever will be executed, or nothing until it gives up. A
//! stream is ordered and never loses a message in the middle: if a message is stuck, the whole stream breaks.
//!
//! Requests reach the handler that the node registered with [`SimEnv::serve`](crate::SimEnv::serve), the same one that
//! real transports call.

mod call;
mod link;
mod rule;
mod settings;
mod stream;
mod transport;
mod world;

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use tribunal_env::{CallError, Method};
use tribunal_history::{MemberId, NodeId};

use crate::executor::trace::Kind;
use crate::executor::{Kernel, lock};
use crate::host::{Host, HostIncarnation};
use call::CallState;
use link::{Delivery, Link, Packet};
use stream::Pipe;

pub use rule::CallDecision;
pub use settings::{Cut, LinkCounters, LinkSettings};
pub use stream::SimStream;
pub(crate) use transport::SimTransport;

/// The future of a response.
pub(crate) type ResponseFuture = Pin<Box<dyn Future<Output = Result<Bytes, CallError>> + Send>>;

/// The future of a stream's handler.
pub(crate) type StreamFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

type Handler = Arc<dyn Fn(Host, Method, Bytes) -> ResponseFuture + Send + Sync>;
type StreamHandler = Arc<dyn Fn(Host, Method, SimStream) -> StreamFuture + Send + Sync>;

/// The handlers of a running node.
pub(crate) struct NodeHandlers {
    owner: HostIncarnation,
    calls: Option<Handler>,
    streams: Option<StreamHandler>,
}

/// All connections between the hosts.
pub(crate) struct Network {
    seed: u64,
    members: BTreeMap<MemberId, NodeId>,
    usual: LinkSettings,
    /// Methods whose calls may arrive twice; `None` for all methods.
    copied: Option<&'static [Method]>,
    links: BTreeMap<(Host, Host), Link>,
    /// The harness's rule for passing, holding or refusing calls.
    rule: Option<rule::CallRule>,
    ruled: Vec<(Host, Host, Packet)>,
    services: BTreeMap<Host, NodeHandlers>,
    /// Hosts that are powered off. Calls to them time out instead of being refused.
    silent: BTreeSet<Host>,
    calls: BTreeMap<u64, CallState>,
    calls_made: u64,
    pipes: BTreeMap<u64, Pipe>,
    pipes_made: u64,
}

impl Network {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            seed,
            members: BTreeMap::new(),
            usual: LinkSettings::default(),
            copied: None,
            links: BTreeMap::new(),
            rule: None,
            ruled: Vec::new(),
            services: BTreeMap::new(),
            silent: BTreeSet::new(),
            calls: BTreeMap::new(),
            calls_made: 0,
            pipes: BTreeMap::new(),
            pipes_made: 0,
        }
    }

    /// Replaces the random streams of every link.
    pub(crate) fn reseed(&mut self, seed: u64) {
        self.seed = seed;
        for ((from, to), link) in &mut self.links {
            link.reseed(seed, *from, *to);
        }
    }

    fn may_duplicate(&self, packet: &Packet) -> bool {
        match (packet, self.copied) {
            (Packet::Request { method, .. }, Some(copied)) => copied.contains(method),
            _ => true,
        }
    }

    fn link(&mut self, from: Host, to: Host) -> &mut Link {
        let seed = self.seed;
        self.links
            .entry((from, to))
            .or_insert_with(|| Link::new(seed, from, to))
    }
}

impl Kernel {
    pub(crate) fn serve(&self, owner: HostIncarnation, handler: Handler) {
        self.with_service(owner, |service| drop(service.calls.replace(handler)));
    }

    pub(crate) fn serve_streams(&self, owner: HostIncarnation, handler: StreamHandler) {
        self.with_service(owner, |service| drop(service.streams.replace(handler)));
    }

    fn with_service(&self, owner: HostIncarnation, change: impl FnOnce(&mut NodeHandlers)) {
        if !self.state().is_alive(owner) {
            self.report_action_after_crash(owner, "serve");
            return;
        }
        let mut network = lock(&self.network);
        let service = network.services.entry(owner.host).or_insert(NodeHandlers {
            owner,
            calls: None,
            streams: None,
        });
        change(service);
    }

    /// Removes all handlers, to be dropped without a lock.
    pub(crate) fn take_services(&self) -> Vec<NodeHandlers> {
        std::mem::take(&mut lock(&self.network).services)
            .into_values()
            .collect()
    }

    /// Marks a machine as running again.
    pub(crate) fn mark_host_up(&self, host: Host) {
        lock(&self.network).silent.remove(&host);
    }

    /// Removes the handlers of an ended incarnation and breaks its connections. Peers get a reset unless `is_silent`.
    pub(crate) fn break_connections(self: &Arc<Self>, owner: HostIncarnation, is_silent: bool) {
        let mut network = lock(&self.network);
        let service = network.services.remove(&owner.host);
        if is_silent {
            network.silent.insert(owner.host);
        }
        let broken_calls = network.break_calls(owner);
        let broken_pipes = network.break_pipes(owner);
        drop(network);
        drop(service);
        if is_silent {
            return;
        }
        for (from, packet) in broken_calls.into_iter().chain(broken_pipes) {
            self.transmit(owner.host, from, packet);
        }
    }

    /// Sends a message.
    fn transmit(self: &Arc<Self>, from: Host, to: Host, packet: Packet) {
        let now = self.now();
        let mut network = lock(&self.network);
        match network.apply_call_rule(from, to, &packet) {
            CallDecision::Hold => {
                network.ruled.push((from, to, packet));
                return;
            }
            CallDecision::Refuse => {
                drop(network);
                if let Packet::Request { call, .. } = packet {
                    self.schedule_after(0, move |kernel| {
                        kernel.reject_before_delivery(call, "it is not its turn")
                    });
                }
                return;
            }
            CallDecision::Pass => {}
        }
        let may_copy = matches!((from, to), (Host::Node(_), Host::Node(_))) && network.may_duplicate(&packet);
        let usual = network.usual;
        let link = network.link(from, to);
        let fate = link.draw_delivery(now, &usual, &packet, may_copy);
        if matches!(fate, Delivery::Withheld) {
            link.counters.held += 1;
            self.trace(Kind::Send, from.number(), to.number(), packet.body());
            link.held.get_or_insert_default().push(packet);
            return;
        }
        if let (Packet::Request { call, .. }, Delivery::Arrives(_, Some(_))) = (&packet, &fate) {
            network.add_in_flight_copy(*call);
        }
        drop(network);
        match fate {
            Delivery::Withheld => unreachable!("it was returned above"),
            Delivery::Arrives(at, copy) => {
                self.trace(Kind::Send, from.number(), to.number(), packet.body());
                if let Some(at) = copy {
                    let packet = packet.clone();
                    self.schedule_after(at - now, move |kernel| kernel.deliver_packet(from, to, packet));
                }
                self.schedule_after(at - now, move |kernel| kernel.deliver_packet(from, to, packet));
            }
            Delivery::Lost => self.drop_packet(from, to, &packet),
            Delivery::Refused(at) => {
                self.trace(Kind::Lose, from.number(), to.number(), packet.body());
                self.schedule_after(at - now, move |kernel| match packet {
                    Packet::Request { call, .. } => kernel.reject_before_delivery(call, "the link is cut"),
                    Packet::Open { stream, .. } => kernel.break_end(stream, 0, "the link is cut"),
                    _ => {}
                });
            }
        }
    }

    fn drop_packet(&self, from: Host, to: Host, packet: &Packet) {
        self.trace(Kind::Lose, from.number(), to.number(), packet.body());
        if let Packet::Request { call, .. } = packet {
            lock(&self.network).drop_in_flight_copy(*call);
        }
    }

    /// Delivers a message at the end of its link.
    fn deliver_packet(self: &Arc<Self>, from: Host, to: Host, packet: Packet) {
        let mut network = lock(&self.network);
        let link = network.link(from, to);
        if link.cut.is_some() {
            link.record_blocked_packet(&packet);
            drop(network);
            self.drop_packet(from, to, &packet);
            return;
        }
        if let Some(held) = &mut link.held {
            link.counters.held += 1;
            held.push(packet);
            return;
        }
        link.counters.arrived += 1;
        drop(network);
        self.trace(Kind::Arrive, from.number(), to.number(), &[]);
        match packet {
            Packet::Request {
                call,
                member,
                method,
                body,
            } => self.handle_request((from, to), call, member, method, body),
            Packet::Reply { call, answer } => self.handle_response(call, answer),
            Packet::Open { stream, method } => self.handle_open_request(from, to, stream, method),
            Packet::Accept { stream } => self.accept_pipe(stream),
            Packet::Data { stream, end, body } => self.deliver_stream_message(from, to, stream, end, body),
            Packet::Close { stream, end } => self.close_end(stream, end),
            Packet::Reset { stream, end, why } => self.break_end(stream, end, why),
        }
    }
}
