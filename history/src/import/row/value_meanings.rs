//! Cells that have a role, and may still mean something else: a null condition, the value of a delete or an increment,
//! a placeholder for a missing key, a value that was printed as text.

use std::collections::{BTreeMap, BTreeSet};

use crate::event::Ending;
use crate::import::ambiguity::{Ambiguity, AmbiguityKind, Effect};
use crate::import::cell::{has_separator, parse_printed};
use crate::import::edn::{Edn, Position};
use crate::import::fields::{FieldId, FieldTable};
use crate::import::functions::Function;
use crate::import::mapping::{ALL_FUNCTIONS, Mapping, Omitted, Section};
use crate::import::outcome::{OutcomeMeaning, is_placeholder, may_mean_missing};
use crate::import::reading::{Row, ValueUse, Who, is_write, mapping_entry_name};
use crate::import::vocabulary::FieldRole;

/// Most strings or values that are remembered or examined for one purpose. The first ones are enough.
const SAMPLE_MAX: usize = 256;

/// Most elements with a space that each list is searched for.
const SPACED_MAX: usize = 4;

/// The entry of [`ValueMeanings::unchecked`] for the `value` of deletes.
const DELETE_VALUES_PHRASE: &str = "the values of deletes";

/// The entry of [`ValueMeanings::unchecked`] for deletes that only report success.
const EXISTED_PHRASE: &str = "whether each successful delete found a value";

/// The entry of [`ValueMeanings::unchecked`] for conditions that are null.
const NULL_CONDITION_PHRASE: &str = "whether puts without an expected value require a missing key";

/// The evidence for other meanings in a file.
#[derive(Debug, Default)]
pub(super) struct ValueMeanings {
    /// The first put whose expected value is null.
    pub null_condition: Option<(Position, FieldId)>,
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
    /// The values that [may mean a missing key](may_mean_missing), by the function that read them.
    markers_read: BTreeMap<(String, Edn), (Position, FieldId)>,
    markers_written: BTreeSet<Edn>,
    /// The first read that returned nothing, and the field in which another one returned a number.
    empty_read: Option<(Position, String)>,
    number_field: Option<FieldId>,
    /// The first request that lacks an argument, by its function and the role of that argument.
    absent_arguments: BTreeMap<(String, FieldRole), Position>,
    /// The first compare-and-set that expected an empty string, and true if any such one swapped.
    empty_expectations: (Option<(Position, String)>, bool),
    /// The first string that spells another value.
    printed: Option<Position>,
    texts_examined: usize,
    /// The first read of a string that may be a list without brackets.
    joined_read: Option<(Position, String)>,
    /// True if an operation adds to its object.
    pub has_additions: bool,
    appended: Vec<String>,
    /// The first elements with a space, and the first read that has the words of one as separate elements.
    spaced: Vec<String>,
    pub split_element: Option<(Position, String)>,
    /// The first operation, as long as all belong to client 0.
    first_of_client_zero: Option<Position>,
    pub has_other_clients: bool,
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

impl ValueMeanings {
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

    /// Records a row that lacks an argument of its function. A completion need not repeat them.
    pub(crate) fn record_absent(&mut self, row: &Row, function: &Function, role: FieldRole) {
        if row.ending.is_none() && row.who != Who::Nemesis && self.absent_arguments.len() < SAMPLE_MAX {
            let argument = (function.name.clone(), role);
            self.absent_arguments.entry(argument).or_insert(row.at);
        }
    }

