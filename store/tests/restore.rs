//! Goal: a new cluster begins with the state of a snapshot, and goes on from there.
//! Method: snapshots of this store and of etcd, restored for whole members in one process.

#![expect(clippy::disallowed_methods, reason = "members in one process run in real time")]

use std::assert_matches;
use std::path::{Path, PathBuf};
use std::time::Duration;

use openraft_rt_tokio::TokioRuntime;
use tokio::task::LocalSet;
use tribunal_env::{AsyncRuntime as _, Env as _};
use tribunal_history::Revision;
use tribunal_proto::etcdserverpb as pb;
use tribunal_proto::etcdserverpb::auth_client::AuthClient;
use tribunal_proto::etcdserverpb::kv_client::KvClient;
use tribunal_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use tribunal_proto::peer::auth_change::Change;
use tribunal_proto::peer::{Command, command};
use tribunal_store::consensus::{self};
use tribunal_store::folder::manifest;
use tribunal_store::kv::Kv;
use tribunal_store::real::{NodeConfig, RestoreConfig, RestoreError, restore, run, snapshot_status};
use tribunal_store::service::{ApiError, AuthService, Consensus as _, MaintenanceService};

use crate::against_etcd::{Etcd, free_url};
use crate::group::{Cut, Group, Options, TOKEN, at_last, in_virtual_time};
use crate::support::MemoryDisk;

/// Timeout of requests that must succeed.
const LONG: Duration = Duration::from_secs(60);

fn put(key: &str, value: &str) -> pb::PutRequest {
    pb::PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        ..pb::PutRequest::default()
    }
}

/// Returns a state with this number of keys.
fn state(keys: usize) -> Kv {
    let mut kv = Kv::new();
    for key in 0..keys {
        kv.apply(&Command {
            operation: 0,
            request: Some(command::Request::Put(put(&format!("old{key}"), "v"))),
            ..Command::default()
        });
    }
    kv
}

/// Returns the disk of a restored member.
async fn restored(group: &Group, place: usize, state: Kv) -> MemoryDisk {
    let env = group.blank_env(place);
    let made = consensus::restore(&env, group.peers(), place, TOKEN, state).await;
    made.expect("the disk is empty");
    env.disk().clone()
}

/// Returns the disk of a member that an earlier version has restored, which has no roster.
async fn restored_without_roster(group: &Group, place: usize, state: Kv) -> MemoryDisk {
    let disk = restored(group, place, state).await;
    let mut manifest = manifest::load(&disk).await.expect("reads").expect("exists");
    manifest.roster = None;
    manifest::save(&disk, &manifest).await.expect("is written");
    disk
}

#[test]
fn restored_members_continue_from_snapshot_state() {
    in_virtual_time(async {
        let options = Options {
            election: Duration::from_millis(100),
            ..Options::default()
        };
        let mut group = Group::with(3, options).await;
        for place in 0..3 {
            group.kill(place).await;
        }
        for place in 0..2 {
            let disk = restored(&group, place, state(20)).await;
            group.revive(place, disk).await.expect("starts");
        }
        let leader = group.leader().await;
        let revision = at_last(|| group.put(&leader, LONG, "new", "v")).await;
        assert_eq!(revision, state(20).revision().0 + 1);

        // A member restored from another snapshot does not belong to this cluster.
        let other = restored(&group, 2, state(21)).await;
        group.revive(2, other).await.expect("starts");
        let read = group.get(&group.nodes[2], SETTLE_TIME, "old19").await;
        assert_eq!(read, Err(ApiError::no_leader()));
        for place in 0..2 {
            let read = group.get(&group.nodes[place], LONG, "old19").await;
            assert_eq!(read, Ok(Some(("v".to_owned(), state(20).revision().0))));
        }
    });
}

/// Long enough for every handshake, and for each member to ask all others whether it was removed.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// Returns a group of three whose members know each other and have written.
async fn old_cluster() -> Group {
    let group = Group::with(3, Options::default()).await;
    let leader = group.leader().await;
    at_last(|| group.put(&leader, LONG, "k", "old")).await;
    TokioRuntime::sleep(SETTLE_TIME).await;
    group
}

