//! Members that run short of disk space, and the memory of their logs.

use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft_rt_tokio::TokioRuntime;
use tribunal_env::AsyncRuntime as _;
use tribunal_store::service::{Code, Consensus as _};

use crate::group::{Cut, Group, Options, in_virtual_time};

const LONG: Duration = Duration::from_secs(60);
const VALUE_BYTES: usize = 100_000;

fn value(number: usize) -> String {
    format!("{number:010}").repeat(VALUE_BYTES / 10)
}

/// Writes values through the first member.
async fn load(group: &Group, count: usize) {
    for number in 0..count {
        let written = group
            .put(&group.nodes[0], LONG, &number.to_string(), &value(number))
            .await;
        written.expect("writes");
    }
}

async fn assert_has(group: &Group, place: usize, count: usize) {
    for number in 0..count {
        let read = group.get(&group.nodes[place], LONG, &number.to_string()).await;
        assert!(
            read.expect("reads").expect("exists").0 == value(number),
            "value {number}"
        );
    }
}

fn leave_free(group: &Group, place: usize, bytes: usize) {
    let disk = group.disk(place);
    disk.capacity
        .store(disk.size_bytes().saturating_add(bytes), Ordering::SeqCst);
}

fn snapshot_files(group: &Group, place: usize) -> Vec<String> {
    let files = group.files(place).into_iter();
    files.filter(|path| path.starts_with("snap/")).collect()
}

#[test]
fn defragment_without_space_fails_only_the_request() {
    in_virtual_time(async {
        let mut group = Group::with(1, Options::default()).await;
        load(&group, 5).await;

        // The snapshot would fit, but would leave too little for the log.
        leave_free(&group, 0, 7 * VALUE_BYTES);
        let error = group.nodes[0]
            .defragment(group.within(LONG))
            .await
            .expect_err("no space");
        assert_eq!(error.code, Code::ResourceExhausted, "{error:?}");
        assert!(error.text.contains("free some disk space"), "{error:?}");
        assert_eq!(snapshot_files(&group, 0), [""; 0]);
        load(&group, 6).await;

        leave_free(&group, 0, usize::MAX);
        group.nodes[0].defragment(group.within(LONG)).await.expect("has space");
        group.restart(0).await;
        assert_has(&group, 0, 6).await;
    });
}

#[test]
fn follower_without_space_removes_partial_snapshot() {
    in_virtual_time(async {
        let group = Group::steady(3, Options::default()).await;
        group.cut(group.nodes[2].id(), Cut::Refused);
        load(&group, 5).await;
        group.nodes[0].defragment(group.within(LONG)).await.expect("has space");
        TokioRuntime::sleep(Duration::from_secs(1)).await;

        leave_free(&group, 2, 3 * VALUE_BYTES);
        group.heal();
        let before = group.calls("raft/snapshot-piece");
        TokioRuntime::sleep(Duration::from_secs(10)).await;
        let pieces = group.calls("raft/snapshot-piece") - before;
        assert!((1..100).contains(&pieces), "attempts become rarer: {pieces} pieces");
        assert_eq!(snapshot_files(&group, 2), [""; 0]);

        leave_free(&group, 2, usize::MAX);
        while group.nodes[2].status().applied < group.nodes[0].status().applied {
            TokioRuntime::sleep(Duration::from_secs(1)).await;
        }
        assert_has(&group, 2, 5).await;
    });
}

/// A member of this group keeps 1 MiB of applied entries in memory.
#[test]
fn lagging_follower_gets_evicted_entries_from_disk() {
    in_virtual_time(async {
        let group = Group::steady(3, Options::default()).await;
        group.cut(group.nodes[2].id(), Cut::Refused);
        let reads_before = group.disk(0).reads.load(Ordering::SeqCst);
        load(&group, 20).await;

        group.heal();
        assert_has(&group, 2, 20).await;
        assert!(
            group.disk(0).reads.load(Ordering::SeqCst) > reads_before,
            "nothing was evicted"
        );
        assert_eq!(group.calls("raft/snapshot-piece"), 0);
    });
}
