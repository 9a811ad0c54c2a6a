//! Runs one test of a search, live or as a crash test, and describes its result.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use tribunal_history::report::RunOutcome;
use tribunal_history::{Outcome, PropertyClass};
use tribunal_runner::run::run_processes;

use super::cutoff::TestWatchdog;
use super::ingredient::Ingredient;
use super::observations::{SavedFinding, TestObservations};
use super::occurrences::{crash_test_record, faults_in_crash_test, live_test_record};
use super::test::DrawnTest;
use crate::batch::record::RunRecord;
use tribunal_crash::{self as crash, CrashSeries, FindingSummary};
use tribunal_harness::backend::Test;
use tribunal_harness::config::search_table::ToleranceAssumption;
use tribunal_harness::execution::Quiet;
use tribunal_harness::execution::triggers::CrashPointHistory;
use tribunal_harness::output::RenderedTest;
use tribunal_harness::support::threads::block_on;
use tribunal_harness::verdict::BuiltInProperty;
use tribunal_harness::verdict::outcome::ExitPolicy;

/// A test that has ended.
pub(super) struct TestOutput {
    pub run: RunRecord,
    pub observed: TestObservations,
    pub dir: Option<PathBuf>,
    /// The reason why the search has interrupted it, if it has.
    pub cut_off: Option<&'static str>,
}

/// Runs a live test, which continues with the crash points that `points` has not tried.
pub(super) fn run_live_test(
    drawn: &DrawnTest,
    points: Option<&CrashPointHistory>,
    cutoff: &Arc<TestWatchdog>,
) -> anyhow::Result<TestOutput> {
    let test = Test {
        crash_points: points.cloned(),
        ..drawn.test.clone()
    };
    let (report, dir) = block_on(run_processes(
        &test,
        &ExitPolicy::default(),
        &**cutoff,
        cutoff.interruption(),
    ))?;
    let rendered = RenderedTest::load(report, &dir)?;

    Ok(TestOutput {
        observed: TestObservations::read(drawn, &rendered, &dir),
        run: live_test_record(&test, &rendered),
        dir: Some(dir),
        cut_off: cutoff.interruption_reason(),
    })
}

pub(super) fn run_crash_test(
    drawn: &DrawnTest,
    series: &Arc<CrashSeries>,
    cutoff: &Arc<TestWatchdog>,
) -> anyhow::Result<TestOutput> {
    let policy = ExitPolicy::default();
    let (report, dir, findings) = block_on(crash::run(
        &drawn.test,
        Some(Arc::clone(series)),
        &policy,
        &Quiet,
        cutoff.interruption(),
    ))?;

    let rendered = RenderedTest::load(report, &dir)?;
    let mut observed = TestObservations::read(drawn, &rendered, &dir);
    let mut run = crash_test_record(&drawn.test, rendered);
    for (number, finding) in (1..)
        .zip(&findings)
        .filter(|(number, _)| has_saved_state(&dir, *number))
    {
        let id = format!("{}/{}", finding.id, faults_in_crash_test(&finding.id, &drawn.test));
        let saved = SavedFinding {
            number,
            assumptions: assumptions_of(finding),
        };
        observed.crash_states.entry(id).or_insert(saved);
    }

    // The user has not asked for this test, so a system that does not suit it must not fail the search.
    let is_unsuited = run
        .properties
        .iter()
        .any(|one| BuiltInProperty::PowerFailure.matches(one) && one.verdict() == Outcome::Fail);
    let has_not_started = run.outcome == RunOutcome::HarnessError && run.ok == 0;
    if is_unsuited && run.failures.is_empty() || has_not_started {
        run.failures.clear();
        observed.obstacle = Some(tribunal_harness::output::first_line(&run.headline));
        run.outcome = RunOutcome::Inconclusive;
    }

    // Its coverage is only a part of that of the series.
    run.properties
        .retain(|property| property.class() == PropertyClass::Safety);
    Ok(TestOutput {
        run,
        observed,
        dir: Some(dir),
        cut_off: cutoff.interruption_reason(),
    })
}

fn assumptions_of(finding: &FindingSummary) -> Vec<Ingredient> {
    let power_failures = Ingredient::Assumes(ToleranceAssumption::PowerFailures);
    let mut assumptions = Vec::from_iter(finding.loses_unsynced_data.then_some(power_failures));
    assumptions.extend(finding.needs_posix.then_some(Ingredient::PosixState));
    assumptions
}

fn has_saved_state(dir: &Path, finding: usize) -> bool {
    let finding = dir.join(format!("findings/{finding}"));
    finding.join("data").exists() || finding.join("n1/data").exists()
}