/// Kills all members, and starts those at `places` from a snapshot, as an earlier version restores it. Returns the old
/// disk of n1.
async fn restore_without_rosters(group: &mut Group, places: &[usize]) -> MemoryDisk {
    let old_disk = group.kill(0).await;
    group.kill(1).await;
    group.kill(2).await;
    for &place in places {
        let disk = restored_without_roster(group, place, state(20)).await;
        group.revive(place, disk).await.expect("starts");
    }

    let leader = group.leader().await;
    at_last(|| group.put(&leader, LONG, "k", "new")).await;
    TokioRuntime::sleep(SETTLE_TIME).await;
    old_disk
}

/// Asserts that the members at `places` keep running, and serve the data of the restored cluster.
async fn assert_members_serve(group: &Group, places: &[usize]) {
    for &place in places {
        let node = &group.nodes[place];
        let failure = TokioRuntime::timeout(SETTLE_TIME, node.failed()).await.ok();
        assert_eq!(failure, None, "n{}", place + 1);

        let read = at_last(|| group.get(node, LONG, "k")).await;
        assert_eq!(read.map(|(value, _)| value).as_deref(), Some("new"));
    }
}

/// Replaces a running member with one that is restored from the usual snapshot.
async fn restore_member(group: &mut Group, place: usize) {
    group.kill(place).await;
    let disk = restored(group, place, state(20)).await;
    group.revive(place, disk).await.expect("starts");
}

/// Returns the place of the leader, and those of the two others.
async fn leader_and_followers(group: &Group) -> (usize, [usize; 2]) {
    let leader = group.leader().await.id();
    let place = group.nodes.iter().position(|node| node.id() == leader);
    let place = place.expect("it is a member");
    (place, [(place + 1) % 3, (place + 2) % 3])
}

#[test]
fn old_leader_neither_leads_nor_stops_restored_majority() {
    in_virtual_time(async {
        let mut group = old_cluster().await;
        // The second round restores the same snapshot again, beside a leader from the first one.
        for _ in 0..2 {
            let (old, majority) = leader_and_followers(&group).await;
            at_last(|| group.put(&group.nodes[old], LONG, "k", "old")).await;
            group.cut(group.nodes[old].id(), Cut::Silent);
            for place in majority {
                restore_member(&mut group, place).await;
            }
            at_last(|| group.put(&group.nodes[majority[0]], LONG, "k", "new")).await;

            group.heal();
            let read = group.get(&group.nodes[old], SETTLE_TIME, "k").await;
            assert!(read.is_err(), "{read:?}");
            let why = group.nodes[old].failed().await;
            assert!(why.contains(&format!("n{} (", majority[0] + 1)), "{why}");
            assert!(!why.contains("force-new-cluster"), "{why}");
            assert_members_serve(&group, &majority).await;

            restore_member(&mut group, old).await;
            assert_members_serve(&group, &[0, 1, 2]).await;
        }
    });
}

#[test]
fn old_leader_does_not_lead_new_cluster_without_roster() {
    for is_wiped in [false, true] {
        in_virtual_time(async {
            let mut group = old_cluster().await;
            // The old cluster's term must be the higher one.
            for _ in 0..3 {
                let (leader, _) = leader_and_followers(&group).await;
                group.restart(leader).await;
                at_last(|| group.put(&group.nodes[leader], LONG, "k", "old")).await;
            }

            let (old, majority) = leader_and_followers(&group).await;
            group.cut(group.nodes[old].id(), Cut::Refused);
            for place in majority {
                group.kill(place).await;
            }
            for place in majority {
                let disk = match is_wiped {
                    true => MemoryDisk::default(),
                    false => restored_without_roster(&group, place, state(20)).await,
                };
                group.revive(place, disk).await.expect("starts");
            }
            at_last(|| group.put(&group.nodes[majority[0]], LONG, "k", "new")).await;

            // The old leader's heartbeats arrive before any handshake does.
            group.heal();
            group.withhold("member/introduce", group.nodes[old].id());
            let read = group.get(&group.nodes[old], SETTLE_TIME, "k").await;
            assert!(read.is_err(), "{read:?}");

            group.heal();
            group.nodes[old].failed().await;
            group.kill(old).await;
            assert_members_serve(&group, &majority).await;
        });
    }
}

