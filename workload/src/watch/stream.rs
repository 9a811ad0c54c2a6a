//! One watch stream, from its opening until its client has received enough.

use std::collections::VecDeque;
use std::future::Future;

use tribunal_env::{AsyncRuntime as _, Clock as _, Env};
use tribunal_proto::etcdserverpb as pb;

use crate::client::{Failure, WatchRequests, WatchResult};

/// Maximum number of events that a client keeps of one stream. It then stops listening, so that no store can fill its
/// memory.
const EVENTS_MAX: usize = 100_000;

/// An open watch stream.
pub trait WatchStream: Send {
    /// Sends a request.
    fn send(&mut self, request: pb::WatchRequest) -> impl Future<Output = Result<(), Failure>> + Send;

    /// Receives the next response; `None` once the node has closed the stream. Cancel safe: dropping the future loses
    /// no response.
    fn receive(&mut self) -> impl Future<Output = Result<Option<pb::WatchResponse>, Failure>> + Send;
}

/// Sends the requests at their times and collects the responses. The caller then closes the stream by dropping it.
///
/// # Errors
/// Returns an error if the stream broke before anything was received.
pub async fn listen<E: Env>(
    env: &E,
    stream: &mut impl WatchStream,
    watching: WatchRequests,
) -> Result<WatchResult, Failure> {
    let clock = env.clock();
    let began = clock.monotonic();
    let end = began.saturating_add(watching.listens);
    let mut requests = VecDeque::from(watching.requests);
    let mut watched = WatchResult::default();
    let mut events = 0;
    while events < EVENTS_MAX {
        let now = clock.monotonic();
        if now >= end {
            break;
        }
        let due = requests.front().map(|(after, _)| began.saturating_add(*after));
        let step = if due.is_some_and(|due| due <= now)
            && let Some((_, request)) = requests.pop_front()
        {
            match E::Runtime::timeout(end - now, stream.send(request)).await {
                Ok(sent) => sent.map(|()| None),
                // The node accepts no more requests.
                Err(_) => break,
            }
        } else {
            let until = due.map_or(end, |due| due.min(end));
            match E::Runtime::timeout(until - now, stream.receive()).await {
                Ok(Ok(None)) => Err(Failure::Broken("the node closed the stream".to_owned())),
                Ok(received) => received,
                Err(_) => continue,
            }
        };
        match step {
            Ok(response) => {
                events += response.as_ref().map_or(0, |response| response.events.len());
                watched.responses.extend(response);
            }
            Err(failure) if watched.responses.is_empty() => return Err(failure),
            Err(failure) => {
                watched.broken = Some(failure_text(failure));
                break;
            }
        }
    }
    Ok(watched)
}

fn failure_text(failure: Failure) -> String {
    match failure {
        Failure::NotSent(why) | Failure::Broken(why) => why,
        Failure::Deadline => "timed out".to_owned(),
        Failure::Status { message, .. } => message,
        Failure::Indefinite { text, .. } => text,
    }
}
