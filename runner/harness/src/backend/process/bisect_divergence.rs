//! Narrows a difference between members down to the request that
//! causes it, and to the essential operations of that request.
//!
//! The requests that ended between the last time that the members agreed and the first time that they differed are sent
//! again, one after the other, to a fresh cluster of the same system, and the members are compared after each. Requests
//! that were refused because of the store's contents come first: members differ without any fault if one refuses what
//! the others apply. Malformed requests come last, since they are refused before any other member sees them. The fresh
//! cluster is empty, so the conditions of a transaction may choose its other branch there: if no request causes the
//! difference as it was, the operations of each are sent without conditions. Of the request that causes it, the fewest
//! operations that still do are kept, and these are sent once more to record their effect.
//!
//! A difference that needs a fault, or two concurrent requests,
//! does not occur again. It is then reported as it was seen.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use itertools::Itertools as _;
use tribunal_checker::explain::labelled;
use tribunal_env::{Clock as _, Env as _};
use tribunal_history::time::untimed;
use tribunal_history::{
    AnomalyClass, CauseCode, DrawnOperation, Ending, Event, Finding, Minimised, NodeId, Operation, ProcessId, Revision,
    Seq, Term, Value, text,
};
use tribunal_proto::etcdserverpb as pb;
use tribunal_proto::etcdserverpb::request_op::Request;
use tribunal_workload::recorder::Completion;
use tribunal_workload::requests::recorded;
use tribunal_workload::{Access, Call, Client as _, Failure, Response, Service, classify};
use tribunal_world::NoRecorder;
use tribunal_world_process::{Cluster, ClusterConfig, ProcessWorld, System, TonicClient, ToolEnv, WorldError};

pub(crate) use crate::checks::agreement::MinimalRepro;
use crate::checks::agreement::{Agreement, Difference, Members};
use crate::support::{counted, nanos};

/// Directory in a run directory for the files of the fresh clusters, which are not needed afterwards.
pub(crate) const FOLDER: &str = "again";

/// Time limit of the search, most of which is spent on starting clusters.
const TIME_MAX: Duration = Duration::from_secs(40);

/// Time limit of a response, and of the members to apply a request.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// Largest number of operations that are kept of a request.
const KEPT_MAX: usize = 3;

/// A key that is written on each cluster before anything else, so that there are compacted revisions.
pub(crate) const PAST_KEY: &str = "past";
/// The values that are written to the key, one after the other.
pub(crate) const PAST: [&str; 2] = ["1", "2"];
/// The revision after these writes. Older ones are compacted and cannot be read.
pub(crate) const PAST_REVISION: i64 = 3;

/// A request, and the member that it is sent to.
pub(crate) type NodeRequest = (NodeId, Call);

/// Narrows a difference down; none if it does not occur again or the time is over. Calls `progress` with the number of each
/// request that is sent again, and with how many there are.
pub(crate) async fn narrow(
    system: &System,
    dir: &Path,
    events: &[Event],
    agreement: &Agreement,
    progress: &(dyn Fn(usize, usize) + Sync),
) -> Option<MinimalRepro> {
    let difference = agreement.difference.as_ref()?;
    let candidates = candidate_requests(events, agreement.agreed, difference);
    let env = ToolEnv::new(0);
    let mut again = DivergenceSearch {
        system,
        dir: dir.join(FOLDER),
        until: env.clock().monotonic() + TIME_MAX,
        env,
        started: 0,
        progress,
    };
    let mut small = again.find_minimal_repro(&candidates).await.ok().flatten()?;
    // The difference was seen during the run, and the requests sent since have no time on the run's clock.
    small.finding.time_ns = nanos(difference.seen);
    Some(small)
}

/// Returns the requests that may have caused the difference: the
/// likeliest kind first, each kind in the order of their ends.
fn candidate_requests(events: &[Event], agreed: Duration, difference: &Difference) -> Vec<NodeRequest> {
    let operations = tribunal_history::operation::pair(events).unwrap_or_default();
    // A request that ended just before the comparison may not have reached all members.
    let from = nanos(agreed.saturating_sub(ANSWER_WITHIN / 2));
    let to = nanos(difference.seen);
    let mut ended: Vec<&Operation> = operations
        .iter()
        .filter(|operation| operation.completed_ns.is_some_and(|end| from <= end && end <= to))
        .collect();
    let rank = |operation: &Operation| match operation.cause.as_ref().map(|cause| cause.code) {
        Some(CauseCode::InvalidRequest) => 2,
        _ if operation.ending == Ending::Fail => 0,
        _ => 1,
    };
    ended.sort_by_key(|operation| (rank(operation), operation.completed));
    let requests = ended.into_iter().filter_map(|operation| {
        let call = recorded::call(&operation.function, &operation.input)?;
        (!matches!(call, Call::Range(_))).then_some((operation.node, call))
    });
    requests.collect()
}

