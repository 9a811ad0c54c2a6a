//! Repairs the invalid HTTP/2 `:authority` that some of etcd's Go clients send.
//!
//! Client 3.5.0 sends `#initially=[…]` (etcd issue 13192), and 3.4 sends the endpoint with its `http://`. etcd ignores
//! the header, but `h2` resets the stream and has no option to be lenient. So the value is overwritten with a valid one
//! before `h2` reads it.
//!
//! The replacement has the same encoded length, so no frame changes its size. Its decoded length is never greater, so the
//! server's HPACK table evicts entries no earlier than the client's, and every index that the client sends stays valid.
//!
//! A connection whose first request needs no repair is not inspected any further.
//!
//! Source: RFC 9113 §3.4, §4.1 and §6.2; RFC 7541 §4.4, §5, §6 and appendix B.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use axum::http::uri::Authority;
use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const FRAME_HEADER_BYTES: usize = 9;
const HEADERS_FRAME: u8 = 1;
const PADDED_FLAG: u8 = 0x08;
const PRIORITY_FLAG: u8 = 0x20;

/// The largest frame that the server accepts. `h2` rejects larger ones, so they are not buffered here.
const FRAME_BYTES_MAX: usize = 16 << 10;

/// The index of `:authority` in HPACK's static table.
const AUTHORITY_INDEX: usize = 1;

/// HPACK's Huffman code is canonical, so the symbols of each code length define it. These are the lengths from 1 to 15;
/// no symbol with a longer code is valid in an authority.
const SYMBOLS_BY_CODE_LENGTH: [&[u8]; 15] = [
    b"",
    b"",
    b"",
    b"",
    b"012aceiost",
    b" %-./3456789=A_bdfghlmnpru",
    b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz",
    b"&*,;XZ",
    b"",
    b"!\"()?",
    b"'+|",
    b"#>",
    b"\0$@[]~",
    b"^}",
    b"<`{",
];

/// A client's connection, with invalid authorities replaced in what is read from it.
pub(super) struct AuthorityRepair<T> {
    connection: T,
    state: ScanState,
    /// Bytes that were received and not passed on yet.
    buffer: BytesMut,
    /// Number of bytes that can be passed on without inspection. The last of them may not have arrived yet.
    cleared: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ScanState {
    BeforePreface,
    BeforeFirstRequest,
    /// The client sends the value again whenever its table has evicted it, so every request is inspected.
    Repairing,
    PassThrough,
}

impl<T> AuthorityRepair<T> {
    pub fn new(connection: T) -> Self {
        Self {
            connection,
            state: ScanState::BeforePreface,
            buffer: BytesMut::new(),
            cleared: 0,
        }
    }

