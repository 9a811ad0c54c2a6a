//! Counts the outcomes of a batch.

use std::collections::BTreeMap;
use std::fmt;

use itertools::Itertools as _;
use tribunal_history::report::RunOutcome;
use tribunal_reports::plural;

use tribunal_harness::verdict::outcome::combine;

/// The number of tests with each outcome.
#[derive(Clone, Debug, Default)]
pub struct Totals {
    /// By the words for the outcome.
    counts: BTreeMap<&'static str, (RunOutcome, u64)>,
    tests: u64,
}

impl Totals {
    /// Counts a test. One with only accepted failures has no outcome.
    pub(crate) fn add(&mut self, outcome: Option<RunOutcome>) {
        self.tests += 1;
        if let Some(outcome) = outcome {
            self.counts.entry(outcome_label(outcome)).or_insert((outcome, 0)).1 += 1;
        }
    }

    pub(crate) fn test_count(&self) -> u64 {
        self.tests
    }

    /// Returns the number of tests with this outcome.
    pub fn count(&self, outcome: RunOutcome) -> u64 {
        self.counts.get(outcome_label(outcome)).map_or(0, |(_, count)| *count)
    }

    /// Returns the outcome of different tests, each of which has to pass.
    pub fn outcome(&self) -> RunOutcome {
        combine(self.outcomes())
    }

    fn outcomes(&self) -> impl Iterator<Item = RunOutcome> {
        self.counts.values().map(|(outcome, _)| *outcome)
    }
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} of {} failed",
            self.count(RunOutcome::Violation),
            plural(self.tests, "run")
        )?;

        let others = self.outcomes().filter(|outcome| *outcome != RunOutcome::Violation);
        let others = others
            .map(|outcome| format!("{} {}", self.count(outcome), outcome_label(outcome)))
            .join(", ");
        if others.is_empty() {
            Ok(())
        } else {
            write!(f, " ({others})")
        }
    }
}

fn outcome_label(outcome: RunOutcome) -> &'static str {
    match outcome {
        RunOutcome::Pass => "passed",
        RunOutcome::Interrupted => "interrupted",
        RunOutcome::Inconclusive => "inconclusive",
        RunOutcome::InsufficientCoverage => "with insufficient coverage",
        RunOutcome::HarnessError => "with a harness error",
        RunOutcome::Violation => "violated",
    }
}

#[cfg(test)]
mod tests {
    use RunOutcome::{HarnessError, InsufficientCoverage, Pass, Violation};

    use super::*;

    #[test]
    fn a_pass_does_not_outweigh_the_insufficient_coverage_of_another_test() {
        let mut totals = Totals::default();
        for (added, expected) in [
            (InsufficientCoverage, InsufficientCoverage),
            (Pass, InsufficientCoverage),
            (Violation, Violation),
            (HarnessError, Violation),
        ] {
            totals.add(Some(added));
            assert_eq!(totals.outcome(), expected);
        }
    }
}
