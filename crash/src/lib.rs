//! Crash tests: a node or a cluster is started on many of the states that a crash may leave on its disks.
//!
//! Each worker has nodes of its own. It records a short run, builds crash states from that recording, and recovers from
//! each. It tries only its own recordings, because programs store their paths and addresses in their files. The workers
//! share what they have seen, so that they try different things. A single node is a cluster whose only quorum is itself.
//!
//! Each module uses only those before it:
//!
//! | Modules | Job |
//! |---|---|
//! | `plan` | what the system's settings and promises allow |
//! | `symptom`, `history`, `nodes`, `execution_record` | the parts of one run of the nodes, on recording disks |
//! | `recording`, `failed_state` | the crash states of such a run |
//! | `series` | what the tests of a search pass on to each other |
//! | `explain`, `picture`, `saved`, `finding` | the description and the files of a failure |
//! | `results`, `properties`, `shared` | what the workers have found and covered |
//! | `queue` | decides which state comes next |
//! | `execute`, `evaluate`, `client` | run the nodes once, and pass what that has shown to the evaluator |
//! | `recover`, `tour`, `workload` | what happens in such a run |
//! | `search`, `restart_saved` | the work of a worker, which also reduces the states that fail |
//! | `report` | the verdict |
//!
//! The evaluator gets each recording and each recovery, and at the end the sums of their responses and logs. An exit, a
//! timeout or diverging replicas end an execution at once, and are its symptom unless the evaluator finds a worse one.
//! `search/reduce/` decides which symptoms can be excused.
#![expect(clippy::disallowed_methods, reason = "a crash test runs real processes in real time")]
#![doc(hidden)]

mod client;
mod evaluate;
mod execute;
mod execution_record;
mod explain;
mod failed_state;
mod finding;
mod history;
mod nodes;
mod picture;
mod plan;
mod properties;
mod queue;
mod recording;
mod recover;
mod report;
mod restart_saved;
mod results;
mod saved;
mod search;
mod series;
mod shared;
mod symptom;
#[cfg(test)]
mod tests;
mod tour;
mod workload;

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use futures_util::future::{BoxFuture, LocalBoxFuture};
use tribunal_history::Report;
use tribunal_reports::shell_word;
use tribunal_world_process::Harness;

use self::finding::CrashFinding;
use self::plan::CrashPlan;
use self::results::SearchResults;
pub use self::series::{CrashSeries, FindingSummary};
use self::shared::{SharedSearchState, WORKERS_DIR};
use tribunal_harness::backend::{Test, files};
use tribunal_harness::execution::{Progress, Stage};
use tribunal_harness::output::RunError;
use tribunal_harness::support::job_limit::JobLimit;
use tribunal_harness::support::threads::{block_on, cores, lock, on_threads, run_blocking, run_on_new_thread};
use tribunal_harness::verdict::outcome::ExitPolicy;

const CLUSTERS_PER_CORE_MAX: usize = 4;

/// No worker is added with less time left than this.
const ADMISSION_TIME_MIN: Duration = Duration::from_secs(45);

/// Interval at which the display is refreshed.
const TICK: Duration = Duration::from_millis(100);

impl SharedSearchState {
    /// Runs the workers, and returns when all have ended.
    fn run_workers(&self) {
        if let Some(directory) = &self.test.spec.config.crash_state {
            return self.run_worker(restart_saved::recover_saved_state(self, directory));
        }

        let count = match self.plan.is_cluster {
            true => cores() * CLUSTERS_PER_CORE_MAX,
            false => self.admitted_workers.load(Ordering::SeqCst),
        };
        let numbers = AtomicUsize::new(0);
        on_threads(count.min(self.workers_max), || {
            let number = numbers.fetch_add(1, Ordering::SeqCst);

            // The first worker builds the system while the others wait.
            let may_start = || {
                number == 0 || self.deadline.get().is_some() && number < self.admitted_workers.load(Ordering::SeqCst)
            };
            while !may_start() {
                if self.is_over() {
                    return;
                }
                std::thread::sleep(TICK / 5);
            }
            self.run_worker(search::run_search_worker(self, number));
        });
    }

    fn run_worker(&self, work: impl Future<Output = anyhow::Result<()>>) {
        if let Err(error) = block_on(self.harness.scope(work)) {
            self.harness.report(error);
        }
    }

    /// Adds a worker if the machine is idle although most workers are trying states, as with long election timeouts. Tours
    /// mostly wait, so they say nothing about that.
    fn add_worker_if_idle(&self, limit: &mut JobLimit) {
        let admitted = self.admitted_workers.load(Ordering::SeqCst);
        if self.recovering_workers.load(Ordering::SeqCst) * 3 < admitted * 2 {
            *limit = JobLimit::default();
        } else if self.time_left() > Some(time_needed_by_new_worker(lock(&self.results).longest_recording)) {
            self.admitted_workers
                .fetch_max(limit.current(admitted), Ordering::SeqCst);
        }
    }
}

