//! Converts watches of the robustness tests to the form of the workload `watch`.

use super::error::ReportError;
use super::wire::{WatchEvent, WatchRequest, WatchResponse};
use super::{Client, RecordedOperation, RecordedOutcome, prefix_end, value_or_hash};
use crate::fields::Fields;
use crate::value::Value;

impl WatchEvent {
    /// Converts an event to the flat form. Until 2023, it contained an operation.
    pub(crate) fn into_flat_form(mut self) -> Self {
        if let Some(op) = self.op.take() {
            self.r#type = op.r#type;
            self.key = op.key;
            self.value = op.value;
        }
        self
    }
}

/// Converts a watch with all its responses to one operation, on its own stream.
pub(super) fn convert_watch(
    client: Client,
    request: WatchRequest,
    responses: Vec<WatchResponse>,
) -> Result<RecordedOperation, ReportError> {
    let times = || responses.iter().map(|response| response.time);
    let call = times().min().unwrap_or(0);
    let end = times().max().unwrap_or(0);
    // A watch without a revision starts at the one at which it is created, which is not recorded. It cannot have missed
    // anything before its first event.
    let first = responses.iter().find_map(|response| match &response.events {
        Some(events) if !events.is_empty() => Some(events[0].revision - 1),
        _ => response.is_progress_notify.then_some(response.revision),
    });
    let mut events = responses.iter().flat_map(|response| response.events.iter().flatten());
    let has_previous_values = request.with_prev_kv && events.any(|event| event.is_create.is_some());
    let mut recorded = vec![Value::map([
        ("watch", 1.into()),
        ("revision", first.unwrap_or(0).into()),
        ("created", true.into()),
    ])];
    for response in responses {
        let mut fields = Fields::from_iter([("watch", Value::Int(1)), ("revision", response.revision.into())]);
        let events: Vec<Value> = response
            .events
            .into_iter()
            .flatten()
            .map(convert_watch_event)
            .collect::<Result<_, _>>()?;
        if !events.is_empty() {
            fields.insert("events", Value::List(events));
        } else if !response.is_progress_notify {
            // The end of the watch, or an error.
            continue;
        }
        recorded.push(Value::Map(fields));
    }
    let end_of_range = if request.with_prefix {
        match prefix_end(&request.key) {
            end if end.is_empty() => "\0".to_owned(),
            end => end,
        }
    } else {
        String::new()
    };
    let mut watch = Fields::from_iter([
        ("key", Value::from(request.key)),
        ("end", end_of_range.into()),
        ("revision", request.revision.into()),
    ]);
    if has_previous_values {
        watch.insert("prev", true.into());
    }
    Ok(RecordedOperation {
        client,
        call,
        end,
        function: "watch",
        input: Value::map([("watches", Value::List(vec![Value::Map(watch)]))]),
        ended: RecordedOutcome::Ok {
            output: Value::map([("responses", Value::List(recorded))]),
            revision: None,
        },
    })
}

fn convert_watch_event(event: WatchEvent) -> Result<Value, ReportError> {
    let event = event.into_flat_form();
    let key = Value::from(event.key.as_str());
    let mut fields = match event.r#type.as_str() {
        "put-operation" | "put" => {
            let [created, version] = if event.is_create == Some(true) {
                [event.revision, 1]
            } else {
                [0, 0]
            };
            let kv = vec![
                key.clone(),
                value_or_hash(event.value),
                created.into(),
                event.revision.into(),
                version.into(),
                0.into(),
            ];
            Fields::from_iter([("put", Value::List(kv))])
        }
        "delete-operation" | "delete" => {
            Fields::from_iter([("delete", Value::List(vec![key.clone(), event.revision.into()]))])
        }
        other => return Err(ReportError::UnknownEventType(other.to_owned())),
    };
    if let Some(before) = event.prev_value {
        let unknown = || Value::Int(0);
        let kv = vec![
            key,
            value_or_hash(before.value),
            unknown(),
            before.mod_revision.into(),
            before.version.into(),
            unknown(),
        ];
        fields.insert("prev", Value::List(kv));
    }
    Ok(Value::Map(fields))
}
