//! Checks a history against a model that is a program.

use std::iter;

use tribunal_history::Outcome;
use tribunal_history::import::{AmbiguityKind, Interpretation, Mapping};

use super::decide::Decision;
use super::readings::SilentMonitor;
use super::resolve::ResolvedHistory;
use super::{CheckEvent, CheckRequest, HistoryCheck};
use tribunal_checker::incremental::has_ties;
use tribunal_harness::config::ExternalModel;

/// Most other readings of a file that are offered to a model.
const ATTEMPTS_MAX: usize = 12;

impl HistoryCheck<'_> {
    /// Checks the history, and lets the model settle what its functions are called and which values they have. Only
    /// the model knows that: under a wrong reading, it crashes or rejects the history.
    pub(super) fn decide_by_own_model(&self, model: &ExternalModel) -> anyhow::Result<Decision> {
        let monitor = &SilentMonitor(self.monitor);
        let silent = HistoryCheck { monitor, ..*self };
        let read = |request: &CheckRequest| {
            let mut history = silent.resolve(&request.read_options())?;
            let decision = self.apply_own_model(model, &mut history)?;
            anyhow::Ok((history, decision))
        };

        let mut request = self.request.clone();
        let (mut history, mut decision) = read(&request)?;
        let mut attempts = 0..ATTEMPTS_MAX;
        'improved: while matches!(decision.verdict.outcome, Outcome::Error | Outcome::Fail) {
            let has_crashed = decision.verdict.outcome == Outcome::Error;
            let mappings = history
                .stream
                .interpretation()
                .map(|read| alternative_mappings(read, has_crashed));
            for (entries, _) in mappings.into_iter().flatten().zip(&mut attempts) {
                let mut other_request = request.clone();
                other_request.mapping.extend(&entries);
                let (other_history, other) = read(&other_request)?;
                if other.verdict.outcome == Outcome::Pass || has_crashed && other.verdict.outcome == Outcome::Fail {
                    request = other_request;
                    history = other_history;
                    decision = other;
                    continue 'improved;
                }
            }
            break;
        }
        self.describe_import(&history.stream);
        self.warn_if_truncated(&history.stream);

        // The model may have crashed because an argument was taken for a result.
        if decision.verdict.outcome == Outcome::Error
            && let Some(read) = history.stream.interpretation()
            && let Some(ambiguity) = read
                .ambiguities()
                .iter()
                .find(|one| one.kind() == AmbiguityKind::Signature && one.guess() == "output")
        {
            self.note(&format!(
                "taking a value for the output failed ({})",
                decision.verdict.detail
            ));
            return Err(self.ask(&ambiguity.into(), Outcome::Error, None));
        }
        HistoryCheck::new(self.input, &request, self.monitor).compare_readings(&history, &mut decision)?;
        if decision.verdict.outcome == Outcome::Pass && has_ties(&decision.events) {
            decision
                .verdict
                .add_gap("the order of a client's operations with equal times");
        }
        history.origin.annotate_findings(&mut decision.verdict);
        Ok(decision)
    }

    /// Checks the history as it was read.
    pub(super) fn apply_own_model(
        &self,
        model: &ExternalModel,
        history: &mut ResolvedHistory<'_>,
    ) -> anyhow::Result<Decision> {
        let events = history.stream.read_all()?;
        // The model reports whether it was slow or hung.
        self.monitor.notify(CheckEvent::SelfTimed);
        let result = model.judge(&events, &self.monitor.limits(), self.request.measures_sensitivity);
        let result = result.map_err(|error| history.origin.add_location_to_error(error))?;

        let decision = Decision::new(&history.settings, result.judgement.clone(), events);
        Ok(Decision {
            model_result: Some(result),
            ..decision
        })
    }
}

/// Returns each other way to present the operations to a model.
fn alternative_mappings(interpretation: &Interpretation, has_crashed: bool) -> Vec<Mapping> {
    let renamed = iter::once(interpretation.usual_names().clone()).filter(|names| has_crashed && !names.is_empty());
    let ambiguities = interpretation
        .ambiguities()
        .iter()
        .filter(|one| one.kind() == AmbiguityKind::Signature);
    let values: Vec<_> = ambiguities
        .flat_map(|one| one.alternatives())
        .map(|other| other.mapping.clone())
        .collect();
    let all_values = values.iter().cloned().reduce(|mut all, entry| {
        all.extend(&entry);
        all
    });
    let all_values = all_values.filter(|_| values.len() > 1);
    renamed.chain(values).chain(all_values).collect()
}
