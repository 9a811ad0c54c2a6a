//! Members whose logs are purged: the purged entries are in their snapshots, on their own disks and for members that
//! lag.

use std::time::Duration;

use crate::group::{Cut, Group, Options, at_last};
use openraft_rt_tokio::TokioRuntime;
use tribunal_env::AsyncRuntime as _;
use tribunal_store::points::SNAPSHOT_BUILD_FROZEN;
use tribunal_store::service::Consensus as _;

/// Timeout of requests that must succeed.
const LONG: Duration = Duration::from_secs(60);

fn block_on<T>(future: impl Future<Output = T>) -> T {
    TokioRuntime::new(2).block_on(future)
}

async fn small_snapshots() -> Group {
    let options = Options {
        snapshot_count: 20,
        entries_kept: 4,
        ..Options::default()
    };
    Group::with(3, options).await
}

/// Waits until every member has applied the same entries; returns their common digest.
async fn agreed(group: &Group) -> u128 {
    loop {
        let applied = |place: usize| group.nodes[place].with_state(|kv| (kv.revision(), kv.digest()));
        let all: Vec<_> = (0..group.nodes.len()).map(applied).collect();
        if all.iter().all(|one| one == &all[0]) {
            return all[0].1;
        }
        assert!(
            all.iter()
                .all(|(revision, digest)| *revision != all[0].0 || *digest == all[0].1),
            "members differ at one revision: {all:?}"
        );
        TokioRuntime::sleep(Duration::from_millis(20)).await;
    }
}

/// Every member restarts from its snapshot and the rest of its log, several times.
#[test]
fn members_restart_from_their_snapshots() {
    block_on(async {
        let mut group = small_snapshots().await;
        for round in 0..3 {
            let leader = group.leader().await;
            for number in 0..50 {
                let key = format!("k{}", number % 7);
                let value = format!("{round}-{number}");
                at_last(|| group.put(&leader, LONG, &key, &value)).await;
            }
            let before = agreed(&group).await;
            for place in 0..3 {
                // The new snapshot and the previous one may both exist for a moment, but not for long.
                while group.files(place).iter().filter(|path| path.contains("snap/")).count() != 1 {
                    TokioRuntime::sleep(Duration::from_millis(5)).await;
                }
                group.restart(place).await;
            }
            for node in &group.nodes {
                // After this the member has applied everything that was acknowledged.
                group.get(node, LONG, "k0").await.expect("reads");
            }
            assert_eq!(agreed(&group).await, before);
        }
    });
}

/// A snapshot that is being built does not cover a later put, so a defragmentation needs another one.
#[test]
fn defragment_succeeds_during_snapshot_build() {
    block_on(async {
        let group = Group::with(1, Options::default()).await;
        let leader = group.leader().await;
        group.linger_at(SNAPSHOT_BUILD_FROZEN);
        for _ in 0..5 {
            let put_and_defragment = async || {
                group.put(&leader, LONG, "k", "v").await?;
                leader.defragment(group.within(LONG)).await
            };
            let later = async {
                TokioRuntime::sleep(Duration::from_millis(10)).await;
                put_and_defragment().await
            };
            assert_eq!(tokio::join!(put_and_defragment(), later), (Ok(()), Ok(())));
        }
    });
}

/// A member that was away while the others purged gets a snapshot of many pieces; the first attempts to send it are
/// interrupted. Afterwards the member restarts from the received snapshot.
#[test]
fn a_member_that_lags_behind_the_purged_log_gets_a_snapshot() {
    block_on(async {
        let mut group = small_snapshots().await;
        let leader = group.leader().await;
        let lagging = (0..3)
            .find(|place| group.nodes[*place].id() != leader.id())
            .expect("three");
        let id = group.nodes[lagging].id();
        group.cut(id, Cut::Refused);
        let leader = group.leader().await;
        for number in 0..80 {
            let key = format!("k{number}");
            let value = format!("{number:0>50000}");
            at_last(|| group.put(&leader, LONG, &key, &value)).await;
        }
        for _ in 0..3 {
            group.heal();
            let begun = group.calls("raft/snapshot-piece");
            // On a busy machine the whole snapshot may arrive before this looks.
            let is_whole = || group.calls("raft/snapshot-install") > 0;
            while group.calls("raft/snapshot-piece") < begun + 3 && !is_whole() {
                TokioRuntime::sleep(Duration::from_millis(1)).await;
            }
            group.cut(id, Cut::Silent);
            TokioRuntime::sleep(Duration::from_millis(50)).await;
        }
        group.heal();
        let digest = agreed(&group).await;
        assert!(group.calls("raft/snapshot-install") > 0);
        group.restart(lagging).await;
        assert_eq!(agreed(&group).await, digest);
        let read = group.get(&group.nodes[lagging], LONG, "k0").await.expect("reads");
        assert_eq!(read.map(|(value, _)| value.len()), Some(50_000));
        // The member may be building a snapshot of its own; what the interrupted attempts left would stay.
        let tidy = TokioRuntime::timeout(LONG, async {
            while group.files(lagging).iter().any(|path| path.contains("unfinished")) {
                TokioRuntime::sleep(Duration::from_millis(5)).await;
            }
        });
        assert!(tidy.await.is_ok(), "{:?}", group.files(lagging));
    });
}
