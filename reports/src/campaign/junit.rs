//! A campaign as JUnit: a suite for each case, and a test for each property, with names that do not depend on seeds.
//!
//! A failure that is accepted, or known where only new ones count, is `skipped` with the reason, so that test results
//! agree with the exit code. The message and the element's content both have the reason, since some services show only
//! one of them (GitLab the content).

use std::fmt::Write as _;
use std::time::Duration;

use quick_junit::{NonSuccessKind, TestCase, TestCaseStatus, TestSuite};
use tribunal_history::campaign::{CampaignSummary, CaseSummary, FailureStatus, SeenFailure};
use tribunal_history::report::RunOutcome;
use tribunal_history::{Outcome, Property, PropertyClass};

use super::describe_occurrences;
use crate::junit::{TEXT_CHARS_MAX, non_passing_status, sanitize_text, status_from_outcome, status_from_verdict};
use crate::{JunitError, words};

/// Returns the campaign as JUnit XML.
pub fn junit(summary: &CampaignSummary) -> Result<String, JunitError> {
    let mut whole = quick_junit::Report::new(sanitize_text(&summary.name));
    let took: u64 = summary.cases.iter().map(|case| case.took_ms).sum();
    whole.set_time(Duration::from_millis(took));
    for case in summary.cases.iter().filter(|case| case.planned > 0 || case.runs > 0) {
        whole.add_test_suite(case_to_test_suite(summary, case));
    }

    // An interruption, a missing shard or a gap of a whole search belongs to no property of a case.
    if summary.outcome != RunOutcome::Pass && whole.failures + whole.errors == 0 {
        let mut test = TestCase::new("verdict", status_from_outcome(summary.outcome, &summary.headline));
        test.set_classname(sanitize_text(&summary.name));
        let mut suite = TestSuite::new(sanitize_text(&summary.name));
        suite.add_test_case(test);
        whole.add_test_suite(suite);
    }
    Ok(whole.to_string()?)
}

fn case_to_test_suite(summary: &CampaignSummary, case: &CaseSummary) -> TestSuite {
    let mut suite = TestSuite::new(sanitize_text(&case.name));
    let took = Duration::from_millis(case.took_ms);
    suite.set_time(took);
    let properties = [
        ("system", case.system.clone()),
        ("flags", case.flags.join(" ")),
        ("runs", format!("{} of {}", case.runs, case.planned)),
        ("block", summary.block.to_string()),
    ];
    for (name, value) in properties {
        suite.add_property((name, sanitize_text(&value).as_str()));
    }
    let here = |failure: &&SeenFailure| failure.examples.iter().any(|example| example.case == case.name);
    let failures: Vec<&SeenFailure> = summary.failures.iter().filter(here).collect();
    let mut tests = Vec::new();
    for property in &case.properties {
        let mut own = failures.clone();
        own.retain(|failure| failure.property == property.id);
        tests.push((&*property.id, property_test_status(summary, case, property, &own)));
    }
    // A run without a report has no properties.
    for failure in &failures {
        if !tests.iter().any(|(name, _)| *name == failure.property) {
            tests.push((
                &failure.property,
                failure_status(summary, case, NonSuccessKind::Error, &[failure]),
            ));
        }
    }
    if tests.is_empty() {
        let why = "skipped because the budget ran out or the campaign was interrupted";
        tests.push(("run", non_passing_status(None, "not-run", why)));
    }
    // All runs of a case test all of its properties; an equal share makes the times add up.
    let share = took / u32::try_from(tests.len()).unwrap_or(u32::MAX);
    for (name, status) in tests {
        let mut test = TestCase::new(sanitize_text(name), status);
        test.set_classname(sanitize_text(&case.name)).set_time(share);
        suite.add_test_case(test);
    }
    suite
}

fn property_test_status(
    summary: &CampaignSummary,
    case: &CaseSummary,
    property: &Property,
    failures: &[&SeenFailure],
) -> TestCaseStatus {
    let counting: Vec<&SeenFailure> = failures.iter().copied().filter(|failure| failure.counts).collect();
    if !counting.is_empty() {
        let kind = match property.verdict {
            Outcome::Error => NonSuccessKind::Error,
            _ if property.class == PropertyClass::Harness => NonSuccessKind::Error,
            _ => NonSuccessKind::Failure,
        };
        return failure_status(summary, case, kind, &counting);
    }
    if let Some(failure) = failures.first() {
        let of_type = match failure.status {
            FailureStatus::Accepted => "accepted",
            FailureStatus::Follows => "follows",
            _ => "known",
        };
        return non_passing_status(
            None,
            of_type,
            &format!("{}: {}", failure.id, describe_occurrences(failure, summary)),
        );
    }
    match property.verdict {
        Outcome::Fail if summary.shard.of != 1 => non_passing_status(None, "not-exercised", &property.detail),
        _ => status_from_verdict(property),
    }
}

/// Returns the status of a failed test, with the commands that repeat it.
fn failure_status(
    summary: &CampaignSummary,
    case: &CaseSummary,
    kind: NonSuccessKind,
    failures: &[&SeenFailure],
) -> TestCaseStatus {
    let mut text = String::new();
    for failure in failures {
        let _ = writeln!(text, "{}", sanitize_text(&failure.id));
        let _ = writeln!(text, "{}", sanitize_text(&describe_occurrences(failure, summary)));
        for example in failure.examples.iter().filter(|example| example.case == case.name) {
            let _ = writeln!(text, "\nseed {}: {}", example.seed, sanitize_text(&example.sentence));
            if let Some(dir) = &example.dir {
                let _ = writeln!(text, "report: {}/report.html", sanitize_text(dir));
            }
            if !example.command.is_empty() {
                let _ = writeln!(text, "repeat: {}", sanitize_text(&example.command));
            }
        }
        text.push('\n');
    }
    let mut status = TestCaseStatus::non_success(kind);
    if let Some(first) = failures.first() {
        // The failure's own sentence may describe a run of another case.
        let here = first.examples.iter().find(|example| example.case == case.name);
        let sentence = here.map_or(&first.sentence, |example| &example.sentence);
        status
            .set_type(sanitize_text(&first.id))
            .set_message(sanitize_text(sentence));
    }
    status.set_description(words::clip(&text, TEXT_CHARS_MAX * 5));
    status
}
