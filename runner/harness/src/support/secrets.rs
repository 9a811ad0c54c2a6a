//! Removes the marked secrets from an event before it enters a history.

use tribunal_history::{Event, Value};
use tribunal_secrets::{has_marks, hide_in_data, hide_in_place};

/// Returns an event without secrets. Inputs and outputs change alike, so a read still returns what was written.
pub fn without_secrets(mut event: Event) -> Event {
    if !has_marks() {
        return event;
    }

    match &mut event {
        Event::Invoke(invocation) => invocation.input = hidden_value(&invocation.input),
        Event::Ok(end) | Event::Fail(end) | Event::Info(end) => {
            end.output = hidden_value(&end.output);
            if let Some(cause) = &mut end.cause {
                hide_in_place(&mut cause.text);
            }
        }
        Event::Nemesis(action) => hide_in_place(&mut action.detail),
        Event::Node(change) => hide_in_place(&mut change.detail),
        _ => {}
    }
    event
}

fn hidden_value(value: &Value) -> Value {
    match value {
        Value::Text(text) => Value::Text(hide_in_data(text).into_owned()),
        Value::List(items) => Value::List(items.iter().map(hidden_value).collect()),
        Value::Set(items) => Value::set(items.iter().map(hidden_value)),
        Value::Map(fields) => {
            let fields = fields
                .iter()
                .map(|(name, value)| (hide_in_data(name).into_owned(), hidden_value(value)));
            Value::Map(fields.collect())
        }
        other => other.clone(),
    }
}
