//! Goal: a member serves only what its state allows, and knows when it has no leader.
//! Method: whole members in virtual time. Three callers send each request of `states.txt`, as gRPC and as JSON.

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, Version};
use futures_util::{StreamExt as _, stream};
use http_body_util::BodyExt as _;
use openraft_rt_tokio::TokioRuntime;
use prost::Message as _;
use prost_reflect::{DescriptorPool, DynamicMessage, MethodDescriptor};
use serde_json::{Value, json};
use tonic::service::Routes;
use tonic::{Code, Status};
use tower::ServiceExt as _;
use tribunal_env::AsyncRuntime as _;
use tribunal_proto::etcdserverpb::watch_request::RequestUnion;
use tribunal_proto::etcdserverpb::{WatchProgressRequest, WatchRequest};
use tribunal_store::api::{self, UserSettings};
use tribunal_store::consensus::Node;
use tribunal_store::real::Credentials;
use tribunal_store::service::{ApiError, Consensus as _, Context, MemberState, WatchService, WatchSettings};

use crate::group::{Cut, Group, MemberEnv, Options, in_virtual_time, until};

const STATES: [MemberState; 4] = [
    MemberState::Starting,
    MemberState::Serving,
    MemberState::WithoutQuorum,
    MemberState::Stopping,
];

const WATCH: &str = r#"{"create_request":{"key":"aw=="}}"#;

/// The framed responses of gRPC's health check.
const SERVING: &str = "\0\0\0\0\x02\x08\x01";
const NOT_SERVING: &str = "\0\0\0\0\x02\x08\x02";

static METHODS: LazyLock<Vec<(String, MethodDescriptor)>> = LazyLock::new(|| {
    let pool = DescriptorPool::decode(tribunal_proto::DESCRIPTORS).expect("generated");
    let mut methods = Vec::new();
    for service in pool
        .services()
        .filter(|service| !service.full_name().starts_with("tribunal."))
    {
        methods.extend(
            service
                .methods()
                .map(|method| (format!("{}/{}", service.name(), method.name()), method)),
        );
    }
    methods
});

