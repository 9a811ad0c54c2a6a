//! The API as JSON: `POST /v3/kv/range` with `{"key": "Zm9v"}`.
//!
//! A request is converted to the corresponding gRPC call, and answered by the same services. Bytes are base64, 64-bit
//! numbers are strings, fields have the names of the `.proto` files, and a stream is answered with one line per
//! message. Unknown fields are ignored. The end of the request body ends the client's side of a stream: a lease
//! renewal is then complete, and a watch lasts until the client disconnects.
//!
//! Source: etcd's documentation, "gRPC gateway"; `api/etcdserverpb/rpc.proto`, the options `google.api.http`; gRPC over
//! HTTP/2, "Length-Prefixed-Message".

use std::sync::LazyLock;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, TE};
use axum::http::{HeaderValue, Request, Response, StatusCode};
use axum::routing::post;
use futures_util::{StreamExt as _, stream};
use http_body_util::{BodyExt as _, Limited};
use prost::Message as _;
use prost_reflect::{
    DescriptorPool, DeserializeOptions, DynamicMessage, MessageDescriptor, MethodDescriptor, SerializeOptions,
};
use serde::Serialize;
use tower::ServiceExt as _;

use super::http_response;
use crate::api::CertificateName;
use crate::service::{ApiError, Code, Consensus};

/// Size from which a message is converted to JSON on another thread. Reflection makes that far slower than encoding it.
const OFFLOAD_BYTES: usize = 64 << 10;

/// The API's prefix, and those that clients of etcd 3.3 and 3.2 use.
pub(crate) const PREFIXES: [&str; 3] = ["v3", "v3beta", "v3alpha"];

/// Metadata that is taken from a header of the same name, or of that name after `Grpc-Metadata-`.
const METADATA: [&str; 4] = ["authorization", "token", "hasleader", "grpc-timeout"];

/// Paths below each prefix, each with its gRPC service and method.
pub(crate) const PATHS: [(&str, &str, &str); 54] = [
    ("kv/range", "etcdserverpb.KV", "Range"),
    ("kv/put", "etcdserverpb.KV", "Put"),
    ("kv/deleterange", "etcdserverpb.KV", "DeleteRange"),
    ("kv/txn", "etcdserverpb.KV", "Txn"),
    ("kv/compaction", "etcdserverpb.KV", "Compact"),
    ("watch", "etcdserverpb.Watch", "Watch"),
    ("lease/grant", "etcdserverpb.Lease", "LeaseGrant"),
    ("lease/revoke", "etcdserverpb.Lease", "LeaseRevoke"),
    ("kv/lease/revoke", "etcdserverpb.Lease", "LeaseRevoke"),
    ("lease/keepalive", "etcdserverpb.Lease", "LeaseKeepAlive"),
    ("lease/timetolive", "etcdserverpb.Lease", "LeaseTimeToLive"),
    ("kv/lease/timetolive", "etcdserverpb.Lease", "LeaseTimeToLive"),
    ("lease/leases", "etcdserverpb.Lease", "LeaseLeases"),
    ("kv/lease/leases", "etcdserverpb.Lease", "LeaseLeases"),
    ("auth/enable", "etcdserverpb.Auth", "AuthEnable"),
    ("auth/disable", "etcdserverpb.Auth", "AuthDisable"),
    ("auth/status", "etcdserverpb.Auth", "AuthStatus"),
    ("auth/authenticate", "etcdserverpb.Auth", "Authenticate"),
    ("auth/user/add", "etcdserverpb.Auth", "UserAdd"),
    ("auth/user/get", "etcdserverpb.Auth", "UserGet"),
    ("auth/user/list", "etcdserverpb.Auth", "UserList"),
    ("auth/user/delete", "etcdserverpb.Auth", "UserDelete"),
    ("auth/user/changepw", "etcdserverpb.Auth", "UserChangePassword"),
    ("auth/user/grant", "etcdserverpb.Auth", "UserGrantRole"),
    ("auth/user/revoke", "etcdserverpb.Auth", "UserRevokeRole"),
    ("auth/role/add", "etcdserverpb.Auth", "RoleAdd"),
    ("auth/role/get", "etcdserverpb.Auth", "RoleGet"),
    ("auth/role/list", "etcdserverpb.Auth", "RoleList"),
    ("auth/role/delete", "etcdserverpb.Auth", "RoleDelete"),
    ("auth/role/grant", "etcdserverpb.Auth", "RoleGrantPermission"),
    ("auth/role/revoke", "etcdserverpb.Auth", "RoleRevokePermission"),
    ("cluster/member/add", "etcdserverpb.Cluster", "MemberAdd"),
    ("cluster/member/remove", "etcdserverpb.Cluster", "MemberRemove"),
    ("cluster/member/update", "etcdserverpb.Cluster", "MemberUpdate"),
    ("cluster/member/list", "etcdserverpb.Cluster", "MemberList"),
    ("cluster/member/promote", "etcdserverpb.Cluster", "MemberPromote"),
    ("maintenance/alarm", "etcdserverpb.Maintenance", "Alarm"),
    ("maintenance/status", "etcdserverpb.Maintenance", "Status"),
    ("maintenance/defragment", "etcdserverpb.Maintenance", "Defragment"),
    ("maintenance/hash", "etcdserverpb.Maintenance", "Hash"),
    ("maintenance/hashkv", "etcdserverpb.Maintenance", "HashKV"),
    ("maintenance/snapshot", "etcdserverpb.Maintenance", "Snapshot"),
    (
        "maintenance/transfer-leadership",
        "etcdserverpb.Maintenance",
        "MoveLeader",
    ),
    ("maintenance/downgrade", "etcdserverpb.Maintenance", "Downgrade"),
    ("lock/lock", "v3lockpb.Lock", "Lock"),
    ("lock/unlock", "v3lockpb.Lock", "Unlock"),
    ("election/campaign", "v3electionpb.Election", "Campaign"),
    ("election/proclaim", "v3electionpb.Election", "Proclaim"),
    ("election/leader", "v3electionpb.Election", "Leader"),
    ("election/observe", "v3electionpb.Election", "Observe"),
    ("election/resign", "v3electionpb.Election", "Resign"),
    // The names in releases before 3.6.
    ("kv/compact", "etcdserverpb.KV", "Compact"),
    ("cluster/member", "etcdserverpb.Cluster", "MemberList"),
    ("maintenance/move-leader", "etcdserverpb.Maintenance", "MoveLeader"),
];

