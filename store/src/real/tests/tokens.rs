//! Tokens on open streams, and JSON Web Tokens.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use futures_util::{Stream, stream};
use ring::hmac;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tonic::Request;
use tribunal_proto::etcdserverpb::lease_client::LeaseClient;
use tribunal_proto::etcdserverpb::watch_client::WatchClient;
use tribunal_proto::etcdserverpb::watch_request::RequestUnion;
use tribunal_proto::etcdserverpb::{LeaseKeepAliveRequest, WatchCreateRequest, WatchRequest};

use super::*;
use crate::real::TokenKind;

const SECRET: &str = "a shared secret";
const INVALID: &str = "etcdserver: invalid auth token";
const OLD: &str = "etcdserver: revision of auth store is old";

fn with_jwt(member: Member) -> NodeConfig {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), SECRET).expect("written");
    let kind = TokenKind::open(&format!("jwt,sign-method=HS256,priv-key={}", file.path().display()));
    NodeConfig {
        tokens: kind.expect("valid"),
        ..member.config()
    }
}

fn open_stream<T: Send + 'static>(token: &str) -> (UnboundedSender<T>, Request<impl Stream<Item = T> + use<T>>) {
    let (sender, mut receiver) = unbounded_channel();
    let mut request = Request::new(stream::poll_fn(move |context| receiver.poll_recv(context)));
    request.metadata_mut().insert("token", token.parse().expect("ASCII"));
    (sender, request)
}

async fn change_password_under_streams(member: Member, expected: &str) {
    let token = member.enable_auth().await;
    member
        .succeed(&token, "lease/grant", json!({"ID": 7, "TTL": 600}))
        .await;
    let channel = member.channel(CLIENT).await;
    let (watches, request) = open_stream(&token);
    let mut created = WatchClient::new(channel.clone()).watch(request).await.expect("opened");
    let mut watch = async || {
        let request_union = Some(RequestUnion::CreateRequest(WatchCreateRequest::default()));
        watches.send(WatchRequest { request_union }).expect("open");
        let response = created.get_mut().message().await.expect("no error");
        response.expect("a response").cancel_reason
    };
    let (renewals, request) = open_stream(&token);
    let mut renewed = LeaseClient::new(channel)
        .lease_keep_alive(request)
        .await
        .expect("opened");
    let mut renew = async || {
        renewals.send(LeaseKeepAliveRequest { id: 7 }).expect("open");
        renewed.get_mut().message().await
    };
    assert_eq!(watch().await, "");
    assert_eq!(renew().await.expect("renewed").expect("a response").ttl, 600);

    member
        .succeed(&token, "auth/user/changepw", json!({"name": "root", "password": "new"}))
        .await;
    let reason = watch().await;
    assert!(
        reason.starts_with("rpc error: code = ") && reason.ends_with(expected),
        "{reason}"
    );
    assert_eq!(renew().await.expect_err("an old token").message(), expected);
    let token = member.log_in("new").await;
    member.succeed(&token, "lease/keepalive", json!({"ID": 7})).await;
}

#[tokio::test]
async fn password_change_invalidates_open_streams() {
    let member = Member(6);
    member
        .run(member.config(), change_password_under_streams(member, INVALID))
        .await;
    member
        .run(with_jwt(member), change_password_under_streams(member, OLD))
        .await;
}

#[tokio::test]
async fn a_jwt_needs_the_right_signature_time_and_revision() {
    let member = Member(7);
    let sign = |secret: &str, algorithm: &str, claims: Value| {
        let parts = [json!({"alg": algorithm}), claims].map(|part| BASE64.encode(part.to_string()));
        let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
        let message = parts.join(".");
        format!("{message}.{}", BASE64.encode(hmac::sign(&key, message.as_bytes())))
    };
    let test = async {
        let own = member.enable_auth().await;
        let claims = BASE64.decode(own.split('.').nth(1).expect("claims")).expect("base64");
        let claims: Value = serde_json::from_slice(&claims).expect("JSON");
        assert_eq!((&claims["username"], &claims["revision"]), (&json!("root"), &json!(3)));
        member
            .succeed(&own, "auth/role/add", json!({"name": "unrelated"}))
            .await;

        let mut own_from_future = claims.clone();
        own_from_future["revision"] = json!(5);

        let later = claims["exp"].as_u64().expect("an expiry");
        let claims = |user: &str, revision: u64, exp: u64| json!({"username": user, "revision": revision, "exp": exp});
        let early = json!({"username": "root", "revision": 4, "nbf": later});
        // After a return to a backup, a token for another password has a current or a future revision.
        let for_other_password =
            |revision: u64| json!({"username": "root", "revision": revision, "credential": "other"});
        for (token, expected) in [
            (sign(SECRET, "HS256", for_other_password(4)), Some(OLD)),
            (sign(SECRET, "HS256", for_other_password(9)), Some(INVALID)),
            (own, None),
            (sign(SECRET, "HS256", own_from_future), Some(INVALID)),
            (sign(SECRET, "HS256", claims("root", 5, later)), Some(INVALID)),
            (sign(SECRET, "HS256", claims("root", 4, later)), None),
            (sign(SECRET, "HS256", claims("root", 3, later)), Some(OLD)),
            (sign(SECRET, "HS256", claims("root", 4, 1)), Some(INVALID)),
            (sign(SECRET, "HS256", early), Some(INVALID)),
            (sign(SECRET, "HS256", claims("nobody", 4, later)), Some(INVALID)),
            (sign(SECRET, "none", claims("root", 4, later)), Some(INVALID)),
            (sign("another", "HS256", claims("root", 4, later)), Some(INVALID)),
            ("a.b.c".to_owned(), Some(INVALID)),
        ] {
            let (_, response) = member.call(&token, "kv/range", json!({"key": "aw=="})).await;
            assert_eq!(response["message"].as_str(), expected, "{token}");
        }
    };
    member.run(with_jwt(member), test).await;
}
