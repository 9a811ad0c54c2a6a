//! The tests of a search as a batch: which one comes next, and what its result adds.
#![expect(clippy::disallowed_methods, reason = "the budget of a search is real time")]

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use itertools::Itertools as _;
use tribunal_history::PropertyClass;
use tribunal_history::campaign::{FailingRun, Failure};
use tribunal_history::report::RunOutcome;

use super::causes::{FailureCauses, FailureOccurrence};
use super::cutoff::{TestWatchdog, TimeLimits};
use super::ingredient::{Ingredient, workload_of};
use super::journal::{Journal, JournalEntry, SmallestTest, TestEntry};
use super::observations::{TestObservations, is_undecided};
use super::order::TestScheduler;
use super::perform::{self, TestOutput};
use super::reduce::{self, FailureReduction};
use super::space::{CRASH_TEST_TIME_MIN, TOUR_TIME_MIN};
use super::test::{DrawnTest, TestSettings};
use super::{Search, elections, journal};
use crate::batch::folder::RUNS_DIR;
use crate::batch::record::{RunRecord, remove_empty_case_dirs};
use crate::batch::results::Results;
use crate::batch::{Batch, FinishedTest, StopRule, TestSource};
use tribunal_crash::CrashSeries;
use tribunal_harness::execution::triggers::CrashPointHistory;
use tribunal_harness::support::job_limit::JobLimit;
use tribunal_harness::verdict::BuiltInProperty;

/// Time that a test is assumed to take besides its time limit, until one was measured.
const OVERHEAD: Duration = Duration::from_secs(6);

/// Shortest time limit of a test that is cut to fit the end of the budget.
const TIME_LIMIT_MIN: Duration = Duration::from_secs(5);

/// Tests are not lengthened beyond the point at which this many fit into the budget.
const TESTS_MIN: u32 = 20;

/// One test may wait for the store for the budget divided by this.
const DELAY_DIVISOR: u32 = 10;

/// Time that must be left after a test for the probes of the quorum, unless the store is slow.
const QUORUM_TIME: Duration = Duration::from_secs(10);

/// Largest share of the tests that reduce or repeat known failures.
const FOLLOW_UP_SHARE: f64 = 0.2;

/// Number of run directories that are kept for each failure, besides its smallest test and the first of each strategy.
const DIRS_PER_FAILURE: u32 = 3;

/// The search gives up if this many tests end with a harness error before any has worked.
const BROKEN_STARTS_MAX: u64 = 3;

/// Number of crash tests in a row that cannot try any state, after which the search draws no more.
const OBSTACLES_MAX: u32 = 2;

/// Number of tests that short elections have left without a verdict, after which the search keeps the usual ones.
const SHORT_ELECTION_MISSES_MAX: u32 = 2;

/// Number of classes of crash states in one line of the journal.
const CLASSES_PER_LINE: usize = 1_000;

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
    /// The search goes on. This comes several times a second.
    Running {
        /// The rest of the budget.
        time_left: Duration,
        /// A few words about the test that was started last.
        test: &'a str,
    },
}

/// A test, with the index of the reduction that asked for it, if one did.
type SearchTest = (DrawnTest, Option<usize>);

