//! Watch streams over the simulated network: the client's end, and the node's end, which uses the store's own watch
//! service.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Poll;
use std::time::Duration;

use futures_util::future::{Either, select};
use futures_util::{StreamExt as _, stream};
use prost::Message as _;
use tribunal_env::{CallError, PeerStream as _};
use tribunal_proto::etcdserverpb::{WatchRequest, WatchResponse};
use tribunal_simulation::{SimEnv, SimStream};
use tribunal_store::consensus::Node;
use tribunal_store::service::{WatchService, WatchSettings};
use tribunal_workload::{Failure, WatchStream};

use super::{api_failure, decode_failure};
use crate::wire;

/// The name of the method that opens a watch stream.
pub(crate) const WATCH: &str = "etcdserverpb.Watch/Watch";

/// Interval of progress notifications on idle watches that request them: several while a client listens.
const PROGRESS_PERIOD: Duration = Duration::from_millis(100);

/// The client's end of a watch stream.
pub(super) struct SimWatchStream(pub SimStream);

impl WatchStream for SimWatchStream {
    async fn send(&mut self, request: WatchRequest) -> Result<(), Failure> {
        self.0
            .send(request.encode_to_vec().into())
            .await
            .map_err(stream_error_to_failure)
    }

    async fn receive(&mut self) -> Result<Option<WatchResponse>, Failure> {
        let Some(bytes) = self.0.receive().await.map_err(stream_error_to_failure)? else {
            return Ok(None);
        };
        match wire::decode_answer(bytes) {
            Some(Ok(message)) => WatchResponse::decode(message)
                .map(Some)
                .map_err(|error| decode_failure(format!("failed to decode Protobuf message: {error}"))),
            Some(Err(error)) => Err(api_failure(error)),
            None => Err(decode_failure("protocol error: cannot read the response".to_owned())),
        }
    }
}

/// Converts the error of a stream that broke or could not be opened.
pub(super) fn stream_error_to_failure(error: CallError) -> Failure {
    match error {
        CallError::Refused(why) => Failure::NotSent(why),
        CallError::TimedOut(why) => Failure::Broken(why),
    }
}

/// Serves the node's end of a watch stream until the client has closed it.
pub async fn serve(service: WatchService<Node<SimEnv>>, mut stream: SimStream) {
    // One task polls both ends, so an incoming request need not wake another one.
    let arrived = Arc::new(Mutex::new(VecDeque::new()));
    let waiting = Arc::clone(&arrived);
    let requests = stream::poll_fn(move |_| {
        let next = waiting.lock().unwrap_or_else(PoisonError::into_inner).pop_front();
        next.map_or(Poll::Pending, |request| Poll::Ready(Some(Ok::<_, !>(request))))
    });
    let settings = WatchSettings {
        progress_period: PROGRESS_PERIOD,
        ..WatchSettings::default()
    };
    let mut responses = pin!(service.watch(requests, settings));
    loop {
        let next = match select(pin!(stream.receive()), responses.next()).await {
            Either::Left((received, _)) => Either::Left(received),
            Either::Right((response, _)) => Either::Right(response),
        };
        let goes_on = match next {
            Either::Left(Ok(Some(bytes))) => match WatchRequest::decode(bytes) {
                Ok(request) => {
                    arrived
                        .lock()
                        .unwrap_or_else(PoisonError::into_inner)
                        .push_back(request);
                    true
                }
                Err(_) => false,
            },
            Either::Right(Some(response)) => {
                let is_last = response.is_err();
                let answer = wire::encode_answer(response.map(|response| response.encode_to_vec().into()));
                stream.send(answer).await.is_ok() && !is_last
            }
            Either::Left(Ok(None) | Err(_)) | Either::Right(None) => false,
        };
        if !goes_on {
            return;
        }
    }
}