struct DivergenceSearch<'a> {
    system: &'a System,
    dir: std::path::PathBuf,
    env: ToolEnv,
    /// The deadline, by the clock of `env`.
    until: Duration,
    started: u32,
    progress: &'a (dyn Fn(usize, usize) + Sync),
}

impl DivergenceSearch<'_> {
    async fn find_minimal_repro(&mut self, candidates: &[NodeRequest]) -> Result<Option<MinimalRepro>, WorldError> {
        if candidates.is_empty() {
            return Ok(None);
        }
        let parts = |(node, call): &NodeRequest| {
            let node = *node;
            partial_transactions(call).into_iter().map(move |call| (node, call))
        };
        let request = match self.first_diverging_request(candidates.iter().cloned()).await? {
            Some(whole) => self.first_diverging_request(parts(&whole)).await?.or(Some(whole)),
            None => self.first_diverging_request(candidates.iter().flat_map(parts)).await?,
        };
        let Some(request) = request else {
            return Ok(None);
        };
        let mut fresh = FreshCluster::start(self).await?;
        let shown = fresh.reproduce_divergence(&request, candidates.len()).await;
        fresh.cluster.shutdown().await?;
        Ok(shown.map(|finding| MinimalRepro {
            asked: request,
            finding,
        }))
    }

    /// Returns the first of these requests after which the members of a fresh cluster differ.
    async fn first_diverging_request(
        &mut self,
        requests: impl Iterator<Item = NodeRequest>,
    ) -> Result<Option<NodeRequest>, WorldError> {
        let mut fresh = FreshCluster::start(self).await?;
        let mut found = None;
        let requests: Vec<NodeRequest> = requests.collect();
        let of = requests.len();
        for (index, request) in requests.into_iter().enumerate() {
            (self.progress)(index + 1, of);
            if self.env.clock().monotonic() > self.until {
                break;
            }
            // The comparison shows its effect, whatever the response.
            let _ = fresh.send(&request).await;
            if fresh.find_divergence().await.is_some() {
                found = Some(request);
                break;
            }
        }
        fresh.cluster.shutdown().await?;
        Ok(found)
    }
}

/// Returns transactions of single operations of `call`, then of two, then of three, without options that change nothing
/// or need contents that an empty cluster lacks. Those that read at a revision come first: a member can refuse them
/// because of its contents, and each operation that is applied makes one more revision readable.
fn partial_transactions(call: &Call) -> Vec<Call> {
    let Call::Txn(txn) = call else { return Vec::new() };
    let mut leaves = Vec::new();
    collect_leaf_requests(txn, &mut leaves);
    let operations = leaves.into_iter().map(|leaf| pb::RequestOp { request: Some(leaf) });
    let subsets = (1..=KEPT_MAX).flat_map(|size| operations.clone().combinations(size));
    let calls = subsets.map(|success| {
        Call::Txn(pb::TxnRequest {
            success,
            ..pb::TxnRequest::default()
        })
    });
    calls.sorted_by_key(|call| !reads_at_a_revision(call)).collect()
}

fn reads_at_a_revision(call: &Call) -> bool {
    let Call::Txn(txn) = call else { return false };
    let mut requests = txn.success.iter().filter_map(|operation| operation.request.as_ref());
    requests.any(|request| matches!(request, Request::RequestRange(range) if range.revision > 0))
}

fn collect_leaf_requests(txn: &pb::TxnRequest, leaves: &mut Vec<Request>) {
    for operation in txn.success.iter().chain(&txn.failure) {
        let leaf = match &operation.request {
            Some(Request::RequestTxn(nested)) => {
                collect_leaf_requests(nested, leaves);
                continue;
            }
            Some(Request::RequestRange(range)) => Request::RequestRange(pb::RangeRequest {
                key: range.key.clone(),
                revision: range.revision,
                ..pb::RangeRequest::default()
            }),
            Some(Request::RequestPut(put)) => Request::RequestPut(pb::PutRequest {
                key: put.key.clone(),
                value: put.value.clone(),
                ..pb::PutRequest::default()
            }),
            Some(Request::RequestDeleteRange(delete)) => Request::RequestDeleteRange(pb::DeleteRangeRequest {
                prev_kv: false,
                ..delete.clone()
            }),
            None => continue,
        };
        if !leaves.contains(&leaf) {
            leaves.push(leaf);
        }
    }
}

