//! Sends a request and reads its response, in bounded memory.

use std::{fmt, io};

use bytes::Bytes;
use futures_util::FutureExt as _;
use hyper::header::{CONTENT_LENGTH, LOCATION, TRANSFER_ENCODING};
use redis_protocol::resp2::types::{OwnedFrame, Resp2Frame as _};
use redis_protocol::resp2::{decode, encode};
use regex_lite::Regex;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tribunal_clients::net::Stream;
use tribunal_clients::net::http::{HttpConnection, HttpError, RESPONSE_BYTES_MAX};
use tribunal_history::CauseCode;
use tribunal_maelstrom::excerpt;
use tribunal_workload::Failure;

use super::request::Request;
use super::rule::json_to_text;

/// Maximum number of arrays in a response of Redis' protocol. Its parser recurses into them without a limit.
const ARRAYS_MAX: usize = 64;

/// Maximum number of characters of a response in a message.
const SHOWN_CHARS_MAX: usize = 300;

/// What the protocol says about a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    Http(u16),
    RespError,
    /// A line, or a response of Redis' protocol that is not an error.
    Plain,
}

/// A response, as rules see it.
#[derive(Clone, Debug)]
pub(super) struct Response {
    pub status: Status,
    /// The body or the line, without white space around it.
    pub text: String,
    pub location: Option<String>,
    /// True for an empty body without a length. A server that was killed after its headers sends the same.
    pub may_be_cut: bool,
}

