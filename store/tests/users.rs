//! Goal: users, roles and permissions are those of etcd, in every code and message.
//! Method: the same requests, one after the other, to an etcd of one member and to this store's services on top of a
//! state machine; then a table of users, requests and ranges. Skipped, and reported so, if there is no etcd; then an
//! error if `TRIBUNAL_REQUIRE_PEERS` is set.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use tonic::Request;
use tonic::body::Body;
use tonic::client::GrpcService;
use tonic::codegen::{Body as HttpBody, Bytes, StdError};
use tribunal_proto::authpb::Permission;
use tribunal_proto::authpb::permission::Type::{self, Read, Readwrite, Write};
use tribunal_proto::etcdserverpb as pb;
use tribunal_proto::etcdserverpb::auth_client::AuthClient;
use tribunal_proto::etcdserverpb::compare::{CompareResult, CompareTarget};
use tribunal_proto::etcdserverpb::kv_client::KvClient;
use tribunal_proto::etcdserverpb::request_op::Request as Op;
use tribunal_proto::etcdserverpb::watch_client::WatchClient;
use tribunal_proto::etcdserverpb::watch_request::RequestUnion;
use tribunal_store::api::{self, UserSettings};
use tribunal_store::kv::Kv;
use tribunal_store::real::Credentials;
use tribunal_store::service::{Consensus as _, WatchSettings};

use crate::against_etcd::{Etcd, Single};

