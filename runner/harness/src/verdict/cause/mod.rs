//! The part of a failure's identity that tells bugs with the same symptom apart.

use std::hash::Hasher as _;

use itertools::Itertools as _;
use serde::{Deserialize, Serialize};
use tribunal_history::crash::{CrashCause, NodeExit, Termination};
use tribunal_history::log;

/// The name of a crash or an outage in which no error stands out.
pub const NO_ERROR: &str = "no-error";

/// Number of words of an error that its name shows.
pub const WORDS_SHOWN: usize = 12;

/// Number of words that tell errors apart. Later ones tend to be data.
const WORDS_MAX: usize = 24;

/// The cause of a failure. It is made of the system's own words and of fixed names, never of Tribunal's sentences.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Cause {
    /// The parts of an ID, from general to specific.
    parts: Vec<String>,
    /// The output that it comes from, which earlier releases have named differently.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    output: Option<CrashCause>,
}

impl Cause {
    /// Returns the cause of a crash: its error and the place that raised it, or else the exit status. A process that ends
    /// without an error has an arbitrary last line.
    pub fn of_exit(exit: &NodeExit) -> Self {
        let mut cause = Self::of_output(exit.cause());
        match exit.status() {
            _ if exit.cause().error().is_some() => {}
            Termination::Code(code) => cause.parts.push(format!("exit-{code}")),
            Termination::Signal(signal) => cause.parts.push(format!("signal-{signal}")),
            _ => {}
        }
        cause
    }

    /// Returns the cause for an error message of the system, or for the lack of one.
    pub fn of_error(error: Option<&str>) -> Self {
        Self::of_output(&CrashCause::from_error(error.unwrap_or_default()))
    }

    /// Returns the cause for what a program has printed. Each part makes the ones before it more specific, so an ID without
    /// the last parts still names the failure.
    pub fn of_output(output: &CrashCause) -> Self {
        let words = stable_words(output.message().unwrap_or_default(), WORDS_MAX);
        let (shown, hidden) = words.split_at(words.len().min(WORDS_SHOWN));

        // The prefixes keep these parts from looking like the faults at the end of an ID.
        let mut parts = vec![if shown.is_empty() {
            NO_ERROR.to_owned()
        } else {
            shown.join("-")
        }];
        parts.extend((!hidden.is_empty()).then(|| format!("x{:04x}", digest(hidden))));
        parts.extend(output.site().map(|site| format!("in-{}", name_of_site(site))));
        if let Some(place) = output.place() {
            parts.extend(
                place
                    .package
                    .as_deref()
                    .map(|name| format!("of-{}", name_of_path(name))),
            );
            parts.extend(
                place
                    .function
                    .as_deref()
                    .map(|name| format!("fn-{}", name_of_path(name))),
            );
            parts.extend(place.column.map(|column| format!("column-{column}")));
        }
        let later = output.later_error().map(|error| stable_words(error, WORDS_MAX));
        parts.extend(later.map(|words| format!("then-x{:04x}", digest(&words))));

        // An exception that has only a name, such as that of a bare `assert`, can come from several lines of a function.
        let statement = output.statement().filter(|_| words.len() < 2);
        parts.extend(statement.map(|line| format!("at-x{:04x}", digest(&[line.to_owned()]))));
        Self {
            parts,
            output: Some(output.clone()),
        }
    }

    /// Returns a cause that has only a fixed name.
    pub fn named(name: &str) -> Self {
        Self {
            parts: vec![name.to_owned()],
            output: None,
        }
    }

    /// Returns this cause, made more specific by another.
    #[must_use]
    pub fn and(mut self, more: &Self) -> Self {
        self.parts.extend_from_slice(&more.parts);
        self.output = self.output.or_else(|| more.output.clone());
        self
    }

    pub(crate) fn parts(&self) -> &[String] {
        &self.parts
    }

    pub fn output(&self) -> Option<&CrashCause> {
        self.output.as_ref()
    }
}

impl PartialEq for Cause {
    fn eq(&self, other: &Self) -> bool {
        self.parts == other.parts
    }
}

impl Eq for Cause {}

/// Returns the first words of a message that stay the same from run to run.
pub fn stable_words(message: &str, count: usize) -> Vec<String> {
    let kind = log::kind(message);
    let plain = kind.split_whitespace().filter(|word| !word.contains(['/', '#']));
    let words = plain.flat_map(|word| word.split(|c: char| !c.is_ascii_alphabetic()));
    Vec::from_iter(
        words
            .filter(|word| word.len() > 1)
            .take(count)
            .map(str::to_ascii_lowercase),
    )
}

/// Leaves out the numbers that compilers give to closures.
fn name_of_site(site: &str) -> String {
    let (name, suffix) = site.strip_suffix(".rs").map_or((site, ""), |name| (name, "_rs"));
    let words = name.split(|c: char| !c.is_ascii_alphabetic() && c != '_');
    words.filter(|word| !word.is_empty()).join("-").to_ascii_lowercase() + suffix
}

fn name_of_path(path: &str) -> String {
    let words = path.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| !word.is_empty()).join("-").to_ascii_lowercase()
}

/// IDs are stored, so this must be the same in every release.
fn digest(words: &[String]) -> u16 {
    let mut hasher = xxhash_rust::xxh3::Xxh3Default::new();
    hasher.write(words.join(" ").as_bytes());
    hasher.finish() as u16
}

#[cfg(test)]
mod tests;
