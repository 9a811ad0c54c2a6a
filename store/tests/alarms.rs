//! Goal: an alarm that a client raises restricts every member until it is ended, and never reaches a member that cannot
//! apply it.
//! Method: three members, one of which reports an earlier version at first.

use std::time::Duration;

use openraft_rt_tokio::TokioRuntime;
use tribunal_env::AsyncRuntime as _;
use tribunal_proto::etcdserverpb::alarm_request::AlarmAction::{self, Activate, Deactivate, Get};
use tribunal_proto::etcdserverpb::{AlarmRequest, AlarmType, DeleteRangeRequest};
use tribunal_store::kv::Kv;
use tribunal_store::service::{ApiError, Consensus as _, KvService, MaintenanceService};

use crate::group::{Group, Options};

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
fn a_raised_alarm_restricts_all_members_until_it_is_ended() {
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

            let saved = Kv::decode(group.nodes[0].with_state(Kv::encode)).expect("a checkpoint");
            assert!(
                group.nodes[0].with_state(|kv| *kv == saved),
                "a snapshot keeps the alarm"
            );
            assert_eq!(alarm(&group, 2, Deactivate, kind, LONG).await, Ok(1));
            group.put(&group.nodes[1], LONG, "k", "v").await.expect("it has ended");
        }
    });
}
