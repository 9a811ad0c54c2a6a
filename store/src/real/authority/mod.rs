//! Repairs the invalid HTTP/2 `:authority` that some of etcd's clients send.
//!
//! The Go client 3.5.0 sends `#initially=[…]` (etcd issue 13192), 3.4 sends the endpoint with its `http://`, and gRPC's C
//! core sends a list of addresses. etcd ignores the header, but `h2` resets the stream and has no option to be lenient.
//! So the value is replaced with a valid one before `h2` reads it. Frames that need no repair are not copied.
//!
//! Source: RFC 9113 §3.4, §4.1, §6.2 and §6.10.

mod hpack;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

use hpack::AuthorityEntries;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const FRAME_HEADER_BYTES: usize = 9;
const HEADERS_FRAME: u8 = 1;
const CONTINUATION_FRAME: u8 = 9;
const END_HEADERS_FLAG: u8 = 0x04;
const PADDED_FLAG: u8 = 0x08;
const PRIORITY_FLAG: u8 = 0x20;
const PRIORITY_BYTES: usize = 5;

/// The largest frame that the server accepts. `h2` rejects larger ones, so they are not buffered here.
const FRAME_BYTES_MAX: usize = 16 << 10;

/// The most frames of one header block that are buffered. `h2` accepts fewer.
const BLOCK_FRAMES_MAX: usize = 16;

/// The most bytes that are read ahead. Clients send less than a hundred before their first request.
const READ_AHEAD_BYTES_MAX: usize = 64 << 10;

/// A client's connection, with invalid authorities replaced in what is read from it.
pub(super) struct AuthorityRepair<T> {
    connection: T,
    scanner: Scanner,
    /// Bytes that cannot be inspected until more arrive.
    held: BytesMut,
    /// Bytes that were inspected, and wait for the next read.
    inspected: BytesMut,
}

/// The position in a client's stream.
#[derive(Clone, Copy, Default)]
struct Scanner {
    phase: Phase,
    /// Number of bytes that remain of a frame that needs no inspection.
    skipped: usize,
    entries: AuthorityEntries,
    /// True once the headers of a request have arrived.
    has_request: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Preface,
    Frames,
    /// The stream is not HTTP/2, or is so malformed that the server will close it.
    PassThrough,
}

/// The fate of the next bytes of a stream.
enum ScanAction {
    Keep(usize),
    Replace(usize, Vec<u8>),
    NeedsMore,
}

impl<T> AuthorityRepair<T> {
    pub(crate) fn new(connection: T) -> Self {
        Self {
            connection,
            scanner: Scanner::default(),
            held: BytesMut::new(),
            inspected: BytesMut::new(),
        }
    }

    /// Inspects bytes that have arrived. Returns how many of them can be passed on in place, and buffers the others.
    fn receive(&mut self, bytes: &[u8]) -> usize {
        let mut kept = 0;
        while self.held.is_empty() && kept < bytes.len() {
            let mut scanner = self.scanner;
            let ScanAction::Keep(length) = scanner.scan_next(&bytes[kept..]) else {
                break;
            };
            self.scanner = scanner;
            kept += length;
        }

        self.held.extend_from_slice(&bytes[kept..]);
        while !self.held.is_empty() {
            match self.scanner.scan_next(&self.held) {
                ScanAction::Keep(length) => self.inspected.extend_from_slice(&self.held.split_to(length)),
                ScanAction::Replace(length, frames) => {
                    self.held.advance(length);
                    self.inspected.extend_from_slice(&frames);
                }
                ScanAction::NeedsMore => break,
            }
        }
        kept
    }
}

impl<T: AsyncRead + Unpin> AuthorityRepair<T> {
    /// Waits until the client has sent more than the handshake of HTTP/2, or has closed the connection. Later reads return
    /// all of its bytes, even if this is canceled.
    pub(crate) async fn read_ahead_to_request(&mut self) -> io::Result<()> {
        while !self.scanner.has_request
            && self.scanner.phase != Phase::PassThrough
            && self.inspected.len() < READ_AHEAD_BYTES_MAX
            && self.connection.read_buf(&mut self.held).await? > 0
        {
            self.receive(&[]);
        }
        Ok(())
    }
}

impl Scanner {
    /// Inspects the start of `bytes`, and moves past it unless it needs more.
    fn scan_next(&mut self, bytes: &[u8]) -> ScanAction {
        match self.phase {
            Phase::Frames => {}
            Phase::Preface if bytes.starts_with(PREFACE) => {
                self.phase = Phase::Frames;
                return ScanAction::Keep(PREFACE.len());
            }
            Phase::Preface if PREFACE.starts_with(bytes) => return ScanAction::NeedsMore,
            Phase::Preface | Phase::PassThrough => return self.pass_through(bytes),
        }

        if self.skipped == 0 {
            match parse_frame_header(bytes) {
                None => return ScanAction::NeedsMore,
                Some((_, HEADERS_FRAME, _)) => return self.scan_header_block(bytes),
                Some((length, ..)) => self.skipped = FRAME_HEADER_BYTES + length,
            }
        }
        let length = self.skipped.min(bytes.len());
        self.skipped -= length;
        ScanAction::Keep(length)
    }

