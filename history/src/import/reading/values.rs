//! Inputs and outputs of rows, in the form that specifications read.
//!
//! | `:f` | input | output when ok |
//! |---|---|---|
//! | `:cas` with `[a b]` | `{"expect":a,"value":b}` | `{"swapped":true}` |
//! | `:read`, `:get`, `:dequeue`, `:generate` and others | null | the value |
//! | `:write`, `:put`, `:append`, `:add`, `:insert`, `:enqueue`, `:transfer` | `{"value":v}`, or null | null |
//! | `:acquire`, `:release`, `:delete` | `{"value":v}`, or null | null, or the token that a lock returned |
//!
//! with `"key"` in the input if there is one.

use super::super::edn::{Edn, Reader};
use super::{Row, RowError, abbreviate, row_error};
use crate::fields::Fields;
use crate::value::{Value, reads_as_another};

/// Functions that change an object and return no value of it, except `cas`.
pub(in super::super) const WRITES: [&str; 11] = [
    "write",
    "put",
    "append",
    "add",
    "insert",
    "enqueue",
    "acquire",
    "release",
    "delete",
    "transfer",
    "broadcast",
];

/// Functions of logs that have messages or offsets.
pub(crate) const LOG_FUNCTIONS: [&str; 5] = ["send", "poll", "consume", "commit_offsets", "list_committed_offsets"];

/// Functions that need a value.
const NEED_INPUT: [&str; 8] = [
    "write",
    "put",
    "append",
    "add",
    "insert",
    "enqueue",
    "transfer",
    "broadcast",
];

/// Returns true if the result of the function is not a value of the object.
pub(in super::super) fn is_write(function: &str) -> bool {
    WRITES.contains(&function) || function == "cas"
}

/// Returns true if the function carries a value to the store.
pub(in super::super) fn needs_input(function: &str) -> bool {
    NEED_INPUT.contains(&function)
}

/// Returns true if a value is a list of steps such as `[:append :x 1]`, `["r", "y", null]` and `[:r :y]`.
pub(in super::super) fn is_transaction(value: &Edn) -> bool {
    let is_step = |step: &Edn| {
        let Edn::List(parts) = step else { return false };
        let (Some(Edn::Keyword(name) | Edn::Text(name)), count) = (parts.first(), parts.len()) else {
            return false;
        };
        let name = name.trim_start_matches(':');
        match count {
            2 => matches!(name, "r" | "read"),
            3 => matches!(parts[0], Edn::Keyword(_)) || matches!(name, "r" | "w" | "append" | "read" | "write"),
            _ => false,
        }
    };
    matches!(value, Edn::List(steps) if !steps.is_empty() && steps.iter().all(is_step))
}

/// Returns the value, with `[:r :x]` in a transaction changed to `[:r :x nil]`.
pub(in super::super) fn pad_read_steps(mut value: Edn) -> Edn {
    if is_transaction(&value)
        && let Edn::List(steps) = &mut value
    {
        for step in steps {
            if let Edn::List(parts) = step {
                parts.resize(3, Edn::Nil);
            }
        }
    }
    value
}

/// Converts a value of JSON, which has only one kind of number: `1.0` is `1`.
pub(in super::super) fn normalize_json_numbers(value: Edn) -> Edn {
    /// Limit up to which a floating-point number represents every integer exactly.
    const WHOLE_MAX: f64 = 9_007_199_254_740_992.0;
    match value {
        Edn::Other(text) => match text.parse::<f64>() {
            Ok(number) if number.fract() == 0.0 && number.abs() < WHOLE_MAX => Edn::Int(number as i64),
            _ => Edn::Other(text),
        },
        Edn::List(list) => Edn::List(list.into_iter().map(normalize_json_numbers).collect()),
        Edn::Map(pairs) => Edn::Map(
            pairs
                .into_iter()
                .map(|(name, value)| (name, normalize_json_numbers(value)))
                .collect(),
        ),
        other => other,
    }
}

/// Returns the request of a transaction, given its result: the same steps without the values that were read.
pub(in super::super) fn strip_read_results(value: &Edn) -> Edn {
    let Edn::List(steps) = value else {
        return value.clone();
    };
    let reads = |name: &Edn| matches!(name, Edn::Keyword(name) | Edn::Text(name) if matches!(name.as_str(), "r" | ":r" | "read"));
    let request = steps.iter().map(|step| match step {
        Edn::List(parts) if parts.first().is_some_and(reads) => {
            Edn::List(parts.iter().take(2).cloned().chain([Edn::Nil]).collect())
        }
        other => other.clone(),
    });
    Edn::List(request.collect())
}

/// Returns the value of the invocation, as far as the row of the completion gives it.
pub(super) fn invocation_value(end: &Row) -> Edn {
    match end.function.as_str() {
        _ if is_transaction(&end.value) => strip_read_results(&end.value),
        // It may contain a key, and has no other use.
        "read" | "get" | "dequeue" | "generate" => end.value.clone(),
        function if is_write(function) => end.value.clone(),
        _ => Edn::Nil,
    }
}

/// Returns the field of the input that has the key, if there is one.
pub(super) fn key_field(row: &Row) -> Option<(&'static str, Value)> {
    Some(("key", Value::Text(value_to_name(row.key.as_ref()?))))
}

