//! The tour, which takes a store through its recovery paths while clients write.
//!
//! Most bugs in the recovery of replicated stores need a node that is catching up, installing a snapshot or compacting.
//! Random faults seldom get there, so the tour does it on purpose. It is the same for every store: it only kills, isolates,
//! counts acknowledged writes, and runs the system's own commands. Each step begins and ends with all nodes up.
//!
//! A crash test records a tour, and `--trigger tour` performs one in a live run. Each has its own [`TourHost`].

mod statuses;
mod steps;
#[cfg(test)]
mod tests;

use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use tribunal_history::{Fault, NodeId};
use tribunal_nemesis::{Effect, Waited};
use tribunal_world_process::ClusterTarget;

pub use self::statuses::TourStatuses;
pub(crate) use self::steps::ReplicaRoles;
pub use self::steps::TourStep;
use crate::config::spec::RunSpec;
use crate::support::waiting::watch;

/// Interval between checks of a condition that a step waits for.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Longest wait for a write while nodes are away. It covers a leader lease of 30 s, as Patroni has.
pub const FAILOVER_MAX: Duration = Duration::from_secs(35);

/// The reason why a step had no visible effect, with the remedy if there is one.
#[derive(Clone, Debug)]
pub struct NoEffectReason(pub String);

/// The faults and the clients that a tour directs.
#[expect(async_fn_in_trait, reason = "a tour runs in one task")]
pub trait TourHost {
    /// The reason why the tour cannot go on.
    type Abort;

    async fn kill(&self, nodes: &[NodeId]) -> Result<(), Self::Abort>;

    /// Restarts the nodes of an earlier kill.
    async fn restart(&self, nodes: &[NodeId]) -> Result<(), Self::Abort>;

    /// Starts an isolation or a maintenance command.
    async fn start_fault(&self, fault: &Fault, nodes: &[NodeId]) -> Result<(), NoEffectReason>;

    async fn effect(&self, fault: &Fault, nodes: &[NodeId]) -> Effect;

    async fn stop_fault(&self, fault: &Fault, nodes: &[NodeId]) -> Result<(), Self::Abort>;

    /// Performs the `fault` that replaces a member.
    async fn replace_member(&self, fault: &Fault, node: NodeId, within: Duration) -> StepResult<Self> {
        perform_fault(self, fault, &[node], within).await
    }

    /// Lets the clients write until about `count` writes are acknowledged. Returns false if the store stops
    /// acknowledging them.
    async fn write(&self, count: u64) -> Result<bool, Self::Abort>;

    /// Like [`TourHost::write`], while some nodes are away. A correct store may need all of them.
    async fn write_without_some(&self, count: u64) -> Result<bool, Self::Abort>;

    /// Lets the clients send `count` writes at full speed, without waiting for them.
    fn start_writing(&self, count: u64);

    /// Stops the clients until the next call for writes.
    async fn rest(&self);

    /// Says that requests to this node are useless until the end of the step.
    fn avoid(&self, _node: NodeId) {}
}

/// The result of a step that the store has survived.
pub type StepResult<H> = Result<Result<(), NoEffectReason>, <H as TourHost>::Abort>;

/// Starts a command, waits for its effect, and ends it.
pub async fn perform_fault<H: TourHost + ?Sized>(
    host: &H,
    fault: &Fault,
    nodes: &[NodeId],
    within: Duration,
) -> StepResult<H> {
    let mut effect = host.start_fault(fault, nodes).await;
    if effect.is_ok() {
        // The host drops this future when its test is over.
        let watch = watch(POLL_INTERVAL, || false).slowing_to(10 * POLL_INTERVAL);
        let look = async || host.effect(fault, nodes).await.into_result();
        if let Waited::Missed(reason) = watch.retry(within, look).await {
            effect = Err(NoEffectReason(reason));
        }
    }
    host.stop_fault(fault, nodes).await?;
    Ok(effect)
}

pub struct Tour<'a, H, T = ClusterTarget> {
    pub host: &'a H,
    pub spec: &'a RunSpec,
    /// Answers questions about the cluster. Faults go through the host.
    pub target: T,
    /// The nodes that serve clients.
    pub replicas: Vec<NodeId>,
    pub rng: ChaCha8Rng,
}
