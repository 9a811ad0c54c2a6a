//! The handler of calls from other members.

use bytes::Bytes;
use openraft::LogIdOptionExt as _;
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use openraft_rt::WatchReceiver as _;
use tribunal_env::{Clock as _, Env};
use tribunal_history::{MemberId, Term};

use super::assembly::AssemblyProgress;
use crate::auth::Caller;
use crate::consensus::node::Node;
use crate::consensus::requests::lease;
use crate::consensus::storage::header::log_digest_of;
use crate::consensus::storage::machine::to_raft_snapshot;
use crate::consensus::types::{Types, Vote};
use crate::consensus::wire::{
    self, AppendPiece, AppendPieceResponse, CompareRequest, ForwardedChange, ForwardedCommand, HandshakeRequest,
    InstallRequest, InstallResponse, MemberDetails, MemberStatus, ProposeResponse, SnapshotChunk,
};
use crate::defect::Defect;
use crate::points;
use crate::service::{Code, Consensus as _, Context};
use crate::wal::snapshot::{ContentId, SnapshotReceiver, StoredSnapshot};
use crate::wal::{Position, WalError};

/// Calls whose responses are promises, or rest on promises. A member that has not begun makes none.
const RAFT_METHODS: [&str; 7] = [
    wire::APPEND,
    wire::APPEND_PIECE,
    wire::VOTE,
    wire::PRE_VOTE,
    wire::PIECE,
    wire::INSTALL,
    wire::TRANSFER,
];

type InstallResult = Result<InstallResponse, HandlerError>;

/// Answers the calls of other members; every transport delivers to it.
#[derive(Clone)]
pub struct PeerHandler<E: Env> {
    node: Node<E>,
}

/// The reason why a call has no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HandlerError {
    /// The call was not executed.
    #[error("{0}")]
    Refused(String),
    /// The call may have been executed, at least in part.
    #[error("{0}")]
    Failed(String),
}

impl<E: Env> PeerHandler<E> {
    /// Creates the handler of a node.
    pub fn new(node: Node<E>) -> Self {
        Self { node }
    }

    pub(crate) fn env(&self) -> &E {
        self.node.env()
    }

    /// Executes a call. The evidence for the response is written before this returns.
    pub async fn call(&self, method: &str, body: Bytes) -> Result<Bytes, HandlerError> {
        let dispatch = |method, body| self.dispatch(method, body);
        let answer = self.node.boundary().receive(method, body, dispatch).await?;
        self.node
            .env()
            .settle()
            .await
            .map_err(|error| HandlerError::Failed(format!("cannot write evidence: {error}")))?;
        points::maybe_crash_or_delay(self.node.env(), points::PEER_BEFORE_ANSWER).await;
        Ok(answer)
    }

