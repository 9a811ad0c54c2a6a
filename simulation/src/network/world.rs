//! Control of the network by the harness.

use tribunal_env::Method;
use tribunal_history::{MemberId, NodeId};

use super::link::{Link, Packet};
use super::settings::{Cut, LinkCounters, LinkSettings};
use crate::executor::lock;
use crate::executor::trace::Kind;
use crate::host::Host;
use crate::world::World;

impl World {
    /// Makes a member reachable at a node from now on; a later member on the same node does not change that.
    pub fn add_member(&self, member: MemberId, node: NodeId) {
        lock(&self.kernel.network).members.insert(member, node);
    }

    /// Makes a member unreachable, also for requests in transit.
    pub fn remove_member(&self, member: MemberId) {
        lock(&self.kernel.network).members.remove(&member);
    }

    /// Sets the default behavior of links.
    pub fn set_links(&self, settings: LinkSettings) {
        lock(&self.kernel.network).usual = settings;
    }

    /// Selects the calls between nodes that may arrive twice, on links that duplicate; by default, all of them. No
    /// connection duplicates calls, but it is useful to duplicate those that a protocol must tolerate (Raft's own
    /// messages), and not a command that is forwarded once.
    pub fn set_copied(&self, methods: &'static [Method]) {
        lock(&self.kernel.network).copied = Some(methods);
    }

    /// Returns the default behavior of links.
    pub fn links(&self) -> LinkSettings {
        lock(&self.kernel.network).usual
    }

    /// Sets the behavior of one direction between two hosts; `None` for the default.
    pub fn set_link(&self, from: Host, to: Host, settings: Option<LinkSettings>) {
        self.with_link(from, to, |link| link.settings = settings);
    }

    /// Cuts one direction between two hosts.
    pub fn cut(&self, from: Host, to: Host, cut: Cut) {
        self.kernel.trace(Kind::Note, from.number(), to.number(), b"cut");
        self.with_link(from, to, |link| link.cut = Some(cut));
    }

    /// Undoes [`World::cut`]. Streams that tried to send in the meantime break as a whole, so that none of them skips a
    /// message.
    pub fn heal(&self, from: Host, to: Host) {
        self.kernel.trace(Kind::Note, from.number(), to.number(), b"heal");
        let mut network = lock(&self.kernel.network);
        let link = network.link(from, to);
        link.cut = None;
        let stalled = std::mem::take(&mut link.stalled);
        let mut broken = 0;
        for stream in stalled {
            broken += u64::from(network.break_pipe(stream, "it was cut"));
        }
        network.link(from, to).counters.streams_broken += broken;
    }

    /// Holds all messages in one direction, including those in transit, until [`World::release`].
    pub fn hold(&self, from: Host, to: Host) {
        self.kernel.trace(Kind::Note, from.number(), to.number(), b"hold");
        self.with_link(from, to, |link| {
            link.held.get_or_insert_default();
        });
    }

    /// Sends the held messages in order, and returns their number.
    pub fn release(&self, from: Host, to: Host) -> usize {
        self.kernel.trace(Kind::Note, from.number(), to.number(), b"release");
        let held: Vec<Packet> = self.with_link(from, to, |link| link.held.take()).unwrap_or_default();
        let count = held.len();
        for packet in held {
            self.kernel.transmit(from, to, packet);
        }
        count
    }

    /// Heals and releases every link.
    pub fn heal_all(&self) {
        let links: Vec<(Host, Host)> = lock(&self.kernel.network).links.keys().copied().collect();
        for (from, to) in links {
            self.heal(from, to);
            self.release(from, to);
        }
    }

    /// Returns the counters of one direction between two hosts.
    pub fn link_counters(&self, from: Host, to: Host) -> LinkCounters {
        self.with_link(from, to, |link| link.counters)
    }

    fn with_link<R>(&self, from: Host, to: Host, act: impl FnOnce(&mut Link) -> R) -> R {
        act(lock(&self.kernel.network).link(from, to))
    }
}
