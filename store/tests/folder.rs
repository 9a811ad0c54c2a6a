//! Changes that an operator may make to a member's folder: no acknowledged data may be lost. The member either refuses
//! and says how to recover, or serves everything.

#![expect(clippy::disallowed_methods, reason = "members in one process run in real time")]

use std::time::Duration;

use crate::group::{Cut, Group, Options, at_last};
use crate::support::MemoryDisk;
use openraft_rt_tokio::TokioRuntime;
use tribunal_env::AsyncRuntime as _;
use tribunal_proto::etcdserverpb as pb;
use tribunal_store::Defect;
use tribunal_store::service::KvService;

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
        snapshot_count: 25,
        entries_kept: 10,
        election: Duration::from_millis(100),
        ..Options::default()
    }
}

async fn put_all(group: &Group, through: usize, numbers: std::ops::Range<usize>) {
    for number in numbers {
        let key = format!("k{number}");
        let value = format!("{number:0>3000}");
        at_last(|| group.put(&group.nodes[through], LONG, &key, &value)).await;
    }
}

/// Waits until a member has a whole snapshot; it builds them in the background.
async fn snapshot_kept(group: &Group, place: usize) {
    while !group.files(place).iter().any(|path| path.ends_with(".snap")) {
        TokioRuntime::sleep(Duration::from_millis(5)).await;
    }
}

/// Returns the number of keys that a member serves.
async fn count(group: &Group, through: usize) -> i64 {
    let request = pb::RangeRequest {
        key: "k".into(),
        range_end: "l".into(),
        count_only: true,
        ..pb::RangeRequest::default()
    };
    let service = KvService::new(group.nodes[through].clone());
    at_last(|| service.range(group.within(LONG), request.clone()))
        .await
        .count
}

/// Starts a member, which may refuse at once, or after it has asked the others.
async fn outcome(group: &mut Group, place: usize, disk: MemoryDisk) -> Result<(), String> {
    group.revive(place, disk).await.map_err(|error| error.to_string())?;
    let node = group.nodes[place].clone();
    tokio::select! {
        () = node.begun() => Ok(()),
        why = node.failed() => Err(why),
    }
}

fn is_remedied(why: &str) -> bool {
    why.contains("etcdctl member remove") && why.contains("etcdctl member add")
        || why.contains("put a whole copy of the folder in its place")
}

type Damage = Box<dyn Fn(Vec<u8>) -> Option<Vec<u8>>>;

/// Returns possible damages to a file; `old` is an older copy of it, if there was one.
fn damages(length: usize, old: Option<Vec<u8>>) -> Vec<(String, Damage)> {
    let mut all: Vec<(String, Damage)> = vec![
        ("deleted".to_owned(), Box::new(|_| None)),
        ("emptied".to_owned(), Box::new(|_| Some(Vec::new()))),
        ("an older copy".to_owned(), Box::new(move |_| old.clone())),
    ];
    for tenth in 0..10 {
        let at = length * tenth / 10 + tenth;
        let cut = move |mut bytes: Vec<u8>| {
            bytes.truncate(at);
            Some(bytes)
        };
        all.push((format!("cut to {at} bytes"), Box::new(cut)));
        let flip = move |mut bytes: Vec<u8>| {
            if let Some(byte) = bytes.get_mut(at) {
                *byte ^= 1 << (at % 8);
            }
            Some(bytes)
        };
        all.push((format!("a bit of byte {at} flipped"), Box::new(flip)));
    }
    all
}

/// Returns the length of a file up to its last byte that is not zero: damage after that has no effect.
fn content(disk: &MemoryDisk, path: &str) -> usize {
    let bytes = disk.content(path);
    bytes.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1)
}

