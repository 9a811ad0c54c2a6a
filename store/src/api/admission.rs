//! Holds back the requests that the [member's state](crate::service::MemberState) does not allow.

use std::task::{Context, Poll};

use futures_util::future::{BoxFuture, Either};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::metadata::MetadataMap;
use tonic::server::NamedService;
use tower::{Service, ServiceExt as _};
use tribunal_proto::method::Rpc;

use super::gate::RequestGate;
use super::to_grpc_status;
use crate::service::{ApiError, Consensus, is_served_at_once};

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
    S: Service<Request<Body>, Response = Response<Body>, Error = !> + Clone + Send + 'static,
    S::Future: Send,
{
    type Response = Response<Body>;
    type Error = !;
    type Future = Either<S::Future, BoxFuture<'static, Result<Response<Body>, !>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), !>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        // The service itself rejects a path that is not a method.
        let rpc = Rpc::from_path(request.uri().path().trim_start_matches('/'));
        let Some(rpc) = rpc.filter(|rpc| !is_served_at_once(&self.gate.consensus, *rpc)) else {
            return Either::Left(self.service.call(request));
        };

        let Self { gate, service } = self.clone();
        let metadata = MetadataMap::from_headers(request.headers().clone());
        Either::Right(Box::pin(async move {
            let response = match gate.wait_for_admission(rpc, &metadata).await {
                Ok(()) => service.oneshot(request).await?,
                Err(error) => to_grpc_status(error).into_http(),
            };
            Ok(with_clients_learner_code(response, &metadata))
        }))
    }
}

/// Gives a learner's rejection the code that it had before etcd 3.6, if the client is that old. etcd's client tries another
/// member only after the code of its own version.
fn with_clients_learner_code(response: Response<Body>, metadata: &MetadataMap) -> Response<Body> {
    let version = metadata.get("client-api-version").and_then(|text| text.to_str().ok());
    let minor = version.and_then(|version| version.strip_prefix("3.")?.split('.').next()?.parse::<u32>().ok());
    let rejection = Status::from_header_map(response.headers())
        .filter(|status| status.message() == ApiError::not_supported_for_learner().text);
    match rejection {
        Some(status) if minor.is_some_and(|minor| minor < 6) => Status::unavailable(status.message()).into_http(),
        _ => response,
    }
}
