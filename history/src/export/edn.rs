//! Histories as EDN, one map per line, as Jepsen's tools read them.
//!
//! ```text
//! {:index 0, :type :invoke, :process 0, :f :write, :value ["k1" 3], :time 70, :node "n1"}
//! {:index 1, :type :ok, :process 0, :f :write, :value ["k1" 3], :time 90, :node "n1"}
//! ```
//!
//! This is the inverse of [`crate::import::jepsen`]. Operations with a key get the value `[key value]`, as in Jepsen's
//! independent tests. Knossos checks a single object and knows no keys: given a key, [`write()`] writes only the
//! operations on it, and their values without the key.
//!
//! A compare-and-set whose condition did not hold becomes a read if the response has the actual value, since `:fail`
//! means *did not happen* and would lose it; otherwise it becomes `:fail`. Data without a counterpart is left out, such
//! as faults, phases and revisions.

use std::collections::BTreeMap;
use std::io::{self, Write};

use crate::event::{Ending, Event, Phase};
use crate::id::{NodeId, ProcessId, Seq};
use crate::import::edn::quote_string;
use crate::import::reading::{LOG_FUNCTIONS, name_to_value};
use crate::operation::{Operation, PairError, SESSION_FIELD, pair};
use crate::text::{grouped, plural};
use crate::time::is_time;
use crate::value::Value;

