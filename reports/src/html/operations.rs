//! Describes operations for the timeline: their labels, their keys and their complete values.

use std::fmt::Write as _;

use tribunal_history::{Ending, Operation, Value};

use crate::words;

/// Maximum length of a value in a label, in characters.
const BRIEF_CHARS_MAX: usize = 60;

/// Maximum number of elements of a list in a label.
const BRIEF_ELEMENTS_MAX: usize = 6;

/// Fields that are shown before all others, in this order.
const FIRST_FIELDS: [&str; 6] = ["key", "end", "if", "then", "else", "expect"];

/// What the model of a workload knows about an operation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Annotation {
    /// The request and its response in one line, as findings describe it.
    pub label: Option<String>,
    /// The model's state before and after the operation, in a valid order of the operations.
    pub states: Option<[String; 2]>,
}

/// Returns the request and the response in one line, for an operation that no model describes.
pub(crate) fn label(one: &Operation) -> String {
    let succeeded = one.ending == Ending::Ok;
    if let Some(steps) = transaction_steps(&one.output).or_else(|| transaction_steps(&one.input)) {
        let steps = steps
            .into_iter()
            .map(|[function, key, value]| match function.as_name() {
                Some("r" | "read") if succeeded => format!("r {} → {}", key_to_string(key), brief(value)),
                Some("r" | "read") => format!("r {}", key_to_string(key)),
                name => format!("{} {} {}", name.unwrap_or_default(), key_to_string(key), brief(value)),
            });
        return steps.collect::<Vec<_>>().join(", ");
    }
    if let Some(watches) = one.input.get("watches").and_then(Value::as_elements) {
        let watches: Vec<String> = watches.iter().map(format_watch_request).collect();
        let responses = one
            .output
            .get("responses")
            .and_then(Value::as_elements)
            .unwrap_or_default();
        let events = responses
            .iter()
            .filter_map(|response| response.get("events")?.as_elements());
        let events = words::plural(events.map(|events| events.len() as u64).sum(), "event");
        let received = if succeeded {
            format!(" → {events}")
        } else {
            String::new()
        };
        return format!("watch {}{received}", watches.join("; "));
    }
    let mut label = one.function.clone();
    match &format_lease_ids(&one.input) {
        Value::Null => {}
        input @ Value::Map(_) => label.extend(fields_in_reading_order(input).into_iter().map(
            |(name, value)| match name {
                "key" => format!(" {}", key_to_string(value)),
                "value" => format!(" {}", brief(value)),
                _ => format!(" {name} {}", brief(value)),
            },
        )),
        input => label.extend([" ", &brief(input)]),
    }
    match &one.output {
        Value::Null => label,
        output => format!("{label} → {}", brief(&format_lease_ids(output))),
    }
}

fn format_watch_request(request: &Value) -> String {
    let key = request.get("key").map(key_to_string).unwrap_or_default();
    let keys = match request.get("end").and_then(Value::as_text) {
        None => key,
        Some("\0") => format!("{key} and above"),
        Some(end) => format!("[{key}, {end})"),
    };
    match request.get("revision") {
        Some(revision) => format!("{keys} from revision {revision}"),
        None => keys,
    }
}

/// Returns a value in a few words: a long list is reduced to its length and its last elements.
pub fn brief(value: &Value) -> String {
    let text = match value.as_elements() {
        Some(all) if all.len() > BRIEF_ELEMENTS_MAX => {
            let last = all[all.len() - BRIEF_ELEMENTS_MAX / 2..].iter().map(Value::to_string);
            let count = words::plural(all.len() as u64, "element");
            format!("[… {}] ({count})", last.collect::<Vec<_>>().join(" "))
        }
        _ => value.to_string(),
    };
    words::ends(&text, BRIEF_CHARS_MAX)
}

/// Returns all of a value, with a line for each field and for each item of a list of maps or lists.
pub(crate) fn format_in_full(value: &Value) -> String {
    if !matches!(value, Value::Map(_)) && !is_nested(value) {
        return words::visible(&value.to_string());
    }
    let mut text = String::new();
    write_lines(&format_lease_ids(value), 0, &mut text);
    text.trim_start_matches('\n').to_owned()
}

fn write_lines(value: &Value, depth: usize, text: &mut String) {
    let items = value.as_elements().unwrap_or_default().iter().map(|item| (None, item));
    for (name, value) in fields_in_reading_order(value)
        .into_iter()
        .map(|(name, value)| (Some(name), value))
        .chain(items)
    {
        let head = name.map_or_else(|| "-".to_owned(), |name| words::visible(name) + ":");
        let _ = write!(text, "\n{:indent$}{head}", "", indent = 2 * depth);
        // Items of lists stay on one line each, unless they are long.
        let line = format_on_one_line(value);
        if depth < 6 && is_nested(value) && (name.is_some() || line.len() > 72) {
            write_lines(value, depth + 1, text);
        } else {
            let _ = write!(text, " {}", words::visible(&line));
        }
    }
}

