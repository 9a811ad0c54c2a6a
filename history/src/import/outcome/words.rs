//! The words, status codes and flags that many tools use for outcomes.

use super::super::edn::Edn;
use super::super::fields::Field;
use super::super::reading::mapping_entry_name;
use super::super::vocabulary::normalize_name;
use super::OutcomeMeaning;

/// Returns the meaning of a word that is recognized in any field.
pub(in super::super) fn known_word_meaning(said: &Edn) -> Option<OutcomeMeaning> {
    let meaning = |word: &str| {
        Some(match word {
            "invoke" | "invocation" | "call" | "begin" | "start" | "request" => OutcomeMeaning::Invoke,
            "return" | "complete" | "completed" | "end" | "finish" | "response" => OutcomeMeaning::Return,
            "ok" | "success" | "succeeded" | "true" => OutcomeMeaning::Ok,
            "fail" | "refused" | "rejected" | "aborted" => OutcomeMeaning::Fail,
            "info" | "unknown" | "indeterminate" | "maybe" | "timeout" | "timed-out" | "timed_out" | "failed"
            | "failure" | "error" | "exception" | "lost" | "false" => OutcomeMeaning::Info,
            _ => return None,
        })
    };
    match said {
        Edn::Keyword(word) | Edn::Text(word) => meaning(word).or_else(|| meaning(&trim_word(word))),
        Edn::Bool(true) => Some(OutcomeMeaning::Ok),
        Edn::Bool(false) => Some(OutcomeMeaning::Info),
        _ => None,
    }
}

fn trim_word(word: &str) -> String {
    word.trim_matches(|char: char| !char.is_alphanumeric())
        .to_ascii_lowercase()
}

/// Words for success that could also be values, so they count only where an outcome is expected.
const SUCCESSES: &str =
    "done finished complete completed successful ack acked acknowledged committed applied stored written found";

/// The content of an error field if there was no error, besides the empty string.
pub(super) const NO_ERRORS: &str = "nil null none false 0 ok success noerror noerr errnone";

/// Parts of the usual error messages.
const ERRORS: &str = "err fail exception timeout timed deadline exceeded unavailable unreachable refuse reset closed \
                      broken abort cancel denied conflict busy overload leader quorum conn";

/// More parts of error messages, which are too common in other words to tell an error from a value.
const ERRORS_IN_MESSAGES: &str =
    "eof retry network partition crash kill stop down internal throttl interrupt unknown indeterminate maybe";

/// The words for a key that does not exist, after any of [`NOT_FOUND_PREFIXES`].
const NOT_FOUND: &str = "notfound nokey missing absent doesnotexist notexist notexists enoent redisnil";
const NOT_FOUND_PREFIXES: [&str; 6] = ["error", "err", "status", "the", "key", "value"];

/// Phrases for a key that does not exist, anywhere in a message.
const NOT_FOUND_PHRASES: &str = "keynotfound nosuchkey keydoesnotexist keynotexist errnokey codenotfound";

/// Parts of messages that may say that the key does not exist, unless they name one of [`INFRASTRUCTURE`].
const MAYBE_NOT_FOUND: &str =
    "notfound exist missing nosuch key novalue empty absent gone deleted lookup norow nil none 410";
const INFRASTRUCTURE: &str = "leader host node route member peer server session shard region conn";

/// Parts of messages that say that the condition of a write did not hold.
const MISMATCHES: &str = "mismatch precondition conditionalcheck conditionfail conditionnotmet comparefail errversion \
                          badversion wrongversion versionconflict staleversion";

/// HTTP status codes of errors.
const HTTP_ERRORS: [i64; 13] = [400, 401, 403, 404, 408, 409, 412, 429, 499, 500, 502, 503, 504];

pub(in super::super) fn is_one_of(words: &str, text: &str) -> bool {
    words.split(' ').any(|word| word == text)
}

pub(in super::super) fn contains_any(parts: &str, text: &str) -> bool {
    parts.split(' ').any(|part| text.contains(part))
}

/// Returns a number, or the code in a status line such as `HTTP 503` or `200 OK`.
fn status_code(said: &Edn) -> Option<i64> {
    match said {
        Edn::Int(code) => Some(*code),
        Edn::Keyword(text) | Edn::Text(text) | Edn::Other(text) => {
            // A data frame writes the codes in a column with gaps as 404.0.
            let text = trim_word(text.trim_suffix(".0"));
            text.split([' ', ':'])
                .find(|word| !word.starts_with("http"))?
                .parse()
                .ok()
        }
        _ => None,
    }
}

pub(super) fn is_success(said: &Edn) -> bool {
    status_code(said).is_some_and(|code| (200..=204).contains(&code))
        || is_one_of(SUCCESSES, &trim_word(&mapping_entry_name(said)))
}

/// Returns true if a value looks like an error message or an error code.
pub(in super::super) fn is_error(said: &Edn) -> bool {
    status_code(said).is_some_and(|code| code < 0 || HTTP_ERRORS.contains(&code))
        || contains_any(ERRORS, &mapping_entry_name(said).to_ascii_lowercase())
}

/// Returns the part of a message that says that the request may still have taken effect.
pub(in super::super) fn find_indeterminate_phrase(message: &str) -> Option<&'static str> {
    const DOUBTS: &str = "timeout timedout deadline indeterminate ambiguous uncertain doubt maybe connectionreset connectionlost brokenpipe";
    const WHOLE_WORDS: [&str; 3] = ["unknown", "info", "eof"];

    let text = normalize_name(message);
    let part = DOUBTS.split(' ').find(|part| text.contains(part));
    part.or_else(|| WHOLE_WORDS.into_iter().find(|word| *word == text))
}

