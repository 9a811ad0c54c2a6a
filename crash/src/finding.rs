//! The findings of a crash test, and the rules by which failing states share one.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_history::report::FaultSummary;
use tribunal_history::{AnomalyClass, Event, Finding, NodeId, text};
use tribunal_reports::FileOperationRow;
use tribunal_world_process::disk::model::Level;

use super::execution_record::ExecutionRecord;
use super::explain;
use super::failed_state::{FailedState, FailureCondition};
use super::picture;
use super::saved::{ClusterSetup, SavedState};
use super::series::FindingSummary;
use super::symptom::FindingKind;
use super::symptom::Symptom;
use tribunal_harness::config::variation::SettingsVariation;
use tribunal_harness::verdict::{BuiltInProperty, FailureId};

const AFTER_A_CRASH: &str = "after a crash";

/// The failing states that share a cause, with the smallest of them.
pub(super) struct CrashFinding {
    pub kind: FindingKind,
    pub symptom: Symptom,
    pub conditions: BTreeSet<FailureCondition>,
    pub states: u64,
    pub headline: String,
    pub finding: Finding,
    /// `None` for a failure of the tour itself.
    pub saved: Option<SavedState>,
    pub rows: Vec<FileOperationRow>,
    /// The crashes in `history`, for the timeline.
    pub crashes: Vec<FaultSummary>,
    pub history: Vec<Event>,
    pub logs: BTreeMap<NodeId, String>,
}

impl CrashFinding {
    /// Creates a finding without files. `when` is a phrase such as `after a crash`, and `cause` a clause for the headline.
    pub(crate) fn new(mut symptom: Symptom, when: &str, cause: &str, explanation: &str, history: Vec<Event>) -> Self {
        let property = BuiltInProperty::CrashRecovery.id();
        let kind = symptom.finding_kind();
        let (effect, mut finding) = match symptom.finding.take() {
            Some(finding) => (symptom.detail.clone(), *finding),
            None => {
                let when_exactly = if when == AFTER_A_CRASH { "after the crash" } else { when };
                let sentence = text!("{when_exactly}, {}.", symptom.describe()).capitalized();
                let mut finding = Finding::new(property, AnomalyClass::BrokenPromise, sentence);
                // An outage is placed at the first of the requests that have failed.
                let since_success = history
                    .iter()
                    .rev()
                    .take_while(|event| !matches!(event, Event::Ok(_) | Event::Phase(_)));
                let onset = since_success.filter(|event| symptom.is_outage && matches!(event, Event::Invoke(_)));
                finding.time_ns = onset.last().or(history.last()).map_or(0, Event::time_ns);
                (format!("{} {when}", symptom.kind), finding)
            }
        };
        property.clone_into(&mut finding.property);
        finding.sentence += text!(" {explanation}");
        if let Some((inspection, _)) = symptom.inspection.as_deref() {
            inspection.add_to(&mut finding);
        }

        Self {
            kind,
            symptom,
            conditions: BTreeSet::new(),
            states: 1,
            headline: format!("{effect} · {cause}"),
            finding,
            saved: None,
            rows: Vec::new(),
            crashes: Vec::new(),
            history,
            logs: BTreeMap::new(),
        }
    }

    pub(crate) fn from_failed_state(failed: FailedState, setup: ClusterSetup<'_>, level: Level) -> Self {
        let cause = explain::describe_cause(&failed.state);
        let explanation = explain::explain_failure(&failed) + &setup.variation.describe();
        Self {
            conditions: failed.causal_conditions(),
            saved: Some(SavedState::new(
                failed.state.to_recovery_input(level),
                setup,
                &cause,
                &explanation,
            )),
            rows: picture::file_operation_rows(&failed.state),
            crashes: picture::crash_fault_summaries(&failed.state),
            logs: failed.logs,
            ..Self::new(failed.symptom, AFTER_A_CRASH, &cause, &explanation, failed.history)
        }
    }

    /// Returns the identity that the same failure has in a live run, if it can occur there.
    pub(crate) fn id(&self) -> FailureId {
        match &self.kind {
            FindingKind::History(property) => FailureId::of_finding(property, &self.finding),
            FindingKind::Exit(_, cause) => {
                FailureId::of_property(BuiltInProperty::NoCrash.id()).with_cause(Some(cause))
            }
            FindingKind::Divergence => FailureId::divergence(),
            FindingKind::Other(cause) => {
                FailureId::of_finding(&self.finding.property, &self.finding).with_cause(Some(cause))
            }
        }
    }

