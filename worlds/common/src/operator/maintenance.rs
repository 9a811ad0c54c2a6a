//! Compaction, snapshots and transfer of leadership.
//!
//! The nemesis does not wait for the response. A task of the harness does, and retries for a while, since the node may
//! be down or partitioned.

use std::sync::Arc;

use bytes::Bytes;
use tribunal_history::{Fault, MemberId, NodeId};
use tribunal_nemesis::Effect;
use tribunal_proto::etcdserverpb::request_op::Request;
use tribunal_proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DefragmentRequest, DefragmentResponse, MoveLeaderRequest,
    MoveLeaderResponse, PutRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest, TxnResponse,
};
use tribunal_proto::method;

use super::requests::{AdminError, PendingEffect};
use super::{AdminApi, Operator, RETRY_INTERVAL, format_nodes};

/// Maximum number of attempts; together they take about as long as a fault.
const ATTEMPTS_MAX: u32 = 20;

impl<H: AdminApi> Operator<H> {
    /// Starts the task for a fault that is a compaction, a snapshot or a transfer of leadership.
    pub fn start_maintenance(self: &Arc<Self>, fault: &Fault, nodes: &[NodeId]) -> PendingEffect {
        self.spawn_maintenance(fault, nodes, ATTEMPTS_MAX)
    }

    /// Like [`start_maintenance`](Self::start_maintenance), without retries.
    pub fn try_maintenance_once(self: &Arc<Self>, fault: &Fault, nodes: &[NodeId]) -> PendingEffect {
        self.spawn_maintenance(fault, nodes, 1)
    }

    /// Tries to add an entry of about this size to the log. It changes no key and no revision, so no client can notice it.
    pub fn pad_log(self: &Arc<Self>, leader: NodeId, bytes: usize) {
        let Some(member) = self.admin().membership().members().get(&leader).copied() else {
            return;
        };
        let put = PutRequest {
            key: Bytes::from_static(b"padding"),
            value: vec![b'x'; bytes].into(),
            ..PutRequest::default()
        };
        // A transaction without comparisons never takes this branch.
        let request = TxnRequest {
            failure: vec![RequestOp {
                request: Some(Request::RequestPut(put)),
            }],
            ..TxnRequest::default()
        };

        let operator = Arc::clone(self);
        self.admin().spawn(async move {
            // Under faults this often fails, and the caller tries again.
            let _: Result<TxnResponse, _> = operator.admin().ask((leader, member), method::TXN, request).await;
        });
    }

    fn spawn_maintenance(self: &Arc<Self>, fault: &Fault, nodes: &[NodeId], attempts: u32) -> PendingEffect {
        let answer = PendingEffect::default();
        let wanted = nodes.to_vec();
        let operator = Arc::clone(self);
        let fault = fault.clone();
        let reported = answer.clone();
        let task = async move {
            let admin = operator.admin();
            for _ in 0..attempts {
                if admin.is_closed() {
                    return;
                }
                let members: Vec<(NodeId, MemberId)> = admin.membership().members().into_iter().collect();
                let nodes: Vec<(NodeId, MemberId)> = members
                    .iter()
                    .filter(|(node, _)| wanted.contains(node))
                    .copied()
                    .collect();
                let Some(first) = nodes.first().copied() else {
                    reported.set(Effect::NotYet(format!("none of {} is a member", format_nodes(&wanted))));
                    admin.sleep(RETRY_INTERVAL).await;
                    continue;
                };
                let tried = match &fault {
                    Fault::Compact { keep, .. } => compact(admin, first, *keep).await,
                    Fault::Snapshot { .. } => trigger_snapshots(admin, &nodes).await,
                    _ => transfer_leadership(admin, first.0, &members).await,
                };
                match tried {
                    Ok(proof) => return reported.set(Effect::Proved(proof)),
                    Err(why) => reported.set(Effect::NotYet(why.to_string())),
                }
                admin.sleep(RETRY_INTERVAL).await;
            }
        };
        self.admin().spawn(task);
        answer
    }
}

async fn compact(admin: &impl AdminApi, member: (NodeId, MemberId), keep: u64) -> Result<String, AdminError> {
    let probe = RangeRequest {
        key: Bytes::from_static(b"k"),
        serializable: true,
        ..RangeRequest::default()
    };
    let seen: RangeResponse = admin.ask(member, method::RANGE, probe).await?;
    let now = seen.header.map_or(0, |header| header.revision);
    let revision = now.saturating_sub(i64::try_from(keep).unwrap_or(i64::MAX));
    if revision < 1 {
        return Err(AdminError::from(format!("{now} revisions are too few to compact")));
    }
    let request = CompactionRequest {
        revision,
        ..CompactionRequest::default()
    };
    let _: CompactionResponse = admin.ask(member, method::COMPACT, request).await?;
    Ok(format!(
        "{} compacted up to revision {revision} (current revision {now})",
        member.0
    ))
}

async fn trigger_snapshots(admin: &impl AdminApi, nodes: &[(NodeId, MemberId)]) -> Result<String, AdminError> {
    for member in nodes {
        let _: DefragmentResponse = admin.ask(*member, method::DEFRAGMENT, DefragmentRequest {}).await?;
    }
    let nodes: Vec<NodeId> = nodes.iter().map(|(node, _)| *node).collect();
    Ok(format!("{} took a snapshot", format_nodes(&nodes)))
}

async fn transfer_leadership(
    admin: &impl AdminApi,
    wanted: NodeId,
    members: &[(NodeId, MemberId)],
) -> Result<String, AdminError> {
    let leader = admin.leader().await;
    let leader = leader.ok_or_else(|| AdminError::from("there is no leader".to_owned()))?;
    let index = |node| members.iter().position(|(known, _)| *known == node);
    let (Some(from), Some(mut to)) = (index(leader), index(wanted)) else {
        return Err(AdminError::from("the leader is not a member".to_owned()));
    };
    if from == to {
        to = (to + 1) % members.len();
    }
    if from == to {
        return Err(AdminError::from("there is only one member".to_owned()));
    }
    let request = MoveLeaderRequest {
        target_id: members[to].1.0,
    };
    let _: MoveLeaderResponse = admin.ask(members[from], method::MOVE_LEADER, request).await?;
    Ok(format!(
        "{} transferred leadership to {}",
        members[from].0, members[to].0
    ))
}
