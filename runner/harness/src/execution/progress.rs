//! Tells a display how a run progresses.

use std::fmt;
use std::time::Duration;

use tribunal_checker::online::Violation;

use super::recorder::Counts;

/// The stage that a run is in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The cluster is being started.
    Start,
    /// Clients work under faults.
    Safety,
    /// Faults are being undone.
    Heal,
    /// Tribunal looks for the request that made the replicas diverge.
    Narrow,
    /// Each node must serve again.
    Liveness,
    /// Each key is read once more.
    FinalReads,
    /// The history is being checked.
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

    /// Called when the run begins a long phase that is no stage. `name` has at most 11 characters.
    #[doc(hidden)]
    fn phase(&self, _name: &'static str, description: &str) {
        self.notice(description);
    }

    /// Called once the cluster has started, with a line that says how long the run takes from then on.
    #[doc(hidden)]
    fn forecast(&self, _line: &str) {}

    /// Called several times a second with the counts so far.
    fn counts(&self, _elapsed: Duration, _counts: &Counts) {}

    /// Called as soon as the history is certain to be invalid, whatever follows.
    fn violated(&self, _violation: &Violation) {}

    /// Called with a line that the user should see at once.
    fn notice(&self, _line: &str) {}

    /// Called at the start with each optional feature that the run does without, and the reason.
    #[doc(hidden)]
    fn unavailable(&self, line: &str) {
        self.notice(line);
    }

    /// Called several times a second during a crash test, with the numbers of crash states that were tried and that failed.
    fn crash_states(&self, _elapsed: Duration, _tried: u64, _failed: u64) {}

    /// Called while a finding is narrowed down, when request `request` of `of` is sent again.
    fn narrowed(&self, _elapsed: Duration, _request: usize, _of: usize) {}
}

/// Progress that is not shown.
#[derive(Clone, Copy, Debug)]
pub struct Quiet;

impl Progress for Quiet {}