    async fn dispatch(&self, method: &str, body: Bytes) -> Result<Bytes, HandlerError> {
        let raft = self.node.raft();
        if RAFT_METHODS.contains(&method) && !self.node.has_begun() {
            let why = format!("{} waits until it is known to be new", self.node.id());
            return Err(HandlerError::Refused(why));
        }
        match method {
            wire::APPEND => self.handle_append(&body, false).await,
            wire::APPEND_PIECE => {
                let piece: AppendPiece = decode_request(method, &body)?;
                let assembled = self.node.inner.assembly.add_piece(&piece);
                let response = match assembled.map_err(to_refused_error)? {
                    AssemblyProgress::Partial(received) => AppendPieceResponse::Received(received),
                    AssemblyProgress::Complete(body) => {
                        AppendPieceResponse::Executed(Box::pin(self.handle_append(&body, true)).await?)
                    }
                };
                Ok(wire::encode(&response))
            }
            wire::VOTE => {
                let request = self.vote_request(method, &body)?;
                let answer = raft.vote(request).await.map_err(|e| to_failed_error(&e))?;
                Ok(wire::encode(&wire::raft::VoteResponse::new(&answer)))
            }
            wire::PRE_VOTE => {
                let request = self.vote_request(method, &body)?;
                let answer = raft.pre_vote(request).await.map_err(|e| to_failed_error(&e))?;
                let answer = wire::raft::VoteResponse::new(&answer);
                let log_digest = self.node.inner.log.log_digest();

                // A cluster that an earlier version restored has no roster, and its log may have no entry to compare with
                // that of a candidate from before the restore. The directory's ID shows that this is another cluster.
                let folder = self.node.inner.folder.as_ref();
                Ok(match folder.filter(|_| log_digest.begins_with_restore()) {
                    Some(folder) => wire::encode(&(answer, log_digest, Some(folder.instance()))),
                    None => wire::encode(&(answer, log_digest)),
                })
            }
            wire::PIECE => {
                let piece: SnapshotChunk = decode_request(method, &body)?;
                let came = Box::pin(self.receive_snapshot_chunk(piece))
                    .await
                    .map_err(|e| to_failed_error(&e))?;
                Ok(wire::encode(&came))
            }
            wire::INSTALL => {
                let request: InstallRequest = decode_request(method, &body)?;
                Ok(wire::encode(&Box::pin(self.install_snapshot(request)).await?))
            }
            wire::TRANSFER => {
                let request: wire::raft::TransferRequest = decode_request(method, &body)?;
                let answer = Box::pin(raft.handle_transfer_leader(request.into_raft()))
                    .await
                    .map_err(|e| to_failed_error(&e))?;
                Ok(wire::encode(&wire::raft::TransferResponse::new(answer)))
            }
            wire::PROPOSE => {
                let forwarded: ForwardedCommand = decode_request(method, &body)?;
                Ok(wire::encode(&Box::pin(self.propose(forwarded)).await))
            }
            wire::READ_INDEX => {
                let within_ms: u64 = decode_request(method, &body)?;
                Ok(wire::encode(&self.node.read_index_for_peer(within_ms).await))
            }
            wire::LOG_END => Ok(wire::encode(&self.node.inner.log.next_index())),
            wire::LEASE => {
                let question: lease::LeaseQuery = decode_request(method, &body)?;
                let deadline = self.node.deadline(Context::default());
                Ok(wire::encode(
                    &Box::pin(self.node.handle_lease_query(question, deadline)).await,
                ))
            }
            wire::MEET => {
                let (details, level): (MemberDetails, u32) =
                    wire::decode_with_trailer(method, &body).map_err(to_refused_error)?;
                self.node.store_member_details(details, level);
                Ok(wire::encode(&(self.node.own_details(), self.node.inner.capability)))
            }
            wire::CHANGE => {
                let (forwarded, caller): (ForwardedChange, Option<u64>) =
                    wire::decode_with_trailer(method, &body).map_err(to_refused_error)?;
                // An earlier version names no caller, so its own check of the permission has to do.
                let caller = caller.map_or(Caller::Member, Caller::from_number);
                let response = Box::pin(self.node.handle_forwarded_change(forwarded, caller)).await;
                Ok(wire::encode(&(
                    response,
                    self.node.inner.machine.applied_progress().get(),
                )))
            }
            wire::STANDING => {
                let member: u64 = decode_request(method, &body)?;
                Ok(match self.node.member_status(member) {
                    status @ MemberStatus::NotRemoved => wire::encode(&status),
                    status @ MemberStatus::Removed => {
                        wire::encode(&(status, self.node.known_directories(member).await))
                    }
                })
            }
            wire::COMPARE => {
                let comparison: CompareRequest = decode_request(method, &body)?;
                Ok(wire::encode(&self.node.handle_compare(comparison).await))
            }
            wire::NO_SPACE => {
                self.node.handle_space_alarm(decode_request(method, &body)?).await;
                Ok(Bytes::new())
            }
            wire::INTRODUCE => {
                let introduction: HandshakeRequest = decode_request(method, &body)?;
                let met = self
                    .node
                    .handle_handshake(introduction)
                    .await
                    .map_err(|e| to_failed_error(&e))?;
                let met = met.ok_or_else(|| HandlerError::Refused(unknown_method_message(method)))?;
                Ok(wire::encode(&(&met, &met.learners)))
            }
            wire::JOIN => {
                let peer_urls: Vec<String> = decode_request(method, &body)?;
                // A member that lags may still know the removed member that had these URLs: it must not come back.
                let now = Box::pin(self.node.read_barrier(Context::default())).await;
                now.map_err(|error| HandlerError::Refused(error.text))?;
                let neighbours = self.node.members().into_iter();
                let neighbours: Vec<_> = neighbours.map(|member| (member.id.0, member.peer_urls)).collect();
                Ok(wire::encode(&(self.node.join_response(peer_urls), neighbours)))
            }
            _ => Err(HandlerError::Refused(unknown_method_message(method))),
        }
    }

