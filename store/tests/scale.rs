//! Large requests leave room for other requests, and memory and disk follow the live data.

use std::pin::{Pin, pin};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{FutureExt as _, Stream, StreamExt as _, stream};
use http_body_util::BodyExt as _;
use openraft_rt_tokio::TokioRuntime;
use tokio::sync::mpsc;
use tokio_test::block_on;
use tower::ServiceExt as _;
use tribunal_env::AsyncRuntime as _;
use tribunal_proto::etcdserverpb as pb;
use tribunal_proto::etcdserverpb::alarm_request::AlarmAction;
use tribunal_proto::etcdserverpb::kv_client::KvClient;
use tribunal_proto::etcdserverpb::request_op::Request as Op;
use tribunal_proto::etcdserverpb::watch_request::RequestUnion;
use tribunal_store::api;
use tribunal_store::consensus::Node;
use tribunal_store::service::{
    ApiError, Consensus as _, Context, KvService, MaintenanceService, WatchService, WatchSettings,
};

use crate::group::{Group, MemberEnv, Options};

const LONG: Duration = Duration::from_secs(60);
const MEBIBYTE: usize = 1 << 20;
const KEYS: i64 = 12_000;

type Member = Node<MemberEnv>;

async fn until(what: &str, holds: impl Fn() -> bool + Sync) {
    let held = async {
        while !holds() {
            TokioRuntime::sleep(Duration::from_millis(5)).await;
        }
    };
    assert!(TokioRuntime::timeout(LONG, held).await.is_ok(), "never: {what}");
}

/// Puts [`KEYS`] keys that begin with `k`.
async fn fill(node: &Member) {
    let put = |number: i64| pb::RequestOp {
        request: Some(Op::RequestPut(pb::PutRequest {
            key: format!("k{number:05}").into(),
            ..pb::PutRequest::default()
        })),
    };
    for first in (0..KEYS).step_by(100) {
        let request = pb::TxnRequest {
            success: (first..first + 100).map(put).collect(),
            ..pb::TxnRequest::default()
        };
        KvService::new(node.clone())
            .txn(Context::default(), request)
            .await
            .expect("puts");
    }
}

fn all_keys() -> pb::RangeRequest {
    pb::RangeRequest {
        key: "k".into(),
        range_end: "l".into(),
        serializable: true,
        ..pb::RangeRequest::default()
    }
}

async fn delete_all(node: &Member) {
    let request = pb::DeleteRangeRequest {
        key: "k".into(),
        range_end: "l".into(),
        prev_kv: false,
    };
    KvService::new(node.clone())
        .delete_range(Context::default(), request)
        .await
        .expect("deletes");
}

async fn compact(node: &Member, physical: bool) {
    let revision = node.with_state(|kv| kv.revision().0);
    let request = pb::CompactionRequest { revision, physical };
    KvService::new(node.clone())
        .compact(Context::default(), request)
        .await
        .expect("compacts");
}

async fn status(node: &Member) -> pb::StatusResponse {
    let service = MaintenanceService::new(node.clone());
    service
        .status(Context::default(), pb::StatusRequest {})
        .await
        .expect("is served")
}

#[test]
fn large_reads_do_not_block_writes() {
    block_on(async {
        let group = Group::steady(1, Options::default()).await;
        let node = &group.nodes[0];
        fill(node).await;
        let kv = KvService::new(node.clone());
        let maintenance = MaintenanceService::new(node.clone());
        let in_txn = pb::TxnRequest {
            success: vec![pb::RequestOp {
                request: Some(Op::RequestRange(all_keys())),
            }],
            ..pb::TxnRequest::default()
        };
        let expected = node.with_state(|kv| (kv.range(&all_keys()), kv.read_txn(&in_txn), kv.hash(0)));
        let mut range = pin!(kv.range(Context::default(), all_keys()));
        let mut txn = pin!(kv.txn(Context::default(), in_txn));
        let mut hash = pin!(maintenance.hash_kv(Context::default(), pb::HashKvRequest::default()));
        assert!(range.as_mut().now_or_never().is_none());
        assert!(txn.as_mut().now_or_never().is_none());
        assert!(hash.as_mut().now_or_never().is_none());

        delete_all(node).await;
        group.put(node, LONG, "k", "").await.expect("puts");
        compact(node, false).await;

        assert!(range.await.expect("reads").kvs == expected.0.expect("reads").kvs);
        assert!(txn.await.expect("reads").responses == expected.1.expect("reads").responses);
        assert_eq!(hash.await.expect("hashes").hash, expected.2.expect("hashes").hash);
        // No further request is needed to free the compacted versions.
        until("the memory is freed", || node.with_state(|kv| kv.size_bytes()) < 1_000).await;
    });
}