#[test]
fn old_leader_does_not_lead_forced_cluster() {
    in_virtual_time(async {
        let mut group = old_cluster().await;
        let survivor = group.kill(2).await;
        // The old leader's term must be one that the survivor has not seen.
        for _ in 0..4 {
            let (leader, _) = leader_and_followers(&group).await;
            group.restart(leader).await;
            at_last(|| group.put(&group.nodes[leader], LONG, "k", "old")).await;
        }

        let (old, _) = leader_and_followers(&group).await;
        group.cut(group.nodes[old].id(), Cut::Refused);
        group.kill(1 - old).await;
        group.options.forces_new_cluster = true;
        group.revive(2, survivor).await.expect("goes on alone");
        at_last(|| group.put(&group.nodes[2], LONG, "k", "new")).await;

        group.heal();
        let read = group.get(&group.nodes[old], SETTLE_TIME, "k").await;
        assert!(read.is_err(), "{read:?}");
        assert_members_serve(&group, &[2]).await;
    });
}

#[test]
fn lone_restored_member_waits_while_old_majority_serves() {
    in_virtual_time(async {
        let mut group = old_cluster().await;
        for _ in 0..2 {
            let (first, [second, third]) = leader_and_followers(&group).await;
            restore_member(&mut group, first).await;
            at_last(|| group.put(&group.nodes[second], LONG, "k", "new")).await;
            assert_members_serve(&group, &[second, third]).await;
            assert!(!group.nodes[first].has_refused());
            assert!(group.get(&group.nodes[first], SETTLE_TIME, "k").await.is_err());

            for place in [second, third] {
                restore_member(&mut group, place).await;
            }
            assert_eq!(at_last(|| group.get(&group.nodes[first], LONG, "k")).await, None);
            TokioRuntime::sleep(SETTLE_TIME).await;
        }
    });
}

#[test]
fn restored_cluster_admits_new_member_and_rejects_wiped_one() {
    in_virtual_time(async {
        let mut group = old_cluster().await;
        for place in 0..3 {
            restore_member(&mut group, place).await;
        }
        let leader = group.leader().await;
        at_last(|| group.put(&leader, LONG, "k", "new")).await;

        let added = at_last(|| group.add(&leader, 4, false)).await;
        group.join(4, &added).await;
        assert_members_serve(&group, &[3]).await;
        group.restart(3).await;
        assert_members_serve(&group, &[3]).await;

        group.kill(0).await;
        group.revive(0, MemoryDisk::default()).await.expect("starts");
        let why = group.nodes[0].failed().await;
        assert!(why.contains("its folder is empty"), "{why}");
        assert_members_serve(&group, &[1, 2, 3]).await;
    });
}

#[test]
fn directory_from_before_restore_stops_only_its_own_member() {
    // The second restore of the same snapshot, and a majority without a leader, make no difference.
    for (restores, has_leader) in [(1, true), (1, false), (2, false)] {
        in_virtual_time(async {
            let mut group = old_cluster().await;
            let mut old_disk = restore_without_rosters(&mut group, &[0, 1, 2]).await;
            if restores == 2 {
                old_disk = restore_without_rosters(&mut group, &[0, 1, 2]).await;
            }

            let new_disk = group.kill(0).await;
            if has_leader {
                group.leader().await;
            } else {
                group.restart(1).await;
                group.restart(2).await;
            }
            let why = group.revive(0, old_disk).await.expect_err("it is outdated");
            assert!(why.to_string().contains("the cluster was restored"), "{why}");
            assert_members_serve(&group, &[1, 2]).await;

            group.revive(0, new_disk).await.expect("starts");
            assert_members_serve(&group, &[0, 1, 2]).await;
        });
    }
}

