//! Transactions that are nested too deep to be decoded.

use std::convert::Infallible;
use std::task::{Context, Poll};

use futures_util::TryFutureExt as _;
use futures_util::future::MapOk;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::server::NamedService;

use super::status;
use crate::service::ApiError;

/// A service that answers such a request with etcd's error, the same as for a slightly less deep one.
#[derive(Clone)]
pub(super) struct DepthLimited<S>(pub S);

impl<S: NamedService> NamedService for DepthLimited<S> {
    const NAME: &'static str = S::NAME;
}

type Response = http::Response<Body>;

impl<S> Service<http::Request<Body>> for DepthLimited<S>
where
    S: Service<http::Request<Body>, Response = Response, Error = Infallible>,
{
    type Response = Response;
    type Error = Infallible;
    type Future = MapOk<S::Future, fn(Response) -> Response>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        self.0.call(request).map_ok(translate_depth_error)
    }
}

/// Replaces tonic's error for a message that it cannot decode.
fn translate_depth_error(response: Response) -> Response {
    match Status::from_header_map(response.headers()) {
        Some(refused) if ApiError::is_too_deep(refused.message()) => {
            status(ApiError::too_many_operations()).into_http()
        }
        _ => response,
    }
}
