//! `grpc.health.v1.Health`. As in etcd, it needs no credentials and reports that the server accepts requests. Whether
//! the member has a quorum is the subject of `/health` and `/readyz`.

use futures_util::{StreamExt as _, stream};
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status};
use tribunal_proto::health::health_check_response::ServingStatus;
use tribunal_proto::health::health_server::Health;
use tribunal_proto::health::{HealthCheckRequest, HealthCheckResponse};

use super::adapter::GrpcResult;

pub(super) struct HealthService;

#[tonic::async_trait]
impl Health for HealthService {
    type WatchStream = BoxStream<HealthCheckResponse>;

    async fn check(&self, request: Request<HealthCheckRequest>) -> GrpcResult<HealthCheckResponse> {
        match status_of(request.get_ref()) {
            ServingStatus::ServiceUnknown => Err(Status::not_found("unknown service")),
            status => Ok(Response::new(HealthCheckResponse { status: status.into() })),
        }
    }

    async fn watch(&self, request: Request<HealthCheckRequest>) -> GrpcResult<Self::WatchStream> {
        let status = status_of(request.get_ref()).into();
        let current = stream::iter([Ok(HealthCheckResponse { status })]);
        Ok(Response::new(Box::pin(current.chain(stream::pending()))))
    }
}

/// Only the server as a whole, whose name is empty, has a status.
fn status_of(request: &HealthCheckRequest) -> ServingStatus {
    if request.service.is_empty() {
        ServingStatus::Serving
    } else {
        ServingStatus::ServiceUnknown
    }
}
