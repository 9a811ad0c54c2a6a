//! Holds back the requests that the [member's state](crate::service::MemberState) does not allow.

use std::convert::Infallible;
use std::task::{Context, Poll};

use futures_util::future::{BoxFuture, Either};
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::metadata::MetadataMap;
use tonic::server::NamedService;
use tower::{Service, ServiceExt as _};
use tribunal_proto::method::Rpc;

use super::gate::RequestGate;
use super::to_grpc_status;
use crate::service::{Admission, Consensus};

/// A gRPC service that sees a request, including its credentials, only once it is admitted.
#[derive(Clone)]
pub(super) struct AdmittingService<C, S> {
    pub gate: RequestGate<C>,
    pub service: S,
}

impl<C, S: NamedService> NamedService for AdmittingService<C, S> {
    const NAME: &'static str = S::NAME;
}

impl<C: Consensus, S> Service<Request<Body>> for AdmittingService<C, S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Either<S::Future, BoxFuture<'static, Result<Response<Body>, Infallible>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        // The service itself rejects a path that is not a method.
        let rpc = Rpc::from_path(request.uri().path().trim_start_matches('/'));
        let Some(rpc) = rpc.filter(|rpc| self.gate.consensus.state().admission(*rpc) != Admission::Serve) else {
            return Either::Left(self.service.call(request));
        };

        let Self { gate, service } = self.clone();
        let metadata = MetadataMap::from_headers(request.headers().clone());
        Either::Right(Box::pin(async move {
            match gate.wait_for_admission(rpc, &metadata).await {
                Ok(()) => service.oneshot(request).await,
                Err(error) => Ok(to_grpc_status(error).into_http()),
            }
        }))
    }
}
