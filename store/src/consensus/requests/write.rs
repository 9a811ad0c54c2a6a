//! Writes: proposed at most once, with errors that tell certain failures from indeterminate ones.
//!
//! Any member accepts a write. The leader proposes it to Raft, and a follower forwards it to the leader. Commands are
//! not deduplicated, so a command is retried only when it is certain to be in no log.
//!
//! ```text
//! client -> n2   put x=1
//! n2 -> n1       forward; n1 is no longer the leader   NotAppended: retry
//! n2 -> n3       forward; n3 commits and applies it    Applied: apply it too, and respond to the client
//! ```
//!
//! If n3's response were lost, n2 would return a timeout. A retry could apply the put twice.

use std::time::Duration;

use bytes::Bytes;
use openraft::errors::{ClientWriteError, RaftError};
use openraft_rt::{AsyncRuntime, Select2, WatchReceiver as _};
use prost::Message as _;
use tribunal_env::{CallError, Env};
use tribunal_history::{Evidence, LogIndex, MemberId, Revision, Term};
use tribunal_proto::etcdserverpb::{ResponseHeader, TxnRequest};
use tribunal_proto::peer::{self, command_reply};

use crate::consensus::cluster::capability;
use crate::consensus::node::Node;
use crate::consensus::types::{Payload, Proposal, Types};
use crate::consensus::wire::{self, ForwardedCommand, ProposeResponse};
use crate::defect::Defect;
use crate::kv::{LARGE_BYTES, ResponseSize as _, is_physical_compaction};
use crate::points;
use crate::service::{ApiError, Applied, Code, Context};
use crate::wal::Position;

/// The outcome of one attempt to write.
enum AttemptOutcome {
    Applied(Applied),
    /// Nothing was appended anywhere, and nothing will be, so the write may be tried again.
    NotAppended,
    /// A final failure; the command may have been appended.
    Failed(ApiError),
}

impl<E: Env> Node<E> {
    /// Checks a client's command against the limits, commits it, and returns the result of applying it.
    pub(in crate::consensus) async fn write(
        &self,
        context: Context,
        command: peer::Command,
    ) -> Result<Applied, ApiError> {
        let proposal = self.encode_proposal(&command)?;
        let deadline = self.deadline(context);
        self.check_quota(&command, deadline).await?;

        // A member that runs an earlier version may not support an entry of this size.
        if proposal.command_bytes() > capability::SMALL_ENTRY_BYTES_MAX {
            Box::pin(self.await_feature(context, capability::LARGE_ENTRIES)).await?;
        }

        // The write counts toward the memory limit for pending writes until this function returns.
        let _reservation = self.inner.waiting.admit_write(&proposal)?;
        let used_before = self.inner.machine.used_bytes();
        let pending = self.inner.metrics.proposal_started();
        let applied = self.replicate(context, &proposal, deadline).await?;
        pending.mark_succeeded();

        // A physical compaction responds only after its memory is freed. Freeing it may also end a quota alarm.
        let may_end_alarm = matches!(applied.reply.response, Some(command_reply::Response::Compact(_)))
            && !self.inner.machine.quota_alarms().is_empty();
        if may_end_alarm || is_physical_compaction(&command) {
            // A slow backup may keep the versions for minutes.
            self.reclaim_compacted(deadline.min(self.now() + self.inner.settings.election))
                .await;
        }
        if may_end_alarm {
            Box::pin(self.end_alarm_after_compaction(used_before, deadline)).await;
        }

        Ok(applied)
    }

    /// Waits until this member has applied an entry.
    pub(in crate::consensus) async fn wait_until_applied(
        &self,
        index: LogIndex,
        deadline: Duration,
    ) -> Result<(), ApiError> {
        // The counter holds the index of the next entry to apply.
        let applied = self.inner.machine.applied_progress();
        if applied.get() > index.0 {
            return Ok(());
        }

        let time_left = deadline.saturating_sub(self.now());
        match E::Runtime::timeout(time_left, applied.wait_until_at_least(index.0 + 1)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(ApiError::stopped()),
            Err(_) => Err(ApiError::timed_out()),
        }
    }

