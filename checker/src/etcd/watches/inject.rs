//! The errors that measure the sensitivity of a history of watches.
//!
//! Each one picks an acknowledged change, and alters its events in every watch that received them. If no watch did, the
//! error goes unnoticed, as it would have in the run.

use tribunal_history::{Operation, Value};

use crate::spec::fields::as_list;
use crate::synthetic::sensitivity::Mutation;
use crate::synthetic::sensitivity::windows::{self, Injection};

/// All errors.
pub(super) const ALL: [Injection; 3] = [
    (Mutation::StaleRead, |window| {
        replace_put_events(window, |event| vec![with_old_value(event)])
    }),
    (Mutation::LostAcknowledgement, |window| {
        replace_put_events(window, |_| Vec::new())
    }),
    (Mutation::DuplicatedEffect, |window| {
        replace_put_events(window, |event| vec![event.clone(), event])
    }),
];

/// Replaces each put event of one acknowledged revision.
fn replace_put_events(window: &mut [Operation], replace: fn(Value) -> Vec<Value>) -> Option<()> {
    let revision = window[windows::find_injection_site(window, is_successful_put)?]
        .revision?
        .0;
    let is_chosen =
        |event: &Value| event.get("put").and_then(as_list).and_then(|kv| kv.get(3)) == Some(&revision.into());
    for stream in window.iter_mut().filter(|operation| operation.function == "watch") {
        edit_list(&mut stream.output, "responses", &|mut response| {
            edit_list(&mut response, "events", &|event| {
                if is_chosen(&event) { replace(event) } else { vec![event] }
            });
            let is_emptied = response
                .get("events")
                .and_then(as_list)
                .is_some_and(<[Value]>::is_empty);
            if is_emptied { Vec::new() } else { vec![response] }
        });
    }
    Some(())
}

/// Returns true if a successful operation put a key.
fn is_successful_put(operation: &Operation) -> bool {
    let succeeded = operation.output.get("succeeded") == Some(&true.into());
    let mut then = operation.input.get("then").and_then(as_list).into_iter().flatten();
    operation.function == "put" || succeeded && then.any(|request| request.get("put").is_some())
}

/// Replaces each element of the list in a field.
fn edit_list(map: &mut Value, name: &str, replace: &dyn Fn(Value) -> Vec<Value>) {
    if let Value::Map(fields) = map
        && let Some(Value::List(elements)) = fields.remove(name)
    {
        fields.insert(name, Value::List(elements.into_iter().flat_map(replace).collect()));
    }
}

/// Gives a put event the previous value of its key, or an empty one if the event has none.
fn with_old_value(mut event: Value) -> Value {
    let old = event.get("prev").and_then(as_list).and_then(|kv| kv.get(1)).cloned();
    if let Value::Map(fields) = &mut event
        && let Some(Value::List(mut kv)) = fields.remove("put")
    {
        kv[1] = old.unwrap_or_else(|| "".into());
        fields.insert("put", Value::List(kv));
    }
    event
}
