//! Shortens log lines for reading. The page has its own clock, so a line's timestamp only takes up room.

use serde_json::{Map, Value as Json};

/// Fields of a line in JSON that are not shown after its message.
const HIDDEN_FIELDS: [&str; 8] = ["ts", "time", "timestamp", "level", "msg", "message", "caller", "logger"];

/// The severity of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Level {
    Other,
    Warning,
    Error,
}

/// A log line without its timestamp and colors. A line in JSON starts with its message.
pub(crate) struct ShortLine {
    pub level: Level,
    pub text: String,
    /// Length of the message at the start of `text`.
    message_bytes: usize,
}

impl ShortLine {
    pub(crate) fn parse(line: &str) -> Self {
        let fields = line.starts_with('{').then(|| serde_json::from_str(line).ok());
        fields.flatten().and_then(Self::from_json_fields).unwrap_or_else(|| {
            let text = without_timestamp(&without_colors(line)).to_owned();
            let mut words = text.split(|c: char| !c.is_alphabetic()).filter(|word| !word.is_empty());
            let first = words
                .by_ref()
                .take(3)
                .map(parse_level)
                .find(|level| *level != Level::Other);
            Self {
                level: first.unwrap_or(Level::Other),
                message_bytes: text.len(),
                text,
            }
        })
    }

    fn from_json_fields(fields: Map<String, Json>) -> Option<Self> {
        let message = fields.get("msg").or_else(|| fields.get("message"))?.as_str()?;
        let mut text = message.to_owned();
        let others = fields
            .iter()
            .filter(|(name, _)| !HIDDEN_FIELDS.contains(&name.as_str()));
        text.extend(others.map(|(name, value)| match value.as_str() {
            Some(plain) if !plain.is_empty() && !plain.contains(' ') => format!("  {name}={plain}"),
            _ => format!("  {name}={value}"),
        }));
        Some(Self {
            level: fields
                .get("level")
                .and_then(Json::as_str)
                .map_or(Level::Other, parse_level),
            text,
            message_bytes: message.len(),
        })
    }

    /// Returns the text without the fields of a line in JSON.
    pub(crate) fn message(&self) -> &str {
        &self.text[..self.message_bytes]
    }
}

fn parse_level(word: &str) -> Level {
    match word.to_ascii_lowercase().as_str() {
        "warn" | "warning" | "wrn" => Level::Warning,
        "error" | "err" | "fatal" | "ftl" | "panic" | "panicked" | "critical" => Level::Error,
        _ => Level::Other,
    }
}

/// Removes the escape sequences that set colors.
fn without_colors(line: &str) -> String {
    let mut pieces = line.split("\u{1b}[");
    let mut text = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        match piece
            .trim_start_matches(|c: char| c.is_ascii_digit() || c == ';')
            .strip_prefix('m')
        {
            Some(rest) => text.push_str(rest),
            None => text.extend(["\u{1b}[", piece]),
        }
    }
    text
}

/// Removes the start of a line up to a time of day, if only a date or a process id comes before that.
fn without_timestamp(line: &str) -> &str {
    let has_time = |word: &str| {
        let is_time = |part: &[u8]| {
            part.iter().zip(b"00:00:00").all(|(byte, like)| match like {
                b'0' => byte.is_ascii_digit(),
                _ => byte == like,
            })
        };
        word.as_bytes().windows(8).any(is_time)
    };
    let mut rest = line;
    let mut names = 0;
    for _ in 0..6 {
        let Some((word, after)) = rest.split_once(' ') else {
            break;
        };
        rest = after.trim_start();
        if has_time(word) && word.len() <= 40 && !rest.is_empty() {
            return rest;
        }
        // A date can have the name of a month in it.
        let is_month = word.len() == 3 && word.ends_with(char::is_lowercase) && word.starts_with(char::is_uppercase);
        names += usize::from(is_month);
        if names > 1 || !(is_month || word.contains(|c: char| c.is_ascii_digit())) {
            break;
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_log_line_drops_timestamp_and_colors() {
        for (line, level, text) in [
            ("812:X 26 Dec 2026 02:55:31.633 # +sdown", Level::Other, "# +sdown"),
            (
                "2026-12-26T02:55:31Z \u{1b}[33mWARN\u{1b}[0m slow",
                Level::Warning,
                "WARN slow",
            ),
            (
                "[7] 2026/12/26 02:55:31.1 [ERR] no quorum",
                Level::Error,
                "[ERR] no quorum",
            ),
            (
                "lease ends at 02:55:31 today",
                Level::Other,
                "lease ends at 02:55:31 today",
            ),
            ("\u{1b}[2J é", Level::Other, "\u{1b}[2J é"),
            (
                r#"{"level":"warn","ts":1,"took":"2s","msg":"slow apply","why":"a b"}"#,
                Level::Warning,
                "slow apply  took=2s  why=\"a b\"",
            ),
            (r#"{"src":"n1"}"#, Level::Other, r#"{"src":"n1"}"#),
        ] {
            let readable = ShortLine::parse(line);
            assert_eq!((readable.level, readable.text.as_str()), (level, text));
        }
    }
}
