//! The part that the adapters of gRPC services share.

use tonic::{Request, Response, Status};

use super::gate::RequestGate;
use crate::service::{ApiError, Consensus, Context};

/// The result of a gRPC method.
pub(super) type GrpcResult<T> = Result<Response<T>, Status>;

/// Implements a gRPC service with the service `S` of [`crate::service`].
pub(super) struct GrpcAdapter<C, S> {
    pub gate: RequestGate<C>,
    pub service: S,
}

impl<C: Consensus, S> GrpcAdapter<C, S> {
    pub(crate) fn new(gate: &RequestGate<C>, service: fn(C) -> S) -> Self {
        Self {
            gate: gate.clone(),
            service: service(gate.consensus.clone()),
        }
    }

    /// Returns the conversion for the errors of a request of type `T`, which logs denials.
    pub(crate) fn error_to_status_fn<T>(&self, context: Context) -> impl FnOnce(ApiError) -> Status {
        move |error| self.gate.error_status::<T>(context.caller, error)
    }

    /// Passes a request through the gate, and answers it with a method of the service.
    pub(crate) async fn handle_unary<'a, T, R, F>(
        &'a self,
        request: Request<T>,
        method: fn(&'a S, Context, T) -> F,
    ) -> GrpcResult<R>
    where
        F: Future<Output = Result<R, ApiError>>,
    {
        let (context, request) = self.gate.admit_request(request).await?;
        let response = method(&self.service, context, request).await;
        response
            .map(Response::new)
            .map_err(self.error_to_status_fn::<T>(context))
    }
}
