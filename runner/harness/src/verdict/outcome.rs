//! Reduces the properties of a run to one outcome and one exit code.
//!
//! A violation always wins, then a harness error, an interruption, too little coverage, and an exhausted budget.
//! A pass needs evidence: at least one safety or liveness property must hold with a witness, which is an observation
//! that could have violated it.
//!
//! ```text
//! safety    coverage   outcome
//! pass      pass       pass (exit code 0)
//! fail      fail       violation (1)
//! unknown   pass       inconclusive (2)
//! pass      fail       insufficient coverage (3)
//! vacuous   pass       insufficient coverage (3), because nothing was shown to hold
//! ```

use std::collections::BTreeSet;
use std::str::FromStr;

use tribunal_history::names::UnknownName;
use tribunal_history::report::{RunOutcome, RunVerdict};
use tribunal_history::{Outcome, PropertyClass};

use super::Assessed;
#[doc(hidden)]
pub use super::sum::PropertySum;
#[cfg(feature = "bundled")]
pub use super::sum::lacks_function;
use super::{Assessment, BuiltInProperty};

/// Returns the exit code of an outcome, before `--fail-on` and `--expect-fail` apply.
pub fn exit_code(outcome: RunOutcome) -> u8 {
    match outcome {
        RunOutcome::Pass => 0,
        RunOutcome::Violation => 1,
        RunOutcome::Inconclusive => 2,
        RunOutcome::InsufficientCoverage => 3,
        RunOutcome::HarnessError => 4,
        RunOutcome::Interrupted => 130,
    }
}

/// Exit code for a usage error or malformed input (`EX_USAGE` of sysexits).
pub const EXIT_USAGE: u8 = 64;

/// Returns the outcome of a command with these properties. No other code creates a pass.
pub fn decide(properties: &[Assessed], interrupted: bool) -> RunOutcome {
    let outcomes = properties.iter().filter_map(outcome_from_property);
    combine(outcomes.chain(interrupted.then_some(RunOutcome::Interrupted)))
}

/// Returns the outcome that a property would give on its own, or `None` if it neither earns nor prevents a pass.
fn outcome_from_property(property: &Assessed) -> Option<RunOutcome> {
    use PropertyClass::{Coverage, Harness, Liveness, Safety};
    Some(match (property.class(), property.verdict()) {
        (Safety | Liveness, Outcome::Fail) => RunOutcome::Violation,
        (Harness, Outcome::Fail) | (_, Outcome::Error) => RunOutcome::HarnessError,
        (Coverage, Outcome::Fail) => RunOutcome::InsufficientCoverage,
        (_, Outcome::Unknown) => RunOutcome::Inconclusive,
        (Safety | Liveness, Outcome::Pass) => RunOutcome::Pass,
        // The missing witness of the main property was accepted.
        (_, Outcome::Vacuous) if BuiltInProperty::Exercised.matches(property) => RunOutcome::Pass,
        (_, Outcome::Pass | Outcome::Vacuous) => return None,
    })
}

/// Returns the outcome of several tests, each of which has to pass. Without any, nothing was tested.
pub fn combine(outcomes: impl IntoIterator<Item = RunOutcome>) -> RunOutcome {
    let worst = outcomes.into_iter().max_by_key(|outcome| rank(*outcome));
    worst.unwrap_or(RunOutcome::InsufficientCoverage)
}

/// Returns a number that is higher for an outcome that takes precedence.
pub(crate) const fn rank(outcome: RunOutcome) -> u8 {
    match outcome {
        RunOutcome::Pass => 0,
        RunOutcome::Inconclusive => 1,
        RunOutcome::InsufficientCoverage => 2,
        RunOutcome::Interrupted => 3,
        RunOutcome::HarnessError => 4,
        RunOutcome::Violation => 5,
    }
}

/// Returns the outcome of a check that has only counts. `observations` could have shown a violation.
pub fn of_counts(observations: u64, violations: usize, undecided: usize) -> RunOutcome {
    let assessment = match (violations, undecided) {
        (1.., _) => Assessment::violated(""),
        (0, 1..) => Assessment::undecided(""),
        (0, 0) => Assessment::from_observation_count(observations, String::new()),
    };
    decide(&[BuiltInProperty::Consistency.property(assessment)], false)
}

/// Decides which outcomes cause a non-zero exit code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExitPolicy {
    /// Outcomes that fail the command.
    pub fail_on: BTreeSet<FailOn>,
    /// True if a violation is expected, which swaps the exit codes 0 and 1.
    pub expect_fail: bool,
}

impl Default for ExitPolicy {
    fn default() -> Self {
        Self::new(false)
    }
}

impl ExitPolicy {
    /// Creates the default policy, with the exit codes 0 and 1 swapped if a violation is expected.
    pub fn new(expect_fail: bool) -> Self {
        Self {
            fail_on: FailOn::ALL.into(),
            expect_fail,
        }
    }

    /// Returns the verdict of a run with this outcome.
    pub fn verdict(&self, outcome: RunOutcome, headline: String) -> RunVerdict {
        RunVerdict {
            outcome,
            exit_code: self.code(outcome),
            headline,
        }
    }

    /// Returns the exit code of an outcome.
    pub fn code(&self, outcome: RunOutcome) -> u8 {
        let code = match FailOn::from_outcome(outcome) {
            Some(kind) if !self.fail_on.contains(&kind) => 0,
            _ => exit_code(outcome),
        };
        match code {
            0 if self.expect_fail => 1,
            1 if self.expect_fail => 0,
            code => code,
        }
    }

