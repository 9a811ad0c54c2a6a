//! Sorts the fields of a row by their roles.
//!
//! A role comes from the user's mapping, or else from the field's name ([`super::vocabulary`]). If the function is
//! inside the input, as in Porcupine's operations, the fields of the input and the output are taken one by one, under
//! names such as `Input.Op`:
//!
//! ```text
//! {"ClientId": 0, "Input": {"Op": "put", "Key": "x", "Value": "a"}, "Call": 10, "Output": {}, "Return": 20}
//! ```

mod cells;
mod logs;
mod questions;
mod variants;

use crate::import::edn::Position;
use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

pub(super) use self::cells::RowCells;
use self::variants::{ResultVariant, unwrap_result};
use super::cell::parse_printed;
use super::clock::{RecordedTime, is_zero_date, parse_time_field};
use super::edn::Edn;
use super::functions::{canonical_name, is_builtin_function};
use super::interpretation::MappingEntry;
use super::mapping::{ALL_FUNCTIONS, Mapping, ReadOptions, Section};
use super::outcome::{OutcomeSignal, SignalSource, known_flag_meaning, known_word_meaning};
use super::reading::{RowError, ValueUse, abbreviate, is_write, mapping_entry_name, normalize_json_numbers, row_error};
use super::vocabulary::{FieldRole, meaning_of, normalize_name};
use crate::NodeId;
use crate::names::UnknownName;

/// Most fields with unknown names that are recorded. As many again can have known names.
const UNKNOWN_MAX: usize = 256;

/// Longest name of a field, in bytes.
const NAME_BYTES_MAX: usize = 256;

/// Most distinct values that are recorded for an unknown field.
const VALUES_MAX: usize = 256;

/// The names of fields that identify a request.
const REQUEST_IDS: [&str; 7] = ["id", "opid", "operationid", "requestid", "reqid", "callid", "uuid"];

/// An index into a [`FieldTable`].
pub(super) type FieldId = usize;

/// The object that contains a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FieldScope {
    Row,
    Input,
    Output,
}

/// A field that occurs in the file.
#[derive(Debug)]
pub(super) struct Field {
    /// The name in a mapping: its own, after those of the objects around it.
    pub path: String,
    /// Its own name in lowercase, without punctuation.
    pub normalized: String,
    pub scope: FieldScope,
    /// True if it has one of Jepsen's names, in Jepsen's meaning.
    pub is_jepsen: bool,
    /// True if its role comes from the mapping.
    pub is_stated: bool,
    name: String,
    parent: Option<FieldId>,
    /// The role that the mapping or its name gives it.
    pub role: Option<FieldRole>,
    /// Of two fields with the same role, the one with the lower rank counts.
    rank: usize,
    /// The unit in the name of a time or a duration.
    pub unit_ns: Option<i64>,
    /// True if the mapping names a field inside it.
    has_stated_children: bool,
    /// The role in which it was used, which for a few names depends on the value.
    used_as: Option<FieldRole>,
    ignored: Option<IgnoredValues>,
}

/// The values that an unknown field has in invocations.
#[derive(Debug)]
struct IgnoredValues {
    first: Position,
    distinct: BTreeSet<String>,
    has_repeats: bool,
}

/// Reads a cell that marks its row.
fn parse_marker_cell(at: Position, field: &str, value: &Edn) -> Result<bool, RowError> {
    match mapping_entry_name(value).to_lowercase().as_str() {
        "true" | "t" | "yes" | "y" | "1" | "final" => Ok(true),
        "false" | "f" | "no" | "n" | "0" | "" => Ok(false),
        _ => Err(RowError {
            at,
            what: format!("the field {field:?} marks final reads, so it must be true, false or empty"),
        }),
    }
}

/// Returns true for the values that Go writes for a field that was never set.
pub(super) fn is_go_zero_value(value: &Edn) -> bool {
    match value {
        Edn::Nil | Edn::Int(0) => true,
        Edn::Text(text) => text.is_empty(),
        _ => false,
    }
}

/// The fields of a file, in the order in which they first occur.
#[derive(Debug, Default)]
pub(super) struct FieldTable {
    fields: Vec<Field>,
    /// The field after the last one that was found. Rows usually have the same fields in the same order.
    next: FieldId,
    /// Scratch memory for the fields of a row.
    row: Vec<(FieldId, Edn)>,
    /// The fields that the current row is the first to use.
    newly_used: Vec<FieldId>,
}

