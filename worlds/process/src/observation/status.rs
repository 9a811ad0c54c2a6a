//! The status of a node: `Maintenance.Status` of etcd's API.
//!
//! Once an application has enabled authentication, `Status` needs credentials that Tribunal does not have. The status is
//! then assembled from the endpoints that need none.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::stream;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tonic::transport::{Channel, Endpoint};
use tribunal_history::status::{NodeRole, Status};
use tribunal_history::{MemberId, NodeId, Revision, Term};
use tribunal_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use tribunal_proto::etcdserverpb::watch_client::WatchClient;
use tribunal_proto::etcdserverpb::watch_request::RequestUnion;
use tribunal_proto::etcdserverpb::{ResponseHeader, StatusRequest, WatchCreateRequest, WatchRequest};

use crate::hosts::network::Dialer;

/// Timeout of a status request. A node answers from memory, within a millisecond; a slower one counts as silent, and
/// the nemesis must not wait for it.
const STATUS_TIMEOUT: Duration = Duration::from_millis(300);

/// The error for a request without credentials.
const NO_CREDENTIALS: &str = "etcdserver: user name is empty";

/// Stands for a leader that a node follows but does not name.
const UNNAMED: MemberId = MemberId(0);

/// Maximum size of the metrics page that is read; etcd's has about 200 kB.
const METRICS_BYTES_MAX: u64 = 4 << 20;

/// A node's response to `Status`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeStatus {
    /// The member id.
    pub member: MemberId,
    /// The member that it considers the leader, if any. With authentication, a follower does not name it: the id is 0.
    pub leader: Option<MemberId>,
    /// The term; in etcd this is the term of the last applied entry, which lags behind an election.
    pub term: Term,
    /// The revision.
    pub revision: Revision,
    /// The version.
    pub version: String,
    commit: u64,
    applied: u64,
}

impl NodeStatus {
    /// Returns whether the node reports itself as the leader.
    pub fn leads(&self) -> bool {
        self.leader == Some(self.member)
    }

    pub(crate) fn to_status(&self) -> Status {
        let mut status = Status::default();
        status.role = self.leader.map(|_| match self.leads() {
            true => NodeRole::Leader,
            false => NodeRole::Follower,
        });
        // Old releases, and other stores with this API, leave some of these out.
        [status.term, status.commit, status.applied] =
            [self.term.0, self.commit, self.applied].map(|number| (number > 0).then_some(number));
        status
    }
}

/// The failure of a status request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StatusError {
    #[error("there is no {0}")]
    UnknownNode(NodeId),
    #[error("its member is being removed")]
    Leaving,
    #[error("no response within {STATUS_TIMEOUT:?}")]
    TimedOut,
    #[error("{}", .0.message())]
    Grpc(#[from] tonic::Status),
    #[error("a response without a header")]
    NoHeader,
    #[error("/metrics: {0}")]
    Metrics(#[from] std::io::Error),
}

pub(super) type Statuses = BTreeMap<NodeId, Result<NodeStatus, StatusError>>;

/// Returns a channel to a node that connects when it is first needed, and reconnects whenever necessary.
pub(super) fn lazy_channel(dialer: &Dialer, node: NodeId, client: SocketAddr) -> Channel {
    let dialer = dialer.clone();
    let connector = tower::service_fn(move |_| {
        let dialer = dialer.clone();
        async move { dialer.connect(node, &client.to_string()).await.map(TokioIo::new) }
    });
    Endpoint::from_shared(format!("http://{client}"))
        .expect("an address makes a URI")
        .connect_timeout(STATUS_TIMEOUT)
        .connect_with_connector_lazy(connector)
}

/// Requests the status of a node.
pub(super) async fn fetch(channel: Channel, client: SocketAddr) -> Result<NodeStatus, StatusError> {
    let status = tokio::time::timeout(STATUS_TIMEOUT, request_status(channel, client)).await;
    status.map_err(|_| StatusError::TimedOut)?
}

/// Names the leader of each follower that has not done so: the node that leads the follower's term.
pub(super) fn infer_missing_leaders(statuses: &mut Statuses) {
    let leaders = statuses.values().flatten().filter(|status| status.leads());
    let leaders: BTreeMap<Term, MemberId> = leaders.map(|status| (status.term, status.member)).collect();
    for status in statuses.values_mut().flatten() {
        if status.leader == Some(UNNAMED) {
            status.leader = leaders.get(&status.term).copied();
        }
    }
}

async fn request_status(channel: Channel, client: SocketAddr) -> Result<NodeStatus, StatusError> {
    let response = match MaintenanceClient::new(channel.clone())
        .status(StatusRequest::default())
        .await
    {
        Ok(response) => response.into_inner(),
        Err(error) if error.message() == NO_CREDENTIALS => return request_anonymously(channel, client).await,
        Err(error) => return Err(error.into()),
    };
    let header = response.header.ok_or(StatusError::NoHeader)?;
    Ok(NodeStatus {
        member: MemberId(header.member_id),
        leader: Some(response.leader).filter(|leader| *leader != 0).map(MemberId),
        term: Term(response.raft_term),
        revision: Revision(header.revision),
        version: response.version,
        commit: response.raft_index,
        applied: response.raft_applied_index,
    })
}

/// Takes the node's role from its metrics, and the rest from the header of a watch that it rejects.
async fn request_anonymously(channel: Channel, client: SocketAddr) -> Result<NodeStatus, StatusError> {
    let (header, metrics) = tokio::join!(fetch_watch_header(channel), fetch_metrics(client));
    let header = header?.ok_or(StatusError::NoHeader)?;
    let metrics = metrics?;
    let after = |prefix: &str| metrics.lines().find_map(|line| line.strip_prefix(prefix));
    let member = MemberId(header.member_id);
    let leader = match (after("etcd_server_is_leader "), after("etcd_server_has_leader ")) {
        (Some("1"), _) => Some(member),
        (_, Some("1")) => Some(UNNAMED),
        _ => None,
    };
    let version = after("etcd_server_version{server_version=\"").and_then(|rest| rest.split('"').next());
    Ok(NodeStatus {
        member,
        leader,
        term: Term(header.raft_term),
        revision: Revision(header.revision),
        version: version.unwrap_or_default().to_owned(),
        commit: 0,
        applied: 0,
    })
}

async fn fetch_watch_header(channel: Channel) -> Result<Option<ResponseHeader>, tonic::Status> {
    let create = WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(WatchCreateRequest::default())),
    };
    let mut responses = WatchClient::new(channel).watch(stream::iter([create])).await?;
    Ok(responses
        .get_mut()
        .message()
        .await?
        .and_then(|response| response.header))
}

async fn fetch_metrics(client: SocketAddr) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(client).await?;
    // HTTP/1.0, so that the response is not split into chunks.
    let request = format!("GET /metrics HTTP/1.0\r\nHost: {client}\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut page = String::new();
    stream.take(METRICS_BYTES_MAX).read_to_string(&mut page).await?;
    Ok(page)
}
