//! Connects adaptive fault timing to a run: its bounds, and the observations that it waits for.

use std::time::Duration;

use tokio::sync::Notify;
use tribunal_history::NodeId;
use tribunal_nemesis::drive::{AdaptiveTiming, StoreObserver};
use tribunal_world_process::Harness;

use crate::config::spec::TimingBounds;
use crate::execution::Progress;
use crate::execution::recorder::Recorder;

impl TimingBounds {
    /// Returns the timing of a cluster that has just started.
    pub(crate) fn to_adaptive_timing<'a>(self, store: &'a RunObserver<'_>) -> AdaptiveTiming<'a> {
        // A restart does the work of the first start, and also recovers data.
        let recovery = self.recovery.max(store.recorder.since_first_start() * 2);
        AdaptiveTiming::new(store, recovery, self.failover).with_delay_max(self.delay_max)
    }
}

/// The observations of a run in progress.
pub(crate) struct RunObserver<'a> {
    pub recorder: &'a Recorder,
    pub progress: &'a dyn Progress,
    /// A look costs nothing in virtual time, and the moments of the looks are part of what a seed does.
    pub is_simulated: bool,
}

impl StoreObserver for RunObserver<'_> {
    fn leader(&self) -> Option<NodeId> {
        self.recorder.counts().leader.map(|(node, _)| node)
    }

    fn has_acknowledged(&self, since: Duration, except: &[NodeId]) -> bool {
        self.recorder.has_acknowledged_write_since(since, except)
    }

    fn is_starting(&self) -> bool {
        self.recorder.has_starting_node()
    }

    fn events(&self) -> Option<&Notify> {
        (!self.is_simulated).then(|| self.recorder.changes())
    }

    fn notice(&self, text: &str) {
        Harness::current().log(|| tracing::info!("{text}"));
        self.progress.notice(text);
    }
}
