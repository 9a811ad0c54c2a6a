//! Finds the input and the output of an operation among the cells of its row.

use super::RowParser;
use crate::event::Ending;
use crate::import::ambiguity::{Ambiguity, Effect};
use crate::import::cell::parse_list;
use crate::import::edn::Edn;
use crate::import::fields::{FieldId, FieldScope, RowCells, is_go_zero_value};
use crate::import::functions::Function;
use crate::import::mapping::Section;
use crate::import::outcome::{OutcomeMeaning, indicates_no_error};
use crate::import::reading::{
    Row, RowError, ValueUse, Who, abbreviate, is_transaction, is_write, needs_input, pad_read_steps, strip_read_results,
};
use crate::import::vocabulary::FieldRole;

/// The roles of the fields that may have the result of a read.
const OUTPUTS: [FieldRole; 3] = [FieldRole::Value, FieldRole::Output, FieldRole::Result];

impl RowParser<'_> {
    /// Sets the values of a whole operation. Returns true if it has only one, and it is up to a model whether that is
    /// the input or the output.
    pub(super) fn set_values(
        &mut self,
        begin: &mut Row,
        end: &mut Row,
        (function, meaning): (&Function, OutcomeMeaning),
        cells: &mut RowCells,
    ) -> Result<bool, RowError> {
        if cells.is_log {
            (begin.value, end.value) = self.take_log_request_and_response(end, function, cells);
            return Ok(false);
        }

        let is_write = is_write(function.usual);
        let is_for_model = self.options.is_for_model;
        let recorded = is_for_model.then(|| self.take_model_output(function, cells)).flatten();
        let has_one_value = is_for_model && recorded.is_none() && cells.get(FieldRole::Input).is_none();
        let returned = match recorded {
            _ if has_one_value => cells.get(FieldRole::Value).cloned(),
            None if !is_write => self.take_output(end, function, cells),
            recorded => recorded,
        };
        let is_missing = !is_write && returned.is_none() && meaning == OutcomeMeaning::Ok && !is_for_model;
        end.value = pad_read_steps(
            returned
                .filter(|_| meaning != OutcomeMeaning::Absent)
                .unwrap_or(Edn::Nil),
        );
        if is_transaction(&end.value) {
            begin.value = strip_read_results(&end.value);
            return Ok(false);
        }
        self.separate_total(begin.at, function, cells);
        let input = self.take_input(begin, function, cells)?;
        let is_pair = matches!(&input, Some(Edn::List(pair)) if pair.len() == 2);
        if is_missing
            || input.is_none() && needs_input(function.usual)
            || function.usual == "cas" && !is_pair && !is_for_model
        {
            self.record_missing_value_ambiguity(begin, cells);
        }
        begin.value = input.unwrap_or(Edn::Nil);
        if is_write && !is_for_model {
            end.value = begin.value.clone();
        }
        Ok(has_one_value)
    }

    /// Takes the request and the response of an operation on a log, with the fields of Tribunal's own histories.
    pub(super) fn take_log_request_and_response(
        &mut self,
        row: &Row,
        function: &Function,
        cells: &mut RowCells,
    ) -> (Edn, Edn) {
        let has_value_field = [FieldRole::Value, FieldRole::Output, FieldRole::Result]
            .into_iter()
            .any(|role| cells.get(role).is_some());
        let mut take = |roles: &[FieldRole]| {
            let mut values = roles.iter().filter_map(|role| cells.take(*role));
            values.find(|value| *value != Edn::Nil).unwrap_or(Edn::Nil)
        };
        let field = |name: &str, value| Edn::Map(vec![(Edn::Text(name.to_owned()), value)]);

        let (values, is_complete) = match function.name.as_str() {
            "send" => {
                let message = take(&[FieldRole::Input, FieldRole::Value]);
                let offset = take(&[FieldRole::Offset, FieldRole::Output, FieldRole::Result]);
                let is_complete = offset != Edn::Nil;
                ((field("message", message), field("offset", offset)), is_complete)
            }
            "poll" | "consume" => {
                let offset = take(&[FieldRole::Offset, FieldRole::Input]);
                let (from, messages) = match take(&[FieldRole::Output, FieldRole::Value, FieldRole::Result]) {
                    messages @ (Edn::Nil | Edn::List(_) | Edn::Map(_)) => (offset, messages),
                    Edn::Text(text) if text.is_empty() => (offset, Edn::Nil),
                    // Next to a single message, the offset is that of the message.
                    message => (Edn::Nil, Edn::List(vec![Edn::List(vec![offset, message])])),
                };
                let is_complete = messages != Edn::Nil
                    || has_value_field
                        && !cells
                            .unknown
                            .iter()
                            .any(|(_, value)| matches!(value, Edn::List(_) | Edn::Map(_)));
                ((field("offsets", from), field("messages", messages)), is_complete)
            }
            _ => {
                let offsets = field(
                    "offsets",
                    take(&[FieldRole::Offset, FieldRole::Value, FieldRole::Output]),
                );
                ((offsets.clone(), offsets), true)
            }
        };

        if !is_complete && row.ending == Some(Ending::Ok) {
            self.record_missing_value_ambiguity(row, cells);
        }
        values
    }

    /// Takes the value that a read returned; `None` if no field has it.
    pub(super) fn take_output(&mut self, end: &Row, function: &Function, cells: &mut RowCells) -> Option<Edn> {
        let mapping = &self.options.mapping;
        let (field, output) = match mapping.field_in_function(&function.name, FieldRole::Output) {
            Some(path) => {
                let stated = cells.take_field(|id| self.fields[id].path == path).unzip();
                _ = OUTPUTS.map(|role| cells.take(role));
                (stated.0, Some(stated.1.unwrap_or(Edn::Nil)))
            }
            None => self.take_likely_output(end, function, cells).unzip(),
        };
        cells.output = field;
        match mapping.value_use(&function.name) {
            Some(ValueUse::List) => output.map(parse_list),
            _ => output,
        }
    }

    /// Takes the first output that is set, since Go also writes the fields that a function does not use.
    fn take_likely_output(&mut self, end: &Row, function: &Function, cells: &mut RowCells) -> Option<(FieldId, Edn)> {
        let candidates = || OUTPUTS.into_iter().filter_map(|role| Some((role, cells.cell(role)?)));
        let has_value = cells.get(FieldRole::Value).is_some_and(|value| *value != Edn::Nil);
        let (role, (field, output)) = candidates().min_by_key(|(role, (id, value))| match value {
            Edn::Nil => 4,
            Edn::Bool(_) | Edn::Text(_) if *role != FieldRole::Value && has_value && is_status(value) => 3,
            _ if is_go_zero_value(value) => 2,
            _ => usize::from(!self.fields[*id].is_stated),
        })?;

        if end.ending == Some(Ending::Ok) && !self.options.is_for_model {
            let unused = cells.unused().filter(|(id, _)| !self.fields[*id].is_stated);
            let all = candidates().map(|(_, cell)| cell).chain(unused);
            let row = (end.at, function.name.as_str());
            self.unused.values.record_read(row, (field, output), all);

            let is_inferred_value = role == FieldRole::Value && !self.fields[field].is_stated;
            if let Some((id, other)) = cells.cell(FieldRole::Output).filter(|_| is_inferred_value)
                && is_go_zero_value(other)
                && !is_go_zero_value(output)
            {
                self.unused.values.record_empty_output(row, id);
            }
        }
        let output = cells.take(role)?;
        // Otherwise it would be taken for the argument of the read.
        cells.take(FieldRole::Value);
        Some((field, output))
    }

    /// Takes the value that the operation sent to the store; `None` if no field has it.
    pub(super) fn take_input(
        &mut self,
        row: &Row,
        function: &Function,
        cells: &mut RowCells,
    ) -> Result<Option<Edn>, RowError> {
        let is_nested = cells
            .field(FieldRole::Input)
            .is_some_and(|id| self.fields[id].scope == FieldScope::Input);
        // Go writes every field of a struct, including those that a function does not use.
        let has_value = cells
            .get(FieldRole::Value)
            .is_some_and(|value| !is_go_zero_value(value));
        let is_unused = |input: &Edn| {
            let is_empty = *input == Edn::Text(String::new());
            match (is_write(function.usual), self.options.is_for_model) {
                _ if *input == Edn::Nil => true,
                (true, _) => is_empty && has_value,
                (false, true) => is_nested && is_empty,
                (false, false) => {
                    is_nested || is_empty || *input == Edn::Int(0) && matches!(function.usual, "read" | "get")
                }
            }
        };
        let stated = self.options.mapping.field_in_function(&function.name, FieldRole::Input);
        let stated = stated.and_then(|path| cells.take_field(|id| self.fields[id].path == path));
        let input = cells.take(FieldRole::Input).filter(|input| !is_unused(input));
        let input = stated.map(|(_, input)| input).or(input);
        if let ("read" | "get", Some(input), None) = (function.usual, &input, &row.key)
            && !is_transaction(input)
            && !self.options.is_for_model
        {
            let what = format!(
                "the read has the argument {}: if that names the object, put it in a \"key\" field",
                abbreviate(input)
            );
            return self.reject_row(row.at, cells, &what);
        }
        let value = input.or_else(|| cells.take(FieldRole::Value));
        let value = take_arguments(function, value, cells);
        let value = value.or_else(|| self.take_unknown_fields(cells, FieldScope::Input));
        if function.usual != "cas" {
            let value = self.with_default_amount(value, (row, function), cells);
            if value.is_none() && needs_input(function.usual) {
                self.value_meanings.record_absent(row, function, FieldRole::Input);
            }
            return Ok(value);
        }
        // A compare-and-set that expects nothing creates its key.
        let is_single = value
            .as_ref()
            .is_some_and(|value| !matches!(value, Edn::Nil | Edn::List(_)));
        let expected = cells
            .take(FieldRole::Expected)
            .or((cells.null_condition.is_some() && is_single).then_some(Edn::Nil));
        if expected.is_none() && is_single {
            self.value_meanings.record_absent(row, function, FieldRole::Expected);
        }
        Ok(match expected {
            Some(expected) => Some(Edn::List(vec![expected, value.unwrap_or(Edn::Nil)])),
            None => value,
        })
    }

    /// Takes the output for a model, if the row has a field for it.
    pub(super) fn take_model_output(&mut self, function: &Function, cells: &mut RowCells) -> Option<Edn> {
        let outputs = [FieldRole::Output, FieldRole::Result].map(|role| cells.take(role));
        let output = outputs.into_iter().flatten().min_by_key(|output| *output == Edn::Nil);
        match output.or_else(|| self.take_unknown_fields(cells, FieldScope::Output)) {
            // The value of a read is its output, even next to an empty column.
            Some(Edn::Nil) if matches!(function.usual, "read" | "get" | "dequeue") => None,
            output => output,
        }
    }

    /// For a model, takes the unknown fields of a nested input or output as one map.
    fn take_unknown_fields(&mut self, cells: &mut RowCells, scope: FieldScope) -> Option<Edn> {
        if !self.options.is_for_model {
            return None;
        }
        let gathered = cells.unknown.extract_if(.., |(id, _)| self.fields[*id].scope == scope);
        let name = |id: FieldId| Edn::Text(self.fields[id].path.rsplit('.').next().unwrap_or_default().to_owned());
        let pairs: Vec<(Edn, Edn)> = gathered.map(|(id, value)| (name(id), value)).collect();
        (!pairs.is_empty()).then_some(Edn::Map(pairs))
    }

    /// Asks for the role of the unknown fields in a row that lacks a value.
    pub(super) fn record_missing_value_ambiguity(&mut self, row: &Row, cells: &RowCells) {
        let other_role = if cells.is_log {
            FieldRole::Offset
        } else {
            FieldRole::Expected
        };
        for (id, _) in cells.unknown.iter().filter(|_| row.who != Who::Nemesis) {
            let name = &self.fields[*id].path;
            if self.questions.iter().all(|question| question.name != *name) {
                let problem = format!("the operation has no value, but has the unknown field {name:?}");
                let roles = [FieldRole::Value, FieldRole::Output, other_role, FieldRole::Ignore].map(FieldRole::name);
                let question = Ambiguity::new(row.at, (Section::Fields, name), None, problem);
                self.questions.push(question.or(Effect::Changes, roles));
            }
        }
    }
}

/// Returns `value`, or else the numbered arguments that the function has. If more are set, all become unknown fields.
fn take_arguments(function: &Function, value: Option<Edn>, cells: &mut RowCells) -> Option<Edn> {
    let count = match function.usual {
        _ if value.is_some() => 0,
        "cas" => 2,
        usual => usize::from(needs_input(usual)),
    };
    let mut arguments = std::mem::take(&mut cells.arguments);
    if arguments.len() < count || !arguments[count..].iter().all(|(_, rest)| is_go_zero_value(rest)) {
        cells.unknown.append(&mut arguments);
        return value;
    }
    let mut values: Vec<Edn> = arguments.drain(..count).map(|(_, value)| value).collect();
    match count {
        0 => value,
        1 => values.pop(),
        _ => Some(Edn::List(values)),
    }
}

fn is_status(value: &Edn) -> bool {
    matches!(value, Edn::Bool(_)) || indicates_no_error(value)
}
