//! Keeps memory and disk proportional to the live data.
//!
//! Compacted versions are freed in the background. The snapshot and the log after it hold everything that was written
//! since the snapshot, whether it is still live or not. Once that is more than twice the live data, the member saves a
//! new snapshot. Each snapshot therefore frees at least as many bytes as it writes. The entries that stay in the log
//! for slow followers are limited in bytes too.

use std::time::Duration;

use futures_util::future::join;
use openraft_rt::{AsyncRuntime as _, WatchReceiver as _};
use tribunal_env::Env;

use crate::consensus::node::Node;
use crate::kv::ReclaimProgress;

/// Interval at which a pending snapshot, purge or view is checked.
const POLL_PERIOD: Duration = Duration::from_millis(20);

/// Limits on the size of the log.
#[derive(Clone, Copy, Debug)]
pub(in crate::consensus) struct LogLimits {
    /// The smallest amount that is worth freeing. The disk is freed one segment at a time.
    unit_bytes: u64,
}

impl LogLimits {
    pub(crate) fn new(segment_bytes: u64) -> Self {
        Self {
            unit_bytes: segment_bytes.max(1 << 20),
        }
    }

    /// Returns true if a new snapshot should replace `stored_bytes` of snapshot and log.
    pub(crate) fn needs_snapshot(self, stored_bytes: u64, live_bytes: u64) -> bool {
        stored_bytes > 2 * (live_bytes + self.unit_bytes)
    }

    /// Returns how many bytes of applied entries stay in memory. A follower that is further behind is served from the disk.
    pub(crate) fn cached_bytes(self) -> u64 {
        self.unit_bytes
    }

    /// Returns how many bytes of entries may stay in the log before a snapshot. A follower that needs more receives the
    /// snapshot, which is then not much larger.
    pub(crate) fn kept_bytes(self, live_bytes: u64) -> u64 {
        self.unit_bytes.max(live_bytes / 2)
    }
}

impl<E: Env> Node<E> {
    /// Frees memory and disk whenever the state machine reports that there is something to free.
    pub(in crate::consensus) async fn free_space(&self) {
        let signal = self.inner.machine.space_signal();
        let memory = async {
            let mut seen = 0;
            while let Ok(number) = signal.wait_until_at_least(seen + 1).await {
                seen = number;
                self.reclaim_compacted(Duration::MAX).await;
            }
        };
        let disk = async {
            let mut seen = 0;
            while let Ok(number) = signal.wait_until_at_least(seen + 1).await {
                seen = number;
                self.trim_log().await;
            }
        };
        join(memory, disk).await;
    }

    /// Frees all compacted versions, in steps. Waits until `deadline` for views that still read them.
    pub(in crate::consensus) async fn reclaim_compacted(&self, deadline: Duration) {
        loop {
            match self.inner.machine.reclaim_compacted() {
                ReclaimProgress::Part => self.env().yield_now().await,
                ReclaimProgress::Blocked if self.now() < deadline => E::Runtime::sleep(POLL_PERIOD).await,
                ReclaimProgress::Blocked | ReclaimProgress::All => return,
            }
        }
    }

    /// Saves snapshots and purges entries until the log is within its limits, or consensus stops.
    async fn trim_log(&self) -> Option<()> {
        let machine = &self.inner.machine;
        loop {
            if let Some(upto) = machine.purge_point() {
                // openraft postpones a purge while it sends those entries. Another snapshot would free nothing
                // meanwhile.
                let deadline = self.now() + self.inner.settings.election;
                let mut is_requested = false;
                while self.now() < deadline {
                    let (covered, purged) = {
                        let metrics = self.raft().metrics();
                        let metrics = metrics.borrow_watched();
                        metrics.running_state.as_ref().ok()?;
                        (metrics.snapshot, metrics.purged)
                    };
                    if purged.is_some_and(|last| last.index >= upto) {
                        break;
                    }
                    if !is_requested && covered.is_some_and(|last| last.index >= upto) {
                        self.raft().trigger().purge_log(upto).await.ok()?;
                        is_requested = true;
                    }
                    E::Runtime::sleep(POLL_PERIOD).await;
                }
            } else if !machine.needs_snapshot() {
                return Some(());
            }
            // openraft ignores the request while it builds another snapshot, so the loop repeats it.
            if machine.needs_snapshot() {
                self.raft().trigger().snapshot().await.ok()?;
            }
            E::Runtime::sleep(POLL_PERIOD).await;
        }
    }
}
