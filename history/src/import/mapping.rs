//! A user's statement of how the rows of a file are read.
//!
//! A mapping has five tables, and each entry replaces one guess of the importer. It is written as TOML:
//!
//! ```toml
//! [fields]
//! sku = "key"
//!
//! [functions]
//! 2 = "delete"
//!
//! [outcomes]
//! ErrNoKey = "absent"
//! "put: Output.Ok=false" = "ok"
//!
//! [values]
//! push = "input"
//!
//! [omitted]
//! "cas: swapped" = "false"
//! ```

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::edn::{Edn, quote_string};
use super::interpretation::format_toml_key;
use super::outcome::OutcomeMeaning;
use super::reading::{ValueUse, mapping_entry_name};
use super::vocabulary::FieldRole;
use crate::names::UnknownName;
use crate::text::listed;

/// The placeholder for a meaning that the user still has to fill in.
pub(super) const UNDECIDED: &str = "?";

/// The name of the outcome entry for all errors that have none of their own.
pub(super) const OTHER_ERRORS: &str = "*";

/// The name of the entry in the table of values that applies to all functions.
pub(super) const ALL_FUNCTIONS: &str = "*";

/// The value of a field in the rows that lack it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Omitted {
    Nil,
    False,
    Zero,
    Empty,
}

impl Omitted {
    const ALL: [Self; 4] = [Self::Nil, Self::False, Self::Zero, Self::Empty];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Nil => "nil",
            Self::False => "false",
            Self::Zero => "zero",
            Self::Empty => "empty",
        }
    }

    fn value(self) -> Option<Edn> {
        match self {
            Self::Nil => None,
            Self::False => Some(Edn::Bool(false)),
            Self::Zero => Some(Edn::Int(0)),
            Self::Empty => Some(Edn::Text(String::new())),
        }
    }
}

/// A table of a mapping.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Section {
    /// The role of each field.
    Fields,
    /// The function that each recorded name or number stands for.
    Functions,
    /// The meaning of status and error words.
    Outcomes,
    /// The meaning of a change's result. For a user's model: whether a function has an input, an output or both.
    Values,
    /// The values of fields that a recorder leaves out, as with Go's `omitempty`.
    Omitted,
}

impl Section {
    pub(crate) const ALL: [Self; 5] = [
        Self::Fields,
        Self::Functions,
        Self::Outcomes,
        Self::Values,
        Self::Omitted,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Fields => "fields",
            Self::Functions => "functions",
            Self::Outcomes => "outcomes",
            Self::Values => "values",
            Self::Omitted => "omitted",
        }
    }

    /// Returns the meanings that an entry can have; empty if it can have any.
    pub(crate) fn allowed_meanings(self) -> Vec<&'static str> {
        match self {
            Self::Fields => FieldRole::ALL.map(FieldRole::name).to_vec(),
            Self::Functions => Vec::new(),
            Self::Outcomes => OutcomeMeaning::ALL.map(OutcomeMeaning::name).to_vec(),
            Self::Values => ValueUse::ALL.map(ValueUse::name).to_vec(),
            Self::Omitted => Omitted::ALL.map(Omitted::name).to_vec(),
        }
    }
}

/// The explicit meanings of a file's fields, functions and outcome words. Anything that it omits is inferred.
///
/// ```
/// use tribunal_history::import::Mapping;
///
/// let mut mapping = Mapping::default();
/// mapping.set("functions", "2", "delete")?;
/// assert!(mapping.set("outcomes", "ErrNoKey", "gone").is_err());
/// # Ok::<(), tribunal_history::import::MappingError>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mapping {
    tables: [BTreeMap<String, String>; Section::ALL.len()],
}

/// An invalid entry of a [`Mapping`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MappingError {
    /// The table does not exist.
    #[error(transparent)]
    Table(UnknownName),
    /// The meaning does not exist in this table.
    #[error("{name:?}: {reason}")]
    Meaning {
        /// The name of the entry.
        name: String,
        /// The meaning, and those that exist.
        reason: UnknownName,
    },
    /// The entry still has the placeholder.
    #[error("{name:?}: replace \"?\" with {choices}")]
    Undecided {
        /// The name of the entry.
        name: String,
        /// A description of the possible meanings.
        choices: String,
    },
}

