//! The IDs under which a search counts its failures: their identity, and the faults that came before them.

use tribunal_history::fault::Injected;
use tribunal_history::{AnomalyClass, Fault, FaultKind, Finding, PropertyClass, Report};

use super::causes::{ANY_FAULTS, DIVERGENCE, fault_suffix};
use crate::batch::record::RunRecord;
use tribunal_crash::{FindingKind, FindingSummary};
use tribunal_harness::output::RenderedTest;
use tribunal_harness::verdict::{BuiltInProperty, FailureId, TestFailure};

/// Gives a live test its failures. `maintenance` names the system's commands that are ordinary work.
pub(super) fn set_live_failures(run: &mut RunRecord, test: &RenderedTest, maintenance: &[String]) {
    let mut failures = test.failures.clone();
    let has_loss = failures.iter().any(|failure| failure.id.is_lost_write());
    let has_crash = failures.iter().any(|failure| failure.id.is_crash());
    failures.retain(|failure| {
        // The final reads only confirm a loss that another check has described.
        let confirms_loss = failure.id.property() == BuiltInProperty::Durability.id() && !failure.id.is_lost_write();
        // A node that has crashed makes no progress either.
        !(has_loss && confirms_loss || has_crash && failure.class == PropertyClass::Liveness)
    });

    run.failures.clear();
    for failure in &failures {
        let renamed = TestFailure {
            id: without_request(&failure.id),
            after: None,
            ..failure.clone()
        };
        run.add_failure(&renamed, test, &faults_before(failure, &test.report, maintenance));
    }

    // Each ID has other faults.
    for (index, failure) in failures.iter().enumerate() {
        let first = failures
            .iter()
            .position(|other| Some(&other.id) == failure.after.as_ref());
        run.failures[index].after = first.map(|first| run.failures[first].id.clone());
    }
}

/// Only the first test looks for the request behind a divergence, which would give it another ID.
fn without_request(id: &FailureId) -> FailureId {
    match (id.property(), id.anomaly()) {
        (property, Some(AnomalyClass::MembersDiffer)) if property == BuiltInProperty::MembersAgree.id() => divergence(),
        _ => id.clone(),
    }
}

fn divergence() -> FailureId {
    FailureId::from(DIVERGENCE.to_owned())
}

/// Returns the last part of a failure's ID, with the faults that had begun when it showed.
fn faults_before(failure: &TestFailure, report: &Report, maintenance: &[String]) -> String {
    if failure.class == PropertyClass::Harness || failure.id.is_crash() {
        return ANY_FAULTS.to_owned();
    }

    let symptom = failure.id.clone().with_promise(None);
    let is_same = |finding: &&Finding| FailureId::of_finding(&finding.property, finding) == symptom;
    let found_ns = report
        .findings
        .iter()
        .filter(is_same)
        .map(|finding| finding.time_ns)
        .min();
    let before = report
        .faults
        .iter()
        .filter(|fault| fault.start_ns <= found_ns.unwrap_or(u64::MAX) && !fault.is_quorum_probe());

    let kinds = before.filter_map(|one| kind_unless_maintenance(&one.fault, maintenance));
    fault_suffix(kinds, &report.run.workload)
}

/// All commands of a system file have the same kind, so only the name tells maintenance from a fault.
fn kind_unless_maintenance(fault: &Fault, maintenance: &[String]) -> Option<FaultKind> {
    match fault.injected() {
        Injected::Named(name) if maintenance.iter().any(|command| command == name) => None,
        _ => Some(fault.kind()),
    }
}

/// Gives each finding of a crash test the ID that a live test would give it, and returns those IDs.
pub(super) fn set_crash_test_failures(
    run: &mut RunRecord,
    test: &RenderedTest,
    summaries: &[FindingSummary],
) -> Vec<String> {
    run.failures
        .retain(|failure| failure.property != BuiltInProperty::CrashRecovery.id());
    let after_kill = fault_suffix([FaultKind::Kill].into_iter(), &test.report.run.workload);

    let mut ids = Vec::new();
    for (index, (finding, summary)) in test.report.findings.iter().zip(summaries).enumerate() {
        let (id, cause, faults) = match &summary.kind {
            FindingKind::History(property) => (FailureId::of_finding(property, finding), None, &*after_kill),
            FindingKind::Exit(_, cause) => (
                FailureId::of_property(BuiltInProperty::NoCrash.id()),
                Some(cause),
                ANY_FAULTS,
            ),
            FindingKind::Divergence => (divergence(), None, &*after_kill),
            FindingKind::Other(cause) => (
                FailureId::of_finding(&finding.property, finding),
                Some(cause),
                ANY_FAULTS,
            ),
        };
        let failure = TestFailure {
            id: id.with_cause(cause),
            class: PropertyClass::Safety,
            after: None,
            finding: Some(index),
            output: cause.and_then(|cause| cause.output().cloned()),
        };

        let id = format!("{}/{faults}", failure.id);
        if !ids.contains(&id) {
            run.add_failure(&failure, test, faults);
        }
        ids.push(id);
    }
    ids
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maintenance_commands_are_not_listed_as_faults() {
        let faults_after = |name: &str| {
            let kind = kind_unless_maintenance(&Injected::Named(name).to_fault(), &["rewrite-log".to_owned()]);
            fault_suffix(kind.into_iter().chain([FaultKind::Kill]), "set")
        };
        assert_eq!(faults_after("rewrite-log"), "kill.set");
        assert_eq!(faults_after("drop-packets"), "delay-kill.set");
    }
}