    /// Records the value that a row writes, or has read from the field `output`.
    pub(crate) fn record_value(&mut self, row: &Row, function: &Function, output: Option<FieldId>) {
        self.has_other_clients |= row.who != Who::Number(0);
        self.first_of_client_zero.get_or_insert(row.at);
        self.has_additions |= matches!(function.usual, "add" | "append" | "insert");
        if let ("cas", Some(Ending::Ok), Edn::List(pair)) = (function.usual, row.ending, &row.value)
            && matches!(pair.first(), Some(Edn::Text(text)) if text.is_empty())
        {
            let (rejected, has_swapped) = &mut self.empty_expectations;
            *has_swapped |= !row.is_mismatch;
            rejected.get_or_insert_with(|| (row.at, function.name.clone()));
        }
        let value = match &row.value {
            Edn::List(pair) if function.usual == "cas" => pair.last().unwrap_or(&Edn::Nil),
            value => value,
        };

        for text in row.key.iter().chain([value]) {
            if matches!(text, Edn::Text(_) | Edn::List(_)) && self.texts_examined < SAMPLE_MAX {
                self.texts_examined += 1;
                self.printed = self
                    .printed
                    .or((parse_printed(text.clone()) != *text).then_some(row.at));
            }
        }
        match (function.usual, row.ending, value) {
            ("read" | "get" | "dequeue", Some(Ending::Ok), _) => self.record_read(row, function, output),
            ("delete", ..) => {}
            (usual, ..) if is_write(usual) && may_mean_missing(value) && self.markers_written.len() < SAMPLE_MAX => {
                self.markers_written.insert(value.clone());
            }
            ("add", None, Edn::Text(text)) if text.contains(' ') && self.spaced.len() < SPACED_MAX => {
                self.spaced.push(text.clone());
            }
            ("append", None, Edn::Text(text)) if !text.is_empty() && self.appended.len() < SAMPLE_MAX => {
                self.appended.push(text.clone());
            }
            _ => {}
        }
    }

    fn record_read(&mut self, row: &Row, function: &Function, output: Option<FieldId>) {
        let first = || (row.at, function.name.clone());
        match &row.value {
            Edn::Nil => _ = self.empty_read.get_or_insert_with(first),
            Edn::Int(_) => self.number_field = output,
            Edn::List(items) if !self.spaced.is_empty() && self.split_element.is_none() => {
                let words = Vec::from_iter(items.iter().map(mapping_entry_name));
                let is_split = |text: &&String| {
                    let parts = Vec::from_iter(text.split(' '));
                    words.windows(parts.len()).any(|window| window == parts.as_slice())
                };
                self.split_element = self.spaced.iter().find(is_split).map(|text| (row.at, text.clone()));
            }
            Edn::Text(text) if self.joined_read.is_none() && has_separator(text) => {
                // A string that grows by appends has the separators that they bring.
                self.joined_read = (!self.appended.iter().any(|part| has_separator(part))).then(first);
            }
            _ => {}
        }
        if let Some(field) = output.filter(|_| may_mean_missing(&row.value) && self.markers_read.len() < SAMPLE_MAX) {
            let read = (function.name.clone(), row.value.clone());
            self.markers_read.entry(read).or_insert((row.at, field));
        }
    }

    /// Returns true if a text begins with something that was appended earlier.
    pub(crate) fn begins_with_appended(&self, text: &str) -> bool {
        self.appended.iter().any(|part| text.starts_with(part))
    }

    /// Returns the values that may mean a missing key, unless they are written too or have a stated meaning.
    fn unexplained_markers<'a>(
        &'a self,
        fields: &'a FieldTable,
        stated: &'a Mapping,
    ) -> impl Iterator<Item = (&'a (String, Edn), &'a (Position, FieldId))> {
        self.markers_read.iter().filter(|((function, value), (_, field))| {
            let meaning = match value {
                Edn::Text(_) => stated.outcome_of(function, &fields[*field].path, value),
                _ => stated.outcome_in_field(function, &fields[*field].path, value),
            };
            meaning.is_none() && !self.markers_written.contains(value)
        })
    }

    /// Returns the entries that make each placeholder a missing key.
    pub(crate) fn placeholder_correction(&self, fields: &FieldTable, stated: &Mapping) -> Mapping {
        let mut mapping = Mapping::default();
        for ((function, value), _) in self.unexplained_markers(fields, stated) {
            if let Edn::Text(word) = value
                && is_placeholder(word)
            {
                let name = format!("{function}: {word}");
                mapping.insert(Section::Outcomes, &name, OutcomeMeaning::Absent.name());
            }
        }
        mapping
    }

