//! `etcdserverpb.Cluster`.

use tonic::Request;
use tribunal_proto::etcdserverpb::cluster_server::Cluster;
use tribunal_proto::etcdserverpb::{
    MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse, MemberPromoteRequest,
    MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse, MemberUpdateRequest, MemberUpdateResponse,
};

use super::adapter::{GrpcAdapter, GrpcResult};
use crate::service::{ClusterService, Consensus};

#[tonic::async_trait]
impl<C: Consensus> Cluster for GrpcAdapter<C, ClusterService<C>> {
    async fn member_list(&self, request: Request<MemberListRequest>) -> GrpcResult<MemberListResponse> {
        self.handle_unary(request, ClusterService::member_list).await
    }

    async fn member_add(&self, request: Request<MemberAddRequest>) -> GrpcResult<MemberAddResponse> {
        self.handle_unary(request, ClusterService::member_add).await
    }

    async fn member_remove(&self, request: Request<MemberRemoveRequest>) -> GrpcResult<MemberRemoveResponse> {
        self.handle_unary(request, ClusterService::member_remove).await
    }

    async fn member_update(&self, request: Request<MemberUpdateRequest>) -> GrpcResult<MemberUpdateResponse> {
        self.handle_unary(request, ClusterService::member_update).await
    }

    async fn member_promote(&self, request: Request<MemberPromoteRequest>) -> GrpcResult<MemberPromoteResponse> {
        self.handle_unary(request, ClusterService::member_promote).await
    }
}
