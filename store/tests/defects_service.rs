//! The planted defects of reads and writes, on three members at their services: each has its described effect, and
//! members without defects do not show it. `tests/cluster.rs` has more tests of `ack-before-quorum`.

use std::time::Duration;

use crate::group::{Cut, Group};
use openraft_rt_tokio::TokioRuntime;
use tribunal_env::AsyncRuntime as _;
use tribunal_store::Defect;
use tribunal_store::service::{ApiError, Consensus as _};

/// Timeout of requests that must succeed.
const LONG: Duration = Duration::from_secs(60);

/// Timeout of requests that cannot succeed: longer than an election timeout.
const SHORT: Duration = Duration::from_millis(1_200);

/// Number of tries of each case: a stalled machine may cost a member its leader, and then a try shows nothing.
const TRIES: usize = 5;

fn block_on<T>(future: impl Future<Output = T>) -> T {
    TokioRuntime::new(2).block_on(future)
}

/// A partitioned follower does not know the last write.
#[test]
fn isolated_follower_serves_linearizable_read_only_with_defect() {
    crate::group::in_virtual_time(async {
        for defect in [None, Some(Defect::FollowerServesLinearizableRead)] {
            let group = Group::start(defect.into_iter().collect()).await;
            let mut stale = 0;
            for try_ in 0..TRIES {
                let leader = group.leader().await;
                let old = format!("old {try_}");
                let new = format!("new {try_}");
                group.put(&leader, LONG, "k", &old).await.expect("a leader is there");
                let follower = group.nodes.iter().find(|node| node.id() != leader.id());
                let follower = follower.expect("three members");
                // It has applied the old value.
                while follower.status().applied < leader.status().applied {
                    TokioRuntime::sleep(Duration::from_millis(5)).await;
                }
                group.cut(follower.id(), Cut::Silent);
                let _ = group.put(&leader, LONG, "k", &new).await;
                let read = group.get(follower, Duration::from_millis(200), "k").await;
                stale += usize::from(matches!(read, Ok(Some((value, _))) if value == old));
                group.heal();
            }
            assert_eq!(stale > 0, defect.is_some(), "{defect:?}: {stale} stale reads");
        }
    });
}

/// A partitioned leader answers no read, except during the lease of the defect.
#[test]
fn isolated_leader_serves_linearizable_read_only_with_lease_defect() {
    crate::group::in_virtual_time(async {
        for defect in [None, Some(Defect::LeaseRead)] {
            let group = Group::start(defect.into_iter().collect()).await;
            let mut answered = 0;
            for _ in 0..TRIES {
                let leader = group.leader().await;
                group.put(&leader, LONG, "k", "v").await.expect("a leader is there");
                group.cut(leader.id(), Cut::Silent);
                // Answers under way have arrived by then.
                TokioRuntime::sleep(Duration::from_millis(20)).await;
                let read = group.get(&leader, Duration::from_millis(100), "k").await;
                answered += usize::from(read.is_ok());
                group.heal();
            }
            assert_eq!(answered > 0, defect.is_some(), "{defect:?}: {answered} answers");
        }
    });
}

/// Two clients replace one value at the same time.
#[test]
fn one_of_two_competing_swaps_fails_unless_defect_is_planted() {
    block_on(async {
        for defect in [None, Some(Defect::TxnNotAtomic)] {
            let group = Group::start(defect.into_iter().collect()).await;
            let mut both = 0;
            for _ in 0..TRIES {
                let leader = group.leader().await;
                group.put(&leader, LONG, "k", "a").await.expect("a leader is there");
                let swaps = tokio::join!(
                    group.swap(&leader, LONG, "k", "a", "b"),
                    group.swap(&leader, LONG, "k", "a", "c"),
                );
                both += usize::from(swaps == (Ok(true), Ok(true)));
            }
            assert_eq!(both > 0, defect.is_some(), "{defect:?}: {both} times both");
        }
    });
}

/// The calls of one follower are lost.
#[test]
fn timed_out_write_is_indeterminate_and_sent_once_without_defect() {
    crate::group::in_virtual_time(async {
        for defect in [None, Some(Defect::ForwardTwice), Some(Defect::TimeoutReportedAsFailure)] {
            let group = Group::start(defect.into_iter().collect()).await;
            let mut refused = 0;
            let mut repeated = 0;
            for _ in 0..TRIES {
                let leader = group.leader().await;
                let follower = group.nodes.iter().find(|node| node.id() != leader.id());
                let follower = follower.expect("three members");
                while follower.status().leader != Some(leader.id()) {
                    TokioRuntime::sleep(Duration::from_millis(5)).await;
                }
                let calls = group.calls("kv/propose");
                group.cut(follower.id(), Cut::Silent);
                let ended = group.put(follower, SHORT, "k", "lost").await;
                refused += usize::from(ended == Err(ApiError::too_many_requests()));
                repeated += usize::from(group.calls("kv/propose") - calls > 1);
                group.heal();
            }
            let expected = (
                defect == Some(Defect::TimeoutReportedAsFailure),
                defect == Some(Defect::ForwardTwice),
            );
            assert_eq!((refused > 0, repeated > 0), expected, "{defect:?}");
        }
    });
}
