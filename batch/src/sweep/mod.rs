//! Sweeps: runs the bundled store in virtual time, seed after seed.
//!
//! Each job is a process of the `tribunal` program that runs one seed after the other and keeps nothing. A seed that
//! does not pass is run again in a process of its own, which must end in the same way and writes the run directory.
//! Jobs share nothing, so a seed that kills its process affects no other seed.
#![expect(clippy::disallowed_methods, reason = "an interruption comes in real time")]

mod old_copies;
mod process;
mod restores;
mod scenario;
mod seed;
mod slow_links;
mod totals;

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tribunal_history::report::RunOutcome;
use tribunal_history::{CampaignSummary, FailingSeed, SweepSummary};
use tribunal_reports::campaign::Notes;

use self::process::Worker;
#[doc(hidden)]
pub use self::scenario::Scenario;
#[doc(hidden)]
pub use self::seed::{SeedResult, run_seed};
use self::totals::SweepTotals;
use crate::batch::record::RunRecord;
use crate::batch::{Batch, FinishedTest, StopRule, TestSource};
use tribunal_harness::config::settings::CoverageFlags;
use tribunal_harness::output::RunError;
use tribunal_harness::output::run_dir::RunDir;
use tribunal_harness::support::threads::{cores, lock};
use tribunal_harness::verdict::outcome::ExitPolicy;
use tribunal_harness::verdict::untested::CoverageGap;

/// Largest number of seeds with a run directory of their own; other failing seeds can be run again by their number.
const DIRS_MAX: usize = 50;

/// Time that Ctrl-C may take to reach the sweep after it has reached a job.
const TICK: Duration = Duration::from_millis(100);

/// The settings of a sweep.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Sweep {
    /// The seeds to run.
    pub seeds: RangeInclusive<u64>,
    /// The flags of `tribunal simulate` for each run, such as `--nodes=3`.
    pub flags: Vec<String>,
    /// Time after which no more seeds are started.
    pub budget: Option<Duration>,
    /// Stop at the first seed that fails. The seeds before it are still run.
    pub fail_fast: bool,
    /// Stop after this number of failing seeds.
    pub stop_after: Option<u64>,
    /// Number of processes that run seeds. The default is one for each core.
    pub jobs: usize,
    /// Directory for the run directories of failing seeds.
    pub runs_dir: PathBuf,
    /// The policy for the exit code in the summary.
    pub policy: ExitPolicy,
    allowed: Vec<CoverageGap>,
}

/// Receives the totals of a sweep several times a second, and with each seed that did not pass.
pub(crate) type OnProgress<'a> = &'a (dyn Fn(&SweepSummary, Option<&FailingSeed>) + Sync);

impl Sweep {
    /// Creates a sweep over these seeds, with default settings.
    pub fn new(seeds: RangeInclusive<u64>) -> Self {
        Self {
            seeds,
            flags: Vec::new(),
            budget: None,
            fail_fast: false,
            stop_after: None,
            jobs: cores(),
            runs_dir: "runs".into(),
            policy: ExitPolicy::default(),
            allowed: Vec::new(),
        }
    }

    /// Lets each seed, and the sweep as a whole, pass despite the gaps that `flags` allow.
    pub fn allow_untested(&mut self, flags: &CoverageFlags) {
        self.allowed.clone_from(&flags.allow_untested);
        self.flags
            .extend(self.allowed.iter().map(|gap| format!("--allow-untested={}", gap.id())));
    }

    /// Runs the seeds until there are none left, the budget is used up, or `interrupted` is set. Returns its statistics, and
    /// the summary that every batch has.
    pub fn run(&self, interrupted: &AtomicBool, on_progress: OnProgress<'_>) -> (SweepSummary, CampaignSummary) {
        let workers = Workers {
            settings: self,
            interrupted,
            dirs: AtomicUsize::new(0),
            processes: Mutex::default(),
        };
        let mut source = SeedSource {
            workers: &workers,
            seeds: self.seeds.clone(),
            totals: SweepTotals::new(self),
            on_progress,
        };
        let failures_max = if self.fail_fast { Some(1) } else { self.stop_after };
        let batch = Batch {
            budget: self.budget,
            stop: failures_max.map_or(StopRule::Never, StopRule::AfterViolations),
            broken_starts_max: None,
            interrupted,
        };

        let idle = Mutex::new(Vec::new());
        let Ok(totals) = batch.run(&mut source, |seed, _| {
            // A process that has died is not put back, so the next seed replaces it.
            let reused = lock(&idle).pop();
            let mut worker = reused.map_or_else(|| Worker::start(&workers, None), Ok)?;
            let result = worker.run(*seed)?;
            lock(&idle).push(worker);
            let failing = workers.rerun_failing_seed(&result);
            Ok((result, failing))
        });
        let is_interrupted = workers.is_interrupted() || totals.count(RunOutcome::Interrupted) > 0;
        source.totals.finish(is_interrupted)
    }

