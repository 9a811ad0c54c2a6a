//! Linearizable reads: ReadIndex on the leader, the leader's index on a follower.
//!
//! A member's state may be stale, and a leader may have been deposed without knowing it. So the leader notes its commit
//! index, the *read index*, and then confirms with a quorum that it still leads. Every write that was acknowledged
//! before the read began is at or below that index. Any member that has applied it can serve the read.
//!
//! ```text
//! client -> n2   get x                  n2 has applied entry 7
//! n2 -> n1       request a read index   n1 has committed entry 9
//! n1 -> n2, n3   heartbeat              a quorum confirms that n1 leads
//! n1 -> n2       read index 9           n2 waits until it has applied entry 9, then reads x
//! ```
//!
//! Source: Ongaro, "Consensus: bridging theory and practice", §6.4.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use openraft::errors::RaftError;
use openraft::{LinearizerOption, ReadPolicy, ServerState};
use openraft_rt::{AsyncRuntime, Instant as _, WatchReceiver as _};
use tribunal_env::{CallError, Env, Method};
use tribunal_history::{Evidence, LogIndex, MemberId, Term};

use crate::consensus::node::Node;
use crate::consensus::peer::hedge::send_hedged;
use crate::consensus::storage::log::to_log_id;
use crate::consensus::wire::{self, ReadIndexResponse};
use crate::defect::Defect;
use crate::points;
use crate::service::{ApiError, Barrier, Context};

/// The linearizable reads of one incarnation of a node.
#[derive(Debug, Default)]
pub(in crate::consensus) struct PendingReads {
    begun: AtomicU64,
    waiting: AtomicU64,
}

/// A read that waits for an index.
struct PendingReadGuard<'a> {
    /// The ID that links this read's evidence events. It has no role in the protocol.
    number: u64,
    reads: &'a PendingReads,
}

impl PendingReads {
    /// Returns true if a read is waiting. Evidence that this node is confirmed as the leader is useful only then.
    pub(in crate::consensus) fn are_waiting(&self) -> bool {
        self.waiting.load(Ordering::Relaxed) > 0
    }

    fn begin(&self) -> PendingReadGuard<'_> {
        self.waiting.fetch_add(1, Ordering::Relaxed);
        PendingReadGuard {
            number: 1 + self.begun.fetch_add(1, Ordering::Relaxed),
            reads: self,
        }
    }
}

impl Drop for PendingReadGuard<'_> {
    fn drop(&mut self) {
        self.reads.waiting.fetch_sub(1, Ordering::Relaxed);
    }
}

impl<E: Env> Node<E> {
    /// Waits until everything that was acknowledged before this call is applied here.
    ///
    /// The request has no side effects, so it is repeated until the deadline.
    pub(in crate::consensus) async fn await_read_barrier(&self, context: Context) -> Result<Barrier, ApiError> {
        let deadline = self.deadline(context);
        let mut barrier = self.apply_up_to_read_index(deadline).await?;

        // A member that was added as a voter is not ready while it would still reject writes.
        while !self.inner.has_caught_up.load(Ordering::Acquire) && self.awaits_promotion() {
            if !self.pause_before_retry(deadline).await {
                return Err(ApiError::timed_out());
            }
            barrier = Box::pin(self.apply_up_to_read_index(deadline)).await?;
        }
        self.inner.has_caught_up.store(true, Ordering::Release);
        Ok(barrier)
    }

    async fn apply_up_to_read_index(&self, deadline: Duration) -> Result<Barrier, ApiError> {
        let read = self.begin_read();

        // Get a read index from the leader.
        let barrier = loop {
            let response = match self.leader() {
                Some(leader) if leader == self.id() => self.read_index(read.number, deadline).await,
                Some(_) if self.has_planted_defect(Defect::FollowerServesLinearizableRead) => self.local_read_index(),
                Some(leader) => self.request_read_index(leader, deadline).await,
                None => ReadIndexResponse::NotLeader,
            };

            match response {
                ReadIndexResponse::At { term, index } => {
                    break Barrier {
                        term: Term(term),
                        index: LogIndex(index),
                        read: read.number,
                    };
                }
                ReadIndexResponse::Stopped => return Err(ApiError::stopped()),
                // `NotLeader` also covers a missing quorum, a timeout and a failed call to the leader.
                ReadIndexResponse::NotLeader if self.pause_before_retry(deadline).await => {}
                ReadIndexResponse::NotLeader => {
                    self.inner.metrics.read_index_failed();
                    return Err(if self.inner.contact.has_leader() {
                        ApiError::timed_out()
                    } else {
                        ApiError::no_leader()
                    });
                }
            }
        };
        points::maybe_crash_or_delay(self.env(), points::READ_AFTER_CONFIRMATION).await;

        // Wait until the local state has caught up with that index.
        if self.has_planted_defect(Defect::ReadBeforeApply) {
            return Ok(barrier);
        }

        self.wait_until_applied(barrier.index, deadline).await?;
        self.verify_barrier(barrier)
    }

    /// Checks that the entry applied at the read index is the leader's. If it is not, the logs have diverged and this
    /// member stops. Skipped with planted defects, which may report a wrong term.
    fn verify_barrier(&self, barrier: Barrier) -> Result<Barrier, ApiError> {
        if self.inner.settings.defects.is_empty() {
            let agreed = self.check_committed_entries(barrier.term, [to_log_id(barrier.term, barrier.index)]);
            agreed.map_err(|_| ApiError::stopped())?;
        }
        Ok(barrier)
    }

