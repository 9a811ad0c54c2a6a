//! Ignored fields that may hold the outcome of an operation.
//!
//! If such an operation is part of a counterexample, the fault may be the importer's and not the store's.

use crate::import::edn::Position;
use std::collections::BTreeMap;

use super::edn::Edn;
use super::fields::{FieldId, FieldScope, FieldTable, RowCells, is_go_zero_value};
use super::interpretation::Ambiguity;
use super::mapping::Section;
use super::outcome::{
    OutcomeMeaning, contains_any, find_indeterminate_phrase, indicates_no_error, is_not_found, known_word_meaning,
};
use super::reading::{Row, is_write, mapping_entry_name};
use super::vocabulary::{FieldRole, normalize_name};
use crate::event::Ending;

/// Parts of the names of fields that hold outcomes.
const OUTCOME_NAMES: &str = "err fail fault exception problem cause status outcome result code http";

/// Parts of the names of fields that count the changes of an operation.
const COUNT_NAMES: &str = "row affected applied matched modified changed updated swapped acked";

/// Parts of error messages that are rare in other text.
const ERROR_WORDS: &str = "error fail exception unavailable unreachable refused reject abort cancel denied dropped";

/// An ignored field, and the rows in which it may say that the operation had another outcome.
#[derive(Clone, Debug)]
pub(super) struct PossibleOutcomeField {
    pub question: Ambiguity,
    pub rows: Vec<Position>,
}

/// The values of one field in the completions of one function.
#[derive(Debug, Default)]
struct FieldRows {
    /// The rows whose value looks like an error.
    errors: Vec<Position>,
    /// The rows with any other text. They are suspect only if the field is sometimes empty or reports success.
    texts: Vec<Position>,
    /// The rows of changes with 0 or false. They are suspect only if others have 1 or true, like a number of changed rows.
    zeros: Vec<Position>,
    has_ones: bool,
    /// The rows of changes with null. They are suspect only if others have an acknowledgment, as with Redis' `SET NX`.
    nulls: Vec<Position>,
    has_acknowledgments: bool,
}

/// The completions of one function.
#[derive(Debug, Default)]
struct FunctionRows {
    succeeded: usize,
    fields: BTreeMap<FieldId, FieldRows>,
}

impl FunctionRows {
    /// Examines what a successful change returned.
    fn record_results(&mut self, row: &Row, function: &str, cells: &RowCells, fields: &FieldTable) {
        let results = [FieldRole::Output, FieldRole::Result].map(|role| cells.field(role).zip(cells.get(role)));
        let counts = cells
            .unknown
            .iter()
            .filter(|(id, _)| contains_any(COUNT_NAMES, &fields[*id].normalized));
        for (id, value) in results
            .into_iter()
            .flatten()
            .chain(counts.map(|(id, value)| (*id, value)))
        {
            // The results of these functions are values, or say whether there was one.
            if fields[id].is_stated
                || *value == row.value && *value != Edn::Nil
                || matches!(function, "add" | "append" | "delete")
            {
                continue;
            }
            let rows = self.fields.entry(id).or_default();
            rows.has_acknowledgments |= matches!(value, Edn::Bool(true) | Edn::Text(_)) && indicates_no_error(value);
            match value {
                Edn::Nil => rows.nulls.push(row.at),
                Edn::Int(0) | Edn::Bool(false) if fields[id].scope == FieldScope::Row => rows.zeros.push(row.at),
                Edn::Int(1) | Edn::Bool(true) => rows.has_ones = true,
                Edn::Text(_) | Edn::Map(_) => {
                    let text = normalize_name(&mapping_entry_name(value));
                    let is_error =
                        contains_any(ERROR_WORDS, &text) || text.starts_with("err") || text.contains("false");
                    rows.errors
                        .extend((is_error || find_indeterminate_phrase(&text).is_some()).then_some(row.at));
                }
                _ => {}
            }
        }
    }
}

/// Collects the suspect values of a file.
#[derive(Debug, Default)]
pub(super) struct PossibleOutcomeTable(BTreeMap<&'static str, FunctionRows>);

impl PossibleOutcomeTable {
    /// Examines the ignored fields of a completion. `function` is its usual name.
    pub(crate) fn record_completion(
        &mut self,
        row: &Row,
        function: &'static str,
        cells: &RowCells,
        fields: &FieldTable,
    ) {
        let is_ok = match row.ending {
            None | Some(Ending::Info) => return,
            Some(ending) => ending == Ending::Ok,
        };
        let of_function = self.0.entry(function).or_default();
        of_function.succeeded += usize::from(is_ok);

        if is_ok && is_write(function) {
            of_function.record_results(row, function, cells, fields);
        }
        for (index, (id, value)) in cells.unknown.iter().chain(&cells.remarks).enumerate() {
            let name = &fields[*id].normalized;
            let has_outcome_name = name == "rc" || contains_any(OUTCOME_NAMES, name);
            let is_set_flag = *value == Edn::Int(1) && find_indeterminate_phrase(name).is_some();
            let is_text = matches!(value, Edn::Text(_) | Edn::Keyword(_));
            if !(is_text || has_outcome_name || is_set_flag)
                || is_go_zero_value(value)
                || indicates_no_error(value)
                || fields[*id].is_stated
            {
                continue;
            }

            let text = normalize_name(&mapping_entry_name(value));
            let is_error = || {
                has_outcome_name
                    || contains_any(ERROR_WORDS, &text)
                    || is_not_found(value)
                    || known_word_meaning(value) == Some(OutcomeMeaning::Info)
            };
            let rows = of_function.fields.entry(*id).or_default();
            if is_set_flag || find_indeterminate_phrase(&text).is_some() || is_ok && is_error() {
                rows.errors.push(row.at);
            } else if is_ok && index < cells.unknown.len() {
                rows.texts.push(row.at);
            }
        }
    }

    /// Returns the fields that have suspect values.
    pub(crate) fn possible_outcome_fields(&self, fields: &FieldTable) -> Vec<PossibleOutcomeField> {
        let mut by_field: BTreeMap<FieldId, Vec<Position>> = BTreeMap::new();
        for of_function in self.0.values() {
            for (
                id,
                FieldRows {
                    errors,
                    texts,
                    zeros,
                    has_ones,
                    nulls,
                    has_acknowledgments,
                },
            ) in &of_function.fields
            {
                let rows = by_field.entry(*id).or_default();
                rows.extend(errors);
                rows.extend(zeros.iter().filter(|_| *has_ones));
                rows.extend(nulls.iter().filter(|_| *has_acknowledgments));
                if errors.len() + texts.len() < of_function.succeeded {
                    rows.extend(texts);
                }
            }
        }

        let suspects = by_field.into_iter().filter_map(|(id, rows)| {
            let name = &fields[id].path;
            let question = Ambiguity {
                at: *rows.first()?,
                section: Section::Fields,
                name: name.clone(),
                guess: None,
                alternatives: [FieldRole::Error, FieldRole::Outcome, FieldRole::Ignore]
                    .map(FieldRole::name)
                    .to_vec(),
                problem: format!("the ignored field {name:?} may be the outcome of this operation"),
            };
            Some(PossibleOutcomeField { question, rows })
        });
        suspects.collect()
    }
}