    /// Inspects a HEADERS frame with its CONTINUATION frames.
    fn scan_header_block(&mut self, bytes: &[u8]) -> ScanAction {
        let mut priority: &[u8] = &[];
        let mut block = Cow::Borrowed(&[][..]);
        let mut end = 0;
        for number in 0..BLOCK_FRAMES_MAX {
            let Some((length, kind, flags)) = parse_frame_header(&bytes[end..]) else {
                return ScanAction::NeedsMore;
            };
            if length > FRAME_BYTES_MAX || number > 0 && kind != CONTINUATION_FRAME {
                break;
            }
            let start = end + FRAME_HEADER_BYTES;
            end = start + length;
            let Some(payload) = bytes.get(start..end) else {
                return ScanAction::NeedsMore;
            };

            if number > 0 {
                block.to_mut().extend_from_slice(payload);
            } else if let Some(parts) = split_headers_payload(payload, flags) {
                priority = parts.0;
                block = Cow::Borrowed(parts.1);
            } else {
                break;
            }
            if flags & END_HEADERS_FLAG != 0 {
                self.has_request = true;
                return match self.entries.repair(&block) {
                    Some(block) => ScanAction::Replace(end, encode_frames(bytes, &[priority, &block].concat())),
                    None => ScanAction::Keep(end),
                };
            }
        }
        self.pass_through(bytes)
    }

    fn pass_through(&mut self, bytes: &[u8]) -> ScanAction {
        self.phase = Phase::PassThrough;
        ScanAction::Keep(bytes.len())
    }
}

/// Returns the payload's length, the type and the flags of the frame at the start of `bytes`.
fn parse_frame_header(bytes: &[u8]) -> Option<(usize, u8, u8)> {
    let &[high, middle, low, kind, flags, ..] = bytes.first_chunk::<FRAME_HEADER_BYTES>()?;
    Some((u32::from_be_bytes([0, high, middle, low]) as usize, kind, flags))
}

/// Returns the priority and the header block in the payload of a HEADERS frame, without the padding.
fn split_headers_payload(mut payload: &[u8], flags: u8) -> Option<(&[u8], &[u8])> {
    if flags & PADDED_FLAG != 0 {
        let (padding, rest) = payload.split_first()?;
        payload = &rest[..rest.len().checked_sub(usize::from(*padding))?];
    }
    payload.split_at_checked(if flags & PRIORITY_FLAG != 0 { PRIORITY_BYTES } else { 0 })
}

/// Encodes a payload without padding, for the stream and with the flags of the HEADERS frame that `original` starts with.
fn encode_frames(original: &[u8], payload: &[u8]) -> Vec<u8> {
    let mut frames = Vec::new();
    let mut kind = HEADERS_FRAME;
    let mut flags = original[4] & !(PADDED_FLAG | END_HEADERS_FLAG);
    let mut chunks = payload.chunks(FRAME_BYTES_MAX).peekable();
    while let Some(chunk) = chunks.next() {
        if chunks.peek().is_none() {
            flags |= END_HEADERS_FLAG;
        }
        frames.extend_from_slice(&(chunk.len() as u32).to_be_bytes()[1..]);
        frames.extend_from_slice(&[kind, flags]);
        frames.extend_from_slice(&original[5..FRAME_HEADER_BYTES]);
        frames.extend_from_slice(chunk);
        kind = CONTINUATION_FRAME;
        flags = 0;
    }
    frames
}

impl<T: AsyncRead + Unpin> AsyncRead for AuthorityRepair<T> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, output: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let start = output.filled().len();
        while output.filled().len() == start && output.remaining() > 0 {
            if this.inspected.is_empty() {
                ready!(Pin::new(&mut this.connection).poll_read(context, output))?;
                let received = &output.filled()[start..];
                if !received.is_empty() {
                    let kept = this.receive(received);
                    output.set_filled(start + kept);
                } else if this.held.is_empty() {
                    break;
                } else {
                    // The client has closed the connection. The server handles whatever is incomplete.
                    this.inspected = this.held.split();
                }
            }

            let length = this.inspected.len().min(output.remaining());
            output.put_slice(&this.inspected[..length]);
            this.inspected.advance(length);
        }
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for AuthorityRepair<T> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.connection).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.connection).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.connection.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_shutdown(context)
    }
}

impl<T: Connected> Connected for AuthorityRepair<T> {
    type ConnectInfo = T::ConnectInfo;

    fn connect_info(&self) -> T::ConnectInfo {
        self.connection.connect_info()
    }
}
