//! Cells that have a role, and may still mean something else: a null condition, the value of a delete or an increment,
//! a placeholder for a missing key. Like [ignored](crate::import::ignored) data, each is tried as another reading, or
//! named in the verdict.

use std::collections::{BTreeMap, BTreeSet};

use crate::event::Ending;
use crate::import::edn::Edn;
use crate::import::edn::Position;
use crate::import::fields::{FieldId, FieldTable};
use crate::import::functions::Function;
use crate::import::ignored::field_trial;
use crate::import::interpretation::Ambiguity;
use crate::import::mapping::{Mapping, Section};
use crate::import::outcome::{OutcomeMeaning, is_placeholder};
use crate::import::reading::{Row, ValueUse, is_write};
use crate::import::trial::{Trial, TrialKind};
use crate::import::vocabulary::FieldRole;

/// Most appended strings that are remembered. The value of a key begins with one of the first.
const APPENDED_MAX: usize = 256;

/// The entry of [`OtherMeanings::unchecked`] for the `value` of deletes.
const DELETE_VALUES_PHRASE: &str = "the values of deletes";

/// The entry of [`OtherMeanings::unchecked`] for deletes that only report success.
const EXISTED_PHRASE: &str = "whether each successful delete found a value";

/// The entry of [`OtherMeanings::unchecked`] for conditions that are null.
const NULL_CONDITION_PHRASE: &str = "whether puts without an expected value require a missing key";

/// The evidence for other meanings in a file.
#[derive(Debug, Default)]
pub(super) struct OtherMeanings {
    /// The first put whose expected value is null.
    null_condition: Option<(Position, FieldId)>,
    /// True if a request has no field for an expected value, so that the writer omits what it does not use.
    pub omits_conditions: bool,
    /// True if a put or a delete has an expected value.
    pub has_conditions: bool,
    delete_values: Option<DeleteValues>,
    /// True if the outcome of a delete says that it found nothing.
    pub has_absent_deletes: bool,
    /// The first successful delete that does not say whether it found a value.
    pub plain_delete: Option<Position>,
    /// The first increment whose only number is its `value`.
    pub increment: Option<Position>,
    /// The placeholders that reads returned, each with those functions.
    placeholders_read: BTreeMap<String, BTreeSet<String>>,
    placeholders_written: BTreeSet<String>,
    appended: Vec<String>,
}

/// The cells of successful deletes in the column of values.
#[derive(Debug)]
struct DeleteValues {
    at: Position,
    first: Edn,
    varies: bool,
    are_counts: bool,
}

/// Returns whether a delete found a value, if this is a boolean or a number of keys.
pub(super) fn as_found(value: &Edn) -> Option<bool> {
    match value {
        Edn::Bool(found) => Some(*found),
        Edn::Int(count @ (0 | 1)) => Some(*count == 1),
        _ => None,
    }
}

impl OtherMeanings {
    pub(crate) fn record_null_condition(&mut self, at: Position, field: FieldId) {
        self.null_condition.get_or_insert((at, field));
    }

    pub(crate) fn record_delete_value(&mut self, at: Position, value: &Edn) {
        let values = self.delete_values.get_or_insert_with(|| DeleteValues {
            at,
            first: value.clone(),
            varies: false,
            are_counts: true,
        });
        values.varies |= *value != values.first;
        values.are_counts &= as_found(value).is_some();
    }

    /// Records the value that a row writes or has read.
    pub(crate) fn record_value(&mut self, row: &Row, function: &Function) {
        let value = match &row.value {
            Edn::List(pair) if function.usual == "cas" => pair.last(),
            value => Some(value),
        };
        let Some(Edn::Text(text)) = value else { return };

        match (function.usual, row.ending) {
            ("read" | "get", Some(Ending::Ok)) if is_placeholder(text) => {
                let functions = self.placeholders_read.entry(text.clone()).or_default();
                functions.insert(function.name.clone());
            }
            ("delete", _) => {}
            (usual, _) if is_write(usual) && is_placeholder(text) => _ = self.placeholders_written.insert(text.clone()),
            ("append", None) if !text.is_empty() && self.appended.len() < APPENDED_MAX => {
                self.appended.push(text.clone());
            }
            _ => {}
        }
    }

