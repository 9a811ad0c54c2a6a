//! Goal: an alarm restricts every member until it is ended, and its entry never reaches a member that cannot apply it.
//! Method: three members, one of which reports an earlier version at first.

use std::time::Duration;

use openraft_rt_tokio::TokioRuntime;
use tribunal_env::AsyncRuntime as _;
use tribunal_proto::etcdserverpb::alarm_request::AlarmAction::{self, Activate, Deactivate, Get};
use tribunal_proto::etcdserverpb::{AlarmRequest, AlarmType, CompactionRequest, DefragmentRequest, DeleteRangeRequest};
use tribunal_store::kv::Kv;
use tribunal_store::service::{ApiError, Consensus as _, KvService, MaintenanceService};

use crate::group::{Group, Options, in_virtual_time};

const SHORT: Duration = Duration::from_secs(2);
const LONG: Duration = Duration::from_secs(30);

/// Returns the number of alarms in the response.
async fn alarm(
    group: &Group,
    place: usize,
    action: AlarmAction,
    kind: AlarmType,
    within: Duration,
) -> Result<usize, ApiError> {
    let request = AlarmRequest {
        action: action.into(),
        member_id: 0,
        alarm: kind.into(),
    };
    let service = MaintenanceService::new(group.nodes[place].clone());
    Ok(service.alarm(group.within(within), request).await?.alarms.len())
}

#[test]
fn alarm_restricts_all_members_until_disarmed() {
    TokioRuntime::new(2).block_on(async {
        let mut group = Group::of(3, Options::default());
        group.start_next(0).await;
        group.start_next(1).await;
        group.set_old(2, true);
        group.start_next(2).await;
        group.put(&group.nodes[0], LONG, "k", "v").await.expect("no alarm");
        let early = alarm(&group, 0, Activate, AlarmType::Nospace, SHORT).await;
        let early = early.expect_err("n3 cannot apply it").text;
        assert!(
            early.contains("member n3") && early.contains("without raised alarms"),
            "{early}"
        );
        assert_eq!(alarm(&group, 0, Deactivate, AlarmType::Nospace, LONG).await, Ok(0));
        group.set_old(2, false);
        group.restart(2).await;

        for (kind, error) in [
            (AlarmType::Nospace, ApiError::no_space()),
            (AlarmType::Corrupt, ApiError::corrupt()),
        ] {
            for _ in 0..2 {
                assert_eq!(alarm(&group, 0, Activate, kind, LONG).await, Ok(1));
            }
            for place in 0..3 {
                let node = &group.nodes[place];
                assert_eq!(group.put(node, LONG, "k", "w").await.map(drop), Err(error.clone()));
                group.get(node, LONG, "k").await.expect("reads go on");
                assert_eq!(alarm(&group, place, Get, AlarmType::None, LONG).await, Ok(1));
            }
            let delete = DeleteRangeRequest {
                key: "k".into(),
                ..DeleteRangeRequest::default()
            };
            let kv = KvService::new(group.nodes[1].clone());
            let deleted = kv.delete_range(group.within(LONG), delete).await;
            assert_eq!(deleted.is_ok(), kind == AlarmType::Nospace);

            // n1 may not have applied the delete yet, so encode and compare under one lock.
            group.nodes[0].with_state(|kv| {
                let saved = Kv::decode(kv.encode()).expect("a checkpoint");
                assert!(*kv == saved, "a snapshot keeps the alarm");
            });
            assert_eq!(alarm(&group, 2, Deactivate, kind, LONG).await, Ok(1));
            group.put(&group.nodes[1], LONG, "k", "v").await.expect("it has ended");
        }
    });
}

fn small_quota() -> Options {
    Options {
        quota_bytes: 25_000,
        ..Options::default()
    }
}

/// Overwrites a key through n2 until the quota rejects that.
async fn fill(group: &Group) {
    let value = "x".repeat(10_000);
    for _ in 0..3 {
        if let Err(error) = group.put(&group.nodes[1], LONG, "k", &value).await {
            return assert_eq!(error, ApiError::no_space());
        }
        group.get(&group.nodes[1], LONG, "k").await.expect("n2 applies the put");
    }
    panic!("the quota has no effect");
}

async fn compact(group: &Group) {
    group.get(&group.nodes[2], LONG, "k").await.expect("n3 is up to date");
    let request = CompactionRequest {
        revision: group.nodes[2].with_state(Kv::revision).0,
        physical: false,
    };
    let kv = KvService::new(group.nodes[2].clone());
    kv.compact(group.within(LONG), request).await.expect("compacts");
}

/// Restarts every member, from a snapshot or from its log.
async fn restart_all(group: &mut Group, from_snapshot: bool) {
    for place in 0..3 {
        group.get(&group.nodes[place], LONG, "k").await.expect("is up to date");
        if from_snapshot {
            let service = MaintenanceService::new(group.nodes[place].clone());
            let saved = service.defragment(group.within(LONG), DefragmentRequest {}).await;
            saved.expect("saves a snapshot");
        }
        group.restart(place).await;
    }
}

async fn assert_full(group: &Group, is_full: bool) {
    for (place, node) in group.nodes.iter().enumerate() {
        group.get(node, LONG, "k").await.expect("reads go on");
        let listed = alarm(group, place, Get, AlarmType::None, LONG).await;
        assert_eq!(listed, Ok(is_full.into()), "n{}", place + 1);
        let put = group.put(node, LONG, "small", "").await;
        assert_eq!(put.err(), is_full.then(ApiError::no_space), "n{}", place + 1);
    }
}

#[test]
fn quota_alarm_survives_restart_and_clears_on_compaction() {
    for from_snapshot in [false, true] {
        in_virtual_time(async {
            let mut group = Group::with(3, small_quota()).await;
            fill(&group).await;
            restart_all(&mut group, from_snapshot).await;
            assert_full(&group, true).await;
            compact(&group).await;
            assert_full(&group, false).await;
        });
    }
}

#[test]
fn compaction_does_not_clear_manually_raised_alarm() {
    in_virtual_time(async {
        let mut group = Group::with(3, small_quota()).await;
        for _ in 0..2 {
            group.put(&group.nodes[0], LONG, "k", "v").await.expect("fits");
        }
        let request = AlarmRequest {
            action: Activate.into(),
            member_id: group.nodes[1].id().0,
            alarm: AlarmType::Nospace.into(),
        };
        let service = MaintenanceService::new(group.nodes[1].clone());
        service.alarm(group.within(LONG), request).await.expect("is raised");
        restart_all(&mut group, true).await;
        compact(&group).await;
        assert_full(&group, true).await;
    });
}

#[test]
fn quota_alarm_is_replicated_only_once_all_members_support_it() {
    in_virtual_time(async {
        let mut group = Group::of(3, small_quota());
        group.set_old(2, true);
        for place in 0..3 {
            group.start_next(place).await;
        }
        // The test's old member runs this version, so it must not hear of the alarm: it would replicate it.
        group.withhold("member/no-space", group.nodes[2].id());
        fill(&group).await;
        assert!(group.nodes[0].lacks_space() && group.nodes[1].lacks_space());
        assert_eq!(
            alarm(&group, 2, Get, AlarmType::None, LONG).await,
            Ok(0),
            "there is no entry"
        );

        group.set_old(2, false);
        group.restart(2).await;
        TokioRuntime::sleep(SHORT).await;
        restart_all(&mut group, false).await;
        assert_full(&group, true).await;
    });
}
