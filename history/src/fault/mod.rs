//! Faults and their schedules, as data.
//!
//! A schedule is drawn from the seed before the run, so it can be read in advance, repeated and shrunk. A target that
//! depends on the moment, such as the leader, is a [`Select`] and is resolved when the fault starts.

mod data_directory;
mod injected;
mod kind;

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::id::NodeId;
use crate::record::Record;
pub use data_directory::{FolderEffect, FolderPart};
pub(crate) use injected::INNER_STEPS;
#[doc(hidden)]
pub use injected::{FaultRole, Injected};
pub use kind::{FaultKind, Needs};

/// A fault that can be applied to a cluster. Most are undone when their time is over; those that cannot be undone (a
/// replaced member, a clock that was set) say so.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case", deny_unknown_fields)]
pub enum Fault {
    /// SIGKILL of all nodes in the same instant; they are restarted when the fault stops.
    Kill {
        /// The affected nodes.
        select: Select,
    },
    /// A crash of the process or its machine at a chosen moment; restarted when the fault stops.
    Crash {
        /// The affected nodes.
        select: Select,
        /// The part that goes down.
        outage: Outage,
        /// The moment after the start of the fault.
        moment: Moment,
    },
    /// SIGSTOP; SIGCONT when the fault stops.
    Pause {
        /// The affected nodes.
        select: Select,
    },
    /// The process is stopped for a part of each tenth of a second.
    Slow {
        /// The affected nodes.
        select: Select,
        /// The stopped part, in percent.
        percent: u32,
    },
    /// SIGTERM and a restart, one node after the other.
    Restart {
        /// The affected nodes.
        select: Select,
    },
    /// Nodes run another version of the program until the fault stops.
    Upgrade {
        /// The affected nodes.
        select: Select,
    },
    /// All links of a node to the other nodes are cut. Clients still reach it.
    Isolate {
        /// The affected nodes.
        select: Select,
        /// The direction that is cut.
        direction: Direction,
    },
    /// The nodes are partitioned into two groups; links within a group work.
    Split {
        /// One group; all other nodes form the other.
        select: Select,
    },
    /// The nodes are partitioned into two groups, except that one node reaches both.
    Bridge {
        /// The node between the groups; the others are split in half, in order.
        select: Select,
    },
    /// A ring of majorities: each node reaches a majority of the nodes, itself included, and no two reach the same one.
    /// Nodes see only their neighbours in the ring.
    Ring {
        /// All nodes.
        select: Select,
    },
    /// The links of a node to the other nodes misbehave.
    Link {
        /// The affected nodes.
        select: Select,
        /// The affected links, seen from the node.
        direction: Direction,
        /// The effect on the links.
        effect: LinkEffect,
    },
    /// The link from one node to another misbehaves, in this direction only.
    DirectedLink {
        /// The node that sends.
        from: Select,
        /// The node that receives.
        to: Select,
        /// The effect on the link.
        effect: LinkEffect,
    },
    /// A node's disk misbehaves.
    Disk {
        /// The affected nodes.
        select: Select,
        /// The effect on the disk.
        effect: DiskEffect,
    },
    /// A node is killed, its data directory is changed, and it is started again.
    Folder {
        /// The affected nodes.
        select: Select,
        /// The change.
        effect: FolderEffect,
    },
    /// A node's clock misbehaves.
    Clock {
        /// The affected nodes.
        select: Select,
        /// The effect on the clock.
        effect: ClockEffect,
    },
    /// A member is removed, its data is wiped, and a new member with a new id is added in its place.
    MemberReplace {
        /// The affected nodes.
        select: Select,
    },
    /// A member is added.
    MemberGrow {
        /// A node that is not a member yet.
        select: Select,
    },
    /// A member is removed.
    MemberShrink {
        /// The affected nodes.
        select: Select,
    },
    /// Leadership is transferred to a node; to the next one in order if it is the leader already.
    TransferLeader {
        /// The new leader.
        select: Select,
    },
    /// A client compacts old revisions.
    Compact {
        /// The node that receives the request.
        select: Select,
        /// Number of revisions kept before the current one.
        keep: u64,
    },
    /// A snapshot is taken regardless of the settings, and the log before it may be purged.
    Snapshot {
        /// The affected nodes.
        select: Select,
    },
    /// The stored form of a fault that has no kind of its own, such as a user's or another tool's.
    Recorded {
        /// The name, such as `start-partition`.
        name: String,
    },
    /// A node is cut off from its clients. The other nodes still reach it.
    CutClients {
        /// The affected nodes.
        select: Select,
        /// The direction that is cut, seen from the node.
        direction: Direction,
    },
}

