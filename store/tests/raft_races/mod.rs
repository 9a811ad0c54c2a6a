//! Orders of messages and syncs that releases of openraft have mishandled.

mod scripted;

use std::assert_matches;
use std::time::Duration;

use openraft::Vote;
use openraft::type_config::alias::VoteOf;
use openraft_rt_tokio::TokioRuntime;
use tribunal_env::AsyncRuntime as _;
use tribunal_store::consensus::{HandlerError, wire};
use tribunal_store::service::{Consensus as _, Context};

use self::scripted::{Follower, LEADER, Raft, SnapshotFile, TERM, entries, heartbeat, log_id, settle, succeed};
use crate::group::{Cut, Group, NEVER, Options, in_virtual_time};

#[test]
fn commit_point_of_later_term_is_ignored() {
    in_virtual_time(async {
        let follower = Follower::start().await;

        // Another entry 3 is committed, so this one must not be applied.
        let mut request = entries(3..=3, 2);
        request.leader_commit = Some(log_id(TERM + 2, 3));
        succeed(follower.append(&request)).await;
        assert_eq!(follower.applied().await, 2);
    });
}

#[test]
fn append_with_gap_is_rejected() {
    in_virtual_time(async {
        let follower = Follower::start().await;

        let mut request = entries(3..=5, 5);
        request.entries.remove(0);
        let response = follower.append(&request).await.expect("no panic");
        assert_matches!(response, Err(HandlerError::Refused(_)));

        succeed(follower.append(&entries(3..=5, 5))).await;
        assert_eq!(follower.applied().await, 5);
    });
}

#[test]
fn declined_snapshot_is_acknowledged_after_sync() {
    in_virtual_time(async {
        let snapshot = SnapshotFile::up_to(5).await;
        let follower = Follower::start().await;

        // The leader gives up on an append, which the follower has applied but not synced.
        let stall = follower.stall_log().await;
        let append = follower.append(&entries(3..=5, 5));
        assert_eq!(follower.applied().await, 5);
        append.abort();

        follower.receive(&snapshot).await;
        let install = follower.install(TERM, &snapshot);
        settle().await;
        assert!(!install.is_finished(), "unsynced entries were acknowledged");

        drop(stall);
        succeed(install).await;
    });
}

#[test]
fn apply_does_not_overtake_snapshot() {
    in_virtual_time(async {
        let first = SnapshotFile::up_to(5).await;
        let second = SnapshotFile::up_to(20).await;
        let follower = Follower::start().await;

        // A slow installation holds up openraft's queue, and the leader gives up on each call behind it.
        let stall = follower.stall_log().await;
        follower.receive(&first).await;
        let mut calls = vec![follower.install(TERM, &first)];
        settle().await;
        for request in [entries(6..=10, 5), heartbeat(TERM + 1, 7, 5), heartbeat(TERM + 1, 8, 5)] {
            calls.push(follower.append(&request));
            settle().await;
        }
        assert_eq!(
            follower.node.status().last.0,
            10,
            "appends arrive during an installation"
        );
        for call in calls {
            call.abort();
        }

        follower.receive(&second).await;
        let install = follower.install(TERM + 1, &second);
        settle().await;
        drop(stall);
        succeed(install).await;
        assert_eq!(follower.applied().await, 20);
    });
}

#[test]
fn append_behind_snapshot_that_waits_for_sync_is_applied() {
    in_virtual_time(async {
        let snapshot = SnapshotFile::up_to(5).await;
        let follower = Follower::start().await;

        let stall = follower.stall_log().await;
        let unsynced = follower.append(&entries(3..=4, 2));
        follower.receive(&snapshot).await;
        settle().await;
        let install = follower.install(TERM, &snapshot);
        settle().await;
        let append = follower.append(&entries(5..=10, 2));
        settle().await;
        assert!(
            !install.is_finished() && !append.is_finished(),
            "unsynced entries were acknowledged"
        );

        drop(stall);
        for call in [unsynced, install, append] {
            succeed(call).await;
        }
        succeed(follower.append(&heartbeat(TERM, 10, 10))).await;
        assert_eq!(follower.applied().await, 10);
    });
}

/// A delayed append extends the log beyond a snapshot, before, during or after its installation.
#[test]
fn entries_after_snapshot_inside_log_are_applied() {
    in_virtual_time(async {
        let snapshot = SnapshotFile::up_to(5).await;
        for steps in 0..12 {
            let follower = Follower::start().await;
            follower.receive(&snapshot).await;

            let install = follower.install(TERM, &snapshot);
            for _ in 0..steps {
                tokio::task::yield_now().await;
            }
            succeed(follower.append(&entries(3..=10, 2))).await;
            succeed(install).await;
            assert_eq!(follower.applied().await, 5, "after {steps} steps");

            succeed(follower.append(&heartbeat(TERM, 10, 10))).await;
            assert_eq!(follower.applied().await, 10, "after {steps} steps");
            follower.node.stop().await;
        }
    });
}

#[test]
fn one_rejection_does_not_cancel_pre_vote() {
    in_virtual_time(async {
        let follower = Follower::start().await;

        // The member votes for the next leader, and never learns that it has won.
        let is_transfer = true;
        let vote: VoteOf<Raft> = Vote::new(TERM + 1, LEADER);
        let request = (vote, Some(log_id(TERM, 2)), is_transfer);
        succeed(follower.call(wire::VOTE, &request)).await;

        follower.node.stand().await;
        settle().await;
        assert_eq!(follower.node.status().term.0, TERM + 2);
    });
}

#[test]
fn member_recovers_from_long_disk_stall() {
    in_virtual_time(async {
        let follower = Follower::start_with_timers().await;

        // The timer fires more than 65,536 times while the vote for a new term is saved.
        let stall = follower.stall_log().await;
        let call = follower.append(&heartbeat(TERM + 1, 2, 2));
        TokioRuntime::sleep(Duration::from_secs(70)).await;
        drop(stall);
        succeed(call).await;
    });
}

#[test]
fn snapshot_does_not_shrink_pending_purge() {
    in_virtual_time(async {
        let options = Options {
            snapshot_count: 10,
            entries_kept: 5,
            ..Options::default()
        };
        let group = Group::steady(3, options).await;
        let leader = &group.nodes[0];
        group.put(leader, NEVER, "k", "v").await.expect("written");

        // The first defragmentation's purge waits for the silent follower, and the second one saves another snapshot.
        group.cut(group.nodes[2].id(), Cut::Silent);
        for puts in [20, 1] {
            for _ in 0..puts {
                group.put(leader, NEVER, "k", "v").await.expect("written");
            }
            leader.defragment(Context::default()).await.expect("defragmented");
        }
        group.put(leader, NEVER, "k", "v").await.expect("written");
    });
}
