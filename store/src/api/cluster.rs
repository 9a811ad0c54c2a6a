//! `etcdserverpb.Cluster`.

use tonic::Request;
use tribunal_proto::etcdserverpb::cluster_server::Cluster;
use tribunal_proto::etcdserverpb::{
    MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse, MemberPromoteRequest,
    MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse, MemberUpdateRequest, MemberUpdateResponse,
};

use super::adapter::{Adapter, Reply};
use crate::service::{ClusterService, Consensus};

#[tonic::async_trait]
impl<C: Consensus> Cluster for Adapter<C, ClusterService<C>> {
    async fn member_list(&self, request: Request<MemberListRequest>) -> Reply<MemberListResponse> {
        self.unary(request, ClusterService::member_list).await
    }

    async fn member_add(&self, request: Request<MemberAddRequest>) -> Reply<MemberAddResponse> {
        self.unary(request, ClusterService::member_add).await
    }

    async fn member_remove(&self, request: Request<MemberRemoveRequest>) -> Reply<MemberRemoveResponse> {
        self.unary(request, ClusterService::member_remove).await
    }

    async fn member_update(&self, request: Request<MemberUpdateRequest>) -> Reply<MemberUpdateResponse> {
        self.unary(request, ClusterService::member_update).await
    }

    async fn member_promote(&self, request: Request<MemberPromoteRequest>) -> Reply<MemberPromoteResponse> {
        self.unary(request, ClusterService::member_promote).await
    }
}
