//! Messages between nodes, as bytes.

use std::future::Future;
use std::time::Duration;

use bytes::Bytes;
use tribunal_history::MemberId;

/// Name of a method that the other node's handler knows, such as `raft/append`.
pub type Method = &'static str;

/// The connection to the other nodes.
pub trait Transport: Clone + Send + Sync + 'static {
    /// A stream to another node.
    type Stream: PeerStream;

    /// Sends a request to `to` and waits at most `within` for the response.
    fn call(
        &self,
        to: MemberId,
        method: Method,
        body: Bytes,
        within: Duration,
    ) -> impl Future<Output = Result<Bytes, CallError>> + Send;

    /// Sets the peer URLs of a member, as the membership lists them. A transport with its own directory may ignore
    /// them.
    fn learn(&self, member: MemberId, peer_urls: &[String]) {
        let _ = (member, peer_urls);
    }

    /// Returns the members whose address is known.
    fn members(&self) -> Vec<MemberId> {
        Vec::new()
    }

    /// Drops the address of a node that is no longer a member.
    fn forget(&self, member: MemberId) {
        let _ = member;
    }

    /// Opens an ordered stream in both directions. If one direction breaks, so does the other.
    fn stream(&self, to: MemberId, method: Method) -> impl Future<Output = Result<Self::Stream, CallError>> + Send;
}

/// An ordered stream of messages in both directions.
pub trait PeerStream: Send + 'static {
    /// Sends a message; an error means that the stream is broken.
    fn send(&mut self, body: Bytes) -> impl Future<Output = Result<(), CallError>> + Send;

    /// Receives the next message; `None` after the other side has closed the stream properly.
    fn receive(&mut self) -> impl Future<Output = Result<Option<Bytes>, CallError>> + Send;
}

/// A call without a response. The variant decides whether the call may be repeated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallError {
    /// The call was not executed: the node was unreachable, or refused it before execution.
    Refused(String),
    /// It is unknown whether the call was executed.
    TimedOut(String),
}

impl std::fmt::Display for CallError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Refused(why) => write!(f, "refused: {why}"),
            Self::TimedOut(why) => write!(f, "no response: {why}"),
        }
    }
}

impl std::error::Error for CallError {}