struct SearchSource<'a> {
    search: &'a Search,
    results: &'a mut Results,
    journal: Journal,
    on_event: &'a dyn Fn(SearchEvent<'_>),
    order: TestScheduler,
    /// The crash points that this process has written to the journal.
    journaled_points: BTreeMap<String, bool>,
    reductions: Vec<FailureReduction>,
    series: Arc<CrashSeries>,
    journaled_states: BTreeMap<String, u64>,
    /// The number of crash tests in a row that could not try any state.
    obstacles: u32,
    short_election_misses: u32,
    causes: FailureCauses,
    /// The number of tests with each occurrence, apart from those in which it was a symptom of another.
    seen: BTreeMap<String, u32>,
    /// Each cause, with the strategies that have shown it.
    shown_by: BTreeSet<(String, usize)>,
    current_test: String,
    /// What the tests took besides their time limits.
    overheads: Vec<Duration>,
    began: Instant,
    /// The part of the budget that was used before the search was resumed.
    used_before: Duration,
    tests: u64,
    /// Numbers of tests that this process has started.
    drawn: u32,
    follow_ups: u32,
    /// `None` if the number of jobs follows the machine's load.
    jobs: Option<usize>,
    limit: JobLimit,
    time_limits: Arc<TimeLimits>,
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
        let entries = journal::read(&dir)?.unwrap_or_default();
        let earlier = entries.iter().filter_map(|entry| match entry {
            JournalEntry::Test(test) => Some(test.clone()),
            _ => None,
        });
        let earlier = earlier.collect_vec();
        let mut journal = Journal::open(&dir)?;
        journal.append(JournalEntry::Space(self.space.ingredients.clone()))?;
        journal.append(JournalEntry::Inherited(self.coverage_before.inherited().clone()))?;
        journal.append(JournalEntry::Required(self.space.required.clone()))?;
        journal.append(JournalEntry::LeftOut(self.space.left_out.clone()))?;

        let used_before = Duration::from_millis(earlier.iter().map(|test| test.elapsed_ms).max().unwrap_or(0));
        let time_left = self.budget.saturating_sub(used_before);
        let limits = Arc::new(TimeLimits::new(time_left, !self.space.has_build));
        let series = Arc::<CrashSeries>::default();
        let mut source = SearchSource {
            search: self,
            results,
            journal,
            on_event,
            order: TestScheduler::new(self, &earlier),
            journaled_points: BTreeMap::new(),
            reductions: Vec::new(),
            series: Arc::clone(&series),
            journaled_states: BTreeMap::new(),
            obstacles: 0,
            short_election_misses: 0,
            causes: FailureCauses::default(),
            seen: BTreeMap::new(),
            shown_by: BTreeSet::new(),
            current_test: String::new(),
            overheads: Vec::new(),
            began: Instant::now(),
            used_before,
            tests: earlier.len() as u64,
            drawn: 0,
            follow_ups: 0,
            jobs: self
                .jobs
                .or_else(|| self.space.backend.driver().runs_collide().then_some(1)),
            limit: JobLimit::default(),
            time_limits: Arc::clone(&limits),
        };
        source.resume(entries);
        series.add_try_counts(&self.tried_before);
        source.journal_crash_states()?;

        let batch = Batch {
            budget: Some(time_left),
            stop: if self.space.base.fail_fast {
                StopRule::AbortAtViolation
            } else {
                StopRule::Never
            },
            broken_starts_max: Some(BROKEN_STARTS_MAX),
            interrupted,
        };
        let points = CrashPointHistory::default();
        let ended = batch.run(&mut source, |(drawn, reduction), abort| {
            let cutoff = TestWatchdog::new(&limits, abort);
            if drawn.settings.config.crash_test {
                return perform::run_crash_test(drawn, &series, &cutoff);
            }
            // A follow-up measures what its command does alone.
            perform::run_live_test(drawn, reduction.is_none().then_some(&points), &cutoff)
        });
        remove_empty_case_dirs(&dir.join(RUNS_DIR), &self.plan);
        ended.map(drop)
    }
}

