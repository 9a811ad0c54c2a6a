//! Outcomes of operations, in the words and status codes of many tools.
//!
//! Only Jepsen's `fail` and a few synonyms mean that an operation certainly did not happen. Any other error leaves the
//! outcome unknown. A word that is neither a known success nor an error never decides a verdict silently: see
//! [`Doubts`].

use std::collections::{BTreeMap, BTreeSet};

use super::edn::{Edn, Position};
use super::reading::{RowError, shortened, wrong};
use crate::event::Ending;
use crate::text::grouped;

/// Meaning of a word for an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Says {
    Begins,
    /// It ended, with an unknown outcome.
    Ends,
    Ended(Ending),
}

/// Returns the meaning of a word that is recognized in any member.
pub(super) fn says(said: &Edn) -> Option<Says> {
    let meaning = |word: &str| {
        Some(match word {
            "invoke" | "invocation" | "call" | "begin" | "start" | "request" => Says::Begins,
            "return" | "complete" | "completed" | "end" | "finish" | "response" => Says::Ends,
            "ok" | "success" | "succeeded" | "true" => Says::Ended(Ending::Ok),
            "fail" | "refused" | "rejected" | "aborted" => Says::Ended(Ending::Fail),
            "info" | "unknown" | "indeterminate" | "maybe" | "timeout" | "timed-out" | "timed_out" | "failed"
            | "failure" | "error" | "exception" | "lost" | "false" => Says::Ended(Ending::Info),
            _ => return None,
        })
    };
    match said {
        Edn::Keyword(word) | Edn::Text(word) => meaning(word).or_else(|| meaning(&plain(word))),
        Edn::Bool(true) => Some(Says::Ended(Ending::Ok)),
        Edn::Bool(false) => Some(Says::Ended(Ending::Info)),
        _ => None,
    }
}

fn plain(word: &str) -> String {
    word.trim_matches(|char: char| !char.is_alphanumeric())
        .to_ascii_lowercase()
}

/// Words for success that could also be values, so they count only where an outcome is expected.
const SUCCESSES: &str =
    "done finished complete completed successful ack acked acknowledged committed applied stored written";

/// Parts of the usual error messages.
const ERRORS: &str = "err fail exception timeout timed deadline exceeded unavailable unreachable refuse reset closed \
                      broken abort cancel denied conflict busy overload leader quorum conn";

/// HTTP status codes of errors.
const HTTP_ERRORS: [i64; 13] = [400, 401, 403, 404, 408, 409, 412, 429, 499, 500, 502, 503, 504];

/// Returns the code in a lowercase status line such as `http 503` or `200 ok`.
fn status(text: &str) -> Option<Edn> {
    let code = text.split(' ').find(|word| !word.starts_with("http"))?;
    code.parse().ok().map(Edn::Int)
}

/// Returns true if a value is a word for success, or a successful HTTP status code.
pub(super) fn is_success(said: &Edn) -> bool {
    match said {
        Edn::Int(code) => (200..=204).contains(code),
        Edn::Keyword(word) | Edn::Text(word) => {
            let word = plain(word);
            status(&word).is_some_and(|code| is_success(&code)) || SUCCESSES.split(' ').any(|known| known == word)
        }
        _ => false,
    }
}

/// Returns true if a value looks like an error message or an error code.
pub(super) fn is_error(said: &Edn) -> bool {
    match said {
        Edn::Int(code) => *code < 0 || HTTP_ERRORS.contains(code),
        Edn::Keyword(word) | Edn::Text(word) => {
            let word = plain(word);
            status(&word).is_some_and(|code| is_error(&code)) || ERRORS.split(' ').any(|part| word.contains(part))
        }
        _ => false,
    }
}

/// Most functions and words that are remembered.
const KEPT_MAX: usize = 64;

/// Most words that a note shows.
const SHOWN_MAX: usize = 5;

/// The operations that count as indeterminate because their outcome is not one of the known words.
///
/// They are named in a note. If no operation of the same function succeeded, the unknown word may be the file's word
/// for success, and a pass would mean nothing: that is an error.
#[derive(Debug, Default)]
pub(super) struct Doubts {
    /// Number of such operations, and the position of the first.
    count: Option<(usize, Position)>,
    words: BTreeSet<String>,
    /// By function, the first word that does not look like an error.
    unknown: BTreeMap<String, (Position, String)>,
    succeeded: BTreeSet<String>,
}

impl Doubts {
    /// Records an operation that succeeded.
    pub fn succeeded(&mut self, function: &str) {
        if !self.succeeded.contains(function) && self.succeeded.len() < KEPT_MAX {
            self.succeeded.insert(function.to_owned());
        }
    }

    /// Records an operation whose outcome is `said`.
    pub fn add(&mut self, at: Position, function: &str, said: &Edn) {
        self.count.get_or_insert((0, at)).0 += 1;
        if *said == Edn::Nil {
            return;
        }
        if self.words.len() < SHOWN_MAX {
            self.words.insert(shortened(said));
        }
        if !is_error(said) && self.unknown.len() < KEPT_MAX {
            let first = self.unknown.entry(function.to_owned());
            first.or_insert_with(|| (at, shortened(said)));
        }
    }

    /// Returns the note, if there are such operations.
    pub fn finish(self) -> Result<Option<String>, RowError> {
        let unexplained = self.unknown.iter();
        let unexplained = unexplained.filter(|(function, _)| !self.succeeded.contains(*function));
        if let Some((function, (at, word))) = unexplained.min_by_key(|(_, (at, _))| at.line) {
            return wrong(
                *at,
                format!(
                    "unknown outcome {word}, and no {function} is known to have succeeded: replace it with ok if \
                     the operation succeeded, fail if it definitely had no effect, or info if the outcome is \
                     unknown"
                ),
            );
        }
        let words = match self.words.is_empty() {
            true => String::new(),
            false => format!(" ({})", Vec::from_iter(self.words).join(", ")),
        };
        Ok(self.count.map(|(count, first)| match count {
            1 => format!(
                "the operation on line {} has no outcome (ok, fail or info), so it is treated as \
                 indeterminate{words}",
                first.line
            ),
            _ => format!(
                "{count} operations have no outcome (ok, fail or info), the first on line {}; they are treated \
                 as indeterminate{words}",
                first.line,
                count = grouped(count)
            ),
        }))
    }
}
