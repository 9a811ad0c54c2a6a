//! Fault points: named points in the store where a crash or a delay is interesting.
//!
//! Most of a node's time is uneventful: a crash between two heartbeats proves little. The critical moments are short,
//! between a write and its sync, or between an event and the response that depends on it. Each has a name here, and the
//! code calls `maybe_crash` or `linger` there. In simulation a node can be made to crash at a point
//! (`tribunal_simulation::World::crash_at`), and a lingering point sometimes adds a delay ([`Env::buggify`]), so that
//! other nodes can act meanwhile. Outside of simulation a point costs one call that returns `false`.
//!
//! No lock is held at any point.

use std::time::Duration;

use rand_chacha::rand_core::Rng as _;
use tribunal_env::{AsyncRuntime, Clock as _, Env, Purpose, Stream};
use xxhash_rust::xxh3::xxh3_64;

/// A fault point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Point {
    /// The point's name: the component, its operation, and the moment.
    pub name: &'static str,
    /// True if the point may add a delay.
    pub lingers: bool,
    /// True if a node passes the point less than about once a minute, so that a test may have to provoke it.
    pub is_rare: bool,
    /// True if only a starting node passes the point, so a test must end the previous incarnation.
    pub is_of_recovery: bool,
    /// The state that a crash leaves.
    pub leaves: &'static str,
}

impl Point {
    const fn rare(self) -> Self {
        Self { is_rare: true, ..self }
    }

    const fn during_recovery(self) -> Self {
        Self {
            is_of_recovery: true,
            ..self
        }
    }
}

const fn crash_point(name: &'static str, leaves: &'static str) -> Point {
    Point {
        name,
        lingers: false,
        is_rare: false,
        is_of_recovery: false,
        leaves,
    }
}

const fn crash_or_delay_point(name: &'static str, leaves: &'static str) -> Point {
    Point {
        lingers: true,
        ..crash_point(name, leaves)
    }
}

/// Entries are written but not synced, and not acknowledged.
pub const APPEND_BEFORE_SYNC: Point = crash_or_delay_point(
    "wal.append.before-sync",
    "unacknowledged entries that may be lost, torn or intact",
);
/// Entries are durable, but consensus does not know yet.
pub(crate) const APPEND_AFTER_SYNC: Point = crash_point(
    "wal.append.after-sync",
    "durable entries that were never acknowledged, which a new leader may have replaced",
);
/// A vote is written but not synced.
pub(crate) const VOTE_BEFORE_SYNC: Point =
    crash_or_delay_point("wal.vote.before-sync", "a vote that was not sent yet, and may be lost");
/// A vote is durable but not answered.
pub(crate) const VOTE_AFTER_SYNC: Point = crash_point(
    "wal.vote.after-sync",
    "a durable vote that the candidate never receives",
);
/// A truncation is written but not synced.
pub(crate) const TRUNCATE_BEFORE_SYNC: Point = crash_or_delay_point(
    "log.truncate.before-sync",
    "entries that conflict with the leader's log, and may not be truncated",
)
.rare();
/// A truncation is durable, but the replacing entries are not written.
pub(crate) const TRUNCATE_AFTER_SYNC: Point = crash_point(
    "log.truncate.after-sync",
    "a truncated log without the entries that replace its end",
)
.rare();
/// A purge is written but not synced.
pub(crate) const PURGE_BEFORE_SYNC: Point = crash_or_delay_point(
    "wal.purge.before-sync",
    "entries that a snapshot covers, which may not be purged",
)
.rare();
/// A purge is durable, but the segments that it empties still exist.
pub(crate) const PURGE_BEFORE_REMOVE: Point =
    crash_point("wal.purge.before-remove", "log segments that are no longer needed").rare();
/// A segment is removed, but its directory is not synced.
pub(crate) const PURGE_BEFORE_DIR_SYNC: Point =
    crash_point("wal.purge.before-dir-sync", "a deleted log segment that may reappear").rare();
/// A new segment is synced, but its directory is not: the file may vanish.
pub(crate) const SEGMENT_BEFORE_DIR_SYNC: Point = crash_point(
    "wal.segment.before-dir-sync",
    "a new log segment that may be lost with its entries",
);
/// A new segment exists and contains only its head.
pub(crate) const SEGMENT_AFTER_DIR_SYNC: Point = crash_point("wal.segment.after-dir-sync", "an empty last segment");
/// Recovery has found a torn batch and is about to remove it.
pub(crate) const RECOVERY_BEFORE_REPAIR: Point = crash_point(
    "wal.recovery.before-repair",
    "a torn batch that the next recovery must check again",
)
.rare()
.during_recovery();
/// A snapshot's file is written but not synced.
pub(crate) const SNAPSHOT_SAVE_BEFORE_SYNC: Point = crash_or_delay_point(
    "snapshot.save.before-sync",
    "a temporary snapshot file that may be incomplete",
);
/// A snapshot's file is durable under its temporary name.
pub(crate) const SNAPSHOT_SAVE_BEFORE_RENAME: Point = crash_point(
    "snapshot.save.before-rename",
    "a complete snapshot under its temporary name",
);
/// A snapshot has its final name, which is not durable yet.
pub(crate) const SNAPSHOT_SAVE_BEFORE_DIR_SYNC: Point = crash_point(
    "snapshot.save.before-dir-sync",
    "a snapshot that may revert to its temporary name",
);
/// A snapshot is durable, but the previous one still exists.
pub(crate) const SNAPSHOT_SAVE_BEFORE_REMOVE: Point = crash_point("snapshot.save.before-remove", "two snapshots");
/// The state is frozen for a snapshot; entries are still applied meanwhile.
pub const SNAPSHOT_BUILD_FROZEN: Point = crash_or_delay_point(
    "snapshot.build.frozen",
    "no trace of the snapshot, which is built again",
)
.rare();
/// A snapshot was received from the leader but is not saved.
pub(crate) const SNAPSHOT_INSTALL_BEFORE_SAVE: Point =
    crash_or_delay_point("snapshot.install.before-save", "a member that still lags").rare();
