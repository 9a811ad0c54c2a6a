//! Adds up the results of a sweep.

use std::collections::BTreeMap;

use tribunal_history::report::RunOutcome;
use tribunal_history::{FailingSeed, FaultKind, SeedOutcome, SweepSummary};

use super::{SeedResult, Sweep};
use tribunal_harness::output::headline;
use tribunal_harness::verdict::outcome::{PropertySum, combine};
use tribunal_harness::verdict::untested::CoverageGap;

/// The sums of the results so far.
pub(super) struct SweepTotals {
    /// The summary, whose outcome and exit code are not known before the end.
    pub sums: SweepSummary,
    properties: PropertySum,
}

impl SweepTotals {
    pub(super) fn new() -> Self {
        let sums = SweepSummary {
            outcome: RunOutcome::Inconclusive,
            exit_code: 0,
            seeds: 0,
            lasted_ns: 0,
            ok: 0,
            failing: Vec::new(),
            undecided: Vec::new(),
            faults: BTreeMap::new(),
            counters: BTreeMap::new(),
        };
        Self {
            sums,
            properties: PropertySum::default(),
        }
    }

    /// Adds a seed, with a description if it did not pass. Without an outcome, it could not be run to its end.
    pub(super) fn add(&mut self, result: Option<SeedResult>, failing: Option<FailingSeed>) -> RunOutcome {
        let (summary, properties) = result.map(|result| (result.summary, result.properties)).unzip();
        let ended = self.add_to_summary(summary, failing);
        self.properties.add_repetition(ended, &properties.unwrap_or_default());
        ended
    }

    fn add_to_summary(&mut self, outcome: Option<SeedOutcome>, failing: Option<FailingSeed>) -> RunOutcome {
        let ended = outcome
            .as_ref()
            .map_or(RunOutcome::HarnessError, |outcome| outcome.outcome);
        let sums = &mut self.sums;
        if let Some(outcome) = outcome {
            sums.seeds += 1;
            sums.lasted_ns = sums.lasted_ns.saturating_add(outcome.lasted_ns);
            sums.ok += outcome.ok;
            for (kind, [tried, effective]) in outcome.faults {
                let sums = sums.faults.entry(kind).or_default();
                sums[0] += tried;
                sums[1] += effective;
            }
            for (name, count) in outcome.counters {
                *sums.counters.entry(name).or_default() += count;
            }
        }
        let Some(failing) = failing else { return ended };

        let is_unconfirmed = failing.confirmed == Some(false);
        if ended != RunOutcome::Violation {
            sums.undecided.push(failing);
            return if is_unconfirmed {
                RunOutcome::HarnessError
            } else {
                ended
            };
        }

        // A violation that another process did not confirm is a problem of the harness, too.
        if is_unconfirmed {
            sums.undecided.push(FailingSeed {
                headline: "a separate process produced a different result".to_owned(),
                ..failing.clone()
            });
        }
        sums.failing.push(failing);
        ended
    }

    /// Describes the first gap that no seed has closed.
    pub(super) fn describe_gap(&self) -> Option<String> {
        let outcome = self.properties.outcome();
        (outcome == RunOutcome::InsufficientCoverage)
            .then(|| headline(outcome, &self.properties.properties(), &[], String::new))
    }

    /// Returns the summary of the sweep.
    pub(super) fn into_summary(self, is_interrupted: bool, sweep: &Sweep) -> SweepSummary {
        let mut summary = self.sums;
        summary.failing.sort_by_key(|failing| failing.seed);
        summary.undecided.sort_by_key(|undecided| undecided.seed);

        let has_dead_fault =
            !ineffective_faults(&summary.faults).is_empty() && !sweep.allowed.contains(&CoverageGap::FaultsEffective);
        let outcomes = [
            Some(self.properties.outcome()),
            has_dead_fault.then_some(RunOutcome::InsufficientCoverage),
            is_interrupted.then_some(RunOutcome::Interrupted),
        ];
        summary.outcome = combine(outcomes.into_iter().flatten());
        summary.exit_code = sweep.policy.code(summary.outcome);
        summary
    }
}

