//! Runs one test, of whichever kind.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use futures_util::future::{BoxFuture, LocalBoxFuture};
use tribunal_harness::backend::Test;
use tribunal_harness::backend::run::run_test;
use tribunal_harness::execution::{Progress, Quiet};
use tribunal_harness::output::RunError;
use tribunal_harness::support::threads::{block_on, run_on_new_thread, wait_until_set};
use tribunal_harness::verdict::outcome::ExitPolicy;
use tribunal_history::Report;

/// Runs a test on real processes, on the current Tokio runtime. When `interrupt` completes, the run ends early and
/// is still reported. Returns the report and its directory.
///
/// A test that [has virtual time](Test::has_virtual_time) ends with a harness error.
pub fn run_processes<'a>(
    test: &'a Test,
    policy: &'a ExitPolicy,
    progress: &'a dyn Progress,
    interrupt: BoxFuture<'static, ()>,
) -> LocalBoxFuture<'a, Result<(Report, PathBuf), RunError>> {
    match test.spec.kind.is_crash() {
        true => Box::pin(async {
            let (report, dir, _) = tribunal_crash::run(test, None, policy, progress, interrupt).await?;
            Ok((report, dir))
        }),
        false => run_test(test, policy, progress, interrupt),
    }
}

/// Runs a test on the calling thread until it ends or `abort` is set, without showing its progress.
pub fn run_until_aborted(test: &Test, abort: &Arc<AtomicBool>) -> anyhow::Result<(Report, PathBuf)> {
    let policy = ExitPolicy::default();
    #[cfg(feature = "bundled")]
    if test.has_virtual_time() {
        let (report, dir, _) =
            tribunal_harness::backend::simulation::run::run_test(test, &policy, &Quiet, abort, false)?;
        return Ok((report, dir));
    }

    let abort = Arc::clone(abort);
    block_on(run_processes(
        test,
        &policy,
        &Quiet,
        Box::pin(async move { wait_until_set(&abort).await }),
    ))
}

/// Runs a test to its end. It has a thread of its own, because the caller may be inside a runtime.
pub fn run_quietly(test: &Test) -> anyhow::Result<(Report, PathBuf)> {
    run_on_new_thread(|| run_until_aborted(test, &Arc::default()))?
}

/// Runs the tests of a task that consists of several, such as `tribunal rediscover`. [`Quiet`] runs them without any output.
pub trait TestRunner {
    /// Runs a test to its end, and returns its report and its run directory.
    ///
    /// # Errors
    /// Returns an error if the test could not be run or its report could not be written.
    fn run(&mut self, test: Test) -> anyhow::Result<(Report, PathBuf)>;

    /// Returns true if the task should stop. A test that was interrupted after a violation does not show that.
    fn is_interrupted(&self) -> bool {
        false
    }

    /// Receives a line that describes the progress of the task.
    fn status(&mut self, _line: &str) {}
}

impl TestRunner for Quiet {
    fn run(&mut self, test: Test) -> anyhow::Result<(Report, PathBuf)> {
        run_quietly(&test)
    }
}
