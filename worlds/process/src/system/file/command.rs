//! Commands in a system file.

use serde::Deserialize;
use toml::Spanned;

use super::error::Mistake;
use crate::system::template::Template;

/// A command, either as one string with a shell's quoting, or as a list of words.
#[derive(Debug, Deserialize)]
#[serde(untagged, expecting = "expected a command: a text, or a list of its words")]
#[non_exhaustive]
pub enum Words {
    /// One string.
    Line(String),
    /// A list of words.
    List(Vec<String>),
}

impl Words {
    /// Returns the words.
    ///
    /// # Errors
    /// Returns an error if a quote is not closed.
    pub fn split(self) -> Result<Vec<String>, String> {
        match self {
            Self::List(words) => Ok(words),
            Self::Line(line) => shlex::split(&line).ok_or_else(|| "a quote is not closed".to_owned()),
        }
    }
}

/// Checks a command and its placeholders.
pub(crate) fn command(words: Spanned<Words>) -> Result<Template, Mistake> {
    let span = words.span();
    let words = words.into_inner().split();
    words.and_then(Template::new).map_err(|message| (span, message))
}