impl std::ops::Index<FieldId> for FieldTable {
    type Output = Field;

    fn index(&self, id: FieldId) -> &Field {
        &self.fields[id]
    }
}

impl FieldTable {
    /// Sorts the fields of a row by their roles.
    pub(crate) fn cells_by_role(
        &mut self,
        at: Position,
        pairs: Vec<(Edn, Edn)>,
        options: &ReadOptions,
    ) -> Result<RowCells, RowError> {
        let is_json = pairs.iter().any(|(name, _)| matches!(name, Edn::Text(_)));
        self.newly_used.clear();
        let mut row = std::mem::take(&mut self.row);
        self.append_fields(&mut row, None, pairs, &options.mapping);
        if row.iter().any(|(_, value)| matches!(value, Edn::Map(_))) {
            self.flatten_function_variant(&mut row, options);
            self.flatten_field_groups(&mut row, options);
        }

        let mut cells = RowCells {
            is_log: !options.is_for_model && self.flatten_if_log_row(&mut row, &options.mapping),
            ..RowCells::default()
        };
        let has_value = cells.is_log
            && row
                .iter()
                .any(|(id, _)| matches!(self[*id].role, Some(FieldRole::Value | FieldRole::Input)));
        if !options.mapping.is_empty() {
            let present = row.iter().filter(|(_, value)| *value != Edn::Nil);
            cells.present = present.map(|(id, _)| *id).collect();
            for (id, value) in self.omitted_cells(&cells, None, &options.mapping) {
                row.retain(|(other, _)| *other != id);
                row.push((id, value));
                cells.present.push(id);
            }
            self.join_fields_with_same_role(&mut row, FieldRole::Key);
            self.join_fields_with_same_role(&mut row, FieldRole::Client);
        }

        let is_printed = options.mapping.value_use(ALL_FUNCTIONS) == Some(ValueUse::Printed);
        for (id, mut value) in row.drain(..) {
            let role = if cells.is_log {
                self[id].role_in_log(has_value)
            } else if self.is_response_time(id) {
                Some(FieldRole::Duration)
            } else {
                self[id].role
            };
            let is_data = role.is_some_and(|role| (FieldRole::Key..=FieldRole::ExpectedVersion).contains(&role));
            if is_json && (is_data || role.is_none()) {
                value = normalize_json_numbers(value);
            }
            if is_printed && is_data {
                value = parse_printed(value);
            }
            self.assign_to_role(at, &mut cells, (id, role), value)?;
        }
        self.row = row;
        if cells.signals.len() > 1 {
            let order = |signal: &OutcomeSignal| (signal.source, self[signal.field].rank);
            cells.signals.sort_by_key(order);
        }
        // Next to an end time, a plain time is the start.
        if cells.start.is_none() && cells.end.is_some() {
            cells.start = cells.time.take();
        }
        Ok(cells)
    }

    /// Adds the cells that the rows of one function omit.
    pub(crate) fn add_omitted_cells(
        &mut self,
        at: Position,
        cells: &mut RowCells,
        (function, mapping): (&str, &Mapping),
    ) -> Result<(), RowError> {
        for (id, value) in self.omitted_cells(cells, Some(function), mapping) {
            cells.signals.retain(|signal| signal.field != id);
            cells.take_field(|other| other == id);
            self.assign_to_role(at, cells, (id, self[id].role), value)?;
        }
        Ok(())
    }

    /// Returns the fields that a row lacks, and that the mapping has values for.
    fn omitted_cells(&mut self, cells: &RowCells, function: Option<&str>, mapping: &Mapping) -> Vec<(FieldId, Edn)> {
        let stated = mapping.omitted_values(function);
        let all = stated.filter_map(|(path, value)| Some((self.find_or_add_path(path, mapping)?, value)));
        all.filter(|(id, _)| !cells.present.contains(id)).collect()
    }

    /// Like [`find_or_add_field`](Self::find_or_add_field), for a name in the mapping.
    fn find_or_add_path(&mut self, path: &str, mapping: &Mapping) -> Option<FieldId> {
        let known = self.fields.iter().position(|field| field.path == path);
        known.or_else(|| {
            let mut names = path.split('.').map(|name| Edn::Text(name.to_owned()));
            names.try_fold(None, |parent, name| {
                self.find_or_add_field(parent, &name, mapping).map(Some)
            })?
        })
    }

