//! Hedged calls: a small request is repeated while its earlier copies are still pending, and the first response counts.
//!
//! A caller cannot tell a lost message from a slow one. A short timeout would discard every slow response, and a long
//! one would delay the recovery from a loss. A hedged call does neither. Its request must be safe to execute twice.

use std::future::Future;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use openraft_rt::{AsyncRuntime, Select2};
use tribunal_env::CallError;

/// Calls `send`, and again after each `interval` without a response. Fails when the first copy fails, or when
/// `is_wanted` returns false before a repetition.
pub(in crate::consensus) async fn send_hedged<R: AsyncRuntime, F>(
    interval: Duration,
    is_wanted: impl Fn() -> bool + Send + Sync,
    send: impl Fn() -> F + Send + Sync,
) -> Result<Bytes, CallError>
where
    F: Future<Output = Result<Bytes, CallError>> + Send,
{
    let mut first = pin!(send());
    if let Ok(response) = R::timeout(interval, &mut first).await {
        return response;
    }

    let repeat = async {
        let mut copies = FuturesUnordered::new();
        while is_wanted() {
            copies.push(send());
            let success = async {
                while let Some(response) = copies.next().await {
                    if response.is_ok() {
                        return response;
                    }
                }
                std::future::pending().await
            };
            if let Ok(response) = R::timeout(interval, success).await {
                return response;
            }
        }
        Err(CallError::TimedOut("the response is no longer needed".to_owned()))
    };
    // Boxed, so that the usual call with a prompt response stays small.
    match R::select2(first, Box::pin(repeat)).await {
        Select2::First(response) | Select2::Second(response) => response,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use openraft_rt_tokio::TokioRuntime;

    use super::*;

    /// Returns the copy whose response counts, and the number of copies. Each copy responds after its delay in
    /// milliseconds, or times out after a second.
    async fn winner(delays: &[u64], copies_max: usize) -> (Option<u8>, usize) {
        let sent = AtomicUsize::new(0);
        let send = || {
            let copy = sent.fetch_add(1, Ordering::Relaxed);
            let delay = Duration::from_millis(delays[copy.min(delays.len() - 1)]);
            async move {
                let response = TokioRuntime::timeout(Duration::from_millis(990), TokioRuntime::sleep(delay)).await;
                response.map_err(|_| CallError::TimedOut(String::new()))?;
                Ok(vec![copy as u8].into())
            }
        };
        let is_wanted = || sent.load(Ordering::Relaxed) < copies_max;

        let response = send_hedged::<TokioRuntime, _>(Duration::from_millis(100), is_wanted, send).await;
        (response.ok().map(|body| body[0]), sent.into_inner())
    }

    #[tokio::test(start_paused = true)]
    async fn hedged_call_returns_first_response() {
        assert_eq!(winner(&[5], 99).await, (Some(0), 1), "prompt");
        assert_eq!(winner(&[350], 99).await, (Some(0), 4), "slow");
        assert_eq!(winner(&[9999, 5], 99).await, (Some(1), 2), "lost");
        assert_eq!(winner(&[9999], 99).await, (None, 10), "all lost");
        assert_eq!(winner(&[350], 2).await, (None, 2), "no longer wanted");
    }
}
