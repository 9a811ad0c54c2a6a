//! The order of the tests. Strategies take turns, and tests that would only repeat a known failure are mostly skipped.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::anyhow;
use itertools::Itertools as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use super::Search;
use super::causes::{DIVERGENCE, FailureOccurrence};
use super::draw::{DrawnTest, TestFeature, TestSettings};
use super::journal::TestEntry;
use super::known_failures::KnownFailures;
use super::requirements::ExercisedFeatureCounts;
use super::space::{FaultChoice, SearchSpace};
use crate::batch::plan::runs;

/// Number of draws in a row that may be skipped or invalid. The last valid one then runs anyway.
const DRAWS_MAX: usize = 200;

/// Largest chance to skip a test. Some tests with a known failure still run, since it may not end all of them.
const SKIP_MAX: f64 = 0.97;

/// The same chance if the workload alone provokes the failure. Skipping all its tests would hide its other bugs. That
/// does not apply to a divergence, after which a test shows nothing else.
const WORKLOAD_SKIP_MAX: f64 = 0.3;

/// Number of short tests before the first long one, so that easy bugs are found early and known by then.
const SHORT_TESTS_FIRST: u32 = 4;

/// Number of tests that aim at what a pass needs. A fault that still has no effect probably never will.
const BROAD_TESTS_MAX: u32 = 4;

/// Chooses the next test.
pub(super) struct TestScheduler {
    /// For each strategy, the seeds that are left, the next one last.
    seeds: Vec<Vec<u64>>,
    /// For each strategy, the number of its turns so far.
    turns: Vec<u32>,
    exercised: ExercisedFeatureCounts,
    broad_tests: u32,
    /// The strategy and the seed of the broad test in progress.
    running_broad: Option<(usize, u64)>,
    risks: FailureRisks,
    known: KnownFailures,
    rng: ChaCha8Rng,
}

impl TestScheduler {
    /// Creates the order for a search that continues after the `earlier` tests.
    pub fn new(search: &Search, earlier: &[TestEntry]) -> Self {
        let cases = search.plan.cases.len();
        let mut order = Self {
            seeds: vec![Vec::new(); cases],
            turns: vec![0; cases],
            exercised: ExercisedFeatureCounts::new(),
            broad_tests: 0,
            running_broad: None,
            risks: FailureRisks::default(),
            known: KnownFailures::default(),
            rng: ChaCha8Rng::seed_from_u64(search.plan.block),
        };
        let mut last = vec![0; cases];
        for test in earlier.iter().filter(|test| test.case < cases) {
            last[test.case] = last[test.case].max(test.seed);
            order.turns[test.case] += 1;
            order.record_result(test);
        }
        for (case, seed) in runs(&search.plan).filter(|(case, seed)| *seed > last[*case]) {
            order.seeds[case].push(seed);
        }
        order.seeds.iter_mut().for_each(|seeds| seeds.reverse());
        order
    }

    pub fn record_result(&mut self, test: &TestEntry) {
        self.known.add(test);

        // A failure that needs no fault occurs with all of them, which says nothing against any.
        let ids = test.failures.iter();
        self.risks.faultless.extend(
            ids.map(|id| FailureOccurrence::from_id(id))
                .filter(FailureOccurrence::needs_no_fault)
                .map(|one| one.symptom.to_owned()),
        );
        self.risks.add(&test.features, &test.failures);
        self.running_broad.take_if(|running| *running == (test.case, test.seed));
        for feature in &test.exercised {
            *self.exercised.entry(feature.clone()).or_default() += 1;
        }
    }

    /// Draws no more tests of a strategy.
    pub fn disable_strategy(&mut self, case: usize) {
        self.seeds[case].clear();
    }

    /// Returns the strategy and the seed for a test of what a pass needs, if one is due. A search begins with such a
    /// test, so that it never does worse than a default run. Late in its budget, it makes up for unlucky draws.
    fn next_coverage_test(&mut self, space: &SearchSpace, is_late: bool) -> Option<(usize, u64)> {
        let has_gap = !space.required.missing_faults(&self.exercised).is_empty()
            || !space.required.missing_workloads(&self.exercised).is_empty();
        let limit = if is_late { BROAD_TESTS_MAX } else { 1 };
        if !has_gap || self.running_broad.is_some() || self.broad_tests >= limit {
            return None;
        }

        let choices = || space.strategies.iter().map(|strategy| &strategy.faults);
        let mixed = choices().position(|faults| matches!(faults, FaultChoice::Mixed));
        let case = mixed.or_else(|| choices().position(|faults| matches!(faults, FaultChoice::Subset(_))))?;
        self.broad_tests += 1;
        Some((case, self.seeds[case].pop()?))
    }