    /// Returns a phrase for each of these cells that a plain reading does not check.
    pub(crate) fn unchecked(&self) -> Vec<String> {
        let delete_values = self.delete_values.as_ref();
        let phrases = [
            self.null_condition
                .filter(|_| self.omits_conditions || self.has_conditions)
                .map(|_| NULL_CONDITION_PHRASE),
            delete_values
                .filter(|values| values.varies || values.are_counts)
                .map(|_| DELETE_VALUES_PHRASE),
            self.plain_delete
                .filter(|_| self.has_absent_deletes)
                .map(|_| EXISTED_PHRASE),
        ];
        phrases.into_iter().flatten().map(str::to_owned).collect()
    }

    /// Returns the other meanings of these cells.
    pub(crate) fn ambiguities(&self, fields: &FieldTable, stated: &Mapping) -> Vec<Ambiguity> {
        let mut all = Vec::new();
        let usual = |at, entry: (Section, &str), guess, problem: &str| {
            Ambiguity::new(at, entry, Some(guess), problem).of_kind(AmbiguityKind::Usual)
        };
        let of_values = |(function, at): (&str, Position), [guess, other]: [ValueUse; 2], effect, problem: &str| {
            usual(at, (Section::Values, function), guess.name(), problem).or(effect, [other.name()])
        };

        // A table has the cell in every row, so there it is usually just empty.
        if let Some((at, id)) = self.null_condition.filter(|_| self.omits_conditions) {
            let name = &fields[id].path;
            let problem = format!("a null in {name:?} may mean that the key must not exist");
            let ambiguity = usual(at, (Section::Fields, name), FieldRole::Expected.name(), &problem);
            all.push(
                ambiguity
                    .or(Effect::Restricts, [FieldRole::ExpectedOrAbsent.name()])
                    .covering([NULL_CONDITION_PHRASE]),
            );
        }
        if let Some(values) = self.delete_values.as_ref().filter(|all| all.are_counts && all.varies) {
            let problem = "the value of a delete may be the number of keys that it found";
            let uses = [ValueUse::Input, ValueUse::Count];
            let ambiguity = of_values(("delete", values.at), uses, Effect::Restricts, problem);
            all.push(
                ambiguity
                    .of_kind(AmbiguityKind::Detail)
                    .covering([DELETE_VALUES_PHRASE]),
            );
        }
        if let Some(at) = self.plain_delete.filter(|_| self.has_absent_deletes) {
            let problem = "some deletes found nothing, so the others may have found a value";
            let uses = [ValueUse::Found, ValueUse::Existed];
            let ambiguity = of_values(("delete", at), uses, Effect::Restricts, problem);
            all.push(ambiguity.of_kind(AmbiguityKind::Detail).covering([EXISTED_PHRASE]));
        }
        if let Some(at) = self.increment {
            let problem = "the value of an increment may be its result";
            let uses = [ValueUse::Input, ValueUse::Total];
            all.push(of_values(("add", at), uses, Effect::Relaxes, problem));
        }
        if let Some(at) = self.printed.filter(|_| stated.value_use(ALL_FUNCTIONS).is_none()) {
            let problem = "a string may be another value that was printed as text";
            let uses = [ValueUse::Both, ValueUse::Printed];
            all.push(of_values((ALL_FUNCTIONS, at), uses, Effect::Relaxes, problem));
        }
        if let Some((at, function)) = self.joined_read.as_ref().filter(|_| self.has_additions)
            && stated.value_use(function).is_none()
        {
            let uses = [ValueUse::Output, ValueUse::List];
            let problem = "the result of a read may be a list";
            all.push(of_values((function, *at), uses, Effect::Relaxes, problem));
        }

        for ((function, value), (at, id)) in self.unexplained_markers(fields, stated).take(4) {
            let name = format!("{function}: {}={}", fields[*id].path, mapping_entry_name(value));
            let problem = format!("no operation writes {value}, so it may mean that {function} found nothing");
            let ambiguity = usual(*at, (Section::Outcomes, &name), OutcomeMeaning::Ok.name(), &problem);
            all.push(ambiguity.or(Effect::Relaxes, [OutcomeMeaning::Absent.name()]));
        }
        let reads_zero = self.markers_read.keys().any(|(_, value)| *value == Edn::Int(0));
        if let (Some((at, function)), Some(id), false) = (&self.empty_read, self.number_field, reads_zero)
            && let name = format!("{function}: {}", fields[id].path)
            && (self.has_additions || self.markers_written.contains(&Edn::Int(0)))
            && stated.get(Section::Omitted, &name).is_none()
        {
            let problem = format!(
                "no read returns 0, so {:?} may be omitted when it is 0",
                fields[id].path
            );
            let ambiguity = usual(*at, (Section::Omitted, &name), Omitted::Nil.name(), &problem);
            all.push(ambiguity.or(Effect::Relaxes, [Omitted::Zero.name()]));
        }
        all.extend(self.absent_argument_ambiguity(fields, stated));
        if let ((Some((at, function)), false), Some(field)) =
            (&self.empty_expectations, fields.field_used_as(FieldRole::Expected))
        {
            let name = format!("{function}: {}=", field.path);
            let problem = format!(
                "an empty {:?} never matches, so it may differ from a missing key",
                field.path
            );
            let ambiguity = usual(*at, (Section::Outcomes, &name), OutcomeMeaning::Ok.name(), &problem);
            all.push(ambiguity.or(Effect::Relaxes, [OutcomeMeaning::Fail.name()]));
        }

        let client = fields.field_used_as(FieldRole::Client).filter(|field| !field.is_stated);
        if let (Some(at), Some(field), false) = (self.first_of_client_zero, client, self.has_other_clients) {
            let problem = format!("{:?} is always 0, so it may never have been set", field.path);
            let ambiguity = usual(at, (Section::Fields, &field.path), FieldRole::Client.name(), &problem);
            all.push(ambiguity.or(Effect::Splits, [FieldRole::Ignore.name()]));
        }
        all
    }

