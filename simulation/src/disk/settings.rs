//! Faults and delays of a disk.

use std::time::Duration;

use crate::random::Delay;

/// Behavior of a node's disk. Each probability has its own random stream, so that changing one does not affect the
/// others.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct DiskSettings {
    /// Duration of `sync_data` and `sync_dir`.
    pub sync: Delay,
    /// Duration of a read; without a delay, it completes immediately.
    pub read: Delay,
    /// Duration of a write or a name change; without a delay, it completes immediately.
    pub write: Delay,
    /// Probability that a read fails (EIO).
    pub read_errors: f64,
    /// Probability that a write, truncation, rename, removal or creation fails (EIO) without effect.
    pub write_errors: f64,
    /// Probability that a sync fails (EIO). Its data is then durable only in part, and the rest never will be unless it
    /// is written again, as in Linux.
    pub sync_errors: f64,
    /// Probability that a sync reports success and does nothing.
    pub lying_syncs: f64,
    /// Probability that a read finds a bit flipped permanently.
    pub bit_rot: f64,
    /// Probability that a read finds a sector that is unreadable (EIO) until it is written again.
    pub latent_sector_errors: f64,
    /// Capacity in bytes; a write beyond it fails (ENOSPC). None for no limit.
    pub capacity: Option<u64>,
    /// Effects of a power loss on unsynced writes.
    pub unsynced: UnsyncedWeights,
}

impl Default for DiskSettings {
    /// A healthy disk with some slow syncs; a crash may leave any state that is allowed.
    fn default() -> Self {
        Self {
            sync: Delay {
                min: Duration::from_micros(200),
                max: Duration::from_millis(4),
                tail_chance: 0.02,
                tail_max: Duration::from_millis(100),
            },
            read: Delay::NONE,
            write: Delay::NONE,
            read_errors: 0.0,
            write_errors: 0.0,
            sync_errors: 0.0,
            lying_syncs: 0.0,
            bit_rot: 0.0,
            latent_sector_errors: 0.0,
            capacity: None,
            unsynced: UnsyncedWeights::default(),
        }
    }
}

/// Weights for the fate of a file's unsynced writes. If all are 0, the writes are lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnsyncedWeights {
    /// All writes are lost.
    pub lost: u32,
    /// The first writes survive, and the next one up to some sector.
    pub prefix: u32,
    /// Any sectors of any writes survive: the disk wrote them in an order of its own.
    pub reordered: u32,
    /// All writes survive.
    pub kept: u32,
}

impl Default for UnsyncedWeights {
    fn default() -> Self {
        Self {
            lost: 3,
            prefix: 3,
            reordered: 3,
            kept: 1,
        }
    }
}

impl UnsyncedWeights {
    /// All unsynced writes are lost.
    pub const LOST: Self = Self {
        lost: 1,
        prefix: 0,
        reordered: 0,
        kept: 0,
    };
}

/// Counters of a node's disk, for coverage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskCounters {
    /// Syncs that succeeded.
    pub syncs: u64,
    /// Syncs that reported success and did nothing.
    pub lying_syncs: u64,
    /// Syncs that failed.
    pub sync_errors: u64,
    /// Reads that failed, for any reason.
    pub read_errors: u64,
    /// Writes and name changes that failed with EIO.
    pub write_errors: u64,
    /// Writes that failed for lack of space.
    pub full: u64,
    /// Bits flipped.
    pub bits_flipped: u64,
    /// Files that had unsynced writes at a power loss.
    pub crashes_with_unsynced: u64,
    /// Unsynced writes that survived a power loss only in part.
    pub torn_writes: u64,
    /// Creations, renames and removals that a power loss undid.
    pub names_lost: u64,
}
