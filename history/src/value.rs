//! Inputs and outputs of operations, for any store: a small JSON-like value that specifications parse.
//!
//! A value is its type and its content: `1`, `"1"`, `:a` and `":a"` are four values. Values that JSON cannot express
//! are written as an object with one reserved member, `{"#edn":":a"}` or `{"#set":[1,2]}`, so that two values are equal
//! if their JSON is.

use std::fmt;

use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::ser::SerializeMap as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::fields::Fields;

/// Input or output of an operation. Serialized as JSON, but without floating-point numbers, since verdicts depend on
/// equality.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Value {
    /// No value: a key that is absent, an operation without input.
    #[default]
    Null,
    /// A boolean, such as the result of a comparison.
    Bool(bool),
    /// An integer.
    Int(i64),
    /// A string.
    Text(String),
    /// A single value of another type, as written in EDN: a keyword `:a`, a number `1.5`, a character `\a`. Equal
    /// values have the same form.
    Literal(String),
    /// An ordered list.
    List(Vec<Value>),
    /// An unordered set: sorted, without duplicates. See [`Value::set`].
    Set(Vec<Value>),
    /// Named values, sorted by name.
    Map(Fields),
}

impl Value {
    /// Creates a map from pairs.
    pub fn map<const N: usize>(pairs: [(&str, Value); N]) -> Self {
        Self::Map(pairs.into_iter().collect())
    }

    /// Creates a set.
    pub fn set(values: impl IntoIterator<Item = Value>) -> Self {
        let mut values: Vec<Value> = values.into_iter().collect();
        values.sort_unstable();
        values.dedup();
        Self::Set(values)
    }

    /// Returns the value of `name`, if this is a map that has it.
    pub fn get(&self, name: &str) -> Option<&Value> {
        match self {
            Self::Map(map) => map.get(name),
            _ => None,
        }
    }

    /// Returns the number, if this is one.
    pub fn as_int(&self) -> Option<i64> {
        match self {
            Self::Int(number) => Some(*number),
            _ => None,
        }
    }

    /// Returns the string, if this is one.
    pub fn as_text(&self) -> Option<&str> {
        match self {
            Self::Text(text) => Some(text),
            _ => None,
        }
    }

    /// Returns the name, if this is a string or a keyword: both name a function or a step.
    pub fn as_name(&self) -> Option<&str> {
        match self {
            Self::Text(name) => Some(name.trim_prefix(':')),
            Self::Literal(name) => name.strip_prefix(':'),
            _ => None,
        }
    }

    /// Returns the elements of a list or a set.
    pub fn as_elements(&self) -> Option<&[Value]> {
        match self {
            Self::List(elements) | Self::Set(elements) => Some(elements),
            _ => None,
        }
    }

    /// Returns the boolean, if this is one.
    pub fn as_bool(&self) -> Option<bool> {
        match self {
            Self::Bool(truth) => Some(*truth),
            _ => None,
        }
    }

    /// Returns true for [`Value::Null`].
    pub fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }
}

impl From<i64> for Value {
    fn from(number: i64) -> Self {
        Self::Int(number)
    }
}

impl From<bool> for Value {
    fn from(truth: bool) -> Self {
        Self::Bool(truth)
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl<T: Into<Value>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}

/// Returns true if a string would read as another value without quotes: `1`, `nil`, `:a`, or nothing at all.
pub fn reads_as_another(text: &str) -> bool {
    let mut letters = text.chars();
    match letters.next() {
        None | Some(':' | '"' | '\\' | '#' | '[' | '(' | '{' | '\'') => true,
        Some(first) if first.is_ascii_digit() => is_number(text),
        Some('-' | '+') => letters.next().is_some_and(|next| next.is_ascii_digit()) && is_number(text),
        Some('n' | 't' | 'f') => matches!(text, "nil" | "true" | "false"),
        Some(_) => false,
    }
}

/// Returns true if a text that begins like a number is one.
fn is_number(text: &str) -> bool {
    let digits = text.strip_suffix(['N', 'M']).unwrap_or(text);
    let is_ratio = |(one, other): (&str, &str)| is_integer(one.trim_start_matches(['-', '+'])) && is_integer(other);
    digits.parse::<f64>().is_ok() || digits.split_once('/').is_some_and(is_ratio)
}

fn is_integer(digits: &str) -> bool {
    !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit())
}

/// For display: strings without quotes unless they would read as another value, `nil` for null.
impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("nil"),
            Self::Bool(truth) => truth.fmt(f),
            Self::Int(number) => number.fmt(f),
            Self::Text(text) if reads_as_another(text) => write!(f, "{text:?}"),
            Self::Text(text) | Self::Literal(text) => text.fmt(f),
            Self::List(list) => write_collection(f, ["[", "]"], list),
            Self::Set(set) => write_collection(f, ["#{", "}"], set),
            Self::Map(map) => {
                f.write_str("{")?;
                for (place, (name, value)) in map.iter().enumerate() {
                    if place > 0 {
                        f.write_str(", ")?;
                    }
                    match value {
                        // The name of an object, which has quotes if it needs them.
                        Self::Text(key) if name == "key" => write!(f, "{name} {key}")?,
                        _ => write!(f, "{name} {value}")?,
                    }
                }
                f.write_str("}")
            }
        }
    }
}