/// Damages every file of the folder in every way, alone and together with the files that protect it.
#[test]
fn damaged_directory_is_rejected_or_loses_no_data() {
    block_on(async {
        let mut group = Group::with(1, quick()).await;
        put_all(&group, 0, 0..30).await;
        let old = group.kill(0).await;
        group.revive(0, old.left(|_, bytes| Some(bytes))).await.expect("starts");
        put_all(&group, 0, 30..70).await;
        snapshot_kept(&group, 0).await;
        let whole = group.kill(0).await;
        let paths = whole.paths();
        for kind in ["member/identity", "member/watermark", "wal/", "snap/"] {
            assert!(paths.iter().any(|path| path.starts_with(kind)), "{kind} in {paths:?}");
        }
        let older = |path: &str| old.paths().iter().any(|other| other == path).then(|| old.content(path));
        let mut refused = 0;
        let mut served = 0;
        for path in &paths {
            for (what, damage) in damages(content(&whole, path), older(path)) {
                // Alone, and with the watermark gone or old as well.
                for beside in ["", "without a watermark", "with an old watermark"] {
                    let disk = whole.left(|other, bytes| match (other == path, other, beside) {
                        (true, ..) => damage(bytes),
                        (_, "member/watermark", "without a watermark") => None,
                        (_, "member/watermark", "with an old watermark") if path == "member/identity" => older(other),
                        _ => Some(bytes),
                    });
                    let what = format!("{path}: {what} {beside}");
                    match outcome(&mut group, 0, disk).await {
                        Ok(()) => {
                            assert_eq!(count(&group, 0).await, 70, "{what}");
                            group.kill(0).await;
                            served += 1;
                        }
                        Err(why) => {
                            assert!(is_remedied(&why), "{what}: {why}");
                            refused += 1;
                        }
                    }
                }
            }
        }
        assert!(refused > served && served > 0, "{refused} refused, {served} served");
        let all_old = whole.left(|path, bytes| {
            if path == "member/identity" {
                Some(bytes)
            } else {
                older(path)
            }
        });
        for path in old.paths().iter().filter(|path| !paths.contains(path)) {
            all_old.put(path, old.content(path));
        }
        let why = outcome(&mut group, 0, all_old)
            .await
            .expect_err("the identity remembers the last start");
        assert!(is_remedied(&why), "{why}");
        outcome(&mut group, 0, whole).await.expect("the whole folder starts");
        assert_eq!(count(&group, 0).await, 70);
    });
}

/// Any combination of deleted files is noticed.
#[test]
fn detects_every_combination_of_missing_files() {
    block_on(async {
        let mut group = Group::with(1, quick()).await;
        put_all(&group, 0, 0..40).await;
        snapshot_kept(&group, 0).await;
        let whole = group.kill(0).await;
        let kinds = ["member/identity", "member/watermark", "wal/", "snap/"];
        for gone in 1..(1 << kinds.len()) - 1 {
            let is_gone =
                |path: &str| (0..kinds.len()).any(|kind| gone >> kind & 1 == 1 && path.starts_with(kinds[kind]));
            let disk = whole.left(|path, bytes| (!is_gone(path)).then_some(bytes));
            let left = disk.paths();
            match outcome(&mut group, 0, disk).await {
                Ok(()) => {
                    assert_eq!(count(&group, 0).await, 40, "{left:?}");
                    group.kill(0).await;
                }
                Err(why) => assert!(is_remedied(&why), "{left:?}: {why}"),
            }
        }
    });
}

/// The member was killed while it built its first snapshot, and everything else is gone.
#[test]
fn rejects_data_directory_with_only_unfinished_snapshot() {
    block_on(async {
        let mut group = Group::with(1, quick()).await;
        put_all(&group, 0, 0..5).await;
        group.kill(0).await;
        let disk = MemoryDisk::default();
        disk.put("snap/unfinished-0", Vec::new());
        let why = outcome(&mut group, 0, disk).await.expect_err("five keys are gone");
        assert!(why.contains("member/identity is missing") && is_remedied(&why), "{why}");
    });
}

