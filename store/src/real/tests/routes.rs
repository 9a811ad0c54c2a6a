//! What each listener serves.

use std::assert_matches;
use std::collections::BTreeSet;

use axum::http::Request;
use http_body_util::{BodyExt as _, Full};
use prost::Message as _;
use prost_reflect::{DescriptorPool, DynamicMessage, MethodDescriptor};
use tonic::{Code, Status};
use tower::ServiceExt as _;
use tribunal_proto::health::HealthCheckRequest;
use tribunal_proto::health::health_check_response::ServingStatus;
use tribunal_proto::health::health_client::HealthClient;

use super::*;
use crate::api::{PATHS, PREFIXES};

const HTTP: u16 = 2382;

const PAGES: [&str; 5] = ["/health", "/livez", "/readyz", "/metrics", "/version"];

/// The error for a request without credentials.
const ANONYMOUS: &str = "etcdserver: user name is empty";

/// Methods that get past the check of credentials without any. They reveal no keys and change nothing.
const OPEN: [&str; 5] = [
    "etcdserverpb.Auth.AuthStatus",
    "etcdserverpb.Auth.Authenticate",
    "etcdserverpb.Maintenance.Downgrade",
    "grpc.health.v1.Health.Check",
    "grpc.health.v1.Health.Watch",
];

/// Returns a request that is valid, so that only its missing credentials can be the reason for a rejection.
fn valid_request(method: &str) -> Value {
    match method {
        "Range" | "RangeStream" | "Put" | "DeleteRange" | "Unlock" => json!({"key": "aw=="}),
        "Txn" => json!({"success": [{"request_range": {"key": "aw=="}}]}),
        "Watch" => json!({"create_request": {"key": "aw=="}}),
        "MemberAdd" | "MemberUpdate" => json!({"peerURLs": ["http://127.83.50.1:2390"]}),
        "Lock" | "Campaign" | "Leader" | "Observe" => json!({"name": "aw==", "lease": 1}),
        "Proclaim" | "Resign" => json!({"leader": {"name": "aw==", "key": "aw==", "rev": 1, "lease": 1}}),
        _ => json!({}),
    }
}

