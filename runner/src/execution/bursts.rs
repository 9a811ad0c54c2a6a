//! The shape of the load over time. Some bugs need a moment without requests, because the next write repairs the damage.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use crate::config::settings::values::LoadShape;
use crate::config::spec::RunSpec;
use crate::execution::recorder::Recorder;

/// Time from the start of one burst to the start of the next, in milliseconds.
const PERIODS_MS: Range<u64> = 1_500..4_000;

/// The share of each period in which the clients send requests.
const BURST_SHARE: f64 = 2.0 / 3.0;

/// Tells the clients of a run when to pause.
pub(crate) struct LoadControl {
    recorder: Recorder,
    period_ms: Option<u64>,
    paused_until_ms: AtomicU64,
    /// False if outages are checked, because a pause would count as one.
    may_pause: bool,
}

impl LoadControl {
    pub fn new(spec: &RunSpec, recorder: &Recorder) -> Self {
        let has_bursts = spec.config.load == Some(LoadShape::Bursts);
        Self {
            recorder: recorder.clone(),
            period_ms: has_bursts.then(|| ChaCha8Rng::seed_from_u64(spec.seed).random_range(PERIODS_MS)),
            paused_until_ms: AtomicU64::new(0),
            may_pause: spec.config.max_outage.is_none(),
        }
    }

    /// Returns the rate between the pauses that gives this mean rate.
    pub fn active_rate(&self, mean: f64) -> f64 {
        self.period_ms.map_or(mean, |_| mean / BURST_SHARE)
    }

    /// Pauses the clients from now on. The pause ends without another call, so no error can leave the clients paused.
    pub fn pause_for(&self, time: Duration) {
        let until = self.recorder.elapsed() + time;
        self.paused_until_ms.store(until.as_millis() as u64, Ordering::Relaxed);
    }

    pub fn is_paused(&self) -> bool {
        let now = self.recorder.elapsed().as_millis() as u64;
        let is_between_bursts = |period: u64| (now % period) as f64 >= period as f64 * BURST_SHARE;
        self.may_pause && now < self.paused_until_ms.load(Ordering::Relaxed)
            || self.period_ms.is_some_and(is_between_bursts)
    }
}