/// The folder is as version 1 wrote it: an identity of 28 bytes and no watermark. From then on it has both.
#[test]
fn version_1_directory_opens_and_gains_loss_detection() {
    block_on(async {
        let mut group = Group::with(1, quick()).await;
        put_all(&group, 0, 0..40).await;
        let whole = group.kill(0).await;
        let first = whole.left(|path, bytes| match path {
            "member/identity" => {
                let mut identity = b"TRIBMEM\x01".to_vec();
                identity.extend_from_slice(&bytes[8..24]);
                let checksum = crc32c::crc32c(&identity);
                identity.extend_from_slice(&checksum.to_le_bytes());
                Some(identity)
            }
            "member/watermark" => None,
            _ => Some(bytes),
        });
        outcome(&mut group, 0, first).await.expect("it opens as it is");
        assert_eq!(count(&group, 0).await, 40);
        put_all(&group, 0, 40..45).await;
        let adopted = group.kill(0).await;
        let without_log = adopted.left(|path, bytes| (!path.starts_with("wal/")).then_some(bytes));
        let why = outcome(&mut group, 0, without_log).await.expect_err("it is watched");
        assert!(is_remedied(&why), "{why}");
        outcome(&mut group, 0, adopted).await.expect("it opens again");
        assert_eq!(count(&group, 0).await, 45);
    });
}

/// n3 is away while the others acknowledge; n1 loses its folder, and n2 goes down. Alone, n1 and n3 would be a majority
/// without the data. n1 refuses, but can be added as a new member.
#[test]
fn member_with_lost_data_directory_does_not_vote() {
    block_on(async {
        for defect in [None, Some(Defect::DataDirectoryNotChecked)] {
            let options = Options {
                defects: defect.into_iter().collect(),
                ..quick()
            };
            let mut group = Group::with(3, options).await;
            group.leader().await;
            put_all(&group, 0, 0..1).await;
            let third = group.kill(2).await;
            group.leader().await;
            put_all(&group, 0, 1..6).await;
            let second = group.kill(1).await;
            group.kill(0).await;
            group.revive(2, third).await.expect("its folder is whole");
            let emptied = outcome(&mut group, 0, MemoryDisk::default()).await;
            if defect.is_some() {
                emptied.expect("it starts from nothing");
                let leader = group.leader().await;
                let place = group
                    .nodes
                    .iter()
                    .position(|node| node.id() == leader.id())
                    .expect("it is one of them");
                assert!(count(&group, place).await < 6, "the defect loses what was acknowledged");
                continue;
            }
            let why = emptied.expect_err("it was there before");
            assert!(why.contains("has been there before") && is_remedied(&why), "{why}");
            let gone = group.nodes[0].id();
            group.kill(0).await;
            group.revive(1, second).await.expect("its folder is whole");
            let leader = group.leader().await;
            assert_eq!(count(&group, 1).await, 6);
            while group.remove(&leader, gone).await.is_err() {
                TokioRuntime::sleep(Duration::from_millis(20)).await;
            }
            group.take(gone).await;
            let added = loop {
                if let Ok(added) = group.add(&group.leader().await, 4, false).await {
                    break added;
                }
                TokioRuntime::sleep(Duration::from_millis(20)).await;
            };
            group.join(4, &added).await;
            while group.voters().await < 3 {
                TokioRuntime::sleep(Duration::from_millis(20)).await;
            }
            assert_eq!(count(&group, 2).await, 6);
        }
    });
}

/// A folder that is an older copy as a whole is consistent; only the leader can tell.
#[test]
fn stale_directory_is_detected_through_leader() {
    block_on(async {
        let mut group = Group::steady(3, quick()).await;
        let place = 1;
        put_all(&group, 0, 0..3).await;
        let yesterday = group.kill(place).await;
        group
            .revive(place, yesterday.left(|_, bytes| Some(bytes)))
            .await
            .expect("starts");
        // Without the third member, the leader needs this one's acknowledgement for every write.
        group.cut(group.nodes[2].id(), Cut::Refused);
        put_all(&group, 0, 3..9).await;
        group.heal();
        group.kill(place).await;
        let why = outcome(&mut group, place, yesterday)
            .await
            .expect_err("it acknowledged more");
        assert!(why.contains("older copy") && is_remedied(&why), "{why}");
    });
}

