//! Manual control of a member's timers, for a harness that decides each step of a cluster.

use tribunal_env::Env;

use super::node::Node;

impl<E: Env> Node<E> {
    /// Stops elections, heartbeats and periods of silence that are triggered by timers.
    pub fn stop_timers(&self) {
        self.inner.silence.disable();
        self.raft().runtime_config().tick(false);
        self.raft().runtime_config().elect(false);
    }

    /// Acts as if the election timeout had passed: asks for pre-votes, and stands for election if they suffice.
    pub async fn stand(&self) {
        // A member that has stopped does nothing.
        let _ = self.raft().trigger().elect(true).await;
    }

    /// Returns true if this member has won the latest term that it knows, however long ago a quorum responded.
    pub fn is_elected(&self) -> bool {
        self.leader() == Some(self.id())
    }

    /// Acts as if a heartbeat were due; only a leader sends any.
    pub async fn send_heartbeat(&self) {
        let _ = self.raft().trigger().heartbeat().await;
    }
}
