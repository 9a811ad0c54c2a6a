//! The values of EDN, and how they are printed.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Edn {
    /// `nil`.
    Nil,
    /// `true`, `false`.
    Bool(bool),
    /// An integer of 64 bits.
    Int(i64),
    /// A string.
    Text(String),
    /// A keyword without its colon.
    Keyword(String),
    /// Anything else as it is written: a larger number, a decimal, a ratio, a symbol, a character. Equal numbers have
    /// the same form.
    Other(String),
    /// A vector or a list.
    List(Vec<Edn>),
    /// A set, sorted.
    Set(Vec<Edn>),
    /// A map, in the order of the file.
    Map(Vec<(Edn, Edn)>),
}

impl Edn {
    /// Returns the value under a keyword, if this is a map that has it.
    pub fn get(&self, keyword: &str) -> Option<&Self> {
        let Self::Map(pairs) = self else {
            return None;
        };
        let of_name = |key: &Edn| matches!(key, Self::Keyword(name) if name == keyword);
        pairs.iter().find(|(key, _)| of_name(key)).map(|(_, value)| value)
    }
}

/// The written form, except for whitespace.
impl fmt::Display for Edn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nil => f.write_str("nil"),
            Self::Bool(truth) => truth.fmt(f),
            Self::Int(number) => number.fmt(f),
            Self::Text(text) => f.write_str(&quote_string(text)),
            Self::Keyword(name) => write!(f, ":{name}"),
            Self::Other(text) => f.write_str(text),
            Self::List(list) | Self::Set(list) => {
                let is_set = matches!(self, Self::Set(_));
                f.write_str(if is_set { "#{" } else { "[" })?;
                for (index, value) in list.iter().enumerate() {
                    if index > 0 {
                        f.write_str(" ")?;
                    }
                    value.fmt(f)?;
                }
                f.write_str(if is_set { "}" } else { "]" })
            }
            Self::Map(pairs) => {
                f.write_str("{")?;
                for (index, (key, value)) in pairs.iter().enumerate() {
                    if index > 0 {
                        f.write_str(", ")?;
                    }
                    write!(f, "{key} {value}")?;
                }
                f.write_str("}")
            }
        }
    }
}

/// Quotes a string as in EDN.
pub(crate) fn quote_string(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push('"');
    for char in text.chars() {
        match char {
            '"' | '\\' => out.extend(['\\', char]),
            '\n' => out.push_str("\\n"),
            '\t' => out.push_str("\\t"),
            '\r' => out.push_str("\\r"),
            control if u32::from(control) < 0x20 => out.push_str(&format!("\\u{:04x}", u32::from(control))),
            other => out.push(other),
        }
    }
    out.push('"');
    out
}
