//! The kinds of faults, each declared in one row. For a new row the compiler also demands an effect in
//! [`Fault`](super::Fault), parameters in `tribunal-nemesis`, and an implementation in a world.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

const EVERYWHERE: &[&str] = &["process", "simulation"];

/// Worlds for faults of programs and of how a machine runs them.
const PROCESSES: &[&str] = &["process"];

/// Worlds for faults that need simulated machines, disks or clocks.
const SIMULATED: &[&str] = &["simulation"];

/// Fixed properties of a kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Declaration {
    /// Name in flags and files.
    pub name: &'static str,
    /// The group, which `--nemesis` accepts as well: every cut is a `partition`.
    pub group: &'static str,
    /// Description of the fault, in one line.
    pub does: &'static str,
    /// Proof of its effect, in one line.
    pub proof: &'static str,
    /// The worlds that support it.
    pub worlds: &'static [&'static str],
    /// Requirement without which the fault is pointless.
    pub needs: Needs,
    /// True if it always takes effect when it is applied for long enough. The others depend on actions that the nodes
    /// may not take in that time: pass a point, write where a write would fail, agree on members.
    pub is_certain: bool,
}

/// Requirements of a fault on the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needs {
    /// No requirement.
    Nothing,
    /// Named fault points in the code of the nodes.
    Points,
    /// At least two nodes.
    AnotherNode,
    /// At least three nodes.
    ThreeNodes,
    /// At least four nodes.
    FourNodes,
    /// Nodes whose disks may lose acknowledged data, since a quorum without them keeps it.
    FaultyMinority,
    /// A node that is not a member yet.
    Spare,
    /// More members than have to stay.
    Removable,
    /// The nemesis of another tool; never part of a schedule.
    AnotherTool,
}

macro_rules! kinds {
    (
        $($kind:ident { name: $name:literal, group: $group:literal, does: $does:literal, $($field:ident: $value:expr,)* })*
        ; $last:ident { name: $last_name:literal, group: $last_group:literal, does: $last_does:literal, $($last_field:ident: $last_value:expr,)* }
    ) => {
        /// Kinds of faults, the unit in which schedules are drawn and coverage is counted.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub enum FaultKind {
            $(#[doc = $does] #[serde(rename = $name)] $kind,)*
            /// An action of another tool's nemesis. It cannot be requested, so it is not in [`FaultKind::ALL`].
            #[serde(rename = $last_name)]
            $last,
        }

        impl FaultKind {
            /// Every kind that can be requested.
            pub const ALL: [Self; [$(Self::$kind),*].len()] = [$(Self::$kind),*];

            /// Returns the fixed properties.
            pub const fn declaration(self) -> &'static Declaration {
                match self {
                    $(Self::$kind => &Declaration { name: $name, group: $group, does: $does, $($field: $value,)* },)*
                    Self::$last => &Declaration {
                        name: $last_name,
                        group: $last_group,
                        does: $last_does,
                        $($last_field: $last_value,)*
                    },
                }
            }
        }
    };
}

