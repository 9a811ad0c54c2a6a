//! Results that a recorder has stored as its client library returned them, such as `true` from a Redis `SET`.

use std::collections::{BTreeMap, BTreeSet};

use crate::event::{Cause, CauseCode, Event};
use crate::id::ProcessId;
use crate::operation::SESSION_FIELD;
use crate::value::Value;

/// The functions whose results are converted.
const CHANGES: [&str; 10] = [
    "write", "put", "append", "add", "insert", "enqueue", "delete", "cas", "acquire", "release",
];

/// The members of inputs that the built-in specifications of these functions read.
pub(super) const USUAL_INPUTS: [&str; 4] = ["key", "value", "expect", SESSION_FIELD];

/// Most other members that are named.
const OTHER_INPUTS_MAX: usize = 16;

/// Converts the events of one history to the forms of the built-in specifications. Those forms stay as they are.
#[derive(Debug, Default)]
pub(super) struct ClientResults {
    open: BTreeMap<ProcessId, &'static str>,
    /// The functions that returned something other than an acknowledgment.
    dropped: BTreeSet<&'static str>,
    other_inputs: BTreeSet<String>,
    /// True if an event shows that the history is that of a run, or of another kind of service.
    has_other_events: bool,
}

impl ClientResults {
    pub(crate) fn convert(&mut self, mut event: Event) -> Event {
        match &mut event {
            Event::Invoke(call) => {
                self.open.extend(
                    CHANGES
                        .into_iter()
                        .find(|name| *name == call.function)
                        .map(|name| (call.process, name)),
                );
                let is_plain =
                    self.open.contains_key(&call.process) || matches!(call.function.as_str(), "read" | "get");
                self.has_other_events |= !is_plain;
                if let Value::Map(fields) = &mut call.input
                    && is_plain
                {
                    if let Some(Value::Int(key)) = fields.get("key") {
                        fields.insert("key", Value::Text(key.to_string()));
                    }
                    for (name, _) in fields.iter().filter(|(name, _)| !USUAL_INPUTS.contains(name)) {
                        if self.other_inputs.len() < OTHER_INPUTS_MAX && !self.other_inputs.contains(name) {
                            self.other_inputs.insert(name.to_owned());
                        }
                    }
                }
            }
            Event::Fail(end) | Event::Info(end) => _ = self.open.remove(&end.process),
            Event::Ok(end) => {
                let Some(function) = self.open.remove(&end.process) else {
                    return event;
                };
                let is_lock = matches!(function, "acquire" | "release");
                end.output = match (function, &end.output) {
                    ("cas", Value::Bool(swapped)) => Value::map([("swapped", (*swapped).into())]),
                    ("cas", Value::Int(count @ (0 | 1))) => Value::map([("swapped", (*count == 1).into())]),
                    ("cas", _) | (_, Value::Null) => return event,
                    (_, Value::Int(_) | Value::Map(_)) if is_lock => return event,
                    ("put" | "delete", Value::Map(_)) => return event,
                    // It may mean that nothing was done, or that there was no value before.
                    (_, Value::Bool(false)) if function != "delete" => {
                        let mut end = end.clone();
                        end.output = Value::Null;
                        end.cause = Some(Cause {
                            code: CauseCode::Unknown,
                            text: "it returned false".to_owned(),
                        });
                        self.dropped.insert(function);
                        return Event::Info(end);
                    }
                    (_, output) => {
                        let is_acknowledgment = *output == Value::Bool(true)
                            || output.as_text().is_some_and(|text| text.eq_ignore_ascii_case("ok"));
                        self.dropped
                            .extend((!is_acknowledgment || function == "delete").then_some(function));
                        Value::Null
                    }
                };
            }
            _ => self.has_other_events = true,
        }
        event
    }

    /// Returns true if a recorder's inputs have members that no specification reads.
    pub(crate) fn has_other_inputs(&self) -> bool {
        !self.other_inputs.is_empty() && !self.has_other_events
    }

    /// Returns a phrase for each of those members, and for each function whose results were dropped.
    pub(crate) fn unchecked(&self) -> impl Iterator<Item = String> {
        let inputs = self.other_inputs.iter().filter(|_| self.has_other_inputs());
        let results = self.dropped.iter().map(|function| format!("the results of {function}"));
        inputs.map(|name| format!("the input {name:?}")).chain(results)
    }
}
