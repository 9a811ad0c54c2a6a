//! The search for a plausible reading of a file that has another verdict.
//!
//! The importer proposes the other meanings of each unclear part. Each of them is checked. A file may be misread in several
//! ways at once, so each reading with the same verdict proposes its own alternatives, of which a limited number is checked.
//! Those come first that have moved the violation furthest toward the end of the history.

use std::collections::BTreeSet;
use std::rc::Rc;

use anyhow::{anyhow, bail};
use tribunal_checker::{CheckError, initial};
use tribunal_history::import::edn::Position;
use tribunal_history::import::{Alternative, Ambiguity, AmbiguityKind, Effect, Mapping};
use tribunal_history::{AnomalyClass, Event, Outcome, Seq, Value};
use tribunal_reports::shell_word;

use super::decide::Decision;
use super::readings::{describe, differs};
use super::resolve::ResolvedHistory;
use super::{CheckRequest, HistoryCheck, InitialState};

/// Most readings with one change that are checked. With more, the user is asked at once.
const SINGLE_CHANGES_MAX: usize = 64;

/// Most readings that are still checked once a question is certain.
const OTHER_ANSWERS_MAX: usize = 8;

/// Most operations that are checked in all readings with several changes together.
const COMBINED_OPERATIONS_MAX: u64 = 100_000;

/// The least and the greatest limit on the number of those readings.
const COMBINATIONS: (u64, u64) = (4, 128);

/// The flags that state one way to read a file, in addition to the user's.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Reading {
    mapping: Mapping,
    initial: Option<Value>,
}

/// Something unclear about a file, with a reading for each answer. The first is the one that was applied.
pub(super) struct Question {
    at: Option<Position>,
    problem: String,
    answers: Vec<Reading>,
    /// The parts of the file that only the other answers check.
    covers: Vec<String>,
}

/// A reading that has not been checked yet.
struct Candidate {
    reading: Reading,
    /// The question about its first change, and the index of that answer.
    question: Rc<Question>,
    answer: usize,
    /// True if it is an explanation only if it leaves a witness.
    needs_witness: bool,
    /// True if the verdict stands only if this reading can be decided.
    is_required: bool,
    has_transactions: bool,
}

impl Reading {
    fn apply(&self, request: &mut CheckRequest) {
        request.mapping.extend(&self.mapping);
        let initial = self.initial.clone().map(InitialState::Value);
        request.initial = request.initial.take().or(initial);
    }
}

impl From<Mapping> for Reading {
    fn from(mapping: Mapping) -> Self {
        Self { mapping, initial: None }
    }
}

impl From<&Ambiguity> for Question {
    fn from(ambiguity: &Ambiguity) -> Self {
        Self {
            at: Some(ambiguity.position()),
            problem: ambiguity.problem().to_owned(),
            answers: ambiguity.answers().into_iter().map(Reading::from).collect(),
            covers: ambiguity.covers().to_vec(),
        }
    }
}