    /// Writes the reports of a sweep into a new directory, and returns it.
    ///
    /// # Errors
    /// Returns an error if they cannot be written.
    pub fn write_reports(&self, statistics: &SweepSummary, summary: &CampaignSummary) -> Result<PathBuf, RunError> {
        let dir = RunDir::create(&self.runs_dir, &summary.name, &summary.started, *self.seeds.start())?;

        let undecided = statistics.undecided.iter().take(DIRS_MAX);
        let mut notes = Notes::default();
        notes.add_section(
            "Seeds without a verdict",
            undecided.map(|one| format!("{}: {}", one.seed, one.headline)).collect(),
        );
        tribunal_reports::campaign::write(dir.path(), summary, &notes).map_err(RunError::write(dir.path()))?;
        Ok(dir.path().to_owned())
    }
}

/// The seeds of a sweep, and the sums of their results.
struct SeedSource<'a> {
    workers: &'a Workers<'a>,
    seeds: RangeInclusive<u64>,
    totals: SweepTotals<'a>,
    on_progress: OnProgress<'a>,
}

impl TestSource for SeedSource<'_> {
    type Test = u64;
    type Output = anyhow::Result<(SeedResult, Option<FailingSeed>)>;
    type Error = !;

    fn next(&mut self, _: Duration) -> Result<Option<u64>, !> {
        Ok(self.seeds.next())
    }

    fn finish(&mut self, ended: FinishedTest<u64, Self::Output>) -> Result<Option<RunOutcome>, !> {
        let (mut run, failing) = match ended.output {
            // A seed that was cut short proves nothing.
            Ok((result, _)) if result.outcome() == RunOutcome::Interrupted => return Ok(Some(RunOutcome::Interrupted)),
            Err(_) if self.workers.is_interrupted_after_grace() => return Ok(Some(RunOutcome::Interrupted)),
            Ok((result, failing)) => {
                self.totals.count(&result);
                (result.run, failing)
            }
            Err(error) => (
                RunRecord::of_harness_error(&error.to_string()),
                Some(new_failing_seed(ended.test, error.to_string())),
            ),
        };
        run.seed = ended.test;
        run.took_ms = ended.took.as_millis() as u64;

        if failing.is_some() {
            (self.on_progress)(&self.totals.statistics, failing.as_ref());
        }
        let outcome = run.outcome;
        self.totals.add(run, failing);
        Ok(Some(outcome))
    }

    fn jobs(&mut self, _: usize) -> usize {
        (self.on_progress)(&self.totals.statistics, None);
        self.workers.forward_interruption();
        self.workers.settings.jobs
    }
}

/// The processes that run the seeds.
struct Workers<'a> {
    settings: &'a Sweep,
    interrupted: &'a AtomicBool,
    /// Number of run directories so far.
    dirs: AtomicUsize,
    /// Ids of the jobs' processes that were not waited for yet, so that no other process can have them.
    processes: Mutex<BTreeSet<u32>>,
}

impl Workers<'_> {
    /// Passes an interruption on to the jobs.
    fn forward_interruption(&self) {
        if self.is_interrupted() {
            // Ctrl-C reaches the jobs directly, but a signal to the sweep alone does not.
            for pid in lock(&self.processes).iter().filter_map(|pid| i32::try_from(*pid).ok()) {
                // A job that has ended needs no signal.
                let _ = kill(Pid::from_raw(pid), Signal::SIGTERM);
            }
        }
    }

    fn is_interrupted(&self) -> bool {
        self.interrupted.load(Ordering::SeqCst)
    }

    /// Like [`Workers::is_interrupted`], after a job ended unusually. Ctrl-C may have reached the job first.
    fn is_interrupted_after_grace(&self) -> bool {
        if !self.is_interrupted() {
            std::thread::sleep(TICK);
        }
        self.is_interrupted()
    }

    /// Runs a seed that did not pass again, in a process of its own that writes its directory.
    fn rerun_failing_seed(&self, first: &SeedResult) -> Option<FailingSeed> {
        match first.outcome() {
            // A single seed need not try every kind of fault.
            RunOutcome::Pass | RunOutcome::InsufficientCoverage | RunOutcome::Interrupted => return None,
            RunOutcome::Violation | RunOutcome::HarnessError | RunOutcome::Inconclusive => {}
        }
        let mut failing = new_failing_seed(first.run.seed, first.run.headline.clone());
        if self.dirs.fetch_add(1, Ordering::SeqCst) >= DIRS_MAX {
            return Some(failing);
        }
        let again =
            Worker::start(self, Some(&self.settings.runs_dir)).and_then(|mut process| process.run(first.run.seed));
        match again {
            // A second run that was cut short neither confirms nor contradicts the first.
            Ok(again) if again.hash != first.hash && self.is_interrupted_after_grace() => {}
            Err(_) if self.is_interrupted_after_grace() => {}
            Ok(again) => {
                failing.confirmed = Some(again.outcome() == first.outcome() && again.hash == first.hash);
                failing.dir = again.run.dir;
            }
            Err(why) => {
                failing.confirmed = Some(false);
                failing.headline = format!("{}; rerunning it in a separate process failed: {why}", failing.headline);
            }
        }
        Some(failing)
    }
}

fn new_failing_seed(seed: u64, headline: String) -> FailingSeed {
    FailingSeed {
        seed,
        headline,
        dir: None,
        confirmed: None,
    }
}