static MESSAGES: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(tribunal_proto::DESCRIPTORS).expect("the descriptors are generated with the messages")
});

/// Creates routes for all paths, which call `grpc`. `uses_certificate_names` returns true while the name in a
/// certificate identifies the user of a gRPC call.
pub(in crate::api) fn router(
    consensus: impl Consensus,
    grpc: Router,
    uses_certificate_names: impl Fn() -> bool + Clone + Send + Sync + 'static,
) -> Router {
    let mut router = Router::new();
    for (path, service, method) in PATHS {
        let grpc = grpc.clone();
        let uses_certificate_names = uses_certificate_names.clone();
        let consensus = consensus.clone();
        let handler = post(move |request: Request<Body>| async move {
            if method != "Authenticate" && relies_on_certificate(&request) && uses_certificate_names() {
                let text =
                    "CommonName of client sending a request against gateway will be ignored and not used as expected\n";
                return http_response(StatusCode::BAD_REQUEST, "text/plain; charset=utf-8", text);
            }
            let called = forward_to_grpc(consensus, grpc, service, method, request).await;
            called.unwrap_or_else(|error| error.into_http_response())
        });
        for prefix in PREFIXES {
            router = router.route(&format!("/{prefix}/{path}"), handler.clone());
        }
    }
    router
}

/// Returns true if a request has no token, but a name in its certificate. As in etcd, that name is not a user here.
fn relies_on_certificate(request: &Request<Body>) -> bool {
    let name = request.extensions().get::<CertificateName>();
    let has_token = [AUTHORIZATION.as_str(), "token"].map(|key| metadata_header(request.headers(), key).is_some());
    name.is_some_and(|name| name.0.is_some()) && !has_token.contains(&true)
}

fn metadata_header<'a>(headers: &'a HeaderMap, key: &str) -> Option<&'a HeaderValue> {
    headers.get(key).or_else(|| headers.get(format!("grpc-metadata-{key}")))
}

pub(in crate::api) fn error_response(error: ApiError) -> Response<Body> {
    GatewayError::new(error.code as u32, error.text).into_http_response()
}

/// An error in the gateway's format.
#[derive(Debug, Serialize)]
struct GatewayError {
    error: String,
    code: u32,
    message: String,
}

impl GatewayError {
    fn new(code: u32, message: impl Into<String>) -> Self {
        let message = message.into();
        Self {
            error: message.clone(),
            code,
            message,
        }
    }

    fn invalid_argument(why: impl ToString) -> Self {
        Self::new(Code::InvalidArgument as u32, why.to_string())
    }

