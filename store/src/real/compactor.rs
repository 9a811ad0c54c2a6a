//! Automatic compaction, as with etcd's `--auto-compaction-retention`.
//!
//! Source: etcd's documentation, "Maintenance"; `server/etcdserver/api/v3compactor/`.

use std::collections::VecDeque;
use std::time::Duration;

use tribunal_proto::etcdserverpb::CompactionRequest;

use crate::auth::Caller;
use crate::service::{Consensus, Context, KvService};

/// Interval between checks if a number of revisions is kept.
const COUNT_PERIOD: Duration = Duration::from_secs(300);

/// Number of checks within the retention time.
const LOOKS: u32 = 10;

/// The part of the history that is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retention {
    /// Every revision that was the newest one within this time.
    Time(Duration),
    /// This many revisions before the newest one.
    Revisions(i64),
}

/// The revisions seen so far with their times, and the last compacted one.
#[derive(Debug, Default)]
struct RevisionTimeline {
    seen: VecDeque<(Duration, i64)>,
    compacted: i64,
}

impl RevisionTimeline {
    /// Returns the revision to compact now, if there is a new one.
    fn revision_to_compact(&mut self, retention: Retention, now: Duration, revision: i64) -> Option<i64> {
        let due = match retention {
            Retention::Revisions(kept) => revision - kept,
            Retention::Time(kept) => {
                self.seen.push_back((now, revision));
                let mut due = 0;
                while let Some((at, revision)) = self.seen.front().copied().filter(|(at, _)| now - *at >= kept) {
                    debug_assert!(at <= now, "looks are in order");
                    due = revision;
                    self.seen.pop_front();
                }
                due
            }
        };
        (due > self.compacted && due > 0).then(|| {
            self.compacted = due;
            due
        })
    }
}

/// Compacts while this member leads. Never returns.
pub(super) async fn run_auto_compaction<C: Consensus>(
    consensus: C,
    retention: Retention,
    now: impl Fn() -> Duration,
) -> ! {
    let period = match retention {
        Retention::Time(kept) => (kept / LOOKS).max(Duration::from_millis(100)),
        Retention::Revisions(_) => COUNT_PERIOD,
    };
    let kv = KvService::new(consensus.clone());
    let mut past = RevisionTimeline::default();
    loop {
        tokio::time::sleep(period).await;
        let revision = consensus.with_state(|kv| kv.revision().0);
        let due = past.revision_to_compact(retention, now(), revision);
        let status = consensus.status();
        if let Some(revision) = due.filter(|_| status.leader == Some(status.member)) {
            let request = CompactionRequest {
                revision,
                ..CompactionRequest::default()
            };
            // After a failure the next compaction covers this one; another member may have compacted further.
            let _ = kv.compact(Context::of(Caller::Member), request).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periodic_compaction_keeps_revisions_for_retention_time() {
        let mut past = RevisionTimeline::default();
        let kept = Retention::Time(Duration::from_secs(10));
        let due: Vec<_> = (0..6_u64)
            .map(|look| past.revision_to_compact(kept, Duration::from_secs(look * 4), 100 + look as i64))
            .collect();
        assert_eq!(due, [None, None, None, Some(100), Some(101), Some(102)]);
    }

    #[test]
    fn revision_compaction_keeps_configured_count() {
        let mut past = RevisionTimeline::default();
        let mut due = |revision| past.revision_to_compact(Retention::Revisions(1000), Duration::ZERO, revision);
        assert_eq!(
            [due(10), due(1000), due(1500), due(1500), due(1501)],
            [None, None, Some(500), None, Some(501)]
        );
    }
}