    pub(crate) fn summary(&self) -> FindingSummary {
        let is_loss = |condition: &FailureCondition| matches!(condition, FailureCondition::Loses(_));
        FindingSummary {
            id: self.id(),
            loses_unsynced_data: self.conditions.iter().any(is_loss),
            needs_posix: self.conditions.contains(&FailureCondition::Posix),
        }
    }

    pub(crate) fn from_workload_failure(
        symptom: Symptom,
        execution: &ExecutionRecord,
        history: Vec<Event>,
        variation: &SettingsVariation,
        logs: BTreeMap<NodeId, String>,
    ) -> Self {
        // The times of a history begin with its first operation.
        let first_ns = execution.steps.first().map_or(0, |step| step.invoked_ns);
        let time_ns = symptom
            .finding
            .as_ref()
            .map_or(execution.end_ns, |finding| first_ns + finding.time_ns);
        let (when, (cause, explanation)) = match execution.tour.visits.is_empty() {
            true => (
                "during the workload",
                (symptom.detail.clone(), "This needed no fault.".to_owned()),
            ),
            false => (
                "during the tour",
                explain::describe_tour_until(&execution.tour, time_ns),
            ),
        };
        Self {
            conditions: [FailureCondition::DuringTour].into(),
            states: 0,
            logs,
            ..Self::new(symptom, when, &cause, &(explanation + &variation.describe()), history)
        }
    }

    /// Says that the state does not always fail.
    pub(crate) fn note_failure_rate(&mut self, failures: u32, recoveries: u32) {
        let rate = format!("failed in {failures} of {recoveries} recoveries from the same files");
        self.headline += &format!(" · it {rate}");
        let lead = text!("This state {rate}, which suggests a race, or state outside {{data}}. ");
        self.finding.sentence = lead + &self.finding.sentence;
    }

    /// Returns true if a failure has the same symptom, and meets all conditions of this finding.
    pub(crate) fn explains(&self, symptom: &Symptom, conditions: &BTreeSet<FailureCondition>) -> bool {
        self.symptom.is_same_symptom(symptom) && self.conditions.is_subset(conditions)
    }

    /// Returns true if the store has printed the same message after the same losses. When the crash came is then no reason
    /// to list both findings.
    pub(crate) fn is_same_cause(&self, other: &Self) -> bool {
        let mut differences = self.conditions.symmetric_difference(&other.conditions);
        self.symptom.is_same_symptom(&other.symptom)
            && self.symptom.cause.is_some()
            && differences.all(|one| matches!(one, FailureCondition::SecondCrash | FailureCondition::NoResponse))
    }

    /// Combines two findings of one cause. The more serious one remains as the example.
    pub(crate) fn merge(self, other: Self) -> Self {
        let (mut kept, dropped) = if other.severity_sort_key() < self.severity_sort_key() {
            (other, self)
        } else {
            (self, other)
        };
        kept.states += dropped.states;
        kept.conditions
            .retain(|condition| dropped.conditions.contains(condition));
        kept
    }

    /// Returns a key that sorts the most serious finding first, and among those one that can be started again.
    pub(crate) fn severity_sort_key(&self) -> impl Ord + use<> {
        use FailureCondition::{DuringTour, NoResponse, Posix, ReadAfterKill, SecondCrash};
        let has = [ReadAfterKill, NoResponse, Posix, SecondCrash, DuringTour].map(|one| self.conditions.contains(&one));
        (has, self.conditions.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finding(message: &str, conditions: &[FailureCondition]) -> CrashFinding {
        let symptom = Symptom::with_message(
            super::super::symptom::EXITS,
            message,
            Some(message).filter(|text| !text.is_empty()),
        );
        CrashFinding {
            conditions: conditions.iter().cloned().collect(),
            ..CrashFinding::new(symptom, "after a crash", &format!("{conditions:?}"), "", Vec::new())
        }
    }

    #[test]
    fn findings_with_same_message_and_data_loss_are_merged() {
        let early = finding("the log is empty", &[FailureCondition::NoResponse]);
        let second = finding("the log is empty", &[FailureCondition::SecondCrash]);
        assert!(!early.is_same_cause(&finding("bad checksum", &[FailureCondition::SecondCrash])));
        assert!(!early.is_same_cause(&finding(
            "the log is empty",
            &[FailureCondition::Loses("write log".into())]
        )));
        assert!(
            !finding("", &[FailureCondition::NoResponse]).is_same_cause(&finding("", &[FailureCondition::SecondCrash]))
        );
        assert!(early.is_same_cause(&second));

        let merged = early.merge(second);
        assert!(merged.headline.contains("SecondCrash"), "{}", merged.headline);
        assert_eq!(merged.states, 2);
        assert!(merged.explains(&merged.symptom, &[FailureCondition::NoResponse].into()));
    }
}
