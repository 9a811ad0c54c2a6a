//! Goal: this store answers like etcd, in every field, code and message.
//! Method: the same random requests, one after the other, to an etcd of one member and to this store's services on top
//! of a state machine. Only ids and terms may differ. Skipped, and reported so, if there is no etcd; then an error if
//! `TRIBUNAL_REQUIRE_PEERS` is set.
#![expect(clippy::disallowed_methods, reason = "waits for a real process to be ready")]

mod flags;

use crate::requests;
use std::fs::File;
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::pin::Pin;
use std::process::{Child, Command as Program, Stdio};
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::sleep;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use proptest::strategy::{Strategy as _, ValueTree as _};
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use tokio::sync::Notify;
use tonic::Streaming;
use tonic::body::Body;
use tonic::client::GrpcService;
use tonic::codegen::{Body as HttpBody, Bytes, StdError};
use tonic::transport::{Channel, Endpoint};
use tribunal_history::{LogIndex, MemberId, Revision, Term};
use tribunal_proto::etcdserverpb::kv_client::KvClient;
use tribunal_proto::etcdserverpb::lease_client::LeaseClient;
use tribunal_proto::etcdserverpb::request_op::Request as Op;
use tribunal_proto::etcdserverpb::response_op::Response;
use tribunal_proto::etcdserverpb::watch_client::WatchClient;
use tribunal_proto::etcdserverpb::watch_request::RequestUnion;
use tribunal_proto::etcdserverpb::{
    CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, LeaseGrantRequest, LeaseRevokeRequest,
    LeaseTimeToLiveRequest, PutRequest, PutResponse, RangeRequest, RangeResponse, ResponseHeader, TxnRequest,
    TxnResponse, WatchCreateRequest, WatchRequest, WatchResponse,
};
use tribunal_proto::mvccpb::Event;
use tribunal_proto::peer::Command;
use tribunal_store::api;
use tribunal_store::kv::Kv;
use tribunal_store::service::{ApiError, Applied, Barrier, Consensus, Context, MemberInfo, NodeStatus};

use crate::requests::Call;

/// Enough for several refusals of each kind; etcd needs a few milliseconds per request. `TRIBUNAL_REQUESTS` overrides
/// it.
const CALLS: usize = 2_000;

fn calls() -> usize {
    std::env::var("TRIBUNAL_REQUESTS").map_or(crate::support::cases(CALLS), |count| count.parse().expect("a number"))
}

#[test]
fn responses_match_etcd() {
    let Some(etcd) = Etcd::start() else { return };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    runtime.block_on(async {
        let mut theirs = KvClient::new(etcd.connect().await);
        let state = Single::default();
        let mut ours = KvClient::new(api::router(
            state.clone(),
            || Duration::ZERO,
            Default::default(),
            Default::default(),
        ));
        let rng = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
        let mut runner = TestRunner::new_with_rng(Config::default(), rng);
        let mut refused = 0;
        let mut other_error = 0;
        let calls = calls();
        for number in 0..calls {
            let newest = state.with_state(Kv::revision).0;
            let call = requests::call(newest + 1)
                .new_tree(&mut runner)
                .expect("a call")
                .current();
            if ends_etcd(&call) {
                continue;
            }
            let expected = etcd.comparable(&call, ask(&mut theirs, call.clone()).await);
            let found = etcd.comparable(&call, ask(&mut ours, call.clone()).await);
            // If there are two errors, etcd 3.4 reports that of a put first, wherever it is.
            if etcd.is_before(&[3, 5]) && found.is_err() && expected.is_err() {
                other_error += usize::from(found != expected);
            } else {
                assert_eq!(found, expected, "left is ours, right etcd's; call {number}: {call:?}");
            }
            refused += usize::from(found.is_err());
        }
        let revision = state.with_state(Kv::revision).0;
        eprintln!("{calls} calls, {refused} refused, revision {revision}");
        assert!(other_error <= calls / 100, "{other_error} refusals with another error");
        assert!(refused > calls / 50, "only {refused} refusals");
        assert!(revision > calls as i64 / 10, "only revision {revision}");
    });
}

