//! Recognizes a failure when its test is repeated or made smaller.

use std::path::Path;

use tribunal_history::report::RunOutcome;
use tribunal_history::{Finding, PropertyClass, Report};

use super::stored;
use tribunal_harness::output::RenderedTest;
use tribunal_harness::verdict::FailureId;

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

/// Like [`main_failure`], for the run in `dir`.
pub(crate) fn load_main_failure(report: &Report, dir: &Path) -> Option<FailureId> {
    match RenderedTest::load(report.clone(), dir) {
        Ok(test) => main_failure(&test),
        Err(_) => stored::main_failure(report),
    }
}

/// Returns true if a test has shown the bug behind `failure`. See [`FailureId::may_recur_as`].
pub fn has_recurred(failure: &FailureId, test: &RenderedTest, has_status: bool) -> bool {
    let mut violations = test.failures.iter().filter(|one| one.class != PropertyClass::Harness);
    violations.any(|one| failure.may_recur_as(&one.id, has_status))
}

/// Returns the earliest finding that shows a failure.
pub fn first_finding<'a>(report: &'a Report, failure: &FailureId) -> Option<&'a Finding> {
    let findings = report.findings.iter().filter(|one| one.property == failure.property());
    findings.min_by_key(|finding| finding.time_ns)
}
