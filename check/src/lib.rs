//! `tribunal check`: the path from a recorded history to its verdict.
//!
//! `resolve` opens the history, and combines the request with what the file and its run directory say into one
//! [`CheckSettings`](tribunal_history::CheckSettings). Everything else reads those settings:
//!
//! - `decide` checks the events, and lets `streaming` try first if there are many. `readings` repeats that for each other
//!   way to read the file, which `alternatives` finds, and asks if the verdicts differ. `details` checks further data, and
//!   `witness` rejects a pass that any store would have got. `recording` reads a recorder's file as rows if it needs that.
//! - `follow` checks events as they arrive, and `export` stores them with the settings. Both reject a history whose
//!   verdict they could change.
//! - `report` passes the results to the evaluator, and `timeline` chooses the operations for the page.
#![doc(hidden)]

mod alternatives;
mod decide;
mod details;
mod export;
mod follow;
mod follow_inference;
mod infer;
mod input;

pub mod mapping;
mod model;
mod readings;
mod recorded;
mod recording;
mod report;
mod resolve;
mod source;
mod streaming;
mod timeline;
mod witness;

use std::path::PathBuf;

use tribunal_checker::{Consistency, Options};
use tribunal_history::Value;
use tribunal_history::import::Mapping;

pub use self::export::ExportFormat;
pub use self::follow::FollowResult;
pub use self::input::{HistoryInput, first_existing_file};
pub use self::report::unfinished_report;
use tribunal_harness::checks::streamed::EVENTS_HELD_MAX;
use tribunal_harness::config::settings::{CoverageFlags, values};

/// The check of one history. An error of its methods is a mistake in the request or in the file.
#[derive(Clone, Copy)]
pub struct HistoryCheck<'a> {
    input: &'a HistoryInput,
    request: &'a CheckRequest,
    monitor: &'a dyn CheckMonitor,
    /// True if a recorder's file is read like the rows of another tool.
    is_recording_as_rows: bool,
}

impl<'a> HistoryCheck<'a> {
    /// Creates the check. Nothing is read yet.
    pub fn new(input: &'a HistoryInput, request: &'a CheckRequest, monitor: &'a dyn CheckMonitor) -> Self {
        Self {
            input,
            request,
            monitor,
            is_recording_as_rows: false,
        }
    }

    fn note(&self, text: &str) {
        self.monitor
            .notify(CheckEvent::Note(&format!("{}: {text}", self.input)));
    }
}

/// The user's choices. Whatever is missing comes from the run directory or the file.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct CheckRequest {
    /// The built-in specification.
    pub specification: Option<String>,
    /// The command of a model that takes the place of a specification.
    pub own_model: Option<String>,
    /// The consistency model.
    pub consistency: Option<Consistency>,
    /// The state before the first operation.
    pub initial: Option<InitialState>,
    /// The meanings of the names in the file.
    pub mapping: Mapping,
    /// The argument that `mapping` was loaded from, for the command that repeats the check.
    pub mapping_argument: Option<String>,
    /// Further files of the same history.
    pub merged_files: Vec<PathBuf>,
    /// True if other files are checked too, which may be parts of the same history.
    pub is_one_of_several: bool,
    /// The gaps that a pass may have.
    pub coverage: Option<CoverageFlags>,
    /// True to inject errors into a valid history, and count how many are detected.
    pub measures_sensitivity: bool,
    /// The lengths from which a history is not held in memory.
    pub thresholds: Thresholds,
}

/// The value of `--initial`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum InitialState {
    /// The history is complete, and every object starts with this value, or empty if it is null.
    Value(Value),
    /// The beginning of the history is missing.
    Unknown,
}

impl std::str::FromStr for InitialState {
    type Err = !;

    fn from_str(text: &str) -> Result<Self, !> {
        Ok(match text {
            "unknown" => Self::Unknown,
            "nil" | "null" => Self::Value(Value::Null),
            _ => Self::Value(match text.strip_circumfix('"', '"') {
                Some(quoted) => quoted.into(),
                None => values::value(text)?,
            }),
        })
    }
}

/// Lengths that change how a history is checked, but never its verdict. Tests lower them.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Thresholds {
    /// Most events that are loaded so that the page can show all operations next to the faults.
    pub events_held_max: u64,
    /// Most operations that are loaded to explain a violation. Of a longer history, only the violated key is loaded.
    pub operations_explained_max: u64,
    /// Most memory that the checker plans with while it reads a history, in bytes, whatever its limit is.
    pub memory_bytes_max: u64,
}

impl Default for Thresholds {
    fn default() -> Self {
        Self {
            events_held_max: EVENTS_HELD_MAX,
            operations_explained_max: 2_000_000,
            memory_bytes_max: u64::MAX,
        }
    }
}

/// The caller of a check, which owns its limits and shows its progress.
pub trait CheckMonitor {
    /// Returns the limits that are left.
    fn limits(&self) -> Options;

    /// Receives the progress of the check.
    fn notify(&self, _event: CheckEvent<'_>) {}
}

/// Fixed limits for each step, and no output.
impl CheckMonitor for Options {
    fn limits(&self) -> Options {
        self.clone()
    }
}

/// The progress of a check.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum CheckEvent<'a> {
    /// A line that says how the history was read, or gives a hint.
    Note(&'a str),
    /// A part of the input was ignored.
    Warning(&'a str),
    /// The history is long.
    Long,
    /// This violation is certain, even if a limit prevents its explanation.
    Violated(&'a str),
    /// The rest of the check enforces its own time limit.
    SelfTimed,
}
