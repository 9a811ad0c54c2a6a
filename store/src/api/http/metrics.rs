//! The page `/metrics`.

use axum::body::Body;
use axum::http::{Response, StatusCode};

use crate::service::Consensus;

pub(super) fn metrics_response(consensus: &impl Consensus) -> Response<Body> {
    let text = crate::metrics::render_prometheus_text(consensus);
    super::http_response(StatusCode::OK, "text/plain; version=0.0.4; charset=utf-8", text)
}
