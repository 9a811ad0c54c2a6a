//! Cluster administration through the store's own API: membership, compaction, snapshots, leadership.
//!
//! Requests, retries and the decision to give up are the same in every world. Each world implements how a request
//! reaches a member and how a node is wiped and started ([`AdminApi`]).

mod changes;
mod maintenance;
mod membership;
mod requests;
#[cfg(test)]
mod tests;

use std::future::Future;
use std::time::Duration;

use prost::Message;
use rand_chacha::ChaCha8Rng;
use tribunal_history::{MemberId, NodeId};

pub use changes::{Change, ChangeHandle, Operator, settled_within};
pub use membership::Membership;
pub use requests::{AdminError, PendingEffect};

/// Timeout of one request.
pub const ANSWER_WITHIN: Duration = Duration::from_millis(1_000);

/// Pause between two attempts: a change of leader takes longer, and a healthy cluster responds to the first attempt.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// One world's access to members and nodes for administration.
pub trait AdminApi: Send + Sync + 'static {
    /// Returns the membership state.
    fn membership(&self) -> &Membership;

    /// Returns the election timeout of the members, which bounds how quickly they can change the membership.
    fn election_timeout(&self) -> Duration {
        Duration::from_secs(1)
    }

    /// Returns the leader, if it is known.
    fn leader(&self) -> impl Future<Output = Option<NodeId>> + Send;

    /// Sends a request to a member, like a client, and waits at most [`ANSWER_WITHIN`] for the response.
    fn ask<M, R>(
        &self,
        to: (NodeId, MemberId),
        method: &'static str,
        request: R,
    ) -> impl Future<Output = Result<M, AdminError>> + Send
    where
        M: Message + Default + 'static,
        R: Message + 'static;

    /// Returns the world's time.
    fn now(&self) -> Duration;

    /// Sleeps in the world's time.
    fn sleep(&self, time: Duration) -> impl Future<Output = ()> + Send;

    /// Spawns a task of the harness.
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static);

    /// Returns whether the cluster has been taken down, so that no work remains.
    fn is_closed(&self) -> bool;

    /// Returns the random numbers for the change with this number.
    fn draws(&self, number: u64) -> ChaCha8Rng;

    /// Returns the peer URLs of a node.
    fn peer_urls(&self, node: NodeId) -> Vec<String>;

    /// Returns the minimum number of members that [`Change::Shrink`] leaves.
    fn members_min(&self) -> usize;

    /// Returns whether the member on this node may be removed.
    fn may_leave(&self, node: NodeId) -> RemovalPermit;

    /// Returns whether a node lost acknowledged data, so that it must not return as the same member.
    fn is_lost(&self, node: NodeId) -> bool;

    /// Marks a member that is being removed, or clears the mark once it is certain that it is not. A marked member may
    /// exit by itself.
    fn set_leaving(&self, node: NodeId, is_leaving: bool);

    /// Stops a node whose member has been removed, and wipes its data. Called again until it succeeds.
    fn wipe(&self, node: NodeId, member: MemberId) -> impl Future<Output = Result<(), String>> + Send;

    /// Starts a new member on a node without data. Called again until it succeeds.
    fn join(&self, node: NodeId, member: MemberId) -> impl Future<Output = Result<(), String>> + Send;

    /// Counts a rare event.
    fn count(&self, what: &'static str);
}

/// The decision whether a member may be removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RemovalPermit {
    /// It may be removed.
    Now,
    /// It may not be removed yet, with a human-readable reason.
    Later(String),
    /// It may not be removed by this change, with a human-readable reason.
    Never(String),
}

/// Formats nodes for people: `n1 n2 n3`.
fn format_nodes(nodes: &[NodeId]) -> String {
    let names: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
    names.join(" ")
}