/// A snapshot from the leader is saved, but the log and the state are old.
pub(crate) const SNAPSHOT_INSTALL_AFTER_SAVE: Point =
    crash_or_delay_point("snapshot.install.after-save", "a snapshot that is ahead of the log").rare();
/// A snapshot from the leader is installed, but the old log is not purged.
pub(crate) const SNAPSHOT_INSTALL_BEFORE_PURGE: Point = crash_point(
    "snapshot.install.before-purge",
    "a log that ends before the snapshot, or conflicts with it",
)
.rare();
/// A commit point is known but not sent to the log's writer yet.
pub(crate) const COMMIT_BEFORE_WRITE: Point = crash_point(
    "log.commit.before-write",
    "committed entries that this node has not recorded as committed",
);
/// An entry is committed but not applied.
pub(crate) const APPLY_BEFORE: Point =
    crash_or_delay_point("machine.apply.before", "committed entries that are not applied yet");
/// An entry is applied, but its proposer has no response yet.
pub(crate) const APPLY_BEFORE_REPLY: Point = crash_point(
    "machine.apply.before-reply",
    "an applied write whose client gets no response",
);
/// A write is applied and its evidence is written, but its client has no response yet.
pub(crate) const WRITE_BEFORE_REPLY: Point = crash_or_delay_point(
    "write.before-reply",
    "a recorded acknowledgment that no client received",
);
/// A follower is about to forward a write.
pub(crate) const WRITE_BEFORE_FORWARD: Point =
    crash_or_delay_point("write.before-forward", "a write that never reached the leader");
/// A quorum has confirmed the leader, but the read has not begun.
pub(crate) const READ_AFTER_CONFIRMATION: Point =
    crash_or_delay_point("read.after-confirmation", "a confirmed read without a response");
/// Another member's call is executed, but the response is not sent.
pub(crate) const PEER_BEFORE_ANSWER: Point = crash_or_delay_point(
    "peer.before-answer",
    "a peer's request that was executed but gets no response",
);

/// All points.
pub const ALL: [Point; 27] = [
    APPEND_BEFORE_SYNC,
    APPEND_AFTER_SYNC,
    VOTE_BEFORE_SYNC,
    VOTE_AFTER_SYNC,
    TRUNCATE_BEFORE_SYNC,
    TRUNCATE_AFTER_SYNC,
    PURGE_BEFORE_SYNC,
    PURGE_BEFORE_REMOVE,
    PURGE_BEFORE_DIR_SYNC,
    SEGMENT_BEFORE_DIR_SYNC,
    SEGMENT_AFTER_DIR_SYNC,
    RECOVERY_BEFORE_REPAIR,
    SNAPSHOT_SAVE_BEFORE_SYNC,
    SNAPSHOT_SAVE_BEFORE_RENAME,
    SNAPSHOT_SAVE_BEFORE_DIR_SYNC,
    SNAPSHOT_SAVE_BEFORE_REMOVE,
    SNAPSHOT_BUILD_FROZEN,
    SNAPSHOT_INSTALL_BEFORE_SAVE,
    SNAPSHOT_INSTALL_AFTER_SAVE,
    SNAPSHOT_INSTALL_BEFORE_PURGE,
    COMMIT_BEFORE_WRITE,
    APPLY_BEFORE,
    APPLY_BEFORE_REPLY,
    WRITE_BEFORE_REPLY,
    WRITE_BEFORE_FORWARD,
    READ_AFTER_CONFIRMATION,
    PEER_BEFORE_ANSWER,
];

/// Returns the point with this name.
pub fn named(name: &str) -> Option<Point> {
    ALL.into_iter().find(|point| point.name == name)
}

/// Maximum delay at a point. It is about the time between two heartbeats: long enough for another node to act, short
/// enough not to depose a leader by itself.
pub(crate) const LINGERS_MAX: Duration = Duration::from_millis(100);

/// Passes a point where a node may crash.
pub(crate) fn maybe_crash<E: Env>(env: &E, point: Point) {
    debug_assert!(!point.lingers, "{} lingers", point.name);
    // If the node crashes here, this does not return; otherwise there is nothing to do.
    let _ = env.buggify(point.name);
}

/// Passes a point where a node may crash or be delayed.
pub(crate) async fn maybe_crash_or_delay<E: Env>(env: &E, point: Point) {
    debug_assert!(point.lingers, "{} does not linger", point.name);
    if env.buggify(point.name) {
        let now = env.clock().monotonic();
        let mut rng = env.rng(Stream {
            purpose: Purpose::Buggify,
            a: xxh3_64(point.name.as_bytes()),
            b: u64::try_from(now.as_nanos()).unwrap_or(u64::MAX),
        });
        // The modulo bias is negligible.
        let thousandths = rng.next_u32() % 1_000 + 1;
        E::Runtime::sleep(LINGERS_MAX * thousandths / 1_000).await;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn point_names_are_unique_and_round_trip() {
        let names: BTreeSet<_> = ALL.iter().map(|point| point.name).collect();
        assert_eq!(names.len(), ALL.len());
        for point in ALL {
            assert_eq!(named(point.name), Some(point));
        }
        assert_eq!(named("wal.append.before-lunch"), None);
    }
}