/// The third founder is late: the others begin without it and serve, and it can join them. Before that, the first one
/// is killed during its first start, once with a folder that has nothing but its identity.
#[test]
fn initial_members_start_in_any_order() {
    block_on(async {
        let mut group = Group::of(3, quick());
        group.start_next(0).await;
        assert!(!group.nodes[0].has_begun(), "alone it may be one that lost its folder");
        let unborn = group.kill(0).await;
        group.revive(0, unborn).await.expect("starts again");
        let unborn = group.kill(0).await;
        let nothing = unborn.left(|path, bytes| (path == "member/identity").then_some(bytes));
        group.revive(0, nothing).await.expect("starts again");
        group.start_next(1).await;
        group.nodes[0].begun().await;
        put_all(&group, 0, 0..5).await;
        let begun = group.kill(0).await;
        group.revive(0, begun).await.expect("starts again, with its data");
        group.start_next(2).await;
        group.nodes[2].begun().await;
        assert_eq!(count(&group, 2).await, 5);
    });
}

/// A member that is started with the folder of another one reports that.
#[test]
fn rejects_directory_of_another_member() {
    block_on(async {
        let mut group = Group::with(3, quick()).await;
        group.leader().await;
        let other = group.kill(1).await;
        group.kill(0).await;
        let why = outcome(&mut group, 0, other).await.expect_err("it is not its own");
        assert!(
            why.contains("belongs to member n2") && why.contains("--data-dir"),
            "{why}"
        );
    });
}

/// Unknown files and a copy of a segment beside the log do no harm, and are still there afterwards.
#[test]
fn unknown_files_in_data_directory_are_preserved() {
    block_on(async {
        let mut group = Group::with(1, quick()).await;
        put_all(&group, 0, 0..30).await;
        let disk = group.kill(0).await;
        let strays = [
            "wal/notes.txt",
            "wal/0000000000000001.wal.bak",
            "snap/old.snap",
            "member/README",
        ];
        for path in strays {
            disk.put(path, b"mine".to_vec());
        }
        outcome(&mut group, 0, disk).await.expect("they are harmless");
        assert_eq!(count(&group, 0).await, 30);
        let left = group.kill(0).await;
        assert!(strays.iter().all(|path| left.content(path) == b"mine"));
    });
}

/// A member whose disk is too full to note a new member goes on, and notes it once there is room.
#[test]
fn member_with_full_disk_survives_handshake_with_new_member() {
    block_on(async {
        let mut group = Group::with(1, quick()).await;
        put_all(&group, 0, 0..5).await;
        let leader = group.leader().await;
        let added = group.add(&leader, 2, false).await.expect("is added");
        group.fill(0, true);
        group.join(2, &added).await;
        let before = group.calls("member/introduce");
        while group.calls("member/introduce") < before + 60 {
            TokioRuntime::sleep(Duration::from_millis(10)).await;
        }
        assert!(group.nodes[0].has_begun(), "it still takes part");
        assert!(!group.nodes[1].has_begun(), "nobody could note it");
        put_all(&group, 0, 5..10).await;
        group.fill(0, false);
        group.nodes[1].begun().await;
        assert_eq!(count(&group, 1).await, 10);
    });
}

/// A copy of a running log may hold batches that a power loss took afterwards, and whose numbers were reused.
#[test]
fn rejects_older_log_copy_with_diverged_tail() {
    block_on(async {
        let mut group = Group::with(1, quick()).await;
        put_all(&group, 0, 0..5).await;
        let before = group.kill(0).await;
        group
            .revive(0, before.left(|_, bytes| Some(bytes)))
            .await
            .expect("starts");
        put_all(&group, 0, 20..40).await;
        let lost = group.kill(0).await;
        group.revive(0, before).await.expect("starts");
        put_all(&group, 0, 5..10).await;
        let now = group.kill(0).await;
        let mixed = now.left(|path, bytes| (!path.starts_with("wal/")).then_some(bytes));
        for path in lost.paths().iter().filter(|path| path.starts_with("wal/")) {
            mixed.put(path, lost.content(path));
        }
        let why = outcome(&mut group, 0, mixed).await.expect_err("five keys are gone");
        assert!(why.contains("older copy") && is_remedied(&why), "{why}");
    });
}
