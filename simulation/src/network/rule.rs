//! Control of each call between nodes by the harness, for tests that proceed step by step.

use std::sync::Arc;

use tribunal_env::Method;

use super::Network;
use super::link::Packet;
use crate::executor::lock;
use crate::executor::trace::Kind;
use crate::host::Host;
use crate::world::World;

/// Decision on a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallDecision {
    /// The call is sent.
    Pass,
    /// The call waits until [`World::rule_again`] lets it pass.
    Hold,
    /// The call is refused at once, and not executed.
    Refuse,
}

pub(super) type CallRule = Arc<dyn Fn(Host, Host, Method) -> CallDecision + Send + Sync>;

impl Network {
    /// Returns the decision on a message; everything except calls passes.
    pub(super) fn apply_call_rule(&self, from: Host, to: Host, packet: &Packet) -> CallDecision {
        match (&self.rule, packet) {
            (Some(rule), Packet::Request { method, .. }) => rule(from, to, method),
            _ => CallDecision::Pass,
        }
    }
}

impl World {
    /// Sets the rule that decides on each call, given caller, receiver and method. Responses always pass.
    pub fn rule_calls(&self, rule: impl Fn(Host, Host, Method) -> CallDecision + Send + Sync + 'static) {
        lock(&self.kernel.network).rule = Some(Arc::new(rule));
    }

    /// Applies the rule again to each held call, in the order of the calls.
    pub fn rule_again(&self) {
        let held = std::mem::take(&mut lock(&self.kernel.network).ruled);
        for (from, to, packet) in held {
            self.kernel.trace(Kind::Note, from.number(), to.number(), b"rule");
            self.kernel.transmit(from, to, packet);
        }
    }

    /// Drops the held calls of a host.
    pub fn lose_held(&self, from: Host) {
        let held = std::mem::take(&mut lock(&self.kernel.network).ruled);
        let (lost, kept) = held.into_iter().partition(|(caller, ..)| *caller == from);
        lock(&self.kernel.network).ruled = kept;
        let lost: Vec<(Host, Host, Packet)> = lost;
        for (from, to, packet) in lost {
            self.kernel.drop_packet(from, to, &packet);
        }
    }
}
