//! Goal: the permissions for requests other than those for keys are etcd's, in every code and message.
//! Method: each request by each of five callers, to a member of this store; the answers are listed below. etcd 3.7.4
//! gets the same requests; older releases allow more. Without it, the comparison is skipped, which is an error if
//! `TRIBUNAL_REQUIRE_PEERS` is set.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream;
use tonic::body::Body;
use tonic::client::GrpcService;
use tonic::codegen::{Body as HttpBody, Bytes, StdError};
use tribunal_proto::etcdserverpb as pb;
use tribunal_proto::etcdserverpb::cluster_client::ClusterClient;
use tribunal_proto::etcdserverpb::lease_client::LeaseClient;
use tribunal_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use tribunal_proto::v3electionpb::election_client::ElectionClient;
use tribunal_proto::v3electionpb::{CampaignRequest, LeaderKey, LeaderRequest, ProclaimRequest, ResignRequest};
use tribunal_proto::v3lockpb::lock_client::LockClient;
use tribunal_proto::v3lockpb::{LockRequest, UnlockRequest};
use tribunal_store::api::{self, UserSettings};
use tribunal_store::real::Credentials;
use tribunal_store::service::WatchSettings;

use crate::against_etcd::Etcd;
use crate::group::{Group, Options};
use crate::users::{Ending, Step, Store, ending};

/// No name, an invalid token, no role, a role for keys from `b` to `c`, and all rights.
const CALLERS: [&str; 5] = ["", "forged", "bob", "alice", "root"];

/// A lease with a key that alice may write.
const HERS: i64 = 11;
/// A lease with a key that alice may not write.
const OTHERS: i64 = 12;
/// A lease without keys.
const FREE: i64 = 13;
/// A lease that does not exist.
const ABSENT: i64 = 14;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Ask {
    AuthStatus,
    Compact,
    Grant,
    Renew(i64),
    TimeLeft(i64),
    KeysOf(i64),
    Leases,
    Revoke(i64),
    PutWith(i64),
    Status,
    Alarms,
    Disarm,
    Defragment,
    Hash,
    HashKv,
    Snapshot,
    MoveLeader,
    Members,
    AddMember,
    RemoveMember,
    PromoteMember,
    UpdateMember,
    Lock,
    Unlock,
    Campaign,
    Proclaim,
    Leader,
    Observe,
    Resign,
}

use Ask::{
    AddMember, Alarms, AuthStatus, Campaign, Compact, Defragment, Disarm, Grant, Hash, HashKv, KeysOf, Leader, Leases,
    Lock, Members, MoveLeader, Observe, Proclaim, PromoteMember, PutWith, RemoveMember, Renew, Resign, Revoke,
    Snapshot, Status, TimeLeft, Unlock, UpdateMember,
};

/// The result of each request, by [`CALLERS`]: `.` it succeeds, or fails for another reason; `n` no user is given; `t`
/// the token is invalid; `d` permission is denied.
const ANSWERS: [(Ask, &str); 36] = [
    (AuthStatus, ".t..."),
    (Compact, "ntdd."),
    (Grant, "nt..."),
    (Renew(HERS), "ntd.."),
    (Renew(OTHERS), "ntdd."),
    (Renew(FREE), "nt..."),
    (Renew(ABSENT), "nt..."),
    (TimeLeft(OTHERS), "nt..."),
    (KeysOf(HERS), "ntd.."),
    (KeysOf(OTHERS), "ntdd."),
    (KeysOf(ABSENT), "nt..."),
    (Leases, "ntdd."),
    (PutWith(HERS), "ntd.."),
    (PutWith(OTHERS), "ntdd."),
    (Status, "nt..."),
    (Alarms, "nt..."),
    (Disarm, "ntdd."),
    (Defragment, "ntdd."),
    (Hash, "ntdd."),
    (HashKv, "ntdd."),
    (Snapshot, "ntdd."),
    (MoveLeader, "ntdd."),
    (Members, "nt..."),
    (AddMember, "ntdd."),
    (RemoveMember, "ntdd."),
    (PromoteMember, "ntdd."),
    (UpdateMember, "ntdd."),
    (Lock, "ntd.."),
    (Unlock, "ntd.."),
    (Campaign, "ntd.."),
    (Proclaim, "ntd.."),
    (Leader, "ntd.."),
    (Observe, "ntd.."),
    (Resign, "ntd.."),
    (Revoke(OTHERS), "ntdd."),
    (Revoke(HERS), "ntd.."),
];

