//! openraft's network to the other members, over [`Transport`]. It ignores openraft's timeouts, and sets its own.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::errors::{ErrorSource as _, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::impls::BoxedErrorSource;
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RPCTypes, StorageError};
use openraft_rt::{AsyncRuntime, Select2};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tribunal_env::{CallError, Clock as _, Env, Method, Transport};
use tribunal_history::{Evidence, MemberId, Term};

use super::boundary::ClusterBoundary;
use super::channel::{Channel, SnapshotError};
use super::silence::LeaderSilence;
use crate::consensus::contact::LeaderContact;
use crate::consensus::divergence::log_digest::{DivergedPeers, LogDigest};
use crate::consensus::requests::read::PendingReads;
use crate::consensus::storage::log::LogStore;
use crate::consensus::types::{Member, Snapshot, Types, Vote};
use crate::consensus::wire;
use crate::folder::Folder;
use crate::wal::snapshot::StoredSnapshot;

/// The reason why a member's vote does not count.
const DIVERGED: &str = "other entries are committed there than here";

/// After a member has saved its vote, an election needs this many syncs until the new leader's heartbeats have an effect.
const ELECTION_SYNCS: u32 = 3;

/// The most election timeouts that a member waits for those syncs.
const ELECTION_SYNCS_WAIT_MAX: u32 = 4;

/// Makes a [`PeerLink`] to each member.
#[derive(Clone)]
pub(in crate::consensus) struct Network<E: Env> {
    pub env: E,
    pub own: MemberId,
    pub boundary: Arc<ClusterBoundary<E>>,
    pub reads: Arc<PendingReads>,
    pub contact: Arc<LeaderContact<E>>,
    pub silence: Arc<LeaderSilence<E>>,
    pub log: LogStore<E>,
    pub folder: Option<Arc<Folder<E>>>,
    /// Members with a contradictory log: their votes do not count.
    pub diverged: DivergedPeers,
    pub heartbeat: Duration,
    pub election: Duration,
    /// Planted defect `fixed-append-deadline`.
    pub has_fixed_append_deadline: bool,
}

impl<E: Env> Network<E> {
    fn new_link(&self, target: u64, is_for_heartbeats: bool) -> PeerLink<E> {
        let target = MemberId(target);
        let boundary = Arc::clone(&self.boundary);
        let silence = Arc::clone(&self.silence);
        PeerLink {
            network: self.clone(),
            target,
            channel: Channel::new(
                self.env.clone(),
                boundary,
                target,
                self.heartbeat,
                self.election,
                silence,
            ),
            is_for_heartbeats,
        }
    }
}

impl<E: Env> RaftNetworkFactory<Types<E>> for Network<E> {
    type Network = PeerLink<E>;

    async fn new_client(&mut self, target: u64, node: &Member) -> PeerLink<E> {
        self.env.transport().learn(MemberId(target), &node.peer_urls);
        self.new_link(target, false)
    }

    async fn new_heartbeat_client(&mut self, target: u64, _node: &Member) -> PeerLink<E> {
        self.new_link(target, true)
    }
}

/// The connection to one member.
pub(in crate::consensus) struct PeerLink<E: Env> {
    network: Network<E>,
    target: MemberId,
    channel: Channel<E>,
    is_for_heartbeats: bool,
}

impl<E: Env> PeerLink<E> {
    fn now(&self) -> Duration {
        self.network.env.clock().monotonic()
    }

    /// Records that the member has answered, under this leader, a message sent at `sent`; only if a read may wait for
    /// that.
    fn record_leader_confirmation(&self, term: Term, sent: Duration) {
        if self.network.reads.are_waiting() {
            self.network.env.record(Evidence::Confirmed {
                by: self.target,
                term,
                sent_ns: u64::try_from(sent.as_nanos()).unwrap_or(u64::MAX),
            });
        }
    }

    /// Returns true while the last election may still be waiting for disks that are as slow as this member's. openraft's
    /// timer ignores that time, so each new election would interrupt the one before it.
    fn is_election_pending(&self) -> bool {
        let saved = self.network.log.last_vote_save_span();
        let syncs = ELECTION_SYNCS * saved.end.saturating_sub(saved.start);
        self.now() < saved.end + syncs.min(ELECTION_SYNCS_WAIT_MAX * self.network.election)
    }

    /// Sends a request of an election. Nothing waits for it, and openraft ignores a response that comes too late, so
    /// the timeout is longer than any round of an election.
    async fn send_election_rpc(
        &self,
        method: Method,
        kind: RPCTypes,
        request: &impl Serialize,
    ) -> Result<Bytes, RPCError<Types<E>>> {
        let sent = self.now();
        let within = 2 * self.network.election;
        let boundary = &self.network.boundary;
        let response = boundary.call(self.target, method, wire::encode(request), within).await;
        response.map_err(|error| self.rpc_error(error, kind, sent))
    }

    /// Converts an error. A remote failure counts as no response, since the request may have been executed in part.
    fn rpc_error(&self, error: CallError, action: RPCTypes, sent: Duration) -> RPCError<Types<E>> {
        match error {
            CallError::Refused(why) => unreachable_error(&why),
            CallError::TimedOut(_) => RPCError::Timeout(Timeout {
                action,
                id: self.network.own.0,
                target: self.target.0,
                timeout: self.now().saturating_sub(sent),
            }),
        }
    }
}

