//! The signal that a member has begun to drain its client connections.
//!
//! Requests in flight finish normally. Streams and waits that have no end of their own would hold the connections open, so
//! they end with an error after which clients try another member.

use std::sync::Arc;

use futures_util::future::ready;
use futures_util::{Stream, StreamExt as _, stream};
use tokio::sync::SetOnce;
use tonic::Status;
use tonic::codegen::BoxStream;

use super::to_grpc_status;
use crate::service::ApiError;

/// Clones share the signal.
#[derive(Clone, Default)]
pub(crate) struct StopSignal(Arc<SetOnce<()>>);

impl StopSignal {
    pub(crate) fn raise(&self) {
        // Raising it again changes nothing.
        let _ = self.0.set(());
    }

    pub(crate) async fn raised(self) {
        self.0.wait().await;
    }

    /// Returns a stream of responses that ends with an error once the signal is raised.
    pub(crate) fn interrupt<T: Send + 'static>(
        &self,
        responses: impl Stream<Item = Result<T, Status>> + Send + 'static,
    ) -> BoxStream<T> {
        let signal = self.clone();
        let end = async move { signal.0.initialized().then(|| Err(to_grpc_status(ApiError::stopped()))) };
        let responses = responses.take_until(self.clone().raised());
        Box::pin(responses.chain(stream::once(end).filter_map(ready)))
    }
}