/// Calls a method. Returns the first message as text, or the error; `None` if the listener does not serve the method.
async fn grpc(channel: &Channel, method: &MethodDescriptor) -> Option<String> {
    let options = prost_reflect::DeserializeOptions::new().deny_unknown_fields(false);
    let message = DynamicMessage::deserialize_with_options(method.input(), valid_request(method.name()), &options);
    let message = message.expect("a request").encode_to_vec();
    let frame = [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat();
    let request = Request::post(format!("/{}/{}", method.parent_service().full_name(), method.name()))
        .header("content-type", "application/grpc")
        .body(tonic::body::Body::new(Full::new(bytes::Bytes::from(frame))));
    let response = channel.clone().oneshot(request.expect("a request")).await;
    let (head, mut body) = response.expect("a response").into_parts();
    if head.status == 404 {
        return None;
    }
    let status = match Status::from_header_map(&head.headers) {
        Some(status) => status,
        None => match body.frame().await.expect("a frame").expect("no error").into_data() {
            Ok(data) => return Some(String::from_utf8_lossy(&data).into_owned()),
            Err(frame) => Status::from_header_map(frame.trailers_ref().expect("trailers")).expect("a status"),
        },
    };
    let is_unknown = status.code() == Code::Unimplemented && !status.message().contains("Downgrade");
    (!is_unknown).then(|| status.message().to_owned())
}

/// Sends a request to the gateway. A watch never ends, so it gets an invalid request, which shows that it is served.
async fn gateway(member: Member, port: u16, path: &str, method: &str) -> (u16, String) {
    let body = match method {
        "Watch" => "[".to_owned(),
        method => valid_request(method).to_string(),
    };
    member.http(port, &format!("POST {path}"), "", &body).await
}

/// Tries every route on a listener without credentials, and checks which kinds it serves.
async fn check_listener(member: Member, port: u16, has_grpc: bool, has_gateway: bool, pages: &[&str]) {
    let pool = DescriptorPool::decode(tribunal_proto::DESCRIPTORS).expect("descriptors");
    let channel = member.channel(port).await;
    let mut open = BTreeSet::new();
    for service in pool.services() {
        let is_internal = service.package_name() == "tribunal.peer";
        for method in service.methods() {
            let name = method.full_name().to_owned();
            let response = grpc(&channel, &method).await;
            let is_served = if is_internal { port == PEER } else { has_grpc };
            assert_eq!(response.is_some(), is_served, "{name} on {port}: {response:?}");
            if !is_internal && response.is_some_and(|response| !response.contains(ANONYMOUS)) {
                open.insert(name);
            }
            let line = format!("POST /{}/{}", service.full_name(), method.name());
            let (status, _) = member.http(port, &line, "Content-Type: application/grpc\r\n", "").await;
            assert_matches!(status, 0 | 404, "{line} over HTTP/1 on {port}: {status}");
        }
    }
    assert_eq!(
        Vec::from_iter(&open),
        if has_grpc { &OPEN[..] } else { &[] },
        "on {port}"
    );
    for prefix in PREFIXES {
        for (path, service, method) in PATHS {
            let (status, body) = gateway(member, port, &format!("/{prefix}/{path}"), method).await;
            assert_eq!(
                !matches!(status, 0 | 404),
                has_gateway,
                "/{prefix}/{path} on {port}: {body}"
            );
            let is_open = method == "Watch" || OPEN.contains(&&*format!("{service}.{method}"));
            assert!(
                !has_gateway || is_open || body.contains(ANONYMOUS),
                "{path} on {port}: {body}"
            );
        }
    }
    for page in PAGES {
        let (status, _) = member.http(port, &format!("GET {page}"), "", "").await;
        assert_eq!(status == 200, pages.contains(&page), "{page} on {port}: {status}");
    }
}

#[tokio::test]
async fn all_listeners_require_credentials_for_api_routes() {
    let member = Member(1);
    let test = async {
        member
            .succeed("", "kv/put", json!({"key": "aw==", "value": "dg=="}))
            .await;
        let token = member.enable_auth().await;
        let before = member.succeed(&token, "maintenance/status", json!({})).await;
        check_listener(member, CLIENT, true, true, &PAGES).await;
        check_listener(member, METRICS, false, false, &PAGES[..4]).await;
        check_listener(member, PEER, false, false, &[]).await;
        let after = member.succeed(&token, "maintenance/status", json!({})).await;
        assert_eq!(after["header"]["revision"], before["header"]["revision"]);
    };
    member.run(member.config(), test).await;
}

#[tokio::test]
async fn separate_http_listener_works_with_gateway_disabled() {
    let member = Member(2);
    let config = NodeConfig {
        client_http_urls: member.urls(HTTP),
        has_gateway: false,
        ..member.config()
    };
    let test = async {
        check_listener(member, HTTP, false, false, &PAGES).await;
        assert_eq!(member.http(CLIENT, "GET /health", "", "").await.0, 404);
        let mut health = HealthClient::new(member.channel(CLIENT).await);
        let serving = health.check(HealthCheckRequest::default()).await.expect("served");
        assert_eq!(serving.get_ref().status(), ServingStatus::Serving);
        let service = "other".to_owned();
        let unknown = health.check(HealthCheckRequest { service }).await;
        assert_eq!(unknown.expect_err("no such service").code(), Code::NotFound);
    };
    member.run(config, test).await;
}

#[tokio::test]
async fn the_host_whitelist_applies_to_http_on_client_urls() {
    let member = Member(3);
    let config = NodeConfig {
        host_whitelist: vec!["store.test".into(), "::1".into()],
        ..member.config()
    };
    let test = async {
        for (host, expected) in [
            ("store.test", 200),
            ("store.test:2379", 200),
            ("[::1]:2379", 200),
            ("other.test", 421),
            ("", 421),
        ] {
            for line in ["GET /version", "POST /v3/maintenance/status"] {
                let (status, _) = member.http(CLIENT, line, &format!("Host: {host}\r\n"), "").await;
                assert_eq!(status, expected, "{line} for {host}");
            }
        }
        let mut health = HealthClient::new(member.channel(CLIENT).await);
        health
            .check(HealthCheckRequest::default())
            .await
            .expect("gRPC is exempt");
    };
    member.run(config, test).await;
}