fn unreachable_error<E: Env>(why: &str) -> RPCError<Types<E>> {
    RPCError::Unreachable(Unreachable::from_string(why))
}

fn decode<E: Env, A: DeserializeOwned>(method: Method, response: &[u8]) -> Result<A, RPCError<Types<E>>> {
    wire::decode(method, response).map_err(|error| unreachable_error(&error.to_string()))
}

impl<E: Env> RaftNetworkV2<Types<E>> for PeerLink<E> {
    type SnapshotData = StoredSnapshot<E>;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types<E>>,
        _option: RPCOption,
    ) -> Result<AppendResult<Types<E>>, RPCError<Types<E>>> {
        // Every copy and piece is sent later, so a response proves the leadership at least as of this time.
        let sent = self.now();
        let vote = request.vote;
        let previous = request.prev_log_id;
        let last = request.last_log_id();
        let log = &self.network.log;
        let before = previous.and_then(|before| log.position(before.index));
        // A message with entries must not change when it is repeated, or its transfer would start over.
        let lacks_quorum = request.entries.is_empty().then(|| !self.network.contact.has_leader());
        let body = wire::encode(&(wire::raft::AppendRequest::new(request), before, lacks_quorum));

        let response = if self.is_for_heartbeats {
            let is_leader = || log.vote().is_none_or(|own| own.leader_id.term <= vote.leader_id.term);
            self.channel.send_heartbeat(body, is_leader).await
        } else if self.network.has_fixed_append_deadline {
            self.channel.append_with_fixed_deadline(body).await
        } else {
            self.channel.append(body).await
        };
        let response = response.map_err(|error| self.rpc_error(error, RPCTypes::AppendEntries, sent))?;

        let response: wire::raft::AppendResponse = decode(wire::APPEND, &response)?;
        let response = response
            .into_raft(previous, last)
            .map_err(|error| unreachable_error(&error.to_string()))?;
        if !matches!(response, Err(AppendError::HigherVote(_))) {
            self.record_leader_confirmation(Term(vote.leader_id.term), sent);
        }
        Ok(response)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types<E>>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types<E>>, RPCError<Types<E>>> {
        if self.network.diverged.contains(self.target.0) {
            return Err(unreachable_error(DIVERGED));
        }

        let request = wire::raft::VoteRequest::new(&request);
        let bytes = self.send_election_rpc(wire::VOTE, RPCTypes::Vote, &request).await?;
        let response: wire::raft::VoteResponse = decode(wire::VOTE, &bytes)?;
        if response.is_granted {
            self.network.contact.note_granted_vote();
        }
        Ok(response.into_raft())
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types<E>>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types<E>>, RPCError<Types<E>>> {
        if self.is_election_pending() {
            return Err(unreachable_error("the last election may still succeed"));
        }

        let request = wire::raft::VoteRequest::new(&request);
        let bytes = self.send_election_rpc(wire::PRE_VOTE, RPCTypes::Vote, &request).await?;
        let (answer, log_digest, instance): (wire::raft::VoteResponse, LogDigest, Option<u64>) =
            wire::decode_with_trailers(wire::PRE_VOTE, &bytes)
                .map_err(|error| unreachable_error(&error.to_string()))?;
        let is_replaced = match (&self.network.folder, instance) {
            (Some(folder), Some(instance)) => folder.is_replaced(self.target.0, instance).await,
            _ => false,
        };
        let has_diverged = is_replaced || self.network.log.contradicts(&log_digest);
        if self.network.diverged.record_comparison(self.target.0, has_diverged) {
            return Err(unreachable_error(DIVERGED));
        }
        Ok(answer.into_raft())
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<E>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types<E>>, StreamingError<Types<E>>> {
        let sent = self.now();
        let send = self.channel.send_snapshot(vote, &snapshot.snapshot);
        let response = match E::Runtime::select2(send, cancel).await {
            Select2::First(Ok(vote)) => SnapshotResponse::new(vote),
            // As `Unreachable`, because openraft would retry after a timeout without a pause.
            Select2::First(Err(SnapshotError::Call(error))) => {
                return Err(Unreachable::from_string(error.to_string()).into());
            }
            // A node that cannot read its own disk stops.
            Select2::First(Err(SnapshotError::Read(error))) => {
                return Err(StorageError::read_snapshot(None, BoxedErrorSource::from_error(&error)).into());
            }
            Select2::Second(closed) => return Err(StreamingError::Closed(closed)),
        };

        // As with a heartbeat, openraft takes the response to confirm the leader as of the start of the transfer.
        if response.vote <= vote {
            self.record_leader_confirmation(Term(vote.leader_id.term), sent);
        }
        Ok(response)
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types<E>>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types<E>>, RPCError<Types<E>>> {
        let request = wire::raft::TransferRequest::new(&request);
        let response = self
            .send_election_rpc(wire::TRANSFER, RPCTypes::TransferLeader, &request)
            .await?;
        decode(wire::TRANSFER, &response).map(wire::raft::TransferResponse::into_raft)
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(self.network.heartbeat)))
    }
}