    /// Commits a proposal through the leader, waiting for one if necessary.
    ///
    /// A follower returns the leader's result once it has applied the entry too. Otherwise the client's next request
    /// there could miss the write, or use a permission that the write has revoked.
    pub(in crate::consensus) async fn replicate(
        &self,
        context: Context,
        proposal: &Proposal,
        deadline: Duration,
    ) -> Result<Applied, ApiError> {
        loop {
            let attempt = match self.leader() {
                Some(leader) if leader == self.id() => self.propose_as_leader(proposal, deadline).await,
                Some(leader) => self.forward_to_leader(leader, context, proposal, deadline).await,
                None => AttemptOutcome::NotAppended,
            };

            match attempt {
                AttemptOutcome::Applied(applied) => {
                    if !self.acknowledges_early() {
                        self.wait_until_applied(applied.index, deadline).await?;
                    }
                    if let Some(revision) = acknowledged_revision(&applied.reply) {
                        self.env().record(Evidence::Ack {
                            operation: context.operation,
                            index: applied.index,
                            term: applied.term,
                            revision,
                        });
                    }

                    // The evidence must be written before the client can see the response.
                    self.flush_evidence().await?;
                    points::maybe_crash_or_delay(self.env(), points::WRITE_BEFORE_REPLY).await;
                    return Ok(applied);
                }
                AttemptOutcome::Failed(error) => return Err(error),
                // Retrying is safe only here, because the command is known to be in no log. The pause returns
                // false at the deadline.
                AttemptOutcome::NotAppended if self.pause_before_retry(deadline).await => {}
                AttemptOutcome::NotAppended => return Err(ApiError::no_leader()),
            }
        }
    }

    /// Answers a follower that forwarded a command, which is not forwarded again.
    pub(in crate::consensus) async fn propose_for_peer(&self, context: Context, proposal: Proposal) -> ProposeResponse {
        let proposed = match self.inner.waiting.admit_write(&proposal) {
            Ok(_reservation) => self.propose_forwarded(&proposal, self.deadline(context)).await,
            Err(error) => AttemptOutcome::Failed(error),
        };

        match proposed {
            AttemptOutcome::Applied(Applied { reply, term, index }) => {
                let reply = if reply.is_large() {
                    self.env().offload(move || reply.encode_to_vec()).await
                } else {
                    reply.encode_to_vec()
                };
                ProposeResponse::Applied {
                    reply: reply.into(),
                    term: term.0,
                    index: index.0,
                }
            }
            AttemptOutcome::NotAppended => ProposeResponse::NotAppended,
            AttemptOutcome::Failed(error) => ProposeResponse::Failed {
                code: error.code as u32,
                text: error.text,
            },
        }
    }

    async fn propose_forwarded(&self, proposal: &Proposal, deadline: Duration) -> AttemptOutcome {
        let began = self.now();
        loop {
            match self.propose_as_leader(proposal, deadline).await {
                AttemptOutcome::NotAppended if self.wait_for_quorum_contact(began, deadline).await => {}
                attempt => return attempt,
            }
        }
    }

    /// Pauses, and returns true if the leader should try again to append a forwarded request that arrived at `began`.
    ///
    /// openraft rejects writes once the last heartbeat that a quorum has answered is an election timeout old. With long
    /// round trips, that is true most of the time, and a follower that tries once in each round trip can be rejected
    /// every time.
    pub(in crate::consensus) async fn wait_for_quorum_contact(&self, began: Duration, deadline: Duration) -> bool {
        if self.leader() != Some(self.id()) {
            return false;
        }

        // After a response, the leader may accept writes for less time than the pause takes.
        let mut metrics = self.raft().metrics();
        let before = metrics.borrow_and_update().last_quorum_acked;
        let responded = async {
            while metrics.changed().await.is_ok() {
                if metrics.borrow_and_update().last_quorum_acked != before {
                    return true;
                }
            }
            false
        };
        let pause = self.pause_before_retry(deadline.min(began + self.inner.settings.election));
        match E::Runtime::select2(pause, Box::pin(responded)).await {
            Select2::First(goes_on) | Select2::Second(goes_on) => goes_on,
        }
    }