/// Replaces empty strings with nil, in a value or in the two values of a compare-and-set.
pub(super) fn empty_as_nil(value: &mut Edn) {
    match value {
        Edn::Text(text) if text.is_empty() => *value = Edn::Nil,
        Edn::List(pair) if pair.len() == 2 => pair.iter_mut().for_each(empty_as_nil),
        _ => {}
    }
}

/// Returns the input of an operation.
pub(super) fn operation_input(row: &Row) -> Result<Value, RowError> {
    if row.key.is_none() && row.value == Edn::Nil && !matches!(row.function.as_str(), "cas" | "write") {
        return Ok(Value::Null);
    }
    let mut fields = Fields::new();
    if let Some((name, key)) = key_field(row) {
        fields.insert(name, key);
    }
    match row.function.as_str() {
        "cas" => {
            let pair = match &row.value {
                Edn::List(pair) => <&[Edn; 2]>::try_from(pair.as_slice()).ok(),
                _ => None,
            };
            let Some([expect, value]) = pair else {
                return row_error(
                    row.at,
                    format!(
                        "expected [expected new] as :value of :cas, found {}",
                        abbreviate(&row.value)
                    ),
                );
            };
            fields.insert("expect", value_of(expect));
            fields.insert("value", value_of(value));
        }
        "write" => {
            fields.insert("value", value_of(&row.value));
        }
        // The expected result of a read is not sent to the store.
        "read" | "get" | "dequeue" | "generate" if !is_transaction(&row.value) => {}
        function
            if let Edn::Map(arguments) = &row.value
                && LOG_FUNCTIONS.contains(&function) =>
        {
            for (name, value) in arguments {
                fields.insert(value_to_name(name), value_of(value));
            }
        }
        _ if row.value == Edn::Nil => {}
        _ => {
            fields.insert("value", value_of(&row.value));
        }
    }
    Ok(if fields.is_empty() {
        Value::Null
    } else {
        Value::Map(fields)
    })
}

/// Returns the output of an operation that began with `begun` and succeeded in the row `end`.
pub(super) fn operation_output(begun: &OpenOperation, end: &Row) -> Result<Value, RowError> {
    let function = end.function.as_str();
    if !is_write(function) || is_transaction(&end.value) {
        return Ok(value_of(&end.value));
    }
    // A lock may return a fencing token, alone or among other details.
    let has_token = matches!(
        (&begun.value, &end.value),
        (Edn::Text(_) | Edn::Keyword(_), Edn::Int(_)) | (_, Edn::Map(_))
    );
    if matches!(function, "acquire" | "release") && has_token && end.value != begun.value {
        return Ok(value_of(&end.value));
    }
    let differs = || end.value != begun.value && value_of(&end.value) != value_of(&begun.value);
    if end.value != Edn::Nil && begun.value != Edn::Nil && differs() {
        return row_error(
            end.at,
            format!(
                "the operation completes with {}, but its invocation on line {} had {}",
                abbreviate(&end.value),
                begun.line,
                abbreviate(&begun.value)
            ),
        );
    }
    Ok(match function {
        "cas" => Value::map([("swapped", (!end.is_mismatch).into())]),
        _ => Value::Null,
    })
}

/// The invocation of an open operation.
pub(super) struct OpenOperation {
    pub line: usize,
    pub function: String,
    /// The value, if the completion must have the same.
    pub value: Edn,
}

impl OpenOperation {
    /// Creates it from the row of an invocation.
    pub(crate) fn new(row: Row) -> Self {
        let is_compared = is_write(&row.function);
        Self {
            line: row.at.line,
            value: if is_compared { row.value } else { Edn::Nil },
            function: row.function,
        }
    }
}

/// Converts a value to the form that histories have.
pub fn value_of(value: &Edn) -> Value {
    match value {
        Edn::Nil => Value::Null,
        Edn::Bool(truth) => Value::Bool(*truth),
        Edn::Int(number) => Value::Int(*number),
        Edn::Text(text) => Value::Text(text.clone()),
        Edn::Keyword(name) => Value::Literal([":", name].concat()),
        Edn::Other(text) => Value::Literal(text.clone()),
        Edn::List(list) => Value::List(list.iter().map(convert_element).collect()),
        Edn::Set(set) => Value::set(set.iter().map(value_of)),
        Edn::Map(pairs) => Value::Map(
            pairs
                .iter()
                .map(|(key, value)| (value_to_name(key), value_of(value)))
                .collect(),
        ),
    }
}

/// Like [`value_of`], but without a call for an integer, which most elements are.
#[inline]
fn convert_element(element: &Edn) -> Value {
    match element {
        Edn::Int(number) => Value::Int(*number),
        other => value_of(other),
    }
}

/// Returns the name of an object or of a part of one: a string as it is, unless it would read as another value, and
/// anything else as written. [`name_to_value`] is the inverse.
pub(super) fn value_to_name(value: &Edn) -> String {
    match value {
        Edn::Text(text) if !reads_as_another(text) => text.clone(),
        Edn::Other(text) if !reads_as_another(text) => format!("'{text}"),
        other => other.to_string(),
    }
}

/// Returns the value that a name stands for.
pub(crate) fn name_to_value(name: &str) -> Edn {
    let text = || Edn::Text(name.to_owned());
    match name.strip_prefix('\'') {
        Some(symbol) if !symbol.is_empty() => Edn::Other(symbol.to_owned()),
        None if reads_as_another(name) => Reader::new(name.as_bytes())
            .next_form()
            .ok()
            .flatten()
            .unwrap_or_else(text),
        _ => text(),
    }
}
