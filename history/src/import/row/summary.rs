//! Sums up how the rows of a file were read: the mapping, the open questions, and notes for the user.

use super::super::ambiguity::{Ambiguity, Effect};
use super::super::edn::Edn;
use super::super::fields::RowCells;
use super::super::interpretation::{Interpretation, MappingEntry};
use super::super::mapping::{ALL_FUNCTIONS, Section};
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
        let problem = "all values are pairs, and it is unclear whether their first elements are keys";
        let others = [FieldRole::Pair, FieldRole::Value].map(FieldRole::name).into_iter();
        let ambiguity = Ambiguity::new(
            at,
            (Section::Fields, self.fields.inferred_value_field()?),
            guess,
            problem,
        );
        Some(ambiguity.or(Effect::Changes, others.filter(|name| Some(*name) != guess)))
    }

    /// Returns the ambiguity of a field that is the outcome of one read, and seems to be the value of another.
    fn result_ambiguity(&self) -> Option<Ambiguity> {
        let ((at, field), other) = self.result_as_value.zip(self.result_as_outcome)?;
        let name = &self.fields[field].path;
        let problem = format!(
            "{name:?} is ambiguous: it could be the value that this read returned, but on line {} it is the outcome",
            other.line
        );
        let roles = [FieldRole::Outcome, FieldRole::Output].map(FieldRole::name);
        Some(Ambiguity::new(at, (Section::Fields, name), None, problem).or(Effect::Changes, roles))
    }

    /// Returns how the rows so far were read.
    pub(super) fn build_interpretation(&mut self) -> Interpretation {
        for (id, at, is_used) in self.outcomes.seen_flag_fields(&self.fields) {
            match is_used {
                true => self.fields.record_role(id, FieldRole::Flag),
                false => self.fields.record_ignored_value(at, id, &Edn::Nil, false),
            }
        }
        let stated = &self.options.mapping;
        let mut ambiguities = self.unused.ambiguities(&self.fields, self.has_keys);
        ambiguities.extend(self.result_ambiguity());
        ambiguities.extend(self.key_value_pair_ambiguity());
        let keys = self.fields.key_field_ambiguities().filter(|_| !self.has_keys);
        for question in self.questions.iter().cloned().chain(keys) {
            if ambiguities
                .iter()
                .all(|other| other.guess.is_some() || other.name != question.name)
            {
                ambiguities.push(question);
            }
        }
        ambiguities.extend(self.fields.role_ambiguities());
        ambiguities.extend(self.duration_ambiguity());
        ambiguities.extend(self.duration_unit_ambiguity());
        ambiguities.extend(self.functions.ambiguities());
        ambiguities.extend(self.outcomes.ambiguities(&self.fields));
        ambiguities.extend(self.outcomes.delete_ambiguities(&self.fields));

        let (mut correction, omitted_flags) = self.outcomes.omitted_flags(&self.fields, stated);
        ambiguities.extend(omitted_flags);
        correction.extend(&self.duration_correction().unwrap_or_default());
        let mut unchecked = self.unused.unchecked(&self.fields);
        // Jepsen's values mean what they say, and a model defines its own.
        if !self.fields.uses_only_jepsen_fields() && !self.options.is_for_model {
            ambiguities.extend(self.value_meanings.ambiguities(&self.fields, stated));
            unchecked.extend(self.value_meanings.unchecked());
            correction.extend(&self.value_meanings.placeholder_correction(&self.fields, stated));
        }
        unchecked.extend(self.outcomes.unknown_errors(&self.fields));
        if self.requests.has_unmatched_completions {
            unchecked.push("completions whose ID matches no request".to_owned());
        }

        let entries = self.fields.mapping_entries().chain(self.functions.mapping_entries());
        let omitted = stated.names(Section::Omitted).map(|name| MappingEntry {
            section: Section::Omitted,
            name: name.to_owned(),
            meaning: stated.get(Section::Omitted, name).unwrap_or_default().to_owned(),
            count: 0,
        });
        Interpretation {
            entries: entries
                .chain(self.outcomes.mapping_entries(&self.fields))
                .chain(omitted)
                .collect(),
            ambiguities,
            stated: self.options.mapping.clone(),
            unchecked,
            correction: (!correction.is_empty()).then_some(correction),
            has_details: self.has_details,
            is_jepsen: self.fields.uses_only_jepsen_fields(),
            value_field: self.fields.inferred_value_field().map(str::to_owned),
            usual_names: self.functions.canonical_name_mapping(&self.options.mapping),
        }
    }

    /// Returns how the file was read, and notes for the user, one sentence each.
    pub(crate) fn finish(mut self) -> Result<(Interpretation, Vec<String>), RowError> {
        self.fields.check_spelling(&self.options.mapping)?;
        if let Some((at, element)) = self.value_meanings.split_element.take() {
            let what =
                format!("spaces separate the elements of this list, but {element:?} has one: write lists as JSON");
            return Err(RowError { at, what });
        }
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
                Section::Fields | Section::Omitted => names.filter(|name| !self.fields.has_field(name)).collect(),
                Section::Functions => names.filter(|name| !self.functions.has_function(name)).collect(),
                Section::Outcomes => self.outcomes.unmatched_mapping_entries(mapping).collect(),
                Section::Values => names
                    .filter(|name| *name != ALL_FUNCTIONS && !self.functions.has_function(name))
                    .collect(),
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
