//! The admin API of a cluster of processes: requests go over gRPC, nodes are child processes.
//!
//! A removal waits until a majority of the remaining members is reachable. Nodes return when their faults end, so no
//! quorum is lost permanently either way, but a change that waits for absent nodes stays indeterminate until then.

use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use rand_chacha::ChaCha8Rng;
use tonic::Request;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic_prost::ProstCodec;
use tribunal_env::{AsyncRuntime as _, Clock as _, Env as _, Purpose, Stream};
use tribunal_history::{Fault, MemberId, NodeId};
use tribunal_nemesis::Effect;
use tribunal_workload::Failure;

use crate::clients::client::{catch_panics, status_to_failure};
use crate::lifecycle::supervisor::Supervisor;
use crate::observation::monitor::Monitor;
use crate::support::active_faults::ActiveFaults;
use crate::support::env::{ToolEnv, ToolRuntime};
use crate::system::System;
use tribunal_world::operator::{
    ANSWER_WITHIN, AdminApi, AdminError, Change, ChangeHandle, Membership, Operator, PendingEffect, RemovalPermit,
};

/// Minimum number of members after a shrink, unless there were fewer at the start: with three, one may still fail.
pub(super) const MEMBERS_MIN: u16 = 3;

/// Interval between checks whether a new member of etcd responds, and the pause after it has exited instead.
const JOIN_POLL_INTERVAL: Duration = Duration::from_millis(50);
const REJOIN_DELAY: Duration = Duration::from_millis(500);

/// Separates the operator's random numbers from the schedule's.
const MEMBERS_STREAM: u64 = 1 << 32;

/// The faults that are an administrator's requests to the store.
#[derive(Debug)]
pub(super) struct AdminRequests {
    pub(super) operator: Arc<Operator<ProcessAdmin>>,
    /// The result of each request, and its order if it changes the members.
    active: ActiveFaults<(PendingEffect, Option<ChangeHandle>)>,
}

impl AdminRequests {
    pub(super) fn new(monitor: Arc<Monitor>) -> Self {
        let admin = ProcessAdmin {
            env: ToolEnv::new(monitor.supervisor.layout.config.seed),
            supervisor: Arc::clone(&monitor.supervisor),
            monitor,
        };
        Self {
            operator: Operator::new(admin),
            active: ActiveFaults::default(),
        }
    }

    pub(super) fn start(&self, fault: &Fault, nodes: &[NodeId]) {
        let change = match fault {
            Fault::MemberReplace { .. } => Some(Change::Replace),
            Fault::MemberGrow { .. } => Some(Change::Grow),
            Fault::MemberShrink { .. } => Some(Change::Shrink),
            _ => None,
        };
        let order = change
            .zip(nodes.first())
            .map(|(change, node)| self.operator.order(change, *node));
        let answer = order.as_ref().map_or_else(
            || self.operator.start_maintenance(fault, nodes),
            |order| order.answer.clone(),
        );
        self.active.add(fault, nodes, (answer, order));
    }

    pub(super) fn observed_effect(&self, fault: &Fault, nodes: &[NodeId]) -> Effect {
        let latest = self
            .active
            .lock()
            .iter()
            .rfind(|active| active.matches(fault, nodes))
            .map(|active| active.state.0.get());
        latest.unwrap_or_else(|| Effect::NotYet("it is not in force".to_owned()))
    }

    pub(super) fn stop(&self, fault: &Fault, nodes: &[NodeId]) {
        let mut active = self.active.lock();
        if let Some(latest) = active.iter().rposition(|active| active.matches(fault, nodes)) {
            active.remove(latest).state.1.iter().for_each(ChangeHandle::end);
        }
    }

    pub(super) fn stop_all(&self) {
        self.active
            .remove_all(None)
            .iter()
            .flat_map(|active| &active.state.1)
            .for_each(ChangeHandle::end);
    }
}

/// The operator's access to a cluster of processes.
#[derive(Debug)]
pub(super) struct ProcessAdmin {
    supervisor: Arc<Supervisor>,
    monitor: Arc<Monitor>,
    env: ToolEnv,
}

impl AdminApi for ProcessAdmin {
    fn membership(&self) -> &Membership {
        &self.supervisor.layout.membership
    }

    fn election_timeout(&self) -> Duration {
        self.supervisor.layout.config.election
    }

    async fn leader(&self) -> Option<NodeId> {
        self.monitor.leader().await
    }