/// Target of a fault that names none.
static NOBODY: Select = Select::Nodes { nodes: Vec::new() };

impl Fault {
    /// Returns the kind, under whose name flags and coverage know the fault.
    pub fn kind(&self) -> FaultKind {
        match self {
            Self::Kill { .. } => FaultKind::Kill,
            Self::Crash { moment, .. } => match moment {
                Moment::Now => FaultKind::Crash,
                Moment::Polls { .. } => FaultKind::CrashAfterPolls,
                Moment::Point { .. } => FaultKind::CrashAtPoint,
            },
            Self::Pause { .. } => FaultKind::Pause,
            Self::Slow { .. } => FaultKind::SlowProcess,
            Self::Restart { .. } => FaultKind::Restart,
            Self::Upgrade { .. } => FaultKind::Upgrade,
            Self::Isolate { direction, .. } => match direction {
                Direction::Both => FaultKind::Isolate,
                Direction::Inbound => FaultKind::IsolateInbound,
                Direction::Outbound => FaultKind::IsolateOutbound,
            },
            Self::Split { .. } => FaultKind::Split,
            Self::Bridge { .. } => FaultKind::Bridge,
            Self::Ring { .. } => FaultKind::Ring,
            Self::Link { effect, .. } | Self::DirectedLink { effect, .. } => effect.kind(),
            Self::Disk { effect, .. } => effect.kind(),
            Self::Folder { effect, .. } => effect.kind(),
            Self::Clock { effect, .. } => effect.kind(),
            Self::MemberReplace { .. } => FaultKind::MemberReplace,
            Self::MemberGrow { .. } => FaultKind::MemberGrow,
            Self::MemberShrink { .. } => FaultKind::MemberShrink,
            Self::TransferLeader { .. } => FaultKind::TransferLeader,
            Self::Compact { .. } => FaultKind::Compact,
            Self::Snapshot { .. } => FaultKind::Snapshot,
            Self::CutClients { .. } => FaultKind::CutClients,
            Self::Recorded { .. } => FaultKind::Recorded,
        }
    }

    /// Returns the target; of a directed link the node that sends.
    pub fn select(&self) -> &Select {
        match self {
            Self::Kill { select }
            | Self::Crash { select, .. }
            | Self::Pause { select }
            | Self::Slow { select, .. }
            | Self::Restart { select }
            | Self::Upgrade { select }
            | Self::Isolate { select, .. }
            | Self::CutClients { select, .. }
            | Self::Split { select }
            | Self::Bridge { select }
            | Self::Ring { select }
            | Self::Link { select, .. }
            | Self::Disk { select, .. }
            | Self::Folder { select, .. }
            | Self::Clock { select, .. }
            | Self::MemberReplace { select }
            | Self::MemberGrow { select }
            | Self::MemberShrink { select }
            | Self::TransferLeader { select }
            | Self::Compact { select, .. }
            | Self::Snapshot { select } => select,
            Self::DirectedLink { from, .. } => from,
            Self::Recorded { .. } => &NOBODY,
        }
    }

    /// Returns the same fault with these nodes as its target; for a directed link, the sender comes first.
    #[must_use]
    pub fn aimed_at(mut self, nodes: Vec<NodeId>) -> Self {
        match &mut self {
            Self::Kill { select }
            | Self::Crash { select, .. }
            | Self::Pause { select }
            | Self::Isolate { select, .. }
            | Self::CutClients { select, .. }
            | Self::Split { select }
            | Self::Bridge { select }
            | Self::Ring { select }
            | Self::Link { select, .. }
            | Self::Disk { select, .. }
            | Self::Folder { select, .. }
            | Self::Clock { select, .. }
            | Self::MemberReplace { select }
            | Self::MemberGrow { select }
            | Self::MemberShrink { select }
            | Self::TransferLeader { select }
            | Self::Compact { select, .. }
            | Self::Snapshot { select }
            | Self::Slow { select, .. }
            | Self::Restart { select }
            | Self::Upgrade { select } => *select = Select::Nodes { nodes },
            Self::DirectedLink { from, to, .. } => {
                let mut nodes = nodes.into_iter();
                *from = Select::Nodes {
                    nodes: nodes.next().into_iter().collect(),
                };
                *to = Select::Nodes { nodes: nodes.collect() };
            }
            Self::Recorded { .. } => {}
        }
        self
    }

