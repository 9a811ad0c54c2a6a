//! Changes tests so that the failures that are already known do not hide others.

use std::collections::{BTreeMap, BTreeSet};

use rand::{Rng, RngExt as _};
use tribunal_checker::convergence::EVENTUAL;
use tribunal_world_process::DiskMode;

use super::causes::{DIVERGENCE, FailureOccurrence};
use super::draw::{TestFeature, TestSettings, workload_of};
use super::journal::TestEntry;
use super::space::SearchSpace;
use crate::config::search_table::ToleranceAssumption;
use crate::verdict::BuiltInProperty;

/// Number of tests with stale reads from which on the weaker model is checked too.
const STALE_TESTS_MIN: u32 = 2;

/// The share of the tests that check it: if stale reads need a fault, and if they would occur in every test.
const WEAK_SHARE: f64 = 0.25;
const WEAK_SHARE_IF_ALWAYS_STALE: f64 = 0.9;

/// Number of live tests with one failure, all with power failures, from which on most kills keep unsynced writes.
const POWER_FAILURE_TESTS_MIN: u32 = 2;
const PLAIN_KILL_SHARE: f64 = 0.75;

/// What has gone wrong so far.
#[derive(Default)]
pub(super) struct KnownFailures {
    /// The workloads with an anomaly after which the store keeps running.
    anomalous: BTreeSet<String>,
    diverging: BTreeSet<String>,
    stale_tests: BTreeMap<String, u32>,
    always_stale: BTreeSet<String>,
    /// For each symptom, the number of live tests with power failures that have shown it.
    after_power_failures: BTreeMap<String, u32>,
    /// The symptoms that have occurred without one.
    without_power_failures: BTreeSet<String>,
}

impl KnownFailures {
    pub fn add(&mut self, test: &TestEntry) {
        let workload = || workload_of(&test.features).to_owned();
        let occurrences = || test.occurrence_ids().map(|id| FailureOccurrence::from_id(id));

        // Reads that are stale under a heavy load may be correct in all other tests.
        let has_usual_load = !test.features.contains(&TestFeature::HeavyLoad);
        for occurrence in occurrences() {
            if occurrence.symptom == DIVERGENCE {
                self.diverging.insert(workload());
            } else if !occurrence.symptom.starts_with(BuiltInProperty::NoCrash.id()) {
                self.anomalous.insert(workload());
            }
            if occurrence.is_stale_read() && occurrence.needs_no_fault() && has_usual_load {
                self.always_stale.insert(workload());
            }
        }
        if has_usual_load && occurrences().any(|occurrence| occurrence.is_stale_read()) {
            *self.stale_tests.entry(workload()).or_default() += 1;
        }

        // The features of a crash test do not tell whether its failing state has lost anything.
        if test.features.contains(&TestFeature::CrashTest) {
            return;
        }
        let loses_power = test
            .features
            .contains(&TestFeature::Assumes(ToleranceAssumption::PowerFailures));
        for occurrence in test.failures.iter().map(|id| FailureOccurrence::from_id(id)) {
            let symptom = occurrence.symptom.to_owned();
            if loses_power && occurrence.may_need_kill() {
                *self.after_power_failures.entry(symptom).or_default() += 1;
            } else {
                self.without_power_failures.insert(symptom);
            }
        }
    }

    /// Moves most live tests to the real disk once power failures keep breaking the store. A missing sync would
    /// otherwise end every test with kills, and hide the bugs that a plain kill exposes.
    pub fn maybe_avoid_power_failures(&self, settings: &mut TestSettings, space: &SearchSpace, rng: &mut impl Rng) {
        if space.varies_disk
            && !settings.config.crash_test
            && self.has_recurring_power_failure()
            && rng.random_bool(PLAIN_KILL_SHARE)
        {
            settings.config.disk = Some(DiskMode::Real.name().to_owned());
        }
    }

    fn has_recurring_power_failure(&self) -> bool {
        self.after_power_failures
            .iter()
            .any(|(symptom, tests)| *tests >= POWER_FAILURE_TESTS_MIN && !self.without_power_failures.contains(symptom))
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
            config.prefer_write_once_keys();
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

#[cfg(test)]
mod tests {
    use super::*;

    fn avoids_power_failures(tests: &[(&str, bool)]) -> bool {
        let mut known = KnownFailures::default();
        for (failure, loses_power) in tests {
            let assumption = loses_power.then_some(TestFeature::Assumes(ToleranceAssumption::PowerFailures));
            known.add(&TestEntry {
                case: 0,
                seed: 1,
                features: assumption.into_iter().collect(),
                exercised: BTreeSet::new(),
                failures: vec![(*failure).to_owned()],
                symptoms: Vec::new(),
                elapsed_ms: 0,
                crash_points: BTreeMap::new(),
                cluster_names: Default::default(),
                obstacle: None,
                load: None,
            });
        }
        known.has_recurring_power_failure()
    }

    #[test]
    fn power_failures_are_avoided_only_if_a_recurring_failure_needs_them() {
        let crash = "no-crash/no-snapshot/all";
        let loss = "linearizable/lost-write/kill.register";
        let stale = "linearizable/stale-read/delay.register";

        assert!(avoids_power_failures(&[(crash, true), (crash, true)]));
        assert!(avoids_power_failures(&[(loss, true), (stale, false), (loss, true)]));
        assert!(!avoids_power_failures(&[(crash, true), (loss, true)]));
        assert!(!avoids_power_failures(&[(crash, true), (crash, true), (crash, false)]));
        assert!(!avoids_power_failures(&[(stale, true), (stale, true)]));
    }
}