    /// Returns true for a field such as `response_time_ms`, if its unit shows that it is no reading of the row's clock.
    fn is_response_time(&self, id: FieldId) -> bool {
        let field = &self[id];
        let is_other_clock = |other: &Field| other.role == Some(FieldRole::Time) && other.unit_ns != field.unit_ns;
        field.unit_ns.is_some()
            && !field.is_stated
            && field.normalized.starts_with("responsetime")
            && self.fields.iter().any(is_other_clock)
            && self.fields.iter().all(|other| other.role != Some(FieldRole::Start))
    }

    /// Joins the fields to which the mapping gives the same role, such as a table and a row that make up a key.
    fn join_fields_with_same_role(&mut self, row: &mut Vec<(FieldId, Edn)>, role: FieldRole) {
        let is_part =
            |(id, value): &(FieldId, Edn)| self[*id].is_stated && self[*id].role == Some(role) && *value != Edn::Nil;
        if row.iter().filter(|field| is_part(field)).count() < 2 {
            return;
        }

        let mut parts: Vec<_> = row.extract_if(.., |field| is_part(field)).collect();
        parts.sort_by_key(|(id, _)| *id);
        let (ids, values): (Vec<_>, Vec<_>) = parts.into_iter().unzip();
        row.push((
            ids[0],
            Edn::Other(normalize_json_numbers(Edn::List(values)).to_string()),
        ));
        for id in ids {
            self.record_role(id, role);
        }
    }

    /// Returns true if a row had the field that an entry of the mapping names, perhaps after a function.
    pub(crate) fn has_field(&self, name: &str) -> bool {
        let path = name.split_once(": ").map_or(name, |(_, path)| path);
        self.fields.iter().any(|field| field.path == name || field.path == path)
    }

    fn append_fields(
        &mut self,
        row: &mut Vec<(FieldId, Edn)>,
        parent: Option<FieldId>,
        pairs: Vec<(Edn, Edn)>,
        mapping: &Mapping,
    ) {
        for (name, value) in pairs {
            if let Some(id) = self.find_or_add_field(parent, &name, mapping) {
                row.push((id, value));
            }
        }
    }

    /// Returns the field with this name, and records it if it is new; `None` if it is beyond the limits.
    fn find_or_add_field(&mut self, parent: Option<FieldId>, name: &Edn, mapping: &Mapping) -> Option<FieldId> {
        let (Edn::Keyword(name) | Edn::Text(name)) = name else {
            return None;
        };
        let name = name.trim_prefix(':');
        let is_it = |field: &Field| field.name == name && field.parent == parent;
        let id = match self.fields.get(self.next).is_some_and(is_it) {
            true => self.next,
            false => match self.fields.iter().position(is_it) {
                Some(id) => id,
                None => self.add_field(parent, name, mapping)?,
            },
        };
        self.next = id + 1;
        Some(id)
    }

    #[cold]
    fn add_field(&mut self, parent: Option<FieldId>, name: &str, mapping: &Mapping) -> Option<FieldId> {
        if name.len() > NAME_BYTES_MAX {
            return None;
        }
        let (path, scope) = match parent.map(|parent| &self[parent]) {
            Some(parent) => (format!("{}.{name}", parent.path), parent.inner_scope()),
            None => (name.to_owned(), FieldScope::Row),
        };
        let stated = mapping.role(&path);
        let meaning = meaning_of(name);
        let in_jepsen = FieldRole::from_jepsen_name(name).filter(|_| parent.is_none());
        let inferred = meaning.and_then(|meaning| match (scope, meaning.role) {
            (FieldScope::Input, FieldRole::Value) => Some(FieldRole::Input),
            (FieldScope::Output, FieldRole::Value) => Some(FieldRole::Output),
            // A response may repeat the request or report the previous value.
            (FieldScope::Output, FieldRole::Key) => Some(FieldRole::Ignore),
            (FieldScope::Output, FieldRole::Input | FieldRole::Expected | FieldRole::Function) => None,
            (_, role) => Some(role),
        });
        let role = stated.or(in_jepsen).or(inferred);
        if self.fields.len() >= UNKNOWN_MAX * if role.is_some() { 2 } else { 1 } {
            return None;
        }
        let prefix = format!("{path}.");
        self.fields.push(Field {
            normalized: normalize_name(name),
            scope,
            is_jepsen: in_jepsen.is_some() && role == in_jepsen,
            is_stated: stated.is_some(),
            name: name.to_owned(),
            parent,
            role,
            rank: match (stated, in_jepsen) {
                (Some(_), _) => 0,
                (None, Some(_)) => 1,
                (None, None) => meaning.map_or(usize::MAX, |meaning| 2 + meaning.rank),
            },
            unit_ns: match mapping.exact_role(&path) {
                Some(FieldRole::DurationSeconds) => Some(1_000_000_000),
                _ => meaning.and_then(|meaning| meaning.unit_ns),
            },
            has_stated_children: mapping.names(Section::Fields).any(|name| name.starts_with(&prefix)),
            used_as: None,
            ignored: None,
            path,
        });
        Some(self.fields.len() - 1)
    }