    /// Returns the exit code of different tests: that of the worst outcome which the policy does not ignore.
    #[doc(hidden)]
    pub fn code_of_all(&self, outcomes: impl IntoIterator<Item = RunOutcome>) -> u8 {
        let is_ignored = |outcome| FailOn::from_outcome(outcome).is_some_and(|kind| !self.fail_on.contains(&kind));
        self.code(combine(
            outcomes
                .into_iter()
                .map(|one| if is_ignored(one) { RunOutcome::Pass } else { one }),
        ))
    }

    /// Returns the exit code of an interrupted campaign. It is never 0:
    /// a service would take the campaign for complete and not resume it.
    pub fn code_interrupted(&self, outcome: RunOutcome) -> u8 {
        match self.code(outcome) {
            0 => exit_code(RunOutcome::Interrupted),
            code => code,
        }
    }
}

/// The values of `--fail-on`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FailOn {
    /// Exit code 1.
    Violation,
    /// Exit code 4.
    Harness,
    /// Exit code 3.
    Coverage,
    /// Exit code 2.
    Inconclusive,
}

impl FailOn {
    /// All values.
    pub const ALL: [Self; 4] = [Self::Violation, Self::Harness, Self::Coverage, Self::Inconclusive];

    fn from_outcome(outcome: RunOutcome) -> Option<Self> {
        match outcome {
            RunOutcome::Violation => Some(Self::Violation),
            RunOutcome::HarnessError => Some(Self::Harness),
            RunOutcome::InsufficientCoverage => Some(Self::Coverage),
            RunOutcome::Inconclusive => Some(Self::Inconclusive),
            RunOutcome::Pass | RunOutcome::Interrupted => None,
        }
    }
}

impl FromStr for FailOn {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "violation" => Ok(Self::Violation),
            "harness" => Ok(Self::Harness),
            "coverage" => Ok(Self::Coverage),
            "inconclusive" => Ok(Self::Inconclusive),
            _ => {
                Err(UnknownName::new("outcome", text, ["violation", "harness", "coverage", "inconclusive"]).to_string())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn property(class: PropertyClass, verdict: Outcome) -> Assessed {
        Assessment::from_external_verdict(verdict, 1, String::new()).into_property("x", "x", class)
    }

    #[test]
    fn violation_takes_precedence_over_other_outcomes() {
        let all = [
            property(PropertyClass::Coverage, Outcome::Fail),
            property(PropertyClass::Safety, Outcome::Unknown),
            property(PropertyClass::Harness, Outcome::Error),
            property(PropertyClass::Safety, Outcome::Fail),
        ];
        assert_eq!(decide(&all, true), RunOutcome::Violation);
        assert_eq!(decide(&all[..3], true), RunOutcome::HarnessError);
        assert_eq!(decide(&all[..2], true), RunOutcome::Interrupted);
        assert_eq!(decide(&all[..2], false), RunOutcome::InsufficientCoverage);
        assert_eq!(decide(&all[1..2], false), RunOutcome::Inconclusive);
    }

    #[test]
    fn pass_requires_at_least_one_exercised_property() {
        let no_crash = |observations| {
            BuiltInProperty::NoCrash.property(Assessment::from_observation_count(observations, String::new()))
        };
        let mut properties = vec![
            property(PropertyClass::Coverage, Outcome::Pass),
            property(PropertyClass::Harness, Outcome::Pass),
            no_crash(0),
        ];
        assert_eq!(decide(&[], false), RunOutcome::InsufficientCoverage);
        assert_eq!(decide(&properties, false), RunOutcome::InsufficientCoverage);

        properties.push(no_crash(1));
        assert_eq!(decide(&properties, false), RunOutcome::Pass);
        assert_eq!(
            [
                of_counts(1, 0, 0),
                of_counts(1, 1, 1),
                of_counts(1, 0, 1),
                of_counts(0, 0, 0)
            ]
            .map(exit_code),
            [0, 1, 2, 3]
        );
    }

    #[test]
    fn exit_policy_changes_only_exit_code() {
        let default = ExitPolicy::default();
        assert_eq!(
            [RunOutcome::Pass, RunOutcome::Violation, RunOutcome::Inconclusive].map(|outcome| default.code(outcome)),
            [0, 1, 2]
        );
        let lenient = ExitPolicy {
            fail_on: [FailOn::Violation].into(),
            ..default.clone()
        };
        assert_eq!(lenient.code(RunOutcome::Inconclusive), 0);
        assert_eq!(
            lenient.code(RunOutcome::Interrupted),
            130,
            "an interruption is never a pass"
        );
        let shard = ExitPolicy {
            fail_on: [FailOn::Harness].into(),
            ..default.clone()
        };
        assert_eq!(
            (
                shard.code(RunOutcome::Violation),
                shard.code_interrupted(RunOutcome::Violation)
            ),
            (0, 130)
        );
        assert_eq!(default.code_interrupted(RunOutcome::Violation), 1);
        let expecting = ExitPolicy {
            expect_fail: true,
            ..default
        };
        assert_eq!(
            [RunOutcome::Pass, RunOutcome::Violation, RunOutcome::HarnessError].map(|outcome| expecting.code(outcome)),
            [1, 0, 4]
        );
    }
}
