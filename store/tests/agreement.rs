//! Goal: members that answer agree, whatever was done to their folders; the others stop and say how to recover.
//! Method: whole members in one process, whose disks are copied, emptied and restored.

#![expect(clippy::disallowed_methods, reason = "members in one process run in real time")]

use std::time::Duration;

use crate::group::{Cut, Group, NEVER, Options};
use crate::support::MemoryDisk;
use openraft_rt_tokio::TokioRuntime;
use tribunal_env::AsyncRuntime as _;
use tribunal_proto::etcdserverpb as pb;
use tribunal_proto::etcdserverpb::request_op::Request as Op;
use tribunal_store::Defect;
use tribunal_store::service::{Consensus as _, KvService, MaintenanceService};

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

fn copy(disk: &MemoryDisk) -> MemoryDisk {
    disk.left(|_, bytes| Some(bytes))
}

/// Puts keys, and repeats each until it is acknowledged: a write that was under way when its leader ended is lost.
async fn put(group: &Group, through: usize, keys: std::ops::Range<usize>) {
    for key in keys {
        let key = format!("k{key}");
        while group.put(&group.nodes[through], LONG, &key, "v").await.is_err() {
            assert!(
                !group.nodes[through].has_refused(),
                "{}",
                group.nodes[through].failed().await
            );
        }
    }
}

async fn has(group: &Group, through: usize, key: usize) -> bool {
    loop {
        if let Ok(read) = group.get(&group.nodes[through], LONG, &format!("k{key}")).await {
            return read.is_some();
        }
    }
}

/// Starts a member and returns its refusal to take part, either at its start or after it has heard of the others.
async fn refusal(group: &mut Group, place: usize, disk: MemoryDisk) -> String {
    match group.revive(place, disk).await {
        Err(error) => error.to_string(),
        Ok(()) => group.nodes[place].failed().await,
    }
}

#[track_caller]
fn names_the_way_back(why: &str) {
    for command in ["etcdctl member remove", "etcdctl member add", "--force-new-cluster"] {
        assert!(why.contains(command), "{why}");
    }
}

/// Each member is copied in turn, with writes in between; then all folders are lost and replaced by the copies.
#[test]
fn member_stops_if_majority_was_restored_from_older_copy() {
    block_on(async {
        for purges in [false, true] {
            let options = Options {
                snapshot_count: if purges { 7 } else { 1_000_000 },
                entries_kept: 2,
                ..quick()
            };
            let mut group = Group::with(3, options).await;
            // A copy from before the founding would wait for all others.
            put(&group, 0, 200..201).await;
            let mut copies = Vec::new();
            for place in 0..3 {
                let left = group.kill(place).await;
                copies.push(copy(&left));
                group.revive(place, left).await.expect("starts");
                put(&group, place, 20 * place..20 * (place + 1)).await;
                for node in 0..3 {
                    assert!(has(&group, node, 20 * place).await);
                }
            }
            for place in 0..3 {
                group.kill(place).await;
            }
            let last = copies.pop().expect("three");
            for (place, copy) in copies.into_iter().enumerate() {
                group.revive(place, copy).await.expect("agrees with itself");
            }
            put(&group, 0, 100..110).await;
            // The third member knows a later term, and would be elected by Raft's rules alone.
            let why = refusal(&mut group, 2, last).await;
            names_the_way_back(&why);
            assert!(!group.nodes[2].has_begun() || group.nodes[2].has_refused(), "{why}");
            for place in 0..2 {
                assert!(has(&group, place, 109).await && !has(&group, place, 39).await);
            }
        }
    });
}

