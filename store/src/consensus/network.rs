//! openraft's network to the other members, over [`Transport`].

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::errors::{ErrorSource as _, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::impls::BoxedErrorSource;
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RPCTypes, StorageError};
use openraft_rt::{AsyncRuntime, Select2};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tribunal_env::{CallError, Clock as _, Env, Method, Transport};
use tribunal_history::{Evidence, MemberId, Term};

use super::log::LogStore;
use super::log_digest::{DivergedPeers, LogDigest};
use super::read::PendingReads;
use super::types::{Member, Snapshot, Types, Vote};
use super::wire::{self, InstallRequest, InstallResponse, SnapshotChunk};
use crate::wal::snapshot::StoredSnapshot;

/// Makes a [`PeerLink`] to each member.
pub(super) struct Network<E: Env> {
    pub env: E,
    pub own: MemberId,
    pub reads: Arc<PendingReads>,
    pub log: LogStore<E>,
    pub diverged: DivergedPeers,
    pub heartbeat: Duration,
}

impl<E: Env> Network<E> {
    fn link(&self, target: u64, within_min: Duration) -> PeerLink<E> {
        PeerLink {
            env: self.env.clone(),
            own: self.own,
            reads: Arc::clone(&self.reads),
            log: self.log.clone(),
            diverged: self.diverged.clone(),
            target: MemberId(target),
            within_min,
            pause: self.heartbeat,
        }
    }
}

impl<E: Env> RaftNetworkFactory<Types<E>> for Network<E> {
    type Network = PeerLink<E>;

    async fn new_client(&mut self, target: u64, node: &Member) -> PeerLink<E> {
        self.env.transport().learn(MemberId(target), &node.peer_urls);
        // A follower answers an append after its sync, which may take longer than a heartbeat on a busy disk. Giving up
        // earlier would send the same entries again and again.
        self.link(target, self.heartbeat * 4)
    }

    async fn new_heartbeat_client(&mut self, target: u64, _node: &Member) -> PeerLink<E> {
        self.link(target, Duration::ZERO)
    }
}

/// The connection to one member.
pub(super) struct PeerLink<E: Env> {
    env: E,
    own: MemberId,
    reads: Arc<PendingReads>,
    log: LogStore<E>,
    /// Members with a contradictory log: their votes do not count.
    diverged: DivergedPeers,
    target: MemberId,
    within_min: Duration,
    /// Pause between attempts while the member cannot be reached.
    pause: Duration,
}

impl<E: Env> PeerLink<E> {
    /// Records that the member has answered, under this leader, a message sent at `sent`; only if a read may wait for
    /// that.
    fn confirmed(&self, term: Term, sent: Duration) {
        if self.reads.are_waiting() {
            self.env.record(Evidence::Confirmed {
                by: self.target,
                term,
                sent_ns: u64::try_from(sent.as_nanos()).unwrap_or(u64::MAX),
            });
        }
    }

    /// Sends a request and decodes the response.
    async fn call<Q: Serialize, A: DeserializeOwned>(
        &self,
        method: Method,
        kind: RPCTypes,
        request: &Q,
        within: Duration,
    ) -> Result<A, RPCError<Types<E>>> {
        let bytes = self.ask(method, kind, request, within).await?;
        wire::decode(method, &bytes).map_err(|what| unreachable(&what))
    }

    /// Sends a request. A remote failure counts as no response, since the request may have been executed in part.
    async fn ask<Q: Serialize>(
        &self,
        method: Method,
        kind: RPCTypes,
        request: &Q,
        within: Duration,
    ) -> Result<Bytes, RPCError<Types<E>>> {
        let body = wire::encode(request);
        let within = within + transfer_time(body.len());
        let answer = self.env.transport().call(self.target, method, body, within).await;
        answer.map_err(|error| match error {
            CallError::Refused(why) => unreachable(&why),
            CallError::TimedOut(_) => RPCError::Timeout(Timeout {
                action: kind,
                id: self.own.0,
                target: self.target.0,
                timeout: within,
            }),
        })
    }
}

fn unreachable<E: Env>(why: &str) -> RPCError<Types<E>> {
    RPCError::Unreachable(Unreachable::from_string(why))
}

/// Returns the extra time that a message needs if `--max-request-bytes` allows it to be unusually large. Without it, a
/// slow link would time out on the same entry forever.
fn transfer_time(message_bytes: usize) -> Duration {
    const USUAL_BYTES_MAX: usize = 3 << 20;
    const BYTES_PER_MILLISECOND: usize = 4 << 10;
    Duration::from_millis((message_bytes.saturating_sub(USUAL_BYTES_MAX) / BYTES_PER_MILLISECOND) as u64)
}

/// The reason why a member's vote does not count.
const DIVERGED: &str = "other entries are committed there than here";

/// Bytes in a piece of a snapshot: sent well within a heartbeat, and cheap to send again.
const PIECE_BYTES: usize = 256 << 10;

/// Bytes of a snapshot that the receiver can install in a second: syncing and decoding, on a slow disk.
const INSTALL_BYTES_PER_SECOND: u64 = 10 << 20;

/// Heartbeats that the receiver is given on top of that, for several slow syncs.
const INSTALL_HEARTBEATS: u32 = 40;