    /// Returns the next test that fits into `room`, with the changes that `adjust` makes to its settings.
    pub fn next_test(
        &mut self,
        search: &Search,
        room: Duration,
        adjust: &dyn Fn(TestSettings) -> TestSettings,
    ) -> anyhow::Result<DrawnTest> {
        // If the broad test does not fit the user's settings, the drawn ones report why.
        let space = &search.space;
        if let Some((case, seed)) = self.next_coverage_test(space, room < search.budget / 2)
            && let Ok(test) = space.resolve(
                case,
                adjust(self.known.continue_past_known_anomalies(space.coverage_test_settings(
                    case,
                    seed,
                    &self.exercised,
                ))),
            )
        {
            self.running_broad = Some((case, seed));
            self.turns[case] += 1;
            return Ok(test);
        }

        let mut last = Err(anyhow!("the search has used all of its seeds; start another one"));
        for _ in 0..DRAWS_MAX {
            // Each turn is due in the middle of its share of a round, so a short search starts with the heavy strategies.
            let due = |case: &usize| {
                let strategy = &space.strategies[*case];
                let is_early =
                    strategy.faults.relative_test_length() > 1 && self.turns.iter().sum::<u32>() < SHORT_TESTS_FIRST;

                // One heavy test finds most of what a heavy load can, so it follows the first walk despite its small share.
                let can_wait =
                    !matches!(strategy.faults, FaultChoice::HeavyLoad(_) | FaultChoice::Walk) || self.turns[*case] > 0;
                let time = (u64::from(self.turns[*case]) * 2 + 1) * u64::from(strategy.faults.relative_test_length());
                (
                    strategy.time_limit_min > room,
                    is_early,
                    can_wait,
                    time * 60 / u64::from(strategy.weight),
                )
            };
            let open = (0..self.seeds.len()).filter(|case| !self.seeds[*case].is_empty());
            let Some(case) = open.min_by_key(due) else { break };
            let Some(seed) = self.seeds[case].pop() else { break };
            let mut settings = self.known.continue_past_known_anomalies(space.draw(case, seed));
            self.known.maybe_weaken_consistency(&mut settings, space, &mut self.rng);
            self.known
                .maybe_avoid_power_failures(&mut settings, space, &mut self.rng);
            match space.resolve(case, adjust(settings)) {
                Ok(drawn)
                    if self
                        .rng
                        .random_bool(self.risks.known_failure_probability(&drawn.features) * SKIP_MAX) =>
                {
                    last = Ok(drawn)
                }
                Ok(drawn) => {
                    self.turns[case] += 1;
                    return Ok(drawn);
                }
                Err(error) => last = last.or(Err(error)),
            }
            // The strategy draws again, since its other tests may be fine. If it has none, it must not block the others.
            self.turns[case] += u32::from(self.rng.random_bool(0.1));
        }
        last
    }
}

/// What provokes the failures that have occurred.
#[derive(Default)]
struct FailureRisks {
    /// The features of every finished test.
    tests: Vec<BTreeSet<TestFeature>>,
    /// The symptoms that have occurred without any fault.
    faultless: BTreeSet<String>,
    /// For each failure and each feature, the number of tests with both, and the features that all of those have. One
    /// failure can have several causes, and their tests may have nothing in common.
    failures: BTreeMap<(String, TestFeature), (u32, BTreeSet<TestFeature>)>,
}

impl FailureRisks {
    fn add(&mut self, features: &BTreeSet<TestFeature>, failures: &[String]) {
        // A crash test goes on after a failure, and nearly every live test has the final restart.
        if features.contains(&TestFeature::CrashTest) {
            return;
        }
        let features = &(features - &[TestFeature::FinalRestart].into());

        self.tests.push(features.clone());
        let symptoms = failures
            .iter()
            .map(|id| FailureOccurrence::from_id(id).symptom.to_owned())
            .unique();
        for key in symptoms.cartesian_product(features.iter().cloned()) {
            let (count, common) = self.failures.entry(key).or_insert_with(|| (0, features.clone()));
            *count += 1;
            common.retain(|feature| features.contains(feature));
        }
    }

    /// Estimates the chance that a test with these features shows a failure that has already repeated.
    fn known_failure_probability(&self, features: &BTreeSet<TestFeature>) -> f64 {
        let repeated = self
            .failures
            .iter()
            .filter(|(_, (count, common))| *count > 1 && common.is_subset(features));
        let rates = repeated.map(|((symptom, _), (count, common))| {
            let alike = self.tests.iter().filter(|test| common.is_subset(test)).count();
            let rate = f64::from(*count) / alike as f64;
            let is_workload = common.iter().all(|feature| matches!(feature, TestFeature::Workload(_)));
            if symptom != DIVERGENCE && (is_workload || self.faultless.contains(symptom)) {
                rate.min(WORKLOAD_SKIP_MAX)
            } else {
                rate
            }
        });
        rates.fold(0.0, f64::max).min(1.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn faults(names: &str) -> BTreeSet<TestFeature> {
        names
            .split(' ')
            .map(|name| TestFeature::Fault(name.to_owned()))
            .collect()
    }

    #[test]
    fn failure_risk_includes_only_features_common_to_all_occurrences() {
        let mut risks = FailureRisks::default();
        let crash = ["no-crash".to_owned()];
        risks.add(&faults("kill pause"), &crash);
        risks.add(&faults("pause"), &[]);
        assert!(
            risks.known_failure_probability(&faults("kill pause")) < 0.01,
            "it has not repeated"
        );
        risks.add(&faults("kill isolate"), &crash);
        assert!(risks.known_failure_probability(&faults("kill")) > 0.99);
        assert!(risks.known_failure_probability(&faults("pause isolate")) < 0.01);
        risks.add(&faults("kill"), &[]);
        risks.add(&faults("kill"), &[]);
        assert!((risks.known_failure_probability(&faults("kill split")) - 0.5).abs() < 0.01);
    }

    #[test]
    fn failure_risk_is_tracked_per_cause() {
        let mut risks = FailureRisks::default();
        let stale = ["stale-read".to_owned()];
        for _ in 0..2 {
            risks.add(&faults("kill"), &stale);
            risks.add(&faults("split"), &stale);
            risks.add(&faults("pause"), &[]);
        }
        assert!(
            risks.known_failure_probability(&faults("kill")) > 0.99
                && risks.known_failure_probability(&faults("split")) > 0.99
        );
        assert!(risks.known_failure_probability(&faults("pause")) < 0.01);
    }
}
