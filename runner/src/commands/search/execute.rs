//! Runs the tests of a search, several at a time, until the budget ends.
#![expect(clippy::disallowed_methods, reason = "the budget of a search is real time")]

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Sender};
use std::thread::{self, Scope};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use tribunal_history::campaign::{CampaignRun, FailingRun, Failure};
use tribunal_history::report::RunOutcome;
use tribunal_history::{PropertyClass, Report};

use super::draw::{DrawnTest, TestSettings};
use super::feedback::TestOrder;
use super::journal::{Entry, Journal, TestEntry};
use super::observed::Observed;
use super::reduce::Reduction;
use super::room::JobLimit;
use super::{Search, fingerprint, journal};
use crate::backend::Test;
use crate::commands::campaigns::folder::RUNS_DIR;
use crate::commands::campaigns::{Results, harness_error, remove_empty_case_dirs, run_record};
use crate::execution::Quiet;
use crate::execution::triggers::PointHistory;
use crate::support::threads::{STACK_BYTES, block_on, until_set};
use crate::verdict::outcome::ExitPolicy;

/// Time between two checks for room.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Time that a test is assumed to take besides its time limit, until one was measured.
const OVERHEAD: Duration = Duration::from_secs(3);

/// Shortest time limit of a test that is cut to fit the end of the budget.
const TIME_LIMIT_MIN: Duration = Duration::from_secs(5);

/// Tests are not lengthened beyond the point at which this many fit into the budget.
const TESTS_MIN: u32 = 20;

/// Largest share of the tests that reduce or repeat known failures.
const FOLLOW_UP_SHARE: f64 = 0.2;

/// Number of run directories that are kept for each failure, besides that of its smallest test.
const DIRS_PER_FAILURE: u32 = 3;

/// The search gives up if this many tests end with a harness error before any has worked.
const BROKEN_STARTS_MAX: u32 = 3;

/// Progress of a search.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum SearchEvent<'a> {
    /// A failure occurred for the first time.
    NewFailure(&'a Failure),
    /// A test has ended.
    Counts {
        /// Drawn tests that have ended.
        tests: u64,
        /// Distinct failures so far.
        failures: usize,
        /// Further tests that have been started to simplify or repeat those failures.
        follow_ups: u32,
    },
}

/// A test that has ended.
struct Finished {
    drawn: DrawnTest,
    /// The index of the reduction that asked for it; `None` for a drawn test.
    reduction: Option<usize>,
    result: anyhow::Result<(Report, PathBuf)>,
    took: Duration,
}

struct Execution<'a> {
    search: &'a Search,
    results: &'a mut Results,
    journal: Journal,
    on_event: &'a dyn Fn(SearchEvent<'_>),
    order: TestOrder,
    points: PointHistory,
    /// The crash points that this process has written to the journal.
    journaled_points: BTreeMap<String, bool>,
    reductions: Vec<Reduction>,
    /// The number of tests that each failure occurred in.
    seen: BTreeMap<String, u32>,
    /// What the tests took besides their time limits.
    overheads: Vec<Duration>,
    began: Instant,
    /// The part of the budget that was used before the search was resumed.
    used_before: Duration,
    tests: u64,
    /// Numbers of tests that this process has started.
    drawn: u32,
    follow_ups: u32,
    running: usize,
    /// Number of tests with a harness error; `None` once a test has worked.
    broken_starts: Option<u32>,
}

