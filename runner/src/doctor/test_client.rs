//! A client that performs one operation at a time, and repeats it while a store recovers.
#![expect(clippy::disallowed_methods, reason = "it waits for real processes")]

use std::time::{Duration, Instant};

use anyhow::bail;
use tribunal_history::Value;
use tribunal_workload::{Client as _, Failure, Generator as _, Messages, Next, Op};
use tribunal_world_process::ProcessClient;
use tribunal_world_process::system::file::Timeouts;

use tribunal_harness::config::resolve::DEFAULT_LIVENESS_BOUND;

/// Number of failures after which a client or a step is given up.
pub(super) const TRIES: u32 = 3;

/// The outcome of an operation.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum OpResult {
    Done(Value),
    Refused(String),
    Unknown(String),
}

/// A client and its requests.
pub(super) struct TestClient {
    pub client: ProcessClient,
    pub messages: Messages,
    pub within: Duration,
    pub timeouts: Timeouts,
}

impl TestClient {
    pub(crate) async fn perform(&mut self, op: &Op) -> OpResult {
        let deadline = Instant::now() + self.timeouts.client;
        let mut failed = 0;
        while let Err(failure) = self.client.connect(self.within).await {
            // A client that only needs more time has not failed.
            failed += u32::from(!matches!(failure, Failure::NotSent(_)));
            if Instant::now() > deadline || failed >= TRIES {
                return OpResult::Unknown(describe_failure(&failure));
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }

        let mut call = op.call.clone();
        let mut responses = Vec::new();
        loop {
            match self.client.call(call, self.within).await {
                Ok(response) => responses.push(response),
                Err(failure) => return OpResult::Unknown(describe_failure(&failure)),
            }
            match self.messages.proceed(op, &responses) {
                Ok(Next::Done(output)) => return OpResult::Done(output),
                Ok(Next::Failed(cause)) => return OpResult::Refused(cause.text),
                Ok(Next::Ask(next, _)) => call = next,
                Err(bad) => return OpResult::Unknown(bad.to_string()),
            }
        }
    }

    /// Repeats a write that had no effect. A follower may serve reads, so only this moves a routed client to the leader.
    pub(crate) async fn retry_while_rejected(&mut self, write: &Op) -> OpResult {
        let deadline = Instant::now() + recovery_timeout(&self.timeouts);
        loop {
            match self.perform(write).await {
                OpResult::Refused(_) if Instant::now() < deadline => {
                    tokio::time::sleep(Duration::from_millis(100)).await
                }
                result => return result,
            }
        }
    }

    /// Repeats a read while its result is not the expected one, for at most `within`. Returns the last result.
    pub(crate) async fn read_until(
        &mut self,
        read: &Op,
        within: Duration,
        is_expected: impl Fn(&Value) -> bool,
    ) -> OpResult {
        let deadline = Instant::now() + within;
        loop {
            match self.perform(read).await {
                OpResult::Done(output) if !is_expected(&output) && Instant::now() < deadline => {
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
                result => return result,
            }
        }
    }

    /// Repeats an operation until it succeeds, for as long as a store may need to recover.
    pub(crate) async fn retry_until_ok(&mut self, op: &Op) -> anyhow::Result<Value> {
        let deadline = Instant::now() + recovery_timeout(&self.timeouts);
        loop {
            match self.perform(op).await {
                OpResult::Done(output) => return Ok(output),
                OpResult::Refused(why) | OpResult::Unknown(why) if Instant::now() > deadline => bail!(why),
                _ => tokio::time::sleep(Duration::from_millis(100)).await,
            }
        }
    }
}

/// Returns the time limit for a store to serve again after a fault, as in a run.
pub(super) fn recovery_timeout(timeouts: &Timeouts) -> Duration {
    timeouts.recovery.unwrap_or(DEFAULT_LIVENESS_BOUND)
}

fn describe_failure(failure: &Failure) -> String {
    match failure {
        Failure::NotSent(why) | Failure::Broken(why) | Failure::Indefinite { text: why, .. } => why.clone(),
        Failure::Deadline => "the request timed out".to_owned(),
        Failure::Status { message, .. } => message.clone(),
    }
}