    async fn ask<M, R>(&self, (node, _): (NodeId, MemberId), method: &'static str, request: R) -> Result<M, AdminError>
    where
        M: Message + Default + 'static,
        R: Message + 'static,
    {
        let Some(channel) = self.monitor.channels.get(&node).cloned() else {
            return Err(AdminError::not_sent(format!("there is no {node}")));
        };
        let answer = catch_panics(tokio::time::timeout(
            ANSWER_WITHIN,
            send_unary(channel, method, request),
        ))
        .await;
        match answer {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => Err(AdminError::unknown(format!(
                "{node} did not respond within {ANSWER_WITHIN:?}"
            ))),
            Err(_) => Err(AdminError::unknown("the gRPC library panicked on the response")),
        }
    }

    fn now(&self) -> Duration {
        self.env.clock().monotonic()
    }

    async fn sleep(&self, time: Duration) {
        ToolRuntime::sleep(time).await;
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.supervisor.harness.spawn("the operator", task);
    }

    fn is_closed(&self) -> bool {
        self.supervisor.lock().is_closed
    }

    fn draws(&self, number: u64) -> ChaCha8Rng {
        self.env.rng(Stream {
            purpose: Purpose::Nemesis,
            a: number,
            b: MEMBERS_STREAM,
        })
    }

    fn peer_urls(&self, node: NodeId) -> Vec<String> {
        vec![format!("http://{}", self.supervisor.layout.advertised_address(node))]
    }

    fn members_min(&self) -> usize {
        usize::from(self.supervisor.layout.config.nodes.min(MEMBERS_MIN))
    }

    fn may_leave(&self, node: NodeId) -> RemovalPermit {
        removal_permit(&self.supervisor, node)
    }

    fn is_lost(&self, _: NodeId) -> bool {
        false
    }

    fn set_leaving(&self, node: NodeId, is_leaving: bool) {
        self.supervisor.lock().node(node).is_leaving = is_leaving;
    }

    async fn wipe(&self, node: NodeId, _: MemberId) -> Result<(), String> {
        self.supervisor.wipe(node).await.map_err(|error| error.to_string())
    }

    async fn join(&self, node: NodeId, _: MemberId) -> Result<(), String> {
        let supervisor = &self.supervisor;
        let is_etcd = matches!(supervisor.layout.config.system, System::Etcd(_));
        supervisor.lock().node(node).is_joining = is_etcd;
        supervisor.start_new_member(node).map_err(|error| error.to_string())?;
        if !is_etcd {
            return Ok(());
        }

        while let Err(error) = self.monitor.status(node).await {
            let is_up = supervisor.lock_and_reap().node(node).is_up();
            self.sleep(if is_up { JOIN_POLL_INTERVAL } else { REJOIN_DELAY }).await;
            if !is_up || self.is_closed() {
                return Err(format!("{node} has exited before its first response: {error}"));
            }
        }
        supervisor.lock().node(node).is_joining = false;
        Ok(())
    }

    /// The recorded faults already contain every change.
    fn count(&self, _: &'static str) {}
}

/// Returns whether the members other than `node` have a reachable majority.
pub(super) fn removal_permit(supervisor: &Supervisor, node: NodeId) -> RemovalPermit {
    let mut others = supervisor.layout.members();
    others.retain(|member| *member != node);
    drop(supervisor.lock_and_reap());
    removal_permit_by_quorum(
        node,
        others.len(),
        others.iter().filter(|member| supervisor.is_reachable(**member)).count(),
    )
}

/// Returns whether a member may be removed if `present` of the `others` are reachable.
fn removal_permit_by_quorum(node: NodeId, others: usize, present: usize) -> RemovalPermit {
    if others == 0 {
        return RemovalPermit::Never(format!("{node} is the only member"));
    }
    let majority = others / 2 + 1;
    if present < majority {
        return RemovalPermit::Later(format!(
            "{present} of the {others} members other than {node} are up, but a majority needs {majority}"
        ));
    }
    RemovalPermit::Now
}

/// Sends a unary request over gRPC.
async fn send_unary<M, R>(channel: Channel, method: &'static str, request: R) -> Result<M, AdminError>
where
    M: Message + Default + 'static,
    R: Message + 'static,
{
    let mut grpc = Grpc::new(channel);
    let ready = grpc.ready().await;
    ready.map_err(|error| AdminError::not_sent(error.to_string()))?;
    let path = PathAndQuery::try_from(format!("/{method}")).map_err(|error| AdminError::not_sent(error.to_string()))?;
    let mut request = Request::new(request);
    request.set_timeout(ANSWER_WITHIN);
    let answer = grpc.unary(request, path, ProstCodec::<R, M>::default()).await;
    match answer {
        Ok(answer) => Ok(answer.into_inner()),
        Err(status) => Err(match status_to_failure(&status) {
            Failure::NotSent(why) => AdminError::not_sent(why),
            Failure::Deadline => AdminError::unknown(format!("no response within {ANSWER_WITHIN:?}")),
            Failure::Broken(text) | Failure::Indefinite { text, .. } => AdminError::unknown(text),
            Failure::Status { message, .. } => AdminError::from(message),
        }),
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn member_may_leave_only_if_majority_of_others_is_up() {
        let now = |others, present| removal_permit_by_quorum(NodeId(1), others, present) == RemovalPermit::Now;
        assert!(now(1, 1) && now(2, 2) && now(4, 3));
        assert!(!now(2, 1) && !now(4, 2) && !now(1, 0));
        assert_matches!(removal_permit_by_quorum(NodeId(1), 0, 0), RemovalPermit::Never(_));
        let RemovalPermit::Later(why) = removal_permit_by_quorum(NodeId(3), 2, 1) else {
            panic!("one of two is no majority");
        };
        assert_eq!(why, "1 of the 2 members other than n3 are up, but a majority needs 2");
    }
}
