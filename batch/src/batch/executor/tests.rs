use std::sync::Barrier;

use RunOutcome::{HarnessError, Inconclusive, Interrupted, Pass, Violation};

use super::*;

/// Numbered tests, whose output is their outcome.
struct Numbered {
    tests: std::ops::Range<usize>,
    jobs: usize,
    finished: Vec<usize>,
    /// The test whose result cannot be stored.
    unwritable: Option<usize>,
}

fn numbered(count: usize, jobs: usize) -> Numbered {
    Numbered {
        tests: 0..count,
        jobs,
        finished: Vec::new(),
        unwritable: None,
    }
}

impl TestSource for Numbered {
    type Test = usize;
    type Output = anyhow::Result<Option<RunOutcome>>;
    type Error = &'static str;

    fn next(&mut self, _: Duration) -> Result<Option<usize>, Self::Error> {
        Ok(self.tests.next())
    }

    fn finish(&mut self, ended: FinishedTest<usize, Self::Output>) -> Result<Option<RunOutcome>, Self::Error> {
        if self.unwritable == Some(ended.test) {
            return Err("disk full");
        }
        self.finished.push(ended.test);
        Ok(ended.output.unwrap_or(Some(HarnessError)))
    }

    fn jobs(&mut self, running: usize) -> usize {
        assert!(running <= self.jobs);
        self.jobs
    }
}

fn batch(stop: StopRule) -> Batch<'static> {
    static UNSET: AtomicBool = AtomicBool::new(false);
    Batch {
        budget: None,
        stop,
        broken_starts_max: Some(2),
        interrupted: &UNSET,
    }
}

/// Returns how many tests with these outcomes are run.
fn tests_run(batch: &Batch<'_>, outcomes: &[Option<RunOutcome>]) -> u64 {
    let totals = batch.run(&mut numbered(outcomes.len(), 1), |test, _| Ok(outcomes[*test]));
    totals.expect("no error").test_count()
}

fn until_aborted(abort: &AtomicBool) -> anyhow::Result<Option<RunOutcome>> {
    while !abort.load(Ordering::SeqCst) {
        thread::sleep(Duration::from_millis(1));
    }
    Ok(Some(Interrupted))
}

#[test]
fn parallel_jobs_run_each_test_once() {
    let together = Barrier::new(3);
    let mut source = numbered(9, 3);
    let totals = batch(StopRule::Never).run(&mut source, |_, _| {
        together.wait();
        Ok(Some(Pass))
    });
    source.finished.sort_unstable();
    assert_eq!(source.finished, Vec::from_iter(0..9));
    assert_eq!(totals.map(|totals| totals.outcome()), Ok(Pass));
}

#[test]
fn stop_rules_ignore_accepted_failures() {
    let outcomes = [
        Some(Pass),
        None,
        Some(Inconclusive),
        Some(Violation),
        Some(Violation),
        Some(Pass),
    ];
    for (rule, expected) in [
        (StopRule::Never, 6),
        (StopRule::AfterViolations(2), 5),
        (StopRule::AbortAtViolation, 4),
        (StopRule::UnlessPassed, 3),
    ] {
        assert_eq!(tests_run(&batch(rule), &outcomes), expected, "{rule:?}");
    }
}

#[test]
fn exhausted_budget_allows_only_the_first_test() {
    let batch = Batch {
        budget: Some(Duration::ZERO),
        ..batch(StopRule::Never)
    };
    assert_eq!(tests_run(&batch, &[Some(Pass); 3]), 1);
}

#[test]
fn batch_gives_up_only_if_all_tests_hit_harness_errors() {
    let broken = Some(HarnessError);
    assert_eq!(tests_run(&batch(StopRule::Never), &[broken; 4]), 2);
    assert_eq!(tests_run(&batch(StopRule::Never), &[None, broken, broken, broken]), 4);
}

#[test]
fn interrupt_aborts_running_test_and_skips_remaining() {
    let interrupted = AtomicBool::new(false);
    let batch = Batch {
        interrupted: &interrupted,
        ..batch(StopRule::Never)
    };
    let totals = batch.run(&mut numbered(5, 1), |_, abort| {
        interrupted.store(true, Ordering::SeqCst);
        until_aborted(abort)
    });
    assert_eq!(
        totals.map(|totals| (totals.test_count(), totals.outcome())),
        Ok((1, Interrupted))
    );
}

#[test]
fn violation_or_error_aborts_the_other_tests() {
    for (unwritable, expected) in [(None, Ok(Violation)), (Some(1), Err("disk full"))] {
        let mut source = Numbered {
            unwritable,
            ..numbered(5, 2)
        };
        let totals = batch(StopRule::AbortAtViolation).run(&mut source, |test, abort| match test {
            0 => until_aborted(abort),
            _ => Ok(Some(Violation)),
        });
        assert_eq!(totals.map(|totals| totals.outcome()), expected);
        assert_eq!(source.tests, 2..5);
    }
}

#[test]
fn panic_fails_only_its_test_with_harness_error() {
    let totals = batch(StopRule::Never).run(&mut numbered(3, 1), |test, _| {
        assert_ne!(*test, 1);
        Ok(Some(Pass))
    });
    assert_eq!(
        totals.expect("no error").to_string(),
        "0 of 3 runs failed (2 passed, 1 with a harness error)"
    );
}

#[test]
fn interruption_stops_sequential_tests() {
    let totals = in_turn([Pass, Interrupted, Pass], StopRule::Never, |outcome, _| {
        Ok::<_, ()>(*outcome)
    });
    assert_eq!(totals.map(|totals| totals.test_count()), Ok(2));
}