/// The leader's first append reveals the divergence while the member still waits for the responses to its handshakes.
#[test]
fn late_handshake_does_not_undo_refusal() {
    crate::group::in_virtual_time(async {
        let election = Duration::from_secs(2);
        let mut group = Group::with(3, Options { election, ..quick() }).await;
        put(&group, 0, 0..1).await;
        TokioRuntime::sleep(election).await;
        let copies = [group.copy_disk(0), group.copy_disk(1)];
        put(&group, 2, 1..10).await;

        let ahead = group.kill(2).await;
        for place in 0..2 {
            group.kill(place).await;
        }
        for (place, copy) in copies.into_iter().enumerate() {
            group.revive(place, copy).await.expect("starts");
        }
        put(&group, 0, 100..101).await;

        let handshake = election * 9 / 10;
        group.delay("member/introduce", handshake);
        group.revive(2, ahead).await.expect("starts");
        let refused = TokioRuntime::timeout(handshake / 2, group.nodes[2].failed()).await;
        names_the_way_back(&refused.expect("refuses during the handshakes"));

        // Another append would make it refuse again.
        group.cut(group.nodes[2].id(), Cut::Refused);
        TokioRuntime::sleep(election).await;
        assert!(group.nodes[2].has_refused());
    });
}

/// Two members restart with empty folders while the third is down, and found the cluster anew. The third one's data can
/// be recovered.
#[test]
fn member_of_recreated_cluster_keeps_old_data_and_stops() {
    block_on(async {
        let mut group = Group::with(3, quick()).await;
        put(&group, 0, 0..19).await;
        // A read would not show that the third has written the entry: it may apply one that only the others have.
        group.kill(1).await;
        put(&group, 0, 19..20).await;
        let whole = group.kill(2).await;
        group.kill(0).await;
        for place in 0..2 {
            group.revive(place, MemoryDisk::default()).await.expect("starts");
        }
        put(&group, 0, 100..101).await;
        let why = refusal(&mut group, 2, copy(&whole)).await;
        names_the_way_back(&why);
        assert!(has(&group, 1, 100).await && !has(&group, 0, 19).await);

        for place in 0..3 {
            group.kill(place).await;
        }
        group.options.forces_new_cluster = true;
        group.revive(2, whole).await.expect("goes on alone");
        assert!(has(&group, 2, 19).await && !has(&group, 2, 100).await);
        let alone = group.nodes[2].members();
        assert_eq!(
            alone.iter().map(|member| member.id).collect::<Vec<_>>(),
            [group.nodes[2].id()]
        );
        put(&group, 2, 200..210).await;

        // The flag has no effect any more, and no other member is needed from here on.
        let left = group.kill(2).await;
        group.options.forces_new_cluster = false;
        group.revive(2, left).await.expect("starts");
        assert!(has(&group, 2, 209).await && has(&group, 2, 0).await);
    });
}

#[test]
fn former_leader_stops_if_its_term_gets_another_leader() {
    let why = (0..20)
        .find_map(|_| refusal_after_repeated_term())
        .expect("a repeated term");
    names_the_way_back(&why);
    assert!(why.contains("both led term"), "{why}");
}

/// Returns `None` if a split vote made the restored members end up in another term.
fn refusal_after_repeated_term() -> Option<String> {
    crate::group::in_virtual_time(async {
        let mut group = Group::with(3, quick()).await;
        put(&group, 0, 0..1).await;

        // No member restarts after these copies, so no handshake reveals their age.
        TokioRuntime::sleep(Duration::from_secs(1)).await;
        let copies: Vec<_> = (0..3).map(|place| group.copy_disk(place)).collect();
        group.leader().await.leave().await;
        put(&group, 0, 1..2).await;
        let leader = group.leader().await;
        let term = leader.status().term;
        let former = group
            .nodes
            .iter()
            .position(|node| node.id() == leader.id())
            .expect("a member");
        let disk = group.kill(former).await;

        let others = [(former + 1) % 3, (former + 2) % 3];
        for place in others {
            group.kill(place).await;
        }
        for place in others {
            group.revive(place, copy(&copies[place])).await.expect("starts");
        }
        put(&group, others[0], 100..101).await;
        if group.nodes[others[0]].status().term != term {
            return None;
        }
        Some(refusal(&mut group, former, disk).await)
    })
}

