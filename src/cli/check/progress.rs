//! The results of the files of one `tribunal check`, which do not depend on their order.

use serde::{Deserialize, Serialize};
use tribunal_harness::verdict::outcome::{EXIT_USAGE, ExitPolicy, combine, exit_code};
use tribunal_history::report::RunOutcome;

use crate::cli::console::terminal;

/// The results so far. They travel to the process that continues after a check has exceeded its limits.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct FileProgress {
    pub checked: usize,
    pub total: usize,
    /// The different outcomes of the files that have a verdict.
    outcomes: Vec<RunOutcome>,
    /// The highest exit code of the files that have none.
    error: Option<u8>,
}

impl FileProgress {
    pub(crate) fn parse(text: &str) -> serde_json::Result<Self> {
        serde_json::from_str(text)
    }

    /// Adds the outcome of the next file, or the exit code of its error.
    pub(crate) fn add(&mut self, result: Result<RunOutcome, u8>) {
        self.checked += 1;
        match result {
            Ok(outcome) if self.outcomes.contains(&outcome) => {}
            Ok(outcome) => self.outcomes.push(outcome),
            Err(code) => self.error = self.error.max(Some(code)),
        }
    }

    /// Only a violation that fails the command is worse than a file without a verdict.
    pub(crate) fn exit_code(&self, policy: &ExitPolicy) -> u8 {
        let code = policy.code_of_all(self.outcomes.iter().copied());
        let is_violation = code == exit_code(RunOutcome::Violation) && !policy.expect_fail;
        self.error.filter(|_| !is_violation).unwrap_or(code)
    }

    /// Returns the verdict of the worst file.
    pub(crate) fn verdict(&self) -> &'static str {
        match (combine(self.outcomes.iter().copied()), self.error) {
            (worst @ RunOutcome::Violation, _) | (worst, None) => terminal::verdict(worst),
            (_, Some(EXIT_USAGE)) => "INVALID INPUT",
            (_, Some(_)) => terminal::verdict(RunOutcome::HarnessError),
        }
    }
}

#[cfg(test)]
mod tests {
    use RunOutcome::{Inconclusive, InsufficientCoverage, Pass, Violation};
    use itertools::Itertools as _;
    use tribunal_harness::verdict::outcome::FailOn;

    use super::*;

    #[test]
    fn exit_code_does_not_depend_on_file_order() {
        let only_inconclusive = ExitPolicy {
            fail_on: [FailOn::Inconclusive].into(),
            expect_fail: false,
        };
        let policies = [ExitPolicy::new(false), ExitPolicy::new(true), only_inconclusive];
        for (results, expected) in [
            (&[Ok(Pass), Ok(Pass)][..], [0, 1, 0]),
            (&[Ok(Pass), Ok(Violation)], [1, 0, 0]),
            (&[Ok(Inconclusive), Ok(InsufficientCoverage), Ok(Pass)], [3, 3, 2]),
            (&[Ok(Violation), Err(EXIT_USAGE), Err(4)], [1, 64, 64]),
            (&[Ok(Pass), Err(4)], [4, 4, 4]),
        ] {
            for order in results.iter().permutations(results.len()) {
                let mut progress = FileProgress::default();
                order.iter().for_each(|result| progress.add(**result));
                assert_eq!(
                    policies.each_ref().map(|policy| progress.exit_code(policy)),
                    expected,
                    "{order:?}"
                );
            }
        }
    }
}