#[test]
fn directory_from_before_restore_is_not_taken_for_the_restored_one() {
    in_virtual_time(async {
        let mut group = old_cluster().await;
        let old_disk = restore_without_rosters(&mut group, &[1, 2]).await;
        group.revive(0, old_disk).await.expect_err("it is outdated");

        let new_disk = restored_without_roster(&group, 0, state(20)).await;
        group.revive(0, new_disk).await.expect("starts");
        assert_members_serve(&group, &[0, 1, 2]).await;

        // Without n3, nothing would outvote n1 if n2 had noted the old directory.
        group.kill(2).await;
        group.restart(1).await;
        assert_members_serve(&group, &[0, 1]).await;
    });
}

#[test]
fn member_from_before_restore_wins_no_election() {
    in_virtual_time(async {
        let mut group = old_cluster().await;
        let leader = group.leader().await;
        at_last(|| group.remove(&leader, group.nodes[2].id())).await;
        TokioRuntime::sleep(SETTLE_TIME).await;
        let old_disk = restore_without_rosters(&mut group, &[0, 1, 2]).await;

        // Only n1 can win, and no handshake warns it. Its log is the longest, but it does not know what is committed.
        group.kill(0).await;
        let [n1, n2, n3] = [0, 1, 2].map(|place| group.nodes[place].id());
        group.cut(n3, Cut::Refused);
        group.withhold("member/introduce", n2);
        for method in ["member/introduce", "raft/append", "raft/prevote"] {
            group.withhold(method, n1);
        }
        group.restart(1).await;
        group.revive(0, old_disk).await.expect("it meets no member");
        let why = TokioRuntime::timeout(LONG, group.nodes[0].failed()).await;
        assert!(
            why.expect("n1 stops")
                .contains("most members have applied other entries")
        );

        group.kill(0).await;
        group.heal();
        assert_members_serve(&group, &[1, 2]).await;
    });
}

#[test]
fn removal_before_restore_does_not_stop_restored_member() {
    in_virtual_time(async {
        let mut group = old_cluster().await;
        let leader = group.leader().await;
        at_last(|| group.remove(&leader, group.nodes[2].id())).await;
        TokioRuntime::sleep(SETTLE_TIME).await;
        let old_disk = restore_without_rosters(&mut group, &[0, 1, 2]).await;

        // The old n1 keeps running while nothing that could stop it gets through, and says that n3 was removed.
        group.kill(0).await;
        let [n1, n2, n3] = [0, 1, 2].map(|place| group.nodes[place].id());
        group.cut(n2, Cut::Refused);
        for method in ["member/introduce", "raft/append", "raft/prevote", "raft/vote"] {
            group.withhold(method, n1);
            group.withhold(method, n3);
        }
        group.revive(0, old_disk).await.expect("it reaches no member");

        // A leader does not ask whether it was removed.
        group.restart(2).await;
        let questions = group.calls("member/standing");
        let failure = TokioRuntime::timeout(SETTLE_TIME, group.nodes[2].failed()).await.ok();
        assert_eq!(failure, None);
        assert!(group.calls("member/standing") > questions);

        group.heal();
        assert_members_serve(&group, &[1, 2]).await;
    });
}

/// Saves a snapshot as `etcdctl snapshot save` does.
async fn save(mut maintenance: MaintenanceClient<tonic::transport::Channel>, path: &Path) {
    let mut messages = maintenance
        .snapshot(pb::SnapshotRequest {})
        .await
        .expect("is served")
        .into_inner();
    let mut bytes = Vec::new();
    while let Some(message) = messages.message().await.expect("goes on") {
        bytes.extend_from_slice(&message.blob);
    }
    std::fs::write(path, bytes).expect("is written");
}

/// The members of a cluster to be restored, and their client URLs.
struct Cluster {
    folder: tempfile::TempDir,
    peers: Vec<(String, Vec<String>)>,
    clients: Vec<String>,
}

