//! Evidence of nodes, and its listener.
//!
//! The listener gets each event at the instant at which it is recorded, before the node does anything else. It may read
//! every disk, so an invariant that is violated is noticed at once, and not only at a later read.

use std::sync::Arc;
use std::time::Duration;

use tribunal_history::NodeId;
use tribunal_history::evidence::{self, Stamped};

use crate::executor::trace::Kind;
use crate::executor::{Kernel, lock};
use crate::host::{Host, HostIncarnation};
use crate::world::World;

/// An event of a node.
#[derive(Clone, Debug, PartialEq)]
pub struct Recorded {
    /// True time since the start.
    pub at: Duration,
    /// The host.
    pub place: Host,
    /// Its incarnation.
    pub incarnation: u32,
    /// The event, with the time of the node's own clock.
    pub stamped: Stamped,
}

type Listener = Box<dyn FnMut(&Recorded) + Send>;

/// Events that were recorded and not taken yet.
#[derive(Default)]
pub(crate) struct EvidenceBuffer {
    /// Events that are not written to the operating system yet: a crash loses them.
    buffered: Vec<Recorded>,
    written: Vec<Recorded>,
    listener: Option<Listener>,
    /// Reused buffer for the form of an event in the trace.
    frame: Vec<u8>,
    /// True if events are dropped because the harness does not collect them.
    forgets: bool,
}

impl EvidenceBuffer {
    /// Sets whether events are dropped instead of kept.
    pub(crate) fn set_discard_events(&mut self, forgets: bool) {
        self.forgets = forgets;
    }
}

/// Holds the listener outside the lock while it runs, so that it can use the world. Puts it back when dropped, even if
/// it crashed the node.
struct ListenerGuard<'a> {
    kernel: &'a Kernel,
    listener: Option<Listener>,
}

impl Drop for ListenerGuard<'_> {
    fn drop(&mut self) {
        if let Some(listener) = self.listener.take() {
            // Keep a listener that was installed while this one ran.
            lock(&self.kernel.evidence).listener.get_or_insert(listener);
        }
    }
}

impl Kernel {
    pub(crate) fn record_evidence(&self, owner: HostIncarnation, stamped: Stamped) {
        let state = self.state();
        if !state.is_alive(owner) {
            drop(state);
            self.report_action_after_crash(owner, "record evidence");
            return;
        }
        let at = Duration::from_nanos(state.now);
        drop(state);
        let incarnation = owner.incarnation;
        let mut frame = std::mem::take(&mut lock(&self.evidence).frame);
        frame.clear();
        evidence::encode(&stamped, &mut frame);
        self.trace(Kind::Evidence, owner.host.number(), u64::from(incarnation), &frame);
        lock(&self.evidence).frame = frame;
        let recorded = Recorded {
            at,
            place: owner.host,
            incarnation,
            stamped,
        };
        let mut lent = ListenerGuard {
            kernel: self,
            listener: lock(&self.evidence).listener.take(),
        };
        if let Some(listener) = &mut lent.listener {
            listener(&recorded);
        }
        drop(lent);
        let mut records = lock(&self.evidence);
        if !records.forgets {
            records.buffered.push(recorded);
        }
    }

    /// Writes a host's evidence to the operating system.
    pub(crate) fn flush_evidence(&self, owner: HostIncarnation) {
        let mut records = lock(&self.evidence);
        let is_own = |recorded: &mut Recorded| recorded.place == owner.host;
        let settled: Vec<Recorded> = records.buffered.extract_if(.., is_own).collect();
        records.written.extend(settled);
    }

    /// Drops the evidence of a crashed host that was not written to the operating system.
    pub(crate) fn drop_unflushed_evidence(&self, owner: HostIncarnation) {
        lock(&self.evidence)
            .buffered
            .retain(|recorded| recorded.place != owner.host);
    }

    /// Drops the listener, which may hold this kernel.
    pub(crate) fn drop_listener(&self) {
        let listener = lock(&self.evidence).listener.take();
        drop(listener);
    }
}

impl World {
    /// Sets the listener, which gets each event of each node at the instant at which it is recorded. It may read and
    /// change the world (a node that it crashes does nothing after that event), and must not let time pass. It replaces
    /// the previous listener; a panic in it is a finding about the task that recorded the event.
    pub fn listen(&self, listener: impl FnMut(&Recorded) + Send + 'static) {
        let before = lock(&self.kernel.evidence).listener.replace(Box::new(listener));
        drop(before);
    }

    /// Takes the events that nodes have flushed so far, in the order of flushing. Events that an incarnation did not
    /// flush before it ended are lost, as with a real process.
    pub fn take_evidence(&self) -> Vec<Recorded> {
        std::mem::take(&mut lock(&self.kernel.evidence).written)
    }

    /// Flushes the events that a node has recorded so far, as a real process does periodically.
    pub fn settle(&self, node: NodeId) {
        let kernel = Arc::clone(&self.kernel);
        if let Some(owner) = kernel.live_incarnation(Host::Node(node)) {
            kernel.flush_evidence(owner);
        }
    }
}