impl Mapping {
    /// Sets the `meaning` of `name` in a table: `fields`, `functions`, `outcomes`, `values` or `omitted`.
    ///
    /// # Errors
    /// Returns an error if the table does not exist, or has no such meaning.
    pub fn set(&mut self, table: &str, name: &str, meaning: &str) -> Result<(), MappingError> {
        let section = Section::ALL.into_iter().find(|section| section.name() == table);
        let unknown = || MappingError::Table(UnknownName::new("table", table, Section::ALL.map(Section::name)));
        let section = section.ok_or_else(unknown)?;
        let name = name.to_owned();
        let choices = section.allowed_meanings();
        if meaning == UNDECIDED || meaning.is_empty() {
            let choices = match section {
                Section::Functions => "the name of a function".to_owned(),
                _ => format!("one of {}", listed(choices)),
            };
            return Err(MappingError::Undecided { name, choices });
        }
        if !choices.is_empty() && !choices.contains(&meaning) {
            let reason = UnknownName::new("meaning", meaning, choices);
            return Err(MappingError::Meaning { name, reason });
        }
        self.insert(section, &name, meaning);
        Ok(())
    }

    /// Adds the entries of `other`, which replace those with the same name.
    pub fn extend(&mut self, other: &Self) {
        for (table, other) in self.tables.iter_mut().zip(&other.tables) {
            table.extend(other.clone());
        }
    }

    /// Returns true if `other` has another meaning for one of the entries.
    #[doc(hidden)]
    pub fn contradicts(&self, other: &Self) -> bool {
        self.tables.iter().zip(&other.tables).any(|(own, other)| {
            own.iter()
                .any(|(name, meaning)| other.get(name).is_some_and(|other| other != meaning))
        })
    }

    /// Returns true if there are no entries.
    pub fn is_empty(&self) -> bool {
        self.tables.iter().all(BTreeMap::is_empty)
    }

    /// Returns the flag `--mapping` with the entries, quoted for a shell.
    #[doc(hidden)]
    pub fn to_flag(&self) -> String {
        let entries = Section::ALL.into_iter().flat_map(|section| {
            let entries = self.tables[section as usize].iter();
            entries.map(move |(name, meaning)| {
                format!("{}.{}={}", section.name(), format_toml_key(name), quote_string(meaning))
            })
        });
        format!(
            "--mapping '{}'",
            entries.collect::<Vec<_>>().join(", ").replace('\'', r"'\''")
        )
    }

    /// Returns a mapping with one entry.
    pub(super) fn of(section: Section, name: &str, meaning: &str) -> Self {
        let mut mapping = Self::default();
        mapping.insert(section, name, meaning);
        mapping
    }

    /// Returns true if the results of a function are lists.
    pub(super) fn has_lists(&self) -> bool {
        self.names(Section::Values)
            .any(|function| self.value_use(function) == Some(ValueUse::List))
    }