    /// Returns one ambiguity for all arguments that some requests lack, since a recorder omits all zeros or none.
    fn absent_argument_ambiguity(&self, fields: &FieldTable, stated: &Mapping) -> Option<Ambiguity> {
        let entries = self.absent_arguments.iter().filter_map(|((function, role), at)| {
            let value = || {
                fields
                    .field_used_as(FieldRole::Value)
                    .filter(|_| *role == FieldRole::Input)
            };
            let field = fields.field_used_as(*role).or_else(value)?;
            let name = format!("{function}: {}", field.path);
            stated
                .get(Section::Omitted, &name)
                .is_none()
                .then_some((*at, field, name))
        });
        let entries = Vec::from_iter(entries);
        let (at, field, name) = entries.iter().min_by_key(|(at, ..)| *at)?;

        let problem = format!("{:?} may be omitted when it is 0 or empty", field.path);
        // A compare-and-set cannot be read without its expected value.
        let is_readable = entries
            .iter()
            .all(|(_, field, _)| field.role != Some(FieldRole::Expected));
        let guess = is_readable.then_some(Omitted::Nil.name());
        let mut ambiguity = Ambiguity::new(*at, (Section::Omitted, name), guess, problem);
        for meaning in [Omitted::Zero, Omitted::Empty].map(Omitted::name) {
            let mut mapping = Mapping::default();
            for (.., name) in &entries {
                mapping.insert(Section::Omitted, name, meaning);
            }
            ambiguity = ambiguity.or_mapping(Effect::Relaxes, meaning, mapping);
        }
        Some(ambiguity.of_kind(AmbiguityKind::Usual))
    }
}