/// Compares leases and watch events, for any key or range, from any revision on.
#[test]
fn watch_events_match_etcd() {
    let Some(etcd) = Etcd::start() else { return };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    runtime.block_on(async {
        let state = Single::default();
        let mut theirs = Clients::new(etcd.connect().await);
        let mut ours = Clients::new(api::router(
            state.clone(),
            || Duration::ZERO,
            Default::default(),
            Default::default(),
        ));
        let rng = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
        let mut runner = TestRunner::new_with_rng(Config::default(), rng);
        let mut events = 0;
        let mut canceled = 0;
        for round in 0..calls() * 3 / 100 {
            // Responses to a watch that has ended count against its connection.
            if round % 50 == 49 {
                theirs = Clients::new(etcd.connect().await);
            }
            let lease = [7, 8][round % 2];
            let answers = [
                ours.lease(lease, round % 6 > 1).await,
                theirs.lease(lease, round % 6 > 1).await,
            ];
            assert_eq!(
                answers[0], answers[1],
                "left is ours, right etcd's; lease {lease}, round {round}"
            );
            for _ in 0..15 {
                let newest = state.with_state(Kv::revision).0;
                let call = requests::call(newest + 1)
                    .new_tree(&mut runner)
                    .expect("a call")
                    .current();
                if ends_etcd(&call) {
                    continue;
                }
                // The order of two errors is compared elsewhere.
                let answers = [
                    etcd.comparable(&call, ask(&mut ours.kv, call.clone()).await),
                    etcd.comparable(&call, ask(&mut theirs.kv, call.clone()).await),
                ];
                assert!(
                    answers[0].as_ref().ok() == answers[1].as_ref().ok(),
                    "ours and etcd's: {answers:#?}\n{call:?}\n{}",
                    log_of(etcd.folder.path()).lines().last().unwrap_or_default()
                );
            }
            let (newest, compacted) = state.with_state(|kv| (kv.revision().0, kv.compacted()));
            let watch = requests::watch((compacted - 2).max(1), newest + 1);
            let watch = watch.new_tree(&mut runner).expect("a watch").current();
            // Before 3.5.16 a watch does not receive a delete at the compacted revision (etcd issue 18089).
            if etcd.is_before(&[3, 5]) && watch.start_revision == compacted {
                continue;
            }
            let streams = [ours.open(watch.clone()).await, theirs.open(watch.clone()).await];
            let [our_stream, their_stream] = streams;
            ours.mark(&watch.key).await;
            theirs.mark(&watch.key).await;
            let last = state.with_state(Kv::revision).0 - i64::from(watch.filters == [1]);
            let found = received(our_stream, last, "ours").await;
            let expected = received(their_stream, last, "etcd").await;
            assert_eq!(found, expected, "left is ours, right etcd's; {watch:?}");
            events += found.events.len();
            canceled += usize::from(found.compact_revision > 0);
        }
        eprintln!("{events} events, {canceled} watches that a compaction had overtaken");
        assert!(
            events > calls() / 10 && canceled > 0,
            "{events} events, {canceled} canceled"
        );
    });
}

/// The clients of one store.
struct Clients<T> {
    kv: KvClient<T>,
    lease: LeaseClient<T>,
    watch: WatchClient<T>,
}

