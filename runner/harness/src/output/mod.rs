//! The run directory and the report.

pub mod evidence;
mod exceptions;
mod identify;
pub mod recheck;
mod render;
pub mod report;
mod results;
pub mod run_dir;

use std::io;
use std::path::PathBuf;

use tribunal_history::{Event, Report, Sequence};

pub use self::exceptions::SurvivedException;
pub use self::render::Sources;
pub use self::render::describe_finding;
#[cfg(feature = "bundled")]
pub use self::render::first_line;
pub use self::render::headline;
pub use self::render::property;
pub use self::render::sentence;
pub(crate) use self::render::{ClusterTraces, RealNodes};
pub use self::results::Course;
pub use self::results::RenderedTest;
pub use self::results::TestResults;
use self::run_dir::{RunDir, RunDirError};

/// An error that left a run without a report. All other errors are in the report.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The run directory could not be made.
    #[error(transparent)]
    RunDir(#[from] RunDirError),
    /// A file of the run could not be written.
    #[error("cannot write {path}: {source}; is the disk full?", path = path.display())]
    Write {
        /// The file.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
}

impl RunError {
    /// Wraps an error of writing the file at `path`.
    pub fn write(path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::Write { path, source }
    }
}

/// Writes every file of the report into `dir`. The report lists the files that are there, its own among them.
/// `traces` has the steps that led to each finding, as far as they are known.
fn write_report(
    report: &mut Report,
    dir: &RunDir,
    (events, annotate): (&[Event], tribunal_reports::Annotate),
    traces: &[Option<Sequence>],
) -> Result<(), RunError> {
    report.files = dir.files();
    let own =
        tribunal_reports::write(dir.path(), report, events, traces, annotate).map_err(RunError::write(dir.path()))?;
    report.files.extend(own);
    Ok(())
}
