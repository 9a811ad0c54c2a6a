//! One call on behalf of many callers, for requests for the leader's read index.
//!
//! A read index is valid for every read that began before it was requested (Raft dissertation, §6.4). So the callers
//! that arrive during one call share the next one. They never share a call that is already on its way: its response may
//! be older than a write that was acknowledged before they arrived.

use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout, timeout_at};
use tribunal_env::{CallError, Method};

/// Maximum time that a slow call delays the next one.
const DELAY_MAX: Duration = Duration::from_millis(50);

type CallResult = Result<Bytes, CallError>;

struct WaitingCaller {
    method: Method,
    body: Bytes,
    deadline: Instant,
    response: oneshot::Sender<CallResult>,
}

/// The callers' handle.
pub(super) struct SharedCalls(mpsc::UnboundedSender<WaitingCaller>);

/// The callers that wait for the next call.
pub(super) struct CallerQueue(mpsc::UnboundedReceiver<WaitingCaller>);

impl SharedCalls {
    pub(super) fn new() -> (Self, CallerQueue) {
        let (sender, receiver) = mpsc::unbounded_channel();
        (Self(sender), CallerQueue(receiver))
    }

    /// Returns the result of a call that is made after this function is first polled.
    pub(super) async fn call(&self, method: Method, body: Bytes, within: Duration) -> CallResult {
        let (response, result) = oneshot::channel();
        let deadline = Instant::now() + within;
        let caller = WaitingCaller {
            method,
            body,
            deadline,
            response,
        };
        let closed = "the connection was closed";
        self.0.send(caller).map_err(|_| CallError::Refused(closed.to_owned()))?;
        match timeout_at(deadline, result).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(CallError::TimedOut(closed.to_owned())),
            Err(_) => Err(CallError::TimedOut(format!("timed out after {within:?}"))),
        }
    }
}

impl CallerQueue {
    /// Makes the calls with `call`, until the handle is dropped.
    pub(super) async fn serve<F>(mut self, call: impl Fn(Method, Bytes, Duration) -> F)
    where
        F: Future<Output = CallResult> + Send + 'static,
    {
        loop {
            let mut callers = Vec::new();
            self.0.recv_many(&mut callers, usize::MAX).await;
            // One caller's short deadline must not fail the others.
            let Some(latest) = callers.iter().max_by_key(|caller| caller.deadline) else {
                return;
            };
            let within = latest.deadline.saturating_duration_since(Instant::now());
            let result = call(latest.method, latest.body.clone(), within);
            let task = tokio::spawn(async move {
                let result = result.await;
                for caller in callers {
                    // The caller may have given up.
                    let _ = caller.response.send(result.clone());
                }
            });
            // After the timeout, the task continues on its own.
            let _ = timeout(DELAY_MAX, task).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::time::sleep;

    use super::*;

    /// Runs callers, given as their arrival and timeout in milliseconds, against calls that take `duration`. Returns for
    /// each the time at which its call was made, or `None` if it failed.
    async fn call_times(duration: u64, callers: &[(u64, u64)]) -> Vec<Option<u8>> {
        let (calls, queue) = SharedCalls::new();
        let began = Instant::now();
        tokio::spawn(queue.serve(move |_, _, within| async move {
            let made = began.elapsed().as_millis() as u8;
            let response = timeout(within, sleep(Duration::from_millis(duration))).await;
            response.map_err(|_| CallError::TimedOut(String::new()))?;
            Ok(vec![made].into())
        }));
        let run = async |&(arrival, within): &(u64, u64)| {
            sleep(Duration::from_millis(arrival)).await;
            let result = calls.call("method", Bytes::new(), Duration::from_millis(within)).await;
            result.ok().map(|made| made[0])
        };
        join_all(callers.iter().map(run)).await
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_callers_share_next_call_instead_of_in_flight_one() {
        let made = call_times(10, &[(0, 99), (1, 99), (9, 99), (11, 99), (50, 99)]).await;
        assert_eq!(made, [0, 10, 10, 20, 50].map(Some));
    }

    #[tokio::test(start_paused = true)]
    async fn a_short_deadline_fails_only_its_caller() {
        let made = call_times(10, &[(0, 99), (1, 12), (2, 99), (3, 12)]).await;
        assert_eq!(made, [Some(0), None, Some(10), None]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_call_delays_the_next_one_only_briefly() {
        assert_eq!(call_times(900, &[(0, 999), (1, 999)]).await, [Some(0), Some(50)]);
    }
}
