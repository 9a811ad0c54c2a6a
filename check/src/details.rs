//! Data that plain operations lack, such as versions and the results of changes.
//!
//! The importer proposes readings in which that data has a meaning. A reading that explains it checks it. What no reading
//! has checked is named in the verdict.

use tribunal_history::import::{Ambiguity, AmbiguityKind};
use tribunal_history::text::listed;
use tribunal_history::{Event, Outcome, Value};

use super::decide::Decision;
use super::resolve::ResolvedHistory;
use super::{CheckRequest, HistoryCheck};

/// The specifications whose operations `versioned-kv` has too.
const WITH_DETAILS: [&str; 5] = ["kv", "register", "cas-register", "counter", "versioned-kv"];

/// Number of results that a reading must explain before one that it does not explain is a violation.
const EXPLAINED_MIN: usize = 5;

/// Most parts that a verdict names as not checked.
const NAMED_MAX: usize = 6;

/// The result of checking a detail, unless it needs a question.
enum DetailResult {
    /// The decision under the reading that explains the data.
    Checked(Box<Decision>),
    Unchecked,
    Violated(Box<Decision>),
}

impl HistoryCheck<'_> {
    /// Checks the details. Replaces the decision if they show a violation, and returns an error that asks for a mapping if
    /// they may show one. Other readings have `checked` some parts already.
    pub(super) fn check_details(
        &self,
        history: &ResolvedHistory<'_>,
        decision: &mut Decision,
        checked: &[String],
    ) -> anyhow::Result<()> {
        let mut unchecked = history.stream.unchecked();
        unchecked.retain(|phrase| !checked.contains(phrase) || decision.verdict.outcome == Outcome::Fail);
        let can_have_details = matches!(decision.verdict.outcome, Outcome::Pass | Outcome::Vacuous)
            && decision.model_result.is_none()
            && self.request.consistency.is_none()
            && WITH_DETAILS.contains(&decision.verdict.specification.as_str());
        let interpretation = history.stream.interpretation().filter(|_| can_have_details);

        for ambiguity in interpretation.into_iter().flat_map(|read| read.ambiguities()) {
            match self.check_detail(ambiguity, decision.verdict.outcome)? {
                DetailResult::Checked(other) => {
                    unchecked.retain(|phrase| !ambiguity.covers().contains(phrase));
                    // Without reads, the results of changes are all that a history observes.
                    if decision.verdict.outcome == Outcome::Vacuous || decision.missing_witness.is_some() {
                        *decision = *other;
                    }
                }
                DetailResult::Unchecked => {}
                DetailResult::Violated(other) => {
                    *decision = *other;
                    return Ok(());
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

    fn check_detail(&self, ambiguity: &Ambiguity, outcome: Outcome) -> anyhow::Result<DetailResult> {
        use AmbiguityKind::{Detail, Evidence, Results};

        if !matches!(ambiguity.kind(), Detail | Results | Evidence) {
            return Ok(DetailResult::Unchecked);
        }
        let mut violations = Vec::new();
        for (answer, alternative) in (1..).zip(ambiguity.alternatives()) {
            let change = |request: &mut CheckRequest| {
                request.mapping.extend(&alternative.mapping);
                request.specification = None;
            };
            let Some(other) = self.decide_briefly_with(true, change)? else {
                continue;
            };
            match other.verdict.outcome {
                Outcome::Pass => return Ok(DetailResult::Checked(Box::new(other))),
                Outcome::Fail => violations.push((answer, &alternative.mapping, other)),
                // This reading may be the right one.
                _ => return Ok(DetailResult::Unchecked),
            }
        }

        // Of equal ones the first counts, and `max_by_key` returns the last.
        let best = violations
            .into_iter()
            .rev()
            .max_by_key(|(.., other)| explained_results(other));
        let Some((answer, entries, mut other)) = best else {
            return Ok(DetailResult::Unchecked);
        };
        let is_violation = match (ambiguity.kind(), explained_results(&other)) {
            (Results, 0) => return Ok(DetailResult::Unchecked),
            (Results, explained) => explained >= EXPLAINED_MIN,
            (kind, _) => kind == Evidence && !rests_on_version_zero(&other),
        };
        if !is_violation {
            let found = (answer, &entries.clone().into(), Outcome::Fail);
            return Err(self.ask(&ambiguity.into(), outcome, Some(found)));
        }
        self.note(&format!("also checked with {}", entries.to_flag()));
        other.added_mapping = Some(entries.to_flag());
        Ok(DetailResult::Violated(Box::new(other)))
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
