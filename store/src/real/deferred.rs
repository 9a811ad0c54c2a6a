//! The service of a client or metrics listener, which opens before the member runs.
//!
//! Joining a cluster or replaying a log can take any time, and a liveness probe must not restart the member meanwhile.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::Body;
use axum::http::Response;
use futures_util::future::{BoxFuture, Either};
use tokio::sync::SetOnce;
use tower::Service;

use crate::api::{ListenerService, early};

/// Time that a probe waits for the member: enough for most starts, and less than Kubernetes' default timeout.
const PROBE_WAIT: Duration = Duration::from_millis(500);

/// Time that other requests wait: as long as for a leader, with the default election timeout.
const REQUEST_WAIT: Duration = Duration::from_secs(7);

type Request = axum::http::Request<tonic::body::Body>;

/// Responds like a starting member until it gets the member's service. Clones share that service.
#[derive(Clone, Default)]
pub(super) struct DeferredService(Arc<SetOnce<ListenerService>>);

impl DeferredService {
    pub fn provide(self, service: ListenerService) {
        assert!(self.0.set(service).is_ok(), "a listener has only one service");
    }
}

impl Service<Request> for DeferredService {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future =
        Either<<ListenerService as Service<Request>>::Future, BoxFuture<'static, Result<Response<Body>, Infallible>>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request) -> Self::Future {
        if let Some(service) = self.0.get() {
            return Either::Left(service.clone().call(request));
        }

        let service = Arc::clone(&self.0);
        let within = if early::is_probe(request.uri()) {
            PROBE_WAIT
        } else {
            REQUEST_WAIT
        };
        Either::Right(Box::pin(async move {
            match tokio::time::timeout(within, service.wait()).await {
                Ok(service) => service.clone().call(request).await,
                Err(_) => Ok(early::respond(request).await),
            }
        }))
    }
}
