//! Workarounds for bugs of the pinned version of openraft, all of which its release 0.10.2 fixes.
//!
//! `docs/store/openraft.md` lists those fixes. No workaround changes the format of a message or a file.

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
