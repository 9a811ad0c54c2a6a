//! Goal: whatever a client sends, every member can apply the proposed commands, and goes on.
//! Method: whole members in one process, encoded requests, and restarts in between.

#![expect(clippy::disallowed_methods, reason = "members in one process run in real time")]

use std::time::Duration;

use bytes::Bytes;
use openraft_rt_tokio::TokioRuntime;
use proptest::strategy::{Strategy as _, ValueTree as _};
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use prost::Message;
use tribunal_env::AsyncRuntime as _;
use tribunal_history::LogIndex;
use tribunal_proto::etcdserverpb as pb;
use tribunal_proto::etcdserverpb::request_op::Request as Op;
use tribunal_proto::peer::{Command, command};
use tribunal_store::service::validate::TXN_DEPTH_MAX;
use tribunal_store::service::{ApiError, MaintenanceService, dispatch, method};
use tribunal_store::wal::{self, Entry, Position, Wal};

use crate::group::{Group, Options, at_last};
use crate::requests::{self, Call};
use crate::support::{MemoryDisk, MemoryEnv};

/// Timeout of requests that must succeed.
const LONG: Duration = Duration::from_secs(60);

fn block_on<T>(future: impl Future<Output = T>) -> T {
    TokioRuntime::new(2).block_on(async {
        let ended = tokio::time::timeout(4 * LONG, future).await;
        ended.expect("ends in time")
    })
}

fn quick() -> Options {
    Options {
        election: Duration::from_millis(100),
        ..Options::default()
    }
}

fn operation(request: Op) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

fn put(key: &str, value: &str) -> pb::PutRequest {
    pb::PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        ..pb::PutRequest::default()
    }
}

/// Returns `depth` nested transactions; the innermost one puts `value` and reads it.
fn nested(depth: usize, value: &str) -> pb::TxnRequest {
    let read = pb::RangeRequest {
        key: "k".into(),
        ..pb::RangeRequest::default()
    };
    let mut txn = pb::TxnRequest {
        success: vec![
            operation(Op::RequestPut(put("k", value))),
            operation(Op::RequestRange(read)),
        ],
        ..pb::TxnRequest::default()
    };
    for _ in 1..depth {
        txn = pb::TxnRequest {
            success: vec![operation(Op::RequestTxn(txn))],
            ..pb::TxnRequest::default()
        };
    }
    txn
}

/// Sends a request and decodes the answer, as a client does.
async fn ask<A: Message + Default>(
    group: &Group,
    place: usize,
    method: &str,
    request: &impl Message,
) -> Result<A, ApiError> {
    let message = request.encode_to_vec().into();
    let answer = dispatch(&group.nodes[place], group.within(LONG), method, message).await?;
    Ok(A::decode(answer).expect("a client can read the answer"))
}

#[test]
fn deeply_nested_transactions_are_applied_or_rejected() {
    block_on(async {
        for count in [1, 3] {
            let mut group = Group::with(count, quick()).await;
            let mut last = None;
            for depth in [1, 2, 24, 48, 49, 50, 51, 52, 99, 100, 101, 128, 200] {
                let through = depth % count;
                let value = depth.to_string();
                let txn = nested(depth, &value);
                let send = || ask::<pb::TxnResponse>(&group, through, method::TXN, &txn);
                if depth <= TXN_DEPTH_MAX {
                    at_last(send).await;
                    last = Some(value);
                } else {
                    assert_eq!(send().await, Err(ApiError::too_many_operations()), "depth {depth}");
                }
                group.restart((depth + 1) % count).await;
                for node in &group.nodes {
                    let read = group.get(node, LONG, "k").await.expect("is served");
                    assert_eq!(read.map(|(value, _)| value), last, "{count} members, depth {depth}");
                }
            }
        }
    });
}

/// Adds an entry to a log as the version wrote it that did not decode its proposals.
async fn append_undecodable(disk: &MemoryDisk) {
    let env = MemoryEnv::on(disk.clone());
    let (wal, image) = Wal::open(&env, wal::Settings::default()).await.expect("opens");
    let last = image.last.expect("the log has entries");
    let command = Command {
        operation: 7,
        request: Some(command::Request::Txn(nested(TXN_DEPTH_MAX + 1, "never"))),
        ..Command::default()
    };
    let mut payload = vec![1];
    command.encode(&mut payload).expect("encodes");
    assert!(Command::decode(&payload[1..]).is_err(), "nobody can decode it");
    let index = LogIndex(last.index.0 + 1);
    let position = Position {
        index,
        term: last.term,
        chain: wal::chain(last.chain, last.term, index, &payload),
    };
    let (sender, written) = tokio::sync::oneshot::channel();
    let payload = Bytes::from(payload);
    let done = Box::new(move |result| drop(sender.send(result)));
    wal.append(vec![Entry { position, payload }], done).await;
    written.await.expect("answered").expect("is written");
    wal.committed(index, last.term).await;
    let (sender, written) = tokio::sync::oneshot::channel();
    wal.flush(Box::new(move |result| drop(sender.send(result)))).await;
    written.await.expect("answered").expect("is written");
}

#[test]
fn cluster_restarts_despite_log_entry_without_command() {
    block_on(async {
        for count in [1, 3] {
            let mut group = Group::steady(count, quick()).await;
            let leader = group.leader().await;
            group.put(&leader, LONG, "k", "before").await.expect("writes");
            for node in &group.nodes {
                // Afterwards all logs are equal, and stay so.
                group.get(node, LONG, "k").await.expect("is served");
            }
            group.options = quick();
            let mut disks = Vec::new();
            for place in 0..count {
                disks.push(group.kill(place).await);
            }
            for (place, disk) in disks.into_iter().enumerate() {
                append_undecodable(&disk).await;
                group.revive(place, disk).await.expect("starts");
            }
            for node in &group.nodes {
                let read = group.get(node, LONG, "k").await.expect("is served");
                assert_eq!(read.map(|(value, _)| value).as_deref(), Some("before"));
            }
        }
    });
}