#[tokio::test]
async fn permission_checks_match_etcd() {
    let group = Group::with(1, Options::default()).await;
    let users = UserSettings {
        credentials: Some(Arc::new(Credentials::new(4))),
        ..UserSettings::default()
    };
    let node = group.leader().await;
    let router = api::router(node, || Duration::ZERO, WatchSettings::default(), users);
    let mut ours = Clients::new(router);
    ours.prepare().await;
    let etcd = Etcd::start_release("3.7.4");
    let mut theirs = match &etcd {
        None => None,
        Some(etcd) => {
            let mut clients = Clients::new(etcd.connect().await);
            clients.prepare().await;
            Some(clients)
        }
    };
    let mut wrong = Vec::new();
    for (ask, expected) in ANSWERS {
        let mut answers = String::new();
        for caller in CALLERS {
            let answer = ours.ask(caller, ask).await;
            answers.push(letter(&answer));
            if let Some(theirs) = &mut theirs {
                let expected = theirs.ask(caller, ask).await;
                // etcd ends this stream without an error.
                let is_silent = ask == Observe && answer.is_err();
                if answer != expected && !is_silent {
                    wrong.push(format!("{ask:?} by {caller:?}: {answer:?}, etcd: {expected:?}"));
                }
            }
        }
        if answers != expected {
            wrong.push(format!("{ask:?}: {answers}, expected: {expected}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

fn letter(answer: &Ending) -> char {
    match answer {
        Err((_, text)) if text == "etcdserver: user name is empty" => 'n',
        Err((_, text)) if text == "etcdserver: invalid auth token" => 't',
        Err((_, text)) if text == "etcdserver: permission denied" => 'd',
        _ => '.',
    }
}

struct Clients<T> {
    store: Store<T>,
    channel: T,
}

impl<T> Clients<T>
where
    T: GrpcService<Body> + Clone,
    T::Error: Into<StdError>,
    T::ResponseBody: HttpBody<Data = Bytes> + Send + 'static,
    <T::ResponseBody as HttpBody>::Error: Into<StdError> + Send,
{
    fn new(channel: T) -> Self {
        Self {
            store: Store::new(channel.clone()),
            channel,
        }
    }

    /// Creates users with their roles, and leases with their keys.
    async fn prepare(&mut self) {
        for (lease, key) in [(HERS, "b1"), (OTHERS, "x"), (FREE, "")] {
            let grant = pb::LeaseGrantRequest { id: lease, ttl: 600 };
            let granted = LeaseClient::new(self.channel.clone()).lease_grant(grant).await;
            granted.expect("a lease");
            if !key.is_empty() {
                self.store.put_with("", key, lease).await.expect("a key");
            }
        }
        let read_and_write = tribunal_proto::authpb::permission::Type::Readwrite;
        for step in [
            Step::AddUser("root"),
            Step::AddRole("root"),
            Step::Give("root", "root"),
            Step::AddRole("r"),
            Step::Grant("r", read_and_write, "b", "c"),
            Step::AddUser("alice"),
            Step::Give("alice", "r"),
            Step::AddUser("bob"),
            Step::Enable,
            Step::LogIn("root", "root"),
            Step::LogIn("alice", "alice"),
            Step::LogIn("bob", "bob"),
        ] {
            self.store.administer("", step).await.expect("it makes sense");
        }
        self.store.tokens.insert("forged".to_owned(), "forged.1".to_owned());
    }

    async fn ask(&mut self, caller: &str, ask: Ask) -> Ending {
        let mut lease = LeaseClient::new(self.channel.clone());
        let by = &self.store;
        match ask {
            AuthStatus => self.store.administer(caller, Step::Status).await,
            Compact => self.store.compact(caller, 1).await,
            PutWith(id) => self.store.put_with(caller, "b2", id).await,
            Grant => {
                let grant = pb::LeaseGrantRequest { id: 0, ttl: 600 };
                ending(lease.lease_grant(by.by(caller, grant)).await.map(drop))
            }
            Renew(id) => {
                let renewal = stream::iter([pb::LeaseKeepAliveRequest { id }]);
                let answers = lease.lease_keep_alive(by.by(caller, renewal)).await;
                match answers {
                    Ok(answers) => ending(answers.into_inner().message().await.map(drop)),
                    Err(status) => ending(Err::<(), _>(status)),
                }
            }
            TimeLeft(id) | KeysOf(id) => {
                let keys = matches!(ask, KeysOf(_));
                let request = pb::LeaseTimeToLiveRequest { id, keys };
                ending(lease.lease_time_to_live(by.by(caller, request)).await.map(drop))
            }
            Leases => ending(
                lease
                    .lease_leases(by.by(caller, pb::LeaseLeasesRequest {}))
                    .await
                    .map(drop),
            ),
            Revoke(id) => ending(
                lease
                    .lease_revoke(by.by(caller, pb::LeaseRevokeRequest { id }))
                    .await
                    .map(drop),
            ),
            Members | AddMember | RemoveMember | PromoteMember | UpdateMember => self.ask_of_members(caller, ask).await,
            Lock | Unlock | Campaign | Proclaim | Leader | Observe | Resign => self.claim(caller, ask).await,
            Status | Alarms | Disarm | Defragment | Hash | HashKv | Snapshot | MoveLeader => {
                self.maintain(caller, ask).await
            }
        }
    }

    async fn maintain(&self, caller: &str, ask: Ask) -> Ending {
        let mut client = MaintenanceClient::new(self.channel.clone());
        let by = &self.store;
        let alarm = |action| pb::AlarmRequest {
            action,
            ..pb::AlarmRequest::default()
        };
        ending(match ask {
            Status => client.status(by.by(caller, pb::StatusRequest {})).await.map(drop),
            Alarms => client.alarm(by.by(caller, alarm(0))).await.map(drop),
            Disarm => client.alarm(by.by(caller, alarm(2))).await.map(drop),
            Defragment => client
                .defragment(by.by(caller, pb::DefragmentRequest {}))
                .await
                .map(drop),
            Hash => client.hash(by.by(caller, pb::HashRequest {})).await.map(drop),
            HashKv => client
                .hash_kv(by.by(caller, pb::HashKvRequest { revision: 0 }))
                .await
                .map(drop),
            MoveLeader => {
                let request = pb::MoveLeaderRequest { target_id: 1 };
                client.move_leader(by.by(caller, request)).await.map(drop)
            }
            _ => match client.snapshot(by.by(caller, pb::SnapshotRequest {})).await {
                Ok(parts) => parts.into_inner().message().await.map(drop),
                Err(status) => Err(status),
            },
        })
    }

    async fn ask_of_members(&self, caller: &str, ask: Ask) -> Ending {
        let mut client = ClusterClient::new(self.channel.clone());
        let by = &self.store;
        let peer_ur_ls = vec!["http://127.0.0.1:9".to_owned()];
        ending(match ask {
            AddMember => {
                let request = pb::MemberAddRequest {
                    peer_ur_ls,
                    is_learner: true,
                };
                client.member_add(by.by(caller, request)).await.map(drop)
            }
            RemoveMember => {
                let request = pb::MemberRemoveRequest { id: 1 };
                client.member_remove(by.by(caller, request)).await.map(drop)
            }
            PromoteMember => {
                let request = pb::MemberPromoteRequest { id: 1 };
                client.member_promote(by.by(caller, request)).await.map(drop)
            }
            UpdateMember => {
                let request = pb::MemberUpdateRequest { id: 1, peer_ur_ls };
                client.member_update(by.by(caller, request)).await.map(drop)
            }
            _ => {
                let request = pb::MemberListRequest { linearizable: true };
                client.member_list(by.by(caller, request)).await.map(drop)
            }
        })
    }

    /// Calls locks and elections, with names that alice may write; each caller has its own.
    async fn claim(&self, caller: &str, ask: Ask) -> Ending {
        let mut locks = LockClient::new(self.channel.clone());
        let mut elections = ElectionClient::new(self.channel.clone());
        let by = &self.store;
        let name = Bytes::from(format!("b{caller}"));
        let leader = || LeaderKey {
            name: name.clone(),
            key: "b/none".into(),
            rev: 1,
            lease: FREE,
        };
        ending(match ask {
            Lock => {
                let request = LockRequest { name, lease: FREE };
                locks.lock(by.by(caller, request)).await.map(drop)
            }
            Unlock => {
                let request = UnlockRequest { key: "b/none".into() };
                locks.unlock(by.by(caller, request)).await.map(drop)
            }
            Campaign => {
                let request = CampaignRequest {
                    name,
                    lease: FREE,
                    value: Bytes::new(),
                };
                elections.campaign(by.by(caller, request)).await.map(drop)
            }
            Proclaim => {
                let request = ProclaimRequest {
                    leader: Some(leader()),
                    value: Bytes::new(),
                };
                elections.proclaim(by.by(caller, request)).await.map(drop)
            }
            Resign => {
                let request = ResignRequest { leader: Some(leader()) };
                elections.resign(by.by(caller, request)).await.map(drop)
            }
            Leader => elections.leader(by.by(caller, LeaderRequest { name })).await.map(drop),
            _ => match elections.observe(by.by(caller, LeaderRequest { name })).await {
                Ok(leaders) => leaders.into_inner().message().await.map(drop),
                Err(status) => Err(status),
            },
        })
    }
}