impl HistoryCheck<'_> {
    /// Returns an error that asks the user if another reading of the history gets another verdict. Otherwise returns the
    /// parts of the file that those readings have checked.
    pub(super) fn compare_alternatives(
        &self,
        history: &ResolvedHistory<'_>,
        decision: &Decision,
    ) -> anyhow::Result<Vec<String>> {
        let outcome = decision.witnessed_outcome();
        let ambiguities = history.stream.interpretation().map(|read| read.ambiguities());
        let singles = self.propose(history, ambiguities.unwrap_or_default(), decision);
        if let Some(candidate) = singles.get(SINGLE_CHANGES_MAX) {
            return Err(self.ask(&candidate.question, outcome, None));
        }

        let mut seen: BTreeSet<Reading> = singles.iter().map(|one| one.reading.clone()).collect();
        let mut singles = singles.into_iter();
        let mut checked = Vec::new();
        let mut latest_violation = (first_violation(decision), None);
        let mut combined: Vec<(Option<Seq>, Candidate)> = Vec::new();
        let limit = COMBINED_OPERATIONS_MAX / decision.counts.operations().max(1);
        let mut combinations = 0..limit.clamp(COMBINATIONS.0, COMBINATIONS.1);

        while let Some(candidate) = singles.next().or_else(|| {
            // Of equal ones the first counts, and `max_by_key` returns the last.
            let best = (0..combined.len()).rev().max_by_key(|index| combined[*index].0)?;
            combinations.next().map(|_| combined.remove(best).1)
        }) {
            let reading = &candidate.reading;
            let ask = |other| self.ask(&candidate.question, outcome, Some((candidate.answer, reading, other)));
            let (other, ambiguities) =
                match self.try_request(!candidate.is_required, |request| reading.apply(request))? {
                    Ok(result) => result,
                    Err(error) if candidate.has_transactions && error.is::<CheckError>() => {
                        return Err(ask(Outcome::Unknown));
                    }
                    // The file makes no sense under this reading.
                    Err(_) => continue,
                };

            let is_other = match other.witnessed_outcome() {
                Outcome::Unknown => candidate.is_required,
                Outcome::Vacuous if candidate.needs_witness => false,
                other => differs(outcome, other),
            };
            if is_other {
                let more = self.other_passing_answers(&candidate, singles.filter(|_| outcome == Outcome::Fail))?;
                bail!("{}{more}", ask(other.witnessed_outcome()));
            }
            if other.verdict.outcome == decision.verdict.outcome {
                checked.extend_from_slice(&candidate.question.covers);
                if first_violation(&other) > latest_violation.0 && !candidate.needs_witness {
                    latest_violation = (first_violation(&other), Some(candidate.reading.clone()));
                }
                let further = self.propose(history, &ambiguities, &other).into_iter();
                let further = further.map(|next| candidate.followed_by(next));
                let new = further.filter(|next| seen.insert(next.reading.clone()));
                combined.extend(new.map(|next| (first_violation(&other), next)));
            }
        }

        if let (_, Some(reading)) = latest_violation {
            self.note(&format!(
                "each reading tried has a violation, but the first one shown may come from a misread field; for a later one, pass {}",
                self.flags_for(&reading)
            ));
        }
        Ok(checked)
    }

    /// Returns a line for each of the next few readings that explain a violation in another way than the question of `found`.
    fn other_passing_answers(
        &self,
        found: &Candidate,
        rest: impl Iterator<Item = Candidate>,
    ) -> anyhow::Result<String> {
        let mut shown = found.question.answers.clone();
        let mut lines = String::new();
        for Candidate { reading, .. } in rest.take(OTHER_ANSWERS_MAX) {
            if !shown.contains(&reading)
                && let Some(other) = self.decide_briefly_with(true, |request| reading.apply(request))?
                && other.witnessed_outcome() == Outcome::Pass
            {
                lines += &self.answer_line(&reading, Some(other.verdict.outcome));
                shown.push(reading);
            }
        }
        Ok(lines)
    }

    /// Adds a question to the error of a history that can be checked only under another reading.
    pub(super) fn offer_other_reading(&self, history: &ResolvedHistory<'_>, error: anyhow::Error) -> anyhow::Error {
        let ambiguities = history.stream.interpretation().map(|read| read.ambiguities());
        let mut ambiguities = ambiguities.unwrap_or_default().iter().take(SINGLE_CHANGES_MAX);
        let has_verdict = |other: &Alternative| {
            let decided = self.decide_briefly_with(true, |request| request.mapping.extend(&other.mapping));
            decided.is_ok_and(|decision| {
                decision.is_some_and(|one| matches!(one.witnessed_outcome(), Outcome::Pass | Outcome::Fail))
            })
        };
        match ambiguities.find(|ambiguity| ambiguity.alternatives().iter().any(has_verdict)) {
            Some(ambiguity) => anyhow!("{error:#}\n{}", self.ask(&ambiguity.into(), Outcome::Error, None)),
            None => error,
        }
    }

    /// Returns the readings that differ from that of a decision in one way, and could change its verdict.
    fn propose(&self, history: &ResolvedHistory<'_>, ambiguities: &[Ambiguity], decision: &Decision) -> Vec<Candidate> {
        let is_violated = decision.verdict.outcome == Outcome::Fail;
        let mut candidates = Vec::new();
        for ambiguity in ambiguities {
            let is_guess = match ambiguity.kind() {
                AmbiguityKind::Guess => true,
                AmbiguityKind::Usual => false,
                _ => continue,
            };
            let question = Rc::new(Question::from(ambiguity));
            let alternatives = (1..).zip(ambiguity.alternatives());
            // The user's own entries are never questioned.
            let relevant = alternatives.filter(|(_, other)| {
                other.effect.could_change(is_violated) && !other.mapping.contradicts(&self.request.mapping)
            });
            candidates.extend(relevant.map(|(answer, other)| Candidate {
                reading: other.mapping.clone().into(),
                question: Rc::clone(&question),
                answer,
                needs_witness: other.effect == Effect::Splits,
                is_required: is_guess || !matches!(other.effect, Effect::Relaxes | Effect::Splits),
                has_transactions: other.effect == Effect::Groups,
            }));
        }

        let may_have_initial_value = self.input.manifest.is_none()
            && !history.settings.is_excerpt
            // The formats without times define their initial value.
            && !history.settings.lacks_real_time
            && decision.settings.initial.is_none()
            && decision.model_result.is_none()
            && initial::SPECIFICATIONS.contains(&decision.verdict.specification.as_str());
        let values = may_have_initial_value.then(|| possible_initial_values(decision));
        candidates.extend(values.into_iter().flatten().map(|value| {
            let question = Question {
                at: None,
                covers: Vec::new(),
                problem: format!("a read returned {value}, which may be the initial value"),
                answers: Vec::from([Value::Null, value.clone()].map(|value| Reading {
                    initial: Some(value),
                    ..Reading::default()
                })),
            };
            Candidate {
                reading: question.answers[1].clone(),
                question: Rc::new(question),
                answer: 1,
                needs_witness: !is_usual_default(&value),
                is_required: false,
                has_transactions: false,
            }
        }));
        candidates
    }

    /// Returns the error that asks a question. `outcome` is that of its first answer. `found` has the index of another
    /// answer, the complete reading that begins with it, and the outcome of that.
    pub(super) fn ask(
        &self,
        question: &Question,
        outcome: Outcome,
        found: Option<(usize, &Reading, Outcome)>,
    ) -> anyhow::Error {
        let found_reading = found.map(|(_, reading, _)| reading);
        let answers = question.answers.iter().enumerate().filter_map(|(index, answer)| {
            let (reading, outcome) = match found {
                Some((of, reading, other)) if of == index => (reading, Some(other)),
                _ if Some(answer) == found_reading || index > 0 && *answer == question.answers[0] => return None,
                _ => (answer, (index == 0).then_some(outcome)),
            };
            Some(self.answer_line(reading, outcome))
        });

        let options = self.request.read_options();
        let place = match question.at.map(|at| options.locate(self.input.path(), at)) {
            Some((file, at)) => format!("{}:{at}", file.display()),
            None => self.input.to_string(),
        };
        anyhow!(
            "{place}: {}. Pass one of these:{}",
            question.problem,
            String::from_iter(answers)
        )
    }

    fn answer_line(&self, reading: &Reading, outcome: Option<Outcome>) -> String {
        let result = outcome.map(|outcome| format!("  # the history {}", describe(outcome)));
        format!("\n  {}{}", self.flags_for(reading), result.unwrap_or_default())
    }

    /// Returns the flags that replace the user's `--mapping` and state a reading.
    fn flags_for(&self, reading: &Reading) -> String {
        let mapping = (!reading.mapping.is_empty()).then(|| {
            let mut mapping = self.request.mapping.clone();
            mapping.extend(&reading.mapping);
            mapping.to_flag()
        });
        let initial = reading.initial.as_ref().map(|value| match value.as_text() {
            Some(text) => format!("--initial={}", shell_word(&format!("\"{text}\""))),
            None => format!("--initial={}", shell_word(&value.to_string())),
        });
        Vec::from_iter(mapping.into_iter().chain(initial)).join(" ")
    }
}

