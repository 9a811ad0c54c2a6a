//! Checks that the cluster commits, without writing anything.
//!
//! A linearizable read needs only heartbeats, so it succeeds even while the leader cannot replicate its entries.

use openraft_rt::AsyncRuntime as _;
use tribunal_env::Env;

use crate::consensus::node::Node;
use crate::consensus::wire;
use crate::service::{ApiError, Code};

/// Election timeouts without a commit after which a member is unhealthy: less than a write waits before it fails.
const STALL_ELECTIONS: u32 = 3;

impl<E: Env> Node<E> {
    /// Waits until this member applies another entry, if the leader has one that is not applied yet.
    pub(in crate::consensus) async fn await_pending_entries(&self) -> Result<(), ApiError> {
        let applied = self.inner.machine.applied_progress();
        let next = applied.get();
        if self.leader_log_end().await <= next {
            return Ok(());
        }

        let within = STALL_ELECTIONS * self.inner.settings.election;
        match E::Runtime::timeout(within, applied.wait_until_at_least(next + 1)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(ApiError::stopped()),
            Err(_) => {
                let why = format!("entry {next} was not committed and applied within {within:?}");
                Err(ApiError::new(Code::Unavailable, why))
            }
        }
    }

    /// Returns the index after the leader's last entry, or after this member's if the leader does not tell, like those
    /// of earlier versions.
    async fn leader_log_end(&self) -> u64 {
        let own = self.inner.log.next_index();
        let Some(leader) = self.leader().filter(|leader| *leader != self.id()) else {
            return own;
        };

        let within = self.inner.settings.election;
        let response = self
            .boundary()
            .call(leader, wire::LOG_END, wire::encode(&()), within)
            .await;
        response.map_or(own, |body| wire::decode(wire::LOG_END, &body).unwrap_or(own))
    }
}
