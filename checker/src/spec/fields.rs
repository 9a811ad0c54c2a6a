//! Parses the fields of a recorded operation, with errors that say what was expected.

use tribunal_history::text::grouped;
use tribunal_history::{Ending, Operation, Seq, Text, Value, format_short, text};

use super::words::Wrong;
use super::{ParseOperation, Recorded};

/// The fields of one operation.
#[derive(Clone, Copy, Debug)]
pub struct Fields<'a> {
    /// The operation.
    pub operation: &'a Operation,
    specification: &'static str,
}

impl<'a> Fields<'a> {
    /// The fields of `operation`, as the specification `S` reads them.
    pub fn of<S: Recorded>(operation: &'a Operation) -> Self {
        Self::with_specification_name(S::NAME, operation)
    }

    /// The fields of `operation`, as the specification with this name reads them.
    pub(crate) fn with_specification_name(specification: &'static str, operation: &'a Operation) -> Self {
        Self {
            operation,
            specification,
        }
    }

    /// Returns whether the operation succeeded, so that it has an output.
    pub fn is_done(&self) -> bool {
        self.operation.ending == Ending::Ok
    }

    /// Returns the required key.
    pub fn key(&self) -> Result<&'a str, ParseOperation> {
        self.operation
            .input
            .get("key")
            .and_then(Value::as_text)
            .ok_or_else(|| self.wrong_input("an input with \"key\", a string"))
    }

    /// Returns the required value, which must not be nil.
    pub fn value(&self) -> Result<&'a Value, ParseOperation> {
        non_null_field(&self.operation.input, "value").ok_or_else(|| self.wrong_input("an input with \"value\""))
    }

    /// Returns an error if an operation without a result has an output.
    pub(crate) fn no_output(&self) -> Result<(), ParseOperation> {
        match self.is_done() && !self.operation.output.is_null() {
            true => Err(self.wrong_output("null as output")),
            false => Ok(()),
        }
    }

    /// Returns an error if an operation on a lock has an output other than a fencing token or a map of details.
    pub(crate) fn validate_lock_output(&self) -> Result<(), ParseOperation> {
        match self.operation.output {
            Value::Int(_) | Value::Map(_) => Ok(()),
            _ => self.no_output(),
        }
    }

    /// Returns the error for a malformed operation on registers.
    pub(crate) fn wrong_words(&self, wrong: Wrong) -> ParseOperation {
        match wrong {
            Wrong::Function(expected) => self.wrong_function(expected),
            Wrong::Input(expected) => self.wrong_input(expected),
            Wrong::Output(expected) => self.wrong_output(expected),
        }
    }

    /// Returns the error for a function that the specification does not have.
    pub(crate) fn wrong_function(&self, expected: &'static str) -> ParseOperation {
        self.parse_error(self.operation.invoked, expected, self.operation.function.clone())
    }

    /// Returns the error for a malformed input.
    pub(crate) fn wrong_input(&self, expected: &'static str) -> ParseOperation {
        self.parse_error(self.operation.invoked, expected, self.operation.input.to_string())
    }

    /// Returns the error for a malformed output.
    pub fn wrong_output(&self, expected: &'static str) -> ParseOperation {
        let seq = self.operation.completed.unwrap_or(self.operation.invoked);
        self.parse_error(seq, expected, self.operation.output.to_string())
    }

    fn parse_error(&self, seq: Seq, expected: &'static str, found: String) -> ParseOperation {
        ParseOperation {
            seq,
            specification: self.specification,
            function: self.operation.function.clone(),
            expected,
            found,
        }
    }
}

/// Returns the key that an operation names; empty if it names none.
pub(crate) fn operation_key(operation: &Operation) -> &str {
    operation.input.get("key").and_then(Value::as_text).unwrap_or_default()
}

/// Describes an operation by its function, and by its key if it has one: `acquire door`.
pub(crate) fn describe_with_key(operation: &Operation) -> String {
    match operation_key(operation) {
        "" => operation.function.clone(),
        key => format!("{} {}", operation.function, key_in_label(key)),
    }
}