/// Number of attempts to compare members that are slow to come to rest.
const COMPARISONS_MAX: usize = 3;

/// A fresh cluster that gets one request after the other.
struct FreshCluster {
    cluster: Cluster,
    env: ToolEnv,
    clients: BTreeMap<NodeId, TonicClient>,
    members: Members<TonicClient>,
    /// Number of events so far, as if they were recorded.
    seq: u64,
}

impl FreshCluster {
    async fn start(again: &mut DivergenceSearch<'_>) -> Result<Self, WorldError> {
        again.started += 1;
        let dir = again.dir.join(again.started.to_string());
        let config = ClusterConfig::new(again.system.clone(), 3, dir);
        let cluster = Cluster::start(config, Arc::new(NoRecorder)).await?;
        let env = again.env.clone();
        let world = ProcessWorld::new(env.clone(), &cluster);
        let client = |node| world.pinned(node);
        let clients = cluster.nodes().into_iter().map(|node| (node, client(node))).collect();
        let members = Members::new(cluster.nodes().into_iter().map(client), ANSWER_WITHIN);
        let mut fresh = Self {
            clients,
            members,
            env,
            cluster,
            seq: 0,
        };
        fresh.compact_early_revisions().await;
        Ok(fresh)
    }

    /// Compacts the first revisions, so that some cannot be read, as during the run: a new store has only revision 1,
    /// which can be read. If that fails, the requests are sent all the same.
    async fn compact_early_revisions(&mut self) {
        let Some(node) = self.clients.keys().next().copied() else {
            return;
        };
        for value in PAST {
            let put = pb::PutRequest {
                key: PAST_KEY.into(),
                value: value.into(),
                ..pb::PutRequest::default()
            };
            // If this or the compaction fails, the replicas merely do not diverge, and the search reports that.
            let _ = self.send(&(node, Call::Put(put))).await;
        }
        let compaction = pb::CompactionRequest {
            revision: PAST_REVISION,
            physical: false,
        };
        if let Some(client) = self.clients.get_mut(&node) {
            let _ = client.serve(Service::Compact(compaction), ANSWER_WITHIN).await;
        }
    }

    async fn send(&mut self, (node, call): &NodeRequest) -> Result<Response, Failure> {
        let client = self.clients.get_mut(node);
        let client = client.ok_or_else(|| Failure::NotSent(format!("there is no {node}")))?;
        client.connect(ANSWER_WITHIN).await?;
        client.call(call.clone(), ANSWER_WITHIN).await
    }

    async fn find_divergence(&mut self) -> Option<Difference> {
        // Members that could not be compared may differ already, and then the next request would be blamed.
        for _ in 0..COMPARISONS_MAX {
            let mut agreement = Agreement::default();
            self.members.rest(&self.env, ANSWER_WITHIN, &mut agreement).await;
            if agreement.trouble.is_none() {
                return agreement.difference;
            }
        }
        None
    }

    /// Sends a request, and returns it as an operation of a history without times.
    async fn send_and_record(&mut self, request: &NodeRequest) -> DrawnOperation {
        let (function, input) = recorded::input(&request.1);
        let [invoked, completed] = [Seq(self.seq), Seq(self.seq + 1)];
        let [invoked_ns, completed_ns] = [invoked, completed].map(untimed);
        let completed = Some(completed);
        let completed_ns = Some(completed_ns);
        self.seq += 2;
        let answer = self.send(request).await;
        let header = answer.as_ref().ok().and_then(Response::header).copied();
        let (ending, output, cause) = match &answer {
            Ok(response) => (
                Ending::Ok,
                recorded::output(&request.1, response).unwrap_or_default(),
                None,
            ),
            Err(failure) => match classify(Access::Write, failure) {
                Completion::Fail(cause) => (Ending::Fail, Value::Null, Some(cause)),
                Completion::Info(cause) => (Ending::Info, Value::Null, Some(cause)),
                Completion::Ok(_) => (Ending::Ok, Value::Null, None),
            },
        };
        let operation = Operation {
            process: ProcessId(u32::from(request.0.0)),
            node: request.0,
            function: function.to_owned(),
            input,
            invoked,
            invoked_ns,
            ending,
            completed,
            completed_ns,
            output,
            revision: header.map(|header| Revision(header.revision)),
            term: header.map(|header| Term(header.raft_term)),
            member: None,
            cause,
        };
        let label = tribunal_checker::requests::describe(&operation).unwrap_or_else(|| function.to_owned());
        labelled(&operation, label)
    }

