//! `etcdserverpb.Maintenance`.

use tonic::codegen::BoxStream;
use tonic::{Request, Response};
use tribunal_proto::etcdserverpb::maintenance_server::Maintenance;
use tribunal_proto::etcdserverpb::{
    AlarmRequest, AlarmResponse, DefragmentRequest, DefragmentResponse, DowngradeRequest, DowngradeResponse,
    HashKvRequest, HashKvResponse, HashRequest, HashResponse, MoveLeaderRequest, MoveLeaderResponse, SnapshotRequest,
    SnapshotResponse, StatusRequest, StatusResponse,
};

use super::adapter::{Adapter, Reply};
use super::background_stream::stream_in_background;
use super::status;
use crate::service::{ApiError, Consensus, MaintenanceService};

#[tonic::async_trait]
impl<C: Consensus> Maintenance for Adapter<C, MaintenanceService<C>> {
    type SnapshotStream = BoxStream<SnapshotResponse>;

    async fn status(&self, request: Request<StatusRequest>) -> Reply<StatusResponse> {
        self.unary(request, MaintenanceService::status).await
    }

    async fn alarm(&self, request: Request<AlarmRequest>) -> Reply<AlarmResponse> {
        self.unary(request, MaintenanceService::alarm).await
    }

    async fn defragment(&self, request: Request<DefragmentRequest>) -> Reply<DefragmentResponse> {
        self.unary(request, MaintenanceService::defragment).await
    }

    async fn hash(&self, request: Request<HashRequest>) -> Reply<HashResponse> {
        self.unary(request, MaintenanceService::hash).await
    }

    async fn hash_kv(&self, request: Request<HashKvRequest>) -> Reply<HashKvResponse> {
        self.unary(request, MaintenanceService::hash_kv).await
    }

    async fn snapshot(&self, request: Request<SnapshotRequest>) -> Reply<Self::SnapshotStream> {
        let (context, request) = self.gate.enter(request).await?;
        let file = self.service.snapshot(context, request).await;
        let file = file.map_err(self.to_status::<SnapshotRequest>(context))?;
        Ok(Response::new(Box::pin(stream_in_background(
            self.gate.consensus.clone(),
            file.map(Ok),
        ))))
    }

    async fn move_leader(&self, request: Request<MoveLeaderRequest>) -> Reply<MoveLeaderResponse> {
        self.unary(request, MaintenanceService::move_leader).await
    }

    async fn downgrade(&self, _: Request<DowngradeRequest>) -> Reply<DowngradeResponse> {
        Err(status(ApiError::unimplemented("Maintenance.Downgrade")))
    }
}