    async fn handle_append(&self, body: &[u8], is_assembled: bool) -> Result<Bytes, HandlerError> {
        let (request, before, lacks_quorum): (wire::raft::AppendRequest, Option<Position>, Option<bool>) =
            wire::decode_with_trailers(wire::APPEND, body).map_err(to_refused_error)?;
        let mut request = request.into_raft().map_err(to_refused_error)?;
        self.check_leader(&request.vote)?;
        guard_against_stale_stream(&mut request)?;
        if !is_assembled && !request.entries.is_empty() {
            self.node.inner.assembly.release_complete();
        }

        self.node
            .inner
            .contact
            .note_append(request.vote.leader_id.term, lacks_quorum);

        // openraft assumes that committed entries never conflict, so check that before it sees the request.
        self.node
            .check_term_has_one_leader(&request.vote)
            .map_err(to_refused_error)?;
        let entries = request.entries.iter().map(|entry| entry.log_id);
        let agreed = self.node.check_committed_entries(
            Term(request.vote.leader_id.term),
            request.prev_log_id.into_iter().chain(entries),
        );
        agreed.map_err(to_refused_error)?;
        if let Some(before) = before {
            self.node.check_log_prefix(before).map_err(to_refused_error)?;
        }

        let last = request.last_log_id();
        let result = self.node.raft().append_entries(request).await;
        let result = result.map_err(|e| to_failed_error(&e))?;
        Ok(wire::encode(&wire::raft::AppendResponse::new(result, last)))
    }

    /// Refuses a leader that may belong to an earlier cluster with the same IDs.
    fn check_leader(&self, vote: &Vote) -> Result<(), HandlerError> {
        let leader = MemberId(vote.leader_id.voted_for);
        let why = if self.node.is_unmet_founder(leader.0) {
            format!("{} waits for a handshake with {leader}", self.node.id())
        } else if self.node.is_removed_leader(vote) {
            format!("{leader} was removed from the cluster")
        } else {
            return Ok(());
        };
        Err(HandlerError::Refused(why))
    }

    /// Adds a piece to the snapshot that is being received, and returns where the next one begins. The first piece of
    /// another snapshot replaces it.
    async fn receive_snapshot_chunk(&self, piece: SnapshotChunk) -> Result<u64, WalError> {
        let snapshots = self.node.snapshots();
        // Held during the write, so that a repeated piece waits for a slow disk instead of starting over.
        let mut slot = self.node.inner.incoming.lock().await;
        let mut incoming = match slot.take_if(|(content, _)| *content == piece.content) {
            Some((_, incoming)) => incoming,
            None if piece.offset > 0 => return Ok(0),
            None => {
                if let Some((_, other)) = slot.take() {
                    snapshots.discard(other.name()).await?;
                }
                tracing::info!("receiving a snapshot from the leader");
                snapshots.receive().await?
            }
        };

        // Pieces may be duplicated or reordered.
        if piece.offset == incoming.length()
            && let Err(error) = incoming.write(piece.bytes).await
        {
            tracing::error!(%error, "cannot save the leader's snapshot");
            snapshots.discard(incoming.name()).await?;
            return Err(error);
        }
        let received = incoming.length();
        *slot = Some((piece.content, incoming));
        Ok(received)
    }

    /// Checks the received snapshot and passes it to consensus. Until consensus has kept it, only a temporary file has
    /// changed.
    async fn install_snapshot(&self, request: InstallRequest) -> InstallResult {
        let snapshots = self.node.snapshots();
        // Held to the end, so that a repeated request waits for the installation.
        let mut slot = self.node.inner.incoming.lock().await;
        let Some((_, incoming)) = slot.take_if(|(content, _)| *content == request.content) else {
            if self.node.has_planted_defect(Defect::StaleSnapshotInstalled) {
                self.reinstall_snapshot(request.content)
                    .await
                    .map_err(|e| to_failed_error(&e))?;
            }
            // If it is installed already, consensus declines it, and the leader need not send it again.
            return match snapshots.current().filter(|current| current.id() == request.content) {
                Some(current) => self.offer_snapshot(&request, current).await,
                None => Ok(InstallResponse::Missing),
            };
        };

        let name = incoming.name().to_owned();
        let response = self.verify_and_offer(&request, incoming).await;
        // Consensus may have declined the snapshot. If it was kept, it has another name.
        snapshots.discard(&name).await.map_err(|e| to_failed_error(&e))?;
        response
    }

    async fn verify_and_offer(&self, request: &InstallRequest, incoming: SnapshotReceiver<E>) -> InstallResult {
        if incoming.length() != request.length {
            return Ok(InstallResponse::Missing);
        }
        match incoming.finish().await {
            Ok(stored) if stored.id() == request.content => self.offer_snapshot(request, stored).await,
            Ok(_) | Err(WalError::Corrupt { .. } | WalError::Version { .. }) => Ok(InstallResponse::Missing),
            Err(error) => Err(to_failed_error(&error)),
        }
    }

