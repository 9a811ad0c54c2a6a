//! `etcdserverpb.KV`.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::TryStreamExt as _;
use futures_util::future::BoxFuture;
use prost::Message;
use tonic::body::Body;
use tonic::codegen::{BoxStream, Service, http};
use tonic::server::NamedService;
use tonic::{Request, Response, Status};
use tribunal_proto::etcdserverpb::kv_server::{Kv, KvServer, SERVICE_NAME};
use tribunal_proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse,
    RangeRequest, RangeResponse, RangeStreamResponse, TxnRequest, TxnResponse,
};

use super::adapter::{GrpcAdapter, GrpcResult};
use super::gate::RequestGate;
use super::{framing, to_grpc_status, unary};
use crate::kv::ResponseSize;
use crate::service::{Consensus, KvService, range_stream};

/// The gRPC service. It handles the frequent methods with [`unary`], and leaves the others to tonic.
#[derive(Clone)]
pub(super) struct KvRouter<C> {
    adapter: Arc<GrpcAdapter<C, KvService<C>>>,
    bytes_max: usize,
}

type KvMethod<C, T, R> = for<'a> fn(&'a GrpcAdapter<C, KvService<C>>, Request<T>) -> BoxFuture<'a, GrpcResult<R>>;
type ResponseFuture = BoxFuture<'static, Result<http::Response<Body>, !>>;

impl<C: Consensus> KvRouter<C> {
    pub(crate) fn new(gate: &RequestGate<C>, bytes_max: usize) -> Self {
        Self {
            adapter: Arc::new(GrpcAdapter::new(gate, KvService::new)),
            bytes_max,
        }
    }

    /// Answers a request with a method. A large response is encoded and freed on another thread.
    fn handle_unary<T, R>(
        &self,
        request: http::Request<Body>,
        method: KvMethod<C, T, R>,
        is_large: fn(&R) -> bool,
    ) -> ResponseFuture
    where
        T: Message + Default + 'static,
        R: Message + 'static,
    {
        let Self { adapter, bytes_max } = self.clone();
        Box::pin(async move {
            let reply = match unary::decode_request(request, bytes_max).await {
                Ok(request) => method(&adapter, request).await,
                Err(status) => Err(status),
            };
            let response = match reply.map(Response::into_inner) {
                Ok(message) if is_large(&message) => {
                    adapter.gate.consensus.offload(|| unary::encode_response(message)).await
                }
                Ok(message) => unary::encode_response(message),
                Err(status) => Err(status),
            };
            Ok(response.unwrap_or_else(Status::into_http))
        })
    }
}

impl<C> NamedService for KvRouter<C> {
    const NAME: &'static str = SERVICE_NAME;
}

impl<C: Consensus> Service<http::Request<Body>> for KvRouter<C> {
    type Response = http::Response<Body>;
    type Error = !;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), !>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> ResponseFuture {
        match method_name(request.uri()) {
            Some("Range") => self.handle_unary(request, |kv, request| kv.range(request), ResponseSize::is_large),
            Some("Put") => self.handle_unary(request, |kv, request| kv.put(request), |_| false),
            Some("DeleteRange") => {
                self.handle_unary(request, |kv, request| kv.delete_range(request), ResponseSize::is_large)
            }
            Some("Txn") => self.handle_unary(request, |kv, request| kv.txn(request), ResponseSize::is_large),
            _ => KvServer::from_arc(Arc::clone(&self.adapter))
                .max_decoding_message_size(self.bytes_max)
                .call(framing::decompress_and_limit_request(request, self.bytes_max)),
        }
    }
}

/// Returns the method that a request names, if it is for this service.
pub(super) fn method_name(uri: &http::Uri) -> Option<&str> {
    uri.path().strip_prefix("/etcdserverpb.KV/")
}

#[tonic::async_trait]
impl<C: Consensus> Kv for GrpcAdapter<C, KvService<C>> {
    type RangeStreamStream = BoxStream<RangeStreamResponse>;

    async fn range_stream(&self, request: Request<RangeRequest>) -> GrpcResult<Self::RangeStreamStream> {
        let (context, request) = self.gate.admit_request(request).await?;
        let parts = range_stream(self.service.clone(), context, request).map_err(to_grpc_status)?;
        let gate = self.gate.clone();
        let parts = parts.map_err(move |error| gate.error_status::<RangeRequest>(context.caller, error));
        Ok(Response::new(Box::pin(parts)))
    }

    async fn range(&self, request: Request<RangeRequest>) -> GrpcResult<RangeResponse> {
        self.handle_unary(request, KvService::range).await
    }

    async fn put(&self, request: Request<PutRequest>) -> GrpcResult<PutResponse> {
        self.handle_unary(request, KvService::put).await
    }

    async fn delete_range(&self, request: Request<DeleteRangeRequest>) -> GrpcResult<DeleteRangeResponse> {
        self.handle_unary(request, KvService::delete_range).await
    }

    async fn txn(&self, request: Request<TxnRequest>) -> GrpcResult<TxnResponse> {
        self.handle_unary(request, KvService::txn).await
    }

    async fn compact(&self, request: Request<CompactionRequest>) -> GrpcResult<CompactionResponse> {
        self.handle_unary(request, KvService::compact).await
    }
}