fn write_collection(f: &mut fmt::Formatter<'_>, [open, close]: [&str; 2], values: &[Value]) -> fmt::Result {
    f.write_str(open)?;
    for (index, value) in values.iter().enumerate() {
        if index > 0 {
            f.write_str(" ")?;
        }
        write!(f, "{value}")?;
    }
    f.write_str(close)
}

/// Reserved members for values that JSON cannot express.
const LITERAL: &str = "#edn";
const SET: &str = "#set";

fn serialize_tagged<S: Serializer>(serializer: S, name: &str, value: &impl Serialize) -> Result<S::Ok, S::Error> {
    let mut map = serializer.serialize_map(Some(1))?;
    map.serialize_entry(name, value)?;
    map.end()
}

/// Returns the value that an object with this one member stands for. Forms that this program does not write are maps.
fn parse_tagged(name: &str, value: &Value) -> Option<Value> {
    match (name, value) {
        (LITERAL, Value::Text(text)) => Some(Value::Literal(text.clone())),
        (SET, Value::List(list)) if list.is_sorted_by(|one, other| one < other) => Some(Value::Set(list.clone())),
        _ => None,
    }
}

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Null => serializer.serialize_unit(),
            Self::Bool(truth) => serializer.serialize_bool(*truth),
            Self::Int(number) => serializer.serialize_i64(*number),
            Self::Text(text) => serializer.serialize_str(text),
            Self::Literal(text) => serialize_tagged(serializer, LITERAL, text),
            Self::List(list) => list.serialize(serializer),
            Self::Set(set) => serialize_tagged(serializer, SET, set),
            Self::Map(map) => map.serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ValueVisitor)
    }
}

struct ValueVisitor;

impl<'de> Visitor<'de> for ValueVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("null, a boolean, a 64-bit integer, a string, a list or a map")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, truth: bool) -> Result<Value, E> {
        Ok(Value::Bool(truth))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Value, E> {
        Ok(Value::Int(number))
    }

    fn visit_u64<E: serde::de::Error>(self, number: u64) -> Result<Value, E> {
        i64::try_from(number)
            .map(Value::Int)
            .map_err(|_| E::invalid_value(serde::de::Unexpected::Unsigned(number), &self))
    }

    fn visit_str<E>(self, text: &str) -> Result<Value, E> {
        Ok(Value::Text(text.to_owned()))
    }

    fn visit_string<E>(self, text: String) -> Result<Value, E> {
        Ok(Value::Text(text))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        while let Some(value) = access.next_element()? {
            list.push(value);
        }
        Ok(Value::List(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let mut pairs = Vec::new();
        while let Some(pair) = access.next_entry::<Box<str>, Value>()? {
            pairs.push(pair);
        }
        if let [(name, value)] = pairs.as_slice()
            && let Some(value) = parse_tagged(name, value)
        {
            return Ok(value);
        }
        pairs.sort_by(|(before, _), (after, _)| before.cmp(after));
        if let Some([(name, _), _]) = pairs.array_windows().find(|[before, after]| before.0 == after.0) {
            return Err(serde::de::Error::custom(format!("duplicate key {name:?} in a map")));
        }
        Ok(Value::Map(pairs.into_iter().collect()))
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn json_values_round_trip() {
        let text = r#"{"expect":null,"key":"k1","list":[1,true,"x"],"value":-7}"#;
        let value: Value = serde_json::from_str(text).expect("plain JSON");
        assert_eq!(value.get("value").and_then(Value::as_int), Some(-7));
        assert_eq!(serde_json::to_string(&value).expect("serializes"), text);
    }

    #[test]
    fn non_json_values_round_trip() {
        let literal = |text: &str| Value::Literal(text.to_owned());
        let values = Value::List(vec![
            literal(":a"),
            Value::from(":a"),
            literal("1.5"),
            Value::from("1.5"),
            Value::set([Value::Int(2), literal(":b"), Value::Int(1), Value::Int(2)]),
            Value::List(vec![Value::Int(1), Value::Int(2)]),
        ]);
        let json = serde_json::to_string(&values).expect("serializes");
        assert_eq!(
            json,
            r##"[{"#edn":":a"},":a",{"#edn":"1.5"},"1.5",{"#set":[1,2,{"#edn":":b"}]},[1,2]]"##
        );
        assert_eq!(serde_json::from_str::<Value>(&json).expect("reads"), values);
        assert_eq!(values.to_string(), r##"[:a ":a" 1.5 "1.5" #{1 2 :b} [1 2]]"##);
        // Sets are never written like this, so these are maps.
        for map in [r##"{"#set":[2,1]}"##, r##"{"#set":1}"##, r##"{"#edn":":a","b":1}"##] {
            let value: Value = serde_json::from_str(map).expect("reads");
            assert_matches!(value, Value::Map(_), "{map}");
            assert_eq!(serde_json::to_string(&value).expect("serializes"), map);
        }
    }

    #[test]
    fn ambiguous_strings_are_quoted() {
        for text in ["1", "-1.5", "1/2", "3N", "nil", ":a", "", "\"", "[1]", "+7"] {
            assert_eq!(Value::from(text).to_string(), format!("{text:?}"));
        }
        for text in ["k1", "a b", "-", "1a", "1/x", "name", "true story", "x:1"] {
            assert_eq!(Value::from(text).to_string(), text);
        }
    }

    #[test]
    fn rejects_out_of_range_numbers() {
        for wrong in ["1.5", "18446744073709551615", "1e3"] {
            assert!(serde_json::from_str::<Value>(wrong).is_err(), "{wrong}");
        }
    }
}
