//! Cross-origin resource sharing: the headers that let a web page use the HTTP API.
//!
//! Source: etcd, `accessController` in `server/embed/serve.go`.

use axum::http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN, ORIGIN, VARY,
};
use axum::http::{HeaderMap, HeaderValue};

/// Returns the headers to add to the response, given the allowed origins and the request's headers.
pub(super) fn response_headers(origins: &[String], request: &HeaderMap) -> HeaderMap {
    let is_listed = |origin: &[u8]| origins.iter().any(|listed| listed.as_bytes() == origin);
    let mut headers = HeaderMap::new();
    let allowed = if is_listed(b"*") {
        Some(HeaderValue::from_static("*"))
    } else {
        // A cache must not reuse the response for another origin.
        headers.insert(VARY, ORIGIN.into());
        request
            .get(ORIGIN)
            .filter(|origin| is_listed(origin.as_bytes()))
            .cloned()
    };
    if let Some(origin) = allowed {
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        for (name, value) in [
            (ACCESS_CONTROL_ALLOW_METHODS, "POST, GET, OPTIONS, PUT, DELETE"),
            (ACCESS_CONTROL_ALLOW_HEADERS, "accept, content-type, authorization"),
        ] {
            headers.insert(name, HeaderValue::from_static(value));
        }
    }
    headers
}