    /// Sends the request that makes the members differ, and then reads the value that each of them holds.
    async fn reproduce_divergence(&mut self, requested: &NodeRequest, from: usize) -> Option<Finding> {
        let request = self.send_and_record(requested).await;
        let difference = self.find_divergence().await?;
        let (key, held) = difference.key()?;
        let read = Call::Range(pb::RangeRequest {
            key: key.clone().into(),
            ..pb::RangeRequest::default()
        });
        // One read of each value: a read through another member with the same value shows nothing more.
        let mut operations = vec![request.clone()];
        for (node, _) in held.iter().unique_by(|(_, kv)| kv.map(|kv| &kv.value)).collect_vec() {
            operations.push(self.send_and_record(&(*node, read.clone())).await);
        }
        // The members that applied it have one revision more. The member that refused it may be one of them.
        let last = difference.held.values().map(|held| held.newest).max();
        let (applied, left): (Vec<_>, Vec<_>) = difference.held.iter().partition(|(_, held)| Some(held.newest) == last);
        let and_yet = if applied.iter().any(|(node, _)| **node == requested.0) {
            "but"
        } else {
            "and"
        };
        let applied: Vec<String> = applied.iter().map(|(node, _)| node.to_string()).collect();
        let now = difference.sentence();
        let sentence = match &request.cause {
            Some(cause) if request.ending == Ending::Fail && !left.is_empty() => format!(
                "{} rejected {} ({}), {and_yet} {} applied it. Afterward, {now}.",
                requested.0,
                request.label,
                cause.text,
                applied.join(" and ")
            ),
            _ => format!(
                "The replicas diverged after the request {} on {}: {now}.",
                request.label, requested.0
            ),
        };
        Some(Finding {
            key: Some(key),
            context: text!(
                "Reduced from {} to one, and reproduced on a fresh cluster without faults.",
                counted(from, "request")
            ),
            minimised: Minimised {
                from,
                to: operations.len(),
                proved_again: true,
            },
            operations,
            ..Finding::new("members-agree", AnomalyClass::MembersDiffer, sentence)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn op(request: Request) -> pb::RequestOp {
        pb::RequestOp { request: Some(request) }
    }

    fn put(key: &'static str) -> Request {
        Request::RequestPut(pb::PutRequest {
            key: key.into(),
            prev_kv: true,
            ..pb::PutRequest::default()
        })
    }

    #[test]
    fn candidates_are_ordered_by_size_and_include_nested_operations() {
        let nested = pb::TxnRequest {
            failure: vec![op(put("c"))],
            ..pb::TxnRequest::default()
        };
        let txn = Call::Txn(pb::TxnRequest {
            success: vec![op(put("a")), op(put("b")), op(put("a"))],
            failure: vec![op(Request::RequestTxn(nested))],
            ..pb::TxnRequest::default()
        });
        let sizes: Vec<usize> = partial_transactions(&txn)
            .iter()
            .map(|call| match call {
                Call::Txn(txn) => txn.success.len(),
                _ => 0,
            })
            .collect();
        assert_eq!(sizes, [1, 1, 1, 2, 2, 2, 3]);
        let read = Request::RequestRange(pb::RangeRequest {
            revision: 7,
            ..pb::RangeRequest::default()
        });
        let txn = Call::Txn(pb::TxnRequest {
            success: vec![op(put("a")), op(read)],
            ..pb::TxnRequest::default()
        });
        let reads: Vec<bool> = partial_transactions(&txn).iter().map(reads_at_a_revision).collect();
        assert_eq!(reads, [true, true, false], "what makes revisions comes last");
        assert!(
            partial_transactions(&Call::Put(pb::PutRequest::default())).is_empty(),
            "nothing is left to take away"
        );
    }
}
