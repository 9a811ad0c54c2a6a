//! Rules, which recognize a response and select a value in it.

use std::ops::Range;

use regex_lite::Regex;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Deserialize;
use serde_json::Value;

use super::Protocol;
use super::template::{Arguments, Escaping, TextTemplate};
use super::wire::{Response, Status};
use crate::system::file::Spanned;
use crate::system::file::error::{SpannedError, unknown_name_message};

/// A rule or a list of rules in a system file. It is checked by hand, since serde cannot say why no form fits.
#[derive(Clone, Debug, Deserialize)]
#[serde(transparent)]
pub(crate) struct RuleValue(pub(super) toml::Value);

impl JsonSchema for RuleValue {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "rule".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "title": "rule", "type": ["integer", "string", "object", "array"] })
    }
}

/// Conditions that a response must all meet.
#[derive(Clone, Debug, Default)]
pub(super) struct ResponseRule {
    status: Option<u16>,
    /// Selects a part of a JSON response.
    pointer: Option<TextTemplate>,
    /// Must occur in the response, or in its selected part. Its first group selects a part of that.
    pattern: Option<Regex>,
}

impl ResponseRule {
    /// Parses the alternatives under one key. A pointer may use the `known` placeholders.
    pub(super) fn parse_all(
        value: &Spanned<RuleValue>,
        protocol: Protocol,
        known: &[&'static str],
    ) -> Result<Vec<Self>, SpannedError> {
        let alternatives = match &value.get_ref().0 {
            toml::Value::Array(list) if !list.is_empty() => list.as_slice(),
            one => std::slice::from_ref(one),
        };
        let rules = alternatives
            .iter()
            .map(|one| Self::parse(one, value.span(), protocol, known));
        rules.collect()
    }

    fn parse(
        value: &toml::Value,
        span: Range<usize>,
        protocol: Protocol,
        known: &[&'static str],
    ) -> Result<Self, SpannedError> {
        let mistake = |message: &str| Err((span.clone(), message.to_owned()));
        let conditions = match value {
            toml::Value::Integer(_) => vec![("status", value)],
            toml::Value::String(_) => vec![("pattern", value)],
            toml::Value::Table(table) if !table.is_empty() => {
                table.iter().map(|(key, value)| (key.as_str(), value)).collect()
            }
            _ => {
                return mistake(
                    "expected a status, a pattern, a table with `status`, `pointer` or `pattern`, or a list of these",
                );
            }
        };

        let mut rule = Self::default();
        for condition in conditions {
            match condition {
                ("status", _) if protocol != Protocol::Http => {
                    return mistake("only HTTP has a status; use a pattern, such as '^1$'");
                }
                ("status", toml::Value::Integer(status @ 200..=599)) => rule.status = u16::try_from(*status).ok(),
                ("status", _) => {
                    return mistake("expected a status from 200 to 599; for several, write a list of rules");
                }
                ("pointer", toml::Value::String(text)) if text.starts_with('/') => {
                    rule.pointer = Some(TextTemplate::parse(text, span.clone(), known)?);
                }
                ("pointer", _) => return mistake("expected a JSON pointer, such as \"/result/value\""),
                ("pattern", toml::Value::String(text))
                    if protocol == Protocol::Http && value.is_str() && is_status_pattern(text) =>
                {
                    return mistake("a pattern is matched against the body; write a status without quotes");
                }
                ("pattern", toml::Value::String(text)) => rule.pattern = Some(compile_pattern(text, span.clone())?),
                ("pattern", _) => return mistake("expected a regular expression in quotes, such as '^true$'"),
                (key, _) => return mistake(&unknown_name_message("key", key, ["status", "pointer", "pattern"])),
            }
        }
        Ok(rule)
    }

    /// Returns true if the rule selects a part of a response.
    pub(super) fn extracts_value(&self) -> bool {
        match &self.pattern {
            Some(pattern) => pattern.captures_len() > 1,
            None => self.pointer.is_some(),
        }
    }

    pub(super) fn reads_text(&self) -> bool {
        self.pointer.is_some() || self.pattern.is_some()
    }

    /// Returns whether the response has the rule's status, or `None` if the rule has none.
    pub(super) fn matches_status(&self, response: &Response) -> Option<bool> {
        self.status.map(|status| response.status == Status::Http(status))
    }

    /// Returns the selected part of `text`, or all of it. Returns `None` if the pointer or the pattern does not match.
    pub(super) fn extract_value(&self, text: &str, arguments: &Arguments) -> Option<Value> {
        let selected = match &self.pointer {
            Some(pointer) => {
                let mut document: Value = serde_json::from_str(text).ok()?;
                document
                    .pointer_mut(&pointer.render(arguments, Escaping::JsonPointer))?
                    .take()
            }
            None => text.into(),
        };
        let Some(pattern) = &self.pattern else {
            return Some(selected);
        };

        let text = json_to_text(&selected);
        let group = pattern.captures(&text)?.iter().skip(1).flatten().next();
        Some(group.map_or(selected, |group| group.as_str().into()))
    }
}

/// Returns true for a pattern such as `200` or `^200`.
fn is_status_pattern(pattern: &str) -> bool {
    matches!(pattern.trim_start_matches('^').parse::<u16>(), Ok(200..=599))
}

pub(super) fn compile_pattern(text: &str, span: Range<usize>) -> Result<Regex, SpannedError> {
    Regex::new(text).map_err(|error| {
        let remedy = "put a backslash before a literal bracket or brace, and use no placeholders";
        (span, format!("invalid regular expression: {error}; {remedy}"))
    })
}

/// Returns a string as it is, and anything else as JSON.
pub(super) fn json_to_text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}
