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
    /// Name in histories and reports, which never changes. [`FaultKind::name`] is the one for people.
    pub name: &'static str,
    /// The group for drawing schedules. See [`FaultKind::group`].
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
        does: "kills nodes simultaneously (SIGKILL) and restarts them",
        proof: "the process exited",
        worlds: EVERYWHERE,
        needs: Needs::Nothing,
        is_certain: true,
    }
    Pause {
        name: "pause",
        group: "pause",
        does: "suspends a node's process (SIGSTOP) and resumes it (SIGCONT)",
        proof: "the operating system reports the process as stopped",
        worlds: EVERYWHERE,
        needs: Needs::Nothing,
        is_certain: true,
    }
    SlowProcess {
        name: "slow-process",
        group: "load",
        does: "suspends a node's process for most of every 100 ms, as on an overloaded machine",
        proof: "the process was suspended and resumed repeatedly",
        worlds: PROCESSES,
        needs: Needs::Nothing,
        is_certain: true,
    }
    Restart {
        name: "restart",
        group: "restart",
        does: "stops nodes (SIGTERM) and restarts them, one at a time",
        proof: "each node runs in a new process",
        worlds: PROCESSES,
        needs: Needs::Nothing,
        is_certain: true,
    }
    Upgrade {
        name: "upgrade",
        group: "restart",
        does: "restarts a node with another version, on the same data (`--upgrade-to`)",
        proof: "the node runs the other program",
        worlds: PROCESSES,
        needs: Needs::Nothing,
        is_certain: true,
    }
    Isolate {
        name: "isolate",
        group: "partition",
        does: "partitions a node from all others, in both directions",
        proof: "bytes or connections were held on its links in both directions",
        worlds: EVERYWHERE,
        needs: Needs::AnotherNode,
        is_certain: true,
    }
    IsolateInbound {
        name: "isolate-inbound",
        group: "partition",
        does: "blocks traffic to a node; the others still receive its messages",
        proof: "bytes or connections to it were held",
        worlds: EVERYWHERE,
        needs: Needs::AnotherNode,
        is_certain: true,
    }
    IsolateOutbound {
        name: "isolate-outbound",
        group: "partition",
        does: "blocks traffic from a node; it still receives messages from the others",
        proof: "bytes or connections from it were held",
        worlds: EVERYWHERE,
        needs: Needs::AnotherNode,
        is_certain: true,
    }
    Split {
        name: "split",
        group: "partition",
        does: "partitions the nodes into two groups",
        proof: "messages between the groups were blocked",
        worlds: EVERYWHERE,
        needs: Needs::ThreeNodes,
        is_certain: true,
    }
    Bridge {
        name: "bridge",
        group: "partition",
        does: "partitions the nodes into two groups, with one node that reaches both",
        proof: "messages between the groups were blocked",
        worlds: EVERYWHERE,
        needs: Needs::ThreeNodes,
        is_certain: true,
    }
    Ring {
        name: "ring",
        group: "partition",
        does: "lets each node reach only its neighbors in a ring, so each sees a different majority",
        proof: "messages between nodes that are not neighbors were blocked",
        worlds: EVERYWHERE,
        needs: Needs::FourNodes,
        is_certain: true,
    }
    Crash {
        name: "crash",
        group: "kill",
        does: "cuts the power of machines simultaneously, which loses unsynced writes",
        proof: "the node is down",
        worlds: SIMULATED,
        needs: Needs::Nothing,
        is_certain: true,
    }
    CrashAfterPolls {
        name: "crash-after-polls",
        group: "kill",
        does: "crashes nodes at an arbitrary await point, after a random number of task polls",
        proof: "the node crashed at that poll",
        worlds: SIMULATED,
        needs: Needs::Nothing,
        is_certain: false,
    }
    CrashAtPoint {
        name: "crash-at-point",
        group: "kill",
        does: "crashes nodes at a named point in their code",
        proof: "the node crashed at that point",
        worlds: SIMULATED,
        needs: Needs::Points,
        is_certain: false,
    }
    LinkDelay {
        name: "link-delay",
        group: "link",
        does: "delays messages on a node's links",
        proof: "messages were sent on those links",
        worlds: EVERYWHERE,
        needs: Needs::AnotherNode,
        is_certain: true,
    }
    LinkLoss {
        name: "link-loss",
        group: "link",
        does: "drops messages on a node's links; streams retransmit them later",
        proof: "messages were dropped",
        worlds: EVERYWHERE,
        needs: Needs::AnotherNode,
        is_certain: false,
    }
    LinkDuplicate {
        name: "link-duplicate",
        group: "link",
        does: "duplicates calls (RPCs) between a node and its peers",
        proof: "calls were duplicated",
        worlds: SIMULATED,
        needs: Needs::AnotherNode,
        is_certain: false,
    }
    LinkReorder {
        name: "link-reorder",
        group: "link",
        does: "reorders calls on a node's links",
        proof: "calls were reordered",
        worlds: SIMULATED,
        needs: Needs::AnotherNode,
        is_certain: false,
    }
    LinkSlow {
        name: "link-slow",
        group: "link",
        does: "limits the bandwidth of a node's links",
        proof: "messages were sent on those links",
        worlds: EVERYWHERE,
        needs: Needs::AnotherNode,
        is_certain: true,
    }
    LinkHold {
        name: "link-hold",
        group: "link",
        does: "holds messages on a node's links and delivers them when the fault ends",
        proof: "messages were held",
        worlds: EVERYWHERE,
        needs: Needs::AnotherNode,
        is_certain: true,
    }
    LinkRefuse {
        name: "link-refuse",
        group: "link",
        does: "rejects calls on a node's links immediately",
        proof: "calls were rejected",
        worlds: EVERYWHERE,
        needs: Needs::AnotherNode,
        is_certain: false,
    }
    SlowSync {
        name: "slow-sync",
        group: "disk",
        does: "slows down a node's syncs",
        proof: "syncs completed during the fault",
        worlds: EVERYWHERE,
        needs: Needs::Nothing,
        is_certain: false,
    }
    SyncError {
        name: "sync-error",
        group: "disk",
        does: "fails a node's syncs (EIO), so that it stops and is restarted",
        proof: "a sync failed",
        worlds: EVERYWHERE,
        needs: Needs::Nothing,
        is_certain: false,
    }
    WriteError {
        name: "write-error",
        group: "disk",
        does: "fails a node's writes (EIO), so that it stops and is restarted",
        proof: "a write failed",
        worlds: EVERYWHERE,
        needs: Needs::Nothing,
        is_certain: false,
    }
    DiskFull {
        name: "disk-full",
        group: "disk",
        does: "fills a node's disk (ENOSPC)",
        proof: "a write failed for lack of space",
        worlds: EVERYWHERE,
        needs: Needs::Nothing,
        is_certain: false,
    }
    BitRot {
        name: "bit-rot",
        group: "disk",
        does: "flips bits on a node's disk while it is down",
        proof: "bits were flipped",
        worlds: EVERYWHERE,
        needs: Needs::FaultyMinority,
        is_certain: false,
    }
    LatentSector {
        name: "latent-sector",
        group: "disk",
        does: "makes sectors of a node's disk unreadable (EIO) until they are rewritten or repaired",
        proof: "a read failed",
        worlds: EVERYWHERE,
        needs: Needs::FaultyMinority,
        is_certain: false,
    }
    LyingSync {
        name: "lying-sync",
        group: "disk",
        does: "makes a node's syncs succeed without syncing, then cuts its power and replaces it",
        proof: "a sync was skipped",
        worlds: SIMULATED,
        needs: Needs::FaultyMinority,
        is_certain: false,
    }
    WipedFolder {
        name: "wiped-folder",
        group: "folder",
        does: "restarts a node with an empty data directory, as the same member",
        proof: "its data directory was emptied",
        worlds: SIMULATED,
        needs: Needs::FaultyMinority,
        is_certain: false,
    }
    DeletedFiles {
        name: "deleted-files",
        group: "folder",
        does: "restarts a node without its log, its snapshot or its identity",
        proof: "files were deleted",
        worlds: SIMULATED,
        needs: Needs::FaultyMinority,
        is_certain: false,
    }
    CutFile {
        name: "cut-file",
        group: "folder",
        does: "restarts a node with a truncated file",
        proof: "a file was truncated",
        worlds: EVERYWHERE,
        needs: Needs::FaultyMinority,
        is_certain: false,
    }
    OldFiles {
        name: "old-files",
        group: "folder",
        does: "restarts a node with older copies of its log, its snapshot or its identity",
        proof: "files were replaced",
        worlds: EVERYWHERE,
        needs: Needs::FaultyMinority,
        is_certain: false,
    }
    ClockDrift {
        name: "clock-drift",
        group: "clock",
        does: "makes a node's clocks run fast or slow",
        proof: "its clock drifted",
        worlds: EVERYWHERE,
        needs: Needs::Nothing,
        is_certain: true,
    }
    ClockJump {
        name: "clock-jump",
        group: "clock",
        does: "makes a node's clocks jump ahead",
        proof: "its monotonic clock jumped",
        worlds: EVERYWHERE,
        needs: Needs::Nothing,
        is_certain: true,
    }
    WallJump {
        name: "wall-jump",
        group: "clock",
        does: "sets a node's wall clock forward or back",
        proof: "its wall clock moved and its monotonic clock did not",
        worlds: EVERYWHERE,
        needs: Needs::Nothing,
        is_certain: true,
    }
    MemberReplace {
        name: "member-replace",
        group: "membership",
        does: "removes a member, wipes it and adds a new one in its place",
        proof: "the current configuration has the new member and not the old one",
        worlds: EVERYWHERE,
        needs: Needs::AnotherNode,
        is_certain: false,
    }
    MemberGrow {
        name: "member-grow",
        group: "membership",
        does: "adds a member",
        proof: "the current configuration has the member",
        worlds: EVERYWHERE,
        needs: Needs::Spare,
        is_certain: false,
    }
    MemberShrink {
        name: "member-shrink",
        group: "membership",
        does: "removes a member",
        proof: "the current configuration does not have the member",
        worlds: EVERYWHERE,
        needs: Needs::Removable,
        is_certain: false,
    }
    TransferLeader {
        name: "transfer-leader",
        group: "maintenance",
        does: "transfers leadership to a node",
        proof: "that node became the leader",
        worlds: EVERYWHERE,
        needs: Needs::AnotherNode,
        is_certain: false,
    }
    Compact {
        name: "compact",
        group: "maintenance",
        does: "compacts the revision history",
        proof: "the compaction succeeded",
        worlds: EVERYWHERE,
        needs: Needs::Nothing,
        is_certain: false,
    }
    Snapshot {
        name: "snapshot",
        group: "maintenance",
        does: "makes nodes take a snapshot; also called `defragment`, which is the request sent to etcd",
        proof: "the node has a new snapshot",
        worlds: EVERYWHERE,
        needs: Needs::Nothing,
        is_certain: false,
    }
    CutClients {
        name: "cut-clients",
        group: "client",
        does: "partitions a node from its clients by holding requests, responses or both",
        proof: "client connections were held",
        worlds: PROCESSES,
        needs: Needs::Nothing,
        is_certain: false,
    }
    ;
    Recorded {
        name: "recorded",
        group: "recorded",
        does: "a fault injected by another tool",
        proof: "that tool recorded it",
        worlds: &[],
        needs: Needs::AnotherTool,
        is_certain: false,
    }
}

