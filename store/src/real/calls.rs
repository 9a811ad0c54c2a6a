//! Short calls to a member over a connection of their own; each response carries its call's number.
//!
//! Most messages between members are about a hundred bytes long, so HTTP/2 and gRPC cost more than the work that they
//! request. This connection goes to the same port, but after [`PREFACE`] it carries only [`PeerMessage`]s, each after its
//! length (four bytes, big-endian). Long calls, which would delay the others, use gRPC. So do all calls to a member
//! that does not return the preface, such as one of an earlier version.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use prost::Message as _;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::{mpsc, oneshot};
use tokio::task::AbortHandle;
use tribunal_env::CallError;
use tribunal_history::MemberId;
use tribunal_proto::peer::PeerMessage;

use super::server::CallHandler;
use super::transport::{GREETING, RESPONSE_BYTES_MAX, STREAM_LENGTH};
use crate::consensus::HandlerError;

/// The first bytes in both directions. They are as long as the preface of HTTP/2 and end like an HTTP/1 request, so that
/// a server of either protocol rejects them instead of waiting for more.
pub(super) const PREFACE: &[u8; 24] = b"TRIBUNAL PEER CALL/1\r\n\r\n";

/// Maximum length of a call's body; longer ones use gRPC.
pub(super) const SHORT_BYTES: usize = 64 << 10;

/// Maximum length of a call with its envelope. A buffer that has grown beyond this is not kept.
const CALL_BYTES_MAX: usize = 2 * SHORT_BYTES;

/// Minimum room for one read.
const READ_BYTES: usize = 4 << 10;

/// Outcomes, which responses have in place of a method.
const ANSWERED: &str = "answered";
const REFUSED: &str = "refused";
const FAILED: &str = "failed";

type ResponseSender = oneshot::Sender<Result<Bytes, CallError>>;

/// Calls that wait for their responses, by number; `None` once the connection has ended.
type PendingCalls = Arc<Mutex<Option<HashMap<u64, ResponseSender>>>>;

/// The caller's side of a connection.
pub(super) struct CallConnection {
    outgoing: mpsc::Sender<PeerMessage>,
    waiting: PendingCalls,
    task: AbortHandle,
}

impl CallConnection {
    /// Exchanges the preface. Returns `None` if the other side does not know this protocol.
    pub(super) async fn open(mut stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> Option<Self> {
        write_preface(&mut stream).await.ok()?;
        read_preface(&mut stream).await.ok()?;
        let (outgoing, calls) = mpsc::channel(STREAM_LENGTH);
        let waiting: PendingCalls = Arc::new(Mutex::new(Some(HashMap::new())));
        let answered = Arc::clone(&waiting);
        let task = tokio::spawn(async move {
            let deliver = |PeerMessage { seq, method, body, .. }| {
                let caller = lock(&answered).as_mut().and_then(|waiting| waiting.remove(&seq));
                // A call that was given up has no receiver.
                if let Some(caller) = caller {
                    let _ = caller.send(decode_call_result(&method, body));
                }
            };
            if let Err(error) = exchange_messages(stream, calls, RESPONSE_BYTES_MAX, deliver).await {
                tracing::debug!(%error, "a connection to a peer has ended");
            }
            lock(&answered).take();
        });
        Some(Self {
            outgoing,
            waiting,
            task: task.abort_handle(),
        })
    }

    /// Sends a call and waits for its response. The outer error means that the connection is broken; it is `Refused` if
    /// the call was certainly never sent.
    pub(super) async fn call(&self, call: PeerMessage) -> Result<Result<Bytes, CallError>, CallError> {
        let (sender, answer) = oneshot::channel();
        let seq = call.seq;
        match lock(&self.waiting).as_mut() {
            Some(waiting) => waiting.insert(seq, sender),
            None => return Err(CallError::Refused("the connection was broken".to_owned())),
        };
        // Removes the number if this call is given up.
        let _given_up = CancelGuard {
            waiting: &self.waiting,
            seq,
        };
        if self.outgoing.send(call).await.is_err() {
            return Err(CallError::Refused("the connection was broken".to_owned()));
        }
        let broken = || CallError::TimedOut("the connection broke before the answer".to_owned());
        answer.await.map_err(|_| broken())
    }
}

impl Drop for CallConnection {
    /// Stops the task, which would otherwise keep the connection open.
    fn drop(&mut self) {
        self.task.abort();
        lock(&self.waiting).take();
    }
}

struct CancelGuard<'a> {
    waiting: &'a PendingCalls,
    seq: u64,
}

