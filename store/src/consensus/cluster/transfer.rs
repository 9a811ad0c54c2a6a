//! Transfers of leadership.
//!
//! Once openraft begins a transfer, the leader accepts no writes and sends no heartbeats. If the target does not take
//! over, the cluster is down until an election. So the leader first checks, while it keeps serving, that the target
//! responds and keeps up.

use std::time::Duration;

use openraft::ServerState;
use openraft::metrics::RaftMetrics;
use openraft_rt::{AsyncRuntime as _, Instant as _, WatchReceiver as _};
use tribunal_env::Env;
use tribunal_history::MemberId;

use super::membership::match_index;
use crate::consensus::node::Node;
use crate::consensus::types::Types;
use crate::service::{ApiError, Context};

/// Election timeouts that a target gets to catch up: enough for a short stall, and less than etcdctl's deadline.
const CATCH_UP_ELECTIONS: u32 = 3;

impl<E: Env> Node<E> {
    /// Transfers leadership to another voter and waits until this member follows it.
    pub(in crate::consensus) async fn transfer_leadership(
        &self,
        context: Context,
        to: MemberId,
    ) -> Result<(), ApiError> {
        if self.leader() == Some(to) {
            return Ok(());
        }
        self.transfer_to_one_of(&[to.0], self.deadline(context)).await
    }

    /// Stops serving clients, and transfers leadership if this member leads and another voter can take over. The others
    /// then need no election timeout to notice that the leader is gone.
    pub async fn leave(&self) {
        self.begin_stopping();

        let others: Vec<u64> = {
            let metrics = self.raft().metrics();
            let metrics = metrics.borrow_watched();
            if metrics.state != ServerState::Leader {
                return;
            }
            metrics
                .membership_config
                .voter_ids()
                .filter(|id| *id != self.id().0)
                .collect()
        };
        if !others.is_empty() {
            // If this fails, the others elect a leader once they miss this one.
            let deadline = self.now() + self.inner.settings.election;
            if self.transfer_to_one_of(&others, deadline).await.is_ok() {
                self.finish_forwarded_writes().await;
            }
        }
    }

    /// Responds to the writes that the others forward until they learn of the new leader. Without a response, their
    /// outcome would be unknown, and they could not be repeated.
    async fn finish_forwarded_writes(&self) {
        let deadline = self.now() + self.inner.settings.election;
        while !self.inner.waiting.is_empty() && self.pause_before_retry(deadline).await {}

        // The last responses have to leave the process too.
        E::Runtime::sleep(self.inner.settings.heartbeat).await;
    }

    async fn transfer_to_one_of(&self, targets: &[u64], deadline: Duration) -> Result<(), ApiError> {
        let to = self.wait_for_successor(targets, deadline).await?;
        self.raft()
            .trigger()
            .transfer_leader(to)
            .await
            .map_err(|_| ApiError::stopped())?;

        while self.leader() != Some(MemberId(to)) {
            if !self.pause_before_retry(deadline).await {
                return Err(ApiError::timed_out_leader_transfer());
            }
        }
        Ok(())
    }

    /// Returns the first target that responds to a new heartbeat, and that lags by less than the half election timeout
    /// for which openraft lets it wait for the rest of the log.
    async fn wait_for_successor(&self, targets: &[u64], deadline: Duration) -> Result<u64, ApiError> {
        let election = self.inner.settings.election;
        let began = self.now();
        let deadline = deadline.min(began + CATCH_UP_ELECTIONS * election);
        let mut metrics = self.raft().metrics();
        self.send_heartbeat().await;

        while self.now() < deadline {
            let last = metrics.borrow_watched().last_log_index;
            let is_ready = |metrics: &RaftMetrics<Types<E>>, target: u64| {
                let sent = metrics.heartbeat.as_ref().and_then(|sent| sent.get(&target)?.as_ref());
                sent.is_some_and(|sent| began + sent.elapsed() <= self.now()) && match_index(metrics, target) >= last
            };
            let round = async {
                loop {
                    {
                        let metrics = metrics.borrow_and_update();
                        if metrics.state != ServerState::Leader {
                            return Err(ApiError::not_leader());
                        }
                        if let Some(target) = targets.iter().find(|target| is_ready(&metrics, **target)) {
                            return Ok(*target);
                        }
                    }
                    metrics.changed().await.map_err(|_| ApiError::stopped())?;
                }
            };

            let within = deadline.saturating_sub(self.now()).min(election / 2);
            if let Ok(found) = E::Runtime::timeout(within, round).await {
                return found;
            }
        }

        tracing::warn!("leadership is not transferred, because the target is unreachable or still catching up");
        Err(ApiError::bad_leader_transferee())
    }
}
