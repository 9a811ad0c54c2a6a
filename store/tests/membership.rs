//! Membership changes: they behave as in etcd's Cluster API, and lose no written data.

#![expect(clippy::disallowed_methods, reason = "members in one process run in real time")]

use std::time::Duration;

use crate::group::{Cut, Group, Options, at_last, in_virtual_time};
use openraft_rt_tokio::TokioRuntime;
use tribunal_env::AsyncRuntime as _;
use tribunal_history::MemberId;
use tribunal_proto::etcdserverpb as pb;
use tribunal_store::consensus::REMOVED;
use tribunal_store::service::{ApiError, ClusterService, Consensus as _, Context, MaintenanceService};

/// Timeout of requests that must succeed.
const LONG: Duration = Duration::from_secs(60);

fn block_on<T>(future: impl Future<Output = T>) -> T {
    TokioRuntime::new(2).block_on(async {
        let ended = tokio::time::timeout(LONG, future).await;
        ended.expect("ends in time")
    })
}

async fn members(count: usize) -> Group {
    let options = Options {
        snapshot_count: 15,
        entries_kept: 3,
        ..Options::default()
    };
    Group::with(count, options).await
}

async fn write_and_read(group: &Group, round: usize) {
    for (number, node) in group.nodes.iter().enumerate() {
        let value = format!("{round}-{number}");
        at_last(|| group.put(node, LONG, "k", &value)).await;
        for reader in &group.nodes {
            let read = at_last(|| group.get(reader, LONG, "k")).await;
            assert_eq!(read.map(|(value, _)| value), Some(value.clone()));
        }
    }
}

/// From one member to five and back to one; some of the removed ones lead. New members get their first entries by
/// snapshot, and their votes automatically.
#[test]
fn a_cluster_grows_and_shrinks() {
    block_on(async {
        let mut group = members(1).await;
        for round in 0..20 {
            let leader = group.leader().await;
            group
                .put(&leader, LONG, "before", &round.to_string())
                .await
                .expect("writes");
        }
        for number in 2..=5 {
            let leader = group.leader().await;
            let added = at_last(|| group.add(&leader, number, false)).await;
            group.join(number, &added).await;
            while group.voters().await < number {
                TokioRuntime::sleep(Duration::from_millis(20)).await;
            }
            write_and_read(&group, number).await;
        }
        assert!(group.calls("raft/snapshot-install") > 0);
        let mut round = 10;
        while group.nodes.len() > 1 {
            round += 1;
            let leader = group.leader().await;
            // Removes the leader and another member in turn.
            let other = group.nodes.iter().find(|node| node.id() != leader.id()).expect("two");
            let goes = if round % 2 == 0 { other.id() } else { leader.id() };
            let through = if round % 3 == 0 { other.clone() } else { leader.clone() };
            at_last(|| group.remove(&through, goes)).await;
            let gone = group.take(goes).await;
            assert_eq!(gone.failed().await, REMOVED);
            group.cut(goes, Cut::Refused);
            gone.stop().await;
            write_and_read(&group, round).await;
        }
        let leader = group.leader().await;
        assert_eq!(
            group.remove(&leader, leader.id()).await,
            Err(ApiError::not_enough_started()),
            "the last one stays"
        );
        let read = group.get(&leader, LONG, "before").await.expect("reads");
        assert_eq!(read.map(|(value, _)| value).as_deref(), Some("19"));
    });
}

/// A learner serves no reads and has no vote. It gets one only on request, and only when it has caught up.
#[test]
fn a_learner_is_promoted_when_it_has_caught_up() {
    block_on(async {
        let mut group = members(3).await;
        let leader = group.leader().await;
        write_and_read(&group, 1).await;
        let promote = |id: u64| {
            let request = pb::MemberPromoteRequest { id };
            let service = ClusterService::new(leader.clone());
            async move { service.member_promote(Context::default(), request).await.map(drop) }
        };
        let added = at_last(|| group.add(&leader, 4, true)).await;
        let id = added.member.as_ref().expect("a member").id;
        assert!(
            added
                .member
                .as_ref()
                .is_some_and(|member| member.is_learner && member.name.is_empty())
        );
        assert_eq!(promote(id).await, Err(ApiError::learner_not_ready()));
        assert_eq!(promote(leader.id().0).await, Err(ApiError::member_not_learner()));
        assert_eq!(promote(1).await, Err(ApiError::member_not_found()));
        assert_eq!(
            group.remove(&leader, MemberId(1)).await,
            Err(ApiError::member_not_found())
        );
        assert_eq!(group.add(&leader, 4, false).await, Err(ApiError::peer_url_exists()));
        assert_eq!(group.add(&leader, 5, true).await, Err(ApiError::too_many_learners()));
        group.join(4, &added).await;
        let learner = group.nodes[3].clone();
        while learner.status().applied < leader.status().committed {
            TokioRuntime::sleep(Duration::from_millis(20)).await;
        }
        assert_eq!(
            group.get(&learner, LONG, "k").await,
            Err(ApiError::not_supported_for_learner())
        );
        TokioRuntime::sleep(Duration::from_millis(600)).await;
        assert_eq!(group.voters().await, 3, "nobody promotes it by himself");
        at_last(|| promote(id)).await;
        assert_eq!(group.voters().await, 4);
        // The learner learns of it a little later than the leader.
        at_last(|| group.get(&learner, LONG, "k")).await;
    });
}