/// The reason why a request that may have been sent has no response.
#[derive(Debug, thiserror::Error)]
pub(super) enum WireError {
    #[error(transparent)]
    Http(#[from] HttpError),
    #[error("the connection broke: {0}")]
    Io(#[from] io::Error),
    #[error("the connection was closed without a response")]
    Closed,
    #[error("the connection was closed before the end of the response: {0}")]
    Incomplete(String),
    #[error("the response is not in Redis' protocol: {0}")]
    NotResp(String),
    #[error("the response has more than {ARRAYS_MAX} arrays")]
    TooManyArrays,
    #[error("the response is larger than {} MiB", RESPONSE_BYTES_MAX >> 20)]
    TooLarge,
}

impl WireError {
    /// Tells a response that cannot be used from one that never arrived, which any fault explains.
    pub(super) fn into_failure(self) -> Failure {
        let has_arrived = match &self {
            Self::NotResp(_) | Self::TooManyArrays | Self::TooLarge | Self::Http(HttpError::TooLarge) => true,
            Self::Http(HttpError::Protocol(error)) => error.is_parse(),
            Self::Http(_) | Self::Io(_) | Self::Closed | Self::Incomplete(_) => false,
        };
        let text = self.to_string();
        match has_arrived {
            true => Failure::Indefinite {
                code: CauseCode::BadReply,
                text,
            },
            false => Failure::Broken(text),
        }
    }
}

/// A connection without an outstanding request.
pub(super) enum Connection {
    /// It has carried no request yet.
    New(Stream),
    Http(Box<HttpConnection>),
    Resp(Stream),
}

impl Connection {
    /// Returns the connection, unless the server has closed it or has sent something unrequested.
    pub(super) fn into_usable(self) -> Option<Self> {
        match self {
            Self::New(_) => Some(self),
            Self::Http(connection) => connection.if_open().map(Box::new).map(Self::Http),
            Self::Resp(mut stream) => stream.read_u8().now_or_never().is_none().then_some(Self::Resp(stream)),
        }
    }

    /// Sends a request. Returns the response, and the connection if it can take another request.
    pub(super) async fn exchange(
        self,
        request: &Request,
        ignore: Option<&Regex>,
    ) -> Result<(Response, Option<Self>), WireError> {
        match (request, self) {
            (Request::Http(request), Self::New(stream)) => {
                exchange_http(HttpConnection::new(stream).await?, request).await
            }
            (Request::Http(request), Self::Http(connection)) => exchange_http(*connection, request).await,
            (Request::Resp(words), Self::New(stream) | Self::Resp(stream)) => exchange_resp(stream, words).await,
            // The connection is not used again, since a further line would be taken for the next response.
            (Request::Line(text), Self::New(stream)) => Ok((exchange_line(stream, text, ignore).await?, None)),
            _ => unreachable!("all requests of a client have the same protocol"),
        }
    }
}

async fn exchange_http(
    connection: HttpConnection,
    request: &hyper::Request<Bytes>,
) -> Result<(Response, Option<Connection>), WireError> {
    let (received, connection) = connection.send(request.clone()).await?;
    let status = received.status().as_u16();
    let headers = received.headers();
    let has_length = status == 204 || headers.contains_key(CONTENT_LENGTH) || headers.contains_key(TRANSFER_ENCODING);

    let response = Response {
        location: headers
            .get(LOCATION)
            .map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned()),
        may_be_cut: !has_length && received.body().is_empty(),
        ..Response::new(Status::Http(status), &String::from_utf8_lossy(received.body()))
    };
    Ok((response, connection.map(Box::new).map(Connection::Http)))
}

async fn exchange_resp(mut stream: Stream, words: &[String]) -> Result<(Response, Option<Connection>), WireError> {
    let command = OwnedFrame::Array(
        words
            .iter()
            .map(|word| OwnedFrame::BulkString(word.clone().into()))
            .collect(),
    );
    let mut request = vec![0; command.encode_len(false)];
    encode::encode(&mut request, &command, false).expect("the buffer has the length of the frame");
    stream.write_all(&request).await?;
    stream.flush().await?;

    let mut received = Vec::with_capacity(1 << 12);
    while received.len() <= RESPONSE_BYTES_MAX {
        if stream.read_buf(&mut received).await? == 0 {
            return Err(connection_closed_error(&received));
        }
        if let Some((response, length)) = parse_resp(&received)? {
            return Ok((response, (length == received.len()).then_some(Connection::Resp(stream))));
        }
    }
    Err(WireError::TooLarge)
}

/// Returns the first response in `bytes` with its length, or `None` if it is not complete yet.
pub(super) fn parse_resp(bytes: &[u8]) -> Result<Option<(Response, usize)>, WireError> {
    let starts_array = |pair: &&[u8]| pair[0] == b'*' && (pair[1].is_ascii_digit() || pair[1] == b'+');
    if bytes.starts_with(b"*") && bytes.windows(2).filter(starts_array).count() > ARRAYS_MAX {
        return Err(WireError::TooManyArrays);
    }

    let decoded = decode::decode(bytes).map_err(|_| WireError::NotResp(excerpt(bytes)))?;
    Ok(decoded.map(|(frame, length)| {
        let response = match frame {
            OwnedFrame::Null => Response::new(Status::Plain, "(nil)"),
            OwnedFrame::Error(message) => Response::new(Status::RespError, &message),
            other => Response::new(Status::Plain, &json_to_text(&to_json(other))),
        };
        (response, length)
    }))
}

fn to_json(frame: OwnedFrame) -> Value {
    match frame {
        OwnedFrame::SimpleString(bytes) | OwnedFrame::BulkString(bytes) => String::from_utf8_lossy(&bytes).into(),
        OwnedFrame::Error(message) => message.into(),
        OwnedFrame::Integer(number) => number.into(),
        OwnedFrame::Array(frames) => frames.into_iter().map(to_json).collect(),
        OwnedFrame::Null => Value::Null,
    }
}

async fn exchange_line(mut stream: Stream, request: &str, ignore: Option<&Regex>) -> Result<Response, WireError> {
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;

    // The limit also covers the lines that are ignored.
    let mut reader = BufReader::new(stream).take(RESPONSE_BYTES_MAX as u64);
    loop {
        let mut line = Vec::new();
        reader.read_until(b'\n', &mut line).await?;
        if !line.ends_with(b"\n") {
            return Err(if reader.limit() == 0 {
                WireError::TooLarge
            } else {
                connection_closed_error(&line)
            });
        }

        let response = Response::new(Status::Plain, &String::from_utf8_lossy(&line));
        if !ignore.is_some_and(|pattern| pattern.is_match(&response.text)) {
            return Ok(response);
        }
    }
}

fn connection_closed_error(received: &[u8]) -> WireError {
    if received.is_empty() {
        WireError::Closed
    } else {
        WireError::Incomplete(excerpt(received))
    }
}

impl Response {
    pub(super) fn new(status: Status, text: &str) -> Self {
        Self {
            status,
            text: text.trim().to_owned(),
            location: None,
            may_be_cut: false,
        }
    }
}

impl fmt::Display for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let printable = self.text.chars().map(|c| if c.is_control() { ' ' } else { c });
        let mut text: String = printable.take(SHOWN_CHARS_MAX).collect();
        if self.text.chars().nth(SHOWN_CHARS_MAX).is_some() {
            text.push('…');
        }

        match (self.status, &self.location) {
            (Status::Http(status @ 300..=399), Some(location)) => {
                write!(f, "{status} to {}", excerpt(location.as_bytes()))
            }
            (Status::Http(status), _) if text.is_empty() => write!(f, "{status}"),
            (Status::Http(status), _) => write!(f, "{status} {text}"),
            (Status::RespError, _) => write!(f, "(error) {text}"),
            (Status::Plain, _) if text.is_empty() => f.write_str("(empty)"),
            (Status::Plain, _) => f.write_str(&text),
        }
    }
}