    /// Returns the parameters for display; `None` if the kind says it all.
    pub fn parameters(&self) -> Option<String> {
        match self {
            Self::Crash { outage, moment, .. } => Some(match moment {
                Moment::Now => outage.name().to_owned(),
                Moment::Polls { polls } => format!("{}, after {polls} polls", outage.name()),
                Moment::Point { point, passes } => format!("{}, at {point} after {passes} passes", outage.name()),
            }),
            Self::Link { direction, effect, .. } => {
                let ways = match direction {
                    Direction::Both => "both ways",
                    Direction::Inbound => "inbound",
                    Direction::Outbound => "outbound",
                };
                Some(match effect.describe_parameters() {
                    Some(parameters) => format!("{ways}, {parameters}"),
                    None => ways.to_owned(),
                })
            }
            Self::DirectedLink { to, effect, .. } => Some(match effect.describe_parameters() {
                Some(parameters) => format!("toward {to}, {parameters}"),
                None => format!("toward {to}"),
            }),
            Self::CutClients { direction, .. } => Some(String::from(match direction {
                Direction::Both => "both ways",
                Direction::Inbound => "requests",
                Direction::Outbound => "responses",
            })),
            Self::Slow { percent, .. } => Some(format!("stopped for {percent} % of the time")),
            Self::Disk { effect, .. } => effect.describe_parameters(),
            Self::Folder { effect, .. } => effect.describe_parameters(),
            Self::Clock { effect, .. } => Some(effect.describe_parameters()),
            Self::Compact { keep, .. } => Some(format!("all but {keep} revisions")),
            Self::Recorded { name } => Some(name.clone()),
            Self::Kill { .. }
            | Self::Pause { .. }
            | Self::Restart { .. }
            | Self::Upgrade { .. }
            | Self::Isolate { .. }
            | Self::Split { .. }
            | Self::Bridge { .. }
            | Self::Ring { .. }
            | Self::MemberReplace { .. }
            | Self::MemberGrow { .. }
            | Self::MemberShrink { .. }
            | Self::TransferLeader { .. }
            | Self::Snapshot { .. } => None,
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind(), self.select())?;
        match self.parameters() {
            Some(parameters) => write!(f, " ({parameters})"),
            None => Ok(()),
        }
    }
}

/// The part that goes down in a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outage {
    /// The process. Its machine keeps all written data, and refuses calls to it.
    Process,
    /// The machine loses power. Unsynced writes may be lost, torn or reordered, and calls get no response, not even a
    /// refusal.
    Machine,
    /// Like `machine`, but the machine is back at once and refuses calls.
    Reboot,
}

impl Outage {
    /// Returns the name in files.
    pub fn name(self) -> &'static str {
        match self {
            Self::Process => "process",
            Self::Machine => "machine",
            Self::Reboot => "reboot",
        }
    }
}

/// Moment of a crash, counted from the start of its fault.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(tag = "when", rename_all = "kebab-case", deny_unknown_fields)]
pub enum Moment {
    /// At once, on all affected nodes in the same instant.
    Now,
    /// Before the next poll of one of the node's tasks after `polls` others: at any point where it awaits.
    Polls {
        /// Number of polls before the crash.
        polls: u64,
    },
    /// At a named point in the node's code.
    Point {
        /// Name of the point.
        point: String,
        /// Number of passes that the node survives.
        passes: u64,
    },
}

