//! Runs the seeds of a sweep, several at a time.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tribunal_history::report::RunOutcome;
use tribunal_history::{FailingSeed, SeedOutcome, SweepSummary};

use super::SimulateArgs;
use super::process::Process;
use super::seeds::Supply;
use super::summary::Totals;
use crate::cli::progress::ManyRuns;
use crate::cli::values::Seeds;
use tribunal_runner::outcome::ExitPolicy;
use tribunal_runner::threads::{cores, lock};

/// Largest number of seeds with a run directory of their own; other failing seeds can be run again by their number.
const DIRS_MAX: usize = 50;

/// Interval at which the display is refreshed and Ctrl-C is checked.
const TICK: Duration = Duration::from_millis(100);

/// A sweep under way.
pub(super) struct Sweep<'a> {
    pub args: &'a SimulateArgs,
    /// The flags of each run.
    pub words: &'a [String],
    interrupted: &'a AtomicBool,
    began: Instant,
    shown: ManyRuns,
    supply: Mutex<Supply>,
    totals: Mutex<Totals>,
    /// Number of run directories so far.
    dirs: AtomicUsize,
    /// Ids of the jobs' processes that were not waited for yet, so that no other process can have them.
    pub processes: Mutex<BTreeSet<u32>>,
}

/// Runs these seeds with the flags `words`, and also returns how long it took.
pub(super) fn run(
    args: &SimulateArgs,
    seeds: Seeds,
    words: &[String],
    interrupted: &AtomicBool,
) -> (SweepSummary, Duration) {
    let total = (seeds.last < u64::MAX).then(|| (seeds.last - seeds.first).saturating_add(1));
    // There are no more jobs than seeds.
    let jobs = args.jobs.map_or_else(cores, usize::from) as u64;
    let jobs = total.map_or(jobs, |total| jobs.min(total));
    say!("seeds from {} on, {jobs} at a time", seeds.first);
    let sweep = Sweep {
        args,
        words,
        interrupted,
        began: Instant::now(),
        shown: ManyRuns::new(total, "seeds"),
        supply: Mutex::new(Supply::new(seeds, args.fail_fast, args.stop_after)),
        totals: Mutex::new(Totals::new()),
        dirs: AtomicUsize::new(0),
        processes: Mutex::default(),
    };
    let (working, ended) = channel::<()>();
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            let (sweep, working) = (&sweep, working.clone());
            scope.spawn(move || {
                sweep.job();
                drop(working);
            });
        }
        drop(working);
        while ended.recv_timeout(TICK) == Err(RecvTimeoutError::Timeout) {
            sweep.look();
        }
    });
    drop(sweep.shown);
    let totals = sweep.totals.into_inner().unwrap_or_else(PoisonError::into_inner);
    let policy = ExitPolicy::new(args.expect_fail);
    let summary = totals.summary(interrupted.load(Ordering::SeqCst), &policy);
    (summary, sweep.began.elapsed())
}

impl Sweep<'_> {
    /// Shows the progress, and passes an interruption on to the jobs.
    fn look(&self) {
        let (totals, elapsed) = (lock(&self.totals), self.began.elapsed());
        self.shown.counts(elapsed, totals.sums.seeds, &totals.progress(elapsed));
        drop(totals);
        if self.is_interrupted() {
            // Ctrl-C reaches the jobs by itself, but a signal to the sweep alone does not.
            for pid in lock(&self.processes).iter().filter_map(|pid| i32::try_from(*pid).ok()) {
                // A job that has ended needs no signal.
                let _ = kill(Pid::from_raw(pid), Signal::SIGTERM);
            }
        }
    }

    fn is_interrupted(&self) -> bool {
        self.interrupted.load(Ordering::SeqCst)
    }

    /// Runs seeds until there are none left or the time is over, in a process that is replaced when it dies.
    fn job(&self) {
        let mut process = None;
        while self.args.budget.is_none_or(|budget| self.began.elapsed() < budget) {
            let Some(seed) = lock(&self.supply).take() else { return };
            let started = process.take().map_or_else(|| Process::start(self, None), Ok);
            let ended = started.and_then(|mut started| {
                let outcome = started.ask(seed)?;
                process = Some(started);
                Ok(outcome)
            });
            // A seed that was cut short proves nothing.
            if self.is_interrupted() {
                return;
            }
            let (outcome, failing) = match ended {
                Ok(outcome) => {
                    let failing = self.look_closer(&outcome);
                    (Some(outcome), failing)
                }
                Err(why) => (None, Some(failing(seed, why))),
            };
            if let Some(failing) = &failing {
                self.shown.failing(&format!("seed {seed}: {}", failing.headline));
            }
            lock(&self.totals).add(outcome, failing);
        }
    }

    /// Runs a seed that did not pass again, in a process of its own that writes its directory.
    fn look_closer(&self, outcome: &SeedOutcome) -> Option<FailingSeed> {
        match outcome.outcome {
            // A single seed need not try every kind of fault.
            RunOutcome::Pass | RunOutcome::InsufficientCoverage | RunOutcome::Interrupted => return None,
            RunOutcome::Violation => lock(&self.supply).failed(outcome.seed),
            RunOutcome::HarnessError | RunOutcome::Inconclusive => {}
        }
        let mut failing = failing(outcome.seed, outcome.headline.clone());
        if self.dirs.fetch_add(1, Ordering::SeqCst) >= DIRS_MAX {
            return Some(failing);
        }
        match Process::start(self, Some(&self.args.runs_dir)).and_then(|mut process| process.ask(outcome.seed)) {
            Ok(again) => {
                failing.confirmed = Some(again.outcome == outcome.outcome && again.hash == outcome.hash);
                failing.dir = again.dir;
            }
            Err(why) => {
                failing.confirmed = Some(false);
                failing.headline = format!("{}; a process of its own failed: {why}", failing.headline);
            }
        }
        Some(failing)
    }
}

fn failing(seed: u64, headline: String) -> FailingSeed {
    FailingSeed {
        seed,
        headline,
        dir: None,
        confirmed: None,
    }
}
