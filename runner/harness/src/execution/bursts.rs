//! The shape of the load over time. Some bugs need a moment without requests, because the next write repairs the damage.

use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use tribunal_env::{AsyncRuntime as _, Env};
use tribunal_history::NodeId;

use crate::config::settings::values::LoadShape;
use crate::config::spec::RunSpec;
use crate::execution::rate_limit::RateLimit;
use crate::execution::recorder::Recorder;
use crate::support::threads::lock;

/// Time from the start of one burst to the start of the next, in milliseconds.
const PERIODS_MS: Range<u64> = 1_500..4_000;

/// The share of each period in which the clients send requests.
const BURST_SHARE: f64 = 2.0 / 3.0;

/// Interval between two checks of the rate limit.
const RATE_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Tells the clients of a run when to pause, and when a paused node is about to continue.
pub(crate) struct LoadControl {
    recorder: Recorder,
    period_ms: Option<u64>,
    is_resting: AtomicBool,
    resuming: Mutex<Vec<NodeId>>,
    /// False if outages are checked, because a pause would count as one.
    may_pause: bool,
    rate_limit: Option<Mutex<RateLimit>>,
}

impl LoadControl {
    pub(crate) fn new(spec: &RunSpec, recorder: &Recorder) -> Self {
        let has_bursts = spec.config.load == Some(LoadShape::Bursts);
        let peak_rate = spec.clients.rate / if has_bursts { BURST_SHARE } else { 1.0 };
        Self {
            rate_limit: spec.clients.limits.binds_rate.then(|| RateLimit::new(peak_rate).into()),
            recorder: recorder.clone(),
            period_ms: has_bursts.then(|| ChaCha8Rng::seed_from_u64(spec.seed).random_range(PERIODS_MS)),
            is_resting: AtomicBool::new(false),
            resuming: Mutex::default(),
            may_pause: spec.config.max_outage.is_none(),
        }
    }

    /// Returns the rate between the pauses that gives this mean rate.
    pub(crate) fn active_rate(&self, mean: f64) -> f64 {
        self.period_ms.map_or(mean, |_| mean / BURST_SHARE)
    }

    /// Pauses the clients, or lets them continue.
    pub(crate) fn set_clients_paused(&self, is_resting: bool) {
        self.is_resting.store(is_resting, Ordering::Relaxed);
    }

    /// Announces that the pause of these nodes is about to end.
    pub(crate) fn announce_resume(&self, nodes: &[NodeId]) {
        *lock(&self.resuming) = nodes.to_vec();
    }

    /// Returns the nodes of the latest announcement, once.
    pub(crate) fn take_resuming_nodes(&self) -> Vec<NodeId> {
        std::mem::take(&mut lock(&self.resuming))
    }

    pub(crate) fn is_paused(&self) -> bool {
        let now = self.recorder.elapsed().as_millis() as u64;
        let is_between_bursts = |period: u64| (now % period) as f64 >= period as f64 * BURST_SHARE;
        self.may_pause && self.is_resting.load(Ordering::Relaxed) || self.period_ms.is_some_and(is_between_bursts)
    }

    /// Returns true if another request fits into the rate.
    pub(crate) fn has_spare_rate(&self) -> bool {
        self.check_rate(RateLimit::has_spare)
    }

    /// The same for a request that goes before the others.
    pub(crate) fn has_reserved_rate(&self) -> bool {
        self.check_rate(RateLimit::has_reserve)
    }

    pub(crate) async fn wait_for_rate<E: Env>(&self, stop: &AtomicBool) {
        while !self.has_spare_rate() && !stop.load(Ordering::SeqCst) {
            E::Runtime::sleep(RATE_POLL_INTERVAL).await;
        }
    }

    fn check_rate(&self, allows: fn(&RateLimit) -> bool) -> bool {
        self.rate_limit.as_ref().is_none_or(|limit| {
            let mut limit = lock(limit);
            limit.update(self.recorder.elapsed(), self.recorder.invocation_count());
            allows(&limit)
        })
    }
}
