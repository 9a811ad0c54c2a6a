//! Commands in a system file.

use schemars::JsonSchema;
use serde::Deserialize;

use super::Spanned;
use super::error::Mistake;
use crate::system::template::Template;

/// A command, either as one string with a shell's quoting, or as a list of words.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(untagged, expecting = "expected a command: a string, or a list of words")]
#[schemars(title = "command")]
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
            Self::Line(line) => shlex::split(&line)
                .ok_or_else(|| "a quote is not closed; close it, or write the command as a list of words".to_owned()),
        }
    }
}

/// Checks a command and its placeholders.
pub(crate) fn command(words: Spanned<Words>) -> Result<Template, Mistake> {
    let span = words.span();
    let words = words.into_inner().split();
    words
        .and_then(|words| template(words, false))
        .map_err(|message| (span, message))
}

/// Like [`command`], and also accepts `@client`.
pub(super) fn probe(words: Spanned<Words>) -> Result<Template, Mistake> {
    let span = words.span();
    let words = words.into_inner().split();
    words
        .and_then(|words| template(words, true))
        .map_err(|message| (span, message))
}

/// Checks commands that are joined by `&&`.
pub(super) fn steps(words: Option<Spanned<Words>>, accepts_client: bool) -> Result<Vec<Template>, Mistake> {
    let Some(words) = words else { return Ok(Vec::new()) };
    let span = words.span();
    let steps = words.into_inner().split().and_then(|words| {
        let steps = words.split(|word| word == "&&");
        steps.map(|step| template(step.to_vec(), accepts_client)).collect()
    });
    steps.map_err(|message| (span, message))
}

fn template(words: Vec<String>, accepts_client: bool) -> Result<Template, String> {
    let has_arguments = words.len() > 1;
    let template = Template::new(words)?;
    match template.is_client() {
        true if !accepts_client => {
            Err("@client works only in ready, leader, holds and setup; name a program".to_owned())
        }
        true if has_arguments => Err("@client takes no arguments; add them to the `command` of [client]".to_owned()),
        _ => Ok(template),
    }
}
