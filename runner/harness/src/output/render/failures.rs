//! Orders and lists the failures of a run that has several.
//!
//! This follows their identification, so the order changes no ID.

use itertools::Itertools as _;
use tribunal_history::text::plural;
use tribunal_history::{Finding, PropertyClass};
use tribunal_reports::FAILURES_PROPERTY;

use super::headline::{describe_finding, describe_property};
use crate::output::results::TestResults;
use crate::verdict::{Assessed, TestFailure, harness_status};

/// Number of failures that a headline describes.
const IN_HEADLINE_MAX: usize = 3;

impl TestResults {
    /// Puts the failure first that has needed the fewest faults, and adds the other ones to the headline.
    pub(super) fn lead_with_simplest(&mut self, failures: &mut [TestFailure]) {
        // What shows before any fault is no symptom of something that came after one.
        let first_faults = self.findings.first().map_or(0, |first| self.faults_before(first));
        for failure in failures.iter_mut().filter(|_| first_faults > 0) {
            if failure.id.anomaly().is_some() && self.faults_needed(failure) == 0 {
                failure.after = None;
            }
        }

        let simplest = self.distinct(failures).first().and_then(|one| self.finding_of(one));
        let lead = simplest.filter(|index| self.faults_before(&self.findings[*index]) < first_faults);
        if let Some(lead) = lead {
            self.findings[..=lead].rotate_right(1);
            self.causes[..=lead].rotate_right(1);
            for index in failures.iter_mut().filter_map(|one| one.finding.as_mut()) {
                *index = if *index == lead {
                    0
                } else {
                    *index + usize::from(*index < lead)
                };
            }
        }

        let distinct = self.distinct(failures);
        if distinct.len() > 1 || lead.is_some() {
            let described = distinct.iter().take(IN_HEADLINE_MAX).map(|one| self.describe(one));
            let others = distinct.len().saturating_sub(IN_HEADLINE_MAX);
            let others = (others > 0).then(|| plural(others, "further failure"));
            self.headline = described.chain(others).join(" · also ");
        }
    }

    /// Returns a row with the ID of each distinct failure, if there are several. `positions` has the place of each finding
    /// in the report.
    pub(super) fn list_failures(&self, failures: &[TestFailure], positions: &[usize]) -> Option<Assessed> {
        let distinct = self.distinct(failures);
        let mut lines = distinct.iter().map(|failure| match self.finding_of(failure) {
            Some(index) => {
                let when = match self.faults_before(&self.findings[index]) {
                    0 => "before any fault".to_owned(),
                    faults => format!("after {}", plural(faults, "fault")),
                };
                format!("{} (finding {}, {when})", failure.id, positions[index] + 1)
            }
            None => failure.id.to_string(),
        });
        (distinct.len() > 1).then(|| harness_status(FAILURES_PROPERTY, "Distinct failures", Ok(lines.join("\n"))))
    }

    /// Returns the violations that are no symptoms of others, in the order of the report.
    fn distinct<'a>(&self, failures: &'a [TestFailure]) -> Vec<&'a TestFailure> {
        let is_violation = |one: &&TestFailure| matches!(one.class, PropertyClass::Safety | PropertyClass::Liveness);
        let own = failures.iter().filter(is_violation).filter(|one| one.after.is_none());

        // A property without a finding of its own, such as the count of lost writes, only sums up the others.
        let has_anomaly = failures.iter().any(|one| one.id.anomaly().is_some());
        let is_sum = |one: &TestFailure| has_anomaly && one.class == PropertyClass::Safety && !one.id.is_crash();
        let own = own.filter(|one| !is_sum(one) || self.finding_of(one).is_some());

        // One outage violates several properties.
        own.sorted_by_key(|one| (self.faults_needed(one), self.finding_of(one)))
            .unique_by(|one| (one.class == PropertyClass::Safety).then(|| one.id.to_string()))
            .collect()
    }

    fn finding_of(&self, failure: &TestFailure) -> Option<usize> {
        let shows_property = |finding: &Finding| finding.property == failure.id.property();
        failure
            .finding
            .or_else(|| self.findings.iter().position(shows_property))
    }

    /// Returns an upper bound. Only `shrink` can tell which of these faults matter.
    fn faults_needed(&self, failure: &TestFailure) -> usize {
        let finding = self.finding_of(failure).map(|index| &self.findings[index]);
        finding.map_or(usize::MAX, |finding| self.faults_before(finding))
    }

    fn faults_before(&self, finding: &Finding) -> usize {
        // Some checks cannot place their findings, which therefore stand for the whole run.
        let is_before = |start_ns| finding.time_ns == 0 || start_ns <= finding.time_ns;
        self.faults.iter().filter(|fault| is_before(fault.start_ns)).count()
    }

    fn describe(&self, failure: &TestFailure) -> String {
        let property = self.properties.iter().find(|one| one.id() == failure.id.property());
        let has_one_cause = property.is_some_and(|property| property.causes().len() <= 1);
        match self.finding_of(failure).map(|index| &self.findings[index]) {
            Some(finding) if failure.id.anomaly().is_some() => describe_finding(finding),
            Some(finding) if !has_one_cause => finding.sentence.first_sentence().to_owned(),
            _ => property.map(describe_property).unwrap_or_default(),
        }
    }
}
