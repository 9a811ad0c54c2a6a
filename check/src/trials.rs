//! The rule that no verdict silently depends on data that was ignored.
//!
//! The importer proposes readings in which that data has a meaning. A reading that explains it checks it. What no reading
//! has checked is named in the verdict.

use tribunal_history::import::{Interpretation, Trial, TrialKind};
use tribunal_history::text::listed;
use tribunal_history::{Event, Outcome, Value};

use super::decide::Decision;
use super::readings::describe;
use super::resolve::ResolvedHistory;
use super::{CheckRequest, HistoryCheck};

/// The specifications whose operations `versioned-kv` has too.
const WITH_DETAILS: [&str; 5] = ["kv", "register", "cas-register", "counter", "versioned-kv"];

/// Number of results that a reading must explain before one that it does not explain is a violation.
const EXPLAINED_MIN: usize = 5;

/// Most parts that a verdict names as not checked.
const NAMED_MAX: usize = 6;

/// The result of a trial that does not need a question.
enum TrialResult {
    /// The decision under the reading that explains the data.
    Checked(Box<Decision>),
    Unchecked,
    Violated(Box<Decision>),
}

impl HistoryCheck<'_> {
    /// Tries the ignored data. Replaces the decision if it shows a violation, and returns an error that asks for a mapping
    /// if it may change the verdict.
    pub(super) fn try_ignored_data(
        &self,
        history: &ResolvedHistory<'_>,
        decision: &mut Decision,
    ) -> anyhow::Result<()> {
        let mut unchecked = history.stream.unchecked();
        if let Some(interpretation) = history.stream.interpretation() {
            for trial in interpretation.trials() {
                match self.run_trial(interpretation, trial, decision)? {
                    TrialResult::Checked(other) => {
                        unchecked.retain(|phrase| !trial.covers(phrase));
                        // Without reads, the results of changes are all that a history observes.
                        if decision.verdict.outcome == Outcome::Vacuous && trial.kind() == TrialKind::Results {
                            *decision = *other;
                        }
                    }
                    TrialResult::Unchecked => {}
                    TrialResult::Violated(other) => {
                        *decision = *other;
                        return Ok(());
                    }
                }
            }
        }

        if decision.verdict.outcome == Outcome::Pass && !unchecked.is_empty() {
            if let more @ 2.. = unchecked.len().saturating_sub(NAMED_MAX - 1) {
                unchecked.truncate(NAMED_MAX - 1);
                unchecked.push(format!("{more} more"));
            }
            decision.verdict.add_gap(&listed(unchecked));
        } else if decision.verdict.outcome == Outcome::Fail && history.stream.has_ignored_inputs() {
            self.note(&format!("the check ignored {}", listed(unchecked)));
        }
        Ok(())
    }

    fn run_trial(
        &self,
        interpretation: &Interpretation,
        trial: &Trial,
        decision: &Decision,
    ) -> anyhow::Result<TrialResult> {
        let outcome = decision.verdict.outcome;
        let is_detail = !matches!(trial.kind(), TrialKind::Excuse | TrialKind::Doubt);
        let applies = match trial.kind() {
            TrialKind::Excuse => outcome == Outcome::Fail,
            TrialKind::Doubt => outcome == Outcome::Pass,
            _ => {
                matches!(outcome, Outcome::Pass | Outcome::Vacuous)
                    && decision.model_result.is_none()
                    && self.request.consistency.is_none()
                    && WITH_DETAILS.contains(&decision.verdict.specification.as_str())
            }
        };
        if !applies {
            return Ok(TrialResult::Unchecked);
        }
        let ask = |meaning: &str, other: Outcome| {
            let question = trial.question();
            let [guessed, other] = [outcome, other].map(describe);
            let reason = format!(
                "With \"{}\" the history {guessed}, and with \"{meaning}\" it {other}",
                question.guess()
            );
            self.ask_for_mapping(&interpretation.with_question(question), question, &reason)
        };

        let mut violations = Vec::new();
        for (meaning, entries) in trial.readings() {
            let change = |request: &mut CheckRequest| {
                request.mapping.extend(entries);
                request.specification.take_if(|_| is_detail);
            };
            let Some(other) = self.decide_briefly_with(is_detail || trial.is_speculative(), change)? else {
                continue;
            };
            match (trial.kind(), other.verdict.outcome) {
                // Splitting a history into many small objects makes any violation disappear.
                (TrialKind::Excuse, Outcome::Pass) if other.missing_witness.is_none() => {
                    return Err(ask(meaning, other.verdict.outcome));
                }
                (_, Outcome::Fail) if trial.is_speculative() => {}
                (TrialKind::Doubt, Outcome::Fail) => return Err(ask(meaning, Outcome::Fail)),
                (TrialKind::Excuse, _) => {}
                (_, Outcome::Pass) => return Ok(TrialResult::Checked(Box::new(other))),
                (_, Outcome::Fail) => violations.push((*meaning, entries, other)),
                // This reading may be the right one.
                _ => return Ok(TrialResult::Unchecked),
            }
        }

        // Of equal ones the first counts, and `max_by_key` returns the last.
        let best = violations
            .into_iter()
            .rev()
            .max_by_key(|(.., other)| explained_results(other));
        let Some((meaning, entries, mut other)) = best else {
            return Ok(TrialResult::Unchecked);
        };
        let is_violation = match (trial.kind(), explained_results(&other)) {
            (TrialKind::Results, 0) => return Ok(TrialResult::Unchecked),
            (TrialKind::Results, explained) => explained >= EXPLAINED_MIN,
            (kind, _) => kind == TrialKind::Evidence && !rests_on_version_zero(&other),
        };
        if !is_violation {
            return Err(ask(meaning, Outcome::Fail));
        }
        self.note(&format!("also checked with --mapping '{}'", entries.to_inline()));
        other.added_mapping = Some(entries.to_inline());
        Ok(TrialResult::Violated(Box::new(other)))
    }
}

/// Returns the number of values that changes returned before the violation was complete.
fn explained_results(decision: &Decision) -> usize {
    let operations = decision
        .verdict
        .findings
        .iter()
        .take(1)
        .flat_map(|finding| &finding.operations);
    let end = operations.filter_map(|operation| operation.completed).max();
    let is_value = |value: &Value| !value.is_null() && value.as_text() != Some("");
    let has_result = |event: &&Event| match event {
        Event::Ok(end) => ["previous", "new"]
            .iter()
            .any(|name| end.output.get(name).is_some_and(is_value)),
        _ => false,
    };
    let before = decision.events.iter().take_while(|event| Some(event.seq()) < end);
    before.filter(has_result).count()
}

/// Returns true if the operation that does not fit expects version 0, which may also mean that it has no condition.
fn rests_on_version_zero(decision: &Decision) -> bool {
    decision.verdict.findings.iter().all(|finding| {
        let mut culprits = finding.culprits().into_iter().map(|index| &finding.operations[index]);
        culprits.any(|operation| operation.input.get("version") == Some(&Value::Int(0)))
    })
}