impl Drop for CancelGuard<'_> {
    fn drop(&mut self) {
        if let Some(waiting) = lock(self.waiting).as_mut() {
            waiting.remove(&self.seq);
        }
    }
}

fn lock(waiting: &PendingCalls) -> MutexGuard<'_, Option<HashMap<u64, ResponseSender>>> {
    waiting.lock().unwrap_or_else(PoisonError::into_inner)
}

fn decode_call_result(name: &str, body: Bytes) -> Result<Bytes, CallError> {
    let why = || String::from_utf8_lossy(&body).into_owned();
    match name {
        ANSWERED => Ok(body),
        REFUSED => Err(CallError::Refused(why())),
        _ => Err(CallError::TimedOut(why())),
    }
}

/// Serves the other side of a connection until it ends: sends the response to each call as soon as it is ready.
pub(super) async fn serve_calls<A: CallHandler>(
    own: MemberId,
    handler: Arc<A>,
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
) -> io::Result<()> {
    read_preface(&mut stream).await?;
    write_preface(&mut stream).await?;
    let (outgoing, responses) = mpsc::channel(STREAM_LENGTH);
    let start = |call| {
        let handler = Arc::clone(&handler);
        let outgoing = outgoing.clone();
        // Each call has its own task, so that none waits for another or ends with the connection.
        tokio::spawn(async move {
            let response = handle_call(own, &*handler, call).await;
            // The caller may be gone.
            let _ = outgoing.send(response).await;
        });
    };
    exchange_messages(stream, responses, CALL_BYTES_MAX, start).await
}

async fn handle_call(own: MemberId, handler: &impl CallHandler, call: PeerMessage) -> PeerMessage {
    let received = call.body.len();
    let result = if call.to != own.0 {
        Err(HandlerError::Refused("another member is here".to_owned()))
    } else if call.method == GREETING {
        Ok(Bytes::new())
    } else {
        handler.call(call.method, call.body).await
    };
    let (outcome, body) = match result {
        Ok(body) => (ANSWERED, body),
        Err(HandlerError::Refused(why)) => (REFUSED, why.into()),
        Err(HandlerError::Failed(why)) => (FAILED, why.into()),
    };
    handler.count(MemberId(call.from), received, body.len());
    PeerMessage {
        seq: call.seq,
        method: outcome.to_owned(),
        body,
        ..PeerMessage::default()
    }
}

async fn write_preface(stream: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
    stream.write_all(PREFACE).await?;
    stream.flush().await
}

/// Fails at the first wrong byte, because another protocol may send fewer bytes than the preface has.
async fn read_preface(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<()> {
    for expected in PREFACE {
        if stream.read_u8().await? != *expected {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "unknown protocol"));
        }
    }
    Ok(())
}

/// Sends and receives messages until either direction ends.
async fn exchange_messages(
    stream: impl AsyncRead + AsyncWrite,
    outgoing: mpsc::Receiver<PeerMessage>,
    bytes_max: usize,
    on_message: impl FnMut(PeerMessage),
) -> io::Result<()> {
    let (reader, writer) = tokio::io::split(stream);
    tokio::select! {
        ended = read_messages(reader, bytes_max, on_message) => ended,
        ended = write_messages(writer, outgoing) => ended,
    }
}

async fn read_messages(
    mut reader: impl AsyncRead + Unpin,
    bytes_max: usize,
    mut on_message: impl FnMut(PeerMessage),
) -> io::Result<()> {
    let mut buffer = BytesMut::new();
    loop {
        let mut missing = 0;
        while let Some((length, rest)) = buffer.split_first_chunk() {
            let length = u32::from_be_bytes(*length) as usize;
            if length > bytes_max {
                let why = format!("a message of {length} bytes exceeds the limit of {bytes_max}");
                return Err(io::Error::new(io::ErrorKind::InvalidData, why));
            }
            missing = length.saturating_sub(rest.len());
            if missing > 0 {
                break;
            }
            buffer.advance(size_of::<u32>());
            on_message(PeerMessage::decode(buffer.split_to(length).freeze())?);
            if length > CALL_BYTES_MAX {
                buffer = BytesMut::from(&buffer[..]);
            }
        }
        if buffer.capacity() - buffer.len() < missing.max(READ_BYTES) {
            buffer.reserve(missing + 4 * READ_BYTES);
        }
        if reader.read_buf(&mut buffer).await? == 0 {
            return Ok(());
        }
    }
}

