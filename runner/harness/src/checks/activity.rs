//! Counts the witnesses in a history. It is fed one event at a time, because a long history is not held in memory.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_history::{Event, FaultKind, NemesisAction, NodeId, NodeState, Phase, ProcessId, Seq};
use tribunal_workload::FunctionRoles;

use super::availability::{WriteTimeline, has_written};
use super::responses::ResponseCounter;

/// Time by which the record of a kill or a restart may differ from its effect.
const MARGIN_NS: u64 = 250_000_000;

/// What the clients of a run have achieved.
#[derive(Debug, Default)]
pub struct ClientActivity {
    pub outages: WriteTimeline,
    pub responses: ResponseCounter,
    /// Acknowledged writes that were followed by a kill, and then by a successful read.
    pub writes_read_after_kill: u64,
    /// Acknowledged writes that were followed by a kill.
    pub writes_before_kill: u64,
    /// Successful operations of the workload during which another one succeeded.
    pub overlapping: u64,
    /// The nodes that served an operation in each phase.
    served: BTreeMap<Phase, BTreeSet<NodeId>>,
    /// The nodes whose clients were served while the node was down, and so talk to another one.
    pub bypassed: BTreeSet<NodeId>,
    /// For each node that is down: since when, and the time of the first operation that it seems to have served.
    down: BTreeMap<NodeId, (u64, Option<u64>)>,
    /// The nodes whose pause has been requested.
    pausing: BTreeSet<NodeId>,
    /// Acknowledged writes.
    pub writes: u64,
    /// The number of acknowledged writes at the start of each kill, by its step.
    writes_at_kill: BTreeMap<u32, u64>,
    open: BTreeMap<ProcessId, OpenOperation>,
    last_success: Option<Seq>,
    phase: Option<Phase>,
    roles: FunctionRoles,
}

#[derive(Debug)]
struct OpenOperation {
    invoked: Seq,
    invoked_ns: u64,
    node: NodeId,
    is_write: bool,
    writes_before_kill: u64,
}

impl ClientActivity {
    pub(crate) fn new(roles: &FunctionRoles) -> Self {
        Self {
            roles: roles.clone(),
            ..Self::default()
        }
    }

    pub fn from_events(events: &[Event], roles: &FunctionRoles) -> Self {
        let mut activity = Self::new(roles);
        events.iter().for_each(|event| activity.add(event));
        activity
    }

    /// Returns the nodes that served an operation in a phase.
    pub(crate) fn serving_nodes(&self, phase: Phase) -> Vec<NodeId> {
        let served = self.served.get(&phase);
        served.into_iter().flatten().copied().collect()
    }

    pub(crate) fn add(&mut self, event: &Event) {
        self.outages.add(event, &self.roles);
        self.responses.add(event, &self.roles);
        match event {
            Event::Phase(event) => self.phase = Some(event.phase),
            Event::Invoke(invocation) => {
                let operation = OpenOperation {
                    invoked: invocation.seq,
                    invoked_ns: invocation.time_ns,
                    node: invocation.node,
                    is_write: self.roles.of(&invocation.function, &invocation.input).is_write(),
                    writes_before_kill: self.writes_before_kill,
                };
                self.open.insert(invocation.process, operation);
            }
            Event::Fail(end) | Event::Info(end) => _ = self.open.remove(&end.process),
            Event::Ok(end) => {
                let Some((operation, phase)) = self.open.remove(&end.process).zip(self.phase) else {
                    return;
                };
                // Without a revision, the member is the number of the node that served a redirect.
                let redirect = end.member.filter(|_| end.revision.is_none());
                let redirect = redirect.and_then(|member| member.0.try_into().ok()).map(NodeId);
                self.served
                    .entry(phase)
                    .or_default()
                    .insert(redirect.unwrap_or(operation.node));
                self.writes += u64::from(operation.is_write && has_written(end));

                if let Some((since_ns, served_ns)) = self.down.get_mut(&operation.node)
                    && operation.invoked_ns > *since_ns + MARGIN_NS
                {
                    served_ns.get_or_insert(end.time_ns);
                }

                let overlaps = self.last_success.replace(end.seq) > Some(operation.invoked);
                self.overlapping += u64::from(overlaps && phase == Phase::Safety);

                // A write that returns something, such as a transaction, may have read too.
                if !operation.is_write || !end.output.is_null() {
                    self.writes_read_after_kill = self.writes_read_after_kill.max(operation.writes_before_kill);
                }
            }
            Event::Nemesis(event) if matches!(event.kind, FaultKind::Kill | FaultKind::Crash) => match event.action {
                NemesisAction::Start => _ = self.writes_at_kill.insert(event.step, self.writes),
                NemesisAction::Effective => {
                    let writes = self.writes_at_kill.remove(&event.step).unwrap_or_default();
                    self.writes_before_kill = self.writes_before_kill.max(writes);
                }
                NemesisAction::NoEffect | NemesisAction::Stop | NemesisAction::Error => {}
            },
            // A pause is recorded when it is requested, and a container engine may take seconds to carry it out.
            Event::Nemesis(event) if event.kind == FaultKind::Pause && event.action == NemesisAction::Effective => {
                for node in event.nodes.iter().filter(|node| self.pausing.contains(node)) {
                    self.down.entry(*node).or_insert((event.time_ns, None));
                }
            }
            Event::Node(event) if event.state == NodeState::Paused => _ = self.pausing.insert(event.node),
            Event::Node(event) if event.state == NodeState::Killed => {
                self.down.entry(event.node).or_insert((event.time_ns, None));
            }
            Event::Node(event) => {
                self.pausing.remove(&event.node);
                if let Some((_, Some(served_ns))) = self.down.remove(&event.node)
                    && served_ns + MARGIN_NS < event.time_ns
                {
                    self.bypassed.insert(event.node);
                }
            }
            _ => {}
        }
    }
}
