//! `etcdserverpb.Maintenance`.

use futures_util::TryStreamExt as _;
use tonic::codegen::BoxStream;
use tonic::{Request, Response};
use tribunal_proto::etcdserverpb::maintenance_server::Maintenance;
use tribunal_proto::etcdserverpb::{
    AlarmRequest, AlarmResponse, DefragmentRequest, DefragmentResponse, DowngradeRequest, DowngradeResponse,
    HashKvRequest, HashKvResponse, HashRequest, HashResponse, MoveLeaderRequest, MoveLeaderResponse, SnapshotRequest,
    SnapshotResponse, StatusRequest, StatusResponse,
};

use super::adapter::{GrpcAdapter, GrpcResult};
use super::snapshot_stream::stream_snapshot;
use super::to_grpc_status;
use crate::service::{ApiError, Consensus, MaintenanceService};

#[tonic::async_trait]
impl<C: Consensus> Maintenance for GrpcAdapter<C, MaintenanceService<C>> {
    type SnapshotStream = BoxStream<SnapshotResponse>;

    async fn status(&self, request: Request<StatusRequest>) -> GrpcResult<StatusResponse> {
        self.handle_unary(request, MaintenanceService::status).await
    }

    async fn alarm(&self, request: Request<AlarmRequest>) -> GrpcResult<AlarmResponse> {
        self.handle_unary(request, MaintenanceService::alarm).await
    }

    async fn defragment(&self, request: Request<DefragmentRequest>) -> GrpcResult<DefragmentResponse> {
        self.handle_unary(request, MaintenanceService::defragment).await
    }

    async fn hash(&self, request: Request<HashRequest>) -> GrpcResult<HashResponse> {
        self.handle_unary(request, MaintenanceService::hash).await
    }

    async fn hash_kv(&self, request: Request<HashKvRequest>) -> GrpcResult<HashKvResponse> {
        self.handle_unary(request, MaintenanceService::hash_kv).await
    }

    async fn snapshot(&self, request: Request<SnapshotRequest>) -> GrpcResult<Self::SnapshotStream> {
        let (context, request) = self.gate.admit_request(request).await?;
        let file = self.service.snapshot(context, request).await;
        let file = file.map_err(self.error_to_status_fn::<SnapshotRequest>(context))?;
        let messages = stream_snapshot(self.gate.consensus.clone(), file);
        Ok(Response::new(Box::pin(messages.map_err(to_grpc_status))))
    }

    async fn move_leader(&self, request: Request<MoveLeaderRequest>) -> GrpcResult<MoveLeaderResponse> {
        self.handle_unary(request, MaintenanceService::move_leader).await
    }

    async fn downgrade(&self, _: Request<DowngradeRequest>) -> GrpcResult<DowngradeResponse> {
        Err(to_grpc_status(ApiError::unimplemented("Maintenance.Downgrade")))
    }
}