kinds! {
    Kill {
        name: "kill",
        group: "kill",
        does: "kills nodes at one instant (SIGKILL) and starts them again",
        proof: "the process is gone",
        worlds: EVERYWHERE,
        needs: Needs::Nothing,
        is_certain: true,
    }
    Pause {
        name: "pause",
        group: "pause",
        does: "stops a node's process (SIGSTOP) and lets it go on (SIGCONT)",
        proof: "the system reports the process as stopped",
        worlds: EVERYWHERE,
        needs: Needs::Nothing,
        is_certain: true,
    }
    SlowProcess {
        name: "slow-process",
        group: "load",
        does: "a node's process is stopped for most of each tenth of a second, as on a machine that is too busy",
        proof: "it was stopped and went on many times",
        worlds: PROCESSES,
        needs: Needs::Nothing,
        is_certain: true,
    }
    Restart {
        name: "restart",
        group: "restart",
        does: "nodes are asked to end (SIGTERM) and started again, one after the other",
        proof: "each of them runs in a new process",
        worlds: PROCESSES,
        needs: Needs::Nothing,
        is_certain: true,
    }
    Upgrade {
        name: "upgrade",
        group: "restart",
        does: "a node runs another version of its program for a while (`--upgrade-to`)",
        proof: "the node runs in a process of that program",
        worlds: PROCESSES,
        needs: Needs::Nothing,
        is_certain: true,
    }
    Isolate {
        name: "isolate",
        group: "partition",
        does: "cuts a node off from all others, in both directions",
        proof: "bytes or connections were held on its links in both directions",
        worlds: EVERYWHERE,
        needs: Needs::AnotherNode,
        is_certain: true,
    }
    IsolateInbound {
        name: "isolate-inbound",
        group: "partition",
        does: "a node hears nothing from the others; they still hear it",
        proof: "bytes or connections towards it were held",
        worlds: EVERYWHERE,
        needs: Needs::AnotherNode,
        is_certain: true,
    }
    IsolateOutbound {
        name: "isolate-outbound",
        group: "partition",
        does: "a node is not heard by the others; it still hears them",
        proof: "bytes or connections from it were held",
        worlds: EVERYWHERE,
        needs: Needs::AnotherNode,
        is_certain: true,
    }
    Split {
        name: "split",
        group: "partition",
        does: "cuts the nodes in two groups that hear nothing of each other",
        proof: "messages between the groups were stopped",
        worlds: EVERYWHERE,
        needs: Needs::ThreeNodes,
        is_certain: true,
    }
    Bridge {
        name: "bridge",
        group: "partition",
        does: "cuts the nodes in two groups with one node that hears both",
        proof: "messages between the groups were stopped",
        worlds: EVERYWHERE,
        needs: Needs::ThreeNodes,
        is_certain: true,
    }
    Ring {
        name: "ring",
        group: "partition",
        does: "each node sees its neighbours in a ring only, a majority with itself",
        proof: "messages between nodes that are no neighbours were stopped",
        worlds: EVERYWHERE,
        needs: Needs::FourNodes,
        is_certain: true,
    }
    Crash {
        name: "crash",
        group: "kill",
        does: "machines lose their power at one instant, and un-synced writes with it",
        proof: "the node is down",
        worlds: SIMULATED,
        needs: Needs::Nothing,
        is_certain: true,
    }
    CrashAfterPolls {
        name: "crash-after-polls",
        group: "kill",
        does: "nodes crash after a number of polls of their tasks: at any point where they wait",
        proof: "the node went down at that poll",
        worlds: SIMULATED,
        needs: Needs::Nothing,
        is_certain: false,
    }
    CrashAtPoint {
        name: "crash-at-point",
        group: "kill",
        does: "nodes crash where they pass a named point of their code",
        proof: "the node went down at that point",
        worlds: SIMULATED,
        needs: Needs::Points,
        is_certain: false,
    }
    LinkDelay {
        name: "link-delay",
        group: "link",
        does: "messages on a node's links take longer",
        proof: "messages were sent on those links",
        worlds: EVERYWHERE,
        needs: Needs::AnotherNode,
        is_certain: true,
    }
    LinkLoss {
        name: "link-loss",
        group: "link",
        does: "messages on a node's links are lost; streams send them again later",
        proof: "messages were lost",
        worlds: EVERYWHERE,
        needs: Needs::AnotherNode,
        is_certain: false,
    }
    LinkDuplicate {
        name: "link-duplicate",
        group: "link",
        does: "calls on a node's links arrive twice",
        proof: "calls were doubled",
        worlds: SIMULATED,
        needs: Needs::AnotherNode,
        is_certain: false,
    }
    LinkReorder {
        name: "link-reorder",
        group: "link",
        does: "calls on a node's links are overtaken by later ones",
        proof: "calls were late on purpose",
        worlds: SIMULATED,
        needs: Needs::AnotherNode,
        is_certain: false,
    }
    LinkSlow {
        name: "link-slow",
        group: "link",
        does: "a node's links carry few bytes a second",
        proof: "messages were sent on those links",
        worlds: EVERYWHERE,
        needs: Needs::AnotherNode,
        is_certain: true,
    }
    LinkHold {
        name: "link-hold",
        group: "link",
        does: "messages on a node's links wait and are sent on when the fault stops",
        proof: "messages were held",
        worlds: EVERYWHERE,
        needs: Needs::AnotherNode,
        is_certain: true,
    }
    LinkRefuse {
        name: "link-refuse",
        group: "link",
        does: "calls on a node's links are refused at once",
        proof: "calls were refused",
        worlds: EVERYWHERE,
        needs: Needs::AnotherNode,
        is_certain: false,
    }
    SlowSync {
        name: "slow-sync",
        group: "disk",
        does: "a node's syncs take longer",
        proof: "syncs ended meanwhile",
        worlds: EVERYWHERE,
        needs: Needs::Nothing,
        is_certain: false,
    }
    SyncError {
        name: "sync-error",
        group: "disk",
        does: "a node's syncs fail (EIO), so that it stops; its machine starts it again",
        proof: "a sync failed",
        worlds: EVERYWHERE,
        needs: Needs::Nothing,
        is_certain: false,
    }
    WriteError {
        name: "write-error",
        group: "disk",
        does: "a node's writes fail (EIO), so that it stops; it is started again",
        proof: "a write failed",
        worlds: EVERYWHERE,
        needs: Needs::Nothing,
        is_certain: false,
    }
    DiskFull {
        name: "disk-full",
        group: "disk",
        does: "nothing more fits on a node's disk (ENOSPC)",
        proof: "a write did not fit",
        worlds: EVERYWHERE,
        needs: Needs::Nothing,
        is_certain: false,
    }
    BitRot {
        name: "bit-rot",
        group: "disk",
        does: "bits flip on a node's disk while it is down",
        proof: "bits were flipped",
        worlds: EVERYWHERE,
        needs: Needs::FaultyMinority,
        is_certain: false,
    }
    LatentSector {
        name: "latent-sector",
        group: "disk",
        does: "sectors of a node's disk cannot be read (EIO) until they are written or mended",
        proof: "a read failed",
        worlds: EVERYWHERE,
        needs: Needs::FaultyMinority,
        is_certain: false,
    }
    LyingSync {
        name: "lying-sync",
        group: "disk",
        does: "a node's syncs answer and do nothing; then its machine loses its power and it is replaced",
        proof: "a sync lied",
        worlds: SIMULATED,
        needs: Needs::FaultyMinority,
        is_certain: false,
    }
    WipedFolder {
        name: "wiped-folder",
        group: "folder",
        does: "a node comes back with an empty data folder, as the member that it was",
        proof: "its folder was emptied",
        worlds: SIMULATED,
        needs: Needs::FaultyMinority,
        is_certain: false,
    }
    DeletedFiles {
        name: "deleted-files",
        group: "folder",
        does: "a node comes back without its log, its snapshot or its identity",
        proof: "files were deleted",
        worlds: SIMULATED,
        needs: Needs::FaultyMinority,
        is_certain: false,
    }
    CutFile {
        name: "cut-file",
        group: "folder",
        does: "a node comes back with a file that is shorter than it was",
        proof: "a file was cut",
        worlds: EVERYWHERE,
        needs: Needs::FaultyMinority,
        is_certain: false,
    }
    OldFiles {
        name: "old-files",
        group: "folder",
        does: "a node comes back with older copies of its log, its snapshot or its identity",
        proof: "files were replaced",
        worlds: EVERYWHERE,
        needs: Needs::FaultyMinority,
        is_certain: false,
    }
    ClockDrift {
        name: "clock-drift",
        group: "clock",
        does: "a node's clocks run fast or slow",
        proof: "its clock gained or lost",
        worlds: EVERYWHERE,
        needs: Needs::Nothing,
        is_certain: true,
    }
    ClockJump {
        name: "clock-jump",
        group: "clock",
        does: "a node's clocks leap ahead",
        proof: "its monotonic clock leapt",
        worlds: EVERYWHERE,
        needs: Needs::Nothing,
        is_certain: true,
    }
    WallJump {
        name: "wall-jump",
        group: "clock",
        does: "a node's wall clock is set forward or back",
        proof: "its wall clock moved and its monotonic one did not",
        worlds: EVERYWHERE,
        needs: Needs::Nothing,
        is_certain: true,
    }
    MemberReplace {
        name: "member-replace",
        group: "membership",
        does: "removes a member, wipes it and adds a new one in its place",
        proof: "the members in force have the new one and not the old one",
        worlds: EVERYWHERE,
        needs: Needs::AnotherNode,
        is_certain: false,
    }
    MemberGrow {
        name: "member-grow",
        group: "membership",
        does: "adds a member",
        proof: "the members in force have it",
        worlds: EVERYWHERE,
        needs: Needs::Spare,
        is_certain: false,
    }
    MemberShrink {
        name: "member-shrink",
        group: "membership",
        does: "removes a member",
        proof: "the members in force do not have it",
        worlds: EVERYWHERE,
        needs: Needs::Removable,
        is_certain: false,
    }
    TransferLeader {
        name: "transfer-leader",
        group: "maintenance",
        does: "hands leadership to a node",
        proof: "that node leads",
        worlds: EVERYWHERE,
        needs: Needs::AnotherNode,
        is_certain: false,
    }
    Compact {
        name: "compact",
        group: "maintenance",
        does: "a client compacts the history of revisions",
        proof: "the compaction was answered",
        worlds: EVERYWHERE,
        needs: Needs::Nothing,
        is_certain: false,
    }
    Snapshot {
        name: "snapshot",
        group: "maintenance",
        does: "nodes take a snapshot now; also called `defragment`, which is what an etcd does then",
        proof: "the node has a snapshot that it had not",
        worlds: EVERYWHERE,
        needs: Needs::Nothing,
        is_certain: false,
    }
    CutClients {
        name: "cut-clients",
        group: "client",
        does: "cuts a node off from its clients: their requests, its responses, or both wait",
        proof: "connections of clients were held",
        worlds: PROCESSES,
        needs: Needs::Nothing,
        is_certain: false,
    }
    ;
    Recorded {
        name: "recorded",
        group: "recorded",
        does: "what the nemesis of another tool did",
        proof: "that tool said so",
        worlds: &[],
        needs: Needs::AnotherTool,
        is_certain: false,
    }
}

impl FaultKind {
    /// Returns the name in flags and files.
    pub fn name(self) -> &'static str {
        self.declaration().name
    }

    /// Returns the group, which `--nemesis` accepts as well: every cut is a `partition`.
    pub fn group(self) -> &'static str {
        self.declaration().group
    }
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// Error for a name that no kind of fault has.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("no fault is called {0:?}")]
pub struct ParseFaultKind(String);

impl FromStr for FaultKind {
    type Err = ParseFaultKind;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::ALL
            .into_iter()
            .find(|kind| kind.name() == text)
            .ok_or_else(|| ParseFaultKind(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_has_a_name_that_reads_back() {
        for kind in FaultKind::ALL {
            assert_eq!(kind.name().parse(), Ok(kind));
            assert_eq!(serde_json::to_value(kind).expect("a string"), kind.name());
        }
        assert!("partition".parse::<FaultKind>().is_err(), "a group is not a kind");
    }
}
