//! `etcdserverpb.Lease`.

use futures_util::stream;
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Streaming};
use tribunal_proto::etcdserverpb::lease_server::Lease;
use tribunal_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};

use super::adapter::{GrpcAdapter, GrpcResult};
use super::to_grpc_status;
use crate::service::{Consensus, Context, LeaseService};

#[tonic::async_trait]
impl<C: Consensus> Lease for GrpcAdapter<C, LeaseService<C>> {
    type LeaseKeepAliveStream = BoxStream<LeaseKeepAliveResponse>;

    async fn lease_grant(&self, request: Request<LeaseGrantRequest>) -> GrpcResult<LeaseGrantResponse> {
        self.handle_unary(request, LeaseService::grant).await
    }

    async fn lease_revoke(&self, request: Request<LeaseRevokeRequest>) -> GrpcResult<LeaseRevokeResponse> {
        self.handle_unary(request, LeaseService::revoke).await
    }

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<LeaseKeepAliveRequest>>,
    ) -> GrpcResult<Self::LeaseKeepAliveStream> {
        let (claims, requests) = self.gate.admit_stream(request)?;
        let stream = (self.service.clone(), self.gate.clone(), claims, requests);
        let responses = stream::try_unfold(stream, |(service, gate, claims, mut requests)| async move {
            let Some(request) = requests.message().await? else {
                return Ok(None);
            };
            let caller = gate
                .authenticate_stream_request(&claims)
                .await
                .map_err(to_grpc_status)?;
            // The stream has no deadline, but each response does.
            let response = service.keep_alive(Context::of(caller), request).await;
            let response = response.map_err(|error| gate.error_status::<LeaseKeepAliveRequest>(caller, error))?;
            Ok(Some((response, (service, gate, claims, requests))))
        });
        Ok(Response::new(self.gate.stopping.interrupt(responses)))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<LeaseTimeToLiveRequest>,
    ) -> GrpcResult<LeaseTimeToLiveResponse> {
        self.handle_unary(request, LeaseService::time_to_live).await
    }

    async fn lease_leases(&self, request: Request<LeaseLeasesRequest>) -> GrpcResult<LeaseLeasesResponse> {
        self.handle_unary(request, LeaseService::leases).await
    }
}