    fn internal(why: impl ToString) -> Self {
        Self::new(Code::Internal as u32, why.to_string())
    }

    /// Returns the error in a call's headers or trailers, if there is one.
    fn from_trailers(trailers: &HeaderMap) -> Option<Self> {
        let text = |name: &str| {
            trailers
                .get(name)
                .map(|value| String::from_utf8_lossy(value.as_bytes()))
        };
        let code = text("grpc-status")?.parse().unwrap_or(Code::Unknown as u32);
        let message = text("grpc-message").unwrap_or_default();
        (code != 0).then(|| Self::new(code, percent_decode(&message)))
    }

    fn http_status(&self) -> StatusCode {
        match Code::from_number(self.code) {
            Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => StatusCode::BAD_REQUEST,
            Code::Unauthenticated => StatusCode::UNAUTHORIZED,
            Code::PermissionDenied => StatusCode::FORBIDDEN,
            Code::NotFound => StatusCode::NOT_FOUND,
            Code::Cancelled => StatusCode::REQUEST_TIMEOUT,
            Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
            Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
            Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
            Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
            Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }

    fn into_http_response(self) -> Response<Body> {
        http_response(self.http_status(), "application/json", to_json_string(&self))
    }

    /// Returns the last line of a stream. etcd 3.5 calls the code `grpc_code` there, and later versions `code`.
    fn to_stream_error_line(&self) -> String {
        let status = self.http_status();
        let error = serde_json::json!({ "error": {
            "grpc_code": self.code,
            "code": self.code,
            "http_code": status.as_u16(),
            "message": self.message,
            "http_status": status.canonical_reason(),
        }});
        format!("{error}\n")
    }
}

/// Decodes an error message of gRPC: bytes other than printable ASCII are `%` and two digits.
fn percent_decode(text: &str) -> String {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let [first, more @ ..] = rest {
        let digits = (*first == b'%').then(|| more.get(..2)).flatten();
        let byte = digits.and_then(|digits| u8::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok());
        bytes.push(byte.unwrap_or(*first));
        rest = if byte.is_some() { &more[2..] } else { more };
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

fn to_json_string(value: &impl Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default()
}

async fn forward_to_grpc(
    consensus: impl Consensus,
    grpc: Router,
    service: &str,
    method: &str,
    request: Request<Body>,
) -> Result<Response<Body>, GatewayError> {
    let found = MESSAGES.get_service_by_name(service);
    let found = found.and_then(|service| service.methods().find(|known| known.name() == method));
    let found: MethodDescriptor = found.ok_or_else(|| GatewayError::new(Code::Unimplemented as u32, method))?;

    let (parts, body) = request.into_parts();
    // Base64 makes a request a third larger.
    let bytes_max = consensus.request_limits().max_message_bytes() / 3 * 4 + 1024;
    let body = Limited::new(body, bytes_max).collect().await;
    let body = body.map_err(|_| GatewayError::invalid_argument("the request is too large or was broken off"))?;
    let frames = json_to_grpc_frames(&found.input(), &body.to_bytes())?;
    let mut request = Request::post(format!("/{service}/{method}"))
        .header(CONTENT_TYPE, "application/grpc")
        .header(TE, "trailers");
    for key in METADATA {
        if let Some(value) = metadata_header(&parts.headers, key) {
            request = request.header(key, value);
        }
    }
    let request = request.body(Body::from(frames)).map_err(GatewayError::internal)?;
    let answer = grpc.oneshot(request).await.unwrap_or_else(|never| match never {});
    if let Some(error) = GatewayError::from_trailers(answer.headers()) {
        return Err(error);
    }
    if found.is_server_streaming() {
        return Ok(stream_json_lines(consensus, found.output(), answer.into_body()).await);
    }
    let collected = answer.into_body().collect().await;
    let collected = collected.map_err(GatewayError::internal)?;
    if let Some(error) = collected.trailers().and_then(GatewayError::from_trailers) {
        return Err(error);
    }
    let mut bytes = collected.to_bytes();
    let message = take_grpc_message(&mut bytes).unwrap_or_default();
    Ok(http_response(
        StatusCode::OK,
        "application/json",
        to_json(&consensus, found.output(), message).await?,
    ))
}

/// Converts every JSON value in a request's body to a gRPC message; an empty body is an empty message.
fn json_to_grpc_frames(of: &MessageDescriptor, body: &[u8]) -> Result<Bytes, GatewayError> {
    let mut frames = Vec::new();
    let mut add = |message: DynamicMessage| {
        let length = u32::try_from(message.encoded_len()).unwrap_or(u32::MAX);
        frames.push(0);
        frames.extend(length.to_be_bytes());
        frames.extend(message.encode_to_vec());
    };
    let options = DeserializeOptions::new().deny_unknown_fields(false);
    let mut is_empty = true;
    for value in serde_json::Deserializer::from_slice(body).into_iter::<serde_json::Value>() {
        let value = value.map_err(GatewayError::invalid_argument)?;
        let message = DynamicMessage::deserialize_with_options(of.clone(), value, &options);
        add(message.map_err(GatewayError::invalid_argument)?);
        is_empty = false;
    }
    if is_empty {
        add(DynamicMessage::new(of.clone()));
    }
    Ok(frames.into())
}

/// Takes the next complete gRPC message from the received bytes.
fn take_grpc_message(bytes: &mut Bytes) -> Option<Bytes> {
    let length = u32::from_be_bytes(bytes.get(1..5)?.try_into().ok()?) as usize;
    if bytes.len() - 5 < length {
        return None;
    }
    let mut message = bytes.split_to(5 + length);
    Some(message.split_off(5))
}

async fn to_json(consensus: &impl Consensus, of: MessageDescriptor, message: Bytes) -> Result<String, GatewayError> {
    if message.len() < OFFLOAD_BYTES {
        return message_to_json_text(&of, message);
    }
    consensus.offload(move || message_to_json_text(&of, message)).await
}

fn message_to_json_text(of: &MessageDescriptor, message: Bytes) -> Result<String, GatewayError> {
    let message = DynamicMessage::decode(of.clone(), message).map_err(GatewayError::internal)?;
    let options = SerializeOptions::new().use_proto_field_name(true);
    let mut text = Vec::new();
    let mut serializer = serde_json::Serializer::new(&mut text);
    let written = message.serialize_with_options(&mut serializer, &options);
    written.map_err(GatewayError::internal)?;
    String::from_utf8(text).map_err(GatewayError::internal)
}

/// Answers with one line per message, as it arrives: `{"result":…}`, and possibly `{"error":…}` at the end. An
/// error before the first message also sets the HTTP status.
async fn stream_json_lines(consensus: impl Consensus, of: MessageDescriptor, body: Body) -> Response<Body> {
    let state = (body, Bytes::new());
    let lines = stream::unfold(Some(state), move |state| {
        let consensus = consensus.clone();
        let of = of.clone();
        async move {
            let (mut body, mut arrived) = state?;
            loop {
                if let Some(message) = take_grpc_message(&mut arrived) {
                    return Some(match to_json(&consensus, of, message).await {
                        Ok(text) => (Ok(format!("{{\"result\":{text}}}\n")), Some((body, arrived))),
                        Err(error) => (Err(error), None),
                    });
                }
                let frame = match body.frame().await? {
                    Ok(frame) => frame,
                    Err(error) => return Some((Err(GatewayError::internal(error)), None)),
                };
                match frame.into_data() {
                    Ok(data) => arrived = [arrived, data].concat().into(),
                    Err(frame) => {
                        let error = frame.trailers_ref().and_then(GatewayError::from_trailers)?;
                        return Some((Err(error), None));
                    }
                }
            }
        }
    });
    let mut lines = Box::pin(lines.fuse());
    let first = lines.next().await;
    let status = match &first {
        Some(Err(error)) => error.http_status(),
        _ => StatusCode::OK,
    };
    let lines = stream::iter(first).chain(lines);
    let lines = lines.map(|line| Ok::<_, !>(line.unwrap_or_else(|error| error.to_stream_error_line())));
    http_response(status, "application/json", Body::from_stream(lines))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_gateway_path_maps_to_a_grpc_method() {
        for (path, service, method) in PATHS {
            let service = MESSAGES.get_service_by_name(service).expect("a service");
            assert!(service.methods().any(|known| known.name() == method), "{path}");
        }
    }

    #[test]
    fn decodes_only_valid_percent_escapes() {
        assert_eq!(percent_decode("a%20b%e2%82%ac%zz%"), "a b€%zz%");
    }

    #[test]
    fn splits_messages_regardless_of_chunking() {
        let mut bytes = Bytes::from_static(b"\0\0\0\0\x01a\0\0\0\0\x02b");
        assert_eq!(take_grpc_message(&mut bytes).as_deref(), Some(&b"a"[..]));
        assert_eq!(take_grpc_message(&mut bytes), None, "a part is missing");
        assert_eq!(bytes.len(), 6);
    }
}
