//! `etcdserverpb.Watch`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::TryStreamExt as _;
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status, Streaming};
use tribunal_proto::etcdserverpb::watch_request::RequestUnion;
use tribunal_proto::etcdserverpb::watch_server::Watch;
use tribunal_proto::etcdserverpb::{WatchRequest, WatchResponse};

use super::gate::RequestGate;
use super::to_grpc_status;
use crate::auth::Caller;
use crate::service::{ApiError, Consensus, WatchService, WatchSettings};

pub(super) struct WatchAdapter<C> {
    gate: RequestGate<C>,
    service: WatchService<C>,
    settings: WatchSettings,
}

impl<C: Consensus> WatchAdapter<C> {
    pub(crate) fn new(gate: RequestGate<C>, settings: WatchSettings) -> Self {
        Self {
            service: WatchService::new(gate.consensus.clone()),
            gate,
            settings,
        }
    }
}

#[tonic::async_trait]
impl<C: Consensus> Watch for WatchAdapter<C> {
    type WatchStream = BoxStream<WatchResponse>;

    async fn watch(&self, request: Request<Streaming<WatchRequest>>) -> Result<Response<Self::WatchStream>, Status> {
        let requires_leader = RequestGate::<C>::requires_leader(request.metadata());
        let (claims, requests) = self.gate.admit_stream(request)?;
        let session = Arc::new((self.gate.clone(), claims));
        let last_caller = Arc::new(AtomicU64::new(Caller::Nobody.number()));
        let gate = self.gate.clone();
        let watcher = Arc::clone(&last_caller);
        let requests = requests.and_then(move |request| {
            let session = Arc::clone(&session);
            let last_caller = Arc::clone(&last_caller);
            async move {
                let (gate, claims) = &*session;
                let caller = match request.request_union {
                    Some(RequestUnion::CreateRequest(_)) => Some(gate.authenticate_stream_request(claims).await),
                    _ => None,
                };
                if let Some(Ok(caller)) = &caller {
                    last_caller.store(caller.number(), Ordering::Relaxed);
                }
                Ok((request, caller))
            }
        });
        let settings = WatchSettings {
            requires_leader,
            ..self.settings
        };
        let responses = self.service.watch_with_callers(Box::pin(requests), settings);
        // A denied watch is canceled in a response, and the stream continues.
        let responses = responses.inspect_ok(move |response| {
            if !response.canceled {
                return;
            }
            let denials = [ApiError::permission_denied(), ApiError::user_empty()];
            if let Some(error) = denials
                .iter()
                .find(|error| response.cancel_reason.ends_with(&error.text))
            {
                let caller = Caller::from_number(watcher.load(Ordering::Relaxed));
                gate.log_denied_request::<WatchRequest>(caller, error);
            }
        });
        Ok(Response::new(
            self.gate.stopping.interrupt(responses.map_err(to_grpc_status)),
        ))
    }
}
