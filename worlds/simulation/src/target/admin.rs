//! The admin API in a simulation: requests are encoded messages, nodes are programs of the simulator.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use rand_chacha::ChaCha8Rng;
use tribunal_env::{CallError, Env as _, Purpose, Stream, Transport as _};
use tribunal_history::{MemberId, NodeId};
use tribunal_simulation::{Host, SimEnv, World as Simulator};

use crate::audit::Audit;
use crate::lifecycle::Lifecycles;
use crate::wire::{self, Request};
use crate::{SimulatedCluster, peer};
use tribunal_world::operator::{ANSWER_WITHIN, AdminApi, AdminError, Membership, RemovalPermit};

/// Minimum number of members after a shrink, unless there were fewer at the start: with three, one may still fail.
const MEMBERS_MIN: usize = 3;

/// Separates the operator's random numbers from the schedule's.
const MEMBERS_STREAM: u64 = 1 << 32;

/// The operator's access to a simulated cluster.
pub(crate) struct SimAdmin {
    /// The simulator.
    pub(crate) simulator: Simulator,
    /// The environment of the harness.
    pub(crate) env: SimEnv,
    /// The states of the nodes.
    pub(crate) lifecycles: Arc<Lifecycles>,
    /// The members.
    pub(crate) membership: Arc<Membership>,
    /// The auditor, which is notified of wiped disks.
    pub(crate) audit: Audit,
    /// The configuration of the cluster.
    pub(crate) cluster: SimulatedCluster,
}

impl AdminApi for SimAdmin {
    fn membership(&self) -> &Membership {
        &self.membership
    }

    fn election_timeout(&self) -> Duration {
        self.cluster.election
    }

    async fn leader(&self) -> Option<NodeId> {
        self.lifecycles.leader()
    }

    async fn ask<M, R>(
        &self,
        (_, member): (NodeId, MemberId),
        method: &'static str,
        request: R,
    ) -> Result<M, AdminError>
    where
        M: Message + Default + 'static,
        R: Message + 'static,
    {
        let request = Request {
            operation: 0,
            within: ANSWER_WITHIN,
            message: request.encode_to_vec().into(),
        };
        let answer: Result<Bytes, CallError> = self
            .env
            .transport()
            .call(member, method, request.encode(), ANSWER_WITHIN)
            .await;
        let answer = answer.map_err(|error| match error {
            CallError::Refused(_) => AdminError::not_sent(error.to_string()),
            CallError::TimedOut(_) => AdminError::unknown(error.to_string()),
        })?;
        match wire::decode_answer(answer) {
            Some(Ok(message)) => M::decode(message).map_err(|error| AdminError::from(error.to_string())),
            Some(Err(error)) => Err(AdminError::from(error.text)),
            None => Err(AdminError::from("cannot read the response".to_owned())),
        }
    }

    fn now(&self) -> Duration {
        self.simulator.now()
    }

    async fn sleep(&self, time: Duration) {
        self.simulator.sleep(time).await;
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        drop(self.simulator.spawn(Host::Harness, task));
    }

    fn is_closed(&self) -> bool {
        false
    }

    fn draws(&self, number: u64) -> ChaCha8Rng {
        self.simulator.rng(Stream {
            purpose: Purpose::Nemesis,
            a: number,
            b: MEMBERS_STREAM,
        })
    }

    fn peer_urls(&self, node: NodeId) -> Vec<String> {
        peer(node).peer_urls
    }

    fn members_min(&self) -> usize {
        usize::from(self.cluster.nodes).min(MEMBERS_MIN)
    }

    /// Fewer than half of the remaining members may be lost.
    fn may_leave(&self, node: NodeId) -> RemovalPermit {
        let mut members = self.membership.members();
        members.remove(&node);
        let lost = members
            .keys()
            .filter(|node| self.lifecycles.has_lost_data(**node))
            .count();
        if members.is_empty() || lost * 2 >= members.len() {
            return RemovalPermit::Never(format!(
                "without {node} there would be {} members, {lost} of which have lost their data",
                members.len()
            ));
        }
        RemovalPermit::Now
    }

    fn is_lost(&self, node: NodeId) -> bool {
        self.lifecycles.has_lost_data(node)
    }

    fn set_leaving(&self, node: NodeId, is_leaving: bool) {
        self.lifecycles.set_leaving(node, is_leaving);
    }

    async fn wipe(&self, node: NodeId, member: MemberId) -> Result<(), String> {
        self.lifecycles.remove(node);
        self.simulator.remove_member(member);
        self.audit.wiped(node);
        Ok(())
    }

    async fn join(&self, node: NodeId, member: MemberId) -> Result<(), String> {
        self.simulator.add_member(member, node);
        let settings = self
            .cluster
            .joining_settings(node, member, self.membership.members().into_keys());
        self.lifecycles.join(node, settings);
        Ok(())
    }

    fn count(&self, what: &'static str) {
        self.lifecycles.count_rare_event(what);
    }
}
