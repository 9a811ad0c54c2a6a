//! The record of a test in a search. Its IDs end with the faults that came before each failure.

use tribunal_history::fault::Injected;
use tribunal_history::{Fault, FaultKind, Finding, PropertyClass, Report};

use super::causes::{ANY_FAULTS, fault_suffix};
use crate::batch::record::RunRecord;
use tribunal_harness::backend::Test;
use tribunal_harness::output::RenderedTest;
use tribunal_harness::verdict::{BuiltInProperty, FailureId, TestFailure};

pub(super) fn live_test_record(test: &Test, rendered: &RenderedTest) -> RunRecord {
    let has_loss = rendered.failures.iter().any(|failure| failure.id.is_lost_write());
    let has_crash = rendered.failures.iter().any(|failure| failure.id.is_crash());

    let mut own = rendered.clone();
    own.failures.retain(|failure| {
        // The final reads only confirm a loss that another check has described.
        let confirms_loss = failure.id.property() == BuiltInProperty::Durability.id() && !failure.id.is_lost_write();
        // A node that has crashed makes no progress either.
        !(has_loss && confirms_loss || has_crash && failure.class == PropertyClass::Liveness)
    });

    let maintenance = &test.spec.checks.extensions.search.maintenance;
    RunRecord::with_faults(test, own, |failure| {
        faults_before(failure, &rendered.report, maintenance)
    })
}

pub(super) fn crash_test_record(test: &Test, mut rendered: RenderedTest) -> RunRecord {
    // Each finding has a state of its own, so none is a symptom of another.
    rendered.failures.iter_mut().for_each(|failure| failure.after = None);
    RunRecord::with_faults(test, rendered, |failure| faults_in_crash_test(&failure.id, test))
}

/// Returns the last part of the ID of a failure in a crash test. An anomaly counts as one after a kill.
pub(super) fn faults_in_crash_test(id: &FailureId, test: &Test) -> String {
    match id.anomaly().is_some() && id.property() != BuiltInProperty::CrashRecovery.id() {
        true => fault_suffix([FaultKind::Kill].into_iter(), test.spec.clients.workload.name()),
        false => ANY_FAULTS.to_owned(),
    }
}

/// Returns the last part of a failure's ID, with the faults that had begun when it showed. `maintenance` names the
/// system's commands that are ordinary work.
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