#[test]
fn large_responses_are_built_on_another_thread() {
    block_on(async {
        let group = Group::steady(1, Options::default()).await;
        let node = &group.nodes[0];
        fill(node).await;
        let routes = api::router(node.clone(), || Duration::ZERO, Default::default(), Default::default());
        let mut client = KvClient::new(routes.clone());
        let few = pb::RangeRequest {
            limit: 10,
            ..all_keys()
        };
        client.range(few).await.expect("reads");
        assert_eq!(group.take_offloads(), 0);

        let response = client.range(all_keys()).await.expect("reads").into_inner();
        assert_eq!((response.count, response.kvs.len() as i64), (KEYS, KEYS));
        assert_eq!(group.take_offloads(), 2, "joining the slices, and encoding");

        let body = axum::body::Body::from(r#"{"key":"aw==","range_end":"bA=="}"#);
        let request = axum::http::Request::post("/v3/kv/range").body(body).expect("a request");
        let response = routes.oneshot(request).await.expect("is served");
        let json = response.into_body().collect().await.expect("is whole").to_bytes();
        assert!(json.ends_with(format!(r#""count":"{KEYS}"}}"#).as_bytes()));
        assert_eq!(group.take_offloads(), 3, "also converting to JSON");

        let service = MaintenanceService::new(node.clone());
        service
            .snapshot(Context::default(), pb::SnapshotRequest {})
            .await
            .expect("exports");
        assert_eq!(group.take_offloads(), 1, "laying out the database");
    });
}

#[test]
fn a_physical_compaction_responds_after_the_memory_is_freed() {
    block_on(async {
        let group = Group::steady(1, Options::default()).await;
        let node = &group.nodes[0];
        fill(node).await;
        delete_all(node).await;
        group.put(node, LONG, "k", "").await.expect("puts");
        compact(node, true).await;
        assert!(node.with_state(|kv| kv.size_bytes()) < 1_000);
    });
}

#[test]
fn overwrites_with_compaction_leave_a_bounded_log() {
    block_on(async {
        let mut group = Group::steady(3, Options::default()).await;
        let leader = group.nodes[0].clone();
        // A dead follower must not hold back the log.
        let disk = group.kill(2).await;
        let value = "x".repeat(MEBIBYTE / 4);
        for _ in 0..8 {
            for _ in 0..6 {
                group.put(&leader, LONG, "k", &value).await.expect("puts");
            }
            compact(&leader, false).await;
        }
        // 12 MiB were written, in far fewer entries than `snapshot_count` and `entries_kept`.
        for place in 0..2 {
            until("the disk shrinks", || group.disk_bytes(place) < 5 * MEBIBYTE).await;
        }
        let status = status(&leader).await;
        assert!((value.len()..value.len() + 5_000).contains(&(status.db_size_in_use as usize)));
        assert!((status.db_size_in_use..3 * MEBIBYTE as i64).contains(&status.db_size));

        group.revive(2, disk).await.expect("starts");
        let digest = |node: &Member| node.with_state(|kv| kv.digest());
        until("the follower catches up", || digest(&group.nodes[2]) == digest(&leader)).await;
    });
}

#[test]
fn the_database_size_shrinks_with_compaction_and_defragmentation() {
    block_on(async {
        let group = Group::steady(1, Options::default()).await;
        let node = &group.nodes[0];
        let sizes = || status(node).map(|status| (status.db_size / 100_000, status.db_size_in_use / 100_000));
        let service = MaintenanceService::new(node.clone());
        let defragment = || service.defragment(Context::default(), pb::DefragmentRequest {});
        assert!(status(node).await.db_size > 0, "etcdctl divides by it");
        for _ in 0..5 {
            group.put(node, LONG, "k", &"x".repeat(100_000)).await.expect("puts");
        }
        defragment().await.expect("defragments");
        assert_eq!(sizes().await, (5, 5));
        compact(node, true).await;
        assert_eq!(sizes().await, (5, 1));
        defragment().await.expect("defragments");
        assert_eq!(sizes().await, (1, 1));
    });
}

#[test]
fn quota_alarm_blocks_puts_on_all_members_until_cleared() {
    block_on(async {
        let options = Options {
            quota_bytes: 250_000,
            ..Options::default()
        };
        let group = Group::steady(3, options).await;
        let leader = &group.nodes[0];
        let follower = &group.nodes[1];
        let value = "x".repeat(100_000);
        let alarm = |node: &Member, action: AlarmAction| {
            let service = MaintenanceService::new(node.clone());
            let request = pb::AlarmRequest {
                action: action as i32,
                ..pb::AlarmRequest::default()
            };
            async move {
                service
                    .alarm(Context::default(), request)
                    .await
                    .expect("is served")
                    .alarms
            }
        };
        let raised = [pb::AlarmMember {
            member_id: leader.id().0,
            alarm: pb::AlarmType::Nospace as i32,
        }];
        for _ in 0..2 {
            group.put(leader, LONG, "k", &value).await.expect("fits");
        }
        assert_eq!(group.put(leader, LONG, "k", &value).await, Err(ApiError::no_space()));
        let full = status(leader).await;
        assert!(full.db_size < full.db_size_quota && full.db_size_quota == 250_000);
        for node in &group.nodes {
            assert_eq!(alarm(node, AlarmAction::Get).await, raised);
            assert_eq!(group.put(node, LONG, "small", "").await, Err(ApiError::no_space()));
        }

        assert_eq!(alarm(follower, AlarmAction::Deactivate).await, raised);
        group.put(leader, LONG, "small", "").await.expect("fits");
        assert_eq!(group.put(leader, LONG, "k", &value).await, Err(ApiError::no_space()));

        compact(leader, false).await;
        until("the alarm ends", || group.nodes.iter().all(|node| !node.lacks_space())).await;
        group.put(follower, LONG, "k", &value).await.expect("fits");
    });
}

#[test]
fn members_with_different_quotas_apply_the_same_entries() {
    block_on(async {
        let mut group = Group::steady(3, Options::default()).await;
        group.options.quota_bytes = 10_000;
        group.restart(2).await;
        let leader = &group.nodes[0];
        let small = &group.nodes[2];
        group.put(leader, LONG, "k", &"x".repeat(100_000)).await.expect("fits");
        let digest = |node: &Member| node.with_state(|kv| kv.digest());
        until("the entry is applied", || digest(small) == digest(leader)).await;
        assert_eq!(group.put(small, LONG, "k", "").await, Err(ApiError::no_space()));
    });
}

type Responses = Pin<Box<dyn Stream<Item = Result<pb::WatchResponse, ApiError>>>>;

/// Opens a stream with one watch of a prefix, and waits until the stream is idle.
async fn watch(
    node: &Member,
    prefix: u8,
    progress_period: Duration,
) -> (mpsc::UnboundedSender<RequestUnion>, Responses) {
    let (requests, mut receiver) = mpsc::unbounded_channel();
    let sent = stream::poll_fn(move |context| receiver.poll_recv(context)).map(|request| {
        Ok::<_, ()>(pb::WatchRequest {
            request_union: Some(request),
        })
    });
    let settings = WatchSettings {
        progress_period,
        ..WatchSettings::default()
    };
    let mut responses: Responses = Box::pin(WatchService::new(node.clone()).watch(sent, settings));
    let create = pb::WatchCreateRequest {
        key: Bytes::from(vec![prefix]),
        range_end: Bytes::from(vec![prefix + 1]),
        progress_notify: true,
        ..pb::WatchCreateRequest::default()
    };
    requests.send(RequestUnion::CreateRequest(create)).expect("is open");
    assert!(next(&mut responses).await.created);
    while responses.next().now_or_never().is_some() {}
    (requests, responses)
}

async fn next(responses: &mut Responses) -> pb::WatchResponse {
    responses.next().await.expect("is open").expect("a response")
}

#[test]
fn a_periodic_progress_notification_has_the_current_revision() {
    block_on(async {
        let group = Group::steady(1, Options::default()).await;
        let node = &group.nodes[0];
        let (_requests, mut responses) = watch(node, b'w', Duration::from_millis(20)).await;
        let revision = group.put(node, LONG, "other", "").await.expect("puts");
        let progress = next(&mut responses).await;
        assert_eq!(
            (progress.header.expect("a header").revision, progress.events),
            (revision, vec![])
        );
    });
}

#[test]
fn progress_request_after_compaction_keeps_idle_watch_open() {
    block_on(async {
        let group = Group::steady(1, Options::default()).await;
        let node = &group.nodes[0];
        let (requests, mut responses) = watch(node, b'w', 10 * LONG).await;
        let mut revision = 0;
        for _ in 0..5 {
            revision = group.put(node, LONG, "other", "").await.expect("puts");
        }
        compact(node, true).await;
        let request = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
        requests.send(request).expect("is open");
        let progress = next(&mut responses).await;
        assert_eq!(
            (progress.canceled, progress.header.expect("a header").revision),
            (false, revision)
        );
    });
}

#[test]
fn watch_delivers_large_revision_in_one_response() {
    block_on(async {
        let group = Group::steady(1, Options::default()).await;
        let node = &group.nodes[0];
        fill(node).await;
        let (requests, mut responses) = watch(node, b'k', 10 * LONG).await;
        delete_all(node).await;
        // This makes the stream read at once, whether or not it was woken yet.
        let request = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
        requests.send(request).expect("is open");
        let mut pauses = 0;
        let response = loop {
            match responses.next().now_or_never() {
                Some(response) => break response.expect("is open").expect("a response"),
                None => pauses += 1,
            }
            assert!(pauses < KEYS, "the stream makes no progress");
        };
        assert!(pauses >= 5, "{pauses} pauses");
        let keys = response.events.into_iter().map(|event| event.kv.expect("a key").key);
        assert!(keys.eq((0..KEYS).map(|number| Bytes::from(format!("k{number:05}")))));
    });
}
