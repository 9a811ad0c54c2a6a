//! The admin API of a cluster of processes: requests go over gRPC, nodes are child processes.
//!
//! A removal waits until a majority of the remaining members is reachable. Nodes return when their faults end, so no
//! quorum is lost for good either way, but a change that waits for absent nodes stays indeterminate until then.

use std::fs;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use nix::sys::signal::Signal;
use prost::Message;
use rand_chacha::ChaCha8Rng;
use tonic::Request;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic_prost::ProstCodec;
use tribunal_env::{AsyncRuntime as _, Clock as _, Env as _, Purpose, Stream};
use tribunal_history::{MemberId, NodeId};
use tribunal_workload::Failure;

use super::node::Lifecycle;
use super::shared::{Shared, State};
use crate::client::{failure, unpanicked};
use crate::env::{ToolEnv, ToolRuntime};
use crate::error::WorldError;
use tribunal_world::operator::{ANSWER_WITHIN, AdminApi, Departure, Membership, Refusal};

/// Minimum number of members after a shrink, unless there were fewer at the start: with three, one may still fail.
pub(super) const MEMBERS_MIN: u16 = 3;

/// Separates the operator's random numbers from the schedule's.
const MEMBERS_STREAM: u64 = 1 << 32;

/// The operator's access to a cluster of processes.
#[derive(Debug)]
pub(super) struct ProcessAdmin {
    shared: Arc<Shared>,
    env: ToolEnv,
}

impl ProcessAdmin {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self {
            env: ToolEnv::new(shared.config.seed),
            shared,
        }
    }
}

impl AdminApi for ProcessAdmin {
    fn membership(&self) -> &Membership {
        &self.shared.membership
    }

    fn election_timeout(&self) -> Duration {
        self.shared.config.election
    }

    async fn leader(&self) -> Option<NodeId> {
        self.shared.leader().await
    }

