//! The client interface: one request to one node, and its result.

use std::future::{self, Future};
use std::time::Duration;

use tribunal_history::{CauseCode, NodeId};
use tribunal_maelstrom::Body;
use tribunal_proto::etcdserverpb as pb;
use tribunal_proto::v3lockpb;

/// A request of etcd's v3 API, or a message to a client that runs as a process of its own.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Call {
    /// Reads keys.
    Range(pb::RangeRequest),
    /// Writes a key.
    Put(pb::PutRequest),
    /// Deletes keys.
    DeleteRange(pb::DeleteRangeRequest),
    /// Compares, then performs one of two lists of operations.
    Txn(pb::TxnRequest),
    /// Sends a message of Maelstrom's protocol. Only clients of stores other than etcd support it.
    Message(Body),
}

/// The response to a [`Call`], of the same kind.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Response {
    /// The response to a range.
    Range(pb::RangeResponse),
    /// The response to a put.
    Put(pb::PutResponse),
    /// The response to a delete.
    DeleteRange(pb::DeleteRangeResponse),
    /// The response to a transaction.
    Txn(pb::TxnResponse),
    /// The response to a message: a result, or a definite error.
    Message(Body),
}

impl Response {
    /// Returns the header, which every response of etcd has.
    pub fn header(&self) -> Option<&pb::ResponseHeader> {
        match self {
            Self::Message(_) => None,
            Self::Range(response) => response.header.as_ref(),
            Self::Put(response) => response.header.as_ref(),
            Self::DeleteRange(response) => response.header.as_ref(),
            Self::Txn(response) => response.header.as_ref(),
        }
    }
}

/// A request to one member that is not part of the key-value API: leases, watches, locks and maintenance.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Service {
    /// Compacts the revisions before a given one.
    Compact(pb::CompactionRequest),
    /// Defragments the member's backend.
    Defragment(pb::DefragmentRequest),
    /// Reads the member's status.
    Status(pb::StatusRequest),
    /// Reads the hash of the member's keys and their history.
    HashKv(pb::HashKvRequest),
    /// Grants a lease.
    LeaseGrant(pb::LeaseGrantRequest),
    /// Renews a lease once.
    LeaseKeepAlive(pb::LeaseKeepAliveRequest),
    /// Watches keys for a while, on a stream of its own.
    Watch(WatchRequests),
    /// Waits for a lock and acquires it.
    Lock(v3lockpb::LockRequest),
    /// Releases a lock.
    Unlock(v3lockpb::UnlockRequest),
    /// Revokes a lease.
    LeaseRevoke(pb::LeaseRevokeRequest),
}

/// The requests of a client on one watch stream.
#[derive(Clone, Debug, Default, PartialEq)]
#[doc(hidden)]
pub struct WatchRequests {
    /// The requests, each with the time after the opening of the stream at which it is sent, in order of time.
    pub requests: Vec<(Duration, pb::WatchRequest)>,
    /// The time that the client listens.
    pub listens: Duration,
}

/// The result of a watch stream.
#[derive(Clone, Debug, Default, PartialEq)]
#[doc(hidden)]
pub struct WatchResult {
    /// The responses, in order.
    pub responses: Vec<pb::WatchResponse>,
    /// The reason why the stream ended before its client stopped listening, if it did.
    pub broken: Option<String>,
}

/// The response to a [`Service`], of the same kind.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum ServiceResponse {
    /// The response to a compaction.
    Compact(pb::CompactionResponse),
    /// The response to a defragmentation.
    Defragment(pb::DefragmentResponse),
    /// The response to a status request.
    Status(pb::StatusResponse),
    /// The response to a hash request.
    HashKv(pb::HashKvResponse),
    /// The response to a lease grant.
    LeaseGrant(pb::LeaseGrantResponse),
    /// The response to a lease renewal.
    LeaseKeepAlive(pb::LeaseKeepAliveResponse),
    /// The responses to watches.
    Watch(WatchResult),
    /// The response to a lock request.
    Lock(v3lockpb::LockResponse),
    /// The response to an unlock request.
    Unlock(v3lockpb::UnlockResponse),
    /// The response to a lease revocation.
    LeaseRevoke(pb::LeaseRevokeResponse),
}

impl ServiceResponse {
    /// Returns the header, which every response of etcd has; `None` for watches, whose responses have one each.
    pub fn header(&self) -> Option<&pb::ResponseHeader> {
        match self {
            Self::Watch(_) => None,
            Self::Lock(response) => response.header.as_ref(),
            Self::Unlock(response) => response.header.as_ref(),
            Self::Compact(response) => response.header.as_ref(),
            Self::Defragment(response) => response.header.as_ref(),
            Self::Status(response) => response.header.as_ref(),
            Self::HashKv(response) => response.header.as_ref(),
            Self::LeaseGrant(response) => response.header.as_ref(),
            Self::LeaseKeepAlive(response) => response.header.as_ref(),
            Self::LeaseRevoke(response) => response.header.as_ref(),
        }
    }
}

/// The reason why a call has no response, as seen by the client; `classify` turns it into a completion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// Nothing was sent, because there was no connection.
    NotSent(String),
    /// The client's own deadline passed.
    Deadline,
    /// The connection broke after something may have been sent.
    Broken(String),
    /// The node answered with an error.
    Status {
        /// The gRPC code (0 to 16).
        code: i32,
        /// The message, verbatim.
        message: String,
        /// True if the client's own gRPC stack made the error rather than the node, as far as can be told.
        local: bool,
    },
    /// The client itself does not know the result of the request, or it misbehaved.
    Indefinite {
        /// The closest cause.
        code: CauseCode,
        /// The client's message, or a description of its misbehavior.
        text: String,
    },
}

/// A request and its response in the store's own protocol, for the error about a client that has never worked.
#[derive(Clone, Debug, Default)]
#[doc(hidden)]
#[non_exhaustive]
pub struct Exchange {
    pub request: String,
    pub response: Option<String>,
    /// The likely remedy, if the operation did not succeed.
    pub advice: Option<String>,
    /// A reason to doubt an operation that succeeded, with the remedy.
    pub flaw: Option<String>,
    /// True for a read without the version that the client expects.
    pub lacks_version: bool,
}

/// A logical client, pinned to one node. It never retries.
pub trait Client: Send + 'static {
    /// Returns the node that the client is connected to.
    fn node(&self) -> NodeId;

    /// Returns the node that answered the last request, if the client followed a redirect to it.
    #[doc(hidden)]
    fn redirected_to(&self) -> Option<NodeId> {
        None
    }

    /// Returns the last exchange with the store, if the client can show it.
    #[doc(hidden)]
    fn last_exchange(&self) -> Option<Exchange> {
        None
    }

    /// Keeps a client that would follow the leader at its node.
    #[doc(hidden)]
    fn stay_at_node(&mut self) {}

    /// Makes sure that a connection is established. This is not an operation; the caller backs off and tries again.
    fn connect(&mut self, within: Duration) -> impl Future<Output = Result<(), Failure>> + Send;

    /// Sends one request on the established connection and waits for the response.
    fn call(&mut self, call: Call, within: Duration) -> impl Future<Output = Result<Response, Failure>> + Send;

    /// Sends one request that is not part of the key-value API. Clients that support none of them need not implement
    /// it.
    fn serve(
        &mut self,
        service: Service,
        within: Duration,
    ) -> impl Future<Output = Result<ServiceResponse, Failure>> + Send {
        let _ = (service, within);
        future::ready(Err(Failure::NotSent(
            "this client only supports key-value requests".to_owned(),
        )))
    }
}
