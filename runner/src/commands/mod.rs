//! The commands. Each returns data, and reports its progress through a callback.

pub mod bench;
#[cfg(feature = "bundled")]
pub mod campaigns;
pub mod check;
pub mod control;
mod crash;
pub mod demo;
pub mod doctor;
#[cfg(feature = "bundled")]
pub mod explore;
pub mod isolation;
pub mod quorum;
#[cfg(feature = "bundled")]
pub mod rediscover;
pub mod reseed;
mod run;
#[cfg(feature = "bundled")]
pub mod schema;
#[cfg(feature = "bundled")]
pub mod search;
#[cfg(feature = "bundled")]
pub mod shrink;
#[cfg(feature = "bundled")]
pub mod sweep;

use std::path::PathBuf;

use tribunal_history::Report;

use crate::backend::Test;
use crate::execution::Quiet;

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
        let result = test.run()?;
        Ok((result.report().clone(), result.dir().to_owned()))
    }
}
