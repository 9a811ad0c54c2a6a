//! Sums up how the rows of a file were read: the mapping, the open questions, and notes for the user.

use super::super::edn::Edn;
use super::super::fields::RowCells;
use super::super::interpretation::{Ambiguity, Interpretation};
use super::super::mapping::Section;
use super::super::reading::RowError;
use super::super::vocabulary::FieldRole;
use super::RowParser;
use crate::text::grouped;

impl RowParser<'_> {
    /// Returns the ambiguity of values that may be pairs of a key and a value, if nothing in the file settles it.
    fn key_value_pair_ambiguity(&self) -> Option<Ambiguity> {
        let (at, guess) = match self.pairs.other.filter(|_| !self.pairs.has_others) {
            Some(at) => (at, self.first_part.map(|_| FieldRole::Value.name())),
            None => (
                self.pairs.first_lock.filter(|_| !self.has_keys)?,
                Some(FieldRole::Value.name()),
            ),
        };
        Some(Ambiguity {
            at,
            section: Section::Fields,
            name: self.fields.inferred_value_field()?.to_owned(),
            guess,
            alternatives: [FieldRole::Pair, FieldRole::Value]
                .map(FieldRole::name)
                .into_iter()
                .filter(|name| Some(*name) != guess)
                .collect(),
            problem: "all values are pairs, and it is unclear whether their first elements are keys".to_owned(),
        })
    }

    /// Returns how the rows so far were read.
    pub(super) fn build_interpretation(&mut self) -> Interpretation {
        for (id, at, is_used) in self.outcomes.seen_flag_fields(&self.fields) {
            match is_used {
                true => self.fields.record_role(id, FieldRole::Flag),
                false => self.fields.record_ignored_value(at, id, &Edn::Nil, false),
            }
        }
        let mut ambiguities = self.questions.clone();
        if let (Some((at, field)), Some(other)) = (self.result_as_value, self.result_as_outcome) {
            let name = self.fields[field].path.clone();
            ambiguities.push(Ambiguity {
                at,
                section: Section::Fields,
                problem: format!(
                    "{name:?} is ambiguous: it could be the value that this read returned, but on line {} it is the \
                     outcome",
                    other.line
                ),
                name,
                guess: None,
                alternatives: vec![FieldRole::Outcome.name(), FieldRole::Output.name()],
            });
        }
        ambiguities.extend(self.key_value_pair_ambiguity());
        let is_new = |key: &Ambiguity| !self.has_keys && self.questions.iter().all(|other| other.name != key.name);
        ambiguities.extend(self.fields.key_field_ambiguities().filter(is_new));
        let roles = self.fields.role_ambiguities();
        let roles: Vec<_> = roles
            .filter(|role| ambiguities.iter().all(|other| other.name != role.name))
            .collect();
        ambiguities.extend(roles);
        ambiguities.extend(self.duration_ambiguity());
        ambiguities.extend(self.functions.ambiguities());
        ambiguities.extend(self.outcomes.ambiguities(&self.fields));
        let mut trials = self.ignored.trials(&self.fields, self.has_keys);
        trials.extend(self.outcomes.delete_trials(&self.fields));
        trials.extend(self.duration_trial());
        let mut unchecked = self.ignored.unchecked(&self.fields);
        let mut correction = self.duration_correction().unwrap_or_default();
        // Jepsen's values mean what they say, and a model defines its own.
        if !self.fields.uses_only_jepsen_fields() && !self.options.is_for_model {
            trials.extend(self.other_meanings.trials(&self.fields));
            unchecked.extend(self.other_meanings.unchecked());
            correction.extend(&self.other_meanings.placeholder_correction(&self.options.mapping));
        }
        unchecked.extend(self.outcomes.unknown_errors(&self.fields));
        if self.requests.has_unmatched_completions {
            unchecked.push("completions whose ID matches no request".to_owned());
        }

        let entries = self.fields.mapping_entries().chain(self.functions.mapping_entries());
        Interpretation {
            entries: entries.chain(self.outcomes.mapping_entries(&self.fields)).collect(),
            ambiguities,
            stated: self.options.mapping.clone(),
            trials,
            unchecked,
            correction: (!correction.is_empty()).then_some(correction),
            has_details: self.has_details,
            // Jepsen's `:type` is the outcome, whatever other fields say.
            suspects: if self.fields.uses_only_jepsen_fields() {
                Vec::new()
            } else {
                self.suspects.possible_outcome_fields(&self.fields)
            },
            is_jepsen: self.fields.uses_only_jepsen_fields(),
            value_field: self.fields.inferred_value_field().map(str::to_owned),
            usual_names: self.functions.canonical_name_mapping(&self.options.mapping),
        }
    }

    /// Returns an error if the rows so far cannot be read without a mapping.
    pub(crate) fn reject_unresolved_ambiguities(&mut self) -> Result<(), RowError> {
        self.build_interpretation().reject_unresolved_ambiguities()
    }

    /// Returns how the file was read, and notes for the user, one sentence each.
    pub(crate) fn finish(mut self) -> Result<(Interpretation, Vec<String>), RowError> {
        self.fields.check_spelling(&self.options.mapping)?;
        let skipped = self.skipped;
        if let Some((_, first)) = skipped.filter(|_| self.operations == 0) {
            let mut cells = RowCells::default();
            cells.unknown = std::mem::take(&mut self.first_unknown);
            let what = "no row in this file is an operation: expected fields such as \"process\", \"type\", \"f\" and \
                        \"value\", or \"client\", \"op\", \"value\", \"start\" and \"end\"";
            return self.reject_row(first, &cells, what);
        }
        let skipped = skipped.map(|(count, first)| match count {
            1 => format!("ignored line {}, which is not an operation", first.line),
            _ => format!(
                "ignored {count} rows that are not operations, the first on line {}",
                first.line,
                count = grouped(count)
            ),
        });
        let interpretation = self.build_interpretation();
        interpretation.reject_unresolved_ambiguities()?;
        let notes = skipped
            .into_iter()
            .chain(self.duration_note()?)
            .chain(self.fields.unknown_fields_note())
            .chain(self.unmatched_entries_note())
            .chain(interpretation.notes());
        let notes = notes.collect();
        Ok((interpretation, notes))
    }

    /// Returns a note about the entries of the mapping that match nothing. They are not an error, since one mapping may
    /// serve many files.
    fn unmatched_entries_note(&self) -> Option<String> {
        let mapping = &self.options.mapping;
        let mut unmatched = Vec::new();
        for section in Section::ALL {
            let names = mapping.names(section);
            let names: Vec<&str> = match section {
                Section::Fields => names.filter(|name| !self.fields.has_field(name)).collect(),
                Section::Functions => names.filter(|name| !self.functions.has_function(name)).collect(),
                Section::Outcomes => self.outcomes.unmatched_mapping_entries(mapping).collect(),
                Section::Values => names.filter(|name| !self.functions.has_function(name)).collect(),
            };
            unmatched.extend(names.iter().map(|name| format!("{}.{name:?}", section.name())));
        }
        (!unmatched.is_empty()).then(|| {
            format!(
                "warning: these entries of the mapping match nothing: {}",
                unmatched.join(", ")
            )
        })
    }
}