impl Search {
    /// Runs tests until the budget ends, and adds them to `results`. A search that was interrupted gets the rest of
    /// its budget.
    ///
    /// # Errors
    /// Returns an error if no test can be drawn, or if a result cannot be written.
    pub fn run(
        &self,
        results: &mut Results,
        interrupted: &AtomicBool,
        on_event: &dyn Fn(SearchEvent<'_>),
    ) -> anyhow::Result<()> {
        let dir = results.path().to_owned();
        let entries = journal::read(&dir)?.unwrap_or_default().into_iter();
        let earlier: Vec<TestEntry> = entries
            .filter_map(|entry| match entry {
                Entry::Test(test) => Some(test),
                _ => None,
            })
            .collect();
        let mut journal = Journal::open(&dir)?;
        journal.append(Entry::Space(self.space.features()))?;
        let mut seen = BTreeMap::new();
        for id in earlier.iter().flat_map(|test| &test.failures) {
            *seen.entry(id.clone()).or_default() += 1;
        }
        let mut execution = Execution {
            search: self,
            results,
            journal,
            on_event,
            order: TestOrder::new(self, &earlier),
            points: PointHistory::default(),
            journaled_points: BTreeMap::new(),
            reductions: Vec::new(),
            seen,
            overheads: Vec::new(),
            began: Instant::now(),
            used_before: Duration::from_millis(earlier.iter().map(|test| test.elapsed_ms).max().unwrap_or(0)),
            tests: earlier.len() as u64,
            drawn: 0,
            follow_ups: 0,
            running: 0,
            broken_starts: Some(0),
        };
        let stop = Arc::new(AtomicBool::new(false));
        let ended = thread::scope(|scope| {
            let ended = execution.dispatch(scope, interrupted, &stop);
            // After an error, the tests in progress undo their faults and end.
            stop.store(true, Ordering::SeqCst);
            ended
        });
        remove_empty_case_dirs(&dir.join(RUNS_DIR), &self.plan);
        ended
    }
}

impl Execution<'_> {
    fn dispatch<'s>(
        &mut self,
        scope: &'s Scope<'s, '_>,
        interrupted: &AtomicBool,
        stop: &Arc<AtomicBool>,
    ) -> anyhow::Result<()> {
        let ((sender, finished), mut limit) = (mpsc::channel(), JobLimit::new());
        let mut is_idle = false;
        loop {
            let has_failed = self.search.space.base.fail_fast && !self.reductions.is_empty();
            if interrupted.load(Ordering::SeqCst) || has_failed || self.broken_starts >= Some(BROKEN_STARTS_MAX) {
                stop.store(true, Ordering::SeqCst);
            }
            let jobs = self.search.jobs.unwrap_or_else(|| limit.current(self.running));
            // The system's `build` command must not run twice at once on an empty cache, so the first test is alone.
            let jobs = if self.search.space.has_build && self.overheads.is_empty() {
                1
            } else {
                jobs
            };
            if !stop.load(Ordering::SeqCst) && !is_idle && self.running < jobs {
                match self.next()? {
                    Some((drawn, reduction)) => {
                        self.start(scope, drawn, reduction, sender.clone(), Arc::clone(stop))?;
                        continue;
                    }
                    // Only the end of a test can make another one possible.
                    None => is_idle = true,
                }
            }
            if self.running == 0 {
                return Ok(());
            }
            if let Ok(test) = finished.recv_timeout(POLL_INTERVAL) {
                (self.running, is_idle) = (self.running - 1, false);
                self.finish(test)?;
            }
        }
    }

    fn elapsed(&self) -> Duration {
        self.used_before + self.began.elapsed()
    }

    /// Returns the median of the time that tests take besides their time limit.
    fn overhead(&self) -> Duration {
        self.overheads
            .get(self.overheads.len() / 2)
            .copied()
            .unwrap_or(OVERHEAD)
    }

    /// Returns the next test and its reduction, or `None` if none fits into the budget.
    fn next(&mut self) -> anyhow::Result<Option<(DrawnTest, Option<usize>)>> {
        let (space, overhead) = (&self.search.space, self.overhead());
        let room = self.search.budget.saturating_sub(self.elapsed() + overhead);
        let is_first = self.tests == 0 && self.drawn == 0;
        let time_limit_min = space.time_limit_min().max(TIME_LIMIT_MIN);
        if room < space.base.time_limit.unwrap_or(time_limit_min) && !is_first {
            return Ok(None);
        }
        if f64::from(self.follow_ups) < FOLLOW_UP_SHARE * f64::from(self.drawn + self.follow_ups + 1) {
            // The end of the budget is kept for repetitions, so that every failure gets a rate.
            let hurry = room < self.search.budget / 5;
            let mut by_need: Vec<usize> = (0..self.reductions.len()).collect();
            by_need.retain(|index| self.reductions[*index].time_limit() <= room);
            by_need.sort_by_key(|index| self.reductions[*index].tests);
            for index in by_need {
                if let Some(test) = self.reductions[index].next(space, hurry) {
                    self.follow_ups += 1;
                    return Ok(Some((test, Some(index))));
                }
            }
        }
        // A system that starts slowly gets longer tests, or the search would spend its budget on starts.
        let shortest = Duration::from_secs((overhead * 2).min(self.search.budget / TESTS_MIN).as_secs());
        let longest = Duration::from_secs(room.as_secs()).max(time_limit_min);
        let fit = |mut settings: TestSettings| {
            let drawn = settings.config.time_limit.map(|time| time.max(shortest).min(longest));
            settings.config.time_limit = space.base.time_limit.or(drawn);
            settings
        };
        match self.order.next(self.search, &fit) {
            Ok(drawn) => {
                self.drawn += 1;
                Ok(Some((drawn, None)))
            }
            // A sequence does not fit into the short time that is left.
            Err(_) if !is_first && longest < space.base.time_limit.unwrap_or(Duration::from_secs(20)) => Ok(None),
            Err(error) => Err(error.context("cannot draw a test from these settings")),
        }
    }

    fn start<'s>(
        &mut self,
        scope: &'s Scope<'s, '_>,
        drawn: DrawnTest,
        reduction: Option<usize>,
        sender: Sender<Finished>,
        stop: Arc<AtomicBool>,
    ) -> anyhow::Result<()> {
        let mut test = drawn.test.clone();
        test.spec.config.runs_dir = self.results.path().join(RUNS_DIR);
        // A follow-up measures what its command does alone.
        test.crash_points = reduction.is_none().then(|| self.points.clone());
        let work = move || {
            let began = Instant::now();
            let result = catch_unwind(AssertUnwindSafe(|| run(&test, stop)));
            let result = result.unwrap_or_else(|_| Err(anyhow::anyhow!("tribunal panicked; see its standard error")));
            // The receiver is gone only if the search has already failed with an error of its own.
            let _ = sender.send(Finished {
                drawn,
                reduction,
                result,
                took: began.elapsed(),
            });
        };
        let thread = thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, work);
        thread.context("cannot start a thread for a test")?;
        self.running += 1;
        Ok(())
    }

    fn finish(&mut self, finished: Finished) -> anyhow::Result<()> {
        let Finished {
            drawn, reduction, took, ..
        } = finished;
        let (mut run, observed, dir) = match finished.result {
            Ok((report, dir)) => {
                let (failures, observed) = (fingerprint::failures(&report), Observed::read(&drawn, &report, &dir));
                let inside = dir.strip_prefix(self.results.path()).ok().and_then(Path::to_str);
                let run = run_record(&drawn.test, report, inside.map(str::to_owned));
                (CampaignRun { failures, ..run }, observed, Some(dir))
            }
            Err(error) => (harness_error(&format!("{error:#}")), Observed::default(), None),
        };
        (run.case, run.seed, run.took_ms) = (drawn.case, drawn.test.seed(), took.as_millis() as u64);
        if run.outcome == RunOutcome::Interrupted {
            discard(dir, &mut run);
            return Ok(());
        }
        self.measure(&run, took.saturating_sub(drawn.test.time_limit()));

        let causes: Vec<Failure> = run
            .failures
            .iter()
            .filter(|failure| failure.after.is_none())
            .cloned()
            .collect();
        let has_new = causes.iter().any(|failure| !self.seen.contains_key(&failure.id));
        // A follow-up was chosen to fail, so it would distort the rates. It counts only if it shows something new.
        let counts = reduction.is_none() || has_new;
        let mut is_kept = counts
            && causes
                .iter()
                .any(|failure| self.seen.get(&failure.id) < Some(&DIRS_PER_FAILURE));
        if let Some(index) = reduction {
            let id = &self.reductions[index].smallest.failure;
            let shown = run.failures.iter().find(|failure| failure.id == *id);
            let shown = shown.map(|failure| self.failing_run(&run, failure));
            is_kept |= self.reductions[index].finish(drawn.clone(), shown, observed.scenario.clone());
            self.journal
                .append(Entry::Smallest(self.reductions[index].smallest.clone()))?;
        }
        if !is_kept {
            discard(dir, &mut run);
        }
        if counts {
            self.record(&drawn, &run, &causes, observed)?;
        }
        (self.on_event)(SearchEvent::Counts {
            tests: self.tests,
            failures: self.seen.len(),
            follow_ups: self.follow_ups,
        });
        Ok(())
    }

    fn measure(&mut self, run: &CampaignRun, overhead: Duration) {
        match run.outcome {
            RunOutcome::HarnessError => self.broken_starts = self.broken_starts.map(|count| count + 1),
            // A test that failed has ended early or waited for a timeout, so its time says little.
            RunOutcome::Violation if !self.overheads.is_empty() => {}
            outcome => {
                let overhead = if outcome == RunOutcome::Violation {
                    OVERHEAD
                } else {
                    overhead
                };
                self.overheads
                    .insert(self.overheads.partition_point(|other| *other < overhead), overhead);
                self.broken_starts = None;
            }
        }
    }

    fn record(
        &mut self,
        drawn: &DrawnTest,
        run: &CampaignRun,
        causes: &[Failure],
        mut observed: Observed,
    ) -> anyhow::Result<()> {
        self.results.append(run)?;
        self.tests += 1;
        let is_new = |name: &String, is_tried: &mut bool| self.journaled_points.get(name) < Some(is_tried);
        observed.crash_points.retain(is_new);
        self.journaled_points.extend(observed.crash_points.clone());
        let entry = TestEntry {
            crash_points: observed.crash_points,
            case: run.case,
            seed: run.seed,
            features: drawn.features.clone(),
            exercised: observed.exercised,
            failures: causes.iter().map(|failure| failure.id.clone()).collect(),
            elapsed_ms: self.elapsed().as_millis() as u64,
        };
        self.order.learn(&entry);
        self.journal.append(Entry::Test(entry))?;
        for failure in causes {
            let count = self.seen.entry(failure.id.clone()).or_default();
            *count += 1;
            if *count > 1 {
                continue;
            }
            (self.on_event)(SearchEvent::NewFailure(failure));
            if failure.class != PropertyClass::Harness {
                let run = self.failing_run(run, failure);
                let reduction = Reduction::new(failure.id.clone(), drawn.clone(), run, observed.scenario.clone());
                self.journal.append(Entry::Smallest(reduction.smallest.clone()))?;
                self.reductions.push(reduction);
            }
        }
        Ok(())
    }

    fn failing_run(&self, run: &CampaignRun, failure: &Failure) -> FailingRun {
        FailingRun {
            case: self.search.plan.cases[run.case].name.clone(),
            seed: run.seed,
            sentence: failure.sentence.clone(),
            command: run.command.clone(),
            dir: run.dir.clone(),
        }
    }
}

fn run(test: &Test, stop: Arc<AtomicBool>) -> anyhow::Result<(Report, PathBuf)> {
    let interrupt = Box::pin(async move { until_set(&stop).await });
    block_on(test.run_processes(&ExitPolicy::default(), &Quiet, interrupt))
}

/// Removes the directory of a run.
fn discard(dir: Option<PathBuf>, run: &mut CampaignRun) {
    // A directory that cannot be removed only takes space, and stays linked from the results.
    if dir.is_none_or(|dir| std::fs::remove_dir_all(dir).is_ok()) {
        run.dir = None;
    }
}
