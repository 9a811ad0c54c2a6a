//! Marks the secrets that a system file spells out, outside of its options.

use toml::{Table, Value};
use tribunal_secrets::{mark, mark_labeled, mark_setting};

/// The keys of patterns and descriptions, which mention a password without having one.
const DESCRIPTIVE_KEYS: [&str; 13] = [
    "about",
    "absent",
    "assertions",
    "ignore",
    "logs",
    "mismatch",
    "nemesis",
    "ok",
    "options",
    "redirect",
    "rejected",
    "requires",
    "sequence",
];

/// Marks the values that the text of a file labels as secret. An invalid text has none.
pub(super) fn mark_secrets(text: &str) {
    mark_table(&text.parse().unwrap_or_default());
}

fn mark_table(table: &Table) {
    for (key, value) in table {
        match (key.as_str(), value) {
            (key, _) if DESCRIPTIVE_KEYS.contains(&key) => {}
            ("env" | "headers", Value::Table(settings)) => {
                for (name, value) in settings {
                    mark_setting(name, value.as_str().unwrap_or_default());
                }
            }
            ("on_connect", Value::Array(commands)) => commands.iter().filter_map(Value::as_str).for_each(mark_login),
            (_, Value::Table(table)) => mark_table(table),
            (_, Value::String(text)) => mark_labeled(text),
            (_, Value::Array(items)) => {
                items.iter().filter_map(Value::as_table).for_each(mark_table);
                mark_labeled(&join_words(items));
            }
            _ => {}
        }
    }
}

/// Marks the password in Redis' `AUTH [USER] PASSWORD`, which may be a part of `HELLO`.
fn mark_login(command: &str) {
    let words = shlex::split(command).unwrap_or_default();
    let arguments = words.iter().skip_while(|word| !word.eq_ignore_ascii_case("AUTH"));
    if let Some(password) = arguments.skip(1).take(2).last() {
        mark(password);
    }
}

/// Returns a command that is a list of words as one line.
fn join_words(words: &[Value]) -> String {
    let words = words
        .iter()
        .filter_map(Value::as_str)
        .map(|word| match word.contains(' ') {
            true => format!("'{word}'"),
            false => word.to_owned(),
        });
    Vec::from_iter(words).join(" ")
}