impl TestSource for SearchSource<'_> {
    type Test = SearchTest;
    type Output = anyhow::Result<TestOutput>;
    type Error = anyhow::Error;

    fn next(&mut self, time_left: Duration) -> anyhow::Result<Option<SearchTest>> {
        let space = &self.search.space;
        let overhead = self.median_test_overhead();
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
                if let Some(test) = self.reductions[index].next_test(space, hurry) {
                    self.follow_ups += 1;
                    self.current_test = "simplifying a failure".to_owned();
                    return Ok(Some((test, Some(index))));
                }
            }
        }
        // A system that starts slowly gets longer tests, or the search would spend its budget on starts.
        let shortest = Duration::from_secs((overhead * 4).min(self.search.budget / TESTS_MIN).as_secs());
        let longest = Duration::from_secs(room.as_secs()).max(time_limit_min);
        let fit = |mut settings: TestSettings| {
            if self.short_election_misses >= SHORT_ELECTION_MISSES_MAX {
                space.short_elections.undo(&mut settings);
            }
            let config = &mut settings.config;

            // These continue where the last one of their kind has ended, so a short budget gives them only a part.
            let longest = match config.trigger != space.base.trigger {
                _ if config.crash_test => longest.min((self.search.budget / 4).max(CRASH_TEST_TIME_MIN)),
                true => longest.min((self.search.budget / 10).max(TOUR_TIME_MIN)),
                false => longest,
            };
            let drawn = config.time_limit.map(|time| time.max(shortest).min(longest));
            config.time_limit = space
                .base
                .time_limit
                .or(drawn.map(|time| Duration::from_secs(time.as_secs())));

            let spare_time = room.saturating_sub(config.time_limit.unwrap_or_default());
            config.spare_time = Some(spare_time.min(self.search.budget / DELAY_DIVISOR));
            config.probes_usual_quorum &= spare_time >= QUORUM_TIME.max(overhead * 2);
            self.results.configure_run(&mut settings.config);
            settings
        };
        match self.order.next_test(self.search, room, &fit) {
            Ok(drawn) => {
                self.drawn += 1;
                self.current_test = format!(
                    "{}, {}",
                    space.strategies[drawn.case].name,
                    workload_of(&drawn.features)
                );
                Ok(Some((drawn, None)))
            }
            // A sequence does not fit into the short time that is left.
            Err(_) if !is_first && longest < space.base.time_limit.unwrap_or(Duration::from_secs(20)) => Ok(None),
            Err(error) => Err(error.context("cannot draw a test from these settings")),
        }
    }

    fn finish(&mut self, ended: FinishedTest<SearchTest, Self::Output>) -> anyhow::Result<Option<RunOutcome>> {
        let FinishedTest {
            test: (drawn, reduction),
            output,
            took,
        } = ended;
        let TestOutput {
            mut run,
            observed,
            dir,
            cut_off,
        } = output.unwrap_or_else(|error| TestOutput {
            run: RunRecord::of_harness_error(&format!("{error:#}")),
            observed: TestObservations::default(),
            dir: None,
            cut_off: None,
        });
        let inside = dir
            .as_ref()
            .and_then(|dir| dir.strip_prefix(self.results.path()).ok()?.to_str());
        run.dir = inside.map(str::to_owned);
        run.case = drawn.case;
        run.seed = drawn.test.seed();
        run.took_ms = took.as_millis() as u64;

        let is_cut_off = run.outcome == RunOutcome::Interrupted;
        if is_cut_off {
            let Some(reason) = cut_off else {
                remove_run_dir(dir, &mut run);
                return Ok(Some(run.outcome));
            };
            // The store may be the reason why it did not end, so it must not just disappear.
            run.outcome = RunOutcome::Inconclusive;
            run.headline = reason.to_owned();
        }

        let mut usual = drawn.clone();
        if self.search.space.short_elections.undo(&mut usual.settings) && !is_cut_off && elections::discount(&mut run) {
            self.short_election_misses += 1;
            self.order.repeat(usual);
        }

        // A drawn trigger need not fire, and must not stand in for the user's own.
        if drawn.settings.config.trigger != self.search.space.base.trigger {
            run.properties
                .retain(|property| !BuiltInProperty::Triggers.matches(property));
        }
        if drawn.settings.config.crash_test {
            self.finish_crash_test(drawn.case, &observed)?;
        } else {
            // Probes and waits for the store are no cost that the next test would have.
            let probes = [Ingredient::Quorum, Ingredient::PartialPartitions];
            if self.overheads.is_empty() || !probes.iter().any(|one| drawn.features.contains(one)) {
                self.record_overhead(
                    &run,
                    took.saturating_sub(observed.faults_took.max(drawn.test.time_limit())),
                );
            }
        }

        let mut is_kept = is_cut_off || observed.obstacle.is_some();
        // A test without a verdict could not have shown the failure, so it is no try.
        if let Some(index) =
            reduction.filter(|_| is_cut_off || is_undecided(&run) || run.outcome == RunOutcome::HarnessError)
        {
            self.reductions[index].cancel_current_test();
            is_kept = false;
        } else if let Some(index) = reduction {
            let symptom = FailureOccurrence::from_id(&self.reductions[index].smallest.failure).symptom;
            let shown = run
                .failures
                .iter()
                .find(|failure| FailureOccurrence::from_id(&failure.id).symptom == symptom);
            let shown = shown.map(|failure| self.build_failure_example(&drawn, &run, failure, &observed));
            is_kept = self.reductions[index].record_result(drawn.clone(), shown, observed.scenario.clone());
            self.journal
                .append(JournalEntry::Smallest(self.reductions[index].smallest.clone()))?;
        }

        // A follow-up was chosen to fail, so it would distort the rates. It counts only if it shows something new.
        let counts = reduction.is_none() || run.failures.iter().any(|failure| !self.causes.explains(&failure.id));
        let mut distinct = Vec::new();
        if counts {
            is_kept |= self.results.has_new_exception(&run) || is_undecided(&run);
            distinct = self.distinct_failures(&run);
            for failure in &distinct {
                is_kept |= self.add_occurrence(&drawn, &run, failure, &observed)?;
            }
        }
        if !is_kept {
            remove_run_dir(dir, &mut run);
        }
        if counts {
            self.record_test_result(&drawn, &run, &distinct, observed)?;
        }

        (self.on_event)(SearchEvent::Counts {
            tests: self.tests,
            failures: self.seen.keys().unique_by(|id| self.causes.cause_of(id).id).count(),
            follow_ups: self.follow_ups,
        });
        let is_accepted = run.outcome == RunOutcome::Violation && self.results.unexpected_failures(&run).is_empty();
        if run.outcome == RunOutcome::Violation && !is_accepted {
            self.time_limits.note_failure();
        }
        Ok((!is_accepted).then_some(run.outcome))
    }

    fn jobs(&mut self, running: usize) -> usize {
        (self.on_event)(SearchEvent::Running {
            time_left: self.search.budget.saturating_sub(self.elapsed()),
            test: &self.current_test,
        });
        let jobs = self.jobs.unwrap_or_else(|| self.limit.current(running));

        // The system's `build` command must not run twice at once on an empty cache, so the first test is alone.
        if self.search.space.has_build && self.overheads.is_empty() {
            1
        } else {
            jobs
        }
    }
}

