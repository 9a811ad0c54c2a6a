//! The status of a node: `Maintenance.Status` of etcd's API.

use std::net::SocketAddr;
use std::time::Duration;

use tonic::transport::{Channel, Endpoint};
use tribunal_history::{MemberId, Revision, Term};
use tribunal_proto::etcdserverpb::StatusRequest;
use tribunal_proto::etcdserverpb::maintenance_client::MaintenanceClient;

/// Timeout of a status request. A node answers from memory, within a millisecond; a slower one counts as silent, and
/// the nemesis must not wait for it.
const STATUS_TIMEOUT: Duration = Duration::from_millis(300);

/// A node's response to `Status`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeStatus {
    /// The member id.
    pub member: MemberId,
    /// The member that it considers the leader, if any.
    pub leader: Option<MemberId>,
    /// The term; in etcd this is the term of the last applied entry, which lags behind an election.
    pub term: Term,
    /// The revision.
    pub revision: Revision,
    /// The version.
    pub version: String,
}

impl NodeStatus {
    /// Returns whether the node reports itself as the leader.
    pub fn leads(&self) -> bool {
        self.leader == Some(self.member)
    }
}

/// Returns a channel to a node that connects when it is first needed, and reconnects whenever necessary.
pub(super) fn channel(client: SocketAddr) -> Channel {
    Endpoint::from_shared(format!("http://{client}"))
        .expect("an address makes a URI")
        .connect_timeout(STATUS_TIMEOUT)
        .connect_lazy()
}

/// Requests the status of a node; the error is human-readable.
pub(super) async fn ask(channel: Channel) -> Result<NodeStatus, String> {
    let mut client = MaintenanceClient::new(channel);
    let answer = tokio::time::timeout(STATUS_TIMEOUT, client.status(StatusRequest::default()))
        .await
        .map_err(|_| format!("no answer within {STATUS_TIMEOUT:?}"))?
        .map_err(|status| status.message().to_owned())?
        .into_inner();
    let header = answer.header.ok_or("an answer without a header")?;
    Ok(NodeStatus {
        member: MemberId(header.member_id),
        leader: Some(answer.leader).filter(|leader| *leader != 0).map(MemberId),
        term: Term(answer.raft_term),
        revision: Revision(header.revision),
        version: answer.version,
    })
}