impl<T> Clients<T>
where
    T: GrpcService<Body> + Clone,
    T::Error: Into<StdError>,
    T::ResponseBody: HttpBody<Data = Bytes> + Send + 'static,
    <T::ResponseBody as HttpBody>::Error: Into<StdError> + Send,
{
    fn new(channel: T) -> Self {
        Self {
            kv: KvClient::new(channel.clone()),
            lease: LeaseClient::new(channel.clone()),
            watch: WatchClient::new(channel),
        }
    }

    /// Grants or revokes a lease. Returns the answer, and the keys attached to the lease.
    async fn lease(&mut self, id: i64, grants: bool) -> (Result<(i64, i64), (i32, String)>, Vec<Bytes>) {
        let keys = self
            .lease
            .lease_time_to_live(LeaseTimeToLiveRequest { id, keys: true })
            .await;
        let mut keys = keys.expect("an answer").into_inner().keys;
        keys.sort();
        let answer = if grants {
            let granted = self.lease.lease_grant(LeaseGrantRequest { id, ttl: 600 }).await;
            granted.map(|granted| (granted.get_ref().id, granted.get_ref().ttl))
        } else {
            let revoked = self.lease.lease_revoke(LeaseRevokeRequest { id }).await;
            revoked.map(|revoked| (revoked.into_inner().header.expect("a header").revision, 0))
        };
        (
            answer.map_err(|status| (status.code() as i32, status.message().to_owned())),
            keys,
        )
    }

    /// Opens a watch. Returns the answer and the stream.
    async fn open(&mut self, create: WatchCreateRequest) -> (WatchResponse, Streaming<WatchResponse>) {
        let request = WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(create)),
        };
        let requests = stream::iter([request]).chain(stream::pending());
        let mut responses = self.watch.watch(requests).await.expect("a stream").into_inner();
        let created = responses.message().await.expect("no error").expect("no end");
        (created, responses)
    }

    /// Makes a put and a delete that mark the end of the compared events.
    async fn mark(&mut self, key: &Bytes) {
        let put = PutRequest {
            key: key.clone(),
            ..PutRequest::default()
        };
        self.kv.put(put).await.expect("a put");
        let delete = DeleteRangeRequest {
            key: key.clone(),
            ..DeleteRangeRequest::default()
        };
        self.kv.delete_range(delete).await.expect("a delete");
    }
}

/// Merges all responses of a watch up to a revision, or until it is cancelled, into one message.
async fn received(
    (created, mut responses): (WatchResponse, Streaming<WatchResponse>),
    last: i64,
    store: &str,
) -> WatchResponse {
    let mut all = WatchResponse {
        header: None,
        ..created
    };
    while !all.canceled && all.events.last().is_none_or(|event| revision_of(event) < last) {
        let next = tokio::time::timeout(Duration::from_secs(20), responses.message()).await;
        let next = next
            .unwrap_or_else(|_| panic!("{store}: nothing comes after {all:?}, up to {last}"))
            .expect("no error")
            .expect("no end");
        all = WatchResponse {
            header: None,
            created: all.created || next.created,
            canceled: next.canceled,
            compact_revision: next.compact_revision,
            cancel_reason: next.cancel_reason,
            events: [all.events, next.events].concat(),
            ..all
        };
    }
    // Newer versions add a text to the revision.
    if all.compact_revision > 0 {
        all.cancel_reason.clear();
    }
    all
}

/// Returns true for a transaction that may delete all keys from one on and then keep the value or lease of one of them.
/// etcd 3.4.23, 3.5.23 and 3.7.4 commit it, crash when they apply it, and crash again at each start.
fn ends_etcd(call: &Call) -> bool {
    fn has(txn: &TxnRequest, is_it: fn(&Op) -> bool) -> bool {
        let mut operations = txn.success.iter().chain(&txn.failure);
        operations.any(|operation| match &operation.request {
            Some(Op::RequestTxn(txn)) => has(txn, is_it),
            Some(request) => is_it(request),
            None => false,
        })
    }
    let keeps = |op: &Op| matches!(op, Op::RequestPut(put) if put.ignore_value || put.ignore_lease);
    let deletes_all = |op: &Op| matches!(op, Op::RequestDeleteRange(delete) if delete.range_end == b"\0"[..]);
    matches!(call, Call::Txn(txn) if has(txn, keeps) && has(txn, deletes_all))
}

fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

#[derive(Debug, PartialEq)]
enum Answer {
    Range(RangeResponse),
    Put(PutResponse),
    DeleteRange(DeleteRangeResponse),
    Txn(TxnResponse),
    Compact(CompactionResponse),
}