impl Cluster {
    fn new(members: usize) -> Self {
        let peer = |number| (format!("n{number}"), vec![free_url()]);
        Self {
            folder: tempfile::tempdir().expect("a folder"),
            peers: (1..=members).map(peer).collect(),
            clients: (0..members).map(|_| free_url()).collect(),
        }
    }

    fn data_dir(&self, place: usize) -> PathBuf {
        self.folder.path().join(&self.peers[place].0)
    }

    fn restore(&self, place: usize, snapshot: &Path) -> RestoreConfig {
        let (name, urls) = self.peers[place].clone();
        RestoreConfig {
            revision_bump: 0,
            snapshot: snapshot.to_owned(),
            data_dir: self.data_dir(place),
            wal_dir: None,
            name,
            advertise_peer_urls: urls,
            initial_cluster: self.peers.clone(),
            cluster_token: TOKEN.to_owned(),
            skips_hash_check: false,
        }
    }

    fn node(&self, place: usize) -> NodeConfig {
        let (name, urls) = self.peers[place].clone();
        let client_urls = vec![self.clients[place].clone()];
        NodeConfig {
            initial_cluster: self.peers.clone(),
            cluster_token: TOKEN.to_owned(),
            ..NodeConfig::alone(&name, self.data_dir(place), client_urls, urls)
        }
    }
}