/// A request of an administrator.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    AddUser(&'static str),
    DeleteUser(&'static str),
    ChangePassword(&'static str),
    User(&'static str),
    Users,
    AddRole(&'static str),
    DeleteRole(&'static str),
    Role(&'static str),
    Roles,
    Give(&'static str, &'static str),
    Take(&'static str, &'static str),
    Grant(&'static str, Type, &'static str, &'static str),
    GrantNothing(&'static str),
    Revoke(&'static str, &'static str, &'static str),
    Enable,
    Disable,
    Status,
    LogIn(&'static str, &'static str),
}

use Step::{
    AddRole, AddUser, ChangePassword, DeleteRole, DeleteUser, Disable, Enable, Give, Grant, GrantNothing, LogIn,
    Revoke, Role, Roles, Status, Take, User, Users,
};

/// Each step with its user; authentication is disabled at first.
const STEPS: [(&str, Step); 63] = [
    ("", LogIn("root", "root")),
    ("", Enable),
    ("", AddUser("")),
    ("", AddUser("root")),
    ("", AddUser("root")),
    ("", Enable),
    ("", AddRole("")),
    ("", AddRole("root")),
    ("", AddRole("root")),
    ("", Give("root", "root")),
    ("", Give("root", "root")),
    ("", Give("root", "nothing")),
    ("", Give("nobody", "root")),
    ("", AddRole("reader")),
    ("", AddRole("writer")),
    ("", AddRole("both")),
    ("", Grant("reader", Read, "b", "e")),
    ("", Grant("reader", Read, "e", "g")),
    ("", Grant("reader", Readwrite, "x", "")),
    ("", Grant("reader", Read, "x", "")),
    ("", Grant("writer", Write, "b", "\0")),
    ("", Grant("both", Readwrite, "c", "d")),
    ("", Grant("nothing", Read, "c", "d")),
    ("", GrantNothing("both")),
    ("", Revoke("reader", "x", "y")),
    ("", Revoke("nothing", "x", "")),
    ("", AddUser("alice")),
    ("", AddUser("bob")),
    ("", AddUser("carol")),
    ("", AddUser("dave")),
    ("", Give("alice", "reader")),
    ("", Give("bob", "writer")),
    ("", Give("carol", "writer")),
    ("", Give("carol", "reader")),
    ("", Give("dave", "both")),
    ("", Enable),
    ("", Enable),
    ("", Status),
    ("", Users),
    ("", LogIn("root", "wrong")),
    ("", LogIn("nobody", "nobody")),
    ("", LogIn("root", "root")),
    ("", LogIn("alice", "alice")),
    ("", LogIn("bob", "bob")),
    ("", LogIn("carol", "carol")),
    ("", LogIn("dave", "dave")),
    ("alice", Users),
    ("alice", Roles),
    ("alice", User("alice")),
    ("alice", User("bob")),
    ("alice", Role("reader")),
    ("alice", Role("writer")),
    ("alice", AddRole("mine")),
    ("alice", Enable),
    ("root", Users),
    ("root", Roles),
    ("root", User("carol")),
    ("root", User("nobody")),
    ("root", Role("reader")),
    ("root", Role("root")),
    ("root", DeleteUser("root")),
    ("root", DeleteRole("root")),
    ("root", Take("root", "root")),
];

/// Steps after the first table, which revoke rights.
const LATER: [(&str, Step); 14] = [
    ("root", Take("alice", "writer")),
    ("root", Take("alice", "reader")),
    ("root", Take("nobody", "reader")),
    ("root", Revoke("writer", "b", "\0")),
    ("root", DeleteRole("both")),
    ("root", DeleteRole("both")),
    ("root", User("dave")),
    ("root", ChangePassword("carol")),
    ("root", ChangePassword("nobody")),
    ("carol", User("carol")),
    ("root", DeleteUser("dave")),
    ("root", DeleteUser("dave")),
    ("dave", User("dave")),
    ("", LogIn("dave", "dave")),
];

const USERS: [&str; 6] = ["", "root", "alice", "bob", "carol", "dave"];

const RANGES: [(&str, &str); 12] = [
    ("a", ""),
    ("b", ""),
    ("c", ""),
    ("x", ""),
    ("c", "d"),
    ("b", "g"),
    ("b", "h"),
    ("a", "c"),
    ("b", "\0"),
    ("\0", "\0"),
    ("d", "c"),
    ("x", "x\0"),
];

/// The result of a request: its compared content, or code and message.
pub(crate) type Ending = Result<String, (i32, String)>;

/// A request for keys.
#[derive(Clone, Copy, Debug)]
enum Kind {
    Range,
    Put,
    PutWithPrevious,
    Delete,
    DeleteWithPrevious,
    Compare,
    TxnRange,
    TxnPut,
    TxnDelete,
    Watch,
}

const KINDS: [Kind; 10] = [
    Kind::Range,
    Kind::Put,
    Kind::PutWithPrevious,
    Kind::Delete,
    Kind::DeleteWithPrevious,
    Kind::Compare,
    Kind::TxnRange,
    Kind::TxnPut,
    Kind::TxnDelete,
    Kind::Watch,
];

#[tokio::test]
async fn auth_responses_match_etcd_for_every_user() {
    let Some(etcd) = Etcd::start() else { return };
    let state = Single::default();
    let users = UserSettings {
        credentials: Some(Arc::new(Credentials::new(4))),
        ..UserSettings::default()
    };
    let router = api::router(state.clone(), || Duration::ZERO, WatchSettings::default(), users);
    let mut ours = Store::new(router);
    let mut theirs = Store::new(etcd.connect().await);
    let mut permitted = 0;
    let mut denied = 0;
    for steps in [&STEPS[..], &LATER[..]] {
        for (user, step) in steps {
            let since: &[u32] = match step {
                // It crashes older versions of etcd.
                GrantNothing(_) => &[3, 5],
                // Older versions require a user, and leave it to their clients to know the permissions of root.
                Status | Role("root") => &[3, 7],
                _ => &[],
            };
            if etcd.is_before(since) {
                continue;
            }
            let answers = [ours.administer(user, *step).await, theirs.administer(user, *step).await];
            assert_eq!(answers[0], answers[1], "left is ours, right etcd's; {user:?}: {step:?}");
        }
        for user in USERS {
            for kind in KINDS {
                for (key, end) in RANGES {
                    let mut answers = [
                        ours.ask(user, kind, key, end).await,
                        theirs.ask(user, kind, key, end).await,
                    ];
                    if etcd.is_before(&[3, 5, 33]) && matches!(kind, Kind::Watch) {
                        // There, whoever may read one key may watch all later ones.
                        if end == "\0" {
                            continue;
                        }
                        // There, all refusals have the same text.
                        answers = answers.map(|answer| answer.map_err(|_| (0, String::new())));
                    }
                    assert_eq!(
                        answers[0], answers[1],
                        "left is ours, right etcd's; {user:?}: {kind:?} of {key:?} to {end:?}"
                    );
                    permitted += usize::from(answers[0].is_ok());
                    denied += usize::from(answers[0].is_err());
                }
            }
        }
    }
    let answers = [
        ours.administer("root", Disable).await,
        theirs.administer("root", Disable).await,
    ];
    assert_eq!(answers[0], answers[1]);
    assert!(
        ours.ask("", Kind::Put, "a", "").await.is_ok(),
        "users are not in force any more"
    );
    eprintln!("{permitted} requests permitted, {denied} refused");
    assert!(
        permitted > 300 && denied > 300,
        "{permitted} requests permitted, {denied} refused"
    );
    assert_eq!(state.with_state(Kv::count_keys), 1);
}

/// The clients of a store, and the tokens that they received.
pub(crate) struct Store<T> {
    auth: AuthClient<T>,
    kv: KvClient<T>,
    watch: WatchClient<T>,
    pub tokens: BTreeMap<String, String>,
}

impl<T> Store<T>
where
    T: GrpcService<Body> + Clone,
    T::Error: Into<StdError>,
    T::ResponseBody: HttpBody<Data = Bytes> + Send + 'static,
    <T::ResponseBody as HttpBody>::Error: Into<StdError> + Send,
{
    pub(crate) fn new(channel: T) -> Self {
        Self {
            auth: AuthClient::new(channel.clone()),
            kv: KvClient::new(channel.clone()),
            watch: WatchClient::new(channel),
            tokens: BTreeMap::new(),
        }
    }

    /// Creates a request with the token of a user, if there is one.
    pub(crate) fn by<R>(&self, user: &str, request: R) -> Request<R> {
        let mut request = Request::new(request);
        if let Some(token) = self.tokens.get(user) {
            let token = token.parse().expect("a token is ASCII");
            request.metadata_mut().insert("token", token);
        }
        request
    }

    pub(crate) async fn administer(&mut self, user: &str, step: Step) -> Ending {
        let text = str::to_owned;
        macro_rules! ask {
            ($method:ident, $request:expr, $shown:expr) => {{
                let request = self.by(user, $request);
                let answer = self.auth.$method(request).await;
                ending(answer.map(|answer| ($shown)(answer.into_inner())))
            }};
        }
        match step {
            AddUser(name) => {
                let request = pb::AuthUserAddRequest {
                    name: text(name),
                    password: text(name),
                    ..pb::AuthUserAddRequest::default()
                };
                ask!(user_add, request, |_| String::new())
            }
            DeleteUser(name) => ask!(user_delete, pb::AuthUserDeleteRequest { name: text(name) }, |_| {
                String::new()
            }),
            ChangePassword(name) => {
                let request = pb::AuthUserChangePasswordRequest {
                    name: text(name),
                    password: text("another"),
                    ..pb::AuthUserChangePasswordRequest::default()
                };
                ask!(user_change_password, request, |_| String::new())
            }
            User(name) => ask!(
                user_get,
                pb::AuthUserGetRequest { name: text(name) },
                |user: pb::AuthUserGetResponse| format!("{:?}", user.roles)
            ),
            Users => ask!(
                user_list,
                pb::AuthUserListRequest {},
                |all: pb::AuthUserListResponse| format!("{:?}", all.users)
            ),
            AddRole(name) => ask!(role_add, pb::AuthRoleAddRequest { name: text(name) }, |_| String::new()),
            DeleteRole(role) => ask!(role_delete, pb::AuthRoleDeleteRequest { role: text(role) }, |_| {
                String::new()
            }),
            Role(role) => ask!(
                role_get,
                pb::AuthRoleGetRequest { role: text(role) },
                |role: pb::AuthRoleGetResponse| format!("{:?}", role.perm)
            ),
            Roles => ask!(
                role_list,
                pb::AuthRoleListRequest {},
                |all: pb::AuthRoleListResponse| format!("{:?}", all.roles)
            ),
            Give(name, role) => {
                let request = pb::AuthUserGrantRoleRequest {
                    user: text(name),
                    role: text(role),
                };
                ask!(user_grant_role, request, |_| String::new())
            }
            Take(name, role) => {
                let request = pb::AuthUserRevokeRoleRequest {
                    name: text(name),
                    role: text(role),
                };
                ask!(user_revoke_role, request, |_| String::new())
            }
            Grant(role, kind, key, range_end) => {
                let perm = Permission {
                    perm_type: kind as i32,
                    key: key.into(),
                    range_end: range_end.into(),
                };
                let request = pb::AuthRoleGrantPermissionRequest {
                    name: text(role),
                    perm: Some(perm),
                };
                ask!(role_grant_permission, request, |_| String::new())
            }
            GrantNothing(role) => {
                let request = pb::AuthRoleGrantPermissionRequest {
                    name: text(role),
                    perm: None,
                };
                ask!(role_grant_permission, request, |_| String::new())
            }
            Revoke(role, key, range_end) => {
                let request = pb::AuthRoleRevokePermissionRequest {
                    role: text(role),
                    key: key.into(),
                    range_end: range_end.into(),
                };
                ask!(role_revoke_permission, request, |_| String::new())
            }
            Enable => ask!(auth_enable, pb::AuthEnableRequest {}, |_| String::new()),
            Status => ask!(
                auth_status,
                pb::AuthStatusRequest {},
                |status: pb::AuthStatusResponse| format!("{} {}", status.enabled, status.auth_revision)
            ),
            Disable => ask!(auth_disable, pb::AuthDisableRequest {}, |_| String::new()),
            LogIn(name, password) => {
                let request = pb::AuthenticateRequest {
                    name: text(name),
                    password: text(password),
                };
                let answer = self.auth.authenticate(request).await;
                ending(answer.map(|answer| {
                    self.tokens.insert(text(name), answer.into_inner().token);
                }))
            }
        }
    }

    pub(crate) async fn put_with(&mut self, user: &str, key: &'static str, lease: i64) -> Ending {
        let put = pb::PutRequest {
            key: key.into(),
            lease,
            ..pb::PutRequest::default()
        };
        ending(self.kv.put(self.by(user, put)).await.map(drop))
    }

    pub(crate) async fn compact(&mut self, user: &str, revision: i64) -> Ending {
        let request = pb::CompactionRequest {
            revision,
            physical: false,
        };
        ending(self.kv.compact(self.by(user, request)).await.map(drop))
    }

    /// Requests a range, or its first key if the request has only one.
    async fn ask(&mut self, user: &str, kind: Kind, key: &'static str, end: &'static str) -> Ending {
        let range = pb::RangeRequest {
            key: key.into(),
            range_end: end.into(),
            ..pb::RangeRequest::default()
        };
        let put = pb::PutRequest {
            key: key.into(),
            ..pb::PutRequest::default()
        };
        let delete = pb::DeleteRangeRequest {
            key: key.into(),
            range_end: end.into(),
            ..pb::DeleteRangeRequest::default()
        };
        let operation = |request| pb::TxnRequest {
            failure: vec![pb::RequestOp { request: Some(request) }],
            ..pb::TxnRequest::default()
        };
        let txn = match kind {
            Kind::Range => return ending(self.kv.range(self.by(user, range)).await.map(drop)),
            Kind::Put => return ending(self.kv.put(self.by(user, put)).await.map(drop)),
            Kind::PutWithPrevious => {
                let put = pb::PutRequest { prev_kv: true, ..put };
                return ending(self.kv.put(self.by(user, put)).await.map(drop));
            }
            Kind::Delete => return ending(self.kv.delete_range(self.by(user, delete)).await.map(drop)),
            Kind::DeleteWithPrevious => {
                let delete = pb::DeleteRangeRequest {
                    prev_kv: true,
                    ..delete
                };
                return ending(self.kv.delete_range(self.by(user, delete)).await.map(drop));
            }
            Kind::Watch => return self.watch(user, key, end).await,
            Kind::Compare => pb::TxnRequest {
                compare: vec![pb::Compare {
                    result: CompareResult::Equal as i32,
                    target: CompareTarget::Version as i32,
                    key: key.into(),
                    range_end: end.into(),
                    target_union: None,
                }],
                ..pb::TxnRequest::default()
            },
            Kind::TxnRange => operation(Op::RequestRange(range)),
            Kind::TxnPut => operation(Op::RequestPut(put)),
            Kind::TxnDelete => operation(Op::RequestDeleteRange(delete)),
        };
        ending(self.kv.txn(self.by(user, txn)).await.map(drop))
    }

    /// Opens a watch. Returns the reason if it is refused.
    async fn watch(&mut self, user: &str, key: &'static str, end: &'static str) -> Ending {
        let create = pb::WatchCreateRequest {
            key: key.into(),
            range_end: end.into(),
            ..pb::WatchCreateRequest::default()
        };
        let request = pb::WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(create)),
        };
        let requests = self.by(user, stream::iter([request]).chain(stream::pending()));
        let mut responses = match self.watch.watch(requests).await {
            Ok(responses) => responses.into_inner(),
            Err(status) => return ending(Err::<(), _>(status)),
        };
        match responses.message().await {
            Ok(Some(response)) if response.canceled => Err((0, response.cancel_reason)),
            Ok(_) => Ok(String::new()),
            Err(status) => ending(Err::<(), _>(status)),
        }
    }
}

/// Returns the compared part of an answer.
pub(crate) fn ending<R: Shown>(answer: Result<R, tonic::Status>) -> Ending {
    answer
        .map(Shown::shown)
        .map_err(|status| (status.code() as i32, status.message().to_owned()))
}

/// The compared part of an answer.
pub(crate) trait Shown {
    fn shown(self) -> String;
}

impl Shown for () {
    fn shown(self) -> String {
        String::new()
    }
}

impl Shown for String {
    fn shown(self) -> String {
        self
    }
}