/// Returns the time that a new worker needs to record a tour and to try some of its states.
fn time_needed_by_new_worker(longest_recording: Duration) -> Duration {
    (2 * longest_recording).max(ADMISSION_TIME_MIN)
}

/// The report of a crash test, its directory, and a summary of each finding.
type CrashTestResult = Result<(Report, PathBuf, Vec<FindingSummary>), RunError>;

/// Runs a crash test, and writes its report. A test of a series has one worker,
/// since its caller decides how many clusters run at once. The future is boxed, so that only this crate compiles it.
pub fn run<'a>(
    test: &'a Test,
    series: Option<Arc<CrashSeries>>,
    policy: &'a ExitPolicy,
    progress: &'a dyn Progress,
    interrupt: BoxFuture<'static, ()>,
) -> LocalBoxFuture<'a, CrashTestResult> {
    Box::pin(run_and_report(test, series, policy, progress, interrupt))
}

async fn run_and_report(
    test: &Test,
    series: Option<Arc<CrashSeries>>,
    policy: &ExitPolicy,
    progress: &dyn Progress,
    mut interrupt: BoxFuture<'static, ()>,
) -> CrashTestResult {
    let (dir, _, digests) = files::create_run_dir(test)?;
    let plan = CrashPlan::from_spec(&test.spec);
    let obstacle = plan.inapplicable_reason(&test.spec);
    let jobs = if series.is_some() {
        Some(1)
    } else {
        test.spec.config.jobs
    };
    let shared = Arc::new(SharedSearchState {
        test: test.clone(),
        plan,
        dir: dir.path().to_owned(),
        began: Instant::now(),
        deadline: OnceLock::new(),
        stop: Arc::new(AtomicBool::new(obstacle.is_some())),
        has_client_worked: AtomicBool::new(false),
        start_notice: OnceLock::new(),
        harness: Harness::default(),
        // A worker waits for its nodes for at least a third of the time.
        admitted_workers: AtomicUsize::new(jobs.unwrap_or((cores() * 3).div_ceil(2))),
        recovering_workers: AtomicUsize::new(0),
        workers_max: jobs.unwrap_or(usize::MAX),
        series: series.unwrap_or_default(),
        results: Mutex::new(SearchResults {
            obstacle,
            ..SearchResults::default()
        }),
    });
    let mut workers = std::pin::pin!(run_blocking({
        let shared = Arc::clone(&shared);
        // The first worker runs on the calling thread, and needs as much stack as the others.
        move || run_on_new_thread(|| shared.run_workers())
    }));

    let mut limit = JobLimit::default();
    let mut is_interrupted = false;
    let mut has_notified = false;
    let ended = loop {
        tokio::select! {
            ended = &mut workers => break ended,
            () = &mut interrupt, if !is_interrupted => is_interrupted = true,
            () = tokio::time::sleep(TICK) => {}
        }
        shared.stop.fetch_or(is_interrupted, Ordering::SeqCst);
        shared.add_worker_if_idle(&mut limit);
        if let Some(notice) = shared.start_notice.get().filter(|_| !has_notified) {
            progress.notice(notice);
            has_notified = true;
        }

        let mut results = lock(&shared.results);
        for headline in results.news.drain(..) {
            progress.notice(&format!("VIOLATED: {headline}"));
        }
        let elapsed = shared
            .time_left()
            .map_or(Duration::ZERO, |left| test.spec.time_limit.saturating_sub(left));
        progress.crash_states(elapsed, results.tried.values().sum(), results.failed);
    };
    if let Err(error) = ended.map_err(std::io::Error::other).flatten() {
        shared
            .harness
            .report(format_args!("a worker of the crash test failed: {error}"));
    }
    progress.stage(Stage::Report);
    digests.wait_for_manifest()?;
    let mut results = std::mem::take(&mut *lock(&shared.results));
    results.findings.sort_by_key(CrashFinding::severity_sort_key);
    let summaries = results.findings.iter().map(CrashFinding::summary).collect();
    lock(&shared.series.symptoms).extend(results.findings.iter().map(|finding| finding.symptom.clone()));

    // The logs explain a node that did not start or has exited.
    if !shared.harness.has_failed() && results.totals.unprovoked_exit.is_none() {
        let workers = dir.path().join(WORKERS_DIR);
        if workers.exists()
            && let Err(error) = std::fs::remove_dir_all(&workers)
        {
            let path = shell_word(&workers.to_string_lossy());
            progress.notice(&format!("cannot remove {path}: {error}"));
        }
    }
    let report = report::write(&shared, results, &dir, policy, is_interrupted)?;
    Ok((report, dir.path().to_owned(), summaries))
}