impl FaultKind {
    /// Returns the name in flags and messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::WipedFolder => "wipe-data",
            Self::CutFile => "truncate-file",
            Self::OldFiles => "stale-files",
            Self::WallJump => "wall-clock-jump",
            Self::CutClients => "isolate-clients",
            _ => self.stored_name(),
        }
    }

    /// Returns the name in histories and reports. For a kind that was renamed, it is the old name.
    pub fn stored_name(self) -> &'static str {
        self.declaration().name
    }

    /// Returns the group of kinds that share their turns in a schedule. Seeds depend on these names, so they never change.
    pub fn group(self) -> &'static str {
        self.declaration().group
    }

    /// Returns the group under which the kind is documented. No kind has the name of such a group.
    pub fn listed_group(self) -> &'static str {
        match (self, self.group()) {
            (Self::Kill, _) | (_, "pause" | "load" | "restart") => "process",
            (_, "kill") => "power",
            (_, "folder") => "files",
            (_, group) => group,
        }
    }

    /// Returns every word that selects this kind in a list of faults: its current and old names and groups.
    pub fn selectors(self) -> [&'static str; 4] {
        [self.name(), self.listed_group(), self.stored_name(), self.group()]
    }
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// Error for a name that no kind of fault has.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("{}", crate::names::UnknownName::new("fault", .0, FaultKind::ALL.map(FaultKind::name)).listed_as("faults"))]
pub struct ParseFaultKind(String);

impl FromStr for FaultKind {
    type Err = ParseFaultKind;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::ALL
            .into_iter()
            .find(|kind| [kind.name(), kind.stored_name()].contains(&text))
            .ok_or_else(|| ParseFaultKind(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fault_kind_names_round_trip() {
        for kind in FaultKind::ALL {
            assert_eq!(kind.name().parse(), Ok(kind));
            assert_eq!(kind.stored_name().parse(), Ok(kind));
            assert_eq!(serde_json::to_value(kind).expect("a string"), kind.stored_name());
            assert!(kind.listed_group().parse::<FaultKind>().is_err(), "{kind}");
        }
        assert_eq!(FaultKind::CutFile.stored_name(), "cut-file");
        assert!("partition".parse::<FaultKind>().is_err(), "a group is not a kind");
    }
}
