//! Calls to a member over one long-lived stream; each response carries its call's number.
//!
//! A separate unary call costs a third of the time of a single put: headers, and the stream's start and end, on both
//! sides. So short calls share a stream, while long ones, which would delay the others, are unary. A member of an
//! earlier version refuses the stream, and gets unary calls only.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use tokio::sync::{mpsc, oneshot};
use tokio::task::AbortHandle;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};
use tribunal_env::CallError;
use tribunal_history::MemberId;
use tribunal_proto::peer::PeerMessage;
use tribunal_proto::peer::peer_client::PeerClient;

use super::server::CallHandler;
use super::transport::STREAM_LENGTH;
use crate::consensus::HandlerError;

/// The method of the stream.
pub(super) const CALLS: &str = "peer/calls";

/// Maximum length of a call; longer ones are unary.
pub(super) const SHORT_BYTES: usize = 64 << 10;

/// Outcomes, which answers have in place of a method.
const ANSWERED: &str = "answered";
const REFUSED: &str = "refused";
const FAILED: &str = "failed";

type ResponseSender = oneshot::Sender<Result<Bytes, CallError>>;

/// Calls that wait for their responses, by number; `None` once the stream has ended.
type PendingCalls = Arc<Mutex<Option<HashMap<u64, ResponseSender>>>>;

/// The caller's side of a stream.
pub(super) struct CallStream {
    outgoing: mpsc::Sender<PeerMessage>,
    waiting: PendingCalls,
    reader: AbortHandle,
}

impl CallStream {
    /// Opens the stream. Returns `None` if the other member does not support it.
    pub(super) async fn open(mut client: PeerClient<Channel>, opening: PeerMessage) -> Result<Option<Self>, Status> {
        let (outgoing, mut messages) = mpsc::channel(STREAM_LENGTH);
        let _ = outgoing.send(opening).await;
        let sent = futures_util::stream::poll_fn(move |context| messages.poll_recv(context));
        let mut incoming = match client.stream(sent).await {
            Ok(incoming) => incoming.into_inner(),
            Err(status) if matches!(status.code(), Code::FailedPrecondition | Code::Unimplemented) => return Ok(None),
            Err(status) => return Err(status),
        };
        let waiting: PendingCalls = Arc::new(Mutex::new(Some(HashMap::new())));
        let answered = Arc::clone(&waiting);
        let reader = tokio::spawn(async move {
            while let Ok(Some(PeerMessage { seq, method, body, .. })) = incoming.message().await {
                let caller = lock(&answered).as_mut().and_then(|waiting| waiting.remove(&seq));
                // A call that was given up has no receiver.
                if let Some(caller) = caller {
                    let _ = caller.send(read(&method, body));
                }
            }
            lock(&answered).take();
        });
        Ok(Some(Self {
            outgoing,
            waiting,
            reader: reader.abort_handle(),
        }))
    }

    /// Sends a call and waits for its response. The outer error means that the stream is broken; it is `Refused` if the
    /// call was certainly never sent.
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

impl Drop for CallStream {
    /// Stops the reader, which would otherwise keep the connection open.
    fn drop(&mut self) {
        self.reader.abort();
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

fn read(outcome: &str, body: Bytes) -> Result<Bytes, CallError> {
    let why = || String::from_utf8_lossy(&body).into_owned();
    match outcome {
        ANSWERED => Ok(body),
        REFUSED => Err(CallError::Refused(why())),
        _ => Err(CallError::TimedOut(why())),
    }
}

/// The other side of a stream: sends the response to each call as soon as it is ready. Refuses calls that are meant for
/// another member.
pub(super) fn answer_all<A: CallHandler>(
    own: u64,
    answers: Arc<A>,
    mut incoming: Streaming<PeerMessage>,
) -> BoxStream<'static, Result<PeerMessage, Status>> {
    let (outgoing, mut messages) = mpsc::channel(STREAM_LENGTH);
    tokio::spawn(async move {
        while let Ok(Some(call)) = incoming.message().await {
            let (answers, outgoing) = (Arc::clone(&answers), outgoing.clone());
            // Each call has its own task, so that none waits for another.
            tokio::spawn(async move {
                let PeerMessage {
                    from,
                    to,
                    seq,
                    method,
                    body,
                    ..
                } = call;
                let received = body.len();
                let answer = match to == own {
                    true => answers.call(method, body).await,
                    false => Err(HandlerError::Refused("another member is here".to_owned())),
                };
                let (outcome, body) = match answer {
                    Ok(body) => (ANSWERED, body),
                    Err(HandlerError::Refused(why)) => (REFUSED, why.into()),
                    Err(HandlerError::Failed(why)) => (FAILED, why.into()),
                };
                answers.count(MemberId(from), received, body.len());
                let reply = PeerMessage {
                    from: own,
                    to: from,
                    seq,
                    method: outcome.to_owned(),
                    body,
                    ..PeerMessage::default()
                };
                // The caller may be gone.
                let _ = outgoing.send(reply).await;
            });
        }
    });
    let outgoing = futures_util::stream::poll_fn(move |context| messages.poll_recv(context));
    outgoing.map(Ok).boxed()
}
