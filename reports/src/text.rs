//! Escapes text from outside: keys, values, errors and names from a system under test or from a received directory.
//!
//! There is one function for each output format: [`printed`] and [`json`] for terminals and logs, [`markdown`] and
//! [`fenced`] for Markdown, [`shell_word`] for commands and scripts. Pages and drawings are escaped by their template
//! and by [`crate::svg`], XML by its writer; they all take [`visible`] text.

use std::fmt::Write as _;

pub use crate::words::visible;
use crate::words::{clip, is_hidden};

/// Maximum length of a text in Markdown, in characters.
const MARKDOWN_CHARS_MAX: usize = 2_000;

/// Returns lines for a terminal or the log of a CI service. Each is [`visible`] and contains no command for the
/// service: GitHub Actions obeys lines that begin with `::`, and several services obey `##[…]`, `##vso[…]` and
/// `##teamcity[…]` anywhere.
pub fn printed(text: &str) -> String {
    let mut lines = String::with_capacity(text.len());
    for (index, line) in text.split('\n').enumerate() {
        if index > 0 {
            lines.push('\n');
        }
        let line = visible(line);
        let text = line.trim_start();
        let line = match text.strip_prefix("::") {
            Some(rest) => format!("{}: :{rest}", &line[..line.len() - text.len()]),
            None => line,
        };
        for (index, part) in line.split("##").enumerate() {
            if index > 0 {
                lines.push_str("##");
            }
            let name = part.trim_start_matches(|c: char| c == '#' || c.is_ascii_alphanumeric());
            if index > 0 && name.starts_with('[') {
                lines.push_str(&part[..part.len() - name.len()]);
                lines.push(' ');
                lines.push_str(name);
            } else {
                lines.push_str(part);
            }
        }
    }
    lines
}

/// Returns a line of JSON for a terminal or a log. JSON's own escapes keep the data unchanged.
pub fn json(line: &str) -> String {
    let mut text = String::with_capacity(line.len());
    for c in line.chars() {
        // These characters only occur in strings, and all are in the basic multilingual plane.
        if is_hidden(c) || c == '#' && text.ends_with('#') {
            let _ = write!(text, "\\u{:04x}", u32::from(c));
        } else {
            text.push(c);
        }
    }
    text
}

/// Escapes text for Markdown, on one line, also within tables.
pub fn markdown(text: &str) -> String {
    let text = clip(&visible(text), MARKDOWN_CHARS_MAX);
    let mut escaped = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        match c {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '@' => escaped.push_str("&#64;"),
            '\\' | '`' | '*' | '_' | '[' | ']' | '|' | '~' | '#' | '$' | '!' => {
                escaped.push('\\');
                escaped.push(c);
            }
            // Prevents an automatic link.
            ':' => escaped.push_str(if escaped.ends_with("http") || escaped.ends_with("https") {
                "&#58;"
            } else {
                ":"
            }),
            c => escaped.push(c),
        }
    }
    escaped
}

/// Returns a code block in Markdown.
pub fn fenced(language: &str, code: &str) -> String {
    // A fence is closed by a row of backticks of at least the same length.
    let longest = code.split(|c| c != '`').map(str::len).max().unwrap_or(0);
    let fence = "`".repeat(longest.max(2) + 1);
    format!("{fence}{language}\n{}\n{fence}\n", code.trim_end_matches('\n'))
}

/// Quotes a word for a POSIX shell.
pub fn shell_word(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./:,=@%+".contains(c);
    if !word.is_empty() && word.chars().all(plain) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_terminal_and_bidi_control_characters() {
        assert_eq!(
            visible("a\u{1b}[31mb\u{202e}c\nd\0\u{85}"),
            "a\\u{1b}[31mb\\u{202e}c d\\u{0}\\u{85}"
        );
        assert_eq!(visible("größe → k2"), "größe → k2");
    }

    #[test]
    fn output_cannot_inject_ci_commands() {
        assert_eq!(printed("a\n \t::error::b\nc::d"), "a\n  : :error::b\nc::d");
        assert_eq!(
            printed("##[x] a ###[x] ##vso[x] ## [x] # [x] ##a"),
            "## [x] a ### [x] ##vso [x] ## [x] # [x] ##a"
        );
    }

    #[test]
    fn escapes_markup() {
        assert_eq!(
            markdown("</td> | **x** `y` [z](http://a) @you\n# t"),
            "&lt;/td&gt; \\| \\*\\*x\\*\\* \\`y\\` \\[z\\](http&#58;//a) &#64;you \\# t"
        );
        assert_eq!(fenced("sh", "echo ````\n"), "`````sh\necho ````\n`````\n");
    }

    #[test]
    fn a_word_is_quoted_only_where_a_shell_needs_it() {
        for plain in ["runs/a-1/2026-11-22T06-20-01Z-7", "etcd:/usr/bin/etcd"] {
            assert_eq!(shell_word(plain), plain);
        }
        assert_eq!(shell_word("my runs/it's"), r"'my runs/it'\''s'");
        assert_eq!(shell_word(""), "''");
    }
}
