//! Runs one test, of whichever kind.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use futures_util::future::{BoxFuture, LocalBoxFuture};
use tribunal_history::Report;

use crate::backend::Test;
use crate::backend::run::run_test;
use crate::execution::{Progress, Quiet};
use crate::output::RunError;
use crate::support::threads::{block_on, wait_until_set};
use crate::verdict::outcome::ExitPolicy;

#[doc(hidden)]
impl Test {
    /// Runs the test on real processes, on the current Tokio runtime. When `interrupt` completes, the run ends early and
    /// is still reported. Returns the report and its directory.
    ///
    /// A test that [has virtual time](Test::has_virtual_time) ends with a harness error.
    pub fn run_processes<'a>(
        &'a self,
        policy: &'a ExitPolicy,
        progress: &'a dyn Progress,
        interrupt: BoxFuture<'static, ()>,
    ) -> LocalBoxFuture<'a, Result<(Report, PathBuf), RunError>> {
        // Boxed, so that the run loop is compiled in this crate and not again in each caller's.
        match self.spec.config.crash_test {
            true => Box::pin(async {
                let (report, dir, _) = crate::commands::crash::run(self, None, policy, progress, interrupt).await?;
                Ok((report, dir))
            }),
            false => Box::pin(run_test(self, policy, progress, interrupt)),
        }
    }

    /// Runs the test on the calling thread until it ends or `abort` is set, without showing its progress.
    pub(crate) fn run_until_aborted(&self, abort: &Arc<AtomicBool>) -> anyhow::Result<(Report, PathBuf)> {
        let policy = ExitPolicy::default();
        #[cfg(feature = "bundled")]
        if self.has_virtual_time() {
            let (report, dir, _) = crate::backend::simulation::run::run_test(self, &policy, &Quiet, abort, false)?;
            return Ok((report, dir));
        }

        let abort = Arc::clone(abort);
        block_on(self.run_processes(&policy, &Quiet, Box::pin(async move { wait_until_set(&abort).await })))
    }
}
