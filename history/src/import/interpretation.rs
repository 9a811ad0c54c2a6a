//! The record of how a file was read: the mapping that was applied, and the guesses that a verdict may depend on.

use super::ambiguity::Ambiguity;
use super::ambiguity::AmbiguityKind::{Guess, Signature};
use super::edn::quote_string;
use super::mapping::{Mapping, Section, UNDECIDED};
use super::reading::RowError;
use crate::text::grouped;

/// One entry of the mapping that was applied, stated or inferred.
#[derive(Clone, Debug)]
pub(super) struct MappingEntry {
    pub section: Section,
    pub name: String,
    pub meaning: String,
    /// Number of operations that it applied to; 0 if they are not counted.
    pub count: usize,
}

/// How the rows of a file were read.
#[derive(Clone, Debug, Default)]
pub struct Interpretation {
    pub(super) entries: Vec<MappingEntry>,
    pub(super) ambiguities: Vec<Ambiguity>,
    /// True if the file has only Jepsen's field names, whose meaning needs no explanation.
    pub(super) is_jepsen: bool,
    /// The field with the values of operations, unless the mapping states its role.
    pub(super) value_field: Option<String>,
    /// The usual names of functions that were kept as recorded, such as `put` for `SET`.
    pub(super) usual_names: Mapping,
    /// The user's mapping.
    pub(super) stated: Mapping,
    pub(super) unchecked: Vec<String>,
    pub(super) correction: Option<Mapping>,
    /// True if the operations have versions or results, which only `versioned-kv` reads.
    pub(super) has_details: bool,
}

impl Interpretation {
    /// Returns the guesses that a verdict may depend on. To be sure of a verdict, read the file again with each of
    /// their [alternatives](Ambiguity::alternatives), and compare.
    pub fn ambiguities(&self) -> &[Ambiguity] {
        &self.ambiguities
    }

    /// Returns a phrase for each ignored field that varies, and for each unknown outcome.
    #[doc(hidden)]
    pub fn unchecked(&self) -> &[String] {
        &self.unchecked
    }

    /// Returns the mapping with which the file should be read again, if its later rows have refuted a guess.
    #[doc(hidden)]
    pub fn correction(&self) -> Option<&Mapping> {
        self.correction.as_ref()
    }

    /// Returns the entries of a table that need no answer: those that were applied, and all that the user has stated.
    fn unambiguous_entries(&self, section: Section) -> Vec<(&str, &str)> {
        let stated = self
            .stated
            .names(section)
            .filter_map(|name| Some((name, self.stated.get(section, name)?)));
        let is_inferred =
            |entry: &&MappingEntry| entry.section == section && self.stated.get(section, &entry.name).is_none();
        let inferred = self
            .entries
            .iter()
            .filter(is_inferred)
            .map(|entry| (entry.name.as_str(), entry.meaning.as_str()));
        stated.chain(inferred).collect()
    }

    /// Returns the field that was inferred to have the values of operations.
    pub fn inferred_value_field(&self) -> Option<&str> {
        self.value_field.as_deref()
    }

    /// Returns a mapping that gives functions their usual names, if they were kept as recorded for a model.
    pub fn usual_names(&self) -> &Mapping {
        &self.usual_names
    }

    /// Returns one line for each table of the mapping that was applied. It omits words that mean what they say, and the
    /// fields of Jepsen's formats.
    pub fn summary(&self) -> Vec<String> {
        let line = |section: Section| {
            let is_shown = |entry: &&MappingEntry| match section {
                Section::Fields => !self.is_jepsen,
                Section::Functions | Section::Outcomes => entry.name != entry.meaning,
                Section::Values | Section::Omitted => true,
            };
            let entries = self.entries.iter().filter(|entry| entry.section == section);
            let shown = entries.filter(is_shown).map(|entry| match entry.count {
                0 => format!("{} = {}", format_toml_key(&entry.name), entry.meaning),
                count => format!(
                    "{} = {} ({})",
                    format_toml_key(&entry.name),
                    entry.meaning,
                    grouped(count)
                ),
            });
            let shown: Vec<String> = shown.collect();
            (!shown.is_empty()).then(|| format!("{}: {}", section.name(), shown.join(", ")))
        };
        Section::ALL.into_iter().filter_map(line).collect()
    }

    /// Returns the mapping that was applied as TOML, with `"?"` for each entry without a guess, after a line that says how
    /// to use it.
    pub(super) fn template(&self) -> String {
        let questions: Vec<&Ambiguity> = self.ambiguities.iter().filter(|one| one.guess.is_none()).collect();
        let mut text = match questions.is_empty() {
            true => "Save this mapping to a file, correct it, and pass the file to --mapping:\n",
            false => "Save this mapping to a file, replace each \"?\", and pass the file to --mapping:\n",
        }
        .to_owned();
        for section in Section::ALL {
            let open: Vec<_> = questions.iter().filter(|one| one.section == section).collect();
            let settled = self
                .unambiguous_entries(section)
                .into_iter()
                .filter(|(name, _)| open.iter().all(|one| one.name != *name));
            let settled =
                settled.map(|(name, meaning)| format!("{} = {}\n", format_toml_key(name), quote_string(meaning)));
            let open = open.iter().map(|one| {
                let choices: Vec<&str> = one.alternatives.iter().map(|other| other.meaning).collect();
                format!(
                    "{} = \"{UNDECIDED}\"  # for example: {}\n",
                    format_toml_key(&one.name),
                    choices.join(", ")
                )
            });
            let lines: String = settled.chain(open).collect();
            if !lines.is_empty() {
                text += &format!("\n[{}]\n{lines}", section.name());
            }
        }
        text.truncate(text.trim_end().len());
        text
    }

    /// Returns a sentence for each of the first few guesses.
    pub(super) fn notes(&self) -> impl Iterator<Item = String> {
        const NOTES_MAX: usize = 4;
        let note = |one: &Ambiguity| {
            format!(
                "line {}: {}, so it is read as {}",
                one.at.line,
                one.problem,
                one.guess()
            )
        };
        let guesses = self
            .ambiguities
            .iter()
            .filter(|one| matches!(one.kind, Guess | Signature));
        guesses.take(NOTES_MAX).map(note)
    }

    /// Returns an error for the first ambiguity that has no guess.
    pub(super) fn reject_unresolved_ambiguities(&self) -> Result<(), RowError> {
        let unanswered: Vec<_> = self.ambiguities.iter().filter(|one| one.guess.is_none()).collect();
        let Some(first) = unanswered.iter().min_by_key(|one| one.at) else {
            return Ok(());
        };
        let what = match unanswered.len() == 1 && first.section != Section::Functions {
            true => {
                let answers = first.answers().into_iter().map(|answer| {
                    let mut mapping = self.stated.clone();
                    mapping.extend(&answer);
                    format!("\n  {}", mapping.to_flag())
                });
                format!("{}. Pass one of these:{}", first.problem, String::from_iter(answers))
            }
            false => format!("{}\n{}", first.problem, self.template()),
        };
        Err(RowError { at: first.at, what })
    }
}

/// Formats a name as a key of TOML.
pub(super) fn format_toml_key(name: &str) -> String {
    let is_bare = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-');
    match !name.is_empty() && name.bytes().all(is_bare) {
        true => name.to_owned(),
        false => quote_string(name),
    }
}
