//! Chooses one of the failures of a run, and tells it from the others.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;

use itertools::Itertools as _;
use serde::{Deserialize, Serialize};
use tribunal_history::report::RunOutcome;
use tribunal_history::{Finding, PropertyClass, Record, Report};
use tribunal_reports::visible;

use super::stored;
use tribunal_harness::output::RenderedTest;
use tribunal_harness::verdict::{BuiltInProperty, FailureId};

/// Returns the violation that the report of a test begins with. The others may follow from it.
pub fn main_failure(test: &RenderedTest) -> Option<FailureId> {
    let first = test.report.findings.first().map(|finding| finding.property.as_str());
    let violations = test
        .failures
        .iter()
        .filter(|one| matches!(one.class, PropertyClass::Safety | PropertyClass::Liveness));
    let main = violations.min_by_key(|one| (one.finding != Some(0), Some(one.id.property()) != first))?;
    (test.report.verdict.outcome == RunOutcome::Violation).then(|| main.id.clone())
}

/// A violation of one run.
#[derive(Clone, Debug)]
pub struct Violation {
    pub id: FailureId,
    /// The index of the finding that shows it.
    pub finding: Option<usize>,
    /// True for an outage that a crash explains.
    pub(super) follows_crash: bool,
}

impl Violation {
    /// Returns the violations of a test, with its main one first.
    pub fn all_of(test: &RenderedTest) -> Vec<Self> {
        let main = main_failure(test);
        let violations = test.failures.iter();
        let violations = violations.filter(|one| matches!(one.class, PropertyClass::Safety | PropertyClass::Liveness));
        let sorted = violations.sorted_by_key(|one| Some(&one.id) != main.as_ref());
        let listed = sorted.map(|one| Self {
            finding: one.finding.or_else(|| first_finding_index(&test.report, &one.id)),
            follows_crash: one.class == PropertyClass::Liveness && one.after.as_ref().is_some_and(FailureId::is_crash),
            id: one.id.clone(),
        });
        listed.collect()
    }

    /// Like [`Violation::all_of`], for the run in `dir`. That of an earlier release has only its main one.
    pub fn load_all(report: &Report, dir: &Path) -> Vec<Self> {
        if let Ok(test) = RenderedTest::load(report.clone(), dir) {
            return Self::all_of(&test);
        }
        Vec::from_iter(stored::main_failure(report).map(|id| Self {
            finding: first_finding_index(report, &id),
            follows_crash: false,
            id,
        }))
    }

    /// Returns the position of the violation that an ID, or the number of any finding, names.
    pub fn position_of(wanted: &str, all: &[Self], report: &Report) -> Result<usize, ChoiceError> {
        // Several findings may show one failure.
        let is_like_finding = |one: &Self| {
            let index = wanted.parse::<usize>().ok()?.checked_sub(1)?;
            let finding = report.findings.get(index)?;
            let has_anomaly = one.id.anomaly().is_none_or(|class| class == finding.class);
            Some(one.id.property() == finding.property && has_anomaly)
        };
        let position = FailureList::of_run(all).position_of(wanted);
        position.or_else(|error| {
            all.iter()
                .position(|one| is_like_finding(one) == Some(true))
                .ok_or(error)
        })
    }

    pub(crate) fn finding_in<'a>(&self, report: &'a Report) -> Option<&'a Finding> {
        report.findings.get(self.finding?)
    }

    /// Returns the time at which the run showed it. Without a finding, that is after everything else.
    pub(crate) fn time_ns(&self, report: &Report) -> u64 {
        self.finding_in(report).map_or(u64::MAX, |finding| finding.time_ns)
    }
}

fn first_finding_index(report: &Report, failure: &FailureId) -> Option<usize> {
    report
        .findings
        .iter()
        .position(|one| one.property == failure.property())
}

/// The reason why no failure can be chosen.
#[derive(Debug, thiserror::Error)]
pub enum ChoiceError {
    #[error("the run did not fail: {0}")]
    NoViolation(String),
    #[error("it has no failure {wanted:?}; pass one of these numbers or IDs to --failure:\n{known}")]
    Unknown { wanted: String, known: FailureList },
}

/// The IDs of some failures, with the numbers that `--failure` takes. It displays as a line for each.
#[derive(Clone, Debug, Default)]
pub struct FailureList(Vec<(Option<usize>, String)>);

impl FailureList {
    /// The failures of a run have the numbers of their findings, as in its report.
    pub fn of_run(violations: &[Violation]) -> Self {
        let numbered = violations
            .iter()
            .map(|one| (one.finding.map(|index| index + 1), one.id.to_string()));
        Self(numbered.collect())
    }

    /// Numbers the failures of a search or a campaign in their order.
    pub fn in_order(ids: impl IntoIterator<Item = String>) -> Self {
        Self((1..).map(Some).zip(ids).collect())
    }

