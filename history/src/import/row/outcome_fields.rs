//! Finds the outcome of an operation among the fields of its row.

use super::{RowParser, outcome_word};
use crate::event::Ending;
use crate::import::edn::Edn;
use crate::import::edn::Position;
use crate::import::fields::{FieldScope, RowCells, is_go_zero_value};
use crate::import::functions::Function;
use crate::import::mapping::Section;
use crate::import::outcome::{
    OutcomeMeaning, OutcomeSignal, SignalSource, indicates_no_error, is_error, is_not_found, may_be_not_found_phrase,
    may_mean_missing,
};
use crate::import::reading::{Row, abbreviate, is_transaction, is_write, mapping_entry_name};
use crate::import::vocabulary::FieldRole;

impl RowParser<'_> {
    /// Sets the ending and the error of a completion, and returns the meaning of its signals.
    pub(super) fn set_outcome(
        &mut self,
        row: &mut Row,
        function: &Function,
        cells: &mut RowCells,
        has_end: bool,
    ) -> OutcomeMeaning {
        let mapping = &self.options.mapping;
        let is_stated = |signal: &OutcomeSignal| signal.mapped_meaning(&function.name, &self.fields, mapping).is_some();
        // Jepsen's `:type` is the outcome, whatever the error says.
        let jepsen_type = cells
            .signals
            .first()
            .filter(|first| self.fields[first.field].is_jepsen && first.source == SignalSource::Type);
        let jepsen_type =
            jepsen_type.filter(|_| self.fields.uses_only_jepsen_fields() && !cells.signals.iter().any(is_stated));
        let (meaning, cause) = match jepsen_type.and_then(|signal| outcome_word(&signal.word)) {
            Some(meaning) => {
                let error = cells.signals.iter().find(|signal| signal.source == SignalSource::Error);
                (meaning, error.map(|signal| abbreviate(&signal.word)))
            }
            None => {
                self.take_result_as_outcome(row.at, function, cells);
                self.add_outcome_in_output(function, cells);
                self.add_stated_outcomes(function, cells);
                let outputs = [FieldRole::Value, FieldRole::Output, FieldRole::Result];
                let has_empty_output = outputs
                    .into_iter()
                    .filter_map(|role| cells.get(role))
                    .all(is_go_zero_value);
                self.keep_unknown_types(function, cells);
                if function.usual == "delete" {
                    cells.found = self
                        .take_stated_found(function, cells)
                        .or_else(|| self.found_by_delete(cells));
                }
                let flags = cells
                    .signals
                    .iter()
                    .filter(|signal| signal.source == SignalSource::Flag);
                cells.flags = flags.map(|signal| (signal.field, signal.word.clone())).collect();
                let signals = std::mem::take(&mut cells.signals);
                let mapping = &self.options.mapping;
                let resolved =
                    self.outcomes
                        .resolve(row.at, (function, has_empty_output), signals, &self.fields, mapping);
                if has_end {
                    self.outcomes.record_end();
                }
                match has_end || resolved.is_explicit {
                    true => (resolved.meaning, resolved.cause.as_ref().map(abbreviate)),
                    false => (OutcomeMeaning::Info, None),
                }
            }
        };
        row.error = cause.filter(|_| meaning != OutcomeMeaning::Absent);
        row.ending = Some(match meaning {
            OutcomeMeaning::Ok | OutcomeMeaning::Absent => Ending::Ok,
            OutcomeMeaning::Mismatch if function.usual == "cas" && !self.options.is_for_model => {
                row.is_mismatch = true;
                Ending::Ok
            }
            OutcomeMeaning::Fail | OutcomeMeaning::Mismatch => Ending::Fail,
            OutcomeMeaning::Info | OutcomeMeaning::Invoke | OutcomeMeaning::Return => Ending::Info,
        });
        meaning
    }

    /// Turns the field `result` into a signal if it is the outcome of the operation, and not its output.
    pub(super) fn take_result_as_outcome(&mut self, at: Position, function: &Function, cells: &mut RowCells) {
        let (Some(field), Some(result)) = (cells.field(FieldRole::Result), cells.get(FieldRole::Result)) else {
            return;
        };
        let is_write = is_write(function.usual);
        let values = || {
            [FieldRole::Value, FieldRole::Output]
                .into_iter()
                .filter_map(|role| cells.get(role))
        };
        let has_column = values().next().is_some();
        // Next to a result that is no status, a zero is the value of a field that was never set.
        let is_set = |value: &Edn| *value != Edn::Nil && (!is_go_zero_value(value) || is_status_word(result));
        let has_own_value = values().any(|value| is_set(value) && !is_transaction(value) && value != result);
        if *result != Edn::Nil && !is_write && has_own_value && !self.options.is_for_model {
            self.result_as_outcome.get_or_insert(at);
        }
        let has_outcome = cells.signals.iter().any(|signal| {
            signal.source == SignalSource::Outcome
                || signal.source == SignalSource::Type && outcome_word(&signal.word).is_some()
        });
        let signal = OutcomeSignal {
            field,
            source: SignalSource::Outcome,
            word: result.clone(),
        };
        // This entry says that a result such as 0 is a real value, and not a missing key.
        let entry = || {
            format!(
                "{}: {}={}",
                function.name,
                self.fields[field].path,
                mapping_entry_name(result)
            )
        };
        let is_stated_value =
            || self.options.mapping.get(Section::Outcomes, &entry()) == Some(OutcomeMeaning::Ok.name());
        let is_outcome = match result {
            _ if !is_write && !has_own_value && may_mean_missing(result) && is_stated_value() => false,
            _ if signal
                .mapped_meaning(&function.name, &self.fields, &self.options.mapping)
                .is_some() =>
            {
                true
            }
            // Next to its outcome, a delete reports whether it found a value.
            Edn::Bool(_) if function.usual == "delete" && has_outcome => false,
            Edn::Bool(_) if self.options.is_for_model && (has_outcome || !is_write) => false,
            _ if outcome_word(result).is_some() => true,
            _ if Some(result) == cells.get(FieldRole::Value) => false,
            Edn::Text(_) if is_not_found(result) && (has_column || !has_outcome) => true,
            _ if has_outcome => return,
            Edn::Text(text) if function.usual == "append" && self.is_appended_value(text, cells) => false,
            // The response to a write is not a value of the object, but it may be a number such as a version.
            Edn::Text(_) if is_write => true,
            Edn::Int(number) if is_write => is_error(result) || *number == 0 && function.usual == "cas",
            Edn::Text(_) | Edn::Int(_) if has_column && self.result_as_outcome.is_some() => true,
            Edn::Text(text) => text.contains(' ') || has_column && is_error(result),
            _ => false,
        };
        if is_outcome {
            cells.take(FieldRole::Result);
            cells.signals.push(signal);
        } else if has_column && *result != Edn::Nil && !is_write && !has_own_value {
            self.result_as_value.get_or_insert((at, field));
        }
    }

    /// Adds a signal for each cell whose field and value the mapping names as an outcome, whatever its role is.
    fn add_stated_outcomes(&self, function: &Function, cells: &mut RowCells) {
        let mapping = &self.options.mapping;
        let roles = [
            FieldRole::Value,
            FieldRole::Output,
            FieldRole::Result,
            FieldRole::Expected,
        ];
        let values = roles.map(|role| cells.cell(role));
        let stated = values.into_iter().flatten().chain(cells.unused()).filter(|(id, word)| {
            mapping
                .outcome_in_field(&function.name, &self.fields[*id].path, word)
                .is_some()
                && cells.signals.iter().all(|signal| signal.field != *id)
        });
        let signals: Vec<_> = stated
            .map(|(field, word)| OutcomeSignal {
                field,
                source: SignalSource::Error,
                word: word.clone(),
            })
            .collect();
        // Of equal signals the first counts, and these entries are the most specific.
        cells.signals.splice(..0, signals);
    }

    /// Returns true if the result of an append looks like the new or the previous value of its key.
    fn is_appended_value(&self, result: &str, cells: &RowCells) -> bool {
        let word = Edn::Text(result.to_owned());
        let sent = cells.get(FieldRole::Input).or(cells.get(FieldRole::Value));
        let is_new = matches!(sent, Some(Edn::Text(part)) if !part.is_empty() && result.ends_with(part));
        (is_new || self.value_meanings.begins_with_appended(result)) && !is_error(&word) && !indicates_no_error(&word)
    }

    /// Adds a signal if a read has a word such as `NotFound` in place of its value, or a conditional write a boolean.
    pub(super) fn add_outcome_in_output(&mut self, function: &Function, cells: &mut RowCells) {
        match (
            function.usual,
            cells.field(FieldRole::Output).zip(cells.get(FieldRole::Output)),
        ) {
            _ if self.options.is_for_model => return,
            ("read" | "get" | "dequeue", _) => {}
            ("cas" | "acquire", Some((field, word @ Edn::Bool(_)))) => {
                let source = SignalSource::Outcome;
                let word = word.clone();
                cells.take(FieldRole::Output);
                return cells.signals.push(OutcomeSignal { field, source, word });
            }
            // A database returns the number of rows that it has changed.
            ("cas", Some((field, Edn::Int(0)))) if self.fields[field].scope == FieldScope::Row => {
                let source = SignalSource::Outcome;
                let word = Edn::Bool(false);
                return cells.signals.push(OutcomeSignal { field, source, word });
            }
            _ => return,
        }
        for role in [FieldRole::Value, FieldRole::Output] {
            let (Some(field), Some(word @ Edn::Text(text))) = (cells.field(role), cells.get(role)) else {
                continue;
            };
            let is_stated = || {
                self.options
                    .mapping
                    .outcome_of(&function.name, &self.fields[field].path, word)
                    .is_some()
            };
            if may_be_not_found_phrase(text) || is_stated() {
                let source = SignalSource::Error;
                let word = word.clone();
                cells.signals.push(OutcomeSignal { field, source, word });
            }
        }
    }
}

fn is_status_word(result: &Edn) -> bool {
    !matches!(result, Edn::Int(_)) && (indicates_no_error(result) || is_error(result) || is_not_found(result))
}
