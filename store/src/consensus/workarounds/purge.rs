//! Purges the log after each snapshot.
//!
//! openraft's own policy overwrites a larger purge that still waits for a follower, such as that of a defragmentation.
//! A debug build panics there. A requested purge never replaces a larger one, so the store requests all of them.

use openraft::LogIdOptionExt as _;
use openraft_rt::WatchReceiver as _;
use tribunal_env::Env;

use crate::consensus::node::Node;

/// A purge costs a sync, so it waits until it can remove this many entries, or those between two snapshots.
const BATCH_ENTRIES: u64 = 1_024;

impl<E: Env> Node<E> {
    /// Purges the entries that each new snapshot covers, except those that the settings keep, until consensus stops.
    pub(in crate::consensus) async fn purge_after_snapshots(self) -> Option<()> {
        let raft = self.raft();
        let settings = &self.inner.settings;
        let batch = settings.snapshot_count.clamp(1, BATCH_ENTRIES);

        let mut snapshots = raft.watch_snapshot_progress();
        let mut newest = raft
            .with_raft_state(|state| state.snapshot_meta.last_log_id)
            .await
            .ok()?;
        loop {
            newest = snapshots.wait_until(move |last| *last > newest).await.ok()?;

            let start = raft.metrics().borrow_watched().purged.next_index();
            let end = newest.next_index().saturating_sub(settings.entries_kept);
            if start + batch <= end {
                raft.trigger().purge_log(end - 1).await.ok()?;
            }
        }
    }
}
