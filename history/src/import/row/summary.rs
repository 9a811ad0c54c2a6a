//! Sums up how the rows of a file were read: the mapping, the open questions, and notes for the user.

use super::super::edn::{Edn, Position};
use super::super::fields::RowCells;
use super::super::interpretation::{Ambiguity, Interpretation};
use super::super::mapping::Section;
use super::super::reading::RowError;
use super::super::vocabulary::Role;
use super::RowParser;
use crate::text::grouped;

impl RowParser<'_> {
    /// Returns the ambiguity of values that may be pairs of a key and a value, if nothing in the file settles it.
    fn pair_ambiguity(&self) -> Option<Ambiguity> {
        let (at, guess) = match self.pairs.other.filter(|_| !self.pairs.has_others) {
            Some(at) => (at, self.first_part.map(|_| Role::Value.name())),
            None => (
                self.pairs.first_lock.filter(|_| !self.has_keys)?,
                Some(Role::Value.name()),
            ),
        };
        Some(Ambiguity {
            at,
            section: Section::Fields,
            name: self.fields.inferred_value_field()?.to_owned(),
            guess,
            alternatives: [Role::Pair, Role::Value]
                .map(Role::name)
                .into_iter()
                .filter(|name| Some(*name) != guess)
                .collect(),
            problem: "all values are pairs, and it is unclear whether their first elements are keys".to_owned(),
        })
    }

    /// Returns how the rows so far were read.
    pub(super) fn interpretation(&mut self) -> Interpretation {
        for (id, at, is_used) in self.outcomes.flags(&self.fields) {
            match is_used {
                true => self.fields.record_role(id, Role::Flag),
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
                alternatives: vec![Role::Outcome.name(), Role::Output.name()],
            });
        }
        ambiguities.extend(self.pair_ambiguity());
        let is_new = |key: &Ambiguity| !self.has_keys && self.questions.iter().all(|other| other.name != key.name);
        ambiguities.extend(self.fields.possible_keys().filter(is_new));
        let roles = self.fields.possible_roles();
        let roles: Vec<_> = roles
            .filter(|role| ambiguities.iter().all(|other| other.name != role.name))
            .collect();
        ambiguities.extend(roles);
        ambiguities.extend(self.functions.ambiguities());
        ambiguities.extend(self.outcomes.ambiguities(&self.fields));
        let entries = self.fields.entries().chain(self.functions.entries());
        Interpretation {
            entries: entries.chain(self.outcomes.entries(&self.fields)).collect(),
            ambiguities,
            stated: self.options.mapping.clone(),
            // Jepsen's `:type` is the outcome, whatever other fields say.
            suspects: if self.fields.is_jepsen() {
                Vec::new()
            } else {
                self.suspects.fields(&self.fields)
            },
            is_jepsen: self.fields.is_jepsen(),
            value_field: self.fields.inferred_value_field().map(str::to_owned),
            usual_names: self.functions.usual_names(&self.options.mapping),
        }
    }

    /// Returns an error if the rows so far cannot be read without a mapping.
    pub fn require_answers(&mut self) -> Result<(), RowError> {
        self.interpretation().require_guesses()
    }

    /// Returns how the file was read, and notes for the user, one sentence each.
    pub fn finish(mut self) -> Result<(Interpretation, Vec<String>), RowError> {
        self.fields.check_spelling(&self.options.mapping)?;
        let skipped = self.skipped;
        if let Some((_, first)) = skipped.filter(|_| self.operations == 0) {
            let mut cells = RowCells::default();
            cells.unknown = std::mem::take(&mut self.first_unknown);
            let what = "no row in this file is an operation: expected fields such as \"process\", \"type\", \"f\" and \
                        \"value\", or \"client\", \"op\", \"value\", \"start\" and \"end\"";
            return self.reject(first, &cells, what);
        }
        let skipped = skipped.map(|(count, first)| match count {
            1 => format!("ignored line {}, which is not an operation", first.line),
            _ => format!(
                "ignored {count} rows that are not operations, the first on line {}",
                first.line,
                count = grouped(count)
            ),
        });
        let interpretation = self.interpretation();
        interpretation.require_guesses()?;
        let sums = self.first_returned_sum.map(|Position { line, .. }| {
            format!("the outputs of add, such as on line {line}, are NOT checked; to check them, use --model")
        });
        let notes = skipped
            .into_iter()
            .chain(sums)
            .chain(self.fields.unknown_fields_note())
            .chain(self.unmatched_entries())
            .chain(interpretation.notes());
        let notes = notes.collect();
        Ok((interpretation, notes))
    }

    /// Returns a note about the entries of the mapping that match nothing. They are not an error, since one mapping may
    /// serve many files.
    fn unmatched_entries(&self) -> Option<String> {
        let mapping = &self.options.mapping;
        let mut unmatched = Vec::new();
        for section in Section::ALL {
            let names = mapping.names(section);
            let names: Vec<&str> = match section {
                Section::Fields => names.filter(|name| !self.fields.has(name)).collect(),
                Section::Functions => names.filter(|name| !self.functions.has(name)).collect(),
                Section::Outcomes => self.outcomes.unmatched_mapping_entries(mapping).collect(),
                Section::Values => names
                    .filter(|name| !(self.options.is_for_model && self.functions.has(name)))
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