/// Log and identity are older copies, but the snapshot beside them is not.
#[test]
fn rejects_log_older_than_snapshot() {
    block_on(async {
        let options = Options {
            snapshot_count: 10,
            entries_kept: 2,
            ..quick()
        };
        let mut group = Group::with(1, options).await;
        put(&group, 0, 0..15).await;
        let old = group.kill(0).await;
        group.revive(0, copy(&old)).await.expect("starts");
        put(&group, 0, 15..48).await;
        let snapshot = group.nodes[0].defragment(group.within(LONG)).await;
        snapshot.expect("makes a snapshot");
        let new = group.kill(0).await;
        let mixed = old.left(|path, bytes| (!path.starts_with("snap/")).then_some(bytes));
        for path in new.paths().into_iter().filter(|path| path.starts_with("snap/")) {
            mixed.put(&path, new.content(&path));
        }
        let refused = group.revive(0, mixed).await.map_err(|error| error.to_string());
        let why = refused.expect_err("acknowledged writes are missing");
        assert!(why.contains("older copy") && why.contains("put a whole copy"), "{why}");
        group.revive(0, new).await.expect("the whole folder is served");
        assert!(has(&group, 0, 47).await);
    });
}

/// One member applies what the others refuse (a planted defect). It raises the alarm, names the revision, and stops.
#[test]
fn diverged_member_raises_corrupt_alarm() {
    block_on(async {
        let mut group = Group::of(3, quick());
        group.start_next(0).await;
        // Only n1 stands for election: a leader with a planted defect does not compare members.
        group.options.election = NEVER;
        group.start_next(1).await;
        group.options.defects = [Defect::RefusedByOneMember].into();
        group.start_next(2).await;
        group.elect(0).await;
        put(&group, 0, 0..3).await;
        let before = group
            .get(&group.nodes[0], LONG, "k2")
            .await
            .expect("reads")
            .expect("is there")
            .1;
        let unreadable = pb::RangeRequest {
            key: "k0".into(),
            revision: before + 100,
            ..pb::RangeRequest::default()
        };
        let write = pb::PutRequest {
            key: "k0".into(),
            value: "by one".into(),
            ..pb::PutRequest::default()
        };
        let txn = pb::TxnRequest {
            success: [Op::RequestPut(write), Op::RequestRange(unreadable)]
                .map(|request| pb::RequestOp { request: Some(request) })
                .into(),
            ..pb::TxnRequest::default()
        };
        let refused = KvService::new(group.nodes[0].clone())
            .txn(group.within(LONG), txn)
            .await;
        refused.expect_err("a future revision");
        let why = group.nodes[2].failed().await;
        // The others must not need another comparison to learn of it: the leader might not live so long.
        group.withhold("member/compare", group.nodes[1].id());
        let since = format!("since revision {} ", before + 1);
        assert!(
            why.contains("CORRUPT") && why.contains(&since) && why.contains("etcdctl member remove"),
            "{why}"
        );
        for place in 0..2 {
            while group.nodes[place].corrupt_members() != [group.nodes[2].id()] {
                TokioRuntime::sleep(Duration::from_millis(10)).await;
            }
            assert!(has(&group, place, 0).await);
        }
        group.heal();
        let disarm = pb::AlarmRequest {
            action: pb::alarm_request::AlarmAction::Deactivate as i32,
            member_id: group.nodes[2].id().0,
            alarm: pb::AlarmType::Corrupt as i32,
        };
        group.kill(2).await;
        let service = MaintenanceService::new(group.nodes[0].clone());
        let ended = service.alarm(group.within(LONG), disarm).await.expect("is served");
        assert_eq!(ended.alarms.len(), 1);
        // A comparison that was under way may raise it once more.
        while group.nodes[..2].iter().any(|node| !node.corrupt_members().is_empty()) {
            service.alarm(group.within(LONG), disarm).await.expect("is served");
        }
    });
}

/// A leader that leaves transfers leadership before it ends.
#[test]
fn departing_leader_transfers_leadership() {
    crate::group::in_virtual_time(async {
        // No election timeout can pass during this test.
        let election = Duration::from_secs(20);
        let group = Group::with(3, Options { election, ..quick() }).await;
        let before = group.leader().await;
        put(&group, 0, 0..3).await;
        before.leave().await;
        let after = group.leader().await;
        assert_ne!(after.id(), before.id());
        assert_eq!(after.status().term.0, before.status().term.0.max(2));
        put(&group, 0, 3..6).await;
    });
}