/// Returns the kinds of faults that were tried and never took effect, although they always can.
pub fn ineffective_faults(faults: &BTreeMap<FaultKind, [u64; 2]>) -> Vec<&'static str> {
    let dead = faults
        .iter()
        .filter(|(kind, [tried, effective])| *tried > 0 && *effective == 0 && tribunal_nemesis::is_certain(**kind));
    dead.map(|(kind, _)| kind.name()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default)]
    struct Seeds(Vec<(Option<SeedOutcome>, Option<FailingSeed>)>);

    impl Seeds {
        fn add(&mut self, outcome: Option<SeedOutcome>, failing: Option<FailingSeed>) {
            self.0.push((outcome, failing));
        }

        fn summary(self, is_interrupted: bool) -> SweepSummary {
            let mut sums = SweepTotals::new();
            for (outcome, failing) in self.0 {
                sums.add(outcome.map(Into::into), failing);
            }
            sums.into_summary(is_interrupted, &Sweep::new(1..=1))
        }
    }

    fn outcome(seed: u64, outcome: RunOutcome) -> SeedOutcome {
        SeedOutcome {
            seed,
            outcome,
            headline: "x".to_owned(),
            hash: String::new(),
            ok: 1,
            lasted_ns: 1,
            faults: BTreeMap::from([(FaultKind::Kill, [1, 1])]),
            counters: BTreeMap::new(),
            dir: None,
        }
    }

    fn failing(seed: u64, confirmed: Option<bool>) -> FailingSeed {
        FailingSeed {
            seed,
            headline: "x".to_owned(),
            dir: None,
            confirmed,
        }
    }

    #[test]
    fn sweep_fails_on_violation_but_tolerates_one_low_coverage_seed() {
        let mut totals = Seeds::default();
        totals.add(Some(outcome(1, RunOutcome::InsufficientCoverage)), None);
        totals.add(Some(outcome(3, RunOutcome::Pass)), None);
        assert_eq!(totals.summary(false).outcome, RunOutcome::Pass);
        let mut totals = Seeds::default();
        totals.add(Some(outcome(1, RunOutcome::InsufficientCoverage)), None);
        assert_eq!(totals.summary(false).outcome, RunOutcome::InsufficientCoverage);

        let mut totals = Seeds::default();
        totals.add(Some(outcome(2, RunOutcome::Violation)), Some(failing(2, Some(true))));
        totals.add(None, Some(failing(1, None)));
        let summary = totals.summary(true);
        assert_eq!((summary.outcome, summary.exit_code), (RunOutcome::Violation, 1));

        let mut totals = Seeds::default();
        totals.add(Some(outcome(2, RunOutcome::Inconclusive)), Some(failing(2, Some(true))));
        assert_eq!(totals.summary(false).outcome, RunOutcome::Inconclusive);
    }

    #[test]
    fn result_not_reproduced_by_second_process_fails_sweep() {
        let mut totals = Seeds::default();
        totals.add(Some(outcome(2, RunOutcome::Violation)), Some(failing(2, Some(false))));
        let summary = totals.summary(false);
        assert_eq!((summary.failing.len(), summary.undecided.len()), (1, 1));
    }

    #[test]
    fn ineffective_fault_is_insufficient_coverage() {
        let mut totals = Seeds::default();
        let mut seed = outcome(1, RunOutcome::InsufficientCoverage);
        seed.faults.insert(FaultKind::Pause, [2, 0]);
        totals.add(Some(seed), None);
        let summary = totals.summary(false);
        assert_eq!(summary.outcome, RunOutcome::InsufficientCoverage);
        assert_eq!(ineffective_faults(&summary.faults), ["pause"]);
    }
}
