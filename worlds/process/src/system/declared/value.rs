//! Recovers the value that was written from the form in which a store returns it.
//!
//! `17`, `"17"` and `17.0` are the same value. Anything else stays text, which the checker reports as a value that no client
//! wrote. That includes a second layer of quotes, which a store adds if it encodes a value twice.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use serde::Deserializer as _;
use serde::de::{IgnoredAny, MapAccess, Visitor};
use serde_json::Value;

pub(crate) use crate::support::status_fields::{item_to_text, json_to_text};

/// The part of a response that a rule selects.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Selection {
    /// Text as it was received, with any quotes.
    Text(String),
    /// A part of a JSON document. The parser has removed the quotes of its strings.
    Json(Value),
}

/// Reads an object with its repeated keys, which a map would drop. They may be the very damage that a dump is to show.
struct AllEntries;

impl<'de> Visitor<'de> for AllEntries {
    type Value = Vec<(String, Value)>;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect()
    }
}

impl Selection {
    pub(crate) fn to_text(&self) -> String {
        match self {
            Self::Text(text) => text.clone(),
            Self::Json(value) => json_to_text(value),
        }
    }

    pub(super) fn unquote(self) -> Value {
        match self {
            Self::Text(text) => serde_json::from_str(&text).unwrap_or(text).into(),
            Self::Json(value) => value,
        }
    }

    /// Returns the stored value: a number, null, a JSON collection, or else text.
    pub(crate) fn into_value(self) -> Value {
        let value = self.unquote();
        let text = json_to_text(&value);
        match parse_document(&text) {
            Some(Value::Number(number)) => whole_number(&number).map_or_else(|| text.into(), Value::from),
            Some(Value::String(_)) | None => value,
            Some(other) => other,
        }
    }

    /// Returns the elements of a JSON array, the keys of an object, or the words of a text.
    pub(super) fn into_elements(self) -> Vec<Value> {
        let element = |value| Self::Json(value).into_value();
        match self.into_value() {
            Value::Null => Vec::new(),
            Value::Array(items) => items.into_iter().map(element).collect(),
            Value::Object(entries) => entries.into_iter().map(|(key, _)| element(key.into())).collect(),
            other => {
                let text = json_to_text(&other);
                let words = text.split(|c: char| c == ',' || c.is_whitespace());
                let words = words.filter(|word| !word.is_empty());
                words.map(|word| Self::Text(word.to_owned()).into_value()).collect()
            }
        }
    }

    /// Returns the elements of a JSON array, the entries of an object, or the lines of a text.
    pub(super) fn into_lines(self) -> Vec<String> {
        let line = |(key, mut value): (String, Value)| {
            value.sort_all_objects();
            format!("{key}={value}")
        };
        if let Self::Text(text) = &self
            && let Ok(entries) = serde_json::Deserializer::from_str(text).deserialize_map(AllEntries)
            && serde_json::from_str::<IgnoredAny>(text).is_ok()
        {
            return entries.into_iter().map(line).collect();
        }
        match self.into_value() {
            Value::Null => Vec::new(),
            Value::Array(items) => items.iter().map(item_to_text).collect(),
            Value::Object(entries) => entries.into_iter().map(line).collect(),
            other => json_to_text(&other).lines().map(str::to_owned).collect(),
        }
    }

    /// Returns an identifier, whose spelling matters: `1e3` and `1000` are different hexadecimal IDs.
    pub(super) fn into_identifier(self) -> Value {
        match self.unquote() {
            Value::Null => Value::Null,
            value => integer_or_text(&json_to_text(&value)),
        }
    }

    /// Decodes either alphabet of Base64, with or without padding. The elements of an array are decoded separately.
    pub(super) fn decode_base64(self) -> Self {
        let decode = |value: &Value| {
            let text = json_to_text(value);
            match STANDARD_NO_PAD.decode(text.trim_end_matches('=').replace('-', "+").replace('_', "/")) {
                Ok(bytes) => String::from_utf8_lossy_owned(bytes),
                Err(_) => format!("{text} (not Base64)"),
            }
        };
        match self.clone().into_value() {
            Value::Null => Self::Json(Value::Null),
            Value::Array(items) => Self::Json(items.iter().map(decode).collect()),
            _ => Self::Text(decode(&self.unquote())),
        }
    }
}

