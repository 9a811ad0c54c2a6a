//! HTTP pages on the port of the gRPC services: health, version, metrics, and the API as JSON.
//!
//! Source: etcd, `server/etcdserver/api/etcdhttp/`; its documentation, "Monitoring etcd" and "gRPC gateway".

pub(super) mod gateway;
mod health;
mod metrics;

use axum::Router;
use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::{Response, StatusCode};
use axum::routing::get;

use crate::service::{Consensus, ETCD_VERSION};

/// Returns the pages of a client URL, except for the gateway.
pub(super) fn client_routes<C: Consensus>(consensus: C) -> Router {
    monitoring_routes(consensus).route("/version", get(version_response))
}

/// Adds the page for all other paths.
pub(super) fn with_not_found_fallback(pages: Router) -> Router {
    pages
        .fallback(|| std::future::ready(not_found_response()))
        .with_state(())
}

/// Returns the health checks and `/metrics`. These pages expose no keys and change nothing.
pub(super) fn monitoring_routes<C: Consensus>(consensus: C) -> Router {
    health::router(consensus.clone()).route(
        "/metrics",
        get(move || std::future::ready(metrics::metrics_response(&consensus))),
    )
}

/// Answers that a page does not exist.
pub(super) fn not_found_response() -> Response<Body> {
    http_response(
        StatusCode::NOT_FOUND,
        "text/plain; charset=utf-8",
        "404 page not found\n",
    )
}

async fn version_response() -> Response<Body> {
    let (minor, _) = ETCD_VERSION.rsplit_once('.').unwrap_or((ETCD_VERSION, ""));
    let text = format!(r#"{{"etcdserver":"{ETCD_VERSION}","etcdcluster":"{minor}.0"}}"#);
    http_response(StatusCode::OK, "application/json", text)
}

pub(super) fn http_response(status: StatusCode, content_type: &str, text: impl Into<Body>) -> Response<Body> {
    let answer = Response::builder().status(status).header(CONTENT_TYPE, content_type);
    answer
        .body(text.into())
        .expect("a status and a constant header make an answer")
}