/// Effects on links.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(tag = "what", rename_all = "kebab-case", deny_unknown_fields)]
pub enum LinkEffect {
    /// Messages are delayed.
    Delay {
        /// Shortest delay in milliseconds.
        min_ms: u64,
        /// Longest delay in milliseconds.
        max_ms: u64,
    },
    /// Messages are lost.
    Loss {
        /// Percentage of messages.
        percent: u32,
    },
    /// Calls between nodes arrive twice.
    Duplicate {
        /// Percentage of calls.
        percent: u32,
    },
    /// Calls are overtaken by later ones.
    Reorder {
        /// Percentage of calls.
        percent: u32,
        /// Longest delay in milliseconds.
        max_ms: u64,
    },
    /// The links have little bandwidth.
    Slow {
        /// Bytes per second.
        bytes_per_second: u64,
    },
    /// Messages are held, and sent in order when the fault stops.
    Hold,
    /// Calls are refused at once, and responses are lost.
    Refuse,
}

impl LinkEffect {
    fn kind(self) -> FaultKind {
        match self {
            Self::Delay { .. } => FaultKind::LinkDelay,
            Self::Loss { .. } => FaultKind::LinkLoss,
            Self::Duplicate { .. } => FaultKind::LinkDuplicate,
            Self::Reorder { .. } => FaultKind::LinkReorder,
            Self::Slow { .. } => FaultKind::LinkSlow,
            Self::Hold => FaultKind::LinkHold,
            Self::Refuse => FaultKind::LinkRefuse,
        }
    }

    fn describe_parameters(self) -> Option<String> {
        match self {
            Self::Delay { min_ms, max_ms } => Some(format!("{min_ms} to {max_ms} ms")),
            Self::Loss { percent } | Self::Duplicate { percent } => Some(format!("{percent} %")),
            Self::Reorder { percent, max_ms } => Some(format!("{percent} %, up to {max_ms} ms")),
            Self::Slow { bytes_per_second } => Some(format!("{bytes_per_second} B/s")),
            Self::Hold | Self::Refuse => None,
        }
    }
}

/// Effects on a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(tag = "what", rename_all = "kebab-case", deny_unknown_fields)]
pub enum DiskEffect {
    /// Syncs are slow.
    SlowSync {
        /// Shortest time in milliseconds.
        min_ms: u64,
        /// Longest time in milliseconds.
        max_ms: u64,
    },
    /// Syncs fail (EIO). A correct node stops; it is restarted when the fault stops.
    SyncError {
        /// Percentage of syncs.
        percent: u32,
    },
    /// Writes and name changes fail (EIO).
    WriteError {
        /// Percentage of writes and name changes.
        percent: u32,
    },
    /// No space is left (ENOSPC).
    Full,
    /// One bit is flipped in each of some sectors while the node is down.
    BitRot {
        /// Number of sectors.
        sectors: u32,
    },
    /// Some sectors are unreadable (EIO) until they are written again.
    LatentSector {
        /// Number of sectors.
        sectors: u32,
    },
    /// Syncs report success and do nothing; at the end the machine loses power, and with it the data of these syncs.
    LyingSync {
        /// Percentage of syncs.
        percent: u32,
    },
}

impl DiskEffect {
    fn kind(self) -> FaultKind {
        match self {
            Self::SlowSync { .. } => FaultKind::SlowSync,
            Self::SyncError { .. } => FaultKind::SyncError,
            Self::WriteError { .. } => FaultKind::WriteError,
            Self::Full => FaultKind::DiskFull,
            Self::BitRot { .. } => FaultKind::BitRot,
            Self::LatentSector { .. } => FaultKind::LatentSector,
            Self::LyingSync { .. } => FaultKind::LyingSync,
        }
    }

    fn describe_parameters(self) -> Option<String> {
        match self {
            Self::SlowSync { min_ms, max_ms } => Some(format!("{min_ms} to {max_ms} ms")),
            Self::SyncError { percent } | Self::WriteError { percent } | Self::LyingSync { percent } => {
                Some(format!("{percent} %"))
            }
            Self::BitRot { sectors } | Self::LatentSector { sectors } => Some(format!("{sectors} sectors")),
            Self::Full => None,
        }
    }
}

/// Effects on a clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(tag = "what", rename_all = "kebab-case", deny_unknown_fields)]
pub enum ClockEffect {
    /// The clock runs fast (positive) or slow until the fault stops; it keeps the difference.
    Drift {
        /// Deviation in parts per million.
        ppm: i32,
    },
    /// The monotonic clock jumps forward, and the wall clock with it, as after a suspend. Not undone.
    Jump {
        /// Milliseconds.
        by_ms: u64,
    },
    /// The wall clock is set forward or, if negative, back; it is corrected when the fault stops.
    WallJump {
        /// Milliseconds.
        by_ms: i64,
    },
}