/// Sends a request, and drops from the answer what differs between clusters.
async fn ask<T>(client: &mut KvClient<T>, call: Call) -> Result<Answer, (i32, String)>
where
    T: GrpcService<Body>,
    T::Error: Into<StdError>,
    T::ResponseBody: HttpBody<Data = Bytes> + Send + 'static,
    <T::ResponseBody as HttpBody>::Error: Into<StdError> + Send,
{
    let answer = match call {
        Call::Range(request) => client
            .range(request)
            .await
            .map(|response| Answer::Range(response.into_inner())),
        Call::Put(request) => client
            .put(request)
            .await
            .map(|response| Answer::Put(response.into_inner())),
        Call::DeleteRange(request) => client
            .delete_range(request)
            .await
            .map(|response| Answer::DeleteRange(response.into_inner())),
        Call::Txn(request) => client
            .txn(request)
            .await
            .map(|response| Answer::Txn(response.into_inner())),
        Call::Compact(request) => client
            .compact(request)
            .await
            .map(|response| Answer::Compact(response.into_inner())),
    };
    let mut answer = answer.map_err(|status| (status.code() as i32, status.message().to_owned()))?;
    let header = match &mut answer {
        Answer::Range(response) => &mut response.header,
        Answer::Put(response) => &mut response.header,
        Answer::DeleteRange(response) => &mut response.header,
        Answer::Txn(response) => &mut response.header,
        Answer::Compact(response) => &mut response.header,
    };
    *header = header.map(|header| ResponseHeader {
        revision: header.revision,
        ..ResponseHeader::default()
    });
    Ok(answer)
}

/// A state machine whose commands are committed at once.
#[derive(Clone, Default)]
pub(crate) struct Single(Arc<Mutex<Kv>>, Arc<Notify>);

impl Consensus for Single {
    async fn propose(&self, _: Context, command: Command) -> Result<Applied, ApiError> {
        let reply = self.0.lock().expect("unpoisoned").apply(&command);
        self.1.notify_waiters();
        Ok(Applied {
            reply,
            term: Term(1),
            index: LogIndex(1),
        })
    }

    async fn read_barrier(&self, _: Context) -> Result<Barrier, ApiError> {
        Ok(Barrier {
            term: Term(1),
            index: LogIndex(1),
            read: 1,
        })
    }

    fn with_state<R>(&self, read: impl FnOnce(&Kv) -> R) -> R {
        read(&self.0.lock().expect("unpoisoned"))
    }

    async fn revised(&self, after: Revision) {
        loop {
            let changed = self.1.notified();
            if self.with_state(Kv::revision) > after {
                return;
            }
            changed.await;
        }
    }

    fn spawn(&self, task: Pin<Box<dyn Future<Output = ()> + Send>>) {
        tokio::spawn(task);
    }

    async fn lease_time_left(&self, _: Context, id: i64) -> Result<Option<i64>, ApiError> {
        Ok(self.with_state(|kv| kv.lease_ttl(id)))
    }

    fn status(&self) -> NodeStatus {
        let index = LogIndex(1);
        NodeStatus {
            cluster: 1,
            member: MemberId(1),
            leader: Some(MemberId(1)),
            term: Term(1),
            applied: index,
            committed: index,
            last: index,
            is_learner: false,
            size_bytes: 0,
        }
    }

    fn members(&self) -> Vec<MemberInfo> {
        Vec::new()
    }
}

/// An etcd of one member, killed when dropped.
pub(crate) struct Etcd {
    child: Child,
    command: Program,
    client_url: String,
    folder: tempfile::TempDir,
    /// The version: 3.5.1 is `[3, 5, 1]`.
    version: Vec<u32>,
}

impl Etcd {
    /// Starts the etcd that `TRIBUNAL_ETCD` names, or the one in `PATH`.
    pub(crate) fn start() -> Option<Self> {
        Self::start_with(&[])
    }

    fn start_with(flags: &[&str]) -> Option<Self> {
        Self::start_program(
            std::env::var("TRIBUNAL_ETCD").unwrap_or_else(|_| "etcd".to_owned()),
            flags,
        )
    }

    fn restart(&mut self) {
        self.child.kill().expect("our child");
        self.child.wait().expect("our child");
        self.child = self.command.spawn().expect("it started before");
    }

    /// Starts a release from the cache that `.ci/run` and `tribunal run --system etcd:VERSION` fill.
    pub(crate) fn start_release(version: &str) -> Option<Self> {
        Self::start_program(format!("{}/etcd", release_directory(version)), &[])
    }