fn whole_number(number: &serde_json::Number) -> Option<i64> {
    tribunal_workload::recordable_value(number.clone().into())
        .ok()?
        .as_int()
}

/// Returns a number if it prints as exactly this text, and otherwise the text.
pub(crate) fn integer_or_text(text: &str) -> Value {
    let number = text
        .parse::<serde_json::Number>()
        .ok()
        .filter(|number| !number.is_f64());
    number.map_or_else(|| text.into(), Value::Number)
}

/// Parses JSON. Integers of more than 64 bits become strings, because a float would lose their last digits.
pub(super) fn parse_document(text: &str) -> Option<Value> {
    let is_delimiter = |c: char| !c.is_ascii_alphanumeric() && !"+-.".contains(c);
    let mut quoted = String::with_capacity(text.len());
    let mut is_in_string = false;
    let mut is_escaped = false;

    for part in text.split_inclusive(is_delimiter) {
        let (token, delimiter) = part.split_at(part.find(is_delimiter).unwrap_or(part.len()));
        let digits = token.trim_prefix('-');
        let is_integer = !is_in_string && !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
        match is_integer && token.parse::<i64>().is_err() && token.parse::<u64>().is_err() {
            true => quoted.extend(["\"", token, "\"", delimiter]),
            false => quoted.push_str(part),
        }

        is_escaped &= token.is_empty();
        is_in_string ^= delimiter == "\"" && !is_escaped;
        is_escaped = delimiter == "\\" && !is_escaped;
    }
    serde_json::from_str(&quoted).ok()
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _};
    use rand_chacha::ChaCha8Rng;
    use serde_json::json;

    use super::*;
    use crate::clients::declared::tests::random_text;

    #[test]
    fn dump_keeps_the_repeated_keys_of_an_object() {
        let lines = |text: &str| Selection::Text(text.to_owned()).into_lines();
        assert_eq!(lines(r#"{"a":1,"a":1}"#), ["a=1", "a=1"]);
        assert_eq!(
            lines(
                "{\"a\":1}
{\"b\":2}"
            ),
            [r#"{"a":1}"#, r#"{"b":2}"#]
        );
    }

    #[test]
    fn values_are_unquoted_once() {
        for (text, expected) in [
            ("17", json!(17)),
            (r#""17""#, json!(17)),
            ("17.0", json!(17)),
            ("1.7e+1", json!(17)),
            ("17.5", json!("17.5")),
            (r#""\"17\"""#, json!(r#""17""#)),
            ("9223372036854775809", json!("9223372036854775809")),
        ] {
            assert_eq!(Selection::Text(text.to_owned()).into_value(), expected);
            assert_eq!(Selection::Json(parse_document(text).unwrap()).into_value(), expected);
            assert_eq!(Selection::Text(format!("[{text}]")).into_elements(), [expected]);
        }
    }

    #[test]
    fn identifiers_keep_their_spelling() {
        for text in [
            "1000",
            "1e3",
            "01000",
            "1000.0",
            "-0",
            "18446744073709551615",
            "18446744073709551617",
        ] {
            assert_eq!(json_to_text(&Selection::Text(text.to_owned()).into_identifier()), text);
        }
    }

    #[test]
    fn long_integers_keep_their_digits_beside_any_string() {
        for seed in 0..500 {
            let mut rng = ChaCha8Rng::seed_from_u64(seed);
            let long = (rng.random::<u128>() | 1 << 64).to_string();
            let string = json!(format!("{} {long} {}", random_text(&mut rng), random_text(&mut rng)));

            let parsed = parse_document(&format!("[{string}, {long}, -7, 0.5]"));
            assert_eq!(parsed, Some(json!([string, long, -7, 0.5])), "seed {seed}");
        }
    }
}