impl Candidate {
    /// Returns this reading with one more change.
    fn followed_by(&self, next: Self) -> Self {
        let mut reading = self.reading.clone();
        reading.mapping.extend(&next.reading.mapping);
        reading.initial = reading.initial.or(next.reading.initial);
        Self {
            reading,
            question: Rc::clone(&self.question),
            answer: self.answer,
            needs_witness: self.needs_witness || next.needs_witness,
            is_required: false,
            has_transactions: false,
        }
    }
}

/// Returns the event that completes the earliest finding.
fn first_violation(decision: &Decision) -> Option<Seq> {
    let findings = decision.verdict.findings.iter();
    let ends = findings.filter_map(|finding| finding.operations.iter().filter_map(|one| one.completed).max());
    ends.min()
}

fn is_usual_default(value: &Value) -> bool {
    matches!(value, Value::Int(-1 | 0)) || matches!(value.as_text(), Some("" | "0"))
}

/// Returns the results in the first finding that objects often start with, or that nothing wrote, and a number that
/// was read before any change.
fn possible_initial_values(decision: &Decision) -> BTreeSet<Value> {
    let Some(finding) = decision.verdict.findings.first() else {
        return BTreeSet::new();
    };
    let results = finding
        .operations
        .iter()
        .flat_map(|operation| match operation.output.as_elements() {
            Some(steps) => Vec::from_iter(steps.iter().filter_map(|step| step.as_elements()?.get(2))),
            None => Vec::from_iter(operation.input.get("expect").into_iter().chain([&operation.output])),
        });
    let is_unwritten = finding.class == AnomalyClass::PhantomValue;
    let is_plausible =
        |value: &&Value| is_usual_default(value) || is_unwritten && matches!(value, Value::Int(_) | Value::Text(_));
    let is_write =
        |event: &Event| matches!(event, Event::Invoke(call) if !matches!(call.function.as_str(), "read" | "get"));
    let mut before_writes = decision.events.iter().take_while(|event| !is_write(event));
    let first = before_writes.find_map(|event| match event {
        Event::Ok(end) if end.output.as_int().is_some() => Some(&end.output),
        _ => None,
    });
    results.filter(is_plausible).take(4).chain(first).cloned().collect()
}
