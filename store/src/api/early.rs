//! The responses of a starting member that has no data yet, because it is joining or replaying its log.

use axum::body::Body;
use axum::http::{Request, Response, StatusCode, Uri};
use tower::Service as _;
use tribunal_proto::health::health_server::{HealthServer, SERVICE_NAME};

use super::health::HealthService;
use super::http::{gateway, http_response};
use super::listener::is_grpc;
use super::to_grpc_status;
use crate::service::ApiError;

const TEXT: &str = "text/plain; charset=utf-8";
const JSON: &str = "application/json";
const METRICS: &str = "# TYPE etcd_server_has_leader gauge\netcd_server_has_leader 0\n";

/// Returns true for health checks and metrics.
pub(crate) fn is_probe(uri: &Uri) -> bool {
    ["livez", "readyz", "health", "metrics", SERVICE_NAME].contains(&first_segment(uri))
}

/// Responds to a probe, or to another request that was still waiting when the member stopped.
pub(crate) async fn respond(request: Request<tonic::body::Body>) -> Response<Body> {
    let is_local = request
        .uri()
        .query()
        .is_some_and(|query| query.contains("serializable=true"));
    let unavailable = StatusCode::SERVICE_UNAVAILABLE;
    match first_segment(request.uri()) {
        "livez" => http_response(StatusCode::OK, TEXT, "ok\n"),
        "readyz" => http_response(unavailable, TEXT, "the member is starting\nreadyz check failed\n"),
        "health" if is_local => http_response(StatusCode::OK, JSON, r#"{"health":"true","reason":""}"#),
        "health" => http_response(unavailable, JSON, r#"{"health":"false","reason":"RAFT NO LEADER"}"#),
        "metrics" => http_response(StatusCode::OK, TEXT, METRICS),
        SERVICE_NAME => {
            let Ok(response) = HealthServer::new(HealthService::before_start()).call(request).await;
            response.map(Body::new)
        }
        _ if is_grpc(&request) => to_grpc_status(ApiError::stopped()).into_http(),
        _ => gateway::error_response(ApiError::stopped()),
    }
}

fn first_segment(uri: &Uri) -> &str {
    uri.path().split('/').nth(1).unwrap_or_default()
}
