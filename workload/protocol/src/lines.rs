//! Splits the output of a child process into messages.

use std::collections::VecDeque;

use crate::message::Message;

/// Longest line accepted, in bytes: far above the responses of any workload, which grow with the elements of a set.
pub const LINE_BYTES_MAX: usize = 16 << 20;

/// Maximum number of characters that are shown of an invalid line.
const SHOWN_MAX: usize = 120;

/// A line that is not a message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadLine {
    /// The line is too long; nothing of it was kept.
    #[error("a line longer than {max} bytes")]
    TooLong {
        /// The limit in bytes.
        max: usize,
    },
    /// The line is not text.
    #[error("a line that is not UTF-8: {shown}")]
    NotUtf8 {
        /// The beginning of the line.
        shown: String,
    },
    /// The line is text, but not JSON.
    #[error("a line that is not JSON: {shown}")]
    NotJson {
        /// The beginning of the line.
        shown: String,
    },
    /// The line is JSON, but not a message.
    #[error("a line that is not a message, because {reason}: {shown}")]
    NotMessage {
        /// The error in it.
        reason: &'static str,
        /// The beginning of the line.
        shown: String,
    },
    /// The output ended in the middle of the line.
    #[error("the output ended in the middle of a line: {shown}")]
    Unfinished {
        /// The beginning of the line.
        shown: String,
    },
}

/// Splits bytes into lines and parses each as a message. Empty lines are skipped.
#[derive(Debug)]
pub struct Lines {
    max: usize,
    /// The incomplete line at the end.
    open: Vec<u8>,
    /// True if the incomplete line is too long and its rest is skipped.
    is_skipping: bool,
    /// Complete lines; an error for one that was too long to be kept.
    ready: VecDeque<Result<Vec<u8>, BadLine>>,
}

impl Default for Lines {
    fn default() -> Self {
        Self::new(LINE_BYTES_MAX)
    }
}

impl Lines {
    /// Creates a reader for lines of at most `max` bytes.
    pub fn new(max: usize) -> Self {
        Self {
            max,
            open: Vec::new(),
            is_skipping: false,
            ready: VecDeque::new(),
        }
    }

    /// Adds the next bytes. Lines stay in memory until [`next`](Iterator::next) returns them, so take all of them
    /// before the next call.
    pub fn push(&mut self, bytes: &[u8]) {
        let mut rest = bytes;
        while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
            self.extend_current_line(&rest[..end]);
            rest = &rest[end + 1..];
            let line = std::mem::take(&mut self.open);
            if !std::mem::take(&mut self.is_skipping) && !line.trim_ascii().is_empty() {
                self.ready.push_back(Ok(line));
            }
        }
        self.extend_current_line(rest);
    }

    /// Ends the output and returns its incomplete last line, which is not a message even if it looks like one.
    pub fn finish(&mut self) -> Option<BadLine> {
        let open = std::mem::take(&mut self.open);
        (!open.trim_ascii().is_empty()).then(|| BadLine::Unfinished { shown: excerpt(&open) })
    }

    /// Returns the next complete line as a message and as its original text. Forwarding the text loses nothing, such as
    /// the last digits of a number longer than 64 bits.
    pub fn next_with_text(&mut self) -> Option<Result<(Message, String), BadLine>> {
        Some(self.ready.pop_front()?.and_then(parse_line))
    }

    /// Returns the next complete line without parsing it.
    pub fn next_bytes(&mut self) -> Option<Result<Vec<u8>, BadLine>> {
        self.ready.pop_front()
    }

    fn extend_current_line(&mut self, bytes: &[u8]) {
        if self.is_skipping {
            return;
        }
        if self.open.len() + bytes.len() > self.max {
            self.open = Vec::new();
            self.is_skipping = true;
            self.ready.push_back(Err(BadLine::TooLong { max: self.max }));
        } else {
            self.open.extend_from_slice(bytes);
        }
    }
}

impl Iterator for Lines {
    type Item = Result<Message, BadLine>;

    /// Returns the next complete line as a message; `None` until more bytes are added.
    fn next(&mut self) -> Option<Self::Item> {
        Some(self.next_with_text()?.map(|(message, _)| message))
    }
}

fn parse_line(line: Vec<u8>) -> Result<(Message, String), BadLine> {
    let text = String::from_utf8(line).map_err(|error| BadLine::NotUtf8 {
        shown: excerpt(error.as_bytes()),
    })?;
    let shown = || excerpt(text.as_bytes());
    let value = serde_json::from_str(&text).map_err(|_| BadLine::NotJson { shown: shown() })?;
    match Message::from_value(value) {
        Ok(message) => Ok((message, text)),
        Err(reason) => Err(BadLine::NotMessage { reason, shown: shown() }),
    }
}