    /// Replaces the objects that group fields, as opposed to being values, with the fields in them.
    fn flatten_field_groups(&mut self, row: &mut Vec<(FieldId, Edn)>, options: &ReadOptions) {
        let mut inner_roles = Vec::new();
        let mut wrappers = Vec::new();
        let function = row.iter().find_map(|(id, value)| match (self[*id].role, value) {
            (Some(FieldRole::Function | FieldRole::Type), Edn::Text(name)) => {
                canonical_name(options.mapping.get(Section::Functions, name).unwrap_or(name))
            }
            _ => None,
        });
        for (id, value) in row.iter() {
            let (Edn::Map(pairs), scope @ (FieldScope::Input | FieldScope::Output)) = (value, self[*id].inner_scope())
            else {
                continue;
            };
            // The `Ok` of a variant holds a value, and is no outcome.
            let is_response =
                || scope == FieldScope::Output && matches!(unwrap_result(value.clone()), ResultVariant::Plain(_));
            let mut is_wrapper = pairs.is_empty();
            let mut is_known = true;
            for (name, value) in pairs {
                let inner = self
                    .find_or_add_field(Some(*id), name, &options.mapping)
                    .map(|inner| &self[inner]);
                let role = inner.and_then(|inner| inner.role);
                is_wrapper |= inner.is_some_and(|inner| ["value", "found"].contains(&inner.normalized.as_str()));
                is_wrapper |=
                    matches!(role, Some(FieldRole::Type | FieldRole::Outcome | FieldRole::Error)) && is_response();
                is_known &= role.is_some() || matches!(value, Edn::Bool(_));
                inner_roles.extend(role.filter(|_| scope == FieldScope::Input));
            }
            // A request or a response such as {"value": 5} or {"type": "ok"} stands for the fields in it.
            let is_wrapper = is_wrapper && is_known;
            // The response to a change is no value, and its flags may be the outcome.
            let has_flags = pairs.iter().any(|(_, value)| matches!(value, Edn::Bool(_)));
            let is_of_change =
                function.is_some_and(|function| function == "cas" || is_write(function) && has_flags) && is_response();
            wrappers.extend(((is_wrapper || is_of_change) && !options.is_for_model).then_some(*id));
        }
        let has = |role| row.iter().any(|(id, _)| self[*id].role == Some(role));
        let is_inside = |role| inner_roles.contains(&role) && !has(role);
        let is_nested = !has(FieldRole::Function) && (!has(FieldRole::Type) || inner_roles.contains(&FieldRole::Type))
            || !has(FieldRole::Function) && row.iter().any(|(id, _)| self[*id].name == "Output")
            || is_inside(FieldRole::Function)
            || is_inside(FieldRole::Key) && !options.is_for_model;
        let mut index = 0;
        while let Some((id, value)) = row.get_mut(index) {
            let (id, field) = (*id, &self[*id]);
            let is_request_or_response = field.parent.is_none() && field.inner_scope() != FieldScope::Row;
            let is_group = is_nested && is_request_or_response || wrappers.contains(&id);
            match value {
                Edn::Map(pairs) if field.has_stated_children || is_group && !field.is_stated => {
                    let pairs = std::mem::take(pairs);
                    row.remove(index);
                    self.append_fields(row, Some(id), pairs, &options.mapping);
                }
                _ => index += 1,
            }
        }
    }