    /// Proposes a command on this member, which believes that it is the leader.
    async fn propose_as_leader(&self, proposal: &Proposal, deadline: Duration) -> AttemptOutcome {
        let time_left = deadline.saturating_sub(self.now());
        if time_left.is_zero() {
            return AttemptOutcome::Failed(ApiError::timed_out());
        }

        // The first two branches are planted defects. A correct member always takes the last one.
        let written = if self.acknowledges_early() && proposal.command().is_ok_and(|command| is_put_or_delete(&command))
        {
            E::Runtime::timeout(time_left, self.acknowledge_before_quorum(proposal)).await
        } else if self.has_planted_defect(Defect::TxnNotAtomic)
            && let Ok(command) = proposal.command()
            && let Some(peer::command::Request::Txn(txn)) = &command.request
        {
            E::Runtime::timeout(time_left, self.commit_chosen_branch(command.operation, txn)).await
        } else {
            E::Runtime::timeout(time_left, self.commit(proposal.clone())).await
        };

        // A timeout is indeterminate: the entry may be in the log, and may still commit.
        written.unwrap_or(AttemptOutcome::Failed(ApiError::timed_out()))
    }

    /// Returns true if a planted defect acknowledges writes that are not committed.
    fn acknowledges_early(&self) -> bool {
        self.has_planted_defect(Defect::AckBeforeQuorum)
            || self.has_planted_defect(Defect::RemovedNodeStillCounted) && self.has_quorum_counting_removed()
    }

    /// Planted defect `removed-node-still-counted`: returns whether this member and the removed ones would make a
    /// majority of the voters.
    fn has_quorum_counting_removed(&self) -> bool {
        let metrics = self.raft().metrics();
        let voters = metrics.borrow_watched().membership_config.voter_ids().count();
        let removed = self.inner.machine.count_removed();
        removed > 0 && 1 + removed > voters / 2
    }

    /// Proposes a command and waits until it is applied.
    async fn commit(&self, proposal: Proposal) -> AttemptOutcome {
        match self.raft().client_write(proposal).await {
            Ok(response) => {
                let reply = response.data.0;
                let term = response.log_id.leader_id.term;
                // If the command granted a client's lease, its TTL starts now.
                self.start_lease(term, &reply);
                AttemptOutcome::Applied(Applied {
                    reply,
                    term: Term(term),
                    index: LogIndex(response.log_id.index),
                })
            }
            Err(error) => classify_raft_error(error),
        }
    }

    /// Planted defect `txn-not-atomic`: evaluates the conditions against the current state, and proposes only the
    /// chosen branch.
    async fn commit_chosen_branch(&self, operation: u64, txn: &TxnRequest) -> AttemptOutcome {
        let holds = self.inner.machine.with_state(|kv| kv.conditions_hold(txn));
        let chosen = if holds { &txn.success } else { &txn.failure };
        let branch = TxnRequest {
            success: chosen.clone(),
            ..TxnRequest::default()
        };
        let command = peer::Command {
            operation,
            request: Some(peer::command::Request::Txn(branch)),
            ..peer::Command::default()
        };

        let mut attempt = self.commit(Proposal::new(&command)).await;
        if let AttemptOutcome::Applied(Applied { reply, .. }) = &mut attempt
            && let Some(command_reply::Response::Txn(response)) = &mut reply.response
        {
            response.succeeded = holds;
        }
        attempt
    }