/// Returns true if a value says that an operation succeeded, or that there was no error.
pub(in super::super) fn indicates_no_error(said: &Edn) -> bool {
    is_success(said)
        || known_word_meaning(said) == Some(OutcomeMeaning::Ok)
        || is_one_of(NO_ERRORS, &normalize_name(&mapping_entry_name(said)))
}

/// Like [`is_error`], for a value that is known to be a status or an error.
pub(super) fn is_error_status(said: &Edn) -> bool {
    is_error(said)
        || status_code(said).is_some_and(|code| (500..600).contains(&code))
        || contains_any(ERRORS_IN_MESSAGES, &mapping_entry_name(said).to_ascii_lowercase())
}

/// Returns true if a value says that the key does not exist.
pub(in super::super) fn is_not_found(said: &Edn) -> bool {
    let text = normalize_name(&mapping_entry_name(said));
    let rest = NOT_FOUND_PREFIXES
        .iter()
        .fold(text.as_str(), |rest, prefix| rest.trim_prefix(prefix));
    status_code(said) == Some(404) || is_one_of(NOT_FOUND, rest) || contains_any(NOT_FOUND_PHRASES, &text)
}

/// Like [`is_not_found`], for a text that could also be a value.
fn is_not_found_phrase(text: &str) -> bool {
    let text = normalize_name(text);
    is_one_of("notfound errnotfound", &text) || is_one_of(NOT_FOUND_PHRASES, &text)
}

/// Like [`is_not_found_phrase`], but quick for most values. Shorter words, such as "missing" and "404", are likely enough
/// to be stored values.
pub(in super::super) fn may_be_not_found_phrase(text: &str) -> bool {
    (5..32).contains(&text.len()) && text.contains(['N', 'n']) && is_not_found_phrase(text)
}

/// Returns true for a text that programs print in place of a missing value.
pub(in super::super) fn is_placeholder(text: &str) -> bool {
    const PLACEHOLDERS: [&str; 13] = [
        "<nil>",
        "(nil)",
        "nil",
        "<null>",
        "(null)",
        "null",
        "<none>",
        "none",
        "undefined",
        "n/a",
        "nan",
        "<na>",
        "-",
    ];
    PLACEHOLDERS.iter().any(|word| word.eq_ignore_ascii_case(text))
}

/// Returns true for a value that some programs return for a missing key, or for an empty queue.
pub(in super::super) fn may_mean_missing(value: &Edn) -> bool {
    match value {
        Edn::Int(number) => *number <= 0 || [i32::MAX.into(), u32::MAX.into(), i64::MAX].contains(number),
        Edn::Text(text) if text.len() < 32 && !text.bytes().any(|byte| byte.is_ascii_digit()) => {
            let word = normalize_name(text);
            contains_any(
                "nil null none empty missing absent undef unset notfound novalue nokey",
                &word,
            ) || is_one_of("na nan nothing bottom", &word)
                || word.is_empty()
        }
        Edn::Text(text) => matches!(text.as_str(), "0" | "-1"),
        Edn::Other(text) => matches!(text.as_str(), "NaN" | "18446744073709551615"),
        Edn::Bool(truth) => !truth,
        _ => false,
    }
}

pub(super) fn may_be_not_found(said: &Edn) -> bool {
    let text = normalize_name(&mapping_entry_name(said));
    contains_any(MAYBE_NOT_FOUND, &text)
        && !contains_any(INFRASTRUCTURE, &text)
        && find_indeterminate_phrase(&text).is_none()
}

/// Returns the meaning of a flag with a known name: the value that says something, and what it says.
pub(in super::super) fn known_flag_meaning(field: &Field) -> Option<(bool, OutcomeMeaning)> {
    Some(match field.normalized.as_str() {
        "found" | "exists" | "exist" | "present" | "hasvalue" => (false, OutcomeMeaning::Absent),
        "notfound" | "missing" | "absent" | "empty" | "isnil" => (true, OutcomeMeaning::Absent),
        "unknown" | "timeout" | "timedout" | "failed" | "indeterminate" | "ambiguous" => (true, OutcomeMeaning::Info),
        "swapped" => (false, OutcomeMeaning::Info),
        _ => return None,
    })
}

/// Returns true if a value says that the condition of a write did not hold.
pub(in super::super) fn is_mismatch(said: &Edn) -> bool {
    status_code(said) == Some(412) || contains_any(MISMATCHES, &normalize_name(&mapping_entry_name(said)))
}

/// Returns true for a conflict, which may be a condition that did not hold.
pub(super) fn may_be_mismatch(said: &Edn) -> bool {
    status_code(said) == Some(409) || normalize_name(&mapping_entry_name(said)).contains("conflict")
}

/// Returns true if an error names a cause that leaves the outcome open, and not only that something went wrong.
pub(super) fn names_known_cause(said: &Edn) -> bool {
    let text = mapping_entry_name(said).to_ascii_lowercase();
    // These suggest that the store did nothing, which only the user can confirm.
    if may_be_mismatch(said) || text.contains("denied") {
        return find_indeterminate_phrase(&text).is_some();
    }

    let mut causes = ERRORS.split(' ').filter(|word| !is_one_of("err fail exception", word));
    causes.any(|cause| text.contains(cause))
        || contains_any(ERRORS_IN_MESSAGES, &text)
        || find_indeterminate_phrase(&text).is_some()
        || status_code(said).is_some_and(|code| (400..600).contains(&code))
}
