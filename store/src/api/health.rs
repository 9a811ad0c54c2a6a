//! `grpc.health.v1.Health`. As in etcd, it needs no credentials, and reports whether the member has finished its start.
//! Whether it has a quorum is the subject of `/health` and `/readyz`.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status};
use tribunal_proto::health::health_check_response::ServingStatus;
use tribunal_proto::health::health_server::Health;
use tribunal_proto::health::{HealthCheckRequest, HealthCheckResponse};

use super::adapter::GrpcResult;
use super::gate::RequestGate;
use crate::service::{Consensus, MemberState};

/// Interval at which a watch looks for a change.
const WATCH_PERIOD: Duration = Duration::from_millis(200);

pub(super) struct HealthService {
    /// Returns the member's current status, and then each change.
    statuses: Arc<dyn Fn() -> BoxStream<ServingStatus> + Send + Sync>,
}

impl HealthService {
    pub(crate) fn new<C: Consensus>(gate: &RequestGate<C>) -> Self {
        let gate = gate.clone();
        let statuses = move || {
            let changes = stream::unfold((gate.consensus.clone(), None), |(consensus, last)| async move {
                while Some(member_status(&consensus)) == last {
                    consensus.sleep(WATCH_PERIOD).await;
                }
                let status = member_status(&consensus);
                Some((Ok(status), (consensus, Some(status))))
            });
            gate.stopping.interrupt(changes)
        };
        Self {
            statuses: Arc::new(statuses),
        }
    }

    /// Returns the service of a member that has no data yet. Its watches end at once, and clients open them again.
    pub(crate) fn before_start() -> Self {
        Self {
            statuses: Arc::new(|| Box::pin(stream::iter([Ok(ServingStatus::NotServing)]))),
        }
    }
}

/// Only the server as a whole, whose name is empty, has a status.
#[tonic::async_trait]
impl Health for HealthService {
    type WatchStream = BoxStream<HealthCheckResponse>;

    async fn check(&self, request: Request<HealthCheckRequest>) -> GrpcResult<HealthCheckResponse> {
        if !request.get_ref().service.is_empty() {
            return Err(Status::not_found("unknown service"));
        }
        let status = (self.statuses)().next().await.transpose()?;
        Ok(Response::new(to_response(status.unwrap_or(ServingStatus::NotServing))))
    }

    async fn watch(&self, request: Request<HealthCheckRequest>) -> GrpcResult<Self::WatchStream> {
        let is_known = request.get_ref().service.is_empty();
        let status_of_service = move |status| {
            if is_known {
                status
            } else {
                ServingStatus::ServiceUnknown
            }
        };
        let responses = (self.statuses)().map(move |status| status.map(status_of_service).map(to_response));
        Ok(Response::new(Box::pin(responses)))
    }
}

fn member_status(consensus: &impl Consensus) -> ServingStatus {
    match consensus.state() {
        MemberState::Serving | MemberState::WithoutQuorum => ServingStatus::Serving,
        MemberState::Starting | MemberState::Stopping => ServingStatus::NotServing,
    }
}

fn to_response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse { status: status.into() }
}
