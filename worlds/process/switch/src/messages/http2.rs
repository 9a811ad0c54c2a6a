//! Splits a stream of HTTP/2, and so of gRPC, into messages.
//!
//! Headers are compressed with a table that all earlier ones have built. `h2` decodes them, but only as one end of a
//! connection. So each block of headers is replayed to such an end, as the start of a new request or response.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Range;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::frames::{Frame, Label, request_label};
use super::stream::Stream;

pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

const FRAME_HEADER_BYTES: usize = 9;
pub(super) const DATA: u8 = 0;
pub(super) const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const CONTINUATION: u8 = 9;

pub(super) const END_HEADERS: u8 = 4;
const PADDED: u8 = 8;
const PRIORITY: u8 = 32;
const PRIORITY_BYTES: usize = 5;

/// The time within which headers, data and trailers are one message. TCP can hold back a small write for 40 ms.
const SAME_MESSAGE_NS: u64 = 50_000_000;

/// The names of gRPC's status codes.
const GRPC_STATUSES: &str = "OK CANCELLED UNKNOWN INVALID_ARGUMENT DEADLINE_EXCEEDED NOT_FOUND ALREADY_EXISTS \
    PERMISSION_DENIED RESOURCE_EXHAUSTED FAILED_PRECONDITION ABORTED OUT_OF_RANGE UNIMPLEMENTED INTERNAL UNAVAILABLE \
    DATA_LOSS UNAUTHENTICATED";

/// Returns the messages of the client's stream, and those of the server's.
pub(super) fn split(client: &Stream, server: &Stream) -> [Vec<Frame>; 2] {
    [
        split_direction(client, PREFACE.len(), request_decoder()),
        split_direction(server, 0, response_decoder()),
    ]
}

/// `decode` gets each block of headers, and whether it has trailers.
fn split_direction(stream: &Stream, mut at: usize, mut decode: impl FnMut(&[u8], bool) -> Option<Label>) -> Vec<Frame> {
    let mut frames = Vec::<Frame>::new();
    // For each channel, the index of its last message, and whether that has data.
    let mut latest = BTreeMap::<u32, (usize, bool)>::new();
    let mut block = Vec::new();
    while let Some(wire) = WireFrame::parse(&stream.bytes, at) {
        at = wire.range.end;
        let is_data = wire.kind == DATA;
        let label = match wire.kind {
            DATA => None,
            HEADERS | CONTINUATION => {
                block.extend_from_slice(wire.header_fragment().unwrap_or_default());
                if wire.flags & END_HEADERS == 0 {
                    continue;
                }
                decode(&std::mem::take(&mut block), latest.contains_key(&wire.channel))
            }
            _ => continue,
        };

        let is_continued = |(index, has_data): &&mut (usize, bool)| {
            let last_byte = frames[*index].range.end - 1;
            let sent_ns = |at| stream.transmission(at).time_ns;
            match is_data && *has_data {
                true => wire.range.start < stream.end_of_write(last_byte),
                false => sent_ns(wire.range.start) < sent_ns(last_byte) + SAME_MESSAGE_NS,
            }
        };
        if let Some((index, has_data)) = latest.get_mut(&wire.channel).filter(is_continued) {
            let frame = &mut frames[*index];
            frame.range.end = wire.range.end;
            frame.label = label.or(frame.label.take());
            *has_data |= is_data;
        } else {
            latest.insert(wire.channel, (frames.len(), is_data));
            frames.push(Frame {
                range: wire.range,
                channel: wire.channel,
                label,
            });
        }
    }
    frames
}

/// A frame of HTTP/2 (RFC 9113, section 4.1).
struct WireFrame<'a> {
    range: Range<usize>,
    kind: u8,
    flags: u8,
    channel: u32,
    payload: &'a [u8],
}

impl<'a> WireFrame<'a> {
    fn parse(bytes: &'a [u8], start: usize) -> Option<Self> {
        let (header, rest) = bytes.get(start..)?.split_first_chunk::<FRAME_HEADER_BYTES>()?;
        let [high, middle, low, kind, flags, channel @ ..] = *header;
        let payload = rest.get(..u32::from_be_bytes([0, high, middle, low]) as usize)?;
        Some(Self {
            range: start..start + FRAME_HEADER_BYTES + payload.len(),
            kind,
            flags,
            channel: u32::from_be_bytes(channel),
            payload,
        })
    }

