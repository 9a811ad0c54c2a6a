//! Counts the outcomes of a repeated run.

use std::collections::BTreeMap;

use itertools::Itertools as _;
use tribunal_history::report::RunOutcome;

/// Counted outcomes, and the exit code for all of them.
#[derive(Default)]
pub struct OutcomeCounts {
    outcomes: BTreeMap<&'static str, u32>,
    runs: u32,
    rank: u8,
    worst: Option<RunOutcome>,
    /// The exit code.
    pub code: u8,
}

impl OutcomeCounts {
    /// Counts an outcome. A violation determines the exit code first, then 4, 3, 2; an interruption only beats a pass.
    pub fn count(&mut self, outcome: RunOutcome, code: u8) {
        let (name, rank) = match outcome {
            RunOutcome::Pass => ("passed", 0),
            RunOutcome::Interrupted => ("interrupted", 1),
            RunOutcome::Inconclusive => ("inconclusive", 2),
            RunOutcome::InsufficientCoverage => ("with insufficient coverage", 3),
            RunOutcome::HarnessError => ("with a harness error", 4),
            RunOutcome::Violation => ("violated", 5),
        };
        *self.outcomes.entry(name).or_default() += 1;
        if self.runs == 0 || rank > self.rank {
            self.rank = rank;
            self.worst = Some(outcome);
            self.code = code;
        }
        self.runs += 1;
    }

    /// Returns the last line: the worst outcome and the counts.
    pub fn verdict(&self) -> String {
        let worst = self.worst.unwrap_or(RunOutcome::Pass);
        format!("{}  {}", crate::cli::terminal::verdict(worst), self.sentence())
    }

    /// Describes how many runs found a violation.
    pub fn sentence(&self) -> String {
        let violated = self.outcomes.get("violated").copied().unwrap_or(0);
        let runs = tribunal_reports::plural(self.runs.into(), "run");
        let others = self.outcomes.iter().filter(|(name, _)| **name != "violated");
        match others
            .map(|(name, count)| format!("{count} {name}"))
            .join(", ")
            .as_str()
        {
            "" => format!("{violated} of {runs} failed"),
            others => format!("{violated} of {runs} failed ({others})"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_violation_wins_in_a_tally() {
        let mut tally = OutcomeCounts::default();
        for (outcome, code) in [
            (RunOutcome::Pass, 0),
            (RunOutcome::Violation, 1),
            (RunOutcome::HarnessError, 4),
        ] {
            tally.count(outcome, code);
        }
        assert_eq!(
            (tally.code, tally.sentence().as_str()),
            (1, "1 of 3 runs failed (1 passed, 1 with a harness error)")
        );
    }
}