/// Writes all messages that are waiting with one system call.
async fn write_messages(
    mut writer: impl AsyncWrite + Unpin,
    mut outgoing: mpsc::Receiver<PeerMessage>,
) -> io::Result<()> {
    let mut messages = Vec::new();
    let mut buffer = Vec::new();
    while outgoing.recv_many(&mut messages, STREAM_LENGTH).await > 0 {
        let mut batch = messages.drain(..).peekable();
        while let Some(message) = batch.next() {
            buffer.put_u32(u32::try_from(message.encoded_len()).map_err(io::Error::other)?);
            message.encode(&mut buffer)?;
            if batch.peek().is_none() || buffer.len() >= SHORT_BYTES {
                writer.write_all(&buffer).await?;
                buffer.clear();
                buffer.shrink_to(CALL_BYTES_MAX);
            }
        }
        writer.flush().await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use futures_util::FutureExt as _;
    use futures_util::future::join_all;
    use proptest::prelude::*;
    use tokio::io::duplex;

    use super::*;

    struct Echo;

    impl CallHandler for Echo {
        async fn call(&self, method: String, body: Bytes) -> Result<Bytes, HandlerError> {
            match method.as_str() {
                "hang" => std::future::pending().await,
                "repeat" => Ok(body.repeat(10).into()),
                _ => Err(HandlerError::Failed(method)),
            }
        }
    }

    fn call(seq: u64, to: u64, method: &str, length: usize) -> PeerMessage {
        PeerMessage {
            to,
            seq,
            method: method.to_owned(),
            body: vec![seq as u8; length].into(),
            ..PeerMessage::default()
        }
    }

    #[tokio::test]
    async fn multiplexed_calls_get_their_own_results() {
        let (near, far) = duplex(1000);
        let server = tokio::spawn(serve_calls(MemberId(1), Arc::new(Echo), far));
        let connection = CallConnection::open(near).await.expect("the preface is returned");
        let mut hanging = Box::pin(connection.call(call(0, 1, "hang", 0)));
        assert_eq!((&mut hanging).now_or_never(), None);
        let length = |seq| [0, 1, 999, SHORT_BYTES][seq as usize % 4];
        let calls = (1..9).map(|seq| connection.call(call(seq, 1, "repeat", length(seq))));
        for (seq, response) in (1..).zip(join_all(calls).await) {
            assert_eq!(response, Ok(Ok(vec![seq as u8; 10 * length(seq)].into())));
        }
        let failed = connection.call(call(9, 1, "other", 0)).await;
        assert_eq!(failed, Ok(Err(CallError::TimedOut("other".to_owned()))));
        let misdirected = connection.call(call(10, 2, "repeat", 0)).await;
        assert_matches!(misdirected, Ok(Err(CallError::Refused(_))));

        server.abort();
        assert_matches!(hanging.await, Err(CallError::TimedOut(_)), "it was sent");
        let late = connection.call(call(11, 1, "repeat", 0)).await;
        assert_matches!(late, Err(CallError::Refused(_)), "it was not sent");
    }

    #[tokio::test]
    async fn handshake_rejects_http2_server() {
        let (near, mut far) = duplex(1000);
        // An empty SETTINGS frame of HTTP/2.
        far.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).await.expect("sent");
        assert!(CallConnection::open(near).await.is_none());
    }

    proptest! {
        #[test]
        fn only_complete_messages_within_the_limit_are_delivered(length in 0..100_usize, cut in 0..120_usize) {
            let message = call(7, 1, "m", length);
            let mut bytes = (message.encoded_len() as u32).to_be_bytes().to_vec();
            bytes.extend(message.encode_to_vec());
            let mut delivered = Vec::new();
            let read = read_messages(&bytes[..cut.min(bytes.len())], 64, |message| delivered.push(message));
            let ended = read.now_or_never().expect("nothing waits");
            let fits = message.encoded_len() <= 64;
            prop_assert_eq!(ended.is_ok(), fits || cut < 4);
            prop_assert_eq!(delivered, Vec::from_iter((fits && cut >= bytes.len()).then_some(message)));
        }
    }
}