/// Returns how long to wait for the response to an install request for a snapshot of `length` bytes. Nothing else is
/// sent to that member meanwhile, so a lost answer must not cost openraft's whole timeout; asking again is harmless.
fn install_within(heartbeat: Duration, length: u64) -> Duration {
    heartbeat * INSTALL_HEARTBEATS + Duration::from_millis(length.saturating_mul(1000) / INSTALL_BYTES_PER_SECOND)
}

impl<E: Env> PeerLink<E> {
    /// Sends a snapshot piece by piece and asks the receiver to install it. The receiver says where the next piece
    /// begins, so an interrupted transfer resumes where it stopped.
    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: &StoredSnapshot<E>,
        within: Duration,
        has_started: &mut bool,
    ) -> Result<SnapshotResponse<Types<E>>, StreamingError<Types<E>>> {
        let content = snapshot.id();
        let mut offset = 0;
        // Each piece makes progress, or starts over if the receiver has lost its part; that may happen a few times
        // only.
        let mut lost = 0;
        while offset < snapshot.length() {
            let bytes = snapshot.piece(offset, PIECE_BYTES).await;
            // A node that cannot read its own disk stops.
            let bytes =
                bytes.map_err(|error| StorageError::read_snapshot(None, BoxedErrorSource::from_error(&error)))?;
            let piece = SnapshotChunk { content, offset, bytes };
            // The receiver answers once the piece is written, before it is synced.
            let within = self.within_min.max(self.pause * 4);
            let received: u64 = self
                .call(wire::PIECE, RPCTypes::InstallSnapshot, &piece, within)
                .await?;
            // Logged only once the member responds, because an unreachable one is tried again every heartbeat.
            if !std::mem::replace(has_started, true) {
                tracing::info!(to = %self.target, bytes = snapshot.length(), "sending a snapshot");
            }
            if received <= offset {
                lost += 1;
            }
            if lost > 3 || received > snapshot.length() {
                let why = format!("it wants the snapshot from byte {received} on, after byte {offset}");
                return Err(Unreachable::from_string(why).into());
            }
            offset = received;
        }
        let install = InstallRequest {
            vote,
            content,
            length: snapshot.length(),
        };
        let within = within.min(install_within(self.pause, snapshot.length()));
        let answer = self
            .call(wire::INSTALL, RPCTypes::InstallSnapshot, &install, within)
            .await?;
        match answer {
            InstallResponse::Answered(answer) => Ok(answer),
            InstallResponse::Missing => Err(Unreachable::from_string("it lost pieces of the snapshot").into()),
        }
    }
}

impl<E: Env> RaftNetworkV2<Types<E>> for PeerLink<E> {
    type SnapshotData = StoredSnapshot<E>;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types<E>>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<Types<E>>, RPCError<Types<E>>> {
        let within = option.soft_ttl().max(self.within_min);
        let sent = self.env.clock().monotonic();
        let term = Term(request.vote.leader_id.term);
        let before = request.prev_log_id.and_then(|before| self.log.position(before.index));
        let answer = self
            .call(wire::APPEND, RPCTypes::AppendEntries, &(&request, before), within)
            .await?;
        if !matches!(answer, AppendEntriesResponse::HigherVote(_)) {
            self.confirmed(term, sent);
        }
        Ok(answer)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types<E>>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types<E>>, RPCError<Types<E>>> {
        if self.diverged.contains(self.target.0) {
            return Err(unreachable(DIVERGED));
        }
        self.call(wire::VOTE, RPCTypes::Vote, &request, option.soft_ttl()).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types<E>>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types<E>>, RPCError<Types<E>>> {
        let bytes = self
            .ask(wire::PRE_VOTE, RPCTypes::Vote, &request, option.soft_ttl())
            .await?;
        let (answer, log_digest): (_, LogDigest) =
            wire::decode_both(wire::PRE_VOTE, &bytes).map_err(|what| unreachable(&what))?;
        if self.diverged.note(self.target.0, self.log.contradicts(&log_digest)) {
            return Err(unreachable(DIVERGED));
        }
        Ok(answer)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<E>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types<E>>, StreamingError<Types<E>>> {
        let sent = self.env.clock().monotonic();
        let mut has_started = false;
        let send = self.send_snapshot(vote, &snapshot.snapshot, option.hard_ttl(), &mut has_started);
        let result = match E::Runtime::select2(send, cancel).await {
            Select2::First(answer) => {
                // As with a heartbeat, openraft takes the response to confirm the leader as of the start of the
                // transfer.
                if answer.as_ref().is_ok_and(|answer| answer.vote <= vote) {
                    self.confirmed(Term(vote.leader_id.term), sent);
                }
                answer
            }
            Select2::Second(closed) => Err(StreamingError::Closed(closed)),
        };
        if result.is_ok() {
            let took_ms = self.env.clock().monotonic().saturating_sub(sent).as_millis() as u64;
            tracing::info!(to = %self.target, took_ms, "sent a snapshot");
        } else if has_started {
            tracing::warn!(to = %self.target, "a snapshot transfer was interrupted");
        }
        result
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types<E>>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types<E>>, RPCError<Types<E>>> {
        self.call(wire::TRANSFER, RPCTypes::TransferLeader, &request, option.soft_ttl())
            .await
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(self.pause)))
    }
}
