//! Clients over gRPC.
//!
//! Each client has one connection to one node. If its node has no member, or one without a vote, the client connects to
//! the next node that has one until its own does, as etcd's clients use another endpoint. After anything but a response
//! it drops the connection, so that the next operation uses a new one. Errors of tonic are mapped to what is known:
//! dialling failed, so nothing was sent; our own deadline passed; the connection broke; or there is a status, either
//! from the node or made by our own stack. Only the last two cannot always be told apart, and for writes
//! [`tribunal_workload::classify()`] does not rely on it.
//!
//! If a node dies while a connection is idle, tonic notices at the next request and dials once more before it sends.
//! This is not a retry: nothing has been sent, and nothing will be if dialling fails.

use std::collections::BTreeMap;
use std::error::Error;
use std::future::{Future, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

use tokio::time::error::Elapsed;
use tonic::metadata::{MetadataKey, MetadataValue};
use tonic::transport::{Channel, Endpoint};
use tonic::{ConnectError, Request, Status, TimeoutExpired};
use tribunal_history::NodeId;
use tribunal_proto::etcdserverpb::kv_client::KvClient;
use tribunal_proto::etcdserverpb::lease_client::LeaseClient;
use tribunal_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use tribunal_proto::v3lockpb::lock_client::LockClient;
use tribunal_workload::watch::listen;
use tribunal_workload::{Call, Client, Failure, Response, Service, ServiceResponse, WatchRequests};

use tribunal_world::operator::Membership;

use crate::support::env::ToolEnv;

mod watch;

use crate::hosts::network::ClientPartitions;
use watch::GrpcWatchStream;

/// Metadata key of the operation's number, a decimal number unique in the run; bundled nodes include it in their
/// evidence.
pub(crate) const OPERATION_METADATA: &str = "tribunal-operation";

/// Maximum size of a decoded response. A write whose response is too long did happen, so the limit is far above any
/// response to a workload's requests.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// A client of one node.
#[derive(Debug)]
pub struct TonicClient {
    node: NodeId,
    endpoint: Endpoint,
    connection: Option<Channel>,
    operations: Arc<AtomicU64>,
    moves: Option<Failover>,
    cuts: ClientPartitions,
}

/// The nodes to which a client can move if its own has no member.
#[derive(Clone, Debug)]
struct Failover {
    home: NodeId,
    membership: Arc<Membership>,
    endpoints: BTreeMap<NodeId, Endpoint>,
}

/// Bytes that a node may send before a client reads them. In proportion to them a connection bears short frames, and a watch
/// of many events consists of these; beyond that it is closed.
const WINDOW_BYTES: u32 = 16 << 20;

fn endpoint(url: String) -> Result<Endpoint, tonic::transport::Error> {
    Ok(Endpoint::from_shared(url)?.initial_connection_window_size(WINDOW_BYTES))
}

impl TonicClient {
    /// Creates a client of `node`, which serves at `url` (`http://HOST:PORT`), not connected yet. `operations` counts
    /// the operations of the run; all clients share it.
    pub fn new(node: NodeId, url: &str, operations: Arc<AtomicU64>) -> Result<Self, tonic::transport::Error> {
        Ok(Self {
            node,
            endpoint: endpoint(url.to_owned())?,
            connection: None,
            operations,
            moves: None,
            cuts: ClientPartitions::default(),
        })
    }

    /// Returns the client, subject to these cuts.
    pub(crate) fn with_partitions(self, cuts: ClientPartitions) -> Self {
        Self { cuts, ..self }
    }

    /// Returns the client, able to move among the nodes at `urls` while its own has no voting member.
    ///
    /// # Errors
    /// Returns an error if a URL is invalid.
    pub(crate) fn moving(
        mut self,
        membership: Arc<Membership>,
        urls: impl IntoIterator<Item = (NodeId, String)>,
    ) -> Result<Self, tonic::transport::Error> {
        let endpoint = |(node, url)| Ok((node, endpoint(url)?));
        self.moves = Some(Failover {
            home: self.node,
            membership,
            endpoints: urls.into_iter().map(endpoint).collect::<Result<_, _>>()?,
        });
        Ok(self)
    }

    /// Moves to the node that serves this client, and closes the connection to the previous one.
    fn fail_over(&mut self) {
        let Some(moves) = &self.moves else { return };
        let Some(node) = moves.membership.voter_from(moves.home) else {
            return;
        };
        if node != self.node
            && let Some(endpoint) = moves.endpoints.get(&node)
        {
            self.node = node;
            self.endpoint = endpoint.clone();
            self.connection = None;
        }
    }

    fn build_request<T>(&self, message: T, within: Duration) -> Request<T> {
        let mut request = Request::new(message);
        request.set_timeout(within);
        // Numbers start at 1: to a node 0 means that the operation has no number.
        let operation = 1 + self.operations.fetch_add(1, Ordering::Relaxed);
        request.metadata_mut().insert(
            MetadataKey::from_static(OPERATION_METADATA),
            MetadataValue::from(operation),
        );
        request
    }

    /// Takes the connection, so that it is dropped if the call is abandoned or fails.
    fn take_connection(&mut self) -> Result<Channel, Failure> {
        let connection = self.connection.take();
        connection.ok_or_else(|| Failure::NotSent("there is no connection".to_owned()))
    }

    /// Returns the result of a request, and keeps the connection if it still works.
    fn finish_request<T>(
        &mut self,
        channel: Channel,
        answer: Result<Result<Result<T, Status>, CaughtPanic>, Elapsed>,
    ) -> Result<T, Failure> {
        match answer {
            Ok(Ok(Ok(response))) => {
                self.connection = Some(channel);
                Ok(response)
            }
            Ok(Ok(Err(status))) => {
                let failure = status_to_failure(&status);
                // A node that answers with an error of its own is still connected.
                if matches!(failure, Failure::Status { local: false, .. }) {
                    self.connection = Some(channel);
                }
                Err(failure)
            }
            Ok(Err(CaughtPanic)) => Err(Failure::Broken("the gRPC library panicked on the response".to_owned())),
            Err(_) => Err(Failure::Deadline),
        }
    }

    async fn send(&self, channel: &Channel, call: Call, within: Duration) -> Result<Response, Status> {
        let mut kv = KvClient::new(channel.clone()).max_decoding_message_size(ANSWER_BYTES_MAX);
        match call {
            Call::Range(message) => {
                let answer = kv.range(self.build_request(message, within)).await?;
                Ok(Response::Range(answer.into_inner()))
            }
            Call::Put(message) => {
                let answer = kv.put(self.build_request(message, within)).await?;
                Ok(Response::Put(answer.into_inner()))
            }
            Call::DeleteRange(message) => {
                let answer = kv.delete_range(self.build_request(message, within)).await?;
                Ok(Response::DeleteRange(answer.into_inner()))
            }
            Call::Txn(message) => {
                let answer = kv.txn(self.build_request(message, within)).await?;
                Ok(Response::Txn(answer.into_inner()))
            }
            _ => Err(Status::unimplemented(
                "the etcd client does not support the message protocol",
            )),
        }
    }

    async fn send_service(
        &self,
        channel: &Channel,
        service: Service,
        within: Duration,
    ) -> Result<ServiceResponse, Status> {
        let mut maintenance = MaintenanceClient::new(channel.clone());
        let mut lease = LeaseClient::new(channel.clone());
        match service {
            Service::Compact(message) => {
                let answer = KvClient::new(channel.clone())
                    .compact(self.build_request(message, within))
                    .await?;
                Ok(ServiceResponse::Compact(answer.into_inner()))
            }
            Service::Defragment(message) => {
                let answer = maintenance.defragment(self.build_request(message, within)).await?;
                Ok(ServiceResponse::Defragment(answer.into_inner()))
            }
            Service::Status(message) => {
                let answer = maintenance.status(self.build_request(message, within)).await?;
                Ok(ServiceResponse::Status(answer.into_inner()))
            }
            Service::HashKv(message) => {
                let answer = maintenance.hash_kv(self.build_request(message, within)).await?;
                Ok(ServiceResponse::HashKv(answer.into_inner()))
            }
            Service::LeaseGrant(message) => {
                let answer = lease.lease_grant(self.build_request(message, within)).await?;
                Ok(ServiceResponse::LeaseGrant(answer.into_inner()))
            }
            Service::LeaseRevoke(message) => {
                let answer = lease.lease_revoke(self.build_request(message, within)).await?;
                Ok(ServiceResponse::LeaseRevoke(answer.into_inner()))
            }
            Service::LeaseKeepAlive(message) => {
                // One request on a stream of its own; there are no further renewals on it.
                let request = futures_util::stream::iter([message]);
                let mut answers = lease
                    .lease_keep_alive(self.build_request(request, within))
                    .await?
                    .into_inner();
                let answer = answers.message().await?;
                answer
                    .map(ServiceResponse::LeaseKeepAlive)
                    .ok_or_else(|| Status::internal("Missing response message."))
            }
            Service::Lock(message) => {
                let answer = LockClient::new(channel.clone())
                    .lock(self.build_request(message, within))
                    .await?;
                Ok(ServiceResponse::Lock(answer.into_inner()))
            }
            Service::Unlock(message) => {
                let answer = LockClient::new(channel.clone())
                    .unlock(self.build_request(message, within))
                    .await?;
                Ok(ServiceResponse::Unlock(answer.into_inner()))
            }
            other => Err(Status::unimplemented(format!(
                "{other:?} is not supported by this client"
            ))),
        }
    }

    /// Watches on a stream of the connection, which is kept if the stream did not break.
    async fn watch(&mut self, mut watching: WatchRequests, within: Duration) -> Result<ServiceResponse, Failure> {
        let channel = self.take_connection()?;
        watching.listens = watching.listens.min(within);
        let mut stream = GrpcWatchStream::new(channel.clone());
        let watched = listen(&ToolEnv::new(0), &mut stream, watching).await?;
        if watched.broken.is_none() {
            self.connection = Some(channel);
        }
        Ok(ServiceResponse::Watch(watched))
    }
}

impl Client for TonicClient {
    fn node(&self) -> NodeId {
        self.node
    }

    async fn connect(&mut self, within: Duration) -> Result<(), Failure> {
        self.fail_over();
        if self.connection.is_some() {
            return Ok(());
        }
        // The limit also applies to dialling again after the connection broke while idle.
        let endpoint = self.endpoint.clone().connect_timeout(within);
        let cuts = self.cuts.clone();
        let node = self.node;
        let connector = tower::service_fn(move |uri| cuts.clone().connect(node, uri));
        match tokio::time::timeout(within, endpoint.connect_with_connector(connector)).await {
            Ok(Ok(channel)) => {
                self.connection = Some(channel);
                Ok(())
            }
            Ok(Err(error)) => Err(Failure::NotSent(format_error_chain(&error))),
            Err(_) => Err(Failure::NotSent(format!(
                "no connection within {} ms",
                within.as_millis()
            ))),
        }
    }

    async fn call(&mut self, call: Call, within: Duration) -> Result<Response, Failure> {
        let channel = self.take_connection()?;
        let answer = tokio::time::timeout(within, catch_panics(self.send(&channel, call, within))).await;
        self.finish_request(channel, answer)
    }

    async fn serve(&mut self, service: Service, within: Duration) -> Result<ServiceResponse, Failure> {
        let service = match service {
            Service::Watch(watching) => return self.watch(watching, within).await,
            service => service,
        };
        let channel = self.take_connection()?;
        let answer = tokio::time::timeout(within, catch_panics(self.send_service(&channel, service, within))).await;
        self.finish_request(channel, answer)
    }
}

/// Converts the status of a failed request.
pub(crate) fn status_to_failure(status: &Status) -> Failure {
    // tonic keeps the source of every status that it makes from an error; a status in a response has none.
    if let Some(source) = status.source() {
        let reasons = || std::iter::successors(Some(source), |reason| (*reason).source());
        // This error only comes from dialling, before anything is sent.
        if reasons().any(|reason| reason.is::<ConnectError>()) {
            return Failure::NotSent(format_error_chain(source));
        }
        if reasons().any(|reason| reason.is::<TimeoutExpired>()) {
            return Failure::Deadline;
        }
        return Failure::Broken(format_error_chain(source));
    }
    Failure::Status {
        code: status.code() as i32,
        message: status.message().to_owned(),
        local: MADE_HERE.iter().any(|start| status.message().starts_with(start)),
    }
}

/// Prefixes of the statuses that tonic 0.14 makes from a response that it cannot decode, or that has no status of its
/// own (`codec/decode.rs`, `client/grpc.rs`, `status.rs`). They have no source.
const MADE_HERE: [&str; 7] = [
    "Error, decoded message length too large",
    "Error decompressing",
    "protocol error: ",
    "failed to decode Protobuf message",
    "Missing response message.",
    "Unexpected EOF decoding stream.",
    "grpc-status header missing",
];

/// Formats an error and its sources in one line.
fn format_error_chain(error: &(dyn Error + 'static)) -> String {
    let mut texts: Vec<String> = Vec::new();
    for error in std::iter::successors(Some(error), |error| (*error).source()) {
        let text = error.to_string();
        if texts.last() != Some(&text) {
            texts.push(text);
        }
    }
    texts.join(": ")
}

/// The error for a panic that a node's response caused in a library.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct CaughtPanic;

/// Awaits `future` and catches its panics: tonic panics on a malformed `grpc-status-details-bin`, and no response of a
/// node may end the run. The future is dropped afterwards, so an inconsistent state is never seen.
pub(crate) async fn catch_panics<F: Future>(future: F) -> Result<F::Output, CaughtPanic> {
    let mut future = pin!(future);
    poll_fn(|context| {
        let polled = catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(context)));
        polled.map_or(Poll::Ready(Err(CaughtPanic)), |poll| poll.map(Ok))
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::io;
    use std::net::SocketAddr;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;
    use tribunal_proto::etcdserverpb as pb;
    use tribunal_proto::etcdserverpb::kv_server::{Kv, KvServer};

    use super::*;

    /// Far longer than anything on this machine takes; no test waits for it.
    const LONG: Duration = Duration::from_secs(60);

    /// A node whose behaviour the key of a put selects.
    struct ScriptedNode;

    #[tonic::async_trait]
    impl Kv for ScriptedNode {
        type RangeStreamStream = tonic::codegen::BoxStream<pb::RangeStreamResponse>;

        async fn range_stream(
            &self,
            _request: Request<pb::RangeRequest>,
        ) -> Result<tonic::Response<Self::RangeStreamStream>, Status> {
            Err(Status::unimplemented("not here"))
        }

        async fn range(
            &self,
            request: Request<pb::RangeRequest>,
        ) -> Result<tonic::Response<pb::RangeResponse>, Status> {
            let operation = request.metadata().get(OPERATION_METADATA).cloned();
            let limit = request.metadata().contains_key("grpc-timeout");
            Ok(tonic::Response::new(pb::RangeResponse {
                count: operation
                    .filter(|_| limit)
                    .and_then(|operation| operation.to_str().ok()?.parse().ok())
                    .unwrap_or(-1),
                ..pb::RangeResponse::default()
            }))
        }

        async fn put(&self, request: Request<pb::PutRequest>) -> Result<tonic::Response<pb::PutResponse>, Status> {
            match &request.get_ref().key[..] {
                b"refuse" => Err(Status::resource_exhausted("etcdserver: too many requests")),
                b"hang" => std::future::pending().await,
                b"long" => Ok(tonic::Response::new(pb::PutResponse {
                    prev_kv: Some(tribunal_proto::mvccpb::KeyValue {
                        value: vec![0; ANSWER_BYTES_MAX].into(),
                        ..Default::default()
                    }),
                    ..pb::PutResponse::default()
                })),
                _ => Ok(tonic::Response::new(pb::PutResponse::default())),
            }
        }

        async fn delete_range(
            &self,
            _request: Request<pb::DeleteRangeRequest>,
        ) -> Result<tonic::Response<pb::DeleteRangeResponse>, Status> {
            Ok(tonic::Response::new(pb::DeleteRangeResponse::default()))
        }

        async fn txn(&self, _request: Request<pb::TxnRequest>) -> Result<tonic::Response<pb::TxnResponse>, Status> {
            Ok(tonic::Response::new(pb::TxnResponse::default()))
        }

        async fn compact(
            &self,
            _request: Request<pb::CompactionRequest>,
        ) -> Result<tonic::Response<pb::CompactionResponse>, Status> {
            Err(Status::unimplemented("not here"))
        }
    }

    async fn serve() -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound");
        let incoming = tonic::transport::server::TcpIncoming::from(listener);
        tokio::spawn(
            tonic::transport::Server::builder()
                .add_service(KvServer::new(ScriptedNode).max_encoding_message_size(usize::MAX))
                .serve_with_incoming(incoming),
        );
        address
    }

    fn client(address: SocketAddr) -> TonicClient {
        TonicClient::new(NodeId(1), &format!("http://{address}"), Arc::default()).expect("a good URL")
    }

    async fn connected(address: SocketAddr) -> TonicClient {
        let mut client = client(address);
        client.connect(LONG).await.expect("connects");
        client
    }

    fn put(key: &'static str) -> Call {
        Call::Put(pb::PutRequest {
            key: key.into(),
            ..pb::PutRequest::default()
        })
    }

    fn range() -> Call {
        Call::Range(pb::RangeRequest::default())
    }

    #[tokio::test]
    async fn calls_return_responses_and_have_unique_operation_ids() {
        let mut client = connected(serve().await).await;
        // 0 means none.
        for number in 1..=3 {
            let Ok(Response::Range(answer)) = client.call(range(), LONG).await else {
                panic!("no answer");
            };
            assert_eq!(answer.count, number, "the number arrives, and so does the deadline");
        }
        let txn = client.call(Call::Txn(pb::TxnRequest::default()), LONG).await;
        assert_eq!(txn, Ok(Response::Txn(pb::TxnResponse::default())));
        let delete = client
            .call(Call::DeleteRange(pb::DeleteRangeRequest::default()), LONG)
            .await;
        assert_eq!(delete, Ok(Response::DeleteRange(pb::DeleteRangeResponse::default())));
    }

    #[tokio::test]
    async fn server_error_is_verbatim_and_keeps_connection() {
        let mut client = connected(serve().await).await;
        let refused = Failure::Status {
            code: 8,
            message: "etcdserver: too many requests".to_owned(),
            local: false,
        };
        assert_eq!(client.call(put("refuse"), LONG).await, Err(refused));
        assert!(client.call(range(), LONG).await.is_ok(), "no connecting in between");
    }

    #[tokio::test]
    async fn oversized_response_is_a_client_side_error() {
        let mut client = connected(serve().await).await;
        let Err(Failure::Status { code, message, local }) = client.call(put("long"), LONG).await else {
            panic!("decoded");
        };
        assert!((code, local) == (11, true), "{code} {message}");
        assert!(message.contains("decoded message length too large"), "{message}");
    }

    #[tokio::test]
    async fn timeout_drops_connection() {
        let mut client = connected(serve().await).await;
        let answer = client.call(put("hang"), Duration::from_millis(50)).await;
        assert_eq!(answer, Err(Failure::Deadline));
        let unconnected = client.call(range(), LONG).await;
        assert_eq!(unconnected, Err(Failure::NotSent("there is no connection".to_owned())));
        client.connect(LONG).await.expect("dials anew");
        assert!(client.call(range(), LONG).await.is_ok());
    }

    #[tokio::test]
    async fn refused_connection_is_reported_as_not_sent() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound");
        drop(listener);
        let refused = client(address).connect(LONG).await;
        let Err(Failure::NotSent(why)) = &refused else {
            panic!("{refused:?}");
        };
        assert!(why.contains("refused"), "{why}");
    }

    /// The node dies after it has read the request, so it may have executed it.
    #[tokio::test]
    async fn broken_connection_is_indeterminate() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound");
        let node = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await?;
            read_until(&mut stream, b"refuse").await?;
            drop((stream, listener));
            io::Result::Ok(())
        });
        let mut client = connected(address).await;
        let answer = client.call(put("refuse"), LONG).await;
        node.await.expect("no panic").expect("the request arrived");
        assert_matches!(answer, Err(Failure::Broken(_)));
    }

    /// The node died while the client was idle, and has not been restarted.
    #[tokio::test]
    async fn connection_broken_while_idle_gives_no_definite_response() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound");
        let (mut client, accepted) = tokio::join!(connected(address), listener.accept());
        drop((accepted, listener));
        let answer = client.call(put("x"), LONG).await;
        assert_matches!(answer, Err(Failure::NotSent(_) | Failure::Broken(_)));
        assert!(
            client.connect(LONG).await.is_err(),
            "the connection is dropped, and nobody is there"
        );
    }

    #[tokio::test]
    async fn non_http2_server_fails_call_without_panic() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound");
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let _ = stream.write_all(b"220 mail.example ESMTP\r\n").await;
            }
        });
        let mut client = client(address);
        let answer = match client.connect(LONG).await {
            Ok(()) => client.call(put("x"), LONG).await.map(|_| ()),
            Err(failure) => Err(failure),
        };
        assert_matches!(answer, Err(Failure::NotSent(_) | Failure::Broken(_)));
    }

    #[tokio::test]
    async fn library_panic_is_reported_as_broken_call() {
        let panicking = async {
            assert!(std::hint::black_box(false), "malformed");
        };
        assert_eq!(catch_panics(panicking).await, Err(CaughtPanic));
        assert_eq!(catch_panics(async { 7 }).await, Ok(7));
    }

    #[test]
    fn rejects_invalid_url() {
        assert!(TonicClient::new(NodeId(1), "http://[", Arc::default()).is_err());
    }

    async fn read_until(stream: &mut tokio::net::TcpStream, what: &[u8]) -> io::Result<()> {
        let mut read = Vec::new();
        while !read.windows(what.len()).any(|window| window == what) {
            if stream.read_buf(&mut read).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(())
    }
}
