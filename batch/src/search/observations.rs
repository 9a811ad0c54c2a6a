//! What a finished test has done, as far as the search needs to know.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use tribunal_history::fault::FaultRole;
use tribunal_history::report::{FaultSummary, RunOutcome};
use tribunal_history::{FaultKind, Outcome, Record as _};
use tribunal_nemesis::fault_name;
use tribunal_world_process::disk::ClusterNames;

use super::causes::FailureOccurrence;
use super::ingredient::Ingredient;
use super::load::ReachedLoad;
use super::test::DrawnTest;
use crate::batch::record::RunRecord;
use tribunal_harness::config::nemesis::trigger::{TOUR, Trigger};
use tribunal_harness::config::search_table::ToleranceAssumption;
use tribunal_harness::execution::triggers::record::{FILE, TriggerRecord};
use tribunal_harness::output::RenderedTest;
use tribunal_harness::verdict::Assessed;
use tribunal_harness::verdict::BuiltInProperty;

/// What a test has done.
#[derive(Default)]
pub(super) struct TestObservations {
    /// The features that took effect.
    pub exercised: BTreeSet<Ingredient>,
    /// The triggers that repeat the generated scenario in which it failed; empty if there is none.
    pub scenario: Vec<String>,
    /// The kinds of file operation that it saw, each with whether a fault started at it.
    pub crash_points: BTreeMap<String, bool>,
    pub cluster_names: ClusterNames,
    /// The reason why a crash test could not try any state.
    pub obstacle: Option<String>,
    /// For each failure of a crash test, a finding with a saved state.
    pub crash_states: BTreeMap<String, SavedFinding>,
    pub load: Option<ReachedLoad>,
    /// The time from the start of its history to its last fault.
    pub faults_took: Duration,
}

/// A finding of a crash test whose state can be started again.
pub(super) struct SavedFinding {
    pub number: usize,
    /// What that state assumes about the disk. Other states of the same test assume more or less.
    pub assumptions: Vec<Ingredient>,
}

impl TestObservations {
    /// Reads the report and the directory of a test.
    pub(crate) fn read(drawn: &DrawnTest, test: &RenderedTest, dir: &Path) -> Self {
        let report = &test.report;

        // A run has no such file if it had no triggers, or if it ended before its faults began.
        let record = TriggerRecord::load_within(dir, FILE).unwrap_or_default();
        let is_generated = drawn
            .test
            .spec
            .nemesis
            .triggers
            .triggers
            .iter()
            .any(Trigger::is_crash_point_search);
        let [mut scenario, _] = record.reproducing_triggers(report);
        if !is_generated || report.verdict.outcome != RunOutcome::Violation {
            scenario.clear();
        }

        let exercised = exercised_features(drawn, test, &record);
        let has_load = !exercised.is_empty() && !drawn.settings.config.crash_test;
        Self {
            exercised,
            faults_took: Duration::from_nanos(
                report
                    .faults
                    .iter()
                    .filter(|fault| !fault.is_quorum_probe())
                    .map(|fault| fault.start_ns)
                    .max()
                    .unwrap_or(0),
            ),
            load: has_load.then(|| ReachedLoad {
                clients: drawn.test.spec.clients.count,
                ok: report.operations.iter().map(|count| count.ok).sum(),
            }),
            scenario: scenario.into_iter().map(str::to_owned).collect(),
            cluster_names: record.cluster_names.clone(),
            crash_points: record
                .file_points()
                .map(|(name, is_tried)| (name.clone(), is_tried))
                .collect(),
            ..Self::default()
        }
    }

    /// Returns the claims that a failure of this test may depend on.
    pub(crate) fn assumptions_before(&self, drawn: &DrawnTest, failure: &FailureOccurrence<'_>) -> Vec<Ingredient> {
        let all = drawn.features.union(&self.exercised).filter(|one| match one {
            Ingredient::Assumes(ToleranceAssumption::PowerFailures) => {
                failure.may_need_kill() || failure.may_need_disk_fault()
            }
            Ingredient::Assumes(_) => self.exercised.contains(one) && !failure.needs_no_fault(),
            _ => false,
        });
        all.cloned().collect()
    }
}

