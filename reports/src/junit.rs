//! A run as JUnit (`junit.xml`): one suite, with a test case for each property.
//!
//! A violation is a `failure` whose type is the class of the anomaly; an inconclusive property or an error of Tribunal
//! is an `error`; a property that was not exercised is `skipped`. A run that did not pass never looks green: if no
//! property has the reason, a case named `run` does. The message and the element's content have the same text, since
//! some services show only one of them (GitLab the content).

use std::fmt::Write as _;
use std::time::Duration;

use quick_junit::{NonSuccessKind, TestCase, TestCaseStatus, TestSuite};
use tribunal_history::report::RunOutcome;
use tribunal_history::{FaultKind, Finding, Outcome, Property, PropertyClass, Report};

use crate::{cluster_state, words};

/// Maximum length of a text, in characters.
pub(crate) const TEXT_CHARS_MAX: usize = 10_000;

/// Maximum number of operations listed for a finding.
const OPERATIONS_MAX: usize = 100;

/// The error for a report that cannot be written as XML.
#[derive(Debug, thiserror::Error)]
#[error("the report cannot be written as JUnit: {0}")]
pub struct JunitError(#[from] quick_junit::SerializeError);

/// Returns the run as JUnit XML.
pub fn junit(report: &Report) -> Result<String, JunitError> {
    let mut suite = TestSuite::new(sanitize_text(&report.run.name));
    let time = Duration::from_nanos(report.run.duration_ns);
    suite.set_time(time);
    for (name, value) in suite_properties(report) {
        suite.add_property((name, sanitize_text(&value).as_str()));
    }
    let classname = format!("{}.{}", sanitize_text(&report.run.workload), fault_group_names(report));
    let mut reported = false;
    for property in &report.properties {
        reported |= !matches!(property.verdict, Outcome::Pass | Outcome::Vacuous);
        let mut case = TestCase::new(sanitize_text(&property.id), status_with_findings(property, report));
        case.set_classname(&classname);
        suite.add_test_case(case);
    }
    if !reported && report.verdict.outcome != RunOutcome::Pass {
        let mut case = TestCase::new(
            "run",
            status_from_outcome(report.verdict.outcome, &report.verdict.headline),
        );
        case.set_classname(&classname);
        suite.add_test_case(case);
    }
    let mut whole = quick_junit::Report::new("tribunal");
    whole.set_time(time);
    whole.add_test_suite(suite);
    Ok(whole.to_string()?)
}

/// Returns the status for a command that did not pass.
pub(crate) fn status_from_outcome(outcome: RunOutcome, headline: &str) -> TestCaseStatus {
    let kind = match outcome {
        RunOutcome::Violation | RunOutcome::InsufficientCoverage => NonSuccessKind::Failure,
        _ => NonSuccessKind::Error,
    };
    let of_type = words::run_outcome(outcome).to_lowercase().replace(' ', "-");
    non_passing_status(Some(kind), &of_type, headline)
}

fn suite_properties(report: &Report) -> Vec<(&'static str, String)> {
    let run = &report.run;
    let mut properties = vec![
        ("system", run.system.clone()),
        ("workload", run.workload.clone()),
        ("nodes", run.nodes.to_string()),
        ("clients", run.clients.to_string()),
        ("outcome", words::run_outcome(report.verdict.outcome).to_lowercase()),
        ("exit-code", report.verdict.exit_code.to_string()),
        ("headline", report.verdict.headline.clone()),
    ];
    properties.extend(run.seed.map(|seed| ("seed", seed.to_string())));
    properties.extend(run.started.clone().map(|started| ("started", started)));
    properties.extend(run.defect.clone().map(|defect| ("defect", defect)));
    properties.extend(run.disk.clone().map(|disk| ("disk", disk)));
    properties
}

/// Returns the groups of faults in the run: `kill-partition`, or `none`.
fn fault_group_names(report: &Report) -> String {
    let faults = report.faults.iter().filter(|fault| !fault.is_quorum_probe());
    let mut groups: Vec<&str> = faults.map(|fault| fault.kind.group()).collect();
    groups.sort_unstable_by_key(|group| FaultKind::ALL.iter().position(|kind| kind.group() == *group));
    groups.dedup();
    if groups.is_empty() {
        return "none".to_owned();
    }
    groups.join("-")
}

/// Returns the status of a test that did not pass, with the reason. Without a kind, the test is skipped.
pub(crate) fn non_passing_status(kind: Option<NonSuccessKind>, of_type: &str, why: &str) -> TestCaseStatus {
    let mut status = kind.map_or_else(TestCaseStatus::skipped, TestCaseStatus::non_success);
    status
        .set_type(of_type)
        .set_message(sanitize_text(why))
        .set_description(sanitize_text(why));
    status
}

/// Returns the status that follows from the verdict on a property.
pub(crate) fn status_from_verdict(property: &Property) -> TestCaseStatus {
    let (kind, of_type) = match property.verdict {
        Outcome::Pass => return TestCaseStatus::success(),
        Outcome::Vacuous => (None, "not-exercised"),
        Outcome::Fail if property.class == PropertyClass::Harness => (Some(NonSuccessKind::Error), "harness"),
        Outcome::Fail => (Some(NonSuccessKind::Failure), words::property_class(property.class)),
        Outcome::Unknown => (Some(NonSuccessKind::Error), "inconclusive"),
        Outcome::Error => (Some(NonSuccessKind::Error), "harness"),
    };
    non_passing_status(kind, of_type, &property.detail)
}

fn status_with_findings(property: &Property, report: &Report) -> TestCaseStatus {
    let mut status = status_from_verdict(property);
    let findings: Vec<&Finding> = report
        .findings
        .iter()
        .filter(|finding| finding.property == property.id)
        .collect();
    let Some(first) = findings.first().filter(|_| property.verdict == Outcome::Fail) else {
        return status;
    };
    let mut text = sanitize_text(&property.detail) + "\n";
    for finding in &findings {
        append_finding_description(&mut text, finding);
    }
    if !report.commands.is_empty() {
        text.push_str("\nRun it again:\n");
        for command in &report.commands {
            let _ = writeln!(text, "  {}", sanitize_text(command));
        }
    }
    status
        .set_type(first.class.name())
        .set_message(sanitize_text(first.full_sentence().as_str()))
        .set_description(words::clip(&text, TEXT_CHARS_MAX * 5));
    status
}

fn append_finding_description(text: &mut String, finding: &Finding) {
    let _ = write!(text, "\n{}\n", sanitize_text(finding.full_sentence().as_str()));
    for line in finding.full_context().lines() {
        let _ = writeln!(text, "{}", sanitize_text(line));
    }
    for lane in crate::findings::quorum::lane_lines(finding) {
        let _ = writeln!(text, "  {}", sanitize_text(&lane));
    }
    if let Some(drawn) = cluster_state::table_of(finding) {
        let _ = writeln!(text, "{}:", sanitize_text(&cluster_state::caption(drawn)));
        for member in drawn.members.iter().take(cluster_state::MEMBERS_MAX) {
            let _ = writeln!(
                text,
                "  {}",
                sanitize_text(&cluster_state::member_row(member).join(" | "))
            );
        }
    }
    for (index, operation) in finding.operations.iter().enumerate().take(OPERATIONS_MAX) {
        let order = finding.longest_legal.iter().position(|step| step.operation == index);
        let blocked = finding.blocked.iter().find(|blocked| blocked.operation == index);
        let sign = match (blocked, order) {
            (Some(_), _) => "✗".to_owned(),
            (None, Some(order)) => (order + 1).to_string(),
            (None, None) => "-".to_owned(),
        };
        let to = operation.completed_ns.map_or("no reply".to_owned(), words::moment);
        let _ = writeln!(
            text,
            "  {sign} client {}{}: {} ({}, {} to {to})",
            operation.process,
            operation.node.on(),
            sanitize_text(&operation.label),
            words::ending(operation.ending),
            words::moment(operation.invoked_ns),
        );
        if let Some(blocked) = blocked {
            let _ = writeln!(text, "    {}", sanitize_text(blocked.why.as_str()));
        }
    }
    if let Some(more) = words::left_out(finding.operations.len(), OPERATIONS_MAX) {
        let _ = writeln!(text, "  {more}");
    }
}

/// Limits the length of a text from outside, and makes hidden characters visible.
pub(crate) fn sanitize_text(text: &str) -> String {
    words::clip(&words::visible(text), TEXT_CHARS_MAX)
}
