//! Crash tests: one node is started on many of the states that a power failure may leave on its disk.
//!
//! Each worker has a node of its own. It records a short run, builds crash states from that recording,
//! and recovers from each. It tries only its own recordings, because programs store their paths and addresses in their
//! files. The workers share what they have seen, so that they try different things.
//!
//! | Module | Job |
//! |---|---|
//! | `execute` | runs the node once, with a workload or a recovery |
//! | `recording` | turns such a run into crash states and their histories |
//! | `queue` | decides which state comes next |
//! | `search` | the loop of a worker |
//! | `search::reduce` | confirms and reduces a failing state |
//! | `explain`, `properties`, `report` | the findings, the coverage and the verdict |
#![expect(clippy::disallowed_methods, reason = "a crash test runs real processes in real time")]

mod execute;
mod explain;
mod properties;
mod queue;
mod recording;
mod report;
mod search;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use tribunal_history::{Event, Report};
use tribunal_reports::shell_word;
use tribunal_world_process::Harness;
use tribunal_world_process::disk::model::Level;

use self::explain::CrashFinding;
use self::queue::TryCounts;
use self::recording::CrashKind;
use crate::backend::{Test, files};
use crate::execution::{Progress, Stage};
use crate::output::RunError;
use crate::support::threads::{block_on, blocking, cores, lock, on_threads};
use crate::verdict::outcome::ExitPolicy;

/// The directory in a run directory with the nodes of the workers.
const WORKERS_DIR: &str = "workers";

/// Longest time by which a test extends its default time limit to reach the coverage that a pass needs.
const OVERTIME_MAX: Duration = Duration::from_secs(150);

/// Interval at which the display is refreshed.
const TICK: Duration = Duration::from_millis(100);

/// What the workers of a crash test share.
struct SharedSearch {
    test: Test,
    level: Level,
    dir: PathBuf,
    began: Instant,
    /// The end of the search. It is set once the system is built.
    deadline: OnceLock<Instant>,
    /// Ends all work at once when set.
    stop: AtomicBool,
    /// Takes the errors of the workers.
    harness: Harness,
    tries: TryCounts,
    results: Mutex<SearchResults>,
}

/// What the workers have found so far.
#[derive(Default)]
struct SearchResults {
    /// The digests of the states that were tried.
    seen: HashSet<u64>,
    tried: BTreeMap<CrashKind, u64>,
    /// The kinds of crash for which some state or recording was still waiting.
    waiting: BTreeSet<CrashKind>,
    /// Recovered states that had an acknowledged write, and whose reads were checked.
    witnesses: u64,
    /// The numbers of recordings of the workload that were used completely, and only in part.
    whole_recordings: u64,
    truncated_recordings: u64,
    /// The time for which the test went on after its time limit.
    overtime: Duration,
    /// States that recovered only with more time or a new client, and the first problem of the last one.
    retried: (u64, String),
    failed: u64,
    /// States whose check gave no verdict, and the reason for the last one.
    undecided: (u64, String),
    /// The coverage of the workload's recordings, by the kind of the operation before the crash.
    coverage: BTreeMap<String, KindCoverage>,
    findings: Vec<CrashFinding>,
    /// The headlines of findings that have not been displayed yet.
    news: Vec<String>,
    /// The history of the first recording.
    history: Vec<Event>,
    /// The exit of the node during a workload without any fault.
    unprovoked_exit: Option<String>,
}

#[derive(Default)]
struct KindCoverage {
    /// True if a worker's first recording has it. A pass must have tried all of those.
    is_required: bool,
    points: u64,
    points_tried: u64,
    /// An estimate, since it is often too large to count.
    states: f64,
    states_tried: u64,
}

impl SharedSearch {
    fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::SeqCst) || self.harness.has_failed()
    }

    fn is_over(&self) -> bool {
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
        let needs_more = results.findings.is_empty() && properties::shortfall(&results).is_some();
        !needs_more || overtime >= OVERTIME_MAX
    }
}

/// Runs a crash test, and writes its report.
pub(crate) async fn run(
    test: &Test,
    policy: &ExitPolicy,
    progress: &dyn Progress,
    mut interrupt: BoxFuture<'static, ()>,
) -> Result<(Report, PathBuf), RunError> {
    let (dir, _, digests) = files::begin(test)?;
    let is_ext4 = test.spec.config.filesystem.as_deref() == Some("ext4");
    let shared = Arc::new(SharedSearch {
        test: test.clone(),
        level: if is_ext4 { Level::Ext4 } else { Level::Posix },
        dir: dir.path().to_owned(),
        began: Instant::now(),
        deadline: OnceLock::new(),
        stop: AtomicBool::new(false),
        harness: Harness::default(),
        tries: TryCounts::default(),
        results: Mutex::default(),
    });
    let mut workers = std::pin::pin!(blocking({
        let (shared, numbers) = (Arc::clone(&shared), AtomicUsize::new(0));
        move || {
            // A worker waits for its node for about a third of the time.
            on_threads((cores() * 3).div_ceil(2), || {
                let work = search::work(&shared, numbers.fetch_add(1, Ordering::SeqCst));
                if let Err(error) = block_on(shared.harness.scope(work)) {
                    shared.harness.report(error);
                }
            })
        }
    }));
    let mut is_interrupted = false;
    let ended = loop {
        tokio::select! {
            ended = &mut workers => break ended,
            () = &mut interrupt, if !is_interrupted => is_interrupted = true,
            () = tokio::time::sleep(TICK) => {}
        }
        shared.stop.fetch_or(is_interrupted, Ordering::SeqCst);
        let mut results = lock(&shared.results);
        for headline in results.news.drain(..) {
            progress.notice(&format!("VIOLATED: {headline}"));
        }
        let left = shared
            .deadline
            .get()
            .map(|end| end.saturating_duration_since(Instant::now()));
        let elapsed = left.map_or(Duration::ZERO, |left| test.spec.time_limit.saturating_sub(left));
        progress.crash_states(elapsed, results.tried.values().sum(), results.failed);
    };
    if let Err(error) = ended {
        shared
            .harness
            .report(format_args!("a worker of the crash test failed: {error}"));
    }
    progress.stage(Stage::Report);
    digests.end()?;
    let results = std::mem::take(&mut *lock(&shared.results));
    // The logs explain a node that did not start or has exited.
    if !shared.harness.has_failed() && results.unprovoked_exit.is_none() {
        let workers = dir.path().join(WORKERS_DIR);
        if let Err(error) = std::fs::remove_dir_all(&workers) {
            let path = shell_word(&workers.to_string_lossy());
            progress.notice(&format!("cannot remove {path}: {error}"));
        }
    }
    let report = report::write(&shared, results, &dir, policy, is_interrupted)?;
    Ok((report, dir.path().to_owned()))
}
