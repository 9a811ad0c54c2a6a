//! Operations of Porcupine, as Go's `json.Marshal` writes them.
//!
//! ```text
//! {"ClientId": 0, "Input": {"Op": "put", "Key": "x", "Value": "a"}, "Call": 10, "Output": {}, "Return": 20}
//! ```
//!
//! `Input` and `Output` are structs that each test defines. Their members are moved up into the row, where they are
//! recognized by their names like any others. Go writes every field of a struct, so the ones that a function does not
//! use are ignored.

use super::edn::{Edn, Position};
use super::members::{Names, Role};
use super::reading::{RowError, gives, shortened, wrong};
use super::row::usual;

type Pairs = Vec<(Edn, Edn)>;

/// The functions of the key-value model in Porcupine's tests, by their numbers.
const NUMBERED: [&str; 3] = ["get", "put", "append"];

/// The note for a file with such numbers.
pub(super) const NUMBERED_NOTE: &str =
    "operations are numbered as in Porcupine's key-value model: 0 is get, 1 is put, 2 is append";

/// A completion time from this one on means that the operation never returned.
const NEVER: i64 = 1 << 62;

/// Returns true if a row has its function inside its input.
pub(super) fn is_nested(pairs: &Pairs) -> bool {
    let has = |wanted: &str| pairs.iter().any(|(name, _)| text(name).eq_ignore_ascii_case(wanted));
    let is_input =
        |(name, value): &(Edn, Edn)| matches!(value, Edn::Map(_)) && text(name).eq_ignore_ascii_case("input");
    pairs.iter().any(is_input) && has("call") && !["f", "op", "function", "operation"].into_iter().any(has)
}

/// Returns the members of a nested row side by side, and whether its function was a number.
pub(super) fn flatten(at: Position, pairs: Pairs, names: &mut Names) -> Result<(Pairs, bool), RowError> {
    let (mut flat, mut input, mut output) = (Vec::new(), Vec::new(), Vec::new());
    for (name, value) in pairs {
        match (text(&name).to_ascii_lowercase().as_str(), value) {
            ("input", Edn::Map(members)) => input = members,
            ("output", Edn::Map(members)) => output = members,
            ("return", Edn::Int(time)) if !(0..NEVER).contains(&time) => {}
            ("metadata", _) => {}
            (_, value) => flat.push((name, value)),
        }
    }
    let mut role = |name: &Edn| names.of(text(name)).map(|named| named.role);
    let mut position = |wanted: Role| input.iter().position(|(name, _)| role(name) == Some(wanted));
    let Some(index) = position(Role::Function).or_else(|| position(Role::Kind)) else {
        return wrong(
            at,
            "the input does not name its function: add an \"Op\" field, such as \"get\" or \"put\"",
        );
    };
    let (_, said) = input.remove(index);
    let is_empty = |value: &Edn| *value == Edn::Nil || matches!(value, Edn::Text(text) if text.is_empty());
    let is_key_value = |number: i64| match input.as_slice() {
        [(key, _), (name, value @ Edn::Text(_))] => {
            text(key) == "Key" && text(name) == "Value" && (number != 0 || is_empty(value))
        }
        _ => false,
    };
    let function = match &said {
        Edn::Text(name) | Edn::Keyword(name) => usual(name.clone()),
        Edn::Int(number @ 0..=2) if is_key_value(*number) => NUMBERED[*number as usize].to_owned(),
        other => {
            let other = shortened(other);
            return wrong(
                at,
                format!("the function {other} has no name: write it as a string, such as \"get\" or \"put\""),
            );
        }
    };
    let member = |name: &str, value: Edn| (Edn::Text(name.to_owned()), value);
    for (name, value) in input {
        match role(&name) {
            Some(Role::Value | Role::Input) if gives(&function) => flat.push(member("input", value)),
            Some(Role::Value | Role::Input) => {}
            _ => flat.push((name, value)),
        }
    }
    let mut result = None;
    let mut is_absent = false;
    for (name, value) in output {
        match (text(&name).to_ascii_lowercase().as_str(), role(&name)) {
            ("found" | "exists", _) => is_absent = value == Edn::Bool(false),
            ("unknown" | "timeout" | "timedout", _) if value == Edn::Bool(true) => flat.push(member("error", name)),
            ("unknown" | "timeout" | "timedout", _) => {}
            ("swapped" | "ok", _) if function == "cas" => flat.push(member("outcome", value)),
            (_, Some(Role::Error)) if is_empty(&value) || text(&value).eq_ignore_ascii_case("ok") => {}
            (_, Some(Role::Value | Role::Output)) => result = Some(value),
            _ => flat.push((name, value)),
        }
    }
    if !gives(&function) {
        let result = if is_absent { Some(Edn::Nil) } else { result };
        flat.extend(result.map(|result| member("output", result)));
    }
    flat.push(member("f", Edn::Text(function)));
    Ok((flat, matches!(said, Edn::Int(_))))
}

fn text(value: &Edn) -> &str {
    match value {
        Edn::Text(text) | Edn::Keyword(text) => text,
        _ => "",
    }
}
