//! openraft's configuration, derived from a member's settings.

use std::time::Duration;

use openraft::{Config, ConfigError, SnapshotPolicy};

use super::settings::NodeSettings;

/// A purge costs a sync, so it waits until it can remove this many entries, or those between two snapshots.
const PURGE_BATCH_ENTRIES: u64 = 1_024;

pub(super) fn raft_config(settings: &NodeSettings) -> Result<Config, ConfigError> {
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    // In openraft a follower stands for election when it has had no heartbeat for the leader's lease (the maximum) and
    // a random time from [minimum, maximum). That makes 1.5 to 2 election timeouts in all.
    let election_timeout_max = millis(settings.election);
    Config {
        cluster_name: settings.token.clone(),
        heartbeat_interval: millis(settings.heartbeat),
        election_timeout_min: election_timeout_max / 2,
        election_timeout_max,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(settings.snapshot_count),
        max_in_snapshot_log_to_keep: settings.entries_kept,
        purge_batch_size: settings.snapshot_count.clamp(1, PURGE_BATCH_ENTRIES),
        // A member that returns from a partition must not depose a healthy leader.
        enable_pre_vote: Some(true),
        // By default a restarted leader stands at once, without a pre-vote, and so deposes its successor.
        enable_leader_restore: Some(false),
        // A follower whose log has shrunk has lost acknowledged entries, and must not be repaired silently.
        allow_log_reversion: Some(false),
        ..Config::default()
    }
    .validate()
}
