//! The messages of a run, with the time at which their receivers could act on them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use itertools::Itertools as _;
use tribunal_history::NodeId;
use tribunal_reports::{ProcessState, StepKind};
use tribunal_world_process::network::Message;

use super::super::course::ClusterCourse;

/// The delay from which a message is late.
const LATE_NS: u64 = 5_000_000;

/// The time for which a node may have run when its resumption is recorded.
const RESUME_RECORDING_NS: u64 = 50_000_000;

/// A method is rare if at most one in this many messages has it, like a vote among heartbeats.
const RARE_AMONG: usize = 10;

/// A message between two nodes.
pub(super) struct Transfer {
    pub from: NodeId,
    pub to: NodeId,
    pub message: Message,
    /// True if its method is known, and few messages of the run have it.
    pub is_rare: bool,
    /// True if it is the reply to a request that was late.
    pub has_late_request: bool,
    /// The pause during which it reached its receiver's socket.
    pub pause: Option<Pause>,
}

/// The end of a pause.
#[derive(Clone, Copy)]
pub(super) enum Pause {
    ResumedAt(u64),
    NeverResumed,
}

pub(super) fn from_messages(messages: Vec<Message>, course: &ClusterCourse<'_>) -> Vec<Transfer> {
    let mut processes = BTreeMap::<NodeId, Vec<(u64, ProcessState)>>::new();
    for step in course.steps.iter().filter(|step| step.kind == StepKind::Process) {
        for node in &step.actors {
            let state = course.node_at(*node, step.time_ns).process;
            processes.entry(*node).or_default().push((step.time_ns, state));
        }
    }
    let pause_at = |node, time_ns| {
        let changes = processes.get(&node)?;
        let (before, after) = changes.split_at(changes.partition_point(|(ns, _)| *ns <= time_ns));
        before.last().filter(|(_, state)| *state == ProcessState::Paused)?;
        Some(match after.iter().find(|(_, state)| *state != ProcessState::Paused) {
            Some((ns, ProcessState::Up)) => Pause::ResumedAt(*ns),
            _ => Pause::NeverResumed,
        })
    };

    let counts = messages.iter().filter_map(|one| one.method.as_deref()).counts();
    let is_rare = |one: &Message| {
        one.method
            .as_deref()
            .is_some_and(|name| counts[name] * RARE_AMONG <= messages.len())
    };
    let rarities = messages.iter().map(is_rare).collect_vec();

    let transfers = messages.into_iter().zip(rarities).map(|(message, is_rare)| Transfer {
        from: NodeId(message.from),
        to: NodeId(message.to),
        is_rare,
        has_late_request: false,
        pause: message.arrived_ns.and_then(|ns| pause_at(NodeId(message.to), ns)),
        message,
    });
    let mut transfers = transfers.collect_vec();

    let late = transfers
        .iter()
        .filter(|one| one.is_late() && !one.message.is_from_server);
    let late = BTreeSet::from_iter(late.filter_map(Transfer::exchange));
    for reply in transfers.iter_mut().filter(|one| one.message.is_from_server) {
        reply.has_late_request = reply.exchange().is_some_and(|exchange| late.contains(&exchange));
    }
    transfers
}

impl Transfer {
    /// Returns the time from which its receiver could read it, if it ever could.
    pub(super) fn received_ns(&self) -> Option<u64> {
        let arrived_ns = self.message.arrived_ns.filter(|_| !self.message.is_refused)?;
        match self.pause {
            None => Some(arrived_ns),
            Some(Pause::ResumedAt(ns)) => Some(ns),
            Some(Pause::NeverResumed) => None,
        }
    }

    pub(super) fn is_late(&self) -> bool {
        let times = self.message.arrived_ns.zip(self.received_ns());
        times.is_some_and(|(arrived_ns, received_ns)| self.message.delay_ns + (received_ns - arrived_ns) >= LATE_NS)
    }

    /// Returns true if its receiver may have got it in a period.
    pub(super) fn is_received_in(&self, period_ns: &RangeInclusive<u64>) -> bool {
        let times = self.message.arrived_ns.zip(self.received_ns());
        times.is_some_and(|(arrived_ns, received_ns)| {
            let earliest_ns = arrived_ns.max(received_ns.saturating_sub(RESUME_RECORDING_NS));
            earliest_ns <= *period_ns.end() && received_ns >= *period_ns.start()
        })
    }

    /// Returns true if it is no reply, and was both sent and received in a period.
    pub(super) fn is_request_in(&self, period_ns: &RangeInclusive<u64>) -> bool {
        let Message {
            sent_ns,
            request_sent_ns,
            ..
        } = self.message;
        request_sent_ns.is_none() && period_ns.contains(&sent_ns) && self.is_received_in(period_ns)
    }

    /// Returns what a request and its reply have in common.
    pub(super) fn exchange(&self) -> Option<(usize, u64)> {
        let request_ns = match self.message.is_from_server {
            true => self.message.request_sent_ns?,
            false => self.message.sent_ns,
        };
        Some((self.message.connection?, request_ns))
    }
}