    /// Answers a follower's request for a read index.
    pub(in crate::consensus) async fn read_index_for_peer(&self, within_ms: u64) -> ReadIndexResponse {
        let read = self.begin_read();
        self.read_index(read.number, self.now() + Duration::from_millis(within_ms))
            .await
    }

    fn begin_read(&self) -> PendingReadGuard<'_> {
        let read = self.inner.reads.begin();
        self.env().record(Evidence::ReadBegun { read: read.number });
        read
    }

    /// Returns the index that a read must wait for, as the leader, and records evidence of it.
    async fn read_index(&self, read: u64, deadline: Duration) -> ReadIndexResponse {
        // Only a planted defect relies on a leader lease. A correct leader always confirms with a quorum.
        let by_lease = if self.has_planted_defect(Defect::LeaseRead) {
            self.read_index_by_lease()
        } else {
            None
        };
        let lease = by_lease.is_some();
        let response = match by_lease {
            Some(response) => response,
            None => self.confirm_read_index(deadline).await,
        };

        if let ReadIndexResponse::At { term, index } = response {
            self.env().record(Evidence::ReadIndex {
                read,
                term: Term(term),
                index: LogIndex(index),
                lease,
            });
        }
        response
    }

    /// Confirms with a quorum that this member leads, and returns the index that a read must wait for: the commit index
    /// when the confirmation began, or the leader's first entry if that is later.
    async fn confirm_read_index(&self, deadline: Duration) -> ReadIndexResponse {
        if self.has_resumed_leadership() {
            return self.local_read_index();
        }
        if self.has_planted_defect(Defect::ReadWithoutQuorum)
            && let Some(response) = self.read_index_without_quorum()
        {
            return response;
        }

        let time_left = deadline.saturating_sub(self.now());
        // By default openraft gives up after an election timeout, and the next attempt would start over.
        let option = LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(time_left);
        let confirmed = E::Runtime::timeout(time_left, self.raft().get_read_linearizer(option)).await;

        match confirmed {
            Ok(Ok(linearizer)) => {
                let read = linearizer.read_log_id();
                let term = read.committed_leader_id().term;
                let mut index = read.index();
                if (self.has_planted_defect(Defect::AckBeforeQuorum)
                    || self.has_planted_defect(Defect::RemovedNodeStillCounted))
                    && let Some(acknowledged) = self.last_acknowledged_in_term(Term(term))
                {
                    // This defect treats an acknowledged entry as committed.
                    index = index.max(acknowledged.0);
                }
                ReadIndexResponse::At { term, index }
            }
            Ok(Err(RaftError::Fatal(_))) => ReadIndexResponse::Stopped,
            Ok(Err(RaftError::APIError(_))) | Err(_) => ReadIndexResponse::NotLeader,
        }
    }

    /// Planted defect `read-without-quorum`: a node that believes it leads returns its applied index.
    fn read_index_without_quorum(&self) -> Option<ReadIndexResponse> {
        let metrics = self.raft().metrics();
        let metrics = metrics.borrow_watched();
        let index = self.inner.machine.applied_progress().get().checked_sub(1)?;
        (metrics.state == ServerState::Leader).then_some(ReadIndexResponse::At {
            term: metrics.current_term,
            index,
        })
    }

    /// Planted defects `follower-serves-linearizable-read` and `leader-restore`: returns this member's own applied index.
    fn local_read_index(&self) -> ReadIndexResponse {
        match self.inner.machine.applied_progress().get().checked_sub(1) {
            Some(index) => ReadIndexResponse::At {
                term: self.raft().metrics().borrow_watched().current_term,
                index,
            },
            None => ReadIndexResponse::NotLeader,
        }
    }

    /// Planted defect `lease-read`: returns the applied index if this member leads, has applied an entry of its own
    /// term, and heard from a quorum less than one and a half election timeouts ago by its own clock.
    fn read_index_by_lease(&self) -> Option<ReadIndexResponse> {
        let metrics = self.raft().metrics();
        let metrics = metrics.borrow_watched();
        let heard = metrics.last_quorum_acked.as_ref()?.into_inner();
        let leads = metrics.state == ServerState::Leader
            && metrics
                .last_applied
                .is_some_and(|last| last.leader_id.term == metrics.current_term);
        let holds = <E::Runtime as AsyncRuntime>::Instant::now() < heard + self.inner.settings.election * 3 / 2;
        let index = self.inner.machine.applied_progress().get().checked_sub(1)?;
        (leads && holds).then_some(ReadIndexResponse::At {
            term: metrics.current_term,
            index,
        })
    }

    async fn request_read_index(&self, leader: MemberId, deadline: Duration) -> ReadIndexResponse {
        let time_left = deadline.saturating_sub(self.now());
        let body = wire::encode(&u64::try_from(time_left.as_millis()).unwrap_or(u64::MAX));
        match self.call_leader(leader, wire::READ_INDEX, body, deadline).await {
            // A leader that stops is replaced, so the request is repeated.
            Ok(bytes) => match wire::decode(wire::READ_INDEX, &bytes) {
                Ok(ReadIndexResponse::Stopped) | Err(_) => ReadIndexResponse::NotLeader,
                Ok(response) => response,
            },
            Err(_) => ReadIndexResponse::NotLeader,
        }
    }

    /// Sends the leader a request that is safe to repeat. Gives up at the deadline, or when another member leads.
    pub(in crate::consensus) async fn call_leader(
        &self,
        leader: MemberId,
        method: Method,
        body: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, CallError> {
        let send = || {
            self.boundary()
                .call(leader, method, body.clone(), deadline.saturating_sub(self.now()))
        };
        let still_leads = || self.leader() == Some(leader);
        send_hedged::<E::Runtime, _>(self.inner.settings.election, still_leads, send).await
    }
}
