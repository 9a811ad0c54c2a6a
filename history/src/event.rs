//! Events of a run: operations, faults, nodes, leaders, phases.
//!
//! The lanes of a report are drawn from them. Each event has a sequence number ([`Seq`]) and, for display, a time in
//! nanoseconds since the start of the run, from one clock.

use serde::{Deserialize, Serialize};

use crate::fault::{Fault, FaultKind};
use crate::id::{Incarnation, MemberId, NodeId, ProcessId, Revision, Seq, Term};
use crate::value::Value;

/// An event: one line of a history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Event {
    /// A process sends a request to a node.
    Invoke(Invocation),
    /// The operation took effect once, between its invocation and this event.
    Ok(Completion),
    /// The operation took no effect and never will.
    Fail(Completion),
    /// The outcome is unknown: the operation may take effect later, or never. Displayed as *indeterminate*.
    Info(Completion),
    /// The nemesis acted, or tried to.
    Nemesis(NemesisEvent),
    /// A node changed its state.
    Node(NodeEvent),
    /// A node was seen to lead a term.
    Leader(LeaderEvent),
    /// The next phase of the run begins.
    Phase(PhaseEvent),
}

impl Event {
    /// Returns the sequence number.
    pub fn seq(&self) -> Seq {
        match self {
            Self::Invoke(e) => e.seq,
            Self::Ok(e) | Self::Fail(e) | Self::Info(e) => e.seq,
            Self::Nemesis(e) => e.seq,
            Self::Node(e) => e.seq,
            Self::Leader(e) => e.seq,
            Self::Phase(e) => e.seq,
        }
    }

    /// Returns a mutable reference to the sequence number.
    pub fn seq_mut(&mut self) -> &mut Seq {
        match self {
            Self::Invoke(e) => &mut e.seq,
            Self::Ok(e) | Self::Fail(e) | Self::Info(e) => &mut e.seq,
            Self::Nemesis(e) => &mut e.seq,
            Self::Node(e) => &mut e.seq,
            Self::Leader(e) => &mut e.seq,
            Self::Phase(e) => &mut e.seq,
        }
    }

    /// Returns the time in nanoseconds since the start of the run.
    pub fn time_ns(&self) -> u64 {
        match self {
            Self::Invoke(e) => e.time_ns,
            Self::Ok(e) | Self::Fail(e) | Self::Info(e) => e.time_ns,
            Self::Nemesis(e) => e.time_ns,
            Self::Node(e) => e.time_ns,
            Self::Leader(e) => e.time_ns,
            Self::Phase(e) => e.time_ns,
        }
    }
}

/// The invocation of an operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Invocation {
    /// Sequence number, taken before the first byte was sent.
    pub seq: Seq,
    /// Nanoseconds since the start of the run.
    pub time_ns: u64,
    /// The process that sends the request. It has at most one open operation.
    pub process: ProcessId,
    /// The node that receives the request.
    pub node: NodeId,
    /// Name of the operation in the workload: `read`, `write`, `cas`, …
    pub function: String,
    /// Arguments in the form that the specification defines.
    pub input: Value,
}

/// The completion of an operation; the [`Event`] around it says whether it is ok, fail or info.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Completion {
    /// Sequence number, taken after the response was decoded.
    pub seq: Seq,
    /// Nanoseconds since the start of the run.
    pub time_ns: u64,
    /// The process that sent the request.
    pub process: ProcessId,
    /// The result; null unless ok.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub output: Value,
    /// Revision of the store in the response's header.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<Revision>,
    /// Raft term in the response's header.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub term: Option<Term>,
    /// The member that answered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<MemberId>,
    /// Reason why the operation did not succeed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<Cause>,
}

impl Completion {
    /// Creates a completion without result, header or cause.
    pub fn new(seq: Seq, time_ns: u64, process: ProcessId) -> Self {
        Self {
            seq,
            time_ns,
            process,
            output: Value::Null,
            revision: None,
            term: None,
            member: None,
            cause: None,
        }
    }
}

/// The three outcomes of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Ending {
    /// The operation took effect.
    Ok,
    /// The operation took no effect and never will.
    Fail,
    /// The outcome is unknown (*indeterminate*).
    Info,
}