impl ClockEffect {
    fn kind(self) -> FaultKind {
        match self {
            Self::Drift { .. } => FaultKind::ClockDrift,
            Self::Jump { .. } => FaultKind::ClockJump,
            Self::WallJump { .. } => FaultKind::WallJump,
        }
    }

    fn describe_parameters(self) -> String {
        match self {
            Self::Drift { ppm } => format!("{ppm:+} ppm"),
            Self::Jump { by_ms } => format!("+{by_ms} ms"),
            Self::WallJump { by_ms } => format!("{by_ms:+} ms"),
        }
    }
}

/// Target of a fault.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(tag = "who", rename_all = "kebab-case", deny_unknown_fields)]
pub enum Select {
    /// Fixed nodes.
    Nodes {
        /// The nodes, sorted and without duplicates.
        nodes: Vec<NodeId>,
    },
    /// The leader at the start of the fault; `otherwise` if none is known.
    Leader {
        /// The node to use without a known leader.
        otherwise: NodeId,
    },
    /// A follower: the member that comes `place` members after the leader in order, the first one after the last. Faults
    /// that start under one leader hit the same follower if they name the same place.
    Follower {
        /// The distance from the leader, at least 1.
        place: u16,
        /// The node to use as the leader without a known one.
        otherwise: NodeId,
    },
    /// A majority: the leader and other nodes in order from `first`.
    Majority {
        /// The first candidate for the other nodes.
        first: NodeId,
    },
    /// The node that was started last, for instance after a kill; `otherwise` if none was restarted.
    Restarted {
        /// The node to use if none was restarted.
        otherwise: NodeId,
    },
    /// All nodes.
    All,
    /// The first node that is not a member yet.
    Spare,
}

impl fmt::Display for Select {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nodes { nodes } => {
                for (place, node) in nodes.iter().enumerate() {
                    if place > 0 {
                        f.write_str(" ")?;
                    }
                    node.fmt(f)?;
                }
                Ok(())
            }
            Self::Leader { .. } => f.write_str("leader"),
            Self::Follower { place, .. } => write!(f, "follower {place}"),
            Self::Majority { .. } => f.write_str("majority"),
            Self::Restarted { .. } => f.write_str("last started"),
            Self::All => f.write_str("all"),
            Self::Spare => f.write_str("a new node"),
        }
    }
}

/// Direction of traffic, seen from a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Direction {
    /// Traffic from and to the node.
    Both,
    /// Traffic to the node.
    Inbound,
    /// Traffic from the node.
    Outbound,
}

/// A fault with its time.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Step {
    /// Start, in milliseconds after the beginning of the safety phase.
    pub at_ms: u64,
    /// Duration in milliseconds.
    pub duration_ms: u64,
    /// The fault.
    pub fault: Fault,
}

/// The faults of a run, in order of their start (`schedule.json`). They may overlap if the world supports it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Schedule {
    /// The seed of the schedule.
    pub seed: u64,
    /// The steps, in order of `at_ms`.
    pub steps: Vec<Step>,
    /// Requested kinds for which the time did not suffice.
    pub not_tried: Vec<FaultKind>,
}

impl Record for Schedule {
    const FORMAT: &'static str = "tribunal-schedule";
    /// Version 2 has links, disks, clocks, crashes at a chosen moment, members and overlapping steps; version 3 also
    /// slow processes, restarts, upgrades and [`Select::Restarted`]; version 4 also directed links and
    /// [`Select::Follower`].
    const VERSION: u32 = 4;
    const VERSION_MIN: u32 = 2;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn isolation_description_shows_direction() {
        let select = Select::Leader { otherwise: NodeId(1) };
        let kinds = [Direction::Both, Direction::Inbound, Direction::Outbound].map(|direction| {
            Fault::Isolate {
                select: select.clone(),
                direction,
            }
            .kind()
        });
        assert_eq!(
            kinds,
            [
                FaultKind::Isolate,
                FaultKind::IsolateInbound,
                FaultKind::IsolateOutbound
            ]
        );
    }
}
