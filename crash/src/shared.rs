//! What the workers of a crash test share.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use tribunal_world_process::Harness;

use super::plan::CrashPlan;
use super::properties::coverage_shortfall;
use super::results::SearchResults;
use super::series::CrashSeries;
use tribunal_harness::backend::Test;
use tribunal_harness::support::threads::lock;

/// The directory in a run directory with the nodes of the workers.
pub(super) const WORKERS_DIR: &str = "workers";

/// Longest time by which a test extends its default time limit to reach the coverage that a pass needs.
const OVERTIME_MAX: Duration = Duration::from_secs(150);

pub(super) struct SharedSearchState {
    pub test: Test,
    pub plan: CrashPlan,
    pub dir: PathBuf,
    pub began: Instant,
    /// The end of the search. It is set once the system is built.
    pub deadline: OnceLock<Instant>,
    /// Ends all work at once when set.
    pub stop: Arc<AtomicBool>,
    /// True once the first requests of a recording have succeeded.
    pub has_client_worked: AtomicBool,
    /// The reason why they take long.
    pub start_notice: OnceLock<String>,
    /// Takes the errors of the workers.
    pub harness: Harness,
    /// The number of workers that may run, and of those that are trying crash states.
    pub admitted_workers: AtomicUsize,
    pub recovering_workers: AtomicUsize,
    pub series: Arc<CrashSeries>,
    pub workers_max: usize,
    pub results: Mutex<SearchResults>,
}

impl SharedSearchState {
    pub(crate) fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::SeqCst) || self.harness.has_failed()
    }

    pub(crate) fn is_over(&self) -> bool {
        let overtime = self
            .deadline
            .get()
            .and_then(|end| Instant::now().checked_duration_since(*end));
        let Some(overtime) = overtime.filter(|_| !self.is_stopped()) else {
            return self.is_stopped();
        };
        if self.test.spec.config.time_limit.is_some() {
            return true;
        }

        // The default time limit is too short for a node that starts slowly.
        let mut results = lock(&self.results);
        results.overtime = overtime;
        let needs_more = results.findings.is_empty() && coverage_shortfall(&results, &self.plan).is_some();
        !needs_more || overtime >= OVERTIME_MAX
    }

    pub(crate) fn time_left(&self) -> Option<Duration> {
        Some(self.deadline.get()?.saturating_duration_since(Instant::now()))
    }
}
