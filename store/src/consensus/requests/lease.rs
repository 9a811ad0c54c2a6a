//! Expiry of leases.
//!
//! The state machine has no clock, so the leader keeps the deadlines, by its own monotonic clock. The time of a lease
//! starts when the leader that granted it has applied the grant. A new leader gives every existing lease its full time
//! again plus an election timeout, so no lease ends before a deadline that an earlier leader promised. A lease whose
//! deadline has passed is revoked by a log entry. The leader proposes that entry itself and never forwards it. So a
//! member that was paused while another one became leader revokes nothing: its entry is never committed.
//!
//! A renewal takes effect once a quorum has confirmed the leader, and counts from the time of the request.
//!
//! Source: etcd, `server/lease/lessor.go`; etcd's issue 15247 shows what happens if these entries are forwarded.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use openraft::ServerState;
use openraft_rt::{AsyncRuntime, WatchReceiver as _};
use serde::{Deserialize, Serialize};
use tribunal_env::Env;
use tribunal_proto::etcdserverpb::LeaseRevokeRequest;
use tribunal_proto::peer::{Command, CommandReply, command, command_reply};

use crate::auth::Caller;
use crate::consensus::node::Node;
use crate::consensus::types::Proposal;
use crate::consensus::wire;
use crate::defect::Defect;
use crate::service::{ApiError, Consensus as _, Context};

/// Interval at which the leader looks for deadlines that have passed.
const PERIOD: Duration = Duration::from_millis(250);

/// Number of revocations that are proposed together, and so share their syncs. A client's write waits behind them.
const REVOCATIONS_MAX: usize = 1_000;

/// The lease deadlines that a leader keeps.
#[derive(Debug, Default)]
pub(in crate::consensus) struct LeaseDeadlines(Mutex<LeaderDeadlines>);

#[derive(Debug, Default)]
struct LeaderDeadlines {
    /// The term in which this member leads and has applied an entry; `None` while it does not.
    term: Option<u64>,
    deadlines: BTreeMap<i64, Deadline>,
}

#[derive(Clone, Copy, Debug)]
struct Deadline {
    at: Duration,
    /// True once the revocation is under way. A renewal must not succeed any more.
    is_over: bool,
}

/// A question about a lease, for the leader.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(in crate::consensus) enum LeaseQuery {
    /// Renews a lease for its full time.
    Renew(i64),
    /// Asks for the remaining time.
    TimeLeft(i64),
}

/// The leader's response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::consensus) enum LeaseResponse {
    Seconds(i64),
    /// The lease does not exist.
    Unknown,
    /// This member does not lead, has no quorum, or the lease is about to end.
    Later,
}

impl LeaseDeadlines {
    fn lock(&self) -> MutexGuard<'_, LeaderDeadlines> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<E: Env> Node<E> {
    /// Asks the leader about a lease, until there is a response or the deadline has passed. Returns `None` if the lease
    /// does not exist.
    pub(in crate::consensus) async fn query_lease(
        &self,
        context: Context,
        question: LeaseQuery,
    ) -> Result<Option<i64>, ApiError> {
        let deadline = self.deadline(context);
        loop {
            let leader = self.leader();
            let answer = match leader {
                Some(leader) if leader == self.id() => self.handle_lease_query(question, deadline).await,
                Some(leader) => {
                    let body = wire::encode(&question);
                    match self.call_leader(leader, wire::LEASE, body, deadline).await {
                        Ok(bytes) => wire::decode(wire::LEASE, &bytes).unwrap_or(LeaseResponse::Later),
                        Err(_) => LeaseResponse::Later,
                    }
                }
                None => LeaseResponse::Later,
            };
            match answer {
                LeaseResponse::Seconds(seconds) => return Ok(Some(seconds)),
                LeaseResponse::Unknown => return Ok(None),
                LeaseResponse::Later if self.pause_before_retry(deadline).await => {}
                LeaseResponse::Later if leader.is_none() => return Err(ApiError::no_leader()),
                LeaseResponse::Later => return Err(ApiError::timed_out()),
            }
        }
    }