    /// Planted defect `ack-before-quorum`: answers once this member's log holds the entry durably, as if that committed
    /// it. The response is what applying the entry will return if nothing in the log is lost.
    async fn acknowledge_before_quorum(&self, proposal: &Proposal) -> AttemptOutcome {
        let from = self.inner.log.next_index();
        let node = self.clone();
        let own = proposal.clone();
        let committed = E::Runtime::spawn(async move { node.commit(own).await });
        match E::Runtime::select2(committed, self.predict_reply(proposal, from)).await {
            Select2::First(Ok(attempt)) => attempt,
            Select2::First(Err(_)) => AttemptOutcome::Failed(ApiError::stopped()),
            Select2::Second(applied) => {
                self.note_acknowledged(applied.term, applied.index);
                AttemptOutcome::Applied(applied)
            }
        }
    }

    /// Waits until this member's log holds `proposal` durably, at `from` or later, and predicts its reply from a copy
    /// of the applied state and the entries not applied yet. Never returns if the entry was applied meanwhile or is no
    /// longer in the log: consensus knows the response then.
    async fn predict_reply(&self, proposal: &Proposal, from: u64) -> Applied {
        let log = &self.inner.log;
        loop {
            let next = log.durable_progress().get();
            match log.position_of(proposal, from) {
                Some(position) if position.index.0 < next => {
                    let Some(reply) = self.reply_at(position) else { break };
                    return Applied {
                        reply,
                        term: position.term,
                        index: position.index,
                    };
                }
                _ if log.durable_progress().wait_until_at_least(next + 1).await.is_ok() => {}
                _ => break,
            }
        }
        std::future::pending().await
    }

    /// Returns the reply to the last entry up to `position`, computed on a copy of the state.
    fn reply_at(&self, position: Position) -> Option<peer::CommandReply> {
        let (mut kv, next) = self.inner.machine.clone_state();
        let mut last = None;
        for payload in self.inner.log.payloads(next, position)? {
            last = match payload {
                Payload::Normal(proposal) => Some(kv.apply(&proposal.command().ok()?)),
                Payload::Blank | Payload::Membership(_) => None,
            };
        }
        last
    }

    /// Forwards a command to the leader, once: a call without a response may have been executed. Only a command that
    /// was certainly not executed is tried again.
    async fn forward_to_leader(
        &self,
        leader: MemberId,
        context: Context,
        proposal: &Proposal,
        deadline: Duration,
    ) -> AttemptOutcome {
        let time_left = deadline.saturating_sub(self.now());
        // A command is forwarded only once, so members with stale views of the leader cannot pass it in a loop.
        if context.forwarded {
            return AttemptOutcome::NotAppended;
        }
        if time_left.is_zero() {
            return AttemptOutcome::Failed(ApiError::timed_out());
        }

        let forwarded = ForwardedCommand {
            operation: context.operation,
            within_ms: u64::try_from(time_left.as_millis()).unwrap_or(u64::MAX),
            command: proposal.clone(),
        };
        points::maybe_crash_or_delay(self.env(), points::WRITE_BEFORE_FORWARD).await;

        let call_timeout = if self.has_planted_defect(Defect::ForwardTwice) {
            time_left.min(self.inner.settings.election)
        } else {
            time_left
        };

        let term = self.term();
        let response = self
            .boundary()
            .call(leader, wire::PROPOSE, wire::encode(&forwarded), call_timeout)
            .await;

        // A refused call was certainly not executed. A call that timed out may have been.
        let bytes = match response {
            Ok(bytes) => bytes,
            Err(CallError::Refused(_)) => return self.wait_for_next_leader(leader, term, deadline).await,
            Err(CallError::TimedOut(_)) => return self.outcome_without_response(),
        };

        match wire::decode(wire::PROPOSE, &bytes) {
            Ok(ProposeResponse::Applied { reply, term, index }) => match self.decode_reply(reply).await {
                Ok(reply) => AttemptOutcome::Applied(Applied {
                    reply,
                    term: Term(term),
                    index: LogIndex(index),
                }),
                Err(error) => malformed_response(&error),
            },
            Ok(ProposeResponse::NotAppended) => AttemptOutcome::NotAppended,
            Ok(ProposeResponse::Failed { code, text }) => {
                AttemptOutcome::Failed(ApiError::new(Code::from_number(code), text))
            }
            Err(error) => malformed_response(&error),
        }
    }

