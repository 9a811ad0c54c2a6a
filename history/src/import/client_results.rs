//! Results that a recorder has stored as its client library returned them, such as `true` from a Redis `SET`.

use std::collections::{BTreeMap, BTreeSet};

use crate::event::{Cause, CauseCode, Event};
use crate::id::ProcessId;
use crate::value::Value;

/// The functions whose results are converted.
const CHANGES: [&str; 10] = [
    "write", "put", "append", "add", "insert", "enqueue", "delete", "cas", "acquire", "release",
];

/// Converts the events of one history to the forms of the built-in specifications. Those forms stay as they are.
#[derive(Debug, Default)]
pub(super) struct ClientResults {
    open: BTreeMap<ProcessId, &'static str>,
    /// The functions that returned something other than an acknowledgment.
    dropped: BTreeSet<&'static str>,
}

impl ClientResults {
    pub fn convert(&mut self, mut event: Event) -> Event {
        match &mut event {
            Event::Invoke(call) => {
                self.open.extend(
                    CHANGES
                        .into_iter()
                        .find(|name| *name == call.function)
                        .map(|name| (call.process, name)),
                );
                if let Value::Map(fields) = &mut call.input
                    && let Some(Value::Int(key)) = fields.get("key")
                    && (self.open.contains_key(&call.process) || matches!(call.function.as_str(), "read" | "get"))
                {
                    fields.insert("key", Value::Text(key.to_string()));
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
            _ => {}
        }
        event
    }

    /// Returns a phrase for each function whose results were dropped.
    pub fn unchecked(&self) -> impl Iterator<Item = String> {
        self.dropped.iter().map(|function| format!("the results of {function}"))
    }
}
