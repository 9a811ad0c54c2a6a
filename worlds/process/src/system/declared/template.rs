//! Texts with placeholders, whose values are escaped for the place where they appear.

use std::collections::BTreeMap;
use std::ops::Range;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use super::value::json_to_text;
use crate::system::file::error::{SpannedError, unknown_name_message};
use crate::system::template::syntax::{TemplatePart, parse_template};

/// The placeholders of a node that a request may use.
pub(crate) const NODE_PLACEHOLDERS: [&str; 6] = ["name", "number", "index", "host", "client", "client_port"];

/// The further placeholders of a node that joins or leaves.
pub(crate) const MEMBER_PLACEHOLDERS: [&str; 7] = [
    "link",
    "link_host",
    "peer",
    "peer_port",
    "peer_port_2",
    "peer_url",
    "client_url",
];

/// The placeholders that send a parameter of a function in another form, each after that parameter.
pub(super) const DERIVED_PLACEHOLDERS: [(&str, &str); 6] = [
    ("key", "key_number"),
    ("key", "key_base64"),
    ("value", "value_base64"),
    ("from", "from_base64"),
    ("from", "version"),
    ("to", "to_base64"),
];

/// Everything but the unreserved characters of RFC 3986.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The values of the placeholders in one request. Those in Base64 are encoded when they are used.
pub(crate) type Arguments = BTreeMap<&'static str, Value>;

/// The syntax around a placeholder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Escaping {
    Plain,
    /// A path, a query or a form.
    Url,
    /// A JSON document. Outside of its strings, text gets quotes.
    Json,
    JsonPointer,
}

#[derive(Clone, Debug)]
enum TemplateSegment {
    Text(String),
    Placeholder { name: &'static str, is_in_quotes: bool },
}

/// A text with placeholders.
#[derive(Clone, Debug)]
pub(crate) struct TextTemplate(Vec<TemplateSegment>);

impl TextTemplate {
    /// Parses a text that is at `span` in the file, and may use the `known` placeholders.
    pub(super) fn parse(text: &str, span: Range<usize>, known: &[&'static str]) -> Result<Self, SpannedError> {
        let mut segments = Vec::new();
        let mut is_in_quotes = false;
        for part in parse_template(text) {
            segments.push(match part {
                TemplatePart::Text(text) => {
                    is_in_quotes ^= has_odd_quotes(text);
                    TemplateSegment::Text(text.to_owned())
                }
                TemplatePart::Placeholder(name) => match known.iter().find(|known| **known == name) {
                    Some(name) => TemplateSegment::Placeholder { name, is_in_quotes },
                    None => {
                        let known = Vec::from_iter(known.iter().map(|name| format!("{{{name}}}")));
                        let known = known.iter().map(String::as_str);
                        return Err((span, unknown_name_message("placeholder", &format!("{{{name}}}"), known)));
                    }
                },
                TemplatePart::List(_) | TemplatePart::Unclosed(_) => {
                    return Err((span, "a request cannot list nodes; remove the list".to_owned()));
                }
            });
        }
        Ok(Self(segments))
    }

    /// Returns the text before the first placeholder.
    pub(super) fn prefix(&self) -> &str {
        match self.0.first() {
            Some(TemplateSegment::Text(text)) => text,
            _ => "",
        }
    }

    pub(crate) fn render(&self, arguments: &Arguments, escaping: Escaping) -> String {
        let rendered = self.0.iter().map(|segment| match segment {
            TemplateSegment::Text(text) => text.clone(),
            TemplateSegment::Placeholder { name, is_in_quotes } => {
                let argument = |name| arguments.get(name).unwrap_or(&Value::Null);
                let value = match name.strip_suffix("_base64") {
                    Some(plain) => &STANDARD.encode(json_to_text(argument(plain))).into(),
                    None => argument(*name),
                };
                escape(value, escaping, *is_in_quotes)
            }
        });
        rendered.collect()
    }
}

/// Returns true if a piece of JSON opens or closes a string.
fn has_odd_quotes(text: &str) -> bool {
    let unescaped = text.replace(r"\\", "").replace(r#"\""#, "");
    unescaped.matches('"').count() % 2 == 1
}

fn escape(value: &Value, escaping: Escaping, is_in_quotes: bool) -> String {
    let Value::String(text) = value else {
        return value.to_string();
    };
    match escaping {
        Escaping::Plain => text.clone(),
        Escaping::Url => utf8_percent_encode(text, RESERVED).to_string(),
        Escaping::Json if is_in_quotes => {
            let quoted = value.to_string();
            quoted[1..quoted.len() - 1].to_owned()
        }
        Escaping::Json => value.to_string(),
        Escaping::JsonPointer => text.replace('~', "~0").replace('/', "~1"),
    }
}
