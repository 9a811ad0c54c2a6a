//! Repeats the operations of a client while its program starts, or while the store recovers.

use std::time::Duration;

use anyhow::anyhow;
use tribunal_harness::config::resolve::DEFAULT_LIVENESS_BOUND;
use tribunal_harness::execution::recorder::Recorder;
use tribunal_harness::support::waiting::watch;
use tribunal_history::{Cause, Value};
use tribunal_nemesis::Waited;
use tribunal_workload::classify::{Access, classify};
use tribunal_workload::{Completion, Failure, Op, Worker};
use tribunal_world_process::system::file::Timeouts;
use tribunal_world_process::{ProcessClient, ToolEnv};

/// Number of failures after which a client or a step is given up.
pub(super) const TRIES: u32 = 3;

const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// A client, with the time that its system may take.
pub(super) struct TestClient {
    pub worker: Worker<ToolEnv, ProcessClient, Recorder>,
    pub timeouts: Timeouts,
}

impl TestClient {
    /// Waits for a connection, and performs an operation once. Without a connection, nothing is known about the store, so
    /// the result is indeterminate.
    pub(crate) async fn perform(&mut self, op: &Op) -> Completion {
        let mut failed = 0;
        let connect = async || {
            let connected = self.worker.connect().await;

            // A client that only needs more time has not failed.
            failed += u32::from(!matches!(connected, Ok(()) | Err(Failure::NotSent(_))));
            (connected.is_ok() || failed >= TRIES, connected)
        };
        match repeat(self.timeouts.client, connect)
            .await
            .map_err(|failure| classify(Access::Read, &failure))
        {
            Ok(()) => self.worker.perform(op).await.completion,
            Err(Completion::Fail(cause)) => Completion::Info(cause),
            Err(other) => other,
        }
    }

    /// Repeats a write that had no effect. A follower may serve reads, so only this moves a routed client to the leader.
    pub(crate) async fn retry_while_rejected(&mut self, write: &Op) -> Completion {
        let within = recovery_timeout(&self.timeouts);
        self.perform_until(write, within, |completion| !matches!(completion, Completion::Fail(_)))
            .await
    }

    /// Repeats a read while its result is not the expected one, for at most `within`. Returns the last result.
    pub(crate) async fn read_until(
        &mut self,
        read: &Op,
        within: Duration,
        is_expected: impl Fn(&Value) -> bool,
    ) -> Result<Value, Cause> {
        let is_final =
            |completion: &Completion| !matches!(completion, Completion::Ok(reply) if !is_expected(&reply.output));
        output(self.perform_until(read, within, is_final).await)
    }

    /// Repeats an operation until it succeeds, for as long as a store may need to recover.
    pub(crate) async fn retry_until_ok(&mut self, op: &Op) -> anyhow::Result<Value> {
        let within = recovery_timeout(&self.timeouts);
        let last = self
            .perform_until(op, within, |completion| matches!(completion, Completion::Ok(_)))
            .await;
        output(last).map_err(|cause| anyhow!(cause.text))
    }

    async fn perform_until(&mut self, op: &Op, within: Duration, is_final: impl Fn(&Completion) -> bool) -> Completion {
        let attempt = async || {
            let completion = self.perform(op).await;
            (is_final(&completion), completion)
        };
        repeat(within, attempt).await
    }
}

/// Repeats an attempt until it says that its result is final, or for `within`, and returns its last result. An interruption
/// drops the whole check.
pub(super) async fn repeat<T>(within: Duration, mut attempt: impl AsyncFnMut() -> (bool, T)) -> T {
    let attempt = async || match attempt().await {
        (true, result) => Ok(result),
        (false, result) => Err(result),
    };
    match watch(RETRY_INTERVAL, || false).retry(within, attempt).await {
        Waited::Met(result) | Waited::Missed(result) => result,
        Waited::Blind => unreachable!("nothing ends this watch"),
    }
}

/// Returns the output of an operation, or the reason why it has none.
pub(super) fn output(completion: Completion) -> Result<Value, Cause> {
    match completion {
        Completion::Ok(reply) => Ok(reply.output),
        Completion::Fail(cause) | Completion::Info(cause) => Err(cause),
    }
}

/// Returns the time limit for a store to serve again after a fault, as in a run.
pub(super) fn recovery_timeout(timeouts: &Timeouts) -> Duration {
    timeouts.recovery.unwrap_or(DEFAULT_LIVENESS_BOUND)
}
