//! `v3lockpb.Lock` and `v3electionpb.Election`.

use futures_util::TryStreamExt as _;
use tonic::codegen::BoxStream;
use tonic::{Code, Request, Response, Status};
use tribunal_proto::v3electionpb::election_server::Election;
use tribunal_proto::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderRequest, LeaderResponse, ProclaimRequest, ProclaimResponse, ResignRequest,
    ResignResponse,
};
use tribunal_proto::v3lockpb::lock_server::Lock;
use tribunal_proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};

use super::adapter::{GrpcAdapter, GrpcResult};
use crate::service::{ClaimService, Consensus};

/// etcd's server calls itself as a client here, which keeps the message of a refusal but not its code.
fn strip_status_code(status: Status) -> Status {
    match status.code() {
        Code::InvalidArgument | Code::PermissionDenied | Code::Unauthenticated => Status::unknown(status.message()),
        _ => status,
    }
}

#[tonic::async_trait]
impl<C: Consensus> Lock for GrpcAdapter<C, ClaimService<C>> {
    async fn lock(&self, request: Request<LockRequest>) -> GrpcResult<LockResponse> {
        self.handle_unary(request, ClaimService::lock)
            .await
            .map_err(strip_status_code)
    }

    async fn unlock(&self, request: Request<UnlockRequest>) -> GrpcResult<UnlockResponse> {
        self.handle_unary(request, ClaimService::unlock)
            .await
            .map_err(strip_status_code)
    }
}

#[tonic::async_trait]
impl<C: Consensus> Election for GrpcAdapter<C, ClaimService<C>> {
    type ObserveStream = BoxStream<LeaderResponse>;

    async fn campaign(&self, request: Request<CampaignRequest>) -> GrpcResult<CampaignResponse> {
        self.handle_unary(request, ClaimService::campaign)
            .await
            .map_err(strip_status_code)
    }

    async fn proclaim(&self, request: Request<ProclaimRequest>) -> GrpcResult<ProclaimResponse> {
        self.handle_unary(request, ClaimService::proclaim)
            .await
            .map_err(strip_status_code)
    }

    async fn leader(&self, request: Request<LeaderRequest>) -> GrpcResult<LeaderResponse> {
        self.handle_unary(request, ClaimService::leader)
            .await
            .map_err(strip_status_code)
    }

    async fn observe(&self, request: Request<LeaderRequest>) -> GrpcResult<Self::ObserveStream> {
        let (context, request) = self.gate.admit_request(request).await.map_err(strip_status_code)?;
        let leaders = self.service.clone().observe(context.caller, &request);
        let gate = self.gate.clone();
        let leaders = leaders.map_err(move |error| gate.error_status::<LeaderRequest>(context.caller, error));
        Ok(Response::new(
            self.gate.stopping.interrupt(leaders.map_err(strip_status_code)),
        ))
    }

    async fn resign(&self, request: Request<ResignRequest>) -> GrpcResult<ResignResponse> {
        self.handle_unary(request, ClaimService::resign)
            .await
            .map_err(strip_status_code)
    }
}
