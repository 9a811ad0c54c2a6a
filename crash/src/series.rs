//! Crash tests that continue each other, as those of a search do.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use super::symptom::Symptom;
use tribunal_harness::support::threads::lock;
use tribunal_harness::verdict::FailureId;

/// Number of counters from which on those that no queue uses are forgotten.
const COUNTERS_MAX: usize = 200_000;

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

/// The number of tries of each class, by all workers.
#[derive(Default)]
pub(super) struct TryCounts(Mutex<BTreeMap<String, Arc<AtomicU64>>>);

impl TryCounts {
    pub(crate) fn counter(&self, name: String) -> TryCounter {
        TryCounter(Arc::clone(lock(&self.0).entry(name).or_default()))
    }

    pub(crate) fn nonzero_counts(&self) -> BTreeMap<String, u64> {
        let counters = lock(&self.0);
        let counts = counters
            .iter()
            .map(|(name, tries)| (name.clone(), tries.load(Ordering::Relaxed)));
        counts.filter(|(_, count)| *count > 0).collect()
    }

    pub(crate) fn raise_to_at_least(&self, name: &str, count: u64) {
        // The count comes from a file, and must not overflow the cost of a class.
        const INHERITED_MAX: u64 = 1_000;
        self.counter(name.to_owned())
            .0
            .fetch_max(count.min(INHERITED_MAX), Ordering::Relaxed);
    }

    /// Forgets the classes that have neither a try nor a waiting state.
    pub(crate) fn remove_unused_counters(&self) {
        let mut counters = lock(&self.0);
        counters.retain(|_, tries| Arc::strong_count(tries) > 1 || tries.load(Ordering::Relaxed) > 0);
        if counters.len() > COUNTERS_MAX {
            counters.retain(|_, tries| Arc::strong_count(tries) > 1);
        }
    }
}

pub(super) struct TryCounter(Arc<AtomicU64>);

impl TryCounter {
    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn increment(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}