    fn header_fragment(&self) -> Option<&'a [u8]> {
        let mut fragment = self.payload;
        if self.kind == HEADERS && self.flags & PADDED != 0 {
            let (padding, rest) = fragment.split_first()?;
            fragment = &rest[..rest.len().checked_sub(usize::from(*padding))?];
        }
        let has_priority = self.kind == HEADERS && self.flags & PRIORITY != 0;
        fragment.get(if has_priority { PRIORITY_BYTES } else { 0 }..)
    }
}

pub(super) fn encode_frame(kind: u8, flags: u8, channel: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &channel.to_be_bytes(), payload].concat()
}

fn request_decoder() -> impl FnMut(&[u8], bool) -> Option<Label> {
    let input = Replay::default();
    input.push(PREFACE);
    input.push(&encode_frame(SETTINGS, 0, 0, &[]));
    let handshake = h2::server::Builder::new().handshake::<_, &'static [u8]>(input.clone());
    let mut server = poll_once(handshake).and_then(Result::ok);

    let mut channels = (1..).step_by(2);
    move |block: &[u8], is_trailers: bool| {
        // Trailers become a request with `POST`, `http` and `/` from the static table.
        let prefix: &[u8] = if is_trailers { &[0x83, 0x86, 0x84] } else { &[] };
        let server = server.as_mut()?;
        input.push_headers(channels.next()?, &[prefix, block].concat());
        let (request, _) = poll_once(server.accept())??.ok()?;

        let path = request.uri().path();
        let content_type = request.headers().get("content-type");
        let label = match content_type.is_some_and(is_grpc) {
            true => Label::Method(path.trim_start_matches('/').to_owned()),
            false => request_label(request.method().as_str(), path),
        };
        (!is_trailers).then_some(label)
    }
}

fn response_decoder() -> impl FnMut(&[u8], bool) -> Option<Label> {
    let input = Replay::default();
    input.push(&encode_frame(SETTINGS, 0, 0, &[]));
    let handshake = h2::client::Builder::new().handshake::<_, &'static [u8]>(input.clone());
    let mut client = poll_once(handshake).and_then(Result::ok);

    move |block: &[u8], is_trailers: bool| {
        let (sender, connection) = client.as_mut()?;
        let (response, _) = sender.send_request(Default::default(), true).ok()?;
        poll_once(&mut *connection);

        // Trailers become a response with the status 200 from the static table.
        let prefix: &[u8] = if is_trailers { &[0x88] } else { &[] };
        input.push_headers(response.stream_id().as_u32(), &[prefix, block].concat());
        poll_once(connection);
        let response = poll_once(response)?.ok()?;

        if let Some(code) = response.headers().get("grpc-status") {
            let name = GRPC_STATUSES.split(' ').nth(code.to_str().ok()?.parse().ok()?)?;
            return Some(Label::Status(name.to_owned()));
        }
        let has_status = !is_trailers && !response.headers().get("content-type").is_some_and(is_grpc);
        has_status.then(|| Label::Status(response.status().as_str().to_owned()))
    }
}

fn is_grpc(content_type: impl AsRef<[u8]>) -> bool {
    content_type.as_ref().starts_with(b"application/grpc")
}

/// Returns the output of a future that needs nothing but the input that it already has.
fn poll_once<F: Future>(future: F) -> Option<F::Output> {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => Some(output),
        Poll::Pending => None,
    }
}

/// A connection from which `h2` reads what was pushed, and which discards what it writes.
#[derive(Clone, Default)]
struct Replay(Rc<RefCell<VecDeque<u8>>>);

impl Replay {
    fn push(&self, bytes: &[u8]) {
        self.0.borrow_mut().extend(bytes);
    }

    fn push_headers(&self, channel: u32, block: &[u8]) {
        self.push(&encode_frame(HEADERS, END_HEADERS, channel, block));
    }
}

impl AsyncRead for Replay {
    fn poll_read(self: Pin<&mut Self>, _: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut input = self.0.borrow_mut();
        if input.is_empty() {
            return Poll::Pending;
        }

        let length = input.len().min(buffer.remaining());
        buffer.put_slice(&input.make_contiguous()[..length]);
        input.drain(..length);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Replay {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
