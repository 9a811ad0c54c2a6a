//! The service of a client or metrics listener, which opens before the member runs.
//!
//! Joining a cluster or replaying a log can take any time, and a liveness probe must not restart the member meanwhile.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::Body;
use axum::http::Response;
use futures_util::future::{BoxFuture, Either};
use tokio::sync::SetOnce;
use tower::Service;

use crate::api::{ListenerService, StopSignal, early};

/// Time that a probe waits for the member: enough for most starts, and less than Kubernetes' default timeout.
const PROBE_WAIT: Duration = Duration::from_millis(500);

type Request = axum::http::Request<tonic::body::Body>;

/// Responds like a starting member until it gets the member's service. Clones share that service.
#[derive(Clone)]
pub(super) struct DeferredService {
    service: Arc<SetOnce<ListenerService>>,
    stopping: StopSignal,
}

impl DeferredService {
    pub(crate) fn new(stopping: StopSignal) -> Self {
        Self {
            service: Arc::default(),
            stopping,
        }
    }

    pub(crate) fn provide(self, service: ListenerService) {
        assert!(self.service.set(service).is_ok(), "a listener has only one service");
    }
}

impl Service<Request> for DeferredService {
    type Response = Response<Body>;
    type Error = !;
    type Future = Either<<ListenerService as Service<Request>>::Future, BoxFuture<'static, Result<Response<Body>, !>>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), !>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request) -> Self::Future {
        if let Some(service) = self.service.get() {
            return Either::Left(service.clone().call(request));
        }

        let Self { service, stopping } = self.clone();
        let is_probe = early::is_probe(request.uri());
        Either::Right(Box::pin(async move {
            // As in etcd, other requests wait for as long as their clients do.
            tokio::select! {
                service = service.wait() => service.clone().call(request).await,
                () = tokio::time::sleep(PROBE_WAIT), if is_probe => Ok(early::respond(request).await),
                () = stopping.raised() => Ok(early::respond(request).await),
            }
        }))
    }
}