    async fn decode_reply(&self, reply: Bytes) -> Result<peer::CommandReply, prost::DecodeError> {
        if reply.len() < LARGE_BYTES {
            return peer::CommandReply::decode(reply);
        }
        self.env().offload(move || peer::CommandReply::decode(reply)).await
    }

    /// Returns the outcome of a command that was sent to the leader and not answered: it may have been executed.
    fn outcome_without_response(&self) -> AttemptOutcome {
        if self.has_planted_defect(Defect::ForwardTwice) {
            return AttemptOutcome::NotAppended;
        }
        if self.has_planted_defect(Defect::TimeoutReportedAsFailure) {
            return AttemptOutcome::Failed(ApiError::too_many_requests());
        }
        AttemptOutcome::Failed(ApiError::timed_out())
    }

    /// Waits until a new leader is known, or the one that could not be reached in `term` is worth another attempt: the
    /// connection to it may only have been slow to return after a restart. The command was not executed, so it may be sent
    /// again.
    ///
    /// etcd drops such a message, and the request waits until it times out. The errors are etcd's.
    async fn wait_for_next_leader(&self, leader: MemberId, term: u64, deadline: Duration) -> AttemptOutcome {
        let heartbeat = self.inner.settings.heartbeat;
        let retry_times = self.now() + heartbeat..deadline.saturating_sub(2 * heartbeat);
        while self.pause_before_retry(deadline).await {
            let is_new = self.leader().is_some_and(|next| next != leader || self.term() > term);
            if is_new || self.leader() == Some(leader) && retry_times.contains(&self.now()) {
                return AttemptOutcome::NotAppended;
            }
        }

        AttemptOutcome::Failed(if self.leader() == Some(leader) {
            ApiError::timed_out_connection_lost()
        } else {
            ApiError::timed_out_leader_failed()
        })
    }
}

/// Returns true for the commands that the planted defect `ack-before-quorum` concerns.
fn is_put_or_delete(command: &peer::Command) -> bool {
    use peer::command::Request;
    matches!(command.request, Some(Request::Put(_) | Request::DeleteRange(_)))
}

/// The leader's response cannot be decoded; the command may have been executed.
fn malformed_response(error: &dyn std::fmt::Display) -> AttemptOutcome {
    AttemptOutcome::Failed(ApiError::new(
        Code::Unknown,
        format!("the leader's answer is malformed: {error}"),
    ))
}

/// Translates an error of openraft, which tells whether the command was appended (openraft, `ClientWriteError`).
fn classify_raft_error<E: Env>(error: RaftError<Types<E>, ClientWriteError<Types<E>>>) -> AttemptOutcome {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(_)) => AttemptOutcome::NotAppended,
        RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) => {
            AttemptOutcome::Failed(ApiError::leader_changed())
        }
        RaftError::APIError(error) => AttemptOutcome::Failed(ApiError::new(Code::Internal, error.to_string())),
        RaftError::Fatal(_) => AttemptOutcome::Failed(ApiError::stopped()),
    }
}

/// Returns the revision of a successful reply.
fn acknowledged_revision(reply: &peer::CommandReply) -> Option<Revision> {
    let header = match reply.response.as_ref()? {
        command_reply::Response::Error(_) => return None,
        command_reply::Response::Put(put) => &put.header,
        command_reply::Response::DeleteRange(delete) => &delete.header,
        command_reply::Response::Txn(txn) => &txn.header,
        command_reply::Response::Compact(compact) => &compact.header,
        command_reply::Response::LeaseGrant(grant) => &grant.header,
        command_reply::Response::LeaseRevoke(revoke) => &revoke.header,
        command_reply::Response::Auth(changed) => &changed.header,
        command_reply::Response::Alarm(alarm) => &alarm.header,
    };
    let revision = |header: &ResponseHeader| Revision(header.revision);
    Some(header.as_ref().map(revision).unwrap_or_default())
}
