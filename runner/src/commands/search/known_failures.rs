//! Changes tests so that the failures that are already known do not hide others.

use std::collections::{BTreeMap, BTreeSet};

use rand::{Rng, RngExt as _};
use tribunal_checker::convergence::EVENTUAL;

use super::causes::{DIVERGENCE, FailureOccurrence};
use super::draw::{TestSettings, workload_of};
use super::journal::TestEntry;
use super::space::SearchSpace;
use crate::verdict::BuiltInProperty;

/// Number of tests with stale reads from which on the weaker model is checked too.
const STALE_TESTS_MIN: u32 = 2;

/// The share of the tests that check it: if stale reads need a fault, and if they would occur in every test.
const WEAK_SHARE: f64 = 0.25;
const WEAK_SHARE_IF_ALWAYS_STALE: f64 = 0.9;

/// What has gone wrong under each workload.
#[derive(Default)]
pub(super) struct KnownFailures {
    /// The workloads with an anomaly after which the store keeps running.
    anomalous: BTreeSet<String>,
    diverging: BTreeSet<String>,
    stale_tests: BTreeMap<String, u32>,
    always_stale: BTreeSet<String>,
}

impl KnownFailures {
    pub fn add(&mut self, test: &TestEntry) {
        let workload = || workload_of(&test.features).to_owned();
        let occurrences = || test.occurrence_ids().map(|id| FailureOccurrence::from_id(id));
        for occurrence in occurrences() {
            if occurrence.symptom == DIVERGENCE {
                self.diverging.insert(workload());
            } else if !occurrence.symptom.starts_with(BuiltInProperty::NoCrash.id()) {
                self.anomalous.insert(workload());
            }
            if occurrence.is_stale_read() && occurrence.needs_no_fault() {
                self.always_stale.insert(workload());
            }
        }
        if occurrences().any(|occurrence| occurrence.is_stale_read()) {
            *self.stale_tests.entry(workload()).or_default() += 1;
        }
    }

    /// Lets a test go on past a known anomaly, without analyzing it again.
    pub fn continue_past_known_anomalies(&self, mut settings: TestSettings) -> TestSettings {
        let config = &mut settings.config;
        let workload = config.workload.as_deref().unwrap_or_default();
        config.skips_narrowing = self.diverging.contains(workload);
        if self.anomalous.contains(workload) && !config.crash_test {
            config.fail_fast = false;
            config.ends_at_crash = true;

            // A check reports only the first violation on each key, so a loss needs keys of its own.
            config.write_once_keys = true;
        }
        settings
    }

    /// Checks some tests only for eventual consistency, once stale reads recur.
    pub fn maybe_weaken_consistency(&self, settings: &mut TestSettings, space: &SearchSpace, rng: &mut impl Rng) {
        let config = &mut settings.config;
        let Some(workload) = config.workload.as_ref().filter(|name| space.weakenable.contains(name)) else {
            return;
        };
        let share = match self.always_stale.contains(workload) {
            // A tour with an invalid history has no states to try.
            true if config.crash_test => 1.0,
            true => WEAK_SHARE_IF_ALWAYS_STALE,
            false if self.stale_tests.get(workload) >= Some(&STALE_TESTS_MIN) => WEAK_SHARE,
            false => return,
        };
        if rng.random_bool(share) {
            config.consistency = Some(EVENTUAL.to_owned());
        }
    }
}