    /// Passes a complete snapshot to consensus, unless it contradicts the committed log.
    async fn offer_snapshot(&self, request: &InstallRequest, stored: StoredSnapshot<E>) -> InstallResult {
        let vote = Vote::from(request.vote);
        self.check_leader(&vote)?;
        self.node.check_term_has_one_leader(&vote).map_err(to_refused_error)?;
        let log_digest = log_digest_of(&stored).map_err(|e| to_failed_error(&e))?;
        self.node.check_log_digest(&log_digest).map_err(to_refused_error)?;
        let snapshot = to_raft_snapshot(stored).map_err(|e| to_failed_error(&e))?;
        let agreed = self
            .node
            .check_committed_entries(Term(vote.leader_id.term), snapshot.meta.last_log_id);
        agreed.map_err(to_refused_error)?;

        if self.node.has_planted_defect(Defect::StaleSnapshotInstalled) {
            let late = self.node.inner.machine.install_stale_snapshot(&snapshot).await;
            late.map_err(|e| to_failed_error(&e))?;
        }
        let response = self.node.raft().install_full_snapshot(vote, snapshot).await;
        let response = response.map_err(|e| to_failed_error(&e))?;
        Ok(InstallResponse::Answered(response.vote.into()))
    }

    /// Planted defect `stale-snapshot-installed`: a repeated request installs the snapshot again.
    async fn reinstall_snapshot(&self, content: ContentId) -> Result<(), std::io::Error> {
        match self.node.snapshots().current() {
            Some(current) if current.id() == content => {
                self.node
                    .inner
                    .machine
                    .install_stale_snapshot(&to_raft_snapshot(current)?)
                    .await
            }
            _ => Ok(()),
        }
    }

    /// Decodes a request for a vote or a pre-vote, and rejects that of a removed member.
    fn vote_request(&self, method: &str, body: &[u8]) -> Result<VoteRequest<Types<E>>, HandlerError> {
        let leader = self.node.raft().metrics().borrow_watched().vote.leader_id.voted_for;
        let request = decode_request::<wire::raft::VoteRequest>(method, body)?.into_raft::<E>(leader);

        let candidate = request.vote.leader_id.voted_for;
        if self.node.member_status(candidate) == MemberStatus::Removed {
            let why = format!("{} was removed from the cluster", MemberId(candidate));
            return Err(HandlerError::Refused(why));
        }
        Ok(request)
    }

    async fn propose(&self, forwarded: ForwardedCommand) -> ProposeResponse {
        if let Err(error) = forwarded.command.command() {
            return ProposeResponse::Failed {
                code: Code::Internal as u32,
                text: format!("a malformed command was forwarded: {error}"),
            };
        }
        let within = std::time::Duration::from_millis(forwarded.within_ms);
        // The command itself contains the original caller.
        let context = Context {
            operation: forwarded.operation,
            caller: Caller::Member,
            deadline: Some(self.node.env().clock().monotonic() + within),
            forwarded: true,
        };
        self.node.propose_for_peer(context, forwarded.command).await
    }
}

/// Rejects or repairs an append from a stream that its leader had already closed. Members of earlier versions send such
/// appends, and openraft checks them only in a debug build, if at all.
fn guard_against_stale_stream<E: Env>(request: &mut AppendEntriesRequest<Types<E>>) -> Result<(), HandlerError> {
    // The sender may purge entries while the stream still reads them.
    let expected = request.prev_log_id.next_index();
    if let Some(first) = request.entries.first()
        && first.log_id.index != expected
    {
        let why = format!("the entries begin at {} instead of {expected}", first.log_id.index);
        return Err(HandlerError::Refused(why));
    }

    // The stream may also read the commit point of a later term, in which its own entries were replaced.
    let term = request.vote.leader_id.term;
    request.leader_commit.take_if(|commit| commit.leader_id.term > term);
    Ok(())
}

/// Returns the error for a call that this version does not know.
pub(in crate::consensus) fn unknown_method_message(method: &str) -> String {
    format!("there is no method {method:?}")
}

fn to_refused_error(error: impl std::error::Error) -> HandlerError {
    HandlerError::Refused(error.to_string())
}

fn to_failed_error(error: &dyn std::fmt::Display) -> HandlerError {
    HandlerError::Failed(error.to_string())
}

fn decode_request<T: serde::de::DeserializeOwned>(method: &str, body: &[u8]) -> Result<T, HandlerError> {
    wire::decode(method, body).map_err(to_refused_error)
}
