//! Three members at their services: the outcome of writes when members cannot reach each other, with and without the
//! planted defect `ack-before-quorum`.

use std::time::Duration;

use crate::group::{Cut, Group, Options};
use openraft_rt_tokio::TokioRuntime;
use tribunal_env::AsyncRuntime as _;
use tribunal_store::Defect;
use tribunal_store::service::{ApiError, Consensus as _};

/// Timeout of requests that must succeed.
const LONG: Duration = Duration::from_secs(60);

/// Timeout of requests that cannot succeed.
const SHORT: Duration = Duration::from_millis(600);

fn block_on<T>(future: impl Future<Output = T>) -> T {
    TokioRuntime::new(2).block_on(future)
}

/// A follower that cannot reach its leader sends the write once. It would send it again only if the leader itself said
/// that it appended nothing.
#[test]
fn a_write_is_forwarded_at_most_once() {
    block_on(async {
        let group = Group::steady(3, Options::default()).await;
        let leader = group.leader().await;
        group
            .put(&leader, LONG, "k", "before")
            .await
            .expect("a leader is there");
        let follower = group.nodes.iter().find(|node| node.id() != leader.id());
        let follower = follower.expect("three members");
        assert!(group.put(follower, LONG, "k", "forwarded").await.is_ok());
        assert_eq!(group.calls("kv/propose"), 1);
        for (cut, error) in [
            (Cut::Refused, ApiError::timed_out_connection_lost()),
            (Cut::Silent, ApiError::timed_out()),
        ] {
            group.cut(follower.id(), cut);
            let calls = group.calls("kv/propose");
            let ended = group.put(follower, SHORT, "k", "lost").await;
            let calls = group.calls("kv/propose") - calls;
            // A refused call never arrives, so it may be repeated.
            let is_refused = matches!(cut, Cut::Refused);
            let is_sent_once = calls == 1 || is_refused && calls > 1;
            // A stalled machine may have cost the follower its leader; then nothing was sent.
            assert!(
                is_sent_once && (ended == Err(error) || ended == Err(ApiError::timed_out_leader_failed()))
                    || (calls == 0 || is_refused) && ended == Err(ApiError::no_leader()),
                "{cut:?}: {calls} calls, {ended:?}"
            );
            group.heal();
        }
        let leader = group.leader().await;
        let read = group.get(&leader, LONG, "k").await.expect("reads");
        assert_eq!(read.map(|(value, _)| value).as_deref(), Some("forwarded"));
    });
}

/// A write through a follower whose leader is gone was never sent, so the next leader gets it, once.
#[test]
fn write_waits_for_new_leader_after_leader_dies() {
    block_on(async {
        let group = Group::start([].into()).await;
        let leader = group.leader().await;
        let before = group
            .put(&leader, LONG, "k", "before")
            .await
            .expect("a leader is there");
        let places = 0..group.nodes.len();
        let dead = places.clone().find(|place| group.nodes[*place].id() == leader.id());
        group.kill(dead.expect("a member")).await;
        let puts = places.filter(|place| Some(*place) != dead).map(|place| {
            let group = &group;
            let key = format!("k{place}");
            async move { group.put(&group.nodes[place], LONG, &key, "after").await }
        });
        let mut revisions = futures_util::future::join_all(puts).await;
        revisions.sort_by_key(|revision| revision.clone().ok());
        assert_eq!(revisions, [Ok(before + 1), Ok(before + 2)]);
    });
}

/// While its leader stays, a cluster with the defect `ack-before-quorum` does nothing wrong: acknowledged writes are
/// read through every member, at the promised revision, and no update is lost.
#[test]
fn ack_before_quorum_is_harmless_under_stable_leader() {
    crate::group::in_virtual_time(async {
        let group = Group::start([Defect::AckBeforeQuorum].into()).await;
        'undisturbed: loop {
            let leader = group.leader().await;
            let term = leader.status().term;
            let mut wrong = Vec::new();
            for round in 0..60 {
                let value = format!("{term}-{round}");
                let writer = &group.nodes[round % 3];
                let reader = &group.nodes[round / 3 % 3];
                let put = group.put(writer, LONG, "k", &value).await;
                let read = group.get(reader, LONG, "k").await;
                let swapped = group.swap(writer, LONG, "k", &value, "swapped").await;
                match (put, read, swapped) {
                    (Ok(revision), Ok(Some(read)), Ok(true)) if read == (value.clone(), revision) => {}
                    other => wrong.push(format!("{value}: {other:?}")),
                }
            }
            // Concurrent puts and swaps of several clients: of the swaps that expect the same value, one succeeds.
            let puts = (0..8).map(|n| {
                let (group, node) = (&group, &group.nodes[n % 3]);
                async move { group.put(node, LONG, &format!("other{n}"), "x").await.map(|_| false) }
            });
            let swaps = (0..8).map(|n| {
                let (group, node) = (&group, &group.nodes[n % 3]);
                async move { group.swap(node, LONG, "k", "swapped", &format!("taken{n}")).await }
            });
            let ended = futures_util::future::join(
                futures_util::future::join_all(puts),
                futures_util::future::join_all(swaps),
            );
            let (puts, swaps) = ended.await;
            if swaps.iter().filter(|swap| **swap == Ok(true)).count() != 1 || puts.iter().any(Result::is_err) {
                wrong.push(format!("{puts:?} {swaps:?}"));
            }
            if group.nodes.iter().any(|node| node.status().term != term) {
                continue 'undisturbed;
            }
            assert_eq!(wrong, [""; 0]);
            return;
        }
    });
}

/// A partitioned leader acknowledges no put, unless it has the defect: then the put is acknowledged and lost. Even so,
/// the leader itself answers no read without a quorum.
#[test]
fn put_needs_quorum_unless_defect_is_planted() {
    crate::group::in_virtual_time(async {
        for has_defect in [false, true] {
            let defects = has_defect.then_some(Defect::AckBeforeQuorum);
            let group = Group::start(defects.into_iter().collect()).await;
            loop {
                let leader = group.leader().await;
                group.put(&leader, LONG, "k", "kept").await.expect("a leader is there");
                let read = group.get(&leader, LONG, "k").await.expect("reads");
                assert!(read.is_some(), "a read waits for what was acknowledged");
                group.cut(leader.id(), Cut::Silent);
                let put = group.put(&leader, SHORT, "k", "lost").await;
                let read = group.get(&leader, SHORT, "k").await;
                assert!(read.is_err(), "{read:?}");
                let next = group.leader().await;
                let left = group.get(&next, LONG, "k").await.expect("reads");
                group.heal();
                let healed = group.get(&leader, LONG, "k").await.expect("reads");
                assert_eq!(left, healed);
                assert_eq!(left.map(|(value, _)| value).as_deref(), Some("kept"));
                assert!(has_defect || put.is_err(), "{put:?}");
                // Even with the defect the put is not acknowledged if the leader had already lost its lease.
                if has_defect == put.is_ok() {
                    break;
                }
            }
        }
    });
}
