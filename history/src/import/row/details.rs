//! The cells that are left once a row has been read as a plain operation: conditions, versions and results. The mapping
//! makes them *details* of the operation, which the specification `versioned-kv` checks. Otherwise they are recorded as
//! [ignored](crate::import::unused).

use super::value_meanings::as_found;
use super::{ParsedRow, RowParser};
use crate::event::Ending;
use crate::import::edn::Edn;
use crate::import::edn::Position;
use crate::import::fields::{FieldId, FieldScope, RowCells, is_go_zero_value};
use crate::import::functions::Function;
use crate::import::mapping::Section;
use crate::import::outcome::{
    OutcomeMeaning, OutcomeSignal, SignalSource, indicates_no_error, is_mismatch, is_not_found, is_one_of,
    known_word_meaning,
};
use crate::import::reading::{Row, ValueUse, Who, is_write};
use crate::import::unused::RowContext;
use crate::import::vocabulary::FieldRole;

/// The names of the fields in which a delete reports whether there was a value.
const FOUND: &str = "found exists existed deleted removed";

impl RowParser<'_> {
    /// Makes a put or a delete with an expected value a compare-and-set. It keeps its name for the outcomes in a mapping.
    pub(super) fn apply_condition(&mut self, at: Position, function: &mut Function, cells: &mut RowCells) {
        let Some((field, expected)) = cells.field(FieldRole::Expected).zip(cells.get(FieldRole::Expected)) else {
            return self.apply_null_condition(at, function, cells);
        };
        // Go writes a zero for a condition that was not set.
        let is_unset = *expected == Edn::Text(String::new())
            || self.fields[field].scope == FieldScope::Input && is_go_zero_value(expected);
        if matches!(function.usual, "put" | "write" | "delete") && !is_unset && !self.options.is_for_model {
            self.unused
                .record_condition(at, field, expected, cells.get(FieldRole::Value));
            self.value_meanings.has_conditions = true;
            function.usual = "cas";
        }
    }

    /// Makes a put that expects null a compare-and-set, if the mapping says that this requires a missing key.
    fn apply_null_condition(&mut self, at: Position, function: &mut Function, cells: &mut RowCells) {
        let Some(field) = cells.null_condition else {
            self.value_meanings.omits_conditions = true;
            return;
        };
        if !matches!(function.usual, "put" | "write") || self.options.is_for_model {
            return;
        }
        match self.options.mapping.exact_role(&self.fields[field].path) {
            Some(FieldRole::ExpectedOrAbsent) => {
                cells.set(FieldRole::Expected, field, Edn::Nil);
                function.usual = "cas";
            }
            Some(_) => {}
            None => _ = self.value_meanings.null_condition.get_or_insert((at, field)),
        }
    }

    /// Makes the value of a whole increment its result, if another field has the amount or the mapping says so.
    pub(super) fn separate_total(&mut self, at: Position, function: &Function, cells: &mut RowCells) {
        let is_number = |role| matches!(cells.get(role), Some(Edn::Int(_)));
        let has_result = is_number(FieldRole::Output) || is_number(FieldRole::Result);
        if function.usual != "add" || self.options.is_for_model || has_result || !is_number(FieldRole::Value) {
            return;
        }

        let stated = self.options.mapping.value_use(&function.name);
        if stated != Some(ValueUse::Total) && !is_number(FieldRole::Input) {
            let first = &mut self.value_meanings.increment;
            *first = first.or(stated.is_none().then_some(at));
        } else if let (Some(field), Some(total)) = (cells.field(FieldRole::Value), cells.take(FieldRole::Value)) {
            cells.set(FieldRole::Output, field, total);
        }
    }

    /// Returns the input of a request, which is 1 for an increment that has no amount in any field.
    pub(super) fn with_default_amount(
        &self,
        input: Option<Edn>,
        (row, function): (&Row, &Function),
        cells: &RowCells,
    ) -> Option<Edn> {
        let is_missing = input.as_ref().is_none_or(|input| *input == Edn::Nil);
        if function.usual != "add" || !is_missing || row.ending.is_some() || self.options.is_for_model {
            return input;
        }
        let has_other_number = cells.unknown.iter().any(|(_, value)| matches!(value, Edn::Int(_)));
        let adds_one = function.is_increment && !has_other_number
            || self.options.mapping.value_use(&function.name) == Some(ValueUse::Total);
        if adds_one { Some(Edn::Int(1)) } else { input }
    }

    /// Takes the cell that the mapping names as the output of a delete. It is then no outcome.
    pub(super) fn take_stated_found(
        &self,
        function: &Function,
        cells: &mut RowCells,
    ) -> Option<(Option<FieldId>, bool)> {
        let path = self
            .options
            .mapping
            .field_in_function(&function.name, FieldRole::Output)?;
        let is_it = |id: FieldId| self.fields[id].path == path;
        let signal = cells.signals.extract_if(.., |signal| is_it(signal.field)).next();
        let cell = signal.map(|signal| (signal.field, signal.word));
        let (id, value) = cell.or_else(|| cells.take_field(is_it))?;
        Some((Some(id), as_found(&value)?))
    }

    /// Returns whether a successful delete found a value, if its row says so, with the field that does.
    pub(super) fn found_by_delete(&self, cells: &RowCells) -> Option<(Option<FieldId>, bool)> {
        let mut words = cells
            .signals
            .iter()
            .filter(|signal| signal.source != SignalSource::Flag);
        let is_absent = |signal: &OutcomeSignal| {
            let stated = signal.mapped_meaning("delete", &self.fields, &self.options.mapping);
            stated.map_or_else(
                || is_not_found(&signal.word),
                |meaning| meaning == OutcomeMeaning::Absent,
            )
        };
        if words.any(is_absent) {
            return Some((None, false));
        }

        let flags = cells.signals.iter().map(|signal| (signal.field, &signal.word));
        let named = flags
            .chain(cells.unused())
            .filter(|(id, _)| is_one_of(FOUND, &self.fields[*id].normalized));
        let outputs = [FieldRole::Output, FieldRole::Result].map(|role| cells.field(role).zip(cells.get(role)));
        let mut all = named.chain(outputs.into_iter().flatten());
        all.find_map(|(id, value)| {
            let found = as_found(value).filter(|_| !self.fields[id].is_ignored_on_request())?;
            Some((Some(id), found))
        })
    }

    /// Takes all cells of a client's row that are not yet a part of its operation.
    pub(super) fn take_details(&mut self, parsed: &mut ParsedRow, function: &Function, cells: &mut RowCells) {
        if parsed.rows.first().is_none_or(|(row, _)| row.who == Who::Nemesis) {
            return;
        }
        let is_rejected = |row: &Row| row.ending == Some(Ending::Fail) && is_rejection(row.error.as_deref());
        self.unused.has_rejections |= parsed.rows.iter().any(|(row, _)| is_rejected(row));
        self.record_outcome_candidates(parsed, function, cells);
        self.take_versions(parsed, function, cells);
        self.take_result(parsed, function, cells);

        let first = &parsed.rows[0].0;
        let last = &parsed.rows[parsed.rows.len() - 1].0;
        for (row, _) in &parsed.rows {
            self.value_meanings.record_value(row, function, cells.output);
        }
        let unused = [
            FieldRole::Output,
            FieldRole::Result,
            FieldRole::Expected,
            FieldRole::Value,
            FieldRole::Input,
        ];
        let unused = unused
            .into_iter()
            .filter_map(|role| cells.field(role).zip(cells.get(role)));
        let unused = unused.filter(|(_, value)| {
            !is_go_zero_value(value) && !indicates_no_error(value) && **value != first.value && **value != last.value
        });
        let flags = cells
            .signals
            .iter()
            .filter(|signal| signal.source == SignalSource::Flag);
        let flags = flags.map(|signal| (signal.field, &signal.word));
        let flags = flags.chain(cells.flags.iter().map(|(id, value)| (*id, value)));
        let flags = flags.filter(|(id, _)| !self.fields[*id].is_known_flag() && !self.fields[*id].is_stated);
        let ignored = unused.chain(cells.unused()).chain(flags);
        let context = RowContext {
            row: first,
            function,
            read: (last.ending == Some(Ending::Ok) && !is_write(function.usual)).then_some(&last.value),
        };
        // Without a stated use for them, a function's results are ignored on request.
        let has_stated_use = self.options.mapping.get(Section::Values, &function.name).is_some();
        let is_stated =
            |id: FieldId| self.fields[id].is_ignored_on_request() || has_stated_use && self.fields[id].has_results();
        let ignored: Vec<_> = ignored.filter(|(id, _)| !is_stated(*id)).collect();
        self.unused.record_row(&context, &ignored);
    }

    /// Records the cells of a completion that have not decided its outcome, but could.
    fn record_outcome_candidates(&mut self, parsed: &ParsedRow, function: &Function, cells: &RowCells) {
        let end = &parsed.rows[parsed.rows.len() - 1].0;
        let results = [FieldRole::Output, FieldRole::Result].map(|role| cells.cell(role));
        let results = results
            .into_iter()
            .flatten()
            .filter(|(_, result)| is_write(function.usual) && **result != end.value);
        let flags = cells.flags.iter().map(|(id, value)| (*id, value));
        let flags = flags.filter(|(id, _)| !self.fields[*id].is_known_flag());
        let is_open = |(id, value): &(FieldId, &Edn)| {
            let field = &self.fields[*id];
            let is_stated = |value: &Edn| {
                self.options
                    .mapping
                    .outcome_in_field(&function.name, &field.path, value)
                    .is_some()
            };
            // The role of a flag does not say what its values mean.
            (!field.is_stated || field.role == Some(FieldRole::Flag))
                && !field.is_request_id()
                && field.scope != FieldScope::Input
                && matches!(
                    field.role,
                    None | Some(FieldRole::Ignore | FieldRole::Flag | FieldRole::Type | FieldRole::Output | FieldRole::Result)
                )
                && !is_stated(value)
                // An entry for one value of a flag explains both.
                && !matches!(value, Edn::Bool(truth) if is_stated(&Edn::Bool(!truth)))
        };
        let candidates = results.chain(flags).chain(cells.unused()).filter(is_open);
        self.unused.outcomes.record(end, function, candidates);
    }

    /// Keeps the words of a column such as `state` that mean nothing here, so that they are not lost with the signals.
    pub(super) fn keep_unknown_types(&self, function: &Function, cells: &mut RowCells) {
        let unknown = cells.signals.iter().filter(|signal| {
            signal.source == SignalSource::Type
                && known_word_meaning(&signal.word).is_none()
                && !is_not_found(&signal.word)
                && signal
                    .mapped_meaning(&function.name, &self.fields, &self.options.mapping)
                    .is_none()
        });
        cells
            .remarks
            .extend(unknown.map(|signal| (signal.field, signal.word.clone())));
    }

    fn take_versions(&self, parsed: &mut ParsedRow, function: &Function, cells: &mut RowCells) {
        if !self.has_details {
            return;
        }
        let is_change = is_write(function.usual);
        // A request for a read has no version, but Go writes a zero.
        let mut take = |role| {
            let is_sent = self.fields[cells.field(role)?].scope == FieldScope::Input;
            cells.take(role).filter(|_| is_change || !is_sent)
        };
        let is_given = |version: &Edn| !matches!(version, Edn::Int(..0)) && *version != Edn::Text(String::new());
        let expected = take(FieldRole::ExpectedVersion).filter(is_given);
        let returned = take(FieldRole::Version).filter(is_given);

        let is_whole = parsed.is_whole;
        for (index, (row, _)) in parsed.rows.iter_mut().enumerate() {
            let details = &mut parsed.details[index];
            match row.ending {
                None if is_change => {
                    details.extend(expected.clone().map(|version| ("version", version)));
                    let chosen = returned
                        .clone()
                        .filter(|version| !is_whole && !is_go_zero_value(version));
                    details.extend(chosen.map(|version| ("new_version", version)));
                }
                Some(Ending::Ok) if is_change => {
                    let version = returned.clone().filter(|version| !is_go_zero_value(version));
                    details.extend(version.map(|version| ("version", version)));
                }
                Some(Ending::Ok) => {
                    let version = returned.clone().or(expected.clone()).filter(|_| !is_absent(&row.value));
                    details.extend([("value", row.value.clone()), ("version", version.unwrap_or(Edn::Nil))]);
                }
                Some(Ending::Fail) if is_whole && expected.is_some() && is_rejection(row.error.as_deref()) => {
                    row.ending = Some(Ending::Ok);
                    row.error = None;
                    details.push(("swapped", Edn::Bool(false)));
                }
                _ => {}
            }
        }
    }

    /// Returns whether a successful delete found a value, with the field that says so. Records what else may say so.
    fn take_found(
        &mut self,
        end: &Row,
        stated: Option<ValueUse>,
        cells: &mut RowCells,
    ) -> Option<(Option<FieldId>, bool)> {
        if let Some((field, found)) = cells.found.take() {
            self.value_meanings.has_absent_deletes |= field.is_none();
            return Some((field, found));
        }
        match stated {
            Some(ValueUse::Existed) => Some((None, true)),
            Some(ValueUse::Count) => Some((None, as_found(&end.value)?)),
            Some(_) => None,
            None => {
                self.value_meanings.plain_delete.get_or_insert(end.at);
                if !matches!(end.value, Edn::Nil | Edn::List(_)) && !is_absent(&end.value) {
                    self.value_meanings.record_delete_value(end.at, &end.value);
                }
                None
            }
        }
    }

    /// Takes the result of a successful change.
    fn take_result(&mut self, parsed: &mut ParsedRow, function: &Function, cells: &mut RowCells) {
        let index = parsed.rows.len() - 1;
        let end = &parsed.rows[index].0;
        if end.ending != Some(Ending::Ok) || self.options.is_for_model {
            return;
        }
        let stated = self.options.mapping.value_use(&function.name);
        let (field, result) = match function.usual {
            "delete" => match self.take_found(end, stated, cells) {
                Some((field, found)) => (field, Edn::Bool(found)),
                None => return,
            },
            "put" | "write" | "append" | "add" => {
                let roles = [FieldRole::Output, FieldRole::Result, FieldRole::Expected];
                let is_value = |role: &FieldRole| {
                    cells
                        .get(*role)
                        .is_some_and(|value| !matches!(value, Edn::Nil | Edn::Bool(_)))
                };
                let Some(role) = roles.into_iter().find(is_value) else {
                    return;
                };
                (cells.field(role), cells.take(role).unwrap_or(Edn::Nil))
            }
            _ => return,
        };

        match stated {
            Some(value_use) if value_use.is_detail() => parsed.details[index].push((value_use.output_member(), result)),
            Some(_) => {}
            None => {
                let is_nested = field.is_some_and(|id| self.fields[id].scope != FieldScope::Row);
                self.unused
                    .record_result(end, function.usual, (field, &result), is_nested);
            }
        }
    }
}

fn is_absent(value: &Edn) -> bool {
    matches!(value, Edn::Nil) || *value == Edn::Text(String::new())
}

/// Returns true if an error says that the condition of a write did not hold.
fn is_rejection(error: Option<&str>) -> bool {
    error.is_some_and(|error| is_mismatch(&Edn::Text(error.to_owned())))
}
