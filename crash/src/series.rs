//! Crash tests that continue each other, as those of a search do.

use std::collections::BTreeMap;
use std::sync::Mutex;

use tribunal_history::NodeId;

use super::queue::TryCounts;
use super::symptom::Symptom;
use tribunal_harness::verdict::{Cause, FailureId};

/// What the crash tests of a series have done so far. A test that stands alone has an empty one.
#[derive(Default)]
pub struct CrashSeries {
    pub(super) tries: TryCounts,
    /// The number of times that each step of the tour was begun.
    pub(super) visits: Mutex<BTreeMap<String, u64>>,
    /// The symptoms that earlier tests have reduced.
    pub(super) symptoms: Mutex<Vec<Symptom>>,
}

/// What a search needs to know about a finding, besides its part of the report.
pub struct FindingSummary {
    pub id: FailureId,
    pub loses_unsynced_data: bool,
    /// True if level `ext4` does not allow its state.
    pub needs_posix: bool,
}

/// The way in which a finding of a crash test shows, in the terms of a live run where it has them.
#[derive(Clone, Debug)]
pub(super) enum FindingKind {
    /// The check with this ID has rejected the history.
    History(String),
    /// This node has exited.
    Exit(NodeId, Cause),
    Divergence,
    /// Anything else.
    Other(Cause),
}

impl CrashSeries {
    /// Returns the number of tries of each class of states that has had one.
    pub fn try_counts(&self) -> BTreeMap<String, u64> {
        self.tries.nonzero_counts()
    }

    /// Continues after the tries of an earlier series.
    pub fn add_try_counts(&self, tried: &BTreeMap<String, u64>) {
        for (class, count) in tried {
            self.tries.raise_to_at_least(class, *count);
        }
    }
}
