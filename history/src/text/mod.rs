//! The material of sentences: typed text, and counts. Values, revisions and other identifiers are never grouped.

mod shorten;
mod typed;

use std::fmt::Display;

pub use tribunal_macros::split_format;

pub use self::shorten::{shorten, shorten_phrase};
pub use self::typed::{Argument, Part, PlainArgument, Text, ToText};

/// Formats a count with thousands separators: `12,345`.
pub fn grouped(count: impl Display) -> String {
    let digits = count.to_string();
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (index, digit) in digits.chars().enumerate() {
        if (digits.len() - index).is_multiple_of(3) && text.ends_with(|before: char| before.is_ascii_digit()) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Formats a count with a regular noun: `1 fault`, `1,200 entries`, `3 watches`.
pub fn plural(count: impl Display, noun: &str) -> String {
    let count = grouped(count);
    match noun.strip_suffix('y') {
        _ if count == "1" => format!("1 {noun}"),
        Some(stem) if !stem.ends_with(['a', 'e', 'o', 'u']) => format!("{count} {stem}ies"),
        _ if ["s", "ch", "sh", "x"].iter().any(|end| noun.ends_with(end)) => format!("{count} {noun}es"),
        _ => format!("{count} {noun}s"),
    }
}

/// Joins items as in a sentence: `a`, `a and b`, `a, b and c`.
pub fn listed(items: impl IntoIterator<Item: Display>) -> String {
    let mut items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    let last = items.pop().unwrap_or_default();
    match items.is_empty() {
        true => last,
        false => format!("{} and {last}", items.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_have_digit_groups_and_plural_nouns() {
        assert_eq!(
            [-123, 0, 999, 1_234_567].map(grouped),
            ["-123", "0", "999", "1,234,567"]
        );
        assert_eq!(
            ["key", "entry", "watch", "process"].map(|noun| plural(1_000, noun)),
            ["1,000 keys", "1,000 entries", "1,000 watches", "1,000 processes"]
        );
        assert_eq!(plural(1, "entry"), "1 entry");
        assert_eq!([listed([1]), listed([1, 2, 3])], ["1", "1, 2 and 3"]);
    }
}