fn table() -> impl Iterator<Item = [&'static str; 7]> {
    let lines = include_str!("states.txt").lines().filter(|line| !line.starts_with('#'));
    lines.map(|line| line.split_whitespace().collect::<Vec<_>>().try_into().expect(line))
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Protocol {
    Grpc,
    Json,
}

/// The client listener of one member.
struct Api(Routes);

impl Api {
    fn of(group: &Group, node: &Node<MemberEnv>) -> Self {
        let users = UserSettings {
            credentials: Some(Arc::new(Credentials::new(4))),
            token_ttl: Duration::from_secs(3600),
            ..UserSettings::default()
        };
        Self(api::router(
            node.clone(),
            group.clock(),
            WatchSettings::default(),
            users,
        ))
    }

    /// Returns whether the member is unavailable, and its error or its first message.
    async fn send(&self, mut request: Request<Body>, token: &str) -> (bool, String) {
        request.headers_mut().insert("grpc-timeout", "100m".parse().unwrap());
        if !token.is_empty() {
            request.headers_mut().insert("token", token.parse().unwrap());
        }

        let (head, mut body) = self.0.clone().oneshot(request).await.unwrap().into_parts();
        let trailers = match body.frame().await.map(|frame| frame.unwrap().into_data()) {
            Some(Ok(data)) => return (head.status == 503, String::from_utf8_lossy(&data).into_owned()),
            Some(Err(frame)) => frame.into_trailers().unwrap(),
            None => head.headers,
        };
        let status = Status::from_header_map(&trailers).expect("a status");
        (status.code() == Code::Unavailable, status.message().to_owned())
    }

    async fn page(&self, path: &str) -> (bool, String) {
        self.send(Request::get(path).body(Body::empty()).unwrap(), "").await
    }

    async fn succeed(&self, path: &str, body: Value) -> Value {
        let (_, text) = self.send(json_request(path, &body.to_string()), "").await;
        assert!(text.contains("header"), "{path}: {text}");
        serde_json::from_str(&text).unwrap()
    }

    /// Enables authentication as the last write, and returns the tokens of the three callers.
    async fn prepare(&self) -> Vec<String> {
        self.succeed("lease/grant", json!({"ID": 7, "TTL": 3600})).await;
        self.succeed("election/campaign", json!({"name": "ZQ==", "lease": 7}))
            .await;
        let users = ["bob", "root"].map(|name| json!({"name": name, "password": name}));
        for user in &users {
            self.succeed("auth/user/add", user.clone()).await;
        }
        self.succeed("auth/role/add", json!({"name": "root"})).await;
        self.succeed("auth/user/grant", json!({"user": "root", "role": "root"}))
            .await;
        self.succeed("auth/enable", json!({})).await;

        let mut tokens = vec![String::new()];
        for user in users {
            let response = self.succeed("auth/authenticate", user).await;
            tokens.push(response["token"].as_str().unwrap().to_owned());
        }
        tokens
    }

    async fn assert_column(&self, state: MemberState, protocol: Protocol, tokens: &[String]) {
        let column = STATES.iter().position(|known| *known == state).unwrap();
        let mut wrong = Vec::new();
        for [method, expected @ .., path, body] in
            table().filter(|[.., path, _]| protocol == Protocol::Grpc || *path != "-")
        {
            for (token, expected) in tokens.iter().zip(expected[column].chars()) {
                let request = match protocol {
                    Protocol::Grpc => grpc_request(method, body),
                    Protocol::Json => json_request(path, body),
                };
                let (is_unavailable, text) = self.send(request, token).await;
                let is_denied = ["permission denied", "user name is empty", "invalid auth token"]
                    .iter()
                    .any(|denial| text.contains(denial));
                let found = if is_unavailable {
                    'u'
                } else if is_denied {
                    'd'
                } else {
                    '.'
                };
                if found != expected {
                    wrong.push(format!(
                        "{method} {body} with {token:?}: {found}, not {expected}: {text:.100}"
                    ));
                }
            }
        }
        assert!(wrong.is_empty(), "{state:?}, {protocol:?}:\n{}", wrong.join("\n"));
    }
}

fn json_request(path: &str, body: &str) -> Request<Body> {
    Request::post(format!("/v3/{path}"))
        .body(body.to_owned().into())
        .unwrap()
}

fn grpc_request(name: &str, body: &str) -> Request<Body> {
    let (_, method) = METHODS.iter().find(|(known, _)| known == name).expect(name);
    let message = DynamicMessage::deserialize(method.input(), &mut serde_json::Deserializer::from_str(body));
    let message = message.expect(body).encode_to_vec();
    let framed = [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat();

    Request::post(format!("/{}/{}", method.parent_service().full_name(), method.name()))
        .version(Version::HTTP_2)
        .header("content-type", "application/grpc")
        .body(framed.into())
        .unwrap()
}

#[test]
fn table_has_every_rpc() {
    let listed: BTreeSet<_> = table().map(|[method, ..]| method).collect();
    assert_eq!(listed, METHODS.iter().map(|(name, _)| name.as_str()).collect());
}

async fn assert_table(protocol: Protocol) {
    let mut group = Group::with(2, Options::default()).await;
    group.leader().await;
    let api = Api::of(&group, &group.nodes[0]);
    let tokens = api.prepare().await;

    // The saved commit point is before the entry that enabled authentication.
    let disk = group.copy_disk(0);
    let other_disk = group.kill(1).await;
    until(|| group.nodes[0].state() == MemberState::WithoutQuorum).await;
    api.assert_column(MemberState::WithoutQuorum, protocol, &tokens).await;

    group.nodes[0].leave().await;
    api.assert_column(MemberState::Stopping, protocol, &tokens).await;

    group.kill(0).await;
    group.revive(0, disk).await.unwrap();
    assert!(!group.nodes[0].with_state(|kv| kv.auth().is_enabled()));
    let api = Api::of(&group, &group.nodes[0]);
    api.assert_column(MemberState::Starting, protocol, &tokens).await;
    for (path, fails) in [
        ("/livez", false),
        ("/health?serializable=true", false),
        ("/metrics", false),
        ("/health", true),
        ("/readyz/serializable_read", true),
    ] {
        assert_eq!(api.page(path).await.0, fails, "{path}");
    }

    group.revive(1, other_disk).await.unwrap();
    group.leader().await;
    api.assert_column(MemberState::Serving, protocol, &tokens).await;
}

#[test]
fn each_state_limits_grpc_requests() {
    in_virtual_time(assert_table(Protocol::Grpc));
}

#[test]
fn each_state_limits_json_requests() {
    in_virtual_time(assert_table(Protocol::Json));
}

/// etcd's client closes a watch permanently after `no leader`, and retries no write.
#[test]
fn requests_wait_for_a_starting_member() {
    in_virtual_time(async {
        let mut group = Group::with(2, Options::default()).await;
        group.leader().await;
        let disk = group.kill(0).await;
        let other_disk = group.kill(1).await;
        group.revive(0, disk).await.unwrap();
        let api = Api::of(&group, &group.nodes[0]);

        let (_, error) = api.send(grpc_request("Watch/Watch", WATCH), "").await;
        assert_eq!(error, ApiError::timed_out().text);
        assert_eq!(api.send(grpc_request("Health/Check", "{}"), "").await.1, NOT_SERVING);

        let waiting = [("watch", WATCH), ("kv/put", r#"{"key":"aw=="}"#)].map(|(path, body)| {
            let mut request = json_request(path, body);
            request.headers_mut().insert("hasleader", "true".parse().unwrap());
            TokioRuntime::spawn(api.0.clone().oneshot(request))
        });
        TokioRuntime::sleep(Duration::from_secs(30)).await;
        assert!(!waiting.iter().any(tokio::task::JoinHandle::is_finished));

        group.revive(1, other_disk).await.unwrap();
        for request in waiting {
            assert_eq!(request.await.unwrap().unwrap().status(), 200);
        }
        assert_eq!(api.send(grpc_request("Health/Check", "{}"), "").await.1, SERVING);
    });
}

#[test]
fn watch_with_unconfirmed_token_ends_with_an_error_that_clients_retry() {
    in_virtual_time(async {
        let group = Group::with(2, Options::default()).await;
        group.leader().await;
        let api = Api::of(&group, &group.nodes[0]);
        api.prepare().await;
        group.kill(1).await;
        until(|| group.nodes[0].state() == MemberState::WithoutQuorum).await;

        let watch = grpc_request("Watch/Watch", WATCH);
        assert_eq!(api.send(watch, "unknown").await, (true, ApiError::timed_out().text));
    });
}

#[test]
fn learner_serves_what_etcds_does_and_fails_only_its_own_check() {
    in_virtual_time(async {
        let mut group = Group::with(1, Options::default()).await;
        let added = group.add(&group.leader().await, 2, true).await.unwrap();
        group.join(2, &added).await;
        group.nodes[1].read_barrier(Context::default()).await.unwrap();
        let api = Api::of(&group, &group.nodes[1]);

        for [method, .., body] in table() {
            let is_served = ["Maintenance/Status", "Maintenance/Snapshot"].contains(&method)
                || method.starts_with("Health/")
                || method == "KV/Range" && body.contains("serializable");

            // Each client tries another member after the code of its own version.
            for (version, expects_unavailable) in [("3.5", true), ("3.6", false)] {
                let mut request = grpc_request(method, body);
                request
                    .headers_mut()
                    .insert("client-api-version", version.parse().unwrap());
                let (is_unavailable, text) = api.send(request, "").await;
                assert_eq!(
                    text != ApiError::not_supported_for_learner().text,
                    is_served,
                    "{method}"
                );
                assert_eq!(is_unavailable, !is_served && expects_unavailable, "{method} {version}");
            }
        }
        for (path, fails) in [
            ("/health", false),
            ("/readyz", true),
            ("/readyz/non_learner", true),
            ("/readyz?exclude=non_learner", false),
        ] {
            assert_eq!(api.page(path).await.0, fails, "{path}");
        }
    });
}

/// One follower still receives heartbeats, from a leader that has no quorum.
#[test]
fn minority_reports_no_leader_and_ends_watches() {
    in_virtual_time(async {
        let group = Group::with(5, Options::default()).await;
        let leader = group.leader().await;
        for node in &group.nodes {
            node.read_barrier(Context::default()).await.unwrap();
        }
        for node in group.followers(&leader).iter().skip(1) {
            group.cut(node.id(), Cut::Silent);
        }

        for node in &group.nodes {
            // Kubernetes requests progress this often, which must not postpone the check.
            let requests = stream::repeat(()).then(|()| async {
                TokioRuntime::sleep(Duration::from_millis(100)).await;
                let request_union = Some(RequestUnion::ProgressRequest(WatchProgressRequest {}));
                Ok::<_, !>(WatchRequest { request_union })
            });
            let settings = WatchSettings {
                requires_leader: true,
                ..WatchSettings::default()
            };
            let responses = WatchService::new(node.clone()).watch(Box::pin(requests), settings);
            let mut errors = std::pin::pin!(responses.filter_map(|response| async { response.err() }));

            assert_eq!(errors.next().await, Some(ApiError::no_leader()));
            assert_eq!((node.state(), node.status().leader), (MemberState::WithoutQuorum, None));
            let (_, metrics) = Api::of(&group, node).page("/metrics").await;
            assert!(
                metrics.contains("\netcd_server_has_leader 0\n") && metrics.contains("\netcd_server_is_leader 0\n")
            );
        }

        group.heal();
        until(|| group.nodes.iter().all(|node| node.state() == MemberState::Serving)).await;
    });
}

#[test]
fn idle_cluster_keeps_its_leader() {
    for size in [1, 3] {
        in_virtual_time(async {
            let group = Group::with(size, Options::default()).await;
            let leader = group.leader().await;
            for _ in 0..50 {
                TokioRuntime::sleep(group.options.election / 5).await;
                assert!(group.nodes.iter().all(|node| node.status().leader == Some(leader.id())));
            }
        });
    }
}