impl SearchSource<'_> {
    /// Takes over the failures and the crash states of an interrupted search.
    fn resume(&mut self, entries: Vec<JournalEntry>) {
        let mut examples = Vec::new();
        for entry in entries {
            match entry {
                JournalEntry::Test(test) => {
                    self.causes.add_test(test.occurrence_ids());
                    for id in test.failures {
                        *self.seen.entry(id).or_default() += 1;
                    }
                }
                JournalEntry::Smallest(test) => examples.push(test),
                JournalEntry::CrashStates(tried) => self.series.add_try_counts(&tried),
                JournalEntry::Space(_)
                | JournalEntry::Inherited(_)
                | JournalEntry::Required(_)
                | JournalEntry::LeftOut(_) => {}
            }
        }
        self.journaled_states = self.series.try_counts();

        // A test that cannot be restored stays in the result as it is.
        let space = &self.search.space;
        for smallest in self.causes.smallest_tests(examples).into_values() {
            let Some((case, mut settings)) = reduce::restore_settings(&smallest, space) else {
                continue;
            };
            self.results.configure_run(&mut settings.config);
            if let Ok(test) = space.resolve(case, settings) {
                self.reductions.push(FailureReduction::new(smallest, test, Vec::new()));
            }
        }
    }

    fn finish_crash_test(&mut self, case: usize, observed: &TestObservations) -> anyhow::Result<()> {
        self.obstacles = if observed.obstacle.is_some() {
            self.obstacles + 1
        } else {
            0
        };
        if self.obstacles >= OBSTACLES_MAX {
            self.order.disable_strategy(case);
        }
        self.journal_crash_states()
    }

    fn journal_crash_states(&mut self) -> anyhow::Result<()> {
        let tried = self.series.try_counts();
        let changed = tried
            .iter()
            .filter(|(class, count)| self.journaled_states.get(*class) != Some(count));
        for line in &changed
            .map(|(class, count)| (class.clone(), *count))
            .chunks(CLASSES_PER_LINE)
        {
            self.journal.append(JournalEntry::CrashStates(line.collect()))?;
        }
        self.journaled_states = tried;
        Ok(())
    }

    fn elapsed(&self) -> Duration {
        self.used_before + self.began.elapsed()
    }

    /// Returns the median of the time that tests take besides their time limit.
    fn median_test_overhead(&self) -> Duration {
        self.overheads
            .get(self.overheads.len() / 2)
            .copied()
            .unwrap_or(OVERHEAD)
    }

    fn record_overhead(&mut self, run: &RunRecord, overhead: Duration) {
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

    /// Learns the causes in a run, and returns those of its failures that are not symptoms of another.
    fn distinct_failures(&mut self, run: &RunRecord) -> Vec<Failure> {
        self.causes.add_test(run.failures.iter().map(|failure| &failure.id));
        let mut run = run.clone();
        self.causes.separate_unrelated_failures(&mut run.failures);
        let unexpected = self.results.unexpected_failures(&run);
        run.failures
            .retain(|failure| failure.after.is_none() || unexpected.contains(&failure.id));
        run.failures
    }

    /// Counts a failure, and has it reduced. Returns true if the run is worth keeping.
    fn add_occurrence(
        &mut self,
        drawn: &DrawnTest,
        run: &RunRecord,
        failure: &Failure,
        observed: &TestObservations,
    ) -> anyhow::Result<bool> {
        let is_same = |id: &str| self.causes.have_same_cause(id, &failure.id);
        let earlier: u32 = self
            .seen
            .iter()
            .filter(|(id, _)| is_same(id))
            .map(|(_, count)| count)
            .sum();
        *self.seen.entry(failure.id.clone()).or_default() += 1;
        if earlier == 0 {
            (self.on_event)(SearchEvent::NewFailure(failure));
        }

        // Two bugs can have one symptom. Another strategy is the likeliest to have found the second.
        let cause = self.causes.cause_of(&failure.id).id.to_owned();
        let is_first_of_strategy = self.shown_by.insert((cause, drawn.case));

        let example = self.build_failure_example(drawn, run, failure, observed);
        let smallest = match self.reductions.iter_mut().find(|one| is_same(&one.smallest.failure)) {
            _ if failure.class == PropertyClass::Harness => None,
            Some(reduction) => reduction
                .adopt_if_smaller(example, drawn, &observed.scenario)
                .then(|| reduction.smallest.clone()),
            None => {
                self.reductions.push(FailureReduction::new(
                    example.clone(),
                    drawn.clone(),
                    observed.scenario.clone(),
                ));
                Some(example)
            }
        };
        let Some(smallest) = smallest else {
            return Ok(earlier < DIRS_PER_FAILURE || is_first_of_strategy);
        };
        self.journal.append(JournalEntry::Smallest(smallest))?;
        Ok(true)
    }

    fn record_test_result(
        &mut self,
        drawn: &DrawnTest,
        run: &RunRecord,
        distinct: &[Failure],
        mut observed: TestObservations,
    ) -> anyhow::Result<()> {
        self.results.append(run)?;
        self.tests += 1;
        let is_new = |name: &String, is_tried: &mut bool| self.journaled_points.get(name) < Some(is_tried);
        observed.crash_points.retain(is_new);
        self.journaled_points.extend(observed.crash_points.clone());

        let ids = run.failures.iter().map(|failure| failure.id.clone());
        let (failures, symptoms) = ids.partition(|id| distinct.iter().any(|failure| failure.id == *id));
        let entry = TestEntry {
            crash_points: observed.crash_points,
            cluster_names: observed.cluster_names,
            case: run.case,
            seed: run.seed,
            features: drawn.features.clone(),
            exercised: observed.exercised,
            failures,
            symptoms,
            obstacle: observed.obstacle,
            load: observed.load,
            elapsed_ms: self.elapsed().as_millis() as u64,
        };
        self.order.record_result(&entry);
        self.journal.append(JournalEntry::Test(entry))?;
        Ok(())
    }

    fn build_failure_example(
        &self,
        drawn: &DrawnTest,
        run: &RunRecord,
        failure: &Failure,
        observed: &TestObservations,
    ) -> SmallestTest {
        let saved = observed.crash_states.get(&failure.id);
        let mut features = drawn.features.clone();
        features.retain(|one| {
            !matches!(
                one,
                Ingredient::Move(_) | Ingredient::Situation(_) | Ingredient::Assumes(_)
            )
        });
        features.extend(observed.assumptions_before(drawn, &FailureOccurrence::from_id(&failure.id)));
        features.extend(saved.iter().flat_map(|saved| saved.assumptions.clone()));

        SmallestTest {
            failure: failure.id.clone(),
            run: FailingRun {
                case: self.search.plan.cases[run.case].name.clone(),
                seed: run.seed,
                sentence: failure.sentence.clone(),
                command: run.command.clone(),
                dir: run.dir.clone(),
            },
            features,
            simplifications: 0,
            tries: 0,
            repeats: 0,
            flags: reduce::stored_flags(&drawn.settings),
            options: drawn.settings.options.clone(),
            crash_state: saved.map(|saved| saved.number),
        }
    }
}

/// Removes the directory of a run.
fn remove_run_dir(dir: Option<PathBuf>, run: &mut RunRecord) {
    // A directory that cannot be removed only takes space, and stays linked from the results.
    if dir.is_none_or(|dir| std::fs::remove_dir_all(dir).is_ok()) {
        run.dir = None;
    }
}
