//! A single run from end to end: plan, run, record, judge, report.

pub mod again;
pub mod agreement;
pub mod campaigns;
pub mod evidence;
mod files;
pub mod holdings;
pub mod judge;
pub mod narrow;
pub mod outcome;
mod pauses;
mod phases;
pub mod plan;
pub mod program;
pub mod record;
pub mod recorder;
pub mod reproduce;
pub mod reseed;
pub mod run;
pub mod run_dir;
pub mod sensitivity;
pub mod shrink;
pub mod simulated;
pub mod streamed;
pub mod threads;

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use tribunal_checker::online::Violation;
use tribunal_history::{Event, Report, Sequence};

#[doc(hidden)]
pub use plan::Defendant;
pub use plan::{Plan, SystemUnderTest};

use recorder::Counts;
use run_dir::{RunDir, RunDirError};

/// The stage that a run is in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The cluster is being started.
    Start,
    /// Clients work under faults.
    Safety,
    /// Faults are being undone.
    Heal,
    /// The request that made the members differ is searched for.
    Narrow,
    /// Each node must serve again.
    Liveness,
    /// Each key is read once more.
    FinalReads,
    /// The history is being judged.
    Check,
    /// The report is being written.
    Report,
}

impl fmt::Display for Stage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Start => "start",
            Self::Safety => "run",
            Self::Heal => "heal",
            Self::Narrow => "narrow down",
            Self::Liveness => "liveness",
            Self::FinalReads => "final reads",
            Self::Check => "check",
            Self::Report => "report",
        })
    }
}

/// Receives the progress of a run.
pub trait Progress: Send + Sync {
    /// Called when the run enters a stage.
    fn stage(&self, _stage: Stage) {}

    /// Called several times a second with the counts so far.
    fn counts(&self, _elapsed: Duration, _counts: &Counts) {}

    /// Called as soon as the history is certain to be invalid, whatever follows.
    fn violated(&self, _violation: &Violation) {}

    /// Called while a finding is narrowed down, when request `request` of `of` is sent again.
    fn narrowed(&self, _elapsed: Duration, _request: usize, _of: usize) {}
}

/// Progress that is not shown.
#[derive(Clone, Copy, Debug)]
pub struct Quiet;

impl Progress for Quiet {}

/// An error that left a run without a report. All other errors are in the report.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The run directory could not be made.
    #[error(transparent)]
    RunDir(#[from] RunDirError),
    /// A file of the run could not be written.
    #[error("{path} cannot be written: {source}; is the disk full?", path = path.display())]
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

/// Returns a time in nanoseconds, as records have it.
pub fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

/// Writes every file of the report into `dir`. The report lists the files that are there, its own among them.
/// `traces` has the steps that led to each finding, as far as they are known.
pub fn write_report(
    report: &mut Report,
    dir: &RunDir,
    events: &[Event],
    traces: &[Option<Sequence>],
) -> Result<(), RunError> {
    report.files = dir.files();
    let own = tribunal_reports::write_with(dir.path(), report, events, traces).map_err(RunError::write(dir.path()))?;
    report.files.extend(own);
    Ok(())
}