/// Returns the features of a test that took effect.
fn exercised_features(drawn: &DrawnTest, test: &RenderedTest, record: &TriggerRecord) -> BTreeSet<Ingredient> {
    let report = &test.report;
    let has_verdict = match report.verdict.outcome {
        RunOutcome::Pass | RunOutcome::Violation => true,
        // One fault without an effect does not undo what the others did.
        RunOutcome::InsufficientCoverage => report.operations.iter().any(|count| count.ok > 0),
        _ => false,
    };
    let holds = |wanted: BuiltInProperty| {
        test.properties
            .iter()
            .any(|one| wanted.matches(one) && one.verdict() == Outcome::Pass)
    };
    let fails = |wanted: BuiltInProperty| {
        test.properties
            .iter()
            .any(|one| wanted.matches(one) && one.verdict() == Outcome::Fail)
    };
    let effective = || report.faults.iter().filter(|fault| fault.effective);

    // A power failure usually counts once a read has followed it. A store that it breaks serves none.
    let is_down_after_kill = effective().any(|fault| fault.kind == FaultKind::Kill)
        && (fails(BuiltInProperty::NoCrash) || fails(BuiltInProperty::Recovery));

    let took_effect = |feature: &&Ingredient| match feature {
        Ingredient::Workload(_) => !test.properties.iter().any(leaves_workload_untested),
        Ingredient::Setting(_) | Ingredient::PosixState => true,
        Ingredient::HeavyLoad => {
            report.verdict.outcome == RunOutcome::Violation || holds(BuiltInProperty::EnoughOperations)
        }
        Ingredient::Fault(name) => effective().any(|fault| fault_name(&fault.fault) == name),
        Ingredient::Move(name) => test.course.walk_openings.contains(name),
        Ingredient::Situation(name) => test.course.situations.contains(name),
        Ingredient::Sequence(_) => effective().next().is_some(),
        Ingredient::Quorum => holds(BuiltInProperty::QuorumProbes) || fails(BuiltInProperty::Quorum),
        Ingredient::SlowLinks => holds(BuiltInProperty::SlowLinks) || fails(BuiltInProperty::SlowLinks),
        Ingredient::PartialPartitions => {
            holds(BuiltInProperty::PartialPartitions) || fails(BuiltInProperty::PartialPartitions)
        }
        Ingredient::FinalRestart => test.course.has_final_restart,
        Ingredient::CrashTest => holds(BuiltInProperty::CrashRecovery) || !report.findings.is_empty(),
        // The property holds only if all triggers of the test have fired.
        Ingredient::Trigger(text) => holds(BuiltInProperty::Triggers) || has_fired(record, text),
        Ingredient::Assumes(ToleranceAssumption::PowerFailures) => {
            holds(BuiltInProperty::PowerFailure) || is_down_after_kill
        }
        Ingredient::Assumes(assumption) => {
            effective().any(|fault| ToleranceAssumption::from_fault_kind(fault.kind) == Some(*assumption))
        }
    };
    let mut exercised = BTreeSet::from_iter(drawn.features.iter().filter(took_effect).cloned());

    // A long walk also reaches situations that it was not drawn for.
    exercised.extend(test.course.situations.iter().cloned().map(Ingredient::Situation));

    // Walks and tours choose faults of their own. The final restart and the probes prove nothing about a fault under load.
    let is_tour = drawn.features.contains(&Ingredient::Trigger(TOUR.to_owned()));
    let is_chosen = |fault: &&FaultSummary| {
        FaultRole::of(fault.step, &fault.fault) == FaultRole::WalkMove || is_tour && fault.kind.group() == "membership"
    };
    for fault in effective().filter(is_chosen) {
        exercised.insert(Ingredient::Fault(fault_name(&fault.fault).to_owned()));
        exercised.extend(ToleranceAssumption::from_fault_kind(fault.kind).map(Ingredient::Assumes));
    }

    exercised.retain(|_| has_verdict);
    exercised
}

fn has_fired(record: &TriggerRecord, trigger: &str) -> bool {
    record
        .triggers
        .iter()
        .any(|count| count.trigger == trigger && count.fired > 0)
}

/// Returns true if a test has run, and says nothing about the system.
pub(super) fn is_undecided(run: &RunRecord) -> bool {
    let is_idle = |one: &Assessed| BuiltInProperty::EnoughOperations.matches(one) && one.verdict() == Outcome::Fail;
    let says_nothing = run
        .properties
        .iter()
        .any(|one| is_idle(one) || leaves_workload_untested(one));
    run.outcome == RunOutcome::Inconclusive || run.outcome == RunOutcome::InsufficientCoverage && says_nothing
}

/// Returns true if a property shows that a test has said nothing about the promise of its workload.
pub(super) fn leaves_workload_untested(property: &Assessed) -> bool {
    let is_essential = BuiltInProperty::Exercised.matches(property) || BuiltInProperty::Concurrency.matches(property);
    is_essential && property.verdict() == Outcome::Fail || tribunal_harness::verdict::outcome::lacks_function(property)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trigger_counts_even_if_another_one_never_fired() {
        let counts = r#"[{"trigger":"tour","fired":0,"skipped":1},{"trigger":"stall","fired":2,"skipped":0}]"#;
        let record = TriggerRecord {
            triggers: serde_json::from_str(counts).expect("valid counts"),
            ..TriggerRecord::default()
        };
        assert!(has_fired(&record, "stall"));
        assert!(!has_fired(&record, "tour"));
    }
}
