//! What one move of a walk consists of.

use tribunal_history::FaultKind;

use super::Load;
use super::situation::Situation;

/// A change of the connected nodes, and what happens until the next one.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Move {
    /// The nodes to connect.
    pub connect: Connect,
    /// The preferred way to cut off the other nodes.
    pub cut: FaultKind,
    /// True if those nodes can still send.
    pub is_one_way: bool,
    /// True if their links fail and heal one direction at a time, so that the last replies to them arrive after the failover.
    pub is_staggered: bool,
    /// True if they are also paused, so that their timers fire only when they return.
    pub pauses: bool,
    /// True if the shared node restarts between the two majorities.
    pub restarts: bool,
    /// A fault on the links of the majority, which keeps messages in flight when the next move comes.
    pub impairment: Option<FaultKind>,
    /// A fault that the store claims to tolerate, for the moment at which the move cuts off the leader.
    pub claimed: Option<FaultKind>,
    /// What an operator does once the nodes are connected.
    pub operation: Option<Operation>,
    /// An activity to interrupt on a connected cluster. The fault lasts for `linger`, under `load`.
    pub interruption: Option<Interruption>,
    /// The time for which the leader's links then fail briefly, each on its own.
    pub flicker: f64,
    /// The number of writes for a leader that the move cuts off.
    pub burst: u32,
    /// The requests for the connected nodes.
    pub load: Load,
    /// The event that the move waits for.
    pub until: Until,
    /// The time for which the move lasts after that event.
    pub linger: f64,
    /// The time after that in which the leader gets many writes, so that the move ends with some in flight.
    pub rush: f64,
}

impl Move {
    /// Creates a move that isolates the other nodes, and lasts until a write succeeds.
    pub fn new(connect: Connect) -> Self {
        Self {
            connect,
            cut: FaultKind::Isolate,
            is_one_way: false,
            is_staggered: false,
            pauses: false,
            restarts: false,
            impairment: None,
            claimed: None,
            operation: None,
            interruption: None,
            flicker: 0.0,
            burst: 0,
            load: Load::Mixed,
            until: Until::Write,
            linger: 0.0,
            rush: 0.0,
        }
    }
}

/// One try of a situation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Interruption {
    /// What is interrupted, and how.
    pub situation: Situation,
    /// The time of the fault.
    pub moment: Moment,
    /// The number of kinds of file operation that pass first. A burst of traffic counts as two.
    pub steps: u32,
    /// True if the links step the node, even though its disk could.
    pub steps_links: bool,
    /// True if the activity is brought about the hard way: an election or a snapshot by a restart, a member change by a replacement.
    pub restarts: bool,
}

/// The time of a fault, relative to the activity that it interrupts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// The activity is requested while the fault lasts.
    Before,
    /// Some steps after its beginning.
    During,
    /// Just after its end.
    After,
}

/// The nodes that a move connects, by their roles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Connect {
    /// All nodes.
    All,
    /// No two nodes.
    None,
    /// The same nodes as before.
    Same,
    /// A majority that shares a follower with the last one.
    WithoutLeader,
    /// A majority that shares the leader.
    WithLeader,
    /// A majority that shares the same node as the last two did.
    SameSharedNode,
}

/// The event that a move waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Until {
    /// Only the time to linger counts.
    Time,
    /// A new leader.
    Election,
    /// An acknowledged write.
    Write,
}

/// What an operator does to a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Operation {
    /// Adds a spare node. If there is none, it replaces a member instead.
    Join,
    /// Removes a member. If fewer than three would remain, it replaces that member instead.
    Leave,
    /// Removes a member, and adds its node again with an empty disk.
    Replace,
    /// Asks the leader to make a follower its successor.
    HandOver,
    /// Restarts a member with an empty disk.
    Wipe,
}

impl Operation {
    /// Returns the fault that performs it.
    pub fn kind(self) -> FaultKind {
        match self {
            Self::Join => FaultKind::MemberGrow,
            Self::Leave => FaultKind::MemberShrink,
            Self::Replace => FaultKind::MemberReplace,
            Self::HandOver => FaultKind::TransferLeader,
            Self::Wipe => FaultKind::WipedFolder,
        }
    }
}