/// Like `Display`, with fields in reading order.
fn format_on_one_line(value: &Value) -> String {
    match value {
        Value::Map(_) => {
            let fields = fields_in_reading_order(value)
                .into_iter()
                .map(|(name, value)| format!("{name}: {}", format_on_one_line(value)));
            format!("{{{}}}", fields.collect::<Vec<_>>().join(", "))
        }
        Value::List(items) => format!(
            "[{}]",
            items.iter().map(format_on_one_line).collect::<Vec<_>>().join(" ")
        ),
        _ => value.to_string(),
    }
}

/// Returns true if the value contains maps or lists.
fn is_nested(value: &Value) -> bool {
    let is_compound = |value: &Value| matches!(value, Value::Map(_) | Value::List(_));
    match value {
        Value::Map(fields) => fields.iter().any(|(_, value)| is_compound(value)),
        Value::List(items) => items.iter().any(is_compound),
        _ => false,
    }
}

/// Returns the fields of a map in the order in which people read them.
fn fields_in_reading_order(value: &Value) -> Vec<(&str, &Value)> {
    let Value::Map(fields) = value else { return Vec::new() };
    let mut fields: Vec<(&str, &Value)> = fields.iter().collect();
    fields.sort_by_key(|(name, _)| {
        FIRST_FIELDS
            .iter()
            .position(|first| first == name)
            .unwrap_or(usize::MAX)
    });
    fields
}

/// Converts lease ids to the format of etcdctl, which findings use as well.
fn format_lease_ids(value: &Value) -> Value {
    match value {
        Value::Map(fields) => {
            let fields = fields.iter().map(|(name, value)| match value {
                Value::Int(id) if name == "lease" => (name, Value::Literal(format!("{id:x}"))),
                value => (name, format_lease_ids(value)),
            });
            Value::Map(fields.collect())
        }
        Value::List(values) => Value::List(values.iter().map(format_lease_ids).collect()),
        value => value.clone(),
    }
}

/// Returns the steps of a transaction in Elle's format: function, key, value.
fn transaction_steps(value: &Value) -> Option<Vec<&[Value; 3]>> {
    let Value::List(steps) = value.get("txn").or_else(|| value.get("value")).unwrap_or(value) else {
        return None;
    };
    let steps: Option<Vec<_>> = steps.iter().map(parse_transaction_step).collect();
    steps.filter(|steps| !steps.is_empty())
}

fn parse_transaction_step(value: &Value) -> Option<&[Value; 3]> {
    let step: &[Value; 3] = value.as_elements()?.try_into().ok()?;
    let is_key = matches!(step[1], Value::Text(_) | Value::Int(_) | Value::Literal(_));
    (is_key && matches!(step[0].as_name(), Some("r" | "w" | "read" | "write" | "append"))).then_some(step)
}

/// A key that an operation accesses, and the end of the range that it starts, if it does.
pub(crate) type KeyAccess = (String, Option<String>);

/// Returns the keys in a request, at any depth.
pub(crate) fn accessed_keys(input: &Value) -> Vec<KeyAccess> {
    let access = |request: &Value| match parse_transaction_step(request) {
        Some([_, key, _]) => Some((key_to_string(key), None)),
        None => Some((
            key_to_string(request.get("key")?),
            request.get("end").map(key_to_string).filter(|end| !end.is_empty()),
        )),
    };
    keyed_requests(input).into_iter().filter_map(access).collect()
}

/// Returns the parts of a request that name a key, at any depth.
pub(crate) fn keyed_requests(input: &Value) -> Vec<&Value> {
    let mut found = Vec::new();
    let mut pending = vec![input];
    while let Some(value) = pending.pop() {
        match value {
            _ if parse_transaction_step(value).is_some() => found.push(value),
            Value::List(items) => pending.extend(items),
            Value::Map(fields) => {
                found.extend(value.get("key").map(|_| value));
                pending.extend(fields.iter().map(|(_, value)| value));
            }
            _ => {}
        }
    }
    found
}

fn key_to_string(key: &Value) -> String {
    key.as_text().map_or_else(|| key.to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(json: &str) -> Value {
        serde_json::from_str(json).expect("a value")
    }

    #[test]
    fn nested_txn_lists_keys_and_formats_as_if_then_else() {
        let txn = value(
            r#"{"else":[{"range":{"key":"k0","end":"k6"}}],"if":[{"key":"k5","lease":7587883}],
                "then":[{"txn":{"then":[{"put":{"key":"k9"}}]}}]}"#,
        );
        let mut keys = accessed_keys(&txn);
        keys.sort();
        let plain = |key: &str| (key.to_owned(), None);
        assert_eq!(
            keys,
            [("k0".to_owned(), Some("k6".to_owned())), plain("k5"), plain("k9")]
        );
        assert_eq!(
            format_in_full(&txn),
            "if:\n  - {key: k5, lease: 73c82b}\nthen:\n  - {txn: {then: [{put: {key: k9}}]}}\n\
             else:\n  - {range: {key: k0, end: k6}}"
        );
    }
}