    async fn ask<M, R>(&self, (node, _): (NodeId, MemberId), method: &'static str, request: R) -> Result<M, Refusal>
    where
        M: Message + Default + 'static,
        R: Message + 'static,
    {
        let Some(channel) = self.shared.channel(node) else {
            return Err(Refusal::not_sent(format!("there is no {node}")));
        };
        let answer = unpanicked(tokio::time::timeout(ANSWER_WITHIN, unary(channel, method, request))).await;
        match answer {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => Err(Refusal::from(format!(
                "{node} did not respond within {ANSWER_WITHIN:?}"
            ))),
            Err(_) => Err(Refusal::from("the gRPC library panicked on the response".to_owned())),
        }
    }

    fn now(&self) -> Duration {
        self.env.clock().monotonic()
    }

    async fn sleep(&self, time: Duration) {
        ToolRuntime::sleep(time).await;
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.shared.harness.spawn("the operator", task);
    }

    fn is_closed(&self) -> bool {
        self.shared.is_closed()
    }

    fn draws(&self, number: u64) -> ChaCha8Rng {
        self.env.rng(Stream {
            purpose: Purpose::Nemesis,
            a: number,
            b: MEMBERS_STREAM,
        })
    }

    fn peer_urls(&self, node: NodeId) -> Vec<String> {
        vec![format!("http://{}", self.shared.advertised(node))]
    }

    fn members_min(&self) -> usize {
        usize::from(self.shared.config.nodes.min(MEMBERS_MIN))
    }

    fn may_leave(&self, node: NodeId) -> Departure {
        self.shared.may_leave(node)
    }

    fn is_lost(&self, _: NodeId) -> bool {
        false
    }

    fn set_leaving(&self, node: NodeId, is_leaving: bool) {
        self.shared.lock().node(node).leaving = is_leaving;
    }

    async fn wipe(&self, node: NodeId, _: MemberId) -> Result<(), String> {
        self.shared.wipe(node).await.map_err(|error| error.to_string())
    }

    async fn join(&self, node: NodeId, _: MemberId) -> Result<(), String> {
        self.shared.join(node).map_err(|error| error.to_string())
    }

    /// The recorded faults already contain every change.
    fn count(&self, _: &'static str) {}
}

/// Returns whether a node is reachable, as far as our own faults decide that.
pub(super) fn is_present(state: &mut State, node: NodeId) -> bool {
    let is_cut_off = state.is_cut_off(node);
    let up = state.node(node).up();
    up.is_some_and(|up| up.ready && !up.paused && !up.killed) && !is_cut_off
}

/// Returns whether a member may be removed if `present` of the `others` are reachable.
fn departure(node: NodeId, others: usize, present: usize) -> Departure {
    if others == 0 {
        return Departure::Never(format!("{node} is the only member"));
    }
    let majority = others / 2 + 1;
    if present < majority {
        return Departure::Later(format!(
            "{present} of the {others} members other than {node} are up, but a majority needs {majority}"
        ));
    }
    Departure::Now
}

/// Sends a unary request over gRPC.
async fn unary<M, R>(channel: Channel, method: &'static str, request: R) -> Result<M, Refusal>
where
    M: Message + Default + 'static,
    R: Message + 'static,
{
    let mut grpc = Grpc::new(channel);
    let ready = grpc.ready().await;
    ready.map_err(|error| Refusal::not_sent(error.to_string()))?;
    let path = PathAndQuery::try_from(format!("/{method}")).map_err(|error| Refusal::not_sent(error.to_string()))?;
    let mut request = Request::new(request);
    request.set_timeout(ANSWER_WITHIN);
    let answer = grpc.unary(request, path, ProstCodec::<R, M>::default()).await;
    match answer {
        Ok(answer) => Ok(answer.into_inner()),
        Err(status) => Err(match failure(&status) {
            Failure::NotSent(why) => Refusal::not_sent(why),
            Failure::Deadline => Refusal::from(format!("no response within {ANSWER_WITHIN:?}")),
            Failure::Broken(why) => Refusal::from(why),
            Failure::Status { message, .. } | Failure::Indefinite { text: message, .. } => Refusal::from(message),
        }),
    }
}

impl Shared {
    /// Returns whether the members other than `node` have a reachable majority.
    pub(super) fn may_leave(&self, node: NodeId) -> Departure {
        let mut members = self.membership.members();
        members.remove(&node);
        let mut state = self.lock();
        self.reap(&mut state);
        let present = members.keys().filter(|member| is_present(&mut state, **member)).count();
        departure(node, members.len(), present)
    }

    /// Stops a node whose member was removed, and deletes its data. Only [`Shared::join`] starts it again.
    pub(super) async fn wipe(&self, id: NodeId) -> Result<(), WorldError> {
        {
            let mut state = self.lock();
            self.reap(&mut state);
            self.signal(&mut state, &[id], Signal::SIGKILL, |up| up.killed = true)?;
        }
        self.wait_until_reaped(&[id]).await?;
        let mut state = self.lock();
        state.damaged.remove(&id);
        let node = state.node(id);
        node.lifecycle = Lifecycle::Gone;
        node.leaving = false;
        let data = self.data(id);
        match fs::remove_dir_all(&data) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(WorldError::file("remove", data)(error)),
            _ => Ok(()),
        }
    }

    /// Starts a new member on a node without data.
    pub(super) fn join(&self, id: NodeId) -> Result<(), WorldError> {
        let mut state = self.lock();
        let node = state.node(id);
        if let Lifecycle::Up(_) = node.lifecycle {
            return Ok(());
        }
        node.joined = true;
        self.make_directories(id)?;
        self.start_node(&mut state, id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_leaves_when_a_majority_of_the_others_is_there() {
        let now = |others, present| departure(NodeId(1), others, present) == Departure::Now;
        assert!(now(1, 1) && now(2, 2) && now(4, 3));
        assert!(!now(2, 1) && !now(4, 2) && !now(1, 0));
        assert!(matches!(departure(NodeId(1), 0, 0), Departure::Never(_)));
        let Departure::Later(why) = departure(NodeId(3), 2, 1) else {
            panic!("one of two is no majority");
        };
        assert_eq!(why, "1 of the 2 members other than n3 are up, but a majority needs 2");
    }
}
