//! Workarounds for bugs of the pinned version of openraft, all of which its release 0.10.2 fixes.
//!
//! `docs/internals/store.md` lists the bugs that remain. No workaround changes the format of a message or a file.
//!
//! These bugs are prevented as the italics say, and `cargo test -p tribunal-store --test all workarounds::` provokes each:
//!
//! - An old stream sends a later term's commit index, so a follower applies a replaced entry. *The follower ignores
//!   that index.*
//! - The log is purged while a closed stream reads it, so an append has a gap. *The follower rejects the append.*
//! - A declined snapshot is acknowledged before its entries are synced. *A snapshot waits until the log is synced.*
//! - Applying overtakes an accepted snapshot, and panics. *A snapshot waits until openraft has no queued work.*
//! - After a snapshot that ends inside the log, later entries are not applied. *The follower commits its own entries
//!   instead.*
//! - One rejection cancels a pre-vote that a majority grants. *The candidate clears the flag that causes this.*
//! - A snapshot shrinks a pending purge, and a debug build panics. *The store schedules all purges itself.*
//! - Consensus deadlocks if its notification queue fills during a disk stall. *The queue has room for weeks of default
//!   timers.*
//!
//! The store cannot reach the other fixed bugs, as long as each reason in italics holds:
//!
//! - With pipelined appends, a response confirms the wrong request, an old error or stream disturbs a new one, or a
//!   backoff is skipped. *Each stream has one request at a time, on its own task.*
//! - Stale acknowledgments count after a follower's log is reset. *`allow_log_reversion` is off.*
//! - A restarted leader resumes without an election. *`enable_leader_restore` is off.*
//! - Replication ignores the quiet periods after a quorum loss. *`quorum_loss_probe_interval` is not set. The store
//!   has its own [silence](super::peer::silence).*
//! - Slow responses to heartbeats and votes are dropped. *The store extends openraft's timeouts, and sets its own.*
//! - A canceled snapshot transfer continues. *The store stops it at its first pending call.*
//! - `change_membership` skips a new leader's first commit, and mishandles joint memberships. *The store uses it only
//!   for URLs. Voters change one at a time, through `append_membership`.*
//! - A stream keeps a member's old address. *The transport looks up the address for each call.*
//! - A transfer to a learner goes wrong, or a readmitted leader steps down. *Only voters are targets, and removed IDs
//!   never return.*
//! - `initialize` returns before its entry is synced, and invalid memberships are accepted. *Every later vote syncs
//!   that entry too, and the store builds each membership itself.*
//! - A member starts with a state or snapshot that is behind its purged log. *The store rejects such a data
//!   directory.*
//! - A write that a snapshot covers still waits when later entries are applied. *In this version, the purge that ends
//!   the write always comes first.*
//! - Indices, terms and timeouts overflow, or a setting is zero. *Counters have 64 bits, and the flags have ranges.*
//! - Bugs in `as_leader`, `on_leader_change`, `await_ready`, `is_granted_to`, `add_learner`, `client_write_many`,
//!   `Raft::stream_append`, extensions, statistics, backtraces and serialized metrics. *The store does not use them.*
//! - Server metrics omit the shutdown, and watchers or heartbeats repeat an event. *The store waits for the channel
//!   to close, and tolerates duplicates.*
//! - Runtime bugs in `lock_owned`, `DeterministicRng`, `task_local!`, the default `spawn_blocking` and the feature
//!   `single-threaded`. *The store does not use them.*

mod follower;
mod purge;

use openraft::Config;
use openraft::raft::VoteResponse;
use tribunal_env::Env;

pub(super) use self::follower::AppendLock;
use super::types::Types;

/// openraft's main task sends notifications to itself, and deadlocks if timers have filled the channel while it waited
/// for the disk. This many take weeks with the default heartbeat interval. The channel allocates only what it holds.
const NOTIFICATIONS_MAX: u64 = 1 << 28;

/// Returns openraft's default configuration, with the changes that the workarounds need.
pub(super) fn base_config() -> Config {
    Config {
        // Disables openraft's own purges, which `purge` replaces.
        max_in_snapshot_log_to_keep: u64::MAX,
        purge_batch_size: 1,
        notification_channel_size: Some(NOTIFICATIONS_MAX),
        ..Config::default()
    }
}

/// Clears the `committed` flag in the response to a pre-vote.
///
/// If the responder follows the leader that this member has only voted for, openraft takes the flag for a newer vote.
/// It then abandons the round and restarts its timer, so one rejection can outweigh a majority in every round.
pub(super) fn without_committed_flag<E: Env>(mut response: VoteResponse<Types<E>>) -> VoteResponse<Types<E>> {
    response.vote.committed = false;
    response
}
