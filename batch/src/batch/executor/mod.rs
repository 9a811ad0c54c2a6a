//! The loop that runs the tests of every batch.
#![expect(clippy::disallowed_methods, reason = "the budget of a batch is real time")]

#[cfg(test)]
mod tests;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use tribunal_history::report::RunOutcome;

use super::Totals;
use tribunal_harness::support::threads::{STACK_BYTES, lock};

/// Interval at which an interruption, or room for another job, is noticed.
const TICK: Duration = Duration::from_millis(100);

/// The part of a batch that depends on the command. All methods are called on the thread that runs the batch.
pub(crate) trait TestSource {
    type Test;
    type Output;
    type Error;

    /// Returns the next test that fits into `time_left`. After `None`, it is asked again only if another test ends.
    fn next(&mut self, time_left: Duration) -> Result<Option<Self::Test>, Self::Error>;

    /// Takes the result of a test. Returns its outcome, or `None` if it has only failures that the user has accepted.
    fn finish(&mut self, ended: FinishedTest<Self::Test, Self::Output>) -> Result<Option<RunOutcome>, Self::Error>;

    /// Returns how many tests may run at once. It is called several times a second.
    fn jobs(&mut self, running: usize) -> usize;
}

/// A test that has ended.
pub(crate) struct FinishedTest<T, O> {
    pub test: T,
    pub output: O,
    pub took: Duration,
}

/// The results after which a batch starts no more tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StopRule {
    /// Every test runs.
    Never,
    /// This many violations. The tests in progress finish, so the first failure does not depend on their timing.
    AfterViolations(u64),
    /// The first violation. The tests in progress are interrupted.
    AbortAtViolation,
    /// The first test that does not pass.
    UnlessPassed,
}

/// The limits of a batch.
pub(crate) struct Batch<'a> {
    /// No test starts after this time, except the first one.
    pub budget: Option<Duration>,
    pub stop: StopRule,
    /// The batch gives up if this many tests end with a harness error before any has worked.
    pub broken_starts_max: Option<u64>,
    pub interrupted: &'a AtomicBool,
}

impl Batch<'_> {
    /// Runs the tests of `source` with `work`, on other threads. `work` must end soon after its flag is set.
    pub(crate) fn run<S, R>(
        &self,
        source: &mut S,
        work: impl Fn(&S::Test, &Arc<AtomicBool>) -> S::Output + Sync,
    ) -> Result<Totals, S::Error>
    where
        S: TestSource<Test: Send, Output = anyhow::Result<R>>,
        R: Send,
    {
        let abort = Arc::new(AtomicBool::new(false));
        let (queue, waiting) = mpsc::channel();
        let waiting = Mutex::new(waiting);
        let (results, ended) = mpsc::channel();
        let execute = |test| {
            let began = Instant::now();
            let output = catch_unwind(AssertUnwindSafe(|| work(&test, &abort)));
            let output = output.unwrap_or_else(|_| Err(anyhow::anyhow!("tribunal panicked; see its standard error")));
            let sent = results.send(FinishedTest {
                test,
                output,
                took: began.elapsed(),
            });
            sent.expect("the receiver outlives the jobs");
        };

        // A job's thread lasts as long as the batch, because the processes that it starts die with it.
        let job = || std::iter::from_fn(|| lock(&waiting).recv().ok()).for_each(execute);
        thread::scope(|scope| {
            let mut threads = 0;
            let totals = self.dispatch(source, &ended, &abort, move |test, running, _| {
                if threads == running {
                    let spawned = thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, job);
                    threads += usize::from(spawned.is_ok());
                }
                match threads {
                    0 => execute(test),
                    _ => queue.send(test).expect("the queue outlives the jobs"),
                }
            });

            // After an error, the tests in progress undo their faults and end.
            abort.store(true, Ordering::SeqCst);
            totals
        })
    }

    /// Passes tests to `start`, with the number that are running, and takes their results from `ended`.
    fn dispatch<S: TestSource>(
        &self,
        source: &mut S,
        ended: &Receiver<FinishedTest<S::Test, S::Output>>,
        abort: &AtomicBool,
        mut start: impl FnMut(S::Test, usize, &Totals),
    ) -> Result<Totals, S::Error> {
        let began = Instant::now();
        let mut totals = Totals::default();
        let mut running = 0;
        let mut is_first = true;
        let mut has_more = true;
        loop {
            abort.fetch_or(self.must_abort(&totals), Ordering::SeqCst);
            let time_left = self
                .budget
                .map_or(Duration::MAX, |budget| budget.saturating_sub(began.elapsed()));
            let has_time = is_first || !time_left.is_zero();
            let may_start = has_more && has_time && !abort.load(Ordering::SeqCst) && !self.is_stop_rule_met(&totals);

            if running < source.jobs(running) && may_start {
                match source.next(time_left)? {
                    Some(test) => {
                        start(test, running, &totals);
                        running += 1;
                        is_first = false;
                    }
                    None => has_more = false,
                }
            } else if running == 0 {
                return Ok(totals);
            } else if let Ok(test) = ended.recv_timeout(TICK) {
                running -= 1;
                has_more = true;
                totals.add(source.finish(test)?);
            }
        }
    }

    fn must_abort(&self, totals: &Totals) -> bool {
        let broken = totals.count(RunOutcome::HarnessError);
        self.interrupted.load(Ordering::SeqCst)
            || totals.count(RunOutcome::Interrupted) > 0
            || self.stop == StopRule::AbortAtViolation && totals.count(RunOutcome::Violation) > 0
            || broken == totals.test_count() && self.broken_starts_max.is_some_and(|limit| broken >= limit)
    }

    fn is_stop_rule_met(&self, totals: &Totals) -> bool {
        match self.stop {
            StopRule::Never | StopRule::AbortAtViolation => false,
            StopRule::AfterViolations(limit) => totals.count(RunOutcome::Violation) >= limit,
            StopRule::UnlessPassed => totals.test_count() > 0 && totals.outcome() != RunOutcome::Pass,
        }
    }
}

/// Runs a batch one test at a time, on the calling thread. `run` also gets the totals so far, and reports an
/// interruption as its outcome.
///
/// # Errors
/// Returns the first error of `run`.
pub fn in_turn<T, E>(
    tests: impl IntoIterator<Item = T>,
    stop: StopRule,
    mut run: impl FnMut(&T, &Totals) -> Result<RunOutcome, E>,
) -> Result<Totals, E> {
    let unset = AtomicBool::new(false);
    let batch = Batch {
        budget: None,
        stop,
        broken_starts_max: None,
        interrupted: &unset,
    };
    let (results, ended) = mpsc::channel();
    let mut list = IndependentTests(tests.into_iter().map(Ok));
    batch.dispatch(&mut list, &ended, &AtomicBool::new(false), |test, _, totals| {
        let began = Instant::now();
        let output = run(&test, totals);
        let sent = results.send(FinishedTest {
            test,
            output,
            took: began.elapsed(),
        });
        sent.expect("the receiver outlives the batch");
    })
}

/// Tests that do not depend on each other's results.
struct IndependentTests<I>(I);

impl<T, E, I: Iterator<Item = Result<T, E>>> TestSource for IndependentTests<I> {
    type Test = T;
    type Output = Result<RunOutcome, E>;
    type Error = E;

    fn next(&mut self, _: Duration) -> Result<Option<T>, E> {
        self.0.next().transpose()
    }

    fn finish(&mut self, ended: FinishedTest<T, Self::Output>) -> Result<Option<RunOutcome>, E> {
        ended.output.map(Some)
    }

    fn jobs(&mut self, _: usize) -> usize {
        1
    }
}
