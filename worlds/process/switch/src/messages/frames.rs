//! Splits a stream into messages, and labels those of HTTP/1 and JSON. Any other message is what was written at once.

use std::fmt;
use std::ops::Range;

use serde::Deserializer as _;
use serde::de::{IgnoredAny, MapAccess, Visitor};

use super::stream::Stream;

/// The limits of the part of a message in which its label is looked for.
const HEAD_BYTES_MAX: usize = 16 << 10;
const HEADERS_MAX: usize = 64;

/// The longest length or tag before a JSON object.
const PREFIX_BYTES_MAX: usize = 12;

/// The members in which JSON protocols name their methods, and the longest such name.
const TYPE_MEMBERS: [&str; 5] = ["type", "kind", "method", "rpc", "op"];
const TYPE_BYTES_MAX: usize = 40;

/// A message within its stream.
pub(super) struct Frame {
    /// Its position, which is never empty.
    pub(super) range: Range<usize>,
    /// The stream of HTTP/2 to which it belongs, or 0.
    pub(super) channel: u32,
    pub(super) label: Option<Label>,
}

pub(super) enum Label {
    /// The method of an HTTP or gRPC request.
    Method(String),
    /// The status of a response to one.
    Status(String),
    /// The type of a JSON object.
    Type(String),
}

pub(super) fn split(stream: &Stream) -> Vec<Frame> {
    let mut frames = Vec::new();
    let mut start = 0;
    while start < stream.bytes.len() {
        let (end, label) = match HttpHead::parse(&stream.bytes[start..]) {
            Some(head) => {
                let end = match head.body_bytes {
                    Some(body_bytes) => (start + head.bytes).saturating_add(body_bytes),
                    None => stream.end_of_write(start + head.bytes - 1),
                };
                (end.min(stream.bytes.len()), Some(head.label))
            }
            None => {
                let message = first_json_line(&stream.bytes[start..stream.end_of_write(start)]);
                (start + message.len(), json_type(message).map(Label::Type))
            }
        };

        frames.push(Frame {
            range: start..end,
            channel: 0,
            label,
        });
        start = end;
    }
    frames
}

/// Returns the label of an HTTP request. A query may have data, so it is left out.
pub(super) fn request_label(method: &str, target: &str) -> Label {
    let path = target.split(['?', '#', ';']).next().unwrap_or_default();
    Label::Method(format!("{method} {path}"))
}

/// The first line and the headers of an HTTP/1 message.
struct HttpHead {
    label: Label,
    bytes: usize,
    body_bytes: Option<usize>,
}

impl HttpHead {
    fn parse(bytes: &[u8]) -> Option<Self> {
        bytes.first().filter(|first| first.is_ascii_uppercase())?;
        let bytes = &bytes[..bytes.len().min(HEAD_BYTES_MAX)];
        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];

        let (parsed, label) = if bytes.starts_with(b"HTTP/") {
            let mut response = httparse::Response::new(&mut headers);
            (response.parse(bytes).ok()?, Label::Status(response.code?.to_string()))
        } else {
            let mut request = httparse::Request::new(&mut headers);
            (
                request.parse(bytes).ok()?,
                request_label(request.method?, request.path?),
            )
        };
        let httparse::Status::Complete(head_bytes) = parsed else {
            return None;
        };

        let mut headers = headers.iter();
        let length = headers.find(|header| header.name.eq_ignore_ascii_case("content-length"));
        Some(Self {
            label,
            bytes: head_bytes,
            body_bytes: length.and_then(|header| str::from_utf8(header.value).ok()?.parse().ok()),
        })
    }
}

/// Returns the first of several JSON objects on lines of their own, and any other data as a whole.
fn first_json_line(bytes: &[u8]) -> &[u8] {
    match bytes.starts_with(b"{\"") {
        true => bytes.split_inclusive(|byte| *byte == b'\n').next().unwrap_or(bytes),
        false => bytes,
    }
}

/// Returns the name by which a JSON object states its type. Nothing else of its contents is taken.
pub(super) fn json_type(message: &[u8]) -> Option<String> {
    let message = &message[..message.len().min(HEAD_BYTES_MAX)];
    let start = message
        .windows(2)
        .take(PREFIX_BYTES_MAX)
        .position(|pair| pair == b"{\"")?;

    // The visitor stops at the type, so the parser's complaint about the rest does not matter.
    let mut found = None;
    let _ = serde_json::Deserializer::from_slice(&message[start..]).deserialize_map(TypeFinder(&mut found));

    let is_name_part = |byte: u8| byte.is_ascii_alphanumeric() || b"_-./".contains(&byte);
    found.filter(|name| (1..=TYPE_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_name_part))
}

struct TypeFinder<'a>(&'a mut Option<String>);

impl<'de> Visitor<'de> for TypeFinder<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        while let Some(name) = members.next_key::<&str>()? {
            if TYPE_MEMBERS.iter().any(|member| name.eq_ignore_ascii_case(member)) {
                *self.0 = Some(members.next_value()?);
                break;
            }
            members.next_value::<IgnoredAny>()?;
        }
        Ok(())
    }
}
