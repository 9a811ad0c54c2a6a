//! The tests of a search as a batch: which one comes next, and what its result adds.
#![expect(clippy::disallowed_methods, reason = "the budget of a search is real time")]

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use tribunal_history::campaign::{CampaignRun, FailingRun, Failure};
use tribunal_history::report::RunOutcome;
use tribunal_history::{PropertyClass, Report};

use super::draw::{DrawnTest, TestSettings};
use super::feedback::TestOrder;
use super::journal::{Entry, Journal, TestEntry};
use super::observed::Observed;
use super::reduce::Reduction;
use super::{Search, fingerprint, journal};
use crate::backend::Test;
use crate::batch::folder::RUNS_DIR;
use crate::batch::record::{harness_error, remove_empty_case_dirs, run_record};
use crate::batch::results::Results;
use crate::batch::{Batch, Ended, StopRule, TestSource};
use crate::execution::triggers::PointHistory;
use crate::support::job_limit::JobLimit;
use crate::verdict::BuiltIn;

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
const BROKEN_STARTS_MAX: u64 = 3;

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

/// A test, with the index of the reduction that asked for it, if one did.
type SearchTest = (DrawnTest, Option<usize>);

struct SearchSource<'a> {
    search: &'a Search,
    results: &'a mut Results,
    journal: Journal,
    on_event: &'a dyn Fn(SearchEvent<'_>),
    order: TestOrder,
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
    limit: JobLimit,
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
        journal.append(Entry::Required(self.space.required.clone()))?;
        let mut seen = BTreeMap::new();
        for id in earlier.iter().flat_map(|test| &test.failures) {
            *seen.entry(id.clone()).or_default() += 1;
        }
        let mut source = SearchSource {
            search: self,
            results,
            journal,
            on_event,
            order: TestOrder::new(self, &earlier),
            journaled_points: BTreeMap::new(),
            reductions: Vec::new(),
            seen,
            overheads: Vec::new(),
            began: Instant::now(),
            used_before: Duration::from_millis(earlier.iter().map(|test| test.elapsed_ms).max().unwrap_or(0)),
            tests: earlier.len() as u64,
            drawn: 0,
            follow_ups: 0,
            limit: JobLimit::new(),
        };

        let batch = Batch {
            budget: Some(self.budget.saturating_sub(source.used_before)),
            stop: if self.space.base.fail_fast {
                StopRule::AbortAtViolation
            } else {
                StopRule::Never
            },
            broken_starts_max: Some(BROKEN_STARTS_MAX),
            interrupted,
        };
        let points = PointHistory::default();
        let ended = batch.run(&mut source, |(drawn, reduction), abort| {
            // A follow-up measures what its command does alone.
            let test = Test {
                crash_points: reduction.is_none().then(|| points.clone()),
                ..drawn.test.clone()
            };
            test.run_until(abort)
        });
        remove_empty_case_dirs(&dir.join(RUNS_DIR), &self.plan);
        ended.map(drop)
    }
}

impl TestSource for SearchSource<'_> {
    type Test = SearchTest;
    type Output = anyhow::Result<(Report, PathBuf)>;
    type Error = anyhow::Error;

    fn next(&mut self, time_left: Duration) -> anyhow::Result<Option<SearchTest>> {
        let (space, overhead) = (&self.search.space, self.overhead());
        let room = time_left.saturating_sub(overhead);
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
            self.results.prepare(&mut settings.config);
            settings
        };
        match self.order.next(self.search, room < self.search.budget / 2, &fit) {
            Ok(drawn) => {
                self.drawn += 1;
                Ok(Some((drawn, None)))
            }
            // A sequence does not fit into the short time that is left.
            Err(_) if !is_first && longest < space.base.time_limit.unwrap_or(Duration::from_secs(20)) => Ok(None),
            Err(error) => Err(error.context("cannot draw a test from these settings")),
        }
    }

    fn finish(&mut self, ended: Ended<SearchTest, Self::Output>) -> anyhow::Result<Option<RunOutcome>> {
        let Ended {
            test: (drawn, reduction),
            output,
            took,
        } = ended;
        let (mut run, observed, dir) = match output {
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
            return Ok(Some(run.outcome));
        }

        // A drawn trigger need not fire, and must not stand in for the user's own.
        if drawn.settings.config.trigger != self.search.space.base.trigger {
            run.properties.retain(|property| !BuiltIn::Triggers.is(property));
        }
        self.measure(&run, took.saturating_sub(drawn.test.time_limit()));

        let unexpected = self.results.unexpected_failures(&run);
        let causes: Vec<Failure> = run
            .failures
            .iter()
            .filter(|failure| failure.after.is_none() || unexpected.contains(&failure.id))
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
        let is_accepted = run.outcome == RunOutcome::Violation && unexpected.is_empty();
        Ok((!is_accepted).then_some(run.outcome))
    }

    fn jobs(&mut self, running: usize) -> usize {
        let jobs = self.search.jobs.unwrap_or_else(|| self.limit.current(running));

        // The system's `build` command must not run twice at once on an empty cache, so the first test is alone.
        if self.search.space.has_build && self.overheads.is_empty() {
            1
        } else {
            jobs
        }
    }
}

impl SearchSource<'_> {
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

    fn measure(&mut self, run: &CampaignRun, overhead: Duration) {
        match run.outcome {
            RunOutcome::HarnessError => {}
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

/// Removes the directory of a run.
fn discard(dir: Option<PathBuf>, run: &mut CampaignRun) {
    // A directory that cannot be removed only takes space, and stays linked from the results.
    if dir.is_none_or(|dir| std::fs::remove_dir_all(dir).is_ok()) {
        run.dir = None;
    }
}
