//! `etcdserverpb.KV`.

use futures_util::TryStreamExt as _;
use tonic::codegen::BoxStream;
use tonic::{Request, Response};
use tribunal_proto::etcdserverpb::kv_server::Kv;
use tribunal_proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse,
    RangeRequest, RangeResponse, RangeStreamResponse, TxnRequest, TxnResponse,
};

use super::adapter::{Adapter, Reply};
use super::large::mark_if_large;
use super::status;
use crate::service::{Consensus, KvService, range_stream};

#[tonic::async_trait]
impl<C: Consensus> Kv for Adapter<C, KvService<C>> {
    type RangeStreamStream = BoxStream<RangeStreamResponse>;

    async fn range_stream(&self, request: Request<RangeRequest>) -> Reply<Self::RangeStreamStream> {
        let (context, request) = self.gate.enter(request).await?;
        let parts = range_stream(self.service.clone(), context, request).map_err(status)?;
        let gate = self.gate.clone();
        let parts = parts.map_err(move |error| gate.error_status::<RangeRequest>(context.caller, error));
        Ok(Response::new(Box::pin(parts)))
    }

    async fn range(&self, request: Request<RangeRequest>) -> Reply<RangeResponse> {
        mark_if_large(self.unary(request, KvService::range).await)
    }

    async fn put(&self, request: Request<PutRequest>) -> Reply<PutResponse> {
        self.unary(request, KvService::put).await
    }

    async fn delete_range(&self, request: Request<DeleteRangeRequest>) -> Reply<DeleteRangeResponse> {
        mark_if_large(self.unary(request, KvService::delete_range).await)
    }

    async fn txn(&self, request: Request<TxnRequest>) -> Reply<TxnResponse> {
        mark_if_large(self.unary(request, KvService::txn).await)
    }

    async fn compact(&self, request: Request<CompactionRequest>) -> Reply<CompactionResponse> {
        self.unary(request, KvService::compact).await
    }
}