/// Returns the beginning of a child's output, in one line of printable characters and without secrets.
pub fn excerpt(bytes: &[u8]) -> String {
    // A character has at most four bytes.
    let text = String::from_utf8_lossy(&bytes[..bytes.len().min(4 * SHOWN_MAX)]);
    let text = match bytes.len() > 4 * SHOWN_MAX {
        true => tribunal_secrets::hide_truncated(&text),
        false => tribunal_secrets::hide(&text),
    };
    let mut shown: String = text
        .trim()
        .chars()
        .take(SHOWN_MAX)
        .flat_map(|c| {
            if c.is_control() {
                c.escape_default().collect()
            } else {
                vec![c]
            }
        })
        .collect();
    if text.trim().chars().count() > SHOWN_MAX || bytes.len() > 4 * SHOWN_MAX {
        shown.push('…');
    }
    shown
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;
    use crate::{Body, ErrorCode};

    fn all(max: usize, bytes: &[u8]) -> Vec<Result<Message, BadLine>> {
        let mut lines = Lines::new(max);
        lines.push(bytes);
        let mut found: Vec<_> = lines.by_ref().collect();
        found.extend(lines.finish().map(Err));
        found
    }

    #[test]
    fn message_round_trips_through_line() {
        let body = Body::of_type("write")
            .with("msg_id", 7)
            .with("key", "a\nb")
            .with("value", json!([1, null]));
        let message = Message::new("c1", "n1", body);
        let line = message.to_line();
        assert_eq!(line.matches('\n').count(), 1, "a line break in a value is escaped");
        assert_eq!(all(1_000, line.as_bytes()), [Ok(message.clone())]);
        assert_eq!((message.body.kind(), message.body.msg_id()), (Some("write"), Some(7)));
        let refused = message.reply(Body::error(ErrorCode::ABORT, "no").with("in_reply_to", 7));
        assert_eq!((refused.src.as_str(), refused.dest.as_str()), ("n1", "c1"));
        assert_eq!(refused.body.as_error(), Some((ErrorCode::ABORT, "no")));
        assert_eq!(refused.body.in_reply_to(), Some(7));
    }

    #[test]
    fn error_without_numeric_code_is_indeterminate() {
        let error = Body::of_type("error").with("code", "14");
        assert_eq!(error.as_error(), Some((ErrorCode::CRASH, "")));
    }

    #[test]
    fn reports_each_kind_of_bad_line_and_continues() {
        let good = Message::new("n1", "c1", Body::of_type("init_ok"));
        let mut bytes = b"hello\n\n\xff\xfe\n[1]\n{\"src\":\"n1\",\"dest\":3}\n".to_vec();
        bytes.extend([b'x'; 300]);
        bytes.push(b'\n');
        bytes.extend(good.to_line().bytes());
        bytes.extend(b"{\"src\"");
        let found: Vec<String> = all(200, &bytes)
            .into_iter()
            .map(|line| line.map_or_else(|bad| bad.to_string(), |message| message.to_line()))
            .collect();
        assert_eq!(
            found,
            [
                "a line that is not JSON: hello",
                "a line that is not UTF-8: \u{fffd}\u{fffd}",
                "a line that is not a message, because it is not an object: [1]",
                "a line that is not a message, because it has no string `dest`: {\"src\":\"n1\",\"dest\":3}",
                "a line longer than 200 bytes",
                &good.to_line(),
                "the output ended in the middle of a line: {\"src\"",
            ]
        );
    }

    #[test]
    fn line_is_forwarded_verbatim() {
        let line = r#"{"src":"n1", "dest":"n2", "body":{"id":340282366920938463463374607431768211455}}"#;
        let mut lines = Lines::default();
        lines.push(format!("{line}\n").as_bytes());
        let (message, text) = lines.next_with_text().expect("a line").expect("a message");
        assert_eq!((message.dest.as_str(), text.as_str()), ("n2", line));
    }

    #[test]
    fn excerpt_has_no_control_characters() {
        assert_eq!(excerpt(b"\x1b[31mred\r"), "\\u{1b}[31mred");
        assert_eq!(
            excerpt("ä".repeat(500).as_bytes()),
            format!("{}…", "ä".repeat(SHOWN_MAX))
        );
    }

    proptest! {
        /// Bytes give the same lines however they are split, never take more memory than one line, and never panic.
        #[test]
        fn parsing_is_independent_of_chunk_size(bytes in proptest::collection::vec(prop_oneof![Just(b'\n'), Just(b'{'), Just(b'"'), any::<u8>()], 0..300), size in 1_usize..20) {
            let whole = all(40, &bytes);
            let mut lines = Lines::new(40);
            let mut found = Vec::new();
            for piece in bytes.chunks(size) {
                lines.push(piece);
                prop_assert!(lines.open.len() <= 40);
                found.extend(lines.by_ref());
            }
            found.extend(lines.finish().map(Err));
            prop_assert_eq!(found, whole);
        }
    }
}
