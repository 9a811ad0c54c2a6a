//! Encodes commands and decodes replies in versions 2 and 3 of Redis' protocol.
//!
//! One parser accepts the types of both versions, because handwritten servers mix them.
//! Source: `protocol/RESP3.md` in <https://github.com/redis/redis-specifications>.

use serde_json::Value;
use tribunal_maelstrom::excerpt;

use super::wire::WireError;
use crate::system::declared::response::{Response, Status};
use crate::system::declared::value::json_to_text;

/// Maximum depth of nested aggregates, which bounds the recursion.
const DEPTH_MAX: usize = 64;

/// The first byte of a push, which a server may send at any time.
pub(super) const PUSH: u8 = b'>';

enum Frame {
    Data(Value),
    Error(String),
    Push,
    /// The end of an aggregate whose length was not announced.
    End,
}

enum ParseError {
    Incomplete,
    Malformed,
}

/// The bytes that have not been parsed yet.
struct Parser<'a>(&'a [u8]);

pub(super) fn encode_command(words: &[String]) -> String {
    let mut command = format!("*{}\r\n", words.len());
    command.extend(words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())));
    command
}

/// Returns the first reply in `bytes` and the offset of its end, or `None` if it is not complete yet.
pub(super) fn parse_reply(bytes: &[u8]) -> Result<Option<(Response, usize)>, WireError> {
    let mut parser = Parser(bytes);
    let response = loop {
        match parser.frame(0) {
            Ok(Frame::Push) => {}
            Ok(Frame::Data(Value::Null)) => break Response::new(Status::Plain, "(nil)"),
            Ok(Frame::Data(value)) => break Response::new(Status::Plain, &json_to_text(&value)),
            Ok(Frame::Error(message)) => break Response::new(Status::RespError, &message),
            Err(ParseError::Incomplete) => return Ok(None),
            Ok(Frame::End) | Err(ParseError::Malformed) => return Err(WireError::NotResp(excerpt(bytes))),
        }
    };
    Ok(Some((response, bytes.len() - parser.0.len())))
}

impl<'a> Parser<'a> {
    fn frame(&mut self, depth: usize) -> Result<Frame, ParseError> {
        let kind = self.take(1)?[0];

        // A server with another protocol may never end the line.
        if depth > DEPTH_MAX || !b"+-:,(#_$=!*~%|>.".contains(&kind) {
            return Err(ParseError::Malformed);
        }

        let line = self.line()?;
        let value = match (kind, line.as_str()) {
            (b'_', "") | (b'$' | b'*', "-1") => Value::Null,
            (b'+' | b',' | b'(', text) => text.into(),
            (b':', digits) => digits.parse::<i64>().map_or_else(|_| digits.into(), Value::from),
            (b'#', flag @ ("t" | "f")) => (flag == "t").into(),
            (b'$', length) => self.string(length)?.into(),
            // A verbatim string begins with its format, as in `txt:`.
            (b'=', length) => self.string(length)?.get(4..).ok_or(ParseError::Malformed)?.into(),
            (b'*' | b'~', count) => self.elements(count, 1, depth)?.into(),
            (b'%', count) => {
                let elements = self.elements(count, 2, depth)?;
                let (pairs, []) = elements.as_chunks() else {
                    return Err(ParseError::Malformed);
                };
                pairs
                    .iter()
                    .map(|[key, value]| (json_to_text(key), value.clone()))
                    .collect()
            }
            // Attributes only describe the frame that follows them.
            (b'|', count) => return self.elements(count, 2, depth).and_then(|_| self.frame(depth + 1)),
            (PUSH, count) => return self.elements(count, 1, depth).map(|_| Frame::Push),
            (b'-', message) => return Ok(Frame::Error(message.to_owned())),
            (b'!', length) => return self.string(length).map(Frame::Error),
            (b'.', "") => return Ok(Frame::End),
            _ => return Err(ParseError::Malformed),
        };
        Ok(Frame::Data(value))
    }

    /// Parses `count` entries of `width` frames each. The count `?` announces a stream.
    fn elements(&mut self, count: &str, width: usize, depth: usize) -> Result<Vec<Value>, ParseError> {
        let count = (count != "?").then(|| parse_length(count)).transpose()?;
        let mut elements = Vec::new();
        while count.is_none_or(|count| elements.len() / width < count) {
            match self.frame(depth + 1)? {
                Frame::Data(value) => elements.push(value),
                Frame::Error(message) => elements.push(message.into()),
                Frame::End if count.is_none() => break,
                Frame::End | Frame::Push => return Err(ParseError::Malformed),
            }
        }
        Ok(elements)
    }

    /// Parses a string of this length. The length `?` announces chunks, of which the last is empty.
    fn string(&mut self, length: &str) -> Result<String, ParseError> {
        if length != "?" {
            return Ok(String::from_utf8_lossy(self.terminated(parse_length(length)?)?).into_owned());
        }

        let mut bytes = Vec::new();
        loop {
            match parse_length(self.line()?.strip_prefix(';').ok_or(ParseError::Malformed)?)? {
                0 => return Ok(String::from_utf8_lossy_owned(bytes)),
                length => bytes.extend(self.terminated(length)?),
            }
        }
    }

    fn line(&mut self) -> Result<String, ParseError> {
        let end = self.0.windows(2).position(|pair| pair == b"\r\n");
        Ok(String::from_utf8_lossy(self.terminated(end.ok_or(ParseError::Incomplete)?)?).into_owned())
    }

    fn terminated(&mut self, length: usize) -> Result<&'a [u8], ParseError> {
        let bytes = self.take(length)?;
        (self.take(2)? == b"\r\n").then_some(bytes).ok_or(ParseError::Malformed)
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], ParseError> {
        self.0.split_off(..length).ok_or(ParseError::Incomplete)
    }
}

fn parse_length(digits: &str) -> Result<usize, ParseError> {
    digits.parse().map_err(|_| ParseError::Malformed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_each_type_only_once_it_is_complete() {
        for (lines, expected) in [
            ("_", "(nil)"),
            ("*-1", "(nil)"),
            (",17.0", "17.0"),
            ("#t", "true"),
            ("(18446744073709551617", "18446744073709551617"),
            ("=6 txt:17", "17"),
            ("!3 ERR", "(error) ERR"),
            ("~2 :1 $-1", "[1,null]"),
            ("%1 +a *1 :+1", r#"{"a":[1]}"#),
            ("|1 +ttl :9 :17", "17"),
            (">2 +invalidate +k :17", "17"),
            ("$? ;1 1 ;1 7 ;0", "17"),
            ("*? :1 :2 .", "[1,2]"),
        ] {
            let bytes = format!("{lines} ").replace(' ', "\r\n").into_bytes();
            let (response, end) = parse_reply(&bytes).expect(lines).expect(lines);
            assert_eq!((response.to_string().as_str(), end), (expected, bytes.len()));
            assert!(
                (0..end).all(|cut| matches!(parse_reply(&bytes[..cut]), Ok(None))),
                "{lines}"
            );
        }
    }

    #[test]
    fn rejects_malformed_frames() {
        for lines in ["$1 175", "H", "#x", "$-2", ".", "*1 .", "%? :1 .", "=1 x"] {
            let text = format!("{lines} ").replace(' ', "\r\n");
            assert!(parse_reply(text.as_bytes()).is_err(), "{lines}");
        }
    }
}