async fn connect(url: &str) -> tonic::transport::Channel {
    let endpoint = tonic::transport::Endpoint::from_shared(url.to_owned()).expect("a URL");
    for _ in 0..1200 {
        if let Ok(channel) = endpoint.connect().await {
            return channel;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("nobody listens at {url}");
}

/// Skipped if there is no etcd, like the comparisons with it.
#[test]
fn restores_cluster_from_a_snapshot_of_an_etcd() {
    let Some(etcd) = Etcd::start() else { return };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    let cluster = Cluster::new(3);
    let saved = cluster.folder.path().join("saved");
    runtime.block_on(LocalSet::new().run_until(async {
        let channel = etcd.connect().await;
        let mut theirs = KvClient::new(channel.clone());
        for key in 0..300 {
            theirs.put(put(&format!("k{key}"), "theirs")).await.expect("is written");
        }
        let deleted = pb::DeleteRangeRequest {
            key: "k7".into(),
            ..pb::DeleteRangeRequest::default()
        };
        let last = theirs.delete_range(deleted).await.expect("is deleted").into_inner();
        let revision = last.header.expect("a header").revision;
        save(MaintenanceClient::new(channel), &saved).await;
        for place in 0..3 {
            let made = restore(&cluster.restore(place, &saved))
                .await
                .expect("the snapshot is whole");
            assert_eq!((made.revision, made.keys), (Revision(revision), 299));
            let node = run(cluster.node(place), std::future::pending());
            tokio::task::spawn_local(async { panic!("it ended: {:?}", node.await) });
        }
        for (place, url) in cluster.clients.iter().enumerate() {
            let mut ours = KvClient::new(connect(url).await);
            let written = loop {
                // Until there is a leader.
                if let Ok(written) = ours.put(put(&format!("new{place}"), "ours")).await {
                    break written.into_inner();
                }
            };
            assert_eq!(
                written.header.expect("a header").revision,
                revision + 1 + place as i64,
                "revisions go on"
            );
            let all = pb::RangeRequest {
                key: "k".into(),
                range_end: "l".into(),
                count_only: true,
                ..pb::RangeRequest::default()
            };
            let read = ours.range(all).await.expect("reads").into_inner();
            assert_eq!(read.count, 299);
        }
    }));
}

#[test]
fn users_outlive_restarts_and_are_in_snapshots() {
    TokioRuntime::new(2).block_on(async {
        let options = Options {
            snapshot_count: 10,
            entries_kept: 1,
            ..Options::default()
        };
        let mut group = Group::with(1, options).await;
        let leader = group.leader().await;
        let user = pb::AuthUserAddRequest {
            name: "joe".to_owned(),
            hashed_password: "hash".to_owned(),
            ..pb::AuthUserAddRequest::default()
        };
        let service = AuthService::new(leader.clone());
        let added = service.change(group.within(LONG), Change::UserAdd(user)).await;
        added.expect("is added");
        for key in 0..30 {
            group
                .put(&leader, LONG, &format!("k{key}"), "v")
                .await
                .expect("is written");
        }
        group.restart(0).await;
        let leader = group.leader().await;
        group.put(&leader, LONG, "k", "v").await.expect("is written");
        let hash = leader.with_state(|kv| kv.auth().user("joe").map(|(_, user)| user.password.clone()));
        assert_eq!(hash.as_deref(), Some(&b"hash"[..]));

        let cluster = Cluster::new(1);
        let path = cluster.folder.path().join("saved");
        let service = MaintenanceService::new(leader);
        let saved = service.snapshot(group.within(LONG), pb::SnapshotRequest {}).await;
        let saved = saved.expect("is served");
        let bytes: Vec<u8> = saved.flat_map(|message| message.blob.to_vec()).collect();
        std::fs::write(&path, bytes).expect("is written");
        restore(&cluster.restore(0, &path)).await.expect("it is whole");
        let lists_joe = async {
            let mut client = AuthClient::new(connect(&cluster.clients[0]).await);
            loop {
                if let Ok(users) = client.user_list(pb::AuthUserListRequest {}).await {
                    break users.into_inner().users == ["joe"];
                }
            }
        };
        tokio::select! {
            ended = run(cluster.node(0), std::future::pending()) => panic!("{ended:?}"),
            lists_joe = lists_joe => assert!(lists_joe, "the user is restored"),
        }
    });
}

#[test]
fn restore_requires_complete_snapshot_and_empty_directory() {
    TokioRuntime::new(2).block_on(async {
        let group = Group::with(1, Options::default()).await;
        let leader = group.leader().await;
        for key in 0..50 {
            let key = format!("k{key}");
            group.put(&leader, LONG, &key, "v").await.expect("is written");
        }
        let service = MaintenanceService::new(group.nodes[0].clone());
        let saved = service.snapshot(group.within(LONG), pb::SnapshotRequest {}).await;
        let bytes: Vec<u8> = saved
            .expect("is served")
            .flat_map(|message| message.blob.to_vec())
            .collect();

        let cluster = Cluster::new(1);
        let path = cluster.folder.path().join("saved");
        let mut config = cluster.restore(0, &path);
        let mut damaged = bytes.clone();
        damaged[9_000] ^= 1;
        std::fs::write(&path, damaged).expect("is written");
        let refused = restore(&config).await.expect_err("a bit is wrong");
        assert_matches!(refused, RestoreError::Damaged { .. }, "{refused}");
        assert_matches!(snapshot_status(&path), Err(RestoreError::Damaged { .. }));
        for cut in [bytes.len() - 32, bytes.len() - 1, 4096, 0] {
            std::fs::write(&path, &bytes[..cut]).expect("is written");
            let refused = restore(&config).await.expect_err("its end is missing");
            assert!(refused.to_string().contains("--skip-hash-check"), "{refused}");
            assert_matches!(snapshot_status(&path), Err(RestoreError::NoHash { .. }));
        }
        std::fs::write(&path, &bytes).expect("is written");
        let status = snapshot_status(&path).expect("it is whole");
        assert_eq!((status.keys, status.size_bytes), (50, bytes.len() as u64));
        assert!(!config.data_dir.exists(), "nothing was made");

        // As copied from a data folder of etcd.
        std::fs::write(&path, &bytes[..bytes.len() - 32]).expect("is written");
        config.skips_hash_check = true;
        let made = restore(&config).await.expect("it is whole");
        assert_eq!(made.keys, 50);
        assert_eq!(made.revision, group.nodes[0].with_state(Kv::revision));
        let refused = restore(&config).await.expect_err("there is one already");
        assert_matches!(refused, RestoreError::NotEmpty { .. }, "{refused}");
        config.name = "n2".to_owned();
        let refused = restore(&config).await.expect_err("no member is called so");
        assert_matches!(refused, RestoreError::NotAMember { .. }, "{refused}");
    });
}