    /// Returns true if a text begins with something that was appended earlier.
    pub(crate) fn begins_with_appended(&self, text: &str) -> bool {
        self.appended.iter().any(|part| text.starts_with(part))
    }

    /// Returns the entries that make each placeholder a missing key, unless it is written too or has a stated meaning.
    pub(crate) fn placeholder_correction(&self, stated: &Mapping) -> Mapping {
        let mut mapping = Mapping::default();
        for (word, functions) in &self.placeholders_read {
            for function in functions.iter().filter(|_| !self.placeholders_written.contains(word)) {
                let name = format!("{function}: {word}");
                if stated.first_outcome([name.clone(), word.clone()]).is_none() {
                    mapping.insert(Section::Outcomes, &name, OutcomeMeaning::Absent.name());
                }
            }
        }
        mapping
    }

    /// Returns the null condition, unless the file only has a column that its puts never use.
    fn doubtful_null_condition(&self) -> Option<(Position, FieldId)> {
        self.null_condition
            .filter(|_| self.omits_conditions || self.has_conditions)
    }

    /// Returns a phrase for each of these cells that a plain reading does not check.
    pub(crate) fn unchecked(&self) -> Vec<String> {
        let delete_values = self.delete_values.as_ref();
        let phrases = [
            self.doubtful_null_condition().map(|_| NULL_CONDITION_PHRASE),
            delete_values
                .filter(|values| values.varies || values.are_counts)
                .map(|_| DELETE_VALUES_PHRASE),
            self.plain_delete
                .filter(|_| self.has_absent_deletes)
                .map(|_| EXISTED_PHRASE),
        ];
        phrases.into_iter().flatten().map(str::to_owned).collect()
    }

    /// Returns the other readings of these cells.
    pub(crate) fn trials(&self, fields: &FieldTable) -> Vec<Trial> {
        let mut trials = Vec::new();

        if let Some((at, id)) = self.doubtful_null_condition() {
            let field = &fields[id];
            let mut trial = field_trial(TrialKind::Doubt, (field, at), &[FieldRole::ExpectedOrAbsent], "");
            trial.question.guess = Some(FieldRole::Expected.name());
            trial.question.problem = format!("a null in {:?} may mean that the key must not exist", field.path);
            trial.covers = vec![NULL_CONDITION_PHRASE.to_owned()];
            // A table has the cell in every row, so there it is usually just empty.
            trial.is_speculative = !self.omits_conditions;
            trials.push(trial);
        }

        if let Some(values) = self.delete_values.as_ref().filter(|values| values.are_counts) {
            let problem = "the value of a delete may be the number of keys that it found";
            let uses = [ValueUse::Input, ValueUse::Count];
            let mut trial = value_trial(TrialKind::Detail, ("delete", values.at), uses, problem);
            trial.covers.push(DELETE_VALUES_PHRASE.to_owned());
            trial.is_speculative = !values.varies;
            trials.push(trial);
        }

        if let Some(at) = self.plain_delete.filter(|_| self.has_absent_deletes) {
            let problem = "some deletes found nothing, so the others may have found a value";
            let uses = [ValueUse::Found, ValueUse::Existed];
            let mut trial = value_trial(TrialKind::Detail, ("delete", at), uses, problem);
            trial.covers.push(EXISTED_PHRASE.to_owned());
            trials.push(trial);
        }

        trials.extend(self.increment.map(|at| {
            let problem = "the value of an increment may be its result";
            let uses = [ValueUse::Input, ValueUse::Total];
            value_trial(TrialKind::Excuse, ("add", at), uses, problem)
        }));
        trials
    }
}

/// Returns the trial in which the values of a function have the `other` use.
fn value_trial(
    kind: TrialKind,
    (function, at): (&str, Position),
    [guess, other]: [ValueUse; 2],
    problem: &str,
) -> Trial {
    let mut mapping = Mapping::default();
    mapping.insert(Section::Values, function, other.name());
    Trial {
        kind,
        question: Ambiguity {
            at,
            section: Section::Values,
            name: function.to_owned(),
            guess: Some(guess.name()),
            alternatives: vec![other.name()],
            problem: problem.to_owned(),
        },
        readings: vec![(other.name(), mapping)],
        covers: Vec::new(),
        is_speculative: false,
    }
}