/// Returns `count` ranges over everything, in transactions of a hundred that are nested in one that writes.
fn ranges(count: usize) -> pb::TxnRequest {
    let all = pb::RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        ..pb::RangeRequest::default()
    };
    let hundred = pb::TxnRequest {
        success: vec![operation(Op::RequestRange(all)); 100],
        ..pb::TxnRequest::default()
    };
    let parts = |count: usize| (0..count).map(|_| operation(Op::RequestTxn(hundred.clone()))).collect();
    let parts: Vec<pb::RequestOp> = parts(count / 100);
    // Nested transactions share one limit with the enclosing ones.
    let groups = parts.chunks(20).map(|part| {
        operation(Op::RequestTxn(pb::TxnRequest {
            success: part.to_vec(),
            ..pb::TxnRequest::default()
        }))
    });
    pb::TxnRequest {
        success: groups
            .take(7)
            .chain([operation(Op::RequestPut(put("written", "x")))])
            .collect(),
        ..pb::TxnRequest::default()
    }
}

#[test]
fn rejects_oversized_request_before_proposing() {
    block_on(async {
        let group = Group::with(
            1,
            Options {
                quota_bytes: 4 << 20,
                ..quick()
            },
        )
        .await;
        let long = "x".repeat(1 << 20);
        for key in ["a", "b", "c"] {
            let answer: Result<pb::PutResponse, _> = ask(&group, 0, method::PUT, &put(key, &long)).await;
            answer.expect("there is room");
        }
        let refused: Result<pb::TxnResponse, _> = ask(&group, 0, method::TXN, &ranges(100)).await;
        assert_eq!(refused, Err(ApiError::too_large()), "300 MiB");
        assert_eq!(group.get(&group.nodes[0], LONG, "written").await, Ok(None));

        // Deletes need no room; a compaction frees some.
        let full: Result<pb::PutResponse, _> = ask(&group, 0, method::PUT, &put("a", &long)).await;
        assert_eq!(full, Err(ApiError::no_space()));
        let service = MaintenanceService::new(group.nodes[0].clone());
        let alarms = || async {
            let listed = service.alarm(group.within(LONG), pb::AlarmRequest::default()).await;
            let listed = listed.expect("is served").alarms.into_iter();
            listed.map(|alarm| (alarm.member_id, alarm.alarm())).collect::<Vec<_>>()
        };
        assert_eq!(alarms().await, [(group.nodes[0].id().0, pb::AlarmType::Nospace)]);
        let delete = pb::DeleteRangeRequest {
            key: "a".into(),
            range_end: "z".into(),
            prev_kv: false,
        };
        let deleted: pb::DeleteRangeResponse = ask(&group, 0, method::DELETE_RANGE, &delete).await.expect("deletes");
        assert_eq!(deleted.deleted, 3);
        let revision = deleted.header.expect("a header").revision;
        let compact = pb::CompactionRequest {
            revision,
            physical: false,
        };
        let compacted: Result<pb::CompactionResponse, _> = ask(&group, 0, method::COMPACT, &compact).await;
        compacted.expect("compacts");
        assert_eq!(alarms().await, []);
        let answer: Result<pb::PutResponse, _> = ask(&group, 0, method::PUT, &put("a", &long)).await;
        answer.expect("there is room again");
    });
}

/// Any request that a client may send: the usual ones, and some that are deeply nested, wide or long.
fn any_call() -> impl proptest::strategy::Strategy<Value = Call> {
    use proptest::prelude::*;
    prop_oneof![
        8 => requests::call(40),
        1 => (1..220_usize).prop_map(|depth| Call::Txn(nested(depth, "deep"))),
        1 => (1..30_usize).prop_map(|hundreds| Call::Txn(ranges(100 * hundreds))),
        1 => (0..2_000_000_usize).prop_map(|length| Call::Put(put("a", &"x".repeat(length)))),
    ]
}

#[test]
fn random_requests_never_crash_member() {
    block_on(async {
        let mut group = Group::with(
            3,
            Options {
                snapshot_count: 50,
                entries_kept: 10,
                ..quick()
            },
        )
        .await;
        let rng = TestRng::from_seed(RngAlgorithm::ChaCha, &[7; 32]);
        let mut runner = TestRunner::new_with_rng(Config::default(), rng);
        for number in 0..200 {
            let call = any_call().new_tree(&mut runner).expect("a request").current();
            let place = number % 3;
            // Whatever the answer is, it must arrive and be readable.
            match call {
                Call::Range(request) => drop(ask::<pb::RangeResponse>(&group, place, method::RANGE, &request).await),
                Call::Put(request) => drop(ask::<pb::PutResponse>(&group, place, method::PUT, &request).await),
                Call::DeleteRange(request) => {
                    drop(ask::<pb::DeleteRangeResponse>(&group, place, method::DELETE_RANGE, &request).await);
                }
                Call::Txn(request) => drop(ask::<pb::TxnResponse>(&group, place, method::TXN, &request).await),
                Call::Compact(request) => {
                    drop(ask::<pb::CompactionResponse>(&group, place, method::COMPACT, &request).await);
                }
            }
            if number % 50 == 49 {
                group.restart((number / 50) % 3).await;
            }
        }
        let leader = group.leader().await;
        at_last(|| group.put(&leader, LONG, "k", "last")).await;
        for node in &group.nodes {
            let read = group.get(node, LONG, "k").await.expect("is served");
            assert_eq!(read.map(|(value, _)| value).as_deref(), Some("last"));
        }
    });
}
