//! Watch streams over gRPC.
//!
//! etcd does not answer the opening of a stream before its first response, so a client sends its first request before
//! it knows whether the stream is open.

use std::future::Future;
use std::pin::Pin;

use futures_util::stream;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tonic::transport::Channel;
use tonic::{Response, Status, Streaming};
use tribunal_proto::etcdserverpb::watch_client::WatchClient;
use tribunal_proto::etcdserverpb::{WatchRequest, WatchResponse};
use tribunal_workload::{Failure, WatchStream};

use super::{ANSWER_BYTES_MAX, catch_panics, status_to_failure};

/// A watch stream on a client's connection.
pub(super) struct GrpcWatchStream {
    requests: UnboundedSender<WatchRequest>,
    state: State,
}

type OpenStreamFuture = Pin<Box<dyn Future<Output = Result<Response<Streaming<WatchResponse>>, Status>> + Send>>;

enum State {
    Opening(OpenStreamFuture),
    Open(Box<Streaming<WatchResponse>>),
}

impl GrpcWatchStream {
    /// Creates a stream that opens with its first request.
    pub(crate) fn new(channel: Channel) -> Self {
        let (requests, receiver) = unbounded_channel();
        let sent = stream::unfold(receiver, |mut receiver| async move {
            let request = receiver.recv().await?;
            Some((request, receiver))
        });
        let mut client = WatchClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX);
        Self {
            requests,
            state: State::Opening(Box::pin(async move { client.watch(sent).await })),
        }
    }
}

impl WatchStream for GrpcWatchStream {
    async fn send(&mut self, request: WatchRequest) -> Result<(), Failure> {
        // If the node has closed the stream, the next response returns the reason.
        let _ = self.requests.send(request);
        Ok(())
    }

    async fn receive(&mut self) -> Result<Option<WatchResponse>, Failure> {
        let received = catch_panics(async {
            loop {
                match &mut self.state {
                    State::Opening(opening) => self.state = State::Open(Box::new(opening.await?.into_inner())),
                    State::Open(responses) => return responses.message().await,
                }
            }
        });
        match received.await {
            Ok(received) => received.map_err(|status| status_to_failure(&status)),
            Err(_) => Err(Failure::Broken("the gRPC library panicked on the response".to_owned())),
        }
    }
}