/// An error from writing a history.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    /// The events contradict each other.
    #[error(transparent)]
    Pair(#[from] PairError),
    /// Only some of the operations have a key, or none has the requested one.
    #[error("{0}")]
    Keys(String),
    /// The output could not be written.
    #[error("cannot write the output: {0}")]
    Io(#[from] io::Error),
}

/// Writes the operations of `events`, all of them or those on one key, and returns their number.
pub fn write(events: &[Event], key: Option<&str>, out: &mut impl Write) -> Result<usize, ExportError> {
    let mut operations = pair(events)?;
    if let Some(wanted) = key {
        let is_called = |operation: &Operation, name: &str| key_of(operation).and_then(Value::as_text) == Some(name);
        // A string that reads as another value, such as a number, is stored in quotes, which the caller may leave out.
        let with_quotes = quote_string(wanted);
        let name = match operations.iter().any(|operation| is_called(operation, wanted)) {
            true => wanted,
            false => &with_quotes,
        };
        operations.retain(|operation| is_called(operation, name));
        if operations.is_empty() {
            return Err(ExportError::Keys(format!("no operation uses key {wanted:?}")));
        }
    }
    let keyed = operations
        .iter()
        .filter(|operation| key_of(operation).is_some())
        .count();
    // A poll may cover several keys, so the operations on logs have theirs in a field.
    let is_log = operations.iter().any(|operation| {
        ["message", "offsets"]
            .iter()
            .any(|name| operation.input.get(name).is_some())
            && LOG_FUNCTIONS.contains(&operation.function.as_str())
    });
    if !is_log && keyed != 0 && keyed != operations.len() {
        let all = operations.len();
        let bare = operations.len() - keyed;
        return Err(ExportError::Keys(format!(
            "{bare} of {all} have no key; EDN cannot represent a mix of operations with and without keys",
            bare = grouped(bare),
            all = plural(all, "operation")
        )));
    }
    let keys = match key {
        _ if is_log => KeyPlacement::Field,
        Some(_) => KeyPlacement::Omitted,
        None => KeyPlacement::Tuple,
    };

    let recorded = invocation_processes(events);
    // Both events of each operation, in the order of the run.
    let mut rows: BTreeMap<u64, (&Operation, bool)> = BTreeMap::new();
    for operation in &operations {
        rows.insert(operation.invoked.0, (operation, false));
        if let Some(seq) = operation.completed {
            rows.insert(seq.0, (operation, true));
        }
    }
    for (index, (operation, is_end)) in rows.into_values().enumerate() {
        format_row(index, (operation, recorded[&operation.invoked]), is_end, keys, out)?;
    }
    Ok(operations.len())
}

/// Returns the process of each invocation, which has one operation at a time, and true if it is marked as a final read.
///
/// The final phase of a run is no such mark. Jepsen's mark also says that the object is only eventually consistent.
fn invocation_processes(events: &[Event]) -> BTreeMap<Seq, (ProcessId, bool)> {
    let is_run = events.iter().any(|event| match event {
        Event::Phase(event) => event.phase == Phase::Heal,
        Event::Invoke(invocation) => invocation.node != NodeId::UNKNOWN,
        _ => false,
    });

    let mut recorded = BTreeMap::new();
    let mut is_final = false;
    for event in events {
        match event {
            Event::Phase(event) => is_final = event.phase == Phase::FinalReads,
            Event::Invoke(one) => {
                recorded.insert(one.seq, (one.process, is_final && !is_run));
            }
            _ => {}
        }
    }
    recorded
}

/// The place of an operation's key in its rows.
#[derive(Clone, Copy, PartialEq, Eq)]
enum KeyPlacement {
    Omitted,
    Tuple,
    Field,
}

fn key_of(operation: &Operation) -> Option<&Value> {
    operation.input.get("key")
}

/// Returns the actual value in the response of a compare-and-set whose condition did not hold.
fn failed_cas_actual_value(operation: &Operation) -> Option<&Value> {
    let is_read = operation.function == "cas"
        && operation.ending == Ending::Ok
        && operation.output.get("swapped").and_then(Value::as_bool) == Some(false);
    operation.output.get("actual").filter(|_| is_read)
}

fn format_row(
    index: usize,
    (operation, (process, is_final)): (&Operation, (ProcessId, bool)),
    is_end: bool,
    keys: KeyPlacement,
    out: &mut impl Write,
) -> io::Result<()> {
    let did_not_hold =
        operation.function == "cas" && operation.output.get("swapped").and_then(Value::as_bool) == Some(false);
    let kind = match (is_end, operation.ending) {
        (false, _) => "invoke",
        (true, Ending::Ok) if did_not_hold && failed_cas_actual_value(operation).is_none() => "fail",
        (true, Ending::Ok) => "ok",
        (true, Ending::Fail) => "fail",
        (true, Ending::Info) => "info",
    };
    let (function, value) = match failed_cas_actual_value(operation) {
        Some(actual) => ("read", if is_end { actual.clone() } else { Value::Null }),
        None => (
            operation.function.as_str(),
            with_keyword_steps(row_value(operation, is_end)),
        ),
    };
    let mut text = format!(
        "{{:index {index}, :type :{kind}, :process {process}, :f {}, :value ",
        format_function(function)
    );
    match key_of(operation).filter(|_| keys == KeyPlacement::Tuple) {
        Some(key) => {
            text.push('[');
            match key.as_text() {
                Some(name) => text.push_str(&name_to_value(name).to_string()),
                None => write_value(key, &mut text),
            }
            text.push(' ');
            write_value(&value, &mut text);
            text.push(']');
        }
        None => write_value(&value, &mut text),
    }
    if let Some(key) = key_of(operation)
        .and_then(Value::as_text)
        .filter(|_| keys == KeyPlacement::Field)
    {
        text.push_str(&format!(", :key {}", name_to_value(key)));
    }
    if is_final {
        text.push_str(", :final? true");
    }
    if process != operation.process && !is_end {
        text.push_str(&format!(", :{SESSION_FIELD} {}", operation.process));
    }
    let time_ns = if is_end {
        operation.completed_ns.unwrap_or(operation.invoked_ns)
    } else {
        operation.invoked_ns
    };
    if is_time(time_ns) {
        text.push_str(&format!(", :time {time_ns}"));
    }
    // Node 0 stands for an unknown node.
    if operation.node.0 > 0 {
        text.push_str(&format!(", :node \"{}\"", operation.node));
    }
    if let Some(cause) = operation.cause.as_ref().filter(|_| is_end) {
        text.push_str(&format!(", :error {}", quote_string(&cause.text)));
    }
    text.push_str("}\n");
    out.write_all(text.as_bytes())
}

/// Returns the `:value` of an invocation or a completion: the arguments or the result.
fn row_value(operation: &Operation, is_end: bool) -> Value {
    let input = &operation.input;
    if operation.function == "cas" {
        let field = |name: &str| input.get(name).cloned().unwrap_or_default();
        return Value::List(vec![field("expect"), field("value")]);
    }
    let carried = match input {
        Value::Map(fields) => {
            let mut others = fields.clone();
            others.remove("key");
            match others.remove("value") {
                Some(value) if others.is_empty() => value,
                None if others.is_empty() => Value::Null,
                // Several fields, for which Jepsen has no usual form.
                value => {
                    others.extend(value.map(|value| ("value", value)));
                    Value::Map(others)
                }
            }
        }
        other => other.clone(),
    };
    if is_end && operation.ending == Ending::Ok && !operation.output.is_null() {
        operation.output.clone()
    } else if is_end && operation.ending == Ending::Ok && is_read_function(&operation.function) {
        Value::Null
    } else {
        carried
    }
}

/// Returns true for functions whose value is their result, even if that is null.
fn is_read_function(function: &str) -> bool {
    matches!(function, "read" | "get" | "dequeue" | "generate")
}

/// Formats a function as a keyword, or as a string if it cannot be one.
fn format_function(function: &str) -> String {
    if is_valid_keyword(function) {
        return format!(":{function}");
    }
    quote_string(function)
}

fn write_value(value: &Value, out: &mut String) {
    match value {
        Value::Null => out.push_str("nil"),
        Value::Bool(truth) => out.push_str(if *truth { "true" } else { "false" }),
        Value::Int(number) => out.push_str(&number.to_string()),
        Value::Text(text) => out.push_str(&quote_string(text)),
        Value::Literal(text) => out.push_str(text),
        Value::List(list) => write_collection(["[", "]"], list, out),
        Value::Set(set) => write_collection(["#{", "}"], set, out),
        Value::Map(map) => {
            out.push('{');
            for (place, (name, value)) in map.iter().enumerate() {
                if place > 0 {
                    out.push_str(", ");
                }
                out.push_str(&name_to_value(name).to_string());
                out.push(' ');
                write_value(value, out);
            }
            out.push('}');
        }
    }
}

fn write_collection([open, close]: [&str; 2], values: &[Value], out: &mut String) {
    out.push_str(open);
    for (index, value) in values.iter().enumerate() {
        if index > 0 {
            out.push(' ');
        }
        write_value(value, out);
    }
    out.push_str(close);
}

/// Returns the steps of a transaction with keywords as names, as Elle expects them; any other value unchanged.
fn with_keyword_steps(value: Value) -> Value {
    let is_step = |value: &Value| match value {
        Value::List(step) => step.len() == 3 && matches!(step[0].as_name(), Some("append" | "r" | "w")),
        _ => false,
    };
    match value {
        Value::List(mut steps) if steps.iter().all(is_step) => {
            for step in &mut steps {
                if let Value::List(step) = step {
                    // Elle would take the marker of a range for a value that was read.
                    if step[0].as_name() == Some("r") && step[2].as_text() == Some(crate::phantom::RANGE_READ) {
                        step[2] = Value::Null;
                    }
                    step[0] = Value::Literal(format!(":{}", step[0].as_name().unwrap_or_default()));
                }
            }
            Value::List(steps)
        }
        other => other,
    }
}

/// Returns true if a text can be the name of a keyword.
fn is_valid_keyword(text: &str) -> bool {
    let is_part = |char: char| char.is_ascii_alphanumeric() || "-_.?!*+<>=/".contains(char);
    text.starts_with(|char: char| char.is_ascii_alphabetic())
        && text.chars().all(is_part)
        && !text.ends_with('/')
        && text.matches('/').count() < 2
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::import;

    fn export_to_edn(jsonl: &str, key: Option<&str>) -> Result<String, String> {
        let events: Vec<Event> = jsonl
            .lines()
            .map(|line| serde_json::from_str(line).expect("an event"))
            .collect();
        let mut out = Vec::new();
        write(&events, key, &mut out).map_err(|error| error.to_string())?;
        Ok(String::from_utf8(out).expect("a text"))
    }

    const KEYED: &str = r#"{"type":"invoke","seq":0,"time_ns":7,"process":0,"node":"n1","function":"write","input":{"key":"k","value":3}}
{"type":"invoke","seq":1,"time_ns":8,"process":1,"node":"n2","function":"cas","input":{"key":"k","expect":2,"value":4}}
{"type":"invoke","seq":2,"time_ns":8,"process":2,"node":"n2","function":"cas","input":{"key":"q","expect":null,"value":"a\"b"}}
{"type":"ok","seq":3,"time_ns":9,"process":0}
{"type":"ok","seq":4,"time_ns":9,"process":1,"output":{"swapped":false,"actual":3}}
{"type":"info","seq":5,"time_ns":9,"process":2,"cause":{"code":"timeout","text":"no answer"}}
{"type":"invoke","seq":6,"time_ns":9,"process":0,"node":"n1","function":"read","input":{"key":"q"}}
{"type":"ok","seq":7,"time_ns":9,"process":0}"#;

    #[test]
    fn operations_with_keys_become_tuples() {
        assert_eq!(
            export_to_edn(KEYED, None).expect("writes"),
            r#"{:index 0, :type :invoke, :process 0, :f :write, :value ["k" 3], :time 7, :node "n1"}
{:index 1, :type :invoke, :process 1, :f :read, :value ["k" nil], :time 8, :node "n2"}
{:index 2, :type :invoke, :process 2, :f :cas, :value ["q" [nil "a\"b"]], :time 8, :node "n2"}
{:index 3, :type :ok, :process 0, :f :write, :value ["k" 3], :time 9, :node "n1"}
{:index 4, :type :ok, :process 1, :f :read, :value ["k" 3], :time 9, :node "n2"}
{:index 5, :type :info, :process 2, :f :cas, :value ["q" [nil "a\"b"]], :time 9, :node "n2", :error "no answer"}
{:index 6, :type :invoke, :process 0, :f :read, :value ["q" nil], :time 9, :node "n1"}
{:index 7, :type :ok, :process 0, :f :read, :value ["q" nil], :time 9, :node "n1"}
"#
        );
    }

    #[test]
    fn single_key_export_omits_key() {
        assert_eq!(
            export_to_edn(KEYED, Some("k")).expect("writes"),
            r#"{:index 0, :type :invoke, :process 0, :f :write, :value 3, :time 7, :node "n1"}
{:index 1, :type :invoke, :process 1, :f :read, :value nil, :time 8, :node "n2"}
{:index 2, :type :ok, :process 0, :f :write, :value 3, :time 9, :node "n1"}
{:index 3, :type :ok, :process 1, :f :read, :value 3, :time 9, :node "n2"}
"#
        );
        assert_eq!(
            export_to_edn(KEYED, Some("z")),
            Err("no operation uses key \"z\"".to_owned())
        );
    }

    #[test]
    fn export_round_trips_through_import() {
        let text = "{:process 0, :type :invoke, :f :txn, :value [[:append :x 1] [:r \"y\" nil]]}
            {:process 1, :type :invoke, :f :cas, :value [1 2]}
            {:process 0, :type :ok, :f :txn, :value [[:append :x 1] [:r \"y\" [3 4]]]}
            {:process 1, :type :fail, :f :cas, :value [1 2]}
            {:process 2, :type :invoke, :f :add, :value nil}
            {:process 2, :type :info, :f :add, :value nil, :error [:timeout \"\\u0001\"]}";
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("x.edn");
        std::fs::write(&path, text).expect("writes");
        let first = import::read_any(&path).expect("reads").events;
        let mut out = Vec::new();
        write(&first, None, &mut out).expect("writes");
        std::fs::write(&path, &out).expect("writes");
        let second = import::read_any(&path).expect("reads").events;
        let operations = |events: &[Event]| -> Vec<(String, Value, Ending, Value)> {
            pair(events)
                .expect("pairs")
                .into_iter()
                .map(|operation| (operation.function, operation.input, operation.ending, operation.output))
                .collect()
        };
        assert_eq!(
            operations(&first),
            operations(&second),
            "{}",
            String::from_utf8_lossy(&out)
        );
    }
}