/// A member that is removed while unreachable learns of that later and stops, without disrupting the others. Added
/// again with the same URLs, it is another member.
#[test]
fn member_removed_while_offline_stops() {
    block_on(async {
        let mut group = members(3).await;
        let leader = group.leader().await;
        let place = group
            .nodes
            .iter()
            .position(|node| node.id() != leader.id())
            .expect("three");
        let away = group.nodes[place].id();
        group.cut(away, Cut::Silent);
        let leader = group.leader().await;
        // Longer than two elections. A member that cannot be reached may be removed. Two are no quorum of four.
        TokioRuntime::sleep(Duration::from_millis(1500)).await;
        assert_eq!(group.add(&leader, 4, false).await, Err(ApiError::unhealthy()));
        at_last(|| group.remove(&leader, away)).await;
        let gone = group.take(away).await;
        group.heal();
        let term = group.leader().await.status().term;
        assert_eq!(gone.failed().await, REMOVED);
        assert_eq!(group.leader().await.status().term, term, "it stood for no election");
        let leader = group.leader().await;
        let urls = gone
            .members()
            .into_iter()
            .find(|member| member.id == away)
            .expect("itself")
            .peer_urls;
        let request = pb::MemberAddRequest {
            peer_ur_ls: vec![urls[0].clone() + ":1"],
            is_learner: false,
        };
        let service = ClusterService::new(leader.clone());
        let add = || service.member_add(Context::default(), request.clone());
        let first = at_last(add).await.member.expect("a member").id;
        at_last(|| group.remove(&leader, MemberId(first))).await;
        let again = at_last(add).await.member.expect("a member").id;
        assert!(![first, away.0].contains(&again), "no id is given twice");
    });
}

/// The replacement of a dead member can join before that is removed, even beside a learner that was never started.
#[test]
fn member_is_added_while_enough_voters_are_active() {
    for (voters, dead, is_allowed) in [(5, 1, true), (5, 2, false), (4, 1, true), (3, 1, false), (1, 0, true)] {
        in_virtual_time(async {
            let mut group = members(voters).await;
            let leader = group.leader().await;
            at_last(|| group.add(&leader, 9, true)).await;
            for follower in group.followers(&leader).iter().take(dead) {
                group.cut(follower.id(), Cut::Refused);
            }
            TokioRuntime::sleep(3 * group.options.election).await;

            let added = group.add(&leader, voters + 1, false).await;
            if !is_allowed {
                return assert_eq!(added, Err(ApiError::unhealthy()), "{dead} of {voters}");
            }
            group.join(voters + 1, &added.expect("added")).await;

            // It is ready only once it is a voter, so its first write succeeds.
            let joined = &group.nodes[voters];
            joined.read_barrier(Context::default()).await.expect("ready");
            group.put(joined, LONG, "k", "v").await.expect("written");
        });
    }
}

/// Leadership moves to the named member at once; a follower answers that it cannot do that.
#[test]
fn leadership_can_be_transferred() {
    block_on(async {
        let group = Group::steady(3, Options::default()).await;
        write_and_read(&group, 1).await;
        let leader = group.leader().await;
        let to = group
            .nodes
            .iter()
            .find(|node| node.id() != leader.id())
            .expect("three")
            .clone();
        let ask = |node: &tribunal_store::consensus::Node<crate::group::MemberEnv>, target: u64| {
            let request = pb::MoveLeaderRequest { target_id: target };
            let service = MaintenanceService::new(node.clone());
            async move { service.move_leader(Context::default(), request).await.map(drop) }
        };
        assert_eq!(ask(&to, to.id().0).await, Err(ApiError::not_leader()));
        assert_eq!(ask(&leader, 1).await, Err(ApiError::bad_leader_transferee()));
        assert_eq!(ask(&leader, leader.id().0).await, Ok(()));
        at_last(|| ask(&leader, to.id().0)).await;
        assert_eq!(leader.status().leader, Some(to.id()));
        write_and_read(&group, 2).await;
    });
}

/// The membership is in the log and in snapshots, so it is unchanged after all members restart.
#[test]
fn a_restart_keeps_the_membership() {
    block_on(async {
        let mut group = members(3).await;
        let leader = group.leader().await;
        let added = at_last(|| group.add(&leader, 4, false)).await;
        group.join(4, &added).await;
        while group.voters().await < 4 {
            TokioRuntime::sleep(Duration::from_millis(20)).await;
        }
        for round in 0..2 {
            // The first time from the log, the second time from snapshots alone.
            write_and_read(&group, round).await;
            if round == 1 {
                for node in &group.nodes {
                    let service = MaintenanceService::new(node.clone());
                    let request = pb::DefragmentRequest {};
                    service
                        .defragment(Context::default(), request)
                        .await
                        .expect("makes a snapshot");
                }
            }
            for place in 0..4 {
                group.restart(place).await;
            }
            // A leader that has just started knows the members once it has applied its log, which is before its first
            // write.
            write_and_read(&group, round + 10).await;
            assert_eq!(group.voters().await, 4);
        }
    });
}