    /// Puts the value of a field into the cell of its role.
    fn assign_to_role(
        &mut self,
        at: Position,
        cells: &mut RowCells,
        (id, role): (FieldId, Option<FieldRole>),
        value: Edn,
    ) -> Result<(), RowError> {
        let field = &self[id];
        let may_be_list = !cells.is_log
            && !field.is_jepsen
            && !field.is_stated
            && !matches!(role, Some(FieldRole::Input | FieldRole::Output));
        if let (true, Edn::List(rows)) = (may_be_list, &value)
            && let Some(Edn::Map(first)) = rows.first()
        {
            let known = first
                .iter()
                .filter_map(|(name, _)| meaning_of(&mapping_entry_name(name)));
            cells.list = cells.list.max(Some((known.count(), id)));
            cells.remarks.push((id, value));
            return Ok(());
        }
        if matches!(role, None | Some(FieldRole::Ignore)) && field.is_request_id() {
            cells.request_id = Some(BuildHasherDefault::<DefaultHasher>::new().hash_one(mapping_entry_name(&value)));
        }
        let signal = |source, word| OutcomeSignal {
            field: id,
            source,
            word,
        };
        let value = match role {
            Some(role @ (FieldRole::Result | FieldRole::Output | FieldRole::Outcome)) => match unwrap_result(value) {
                ResultVariant::Plain(value) => value,
                ResultVariant::Success(content) => return self.assign_slot(cells, (id, FieldRole::Output), content),
                ResultVariant::Error(error) => {
                    cells.signals.push(signal(SignalSource::Error, error));
                    self.record_role(id, role);
                    return Ok(());
                }
            },
            _ => value,
        };
        if role == Some(FieldRole::Expected) && value == Edn::Nil {
            cells.null_condition = Some(id);
        }
        let role = match role {
            // Null is a value, or a missing outcome. In any other field it says nothing.
            Some(
                role @ (FieldRole::Value
                | FieldRole::Input
                | FieldRole::Output
                | FieldRole::Result
                | FieldRole::Outcome
                | FieldRole::Duration
                | FieldRole::Argument),
            ) => role,
            _ if value == Edn::Nil => return Ok(()),
            Some(role) => role,
            None if matches!(value, Edn::Bool(_)) && field.scope != FieldScope::Input => {
                cells.signals.push(signal(SignalSource::Flag, value));
                return Ok(());
            }
            None => {
                cells.unknown.push((id, value));
                return Ok(());
            }
        };
        match role {
            FieldRole::End if is_zero_date(&value) => return self.assign_time(at, cells, (id, role), Edn::Int(0)),
            FieldRole::Time | FieldRole::Start | FieldRole::End => {
                return self.assign_time(at, cells, (id, role), value);
            }
            FieldRole::Type => cells.signals.push(signal(SignalSource::Type, value)),
            FieldRole::Outcome => cells.signals.push(signal(SignalSource::Outcome, value)),
            FieldRole::Error => cells.signals.push(signal(SignalSource::Error, value)),
            FieldRole::Flag => cells.signals.push(signal(SignalSource::Flag, value)),
            FieldRole::Pair => match value {
                Edn::List(pair) if pair.len() == 2 => {
                    let parts = [FieldRole::Key, FieldRole::Value].into_iter().zip(pair);
                    parts.for_each(|(role, part)| cells.set(role, id, part));
                }
                other => cells.set(FieldRole::Value, id, other),
            },
            FieldRole::Final => cells.is_final = parse_marker_cell(at, &field.path, &value)?,
            // Their use depends on the rest of the row.
            FieldRole::Duration => {
                cells.remarks.extend(
                    cells
                        .duration
                        .replace((id, value))
                        .filter(|(_, other)| *other != Edn::Nil),
                );
                return Ok(());
            }
            FieldRole::Argument => {
                let index = cells
                    .arguments
                    .partition_point(|(other, _)| self[*other].path < field.path);
                cells.arguments.insert(index, (id, value));
            }
            // A response may repeat the key of its request.
            FieldRole::Ignore if field.scope == FieldScope::Output && field.normalized == "key" => {}
            FieldRole::Ignore => cells.remarks.push((id, value)),
            FieldRole::Node if self.may_name_object(field, &value) => {
                cells.remarks.push((id, value.clone()));
                return self.assign_slot(cells, (id, role), value);
            }
            _ => return self.assign_slot(cells, (id, role), value),
        }
        self.record_role(id, role);
        Ok(())
    }

    /// Returns true if a field with the name of a node may be a key: `address` always, and `node` in a file without keys.
    fn may_name_object(&self, field: &Field, value: &Edn) -> bool {
        let names_node = || {
            matches!(value, Edn::Text(name) | Edn::Keyword(name) if name.parse::<NodeId>().is_ok())
                || self.fields.iter().any(|other| other.role == Some(FieldRole::Key))
                || self.uses_only_jepsen_fields()
        };
        !field.is_stated && !(field.normalized.starts_with("node") && names_node())
    }

