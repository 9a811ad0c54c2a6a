//! The page `/metrics`.

use axum::body::Body;
use axum::http::{Response, StatusCode};

use crate::service::Consensus;

pub(super) fn page(consensus: &impl Consensus) -> Response<Body> {
    let text = crate::metrics::text(consensus);
    super::page(StatusCode::OK, "text/plain; version=0.0.4; charset=utf-8", text)
}