    /// Inspects the preface or the frame at the start of the buffer. Returns its length, or `None` if more must arrive.
    fn inspect(&mut self) -> Option<usize> {
        if self.state == ScanState::BeforePreface {
            let received = self.buffer.len().min(PREFACE.len());
            if self.buffer[..received] != PREFACE[..received] {
                self.state = ScanState::PassThrough;
            } else if received == PREFACE.len() {
                self.state = ScanState::BeforeFirstRequest;
                return Some(received);
            }
        }
        match self.state {
            ScanState::BeforePreface => return None,
            ScanState::PassThrough => return Some(self.buffer.len()),
            ScanState::BeforeFirstRequest | ScanState::Repairing => {}
        }
        let &[high, middle, low, kind, flags, ..] = self.buffer.first_chunk::<FRAME_HEADER_BYTES>()?;
        let length = u32::from_be_bytes([0, high, middle, low]) as usize;
        if kind == HEADERS_FRAME && length <= FRAME_BYTES_MAX {
            let payload = self.buffer.get_mut(FRAME_HEADER_BYTES..FRAME_HEADER_BYTES + length)?;
            if repair(payload, flags).is_some() {
                self.state = ScanState::Repairing;
            } else if self.state == ScanState::BeforeFirstRequest {
                self.state = ScanState::PassThrough;
            }
        }
        Some(FRAME_HEADER_BYTES + length)
    }
}

/// Overwrites an invalid authority in the payload of a HEADERS frame. Returns `None` if it changed nothing.
fn repair(payload: &mut [u8], flags: u8) -> Option<()> {
    let mut at = usize::from(flags & PADDED_FLAG != 0) + 5 * usize::from(flags & PRIORITY_FLAG != 0);
    loop {
        // The leading zeros identify the representation: indexed, literal with indexing, size update, other literal.
        let (prefix_bits, is_literal) = match payload.get(at)?.leading_zeros() {
            0 => (7, false),
            1 => (6, true),
            2 => (5, false),
            _ => (4, true),
        };
        let index = read_integer(payload, &mut at, prefix_bits)?;
        if !is_literal {
            continue;
        }
        if index == 0 {
            let name_length = read_integer(payload, &mut at, 7)?;
            at += name_length;
        }
        let length_at = at;
        let length = read_integer(payload, &mut at, 7)?;
        let value = payload.get(at..at + length)?;
        if index == AUTHORITY_INDEX {
            let decoded = match payload[length_at] & 0x80 {
                0 => value.to_vec(),
                _ => decode_huffman(value)?,
            };
            if length == 0 || decoded.len() < length || Authority::try_from(&decoded[..]).is_ok() {
                return None;
            }
            payload[length_at] &= 0x7f;
            payload[at..at + length].fill(b'x');
            return Some(());
        }
        at += length;
    }
}

/// Reads an HPACK integer and moves `at` past it. Returns `None` if it is truncated or too large for any frame.
fn read_integer(bytes: &[u8], at: &mut usize, prefix_bits: u32) -> Option<usize> {
    let mut next = || {
        *at += 1;
        bytes.get(*at - 1).copied().map(usize::from)
    };
    let prefix_max = (1 << prefix_bits) - 1;
    let mut value = next()? & prefix_max;
    if value < prefix_max {
        return Some(value);
    }
    for shift in [0, 7, 14] {
        let byte = next()?;
        value += (byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

/// Decodes a Huffman-coded string. Returns `None` if it has a symbol that [`SYMBOLS_BY_CODE_LENGTH`] lacks.
fn decode_huffman(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut decoded = Vec::new();
    // The bits of the current code so far, as an offset from the first code of that length.
    let (mut offset, mut length) = (0, 0);
    for bit in bytes
        .iter()
        .flat_map(|byte| (0..8).rev().map(move |shift| (byte >> shift) & 1))
    {
        let symbols = SYMBOLS_BY_CODE_LENGTH.get(length)?;
        offset = 2 * offset + usize::from(bit);
        (offset, length) = match symbols.get(offset) {
            Some(symbol) => {
                decoded.push(*symbol);
                (0, 0)
            }
            None => (offset - symbols.len(), length + 1),
        };
    }
    Some(decoded)
}

impl<T: AsyncRead + Unpin> AsyncRead for AuthorityRepair<T> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, output: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        loop {
            if this.state == ScanState::PassThrough && this.buffer.is_empty() {
                this.buffer = BytesMut::new();
                return Pin::new(&mut this.connection).poll_read(context, output);
            }
            if this.cleared == 0 {
                this.cleared = this.inspect().unwrap_or(0);
            }
            if this.cleared > 0 && !this.buffer.is_empty() {
                let count = this.cleared.min(this.buffer.len()).min(output.remaining());
                output.put_slice(&this.buffer[..count]);
                this.buffer.advance(count);
                this.cleared -= count;
                return Poll::Ready(Ok(()));
            }
            let mut chunk = [const { std::mem::MaybeUninit::uninit() }; 8 << 10];
            let mut chunk = ReadBuf::uninit(&mut chunk);
            ready!(Pin::new(&mut this.connection).poll_read(context, &mut chunk))?;
            if chunk.filled().is_empty() {
                // The client has closed the connection. The server handles whatever is incomplete.
                this.state = ScanState::PassThrough;
            }
            this.buffer.extend_from_slice(chunk.filled());
        }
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

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use proptest::prelude::*;
    use tokio::io::AsyncReadExt as _;

    use super::*;

    /// `www.example.com` and `https://www.example.com`, from RFC 7541 C.4.1 and C.6.1.
    const HOST: &str = "f1e3c2e5f23a6ba0ab90f4ff";
    const URL: &str = "9d29ad171863c78f0b97c8e9ae82ae43d3";

    fn frame(kind: u8, payload: &[u8]) -> Vec<u8> {
        let length = (payload.len() as u32).to_be_bytes();
        [&length[1..], &[kind, 4, 0, 0, 0, 1], payload].concat()
    }

    /// Returns a HEADERS frame with a method, a scheme, a path and this authority.
    fn request(huffman_flag: u8, authority: &[u8]) -> Vec<u8> {
        let before = [
            0x83,
            0x86,
            0x44,
            2,
            b'/',
            b'a',
            0x41,
            huffman_flag | authority.len() as u8,
        ];
        frame(HEADERS_FRAME, &[&before, authority].concat())
    }

    /// Returns what the server reads if `input` arrives in chunks of this size.
    fn received(input: &[u8], chunk_bytes: usize) -> Vec<u8> {
        let mut client = tokio_test::io::Builder::new();
        for chunk in input.chunks(chunk_bytes) {
            client.read(chunk);
        }
        let mut output = Vec::new();
        let read = AuthorityRepair::new(client.build())
            .read_to_end(&mut output)
            .now_or_never();
        read.expect("nothing waits").expect("reads");
        output
    }

    #[test]
    fn huffman_codes_are_decoded() {
        for (code, text) in [
            (HOST, "www.example.com"),
            (URL, "https://www.example.com"),
            ("ffaffdfff3", "#[]"),
        ] {
            assert_eq!(decode_huffman(&hex::decode(code).expect("hex")), Some(text.into()));
        }
    }

    #[test]
    fn only_invalid_authorities_are_replaced() {
        let [host, url] = [HOST, URL].map(|code| hex::decode(code).expect("hex"));
        for (flag, authority, is_valid) in [
            (0, &b"[::1]:2379"[..], true),
            (0x80, &host, true),
            (0, b"#initially=[a:1;b:2]", false),
            (0x80, &url, false),
        ] {
            let sent = request(flag, authority);
            let repaired = request(0, &vec![b'x'; authority.len()]);
            // The DATA frame looks like a request, and must not be touched.
            let stream = |request: &[u8]| [PREFACE, &frame(4, &[]), request, &frame(0, &sent), request].concat();
            for chunk_bytes in [1, 7, 1000] {
                let expected = stream(if is_valid { &sent } else { &repaired });
                assert_eq!(received(&stream(&sent), chunk_bytes), expected);
            }
        }
    }

    proptest! {
        #[test]
        fn other_protocols_pass_unchanged(input: Vec<u8>, prefix in 0..PREFACE.len(), chunk_bytes in 1..40_usize) {
            let input = [&PREFACE[..prefix], &input].concat();
            prop_assert_eq!(received(&input, chunk_bytes), input);
        }

        #[test]
        fn malformed_frames_keep_their_length(payload: Vec<u8>, rest: Vec<u8>, chunk_bytes in 1..40_usize) {
            let input = [PREFACE, &request(0, b"#"), &frame(HEADERS_FRAME, &payload), &rest].concat();
            prop_assert_eq!(received(&input, chunk_bytes).len(), input.len());
        }
    }
}