    /// Answers a question as the leader.
    pub(in crate::consensus) async fn handle_lease_query(
        &self,
        question: LeaseQuery,
        deadline: Duration,
    ) -> LeaseResponse {
        let received = self.now();
        let context = Context {
            deadline: Some(deadline),
            forwarded: true,
            ..Context::default()
        };
        // Confirms that this member still leads, and that it has applied every earlier grant and revocation.
        let Ok(barrier) = self.read_barrier(context).await else {
            return LeaseResponse::Later;
        };
        let (LeaseQuery::Renew(id) | LeaseQuery::TimeLeft(id)) = question;
        let Some(ttl) = self.inner.machine.with_state(|kv| kv.lease_ttl(id)) else {
            return LeaseResponse::Unknown;
        };
        let mut kept = self.inner.deadlines.lock();
        // Otherwise another member leads, and keeps its own deadlines.
        if kept.term != Some(barrier.term.0) {
            return LeaseResponse::Later;
        }
        // Counted from the request's arrival, which is after the client started its own timer.
        let whole = received + ttl_to_duration(ttl);
        let lease = kept.deadlines.entry(id).or_insert(Deadline {
            at: whole,
            is_over: false,
        });
        match question {
            // The revocation may already be in the log, so a renewal could promise time that the lease does not have.
            LeaseQuery::Renew(_) if lease.is_over => LeaseResponse::Later,
            LeaseQuery::Renew(_) => {
                lease.at = lease.at.max(whole);
                LeaseResponse::Seconds(ttl)
            }
            LeaseQuery::TimeLeft(_) => {
                let left = lease.at.saturating_sub(received);
                LeaseResponse::Seconds(i64::try_from(left.as_secs()).unwrap_or(i64::MAX).min(ttl))
            }
        }
    }

    /// Revokes expired leases, for as long as the member runs.
    pub(in crate::consensus) async fn expire_leases(self) {
        loop {
            E::Runtime::sleep(PERIOD).await;
            let Some(term) = self.leader_term() else {
                // A leader that is about to apply its first entry may already have started the time of a lease.
                if self.raft().metrics().borrow_watched().state != ServerState::Leader {
                    *self.inner.deadlines.lock() = LeaderDeadlines::default();
                }
                continue;
            };
            for batch in self.expired_leases(term).chunks(REVOCATIONS_MAX) {
                join_all(batch.iter().map(|id| self.revoke_expired(*id))).await;
                if self.leader_term() != Some(term) {
                    break;
                }
            }
        }
    }

    async fn revoke_expired(&self, id: i64) {
        let command = Command {
            operation: 0,
            request: Some(command::Request::LeaseRevoke(LeaseRevokeRequest { id })),
            caller: Caller::Member.number(),
        };
        let context = Context {
            forwarded: true,
            ..Context::default()
        };
        // If it is not committed, the next round or the next leader tries again.
        let _ = self.propose_for_peer(context, Proposal::new(&command)).await;
    }

    /// Returns the term in which this member leads, once it has applied an entry of that term and so every earlier one.
    fn leader_term(&self) -> Option<u64> {
        let metrics = self.raft().metrics();
        let metrics = metrics.borrow_watched();
        let applied = metrics.last_applied.map(|last| last.leader_id.term);
        (metrics.state == ServerState::Leader && applied == Some(metrics.current_term)).then_some(metrics.current_term)
    }

    /// Starts the time of a lease, if `reply` grants one in this leader's `term`.
    pub(in crate::consensus) fn start_lease(&self, term: u64, reply: &CommandReply) {
        let Some(command_reply::Response::LeaseGrant(granted)) = &reply.response else {
            return;
        };
        let mut kept = self.inner.deadlines.lock();
        let now = self.now();
        if kept.term < Some(term) {
            self.refresh_lease_deadlines(&mut kept, term, now);
        }
        if kept.term == Some(term) {
            let deadline = Deadline {
                at: now + ttl_to_duration(granted.ttl),
                is_over: false,
            };
            kept.deadlines.insert(granted.id, deadline);
        }
    }

    /// Returns the expired leases, as the leader of `term`.
    fn expired_leases(&self, term: u64) -> Vec<i64> {
        let mut kept = self.inner.deadlines.lock();
        let now = self.now();
        self.refresh_lease_deadlines(&mut kept, term, now);
        let overdue = kept.deadlines.iter_mut().filter(|(_, deadline)| deadline.at <= now);
        let overdue = overdue.map(|(id, deadline)| {
            deadline.is_over = true;
            *id
        });
        overdue.collect()
    }

    /// Keeps a deadline for exactly the leases that exist, as the leader of `term`.
    fn refresh_lease_deadlines(&self, kept: &mut LeaderDeadlines, term: u64, now: Duration) {
        let is_new = kept.term != Some(term);
        let forgets = self.has_planted_defect(Defect::NewLeaderEndsLeases);
        // A new leader does not know about earlier renewals, so it extends every lease.
        let more = if !is_new {
            Duration::ZERO
        } else {
            *kept = LeaderDeadlines {
                term: Some(term),
                ..LeaderDeadlines::default()
            };
            self.inner.settings.election
        };
        let before = std::mem::take(&mut kept.deadlines);
        kept.deadlines = self.inner.machine.with_state(|kv| {
            let deadline = |(id, ttl)| {
                let new = || Deadline {
                    at: if is_new && forgets {
                        now
                    } else {
                        now + ttl_to_duration(ttl) + more
                    },
                    is_over: false,
                };
                (id, before.get(&id).copied().unwrap_or_else(new))
            };
            kv.leases().map(deadline).collect()
        });
    }
}

fn ttl_to_duration(ttl: i64) -> Duration {
    Duration::from_secs(u64::try_from(ttl).unwrap_or_default())
}
