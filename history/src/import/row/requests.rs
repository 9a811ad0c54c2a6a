//! Completions that do not repeat their request, as in Porcupine's events.

use std::collections::BTreeMap;

use super::super::edn::Edn;
use super::super::fields::{RowCells, is_go_zero_value};
use super::super::functions::Function;
use super::super::outcome::OutcomeMeaning;
use super::super::reading::{Who, is_write};
use super::super::vocabulary::FieldRole;
use super::RowParser;

/// The invocations without a completion so far.
#[derive(Debug, Default)]
pub(super) struct OpenRequests {
    /// Each client's latest request, for completions whose ID matches none.
    latest: BTreeMap<Who, Option<u64>>,
    by_id: BTreeMap<(Option<u64>, Who), OpenRequest>,
    /// True if a completion has only an ID, which matches no single request.
    pub has_unmatched_completions: bool,
}

#[derive(Debug)]
pub(super) struct OpenRequest {
    pub function: Function,
    pub input: Edn,
}

impl OpenRequests {
    pub(crate) fn begin(&mut self, who: &Who, id: Option<u64>, request: OpenRequest) {
        self.latest.insert(who.clone(), id);
        self.by_id.insert((id, who.clone()), request);
    }

    /// Returns the client of the only open request with this ID.
    pub(crate) fn client_of(&self, id: u64) -> Option<Who> {
        let from = self.by_id.range((Some(id), Who::Number(0))..);
        let mut clients = from.map_while(|((other, who), _)| (*other == Some(id)).then_some(who));
        clients.next().filter(|_| clients.next().is_none()).cloned()
    }

    /// Returns true if the latest request of a client has no completion yet.
    pub(crate) fn is_waiting(&self, who: &Who) -> bool {
        let latest = self.latest.get(who);
        latest.is_some_and(|id| self.by_id.contains_key(&(*id, who.clone())))
    }

    /// Removes the request that a completion belongs to.
    pub(crate) fn end(&mut self, who: &Who, id: Option<u64>) -> Option<OpenRequest> {
        let by_id = self.by_id.remove(&(id, who.clone()));
        by_id.or_else(|| self.by_id.remove(&(*self.latest.get(who)?, who.clone())))
    }
}

impl RowParser<'_> {
    /// Returns the client of a completion that has only the ID of its request.
    pub(super) fn find_caller(&mut self, cells: &RowCells, ending: Option<OutcomeMeaning>) -> Option<Who> {
        let id = cells.request_id.filter(|_| cells.get(FieldRole::Function).is_none())?;
        let has_client = cells.get(FieldRole::Client).is_some();
        match ending? {
            // It may be a log line about the request, which is indeterminate without it too.
            OutcomeMeaning::Info => return None,
            OutcomeMeaning::Return => {}
            _ if has_client => return None,
            _ => {}
        }
        let caller = self.requests.client_of(id);
        self.requests.has_unmatched_completions |= caller.is_none() && !has_client;
        caller
    }

    /// Gives a completion the condition of its invocation. A value that does not repeat that of a change is its result.
    pub(super) fn continue_request(&self, request: OpenRequest, function: &mut Function, cells: &mut RowCells) {
        let is_conditional_put =
            request.function.usual == "cas" && request.function.name != "cas" && !self.options.is_for_model;
        *function = request.function;
        if is_conditional_put {
            _ = [FieldRole::Value, FieldRole::Input, FieldRole::Expected].map(|role| cells.take(role));
        }
        // Go writes a zero for an argument that the completion does not repeat.
        let is_unset = cells.get(FieldRole::Value).is_some_and(is_go_zero_value);
        if is_unset && matches!(function.usual, "put" | "write" | "enqueue") && !self.options.is_for_model {
            cells.take(FieldRole::Value);
        }
        let returns_values = matches!(function.usual, "append" | "add") && !self.options.is_for_model;
        let is_result = |value: &Edn| matches!(value, Edn::Bool(_)) || returns_values && *value != Edn::Nil;
        if is_write(function.usual)
            && cells.get(FieldRole::Output).is_none()
            && cells
                .get(FieldRole::Value)
                .is_some_and(|value| *value != request.input && is_result(value))
            && let (Some(field), Some(value)) = (cells.field(FieldRole::Value), cells.take(FieldRole::Value))
        {
            cells.set(FieldRole::Output, field, value);
        }
    }
}

/// Gives the fields of a Porcupine `Event` the names that they have in an `Operation`. Its `Kind` is false for a call and
/// true for a return, and its `Value` is the input or the output.
pub(super) fn rename_porcupine_event(pairs: &mut [(Edn, Edn)]) {
    let position = |wanted: &str| {
        pairs
            .iter()
            .position(|(name, _)| matches!(name, Edn::Text(name) if name == wanted))
    };
    let Some((kind, (value, _))) =
        position("Kind").and_then(|kind| Some((kind, position("Value").zip(position("Id"))?)))
    else {
        return;
    };
    let (word, name) = match pairs[kind].1 {
        Edn::Bool(false) => ("call", "Input"),
        Edn::Bool(true) => ("return", "Output"),
        _ => return,
    };
    pairs[kind].1 = Edn::Text(word.to_owned());
    pairs[value].0 = Edn::Text(name.to_owned());
}