    fn assign_slot(
        &mut self,
        cells: &mut RowCells,
        (id, role): (FieldId, FieldRole),
        value: Edn,
    ) -> Result<(), RowError> {
        let slot = &mut cells.slots[role as usize];
        let Some(other) = slot.take() else {
            *slot = Some((id, value));
            self.record_role(id, role);
            return Ok(());
        };
        // A struct may have one input for each function, such as `Value` and `New`, of which only one is set.
        let order = |(id, value): &(FieldId, Edn)| {
            (
                matches!(role, FieldRole::Input | FieldRole::Version) && is_go_zero_value(value),
                self[*id].rank,
            )
        };
        let mut both = [other, (id, value)];
        both.sort_by_key(order);
        let [winner, loser] = both;
        if !is_go_zero_value(&loser.1) && role != FieldRole::Node {
            self.fields[loser.0].used_as = None;
            cells.unknown.push(loser);
        }
        self.record_role(winner.0, role);
        *slot = Some(winner);
        Ok(())
    }

    /// Assigns a field with the name of a time, which need not be one: `call` may be a function, and `return` an output.
    fn assign_time(
        &mut self,
        at: Position,
        cells: &mut RowCells,
        (id, role): (FieldId, FieldRole),
        value: Edn,
    ) -> Result<(), RowError> {
        let field = &self[id];
        let looks_like_date =
            matches!(&value, Edn::Text(text) if text.trim_start().starts_with(|char: char| char.is_ascii_digit()));
        let moment = match field.is_jepsen || field.is_stated || looks_like_date {
            true => parse_time_field(at, &field.path, &value, field.unit_ns)?,
            false => RecordedTime::parse(&value, field.unit_ns),
        };
        let cell = match role {
            FieldRole::Start => &mut cells.start,
            FieldRole::End => &mut cells.end,
            _ => &mut cells.time,
        };
        match (role, moment) {
            (_, Some(_)) if cell.is_none() || field.is_jepsen || field.is_stated => {
                *cell = moment;
                cells.time_field = Some(id);
                cells.has_fraction = matches!(&value, Edn::Text(text) | Edn::Other(text) if text.contains('.'));
                self.record_role(id, role);
            }
            (_, Some(_)) => cells.remarks.push((id, value)),
            (_, None) if field.is_jepsen => {}
            (FieldRole::Start, None) if is_builtin_function(&value) => {
                return self.assign_slot(cells, (id, FieldRole::Function), value);
            }
            (FieldRole::End, None) if known_word_meaning(&value).is_some() => {
                let field = id;
                let source = SignalSource::Outcome;
                cells.signals.push(OutcomeSignal {
                    field,
                    source,
                    word: value,
                });
                self.record_role(id, FieldRole::Outcome);
            }
            (FieldRole::End, None) => return self.assign_slot(cells, (id, FieldRole::Output), value),
            _ => cells.unknown.push((id, value)),
        }
        Ok(())
    }

    /// Records the role in which a field was used.
    pub(crate) fn record_role(&mut self, id: FieldId, role: FieldRole) {
        if self.fields[id].used_as.replace(role).is_none() {
            self.newly_used.push(id);
        }
    }

    /// Forgets the fields of the current row, which is not an operation.
    pub(crate) fn forget_row(&mut self) {
        for id in self.newly_used.drain(..) {
            self.fields[id].used_as = None;
        }
    }

    /// Records the value of an unknown field in a client's row.
    pub(crate) fn record_ignored_value(&mut self, at: Position, id: FieldId, value: &Edn, is_invocation: bool) {
        let values = self.fields[id].ignored.get_or_insert_with(|| IgnoredValues {
            first: at,
            distinct: BTreeSet::new(),
            has_repeats: false,
        });
        let may_be_key = matches!(value, Edn::Int(_) | Edn::Text(_) | Edn::Keyword(_));
        if is_invocation && may_be_key && values.distinct.len() < VALUES_MAX {
            values.has_repeats |= !values.distinct.insert(abbreviate(value));
        }
    }

    /// Returns the field that has the values of operations, unless the mapping states its role.
    pub(crate) fn inferred_value_field(&self) -> Option<&str> {
        let has_values = |field: &&Field| matches!(field.used_as, Some(FieldRole::Value | FieldRole::Input));
        let field = self.fields.iter().find(has_values)?;
        (!field.is_stated).then_some(&field.path)
    }

