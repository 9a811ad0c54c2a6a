//! Adds up the results of a sweep.

use std::collections::BTreeMap;

use tribunal_history::report::RunOutcome;
use tribunal_history::{FailingSeed, FaultKind, SeedOutcome, SweepSummary};

use crate::verdict::outcome::ExitPolicy;

/// The sums of the results so far.
pub(super) struct Totals {
    /// The summary, whose outcome and exit code are not known before the end.
    pub sums: SweepSummary,
    /// True if some seed tested enough.
    is_tested: bool,
    /// True if some seed could not be run, or ended in another way when it was run again.
    is_broken: bool,
}

impl Totals {
    pub(super) fn new() -> Self {
        let sums = SweepSummary {
            outcome: RunOutcome::Pass,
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
            is_tested: false,
            is_broken: false,
        }
    }

    /// Adds a seed, with a description if it did not pass. Without an outcome, it could not be run to its end.
    pub(super) fn add(&mut self, outcome: Option<SeedOutcome>, failing: Option<FailingSeed>) {
        let ended = outcome.as_ref().map(|outcome| outcome.outcome);
        let sums = &mut self.sums;
        if let Some(outcome) = outcome {
            sums.seeds += 1;
            sums.lasted_ns = sums.lasted_ns.saturating_add(outcome.lasted_ns);
            sums.ok += outcome.ok;
            self.is_tested |= outcome.outcome != RunOutcome::InsufficientCoverage;
            for (kind, [tried, effective]) in outcome.faults {
                let sums = sums.faults.entry(kind).or_default();
                sums[0] += tried;
                sums[1] += effective;
            }
            for (name, count) in outcome.counters {
                *sums.counters.entry(name).or_default() += count;
            }
        }
        let Some(failing) = failing else { return };
        // A violation that another process did not confirm is a problem of the harness, too.
        let is_broken = matches!(ended, None | Some(RunOutcome::HarnessError)) || failing.confirmed == Some(false);
        self.is_broken |= is_broken;
        if ended != Some(RunOutcome::Violation) {
            sums.undecided.push(failing);
            return;
        }
        if is_broken {
            sums.undecided.push(FailingSeed {
                headline: "a separate process produced a different result".to_owned(),
                ..failing.clone()
            });
        }
        sums.failing.push(failing);
    }

    /// Returns the summary of the sweep.
    pub(super) fn summary(self, is_interrupted: bool, policy: &ExitPolicy) -> SweepSummary {
        let mut summary = self.sums;
        summary.failing.sort_by_key(|failing| failing.seed);
        summary.undecided.sort_by_key(|undecided| undecided.seed);
        summary.outcome = if !summary.failing.is_empty() {
            RunOutcome::Violation
        } else if self.is_broken {
            RunOutcome::HarnessError
        } else if is_interrupted {
            RunOutcome::Interrupted
        } else if !self.is_tested || !ineffective_faults(&summary.faults).is_empty() {
            RunOutcome::InsufficientCoverage
        } else if !summary.undecided.is_empty() {
            RunOutcome::Inconclusive
        } else {
            RunOutcome::Pass
        };
        summary.exit_code = policy.code(summary.outcome);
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
    fn a_violation_wins_and_one_seed_with_too_little_coverage_is_nothing() {
        let policy = ExitPolicy::default();
        let mut totals = Totals::new();
        totals.add(Some(outcome(1, RunOutcome::InsufficientCoverage)), None);
        totals.add(Some(outcome(3, RunOutcome::Pass)), None);
        assert_eq!(totals.summary(false, &policy).outcome, RunOutcome::Pass);
        let mut totals = Totals::new();
        totals.add(Some(outcome(1, RunOutcome::InsufficientCoverage)), None);
        assert_eq!(totals.summary(false, &policy).outcome, RunOutcome::InsufficientCoverage);

        let mut totals = Totals::new();
        totals.add(Some(outcome(2, RunOutcome::Violation)), Some(failing(2, Some(true))));
        totals.add(None, Some(failing(1, None)));
        let summary = totals.summary(true, &policy);
        assert_eq!((summary.outcome, summary.exit_code), (RunOutcome::Violation, 1));

        let mut totals = Totals::new();
        totals.add(Some(outcome(2, RunOutcome::Inconclusive)), Some(failing(2, Some(true))));
        assert_eq!(totals.summary(false, &policy).outcome, RunOutcome::Inconclusive);
    }

    #[test]
    fn what_another_process_does_not_come_to_is_said_and_fails() {
        let mut totals = Totals::new();
        totals.add(Some(outcome(2, RunOutcome::Violation)), Some(failing(2, Some(false))));
        let summary = totals.summary(false, &ExitPolicy::default());
        assert_eq!((summary.failing.len(), summary.undecided.len()), (1, 1));
    }

    #[test]
    fn a_fault_that_never_took_effect_is_too_little() {
        let mut totals = Totals::new();
        let mut seed = outcome(1, RunOutcome::InsufficientCoverage);
        seed.faults.insert(FaultKind::Pause, [2, 0]);
        totals.add(Some(seed), None);
        let summary = totals.summary(false, &ExitPolicy::default());
        assert_eq!(summary.outcome, RunOutcome::InsufficientCoverage);
        assert_eq!(ineffective_faults(&summary.faults), ["pause"]);
    }
}