    /// Returns the fields with an entry `FUNCTION: FIELD` in a table, each with its meaning. Without a function, returns
    /// those that have an entry for all.
    fn fields_of<'a>(
        &'a self,
        section: Section,
        function: Option<&'a str>,
    ) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.tables[section as usize].iter().filter_map(move |(name, meaning)| {
            let (of, field) = name.split_once(": ").unzip();
            (of == function).then_some((field.unwrap_or(name), meaning.as_str()))
        })
    }

    /// Returns the field that has a role in one function only.
    pub(super) fn field_in_function<'a>(&'a self, function: &'a str, role: FieldRole) -> Option<&'a str> {
        self.fields_of(Section::Fields, Some(function))
            .find_map(|(field, meaning)| (meaning == role.name()).then_some(field))
    }

    /// Returns the fields that have a value even in the rows that lack them, for one function or for all.
    pub(super) fn omitted_values<'a>(&'a self, function: Option<&'a str>) -> impl Iterator<Item = (&'a str, Edn)> {
        self.fields_of(Section::Omitted, function)
            .filter_map(|(field, meaning)| {
                let omitted = Omitted::ALL.into_iter().find(|omitted| omitted.name() == meaning)?;
                Some((field, omitted.value()?))
            })
    }

    /// Returns true if it gives a meaning to versions, or to the results of changes.
    pub(super) fn has_details(&self) -> bool {
        let is_version = |name| matches!(self.role(name), Some(FieldRole::Version | FieldRole::ExpectedVersion));
        let uses = self.tables[Section::Values as usize].values();
        self.names(Section::Fields).any(is_version)
            || uses.filter_map(|name| ValueUse::named(name)).any(ValueUse::is_detail)
    }

    pub(super) fn insert(&mut self, section: Section, name: &str, meaning: &str) {
        self.tables[section as usize].insert(name.to_owned(), meaning.to_owned());
    }

    pub(super) fn get(&self, section: Section, name: &str) -> Option<&str> {
        self.tables[section as usize].get(name).map(String::as_str)
    }

    pub(super) fn names(&self, section: Section) -> impl Iterator<Item = &str> {
        self.tables[section as usize].keys().map(String::as_str)
    }

    pub(super) fn role(&self, field: &str) -> Option<FieldRole> {
        self.exact_role(field).map(FieldRole::base)
    }

    pub(super) fn value_use(&self, function: &str) -> Option<ValueUse> {
        ValueUse::named(self.get(Section::Values, function)?)
    }

    pub(super) fn exact_role(&self, field: &str) -> Option<FieldRole> {
        let name = self.get(Section::Fields, field)?;
        FieldRole::ALL.into_iter().find(|role| role.name() == name)
    }

    /// Returns the meaning of a word in a field of a function's row. The most specific entry applies.
    pub(super) fn outcome_of(&self, function: &str, field: &str, said: &Edn) -> Option<OutcomeMeaning> {
        self.names(Section::Outcomes).next()?;
        self.first_outcome(outcome_entry_names(function, field, said))
            .map(|(_, meaning)| meaning)
    }

    /// Like [`outcome_of`](Self::outcome_of), but only entries that name the field apply.
    pub(super) fn outcome_in_field(&self, function: &str, field: &str, said: &Edn) -> Option<OutcomeMeaning> {
        self.names(Section::Outcomes).find(|name| name.contains(field))?;
        let [of_function, _, of_all, _] = outcome_entry_names(function, field, said);
        self.first_outcome([of_function, of_all]).map(|(_, meaning)| meaning)
    }

    /// Returns the first of these entries that the table of outcomes has, with its meaning.
    pub(super) fn first_outcome(&self, names: impl IntoIterator<Item = String>) -> Option<(String, OutcomeMeaning)> {
        names.into_iter().find_map(|name| {
            let stated = self.get(Section::Outcomes, &name)?;
            Some((
                name,
                OutcomeMeaning::ALL
                    .into_iter()
                    .find(|meaning| meaning.name() == stated)?,
            ))
        })
    }
}

/// Returns the names of the entries that match a word in a field of a function's row, the most specific first.
pub(super) fn outcome_entry_names(function: &str, field: &str, said: &Edn) -> [String; 4] {
    let word = mapping_entry_name(said);
    [
        format!("{function}: {field}={word}"),
        format!("{function}: {word}"),
        format!("{field}={word}"),
        word,
    ]
}

/// Options for reading the history of another tool. Tribunal's own formats ignore them.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ReadOptions {
    /// The meanings that replace the importer's guesses.
    pub mapping: Mapping,
    /// Keeps functions, inputs and outputs as they were recorded, for a user's model. Otherwise they are converted to
    /// the forms of the built-in specifications.
    pub is_for_model: bool,
    /// If the file has no times in a known unit, labels its events with the file's own numbers or lines: see
    /// [`Label`](crate::time::Label).
    pub has_labels: bool,
    /// More files that belong to the same history. All need times from one clock, and each has its own clients. Pass
    /// places in such a history to [`locate`](Self::locate).
    pub(super) merged_files: Vec<PathBuf>,
    /// True if the caller has chosen a specification, so that notes do not mention the inferred one.
    pub(super) has_specification: bool,
    /// True if the beginning of the history is missing; `None` to infer that.
    pub(super) is_excerpt: Option<bool>,
    /// True to convert what client libraries return, in Tribunal's JSON Lines.
    pub(super) converts_client_results: bool,
    /// True to read a recorder's JSON Lines as rows, even without a mapping.
    pub(super) reads_recording_as_rows: bool,
}

impl ReadOptions {
    /// States whether the beginning of the history is missing; `None` to infer that.
    #[doc(hidden)]
    pub fn set_excerpt(&mut self, is_excerpt: Option<bool>) {
        self.is_excerpt = is_excerpt;
    }

    /// Accepts results such as `true` for a write in Tribunal's JSON Lines, as recorders store them.
    #[doc(hidden)]
    pub fn convert_client_results(&mut self) {
        self.converts_client_results = true;
    }

    /// Reads a file with [such results](Self::convert_client_results) like the rows of another tool.
    #[doc(hidden)]
    pub fn read_recording_as_rows(&mut self) {
        self.reads_recording_as_rows = true;
    }
}