    /// Returns the position of the failure that a number, an ID or the start of one names. The ID may end with faults, as
    /// in a campaign.
    pub fn position_of(&self, wanted: &str) -> Result<usize, ChoiceError> {
        let position = |is_named: &dyn Fn(&str) -> bool| self.0.iter().position(|(_, id)| is_named(id));
        let found = match wanted.parse::<usize>() {
            Ok(wanted) => self.0.iter().position(|(number, _)| *number == Some(wanted)),
            Err(_) => position(&|id| id == wanted)
                .or_else(|| position(&|id| id.starts_with(&format!("{wanted}/"))))
                .or_else(|| position(&|id| wanted.rsplit_once('/').is_some_and(|(start, _)| start == id))),
        };
        found.ok_or_else(|| ChoiceError::Unknown {
            wanted: wanted.to_owned(),
            known: self.clone(),
        })
    }
}

impl fmt::Display for FailureList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines = self.0.iter().map(|(number, id)| {
            let number = number.iter().join("");
            format!("  {number:>2}  {}", visible(id))
        });
        write!(f, "{}", lines.format("\n"))
    }
}

/// The failure that a command looks for. `shrink` leaves it in the directory of its result, for the next command.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ChosenFailure {
    pub id: FailureId,
    /// The failures that are known to be other bugs, although they may violate the same property.
    pub(super) others: BTreeSet<FailureId>,
}

impl Record for ChosenFailure {
    const FORMAT: &'static str = "tribunal-chosen-failure";
    const VERSION: u32 = 1;
}

impl ChosenFailure {
    pub const FILE: &str = "failure.json";

    /// Chooses a failure of the run in `dir`: the `wanted` one, or the one that it was shrunk for, or else its main one.
    pub fn of_run(report: &Report, dir: &Path, wanted: Option<&str>) -> Result<(Self, Violation), ChoiceError> {
        let mut all = Violation::load_all(report, dir);
        if all.is_empty() || report.verdict.outcome != RunOutcome::Violation {
            return Err(ChoiceError::NoViolation(report.verdict.headline.clone()));
        }

        let earlier = Self::load_within(dir, Self::FILE).ok();
        let position = match wanted {
            Some(wanted) => Violation::position_of(wanted, &all, report)?,
            None => (all.iter())
                .position(|one| earlier.as_ref().is_some_and(|earlier| earlier.id == one.id))
                .unwrap_or(0),
        };
        let chosen = all.remove(position);

        // One bug often shows as several anomalies. A user who names one tells them apart, and so does the first fault.
        // Each finding of a crash test has a clock of its own.
        let is_crash_test = report
            .properties
            .iter()
            .any(|one| one.id == BuiltInProperty::CrashRecovery.id());
        let first_fault_ns = report.faults.first().map_or(0, |fault| fault.start_ns);
        let needs_no_fault = |one: &Violation| !is_crash_test && one.time_ns(report) < first_fault_ns;
        let is_passed_over =
            |one: &Violation| wanted.is_some_and(|wanted| !one.id.to_string().starts_with(&format!("{wanted}/")));
        all.retain(|one| is_passed_over(one) || needs_no_fault(one) != needs_no_fault(&chosen));

        let known = earlier.into_iter().flat_map(|earlier| earlier.others);
        let failure = Self {
            id: chosen.id.clone(),
            others: all.into_iter().map(|one| one.id).chain(known).collect(),
        };
        Ok((failure, chosen))
    }

    pub fn has_known_others(&self) -> bool {
        !self.others.is_empty()
    }

    /// Returns it under the ID that another run has given it.
    pub(crate) fn shown_as(&self, id: FailureId) -> Self {
        Self { id, ..self.clone() }
    }

    /// Returns true if a violation is this failure, or is another symptom that it may have.
    pub fn may_be(&self, violation: &Violation, has_status: bool) -> bool {
        let is_other = violation.follows_crash || self.others.iter().any(|other| are_alike(other, &violation.id));
        are_alike(&self.id, &violation.id) || self.id.may_recur_as(&violation.id, has_status) && !is_other
    }
}

/// Whether a read or an update reveals an anomaly is luck.
pub(super) fn are_alike(one: &FailureId, other: &FailureId) -> bool {
    (one.property(), one.anomaly(), one.cause().first()) == (other.property(), other.anomaly(), other.cause().first())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_is_named_by_number_id_or_start() {
        let ids = ["no-crash/short-read", "linearizable/stale-read/read", "no-crash"].map(str::to_owned);
        for (wanted, expected) in [
            ("2", Some(1)),
            ("no-crash", Some(2)),
            ("linearizable/stale-read", Some(1)),
            ("no-crash/short-read/kill", Some(0)),
            ("0", None),
            ("4", None),
            ("linear", None),
        ] {
            assert_eq!(
                FailureList::in_order(ids.clone()).position_of(wanted).ok(),
                expected,
                "{wanted}"
            );
        }
    }

    #[test]
    fn known_other_bug_is_no_symptom_of_the_chosen_one() {
        let id = |text: &str| FailureId::from(text.to_owned());
        let chosen = ChosenFailure {
            id: id("linearizable/lost-write/read"),
            others: [id("linearizable/stale-read/read")].into(),
        };
        for (text, expected) in [
            ("linearizable/lost-write/update", true),
            ("linearizable/not-linearizable/read", true),
            ("linearizable/stale-read/update", false),
            ("no-crash/short-read", false),
        ] {
            let violation = Violation {
                id: id(text),
                finding: None,
                follows_crash: false,
            };
            assert_eq!(chosen.may_be(&violation, false), expected, "{text}");
        }
    }
}