    fn start_program(program: String, flags: &[&str]) -> Option<Self> {
        let folder = tempfile::tempdir().expect("a folder");
        let [client_url, peer_url] = [free_url(), free_url()];
        let log = File::create(folder.path().join("log")).expect("a log");
        let mut command = Program::new(&program);
        command
            .args(flags)
            .arg("--data-dir")
            .arg(folder.path().join("data"))
            .args([
                "--listen-client-urls",
                &client_url,
                "--advertise-client-urls",
                &client_url,
            ])
            .args([
                "--listen-peer-urls",
                &peer_url,
                "--initial-advertise-peer-urls",
                &peer_url,
            ])
            .args(["--initial-cluster", &format!("default={peer_url}")])
            .stdout(Stdio::null())
            .stderr(log);
        match command.spawn() {
            Ok(child) => Some(Self {
                child,
                command,
                client_url,
                folder,
                version: version(&program),
            }),
            Err(error) => {
                crate::support::skip(&format!("{program} does not start: {error}"));
                None
            }
        }
    }

    pub(crate) fn is_before(&self, version: &[u32]) -> bool {
        self.version[..] < *version
    }

    /// Drops what this version leaves out of an answer: from 3.7 on, ranges of keys only have no leases.
    fn comparable(&self, call: &Call, mut answer: Result<Answer, (i32, String)>) -> Result<Answer, (i32, String)> {
        if !self.is_before(&[3, 7]) {
            match (call, &mut answer) {
                (Call::Range(request), Ok(Answer::Range(response))) => drop_leases(request, response),
                (Call::Txn(request), Ok(Answer::Txn(response))) => drop_leases_within(request, response),
                _ => {}
            }
        }
        answer
    }

    pub(crate) async fn connect(&self) -> Channel {
        let endpoint = Endpoint::from_shared(self.client_url.clone()).expect("a URL");
        // Events that are not read yet come in short frames, which a connection bears in proportion to its window.
        let endpoint = endpoint.initial_connection_window_size(16 << 20);
        for _ in 0..600 {
            if let Ok(channel) = endpoint.connect().await {
                return channel;
            }
            sleep(Duration::from_millis(50));
        }
        panic!("etcd does not answer: {}", log_of(self.folder.path()));
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        // Nothing can be done about a child that cannot be killed.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn drop_leases(request: &RangeRequest, response: &mut RangeResponse) {
    if request.keys_only {
        response.kvs.iter_mut().for_each(|kv| kv.lease = 0);
    }
}

fn drop_leases_within(request: &TxnRequest, response: &mut TxnResponse) {
    let branch = if response.succeeded {
        &request.success
    } else {
        &request.failure
    };
    for (request, response) in branch.iter().zip(&mut response.responses) {
        match (&request.request, &mut response.response) {
            (Some(Op::RequestRange(request)), Some(Response::ResponseRange(response))) => {
                drop_leases(request, response)
            }
            (Some(Op::RequestTxn(request)), Some(Response::ResponseTxn(response))) => {
                drop_leases_within(request, response);
            }
            _ => {}
        }
    }
}

fn version(program: &str) -> Vec<u32> {
    let printed = Program::new(program).arg("--version").output().expect("it started");
    let printed = String::from_utf8_lossy(&printed.stdout).into_owned();
    let version = printed
        .lines()
        .next()
        .and_then(|line| line.strip_prefix("etcd Version: "));
    let numbers = version.unwrap_or_default().split(['.', '-']);
    numbers.map_while(|number| number.parse().ok()).collect()
}

fn release_directory(version: &str) -> String {
    let home = || format!("{}/.cache", std::env::var("HOME").unwrap_or_default());
    let cache = std::env::var("XDG_CACHE_HOME").unwrap_or_else(|_| home());
    format!("{cache}/tribunal-peers/{version}")
}

fn log_of(folder: &Path) -> String {
    std::fs::read_to_string(folder.join("log")).unwrap_or_default()
}

/// Returns a URL at which nobody listens. Each has an address of its own, so that no other test gets the same port.
pub(crate) fn free_url() -> String {
    static GIVEN: AtomicU8 = AtomicU8::new(0);
    let address = Ipv4Addr::new(127, 0, 9, 1 + GIVEN.fetch_add(1, Ordering::Relaxed));
    let listener = TcpListener::bind((address, 0)).expect("a port");
    format!("http://{}", listener.local_addr().expect("an address"))
}