    /// Returns the first field that was used in a role.
    pub(crate) fn field_used_as(&self, role: FieldRole) -> Option<&Field> {
        self.fields.iter().find(|field| field.used_as == Some(role))
    }

    /// Returns true if the operations were read from Jepsen's fields alone.
    pub(crate) fn uses_only_jepsen_fields(&self) -> bool {
        let is_essential = |role| {
            !matches!(
                role,
                FieldRole::Ignore | FieldRole::Error | FieldRole::Node | FieldRole::Time
            )
        };
        let mut fields = self
            .fields
            .iter()
            .filter(|field| field.used_as.is_some_and(is_essential));
        fields.all(|field| field.is_jepsen)
    }

    /// Returns the role of each field that had a value in an operation.
    pub(crate) fn mapping_entries(&self) -> impl Iterator<Item = MappingEntry> {
        self.fields.iter().filter_map(|field| {
            let role = field.used_as.or(field.ignored.as_ref().map(|_| FieldRole::Ignore))?;
            Some(MappingEntry {
                section: Section::Fields,
                name: field.path.clone(),
                meaning: role.name().to_owned(),
                count: 0,
            })
        })
    }

    /// Returns a note that names the unknown fields.
    pub(crate) fn unknown_fields_note(&self) -> Option<String> {
        let unknown = self
            .fields
            .iter()
            .filter(|field| field.ignored.is_some() && field.used_as.is_none());
        let names: BTreeSet<String> = unknown.map(|field| format!("{:?}", field.path)).collect();
        (!names.is_empty()).then(|| format!("ignored unknown fields: {}", Vec::from_iter(names).join(", ")))
    }

    /// Returns an error if the mapping seems to misspell a field. It may name others that this file does not have, such
    /// as an error field in a run without errors.
    pub(crate) fn check_spelling(&self, mapping: &Mapping) -> Result<(), RowError> {
        let is_missing = |name: &&str| !self.has_field(name);
        for name in mapping.names(Section::Fields).filter(is_missing) {
            let unstated = self
                .fields
                .iter()
                .filter(|field| !field.is_stated && !field.has_stated_children);
            let unknown = UnknownName::new("field", name, unstated.map(|field| &field.path));
            if unknown.suggestion().is_some() {
                return row_error(Position::FIRST, format!("the mapping has the {unknown}"));
            }
        }
        Ok(())
    }
}

impl Field {
    /// Returns true if its name is that of a request's ID.
    pub(crate) fn is_request_id(&self) -> bool {
        self.scope == FieldScope::Row && REQUEST_IDS.contains(&self.normalized.as_str())
    }

    /// Returns true if its name says that it is no key and no value.
    pub(crate) fn is_irrelevant(&self) -> bool {
        matches!(
            self.role,
            Some(FieldRole::Ignore | FieldRole::Duration | FieldRole::Type | FieldRole::Output | FieldRole::Result)
        )
    }

    /// Returns true if the mapping or its use in other rows leaves it no other role.
    pub(crate) fn has_fixed_role(&self) -> bool {
        self.is_stated || self.has_results() || self.role == Some(FieldRole::Duration)
    }

    /// Returns true if its name is as usual for an object as for a node.
    pub(crate) fn may_be_address(&self) -> bool {
        matches!(self.normalized.as_str(), "address" | "target")
    }

    /// Returns true if the mapping says that no verdict depends on it.
    pub(crate) fn is_ignored_on_request(&self) -> bool {
        self.is_stated && self.role == Some(FieldRole::Ignore)
    }

    pub(crate) fn has_results(&self) -> bool {
        matches!(self.role, Some(FieldRole::Output | FieldRole::Result))
    }

    pub(crate) fn is_known_flag(&self) -> bool {
        known_flag_meaning(self).is_some()
    }

    /// Returns the scope of the fields inside this one.
    fn inner_scope(&self) -> FieldScope {
        match self.role {
            _ if self.scope != FieldScope::Row => self.scope,
            Some(FieldRole::Input) => FieldScope::Input,
            Some(FieldRole::Start) if self.normalized == "request" => FieldScope::Input,
            Some(FieldRole::Output | FieldRole::Result) => FieldScope::Output,
            _ => FieldScope::Row,
        }
    }
}