/// Describes an operation for people, with its arguments and, if it succeeded, its result: `enqueue 3`, `dequeue → 3`,
/// `get k → x`.
pub(crate) fn describe_with_result(operation: &Operation) -> String {
    let mut label = describe_with_key(operation);
    let value = operation.input.get("value").filter(|value| !value.is_null());
    let shown = value
        .map(|value| format_short!("{value}"))
        .filter(|shown| !shown.is_empty());
    label.extend(shown.map(|shown| format!(" {shown}")));
    if operation.ending == Ending::Ok && (!operation.output.is_null() || value.is_none()) {
        label.push_str(&format!(" → {}", abbreviate_value(&operation.output)));
    }
    label
}

/// Names a key in a sentence. A numeric key is called `key 10`, so that it cannot be mistaken for a value.
pub(crate) fn key_in_sentence(key: &str) -> Text {
    match key.parse::<i64>() {
        Ok(_) => text!("key {}", Text::data(key)),
        Err(_) => Text::data(key),
    }
}

/// Names a key in the label of an operation. A numeric key is called `k[10]`.
pub(crate) fn key_in_label(key: &str) -> String {
    match key.parse::<i64>() {
        Ok(_) => format!("k[{key}]"),
        Err(_) => Text::data(key).into(),
    }
}

/// Maximum number of list elements, and of characters of a string, that are shown.
const SHOWN_MAX: [usize; 2] = [12, 60];

/// Shortens a value for people: a long list to its first and last elements, a long string to its end, where append-only
/// strings differ.
pub(crate) fn abbreviate_value(value: &Value) -> Text {
    let [elements, _] = SHOWN_MAX;
    Text::quote(match value {
        Value::List(list) | Value::Set(list) if list.len() > elements => {
            let some = |part: &[Value]| Text::join(part, " ");
            let first = &list[..elements / 2];
            let last = &list[list.len() - elements / 2..];
            format!("[{} … {}] ({} elements)", some(first), some(last), grouped(list.len()))
        }
        Value::Text(text) => abbreviate_string(text).unwrap_or_else(|| value.to_string()),
        other => format_short!("{other}"),
    })
}

/// Returns the end of a string that is too long to show.
pub(crate) fn abbreviate_string(text: &str) -> Option<String> {
    let [_, letters] = SHOWN_MAX;
    let (begin, _) = text.char_indices().nth_back(letters)?;
    Some(format!("…{}", &text[begin..]))
}

/// Formats a value as the name of an object, with strings in quotes, so that `1` and `"1"` differ.
pub(crate) fn format_object_name(value: &Value) -> String {
    match value {
        Value::Text(text) => format!("{text:?}"),
        _ => value.to_string(),
    }
}

/// Returns the elements of a list; none for any other value, including a set.
pub(crate) fn as_list(value: &Value) -> Option<&[Value]> {
    match value {
        Value::List(list) => Some(list),
        _ => None,
    }
}

/// Returns the string in a field; empty if the field is absent.
pub(crate) fn text_field_or_empty<'a>(value: &'a Value, name: &str) -> Option<&'a str> {
    value.get(name).map_or(Some(""), Value::as_text)
}

/// Returns a field unless it is absent or null.
pub(crate) fn non_null_field<'a>(value: &'a Value, name: &str) -> Option<&'a Value> {
    value.get(name).filter(|field| !field.is_null())
}

/// Returns the steps of a transaction, which stand alone or under `"value"`.
pub(crate) fn transaction_steps(transaction: &Value) -> Option<&[Value]> {
    as_list(transaction.get("value").unwrap_or(transaction))
}

/// Returns the function, the key and the value of a step of a transaction.
pub(crate) fn split_step(step: &Value) -> Option<(&str, &Value, &Value)> {
    let [function, key, value] = as_list(step)?.as_array()?;
    Some((function.as_name()?, key, value))
}