/// Reason why an operation did not succeed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cause {
    /// The class on which `classify` decided.
    pub code: CauseCode,
    /// Message of the store or the network, verbatim.
    pub text: String,
}

/// Classes of causes; the workload's `classify` decides which of them mean `fail` and which `info`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum CauseCode {
    /// There was no connection; nothing was sent.
    NotConnected,
    /// The client's deadline passed.
    Timeout,
    /// The connection broke after something may have been sent.
    ConnectionLost,
    /// The node reported a timeout, a shutdown, a cancellation or a change of leader.
    Interrupted,
    /// The node has no leader.
    NoLeader,
    /// The node refused the request before proposing it: too many requests.
    Overloaded,
    /// The store is full.
    NoSpace,
    /// The request is malformed or impossible.
    InvalidRequest,
    /// The requested revision is compacted or in the future.
    BadRevision,
    /// The request was not allowed.
    Unauthorized,
    /// A concurrent change broke a precondition of the operation, so it was not executed.
    Conflict,
    /// The response could not be understood.
    BadReply,
    /// The run ended before a response came.
    Abandoned,
    /// Any other cause: always indeterminate.
    Unknown,
}

/// An action of the nemesis.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NemesisEvent {
    /// Sequence number.
    pub seq: Seq,
    /// Nanoseconds since the start of the run.
    pub time_ns: u64,
    /// The step of the schedule, from 0.
    pub step: u32,
    /// Stage of the fault.
    pub action: NemesisAction,
    /// Kind of the fault.
    pub kind: FaultKind,
    /// The fault as scheduled.
    pub fault: Fault,
    /// The affected nodes; a leader is resolved to its name.
    pub nodes: Vec<NodeId>,
    /// Proof of the effect, or the reason why there was none.
    pub detail: String,
}

/// Stages of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum NemesisAction {
    /// The fault begins and may take effect.
    Start,
    /// The effect was proved.
    Effective,
    /// The fault had no effect; `detail` gives the reason.
    NoEffect,
    /// The fault could not be applied.
    Error,
    /// The fault ends; the nodes may still be recovering.
    Stop,
}

/// A change of a node's state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeEvent {
    /// Sequence number.
    pub seq: Seq,
    /// Nanoseconds since the start of the run.
    pub time_ns: u64,
    /// The node.
    pub node: NodeId,
    /// Its incarnation.
    pub incarnation: Incarnation,
    /// The new state.
    pub state: NodeState,
    /// Details for display, such as an exit status.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub detail: String,
}

/// States of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum NodeState {
    /// The process was started.
    Started,
    /// The node answers.
    Ready,
    /// The nemesis stopped the process (SIGSTOP).
    Paused,
    /// The nemesis resumed the process (SIGCONT).
    Resumed,
    /// Tribunal ended the process.
    Killed,
    /// The process ended by itself.
    Exited,
}

/// A change of leader, as reported by a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LeaderEvent {
    /// Sequence number.
    pub seq: Seq,
    /// Nanoseconds since the start of the run at which the change was seen, later than it happened.
    pub time_ns: u64,
    /// The leader.
    pub node: NodeId,
    /// The term that it leads.
    pub term: Term,
}

/// The beginning of a phase.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PhaseEvent {
    /// Sequence number.
    pub seq: Seq,
    /// Nanoseconds since the start of the run.
    pub time_ns: u64,
    /// The phase that begins.
    pub phase: Phase,
}

/// Phases of a run, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Phase {
    /// Clients work while faults come and go.
    Safety,
    /// All faults are undone.
    Heal,
    /// Operations have to succeed again within a time limit.
    Liveness,
    /// Each key is read once more.
    FinalReads,
    /// Nothing more is recorded.
    End,
}

/// Returns the event for a completion.
pub(crate) fn completion_event(ending: Ending, completion: Completion) -> Event {
    match ending {
        Ending::Ok => Event::Ok(completion),
        Ending::Fail => Event::Fail(completion),
        Ending::Info => Event::Info(completion),
    }
}

/// Returns the invocations among `events`.
pub(crate) fn invocations(events: &[Event]) -> impl Iterator<Item = &Invocation> {
    events.iter().filter_map(|event| match event {
        Event::Invoke(invocation) => Some(invocation),
        _ => None,
    })
}
