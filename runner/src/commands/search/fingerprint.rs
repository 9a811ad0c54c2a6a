//! The IDs of a search's failures, which name their symptom and the faults that came before it.

use std::collections::BTreeMap;

use itertools::Itertools as _;
use tribunal_history::campaign::Failure;
use tribunal_history::{Fault, FaultKind, PropertyClass, Report};

use super::causes::{ANY_FAULTS, DIVERGENCE, FailureOccurrence, occurrence_id};
use crate::batch::failure;
use crate::batch::matching::is_lost_write;
use crate::commands::crash::{FindingKind, FindingSummary};
use crate::verdict::BuiltInProperty;
use crate::verdict::headline::EXIT_SEPARATOR;

/// Number of words of a crash message that its ID keeps.
const WORDS_MAX: usize = 8;

/// Returns the failures of a live test. `maintenance` names the system's commands that are ordinary work.
pub(super) fn live_test_failures(report: &Report, maintenance: &[String]) -> Vec<Failure> {
    let mut failures = failure::failures(report, ANY_FAULTS);

    // The final reads only confirm a loss that another check has described.
    if failures.iter().any(|failure| is_lost_write(&failure.id)) {
        failures.retain(|failure| failure.property != BuiltInProperty::Durability.id() || is_lost_write(&failure.id));
    }

    let exits = report
        .properties
        .iter()
        .find(|property| BuiltInProperty::NoCrash.matches(property));
    let index = failures
        .iter()
        .position(|failure| failure.property == BuiltInProperty::NoCrash.id());
    if let Some((exits, index)) = exits.zip(index) {
        let crash = failures[index].clone();
        let names = exits.detail.split(EXIT_SEPARATOR).map(crash_signature).unique();
        let ids = names.map(|name| format!("no-crash/{name}/{ANY_FAULTS}")).collect_vec();
        failures.retain(|failure| failure.property != crash.property);
        failures.splice(
            index..index,
            ids.iter().map(|id| Failure {
                id: id.clone(),
                after: ids.first().filter(|first| *first != id).cloned(),
                ..crash.clone()
            }),
        );

        // A node that has crashed makes no progress either.
        failures.retain(|failure| failure.class != PropertyClass::Liveness);
    }

    let renamed = |failure: &Failure| (failure.id.clone(), failure_id_with_faults(failure, report, maintenance));
    let ids: BTreeMap<String, String> = failures.iter().map(renamed).collect();
    for failure in &mut failures {
        failure.id = ids[&failure.id].clone();
        failure.after = failure.after.as_ref().and_then(|after| ids.get(after)).cloned();
    }
    failures
}

/// Returns the ID of a failure with the faults that had begun when it showed.
fn failure_id_with_faults(failure: &Failure, report: &Report, maintenance: &[String]) -> String {
    if failure.class == PropertyClass::Harness || failure.property == BuiltInProperty::NoCrash.id() {
        return failure.id.clone();
    }

    let symptom = FailureOccurrence::from_id(&failure.id).symptom;
    let findings = report
        .findings
        .iter()
        .filter(|one| failure::symptom_id(&one.property, one) == symptom);
    let found_ns = findings.map(|finding| finding.time_ns).min().unwrap_or(u64::MAX);
    let before = report
        .faults
        .iter()
        .filter(|fault| fault.start_ns <= found_ns && !fault.is_quorum_probe());

    // Only the first test looks for the request behind a divergence, which would give it another ID.
    let symptom = if symptom.starts_with(DIVERGENCE) {
        DIVERGENCE
    } else {
        symptom
    };
    let kinds = before.filter_map(|one| kind_unless_maintenance(&one.fault, maintenance));
    occurrence_id(symptom, kinds, &report.run.workload)
}

/// All commands of a system file have the same kind, so only the name tells maintenance from a fault.
fn kind_unless_maintenance(fault: &Fault, maintenance: &[String]) -> Option<FaultKind> {
    match fault {
        Fault::Recorded { name } if maintenance.contains(name) => None,
        _ => Some(fault.kind()),
    }
}

/// Returns a failure for each finding of a crash test, with the ID that a live test would give it.
pub(super) fn crash_test_failures(report: &Report, summaries: &[FindingSummary]) -> Vec<Failure> {
    let after_kill = |symptom: &str| occurrence_id(symptom, [FaultKind::Kill].into_iter(), &report.run.workload);
    let failures = report.findings.iter().zip(summaries).map(|(finding, summary)| Failure {
        id: match &summary.kind {
            FindingKind::History(property) => after_kill(&failure::symptom_id(property, finding)),
            FindingKind::Exit(message) => format!("no-crash/{}/{ANY_FAULTS}", crash_signature(message)),
            FindingKind::Divergence => after_kill(DIVERGENCE),
            FindingKind::Other(words) => format!("{}/{}/{ANY_FAULTS}", finding.property, crash_signature(words)),
        },
        property: finding.property.clone(),
        class: PropertyClass::Safety,
        sentence: finding.sentence.clone(),
        after: None,
    });
    failures.collect()
}

/// Returns the words of the first node's error that stay the same from run to run.
fn crash_signature(detail: &str) -> String {
    let first = detail.split(EXIT_SEPARATOR).next().unwrap_or(detail);
    let message = first.split_once(": ").map_or(first, |(_, message)| message);
    let name = failure::stable_words(message, WORDS_MAX);
    match name.is_empty() {
        true => "unknown".to_owned(),
        false => name,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maintenance_commands_are_not_listed_as_faults() {
        let id_after = |name: &str| {
            let command = Fault::Recorded { name: name.to_owned() };
            let kind = kind_unless_maintenance(&command, &["rewrite-log".to_owned()]);
            occurrence_id("lost-write", kind.into_iter().chain([FaultKind::Kill]), "set")
        };
        assert_eq!(id_after("rewrite-log"), "lost-write/kill.set");
        assert_eq!(id_after("drop-packets"), "lost-write/delay-kill.set");
    }

    #[test]
    fn crash_name_omits_nodes_numbers_and_paths() {
        let exit = |node: u8, error: &str| format!("n{node} exited unexpectedly (exit code 1): {error}");
        let one = exit(1, "ValueError: bad record at 4096 in /runs/a/n1/log");
        let same = exit(3, "ValueError: bad record at 77 in /runs/b/n3/log");
        let other = exit(2, "KeyError: 'term'");
        assert_eq!(crash_signature(&one), "valueerror-bad-record-at-in");
        assert_eq!(
            crash_signature(&format!("{same}{EXIT_SEPARATOR}{other}")),
            crash_signature(&one)
        );
        assert_eq!(crash_signature(&other), "keyerror-term");
    }
}
