//! Expiry of leases.
//!
//! The state machine has no clock, so the leader keeps the [deadlines](super::deadlines), by its own monotonic clock. The
//! time of a lease starts when the leader that granted it has applied the grant. A new leader continues from the
//! [countdowns](crate::consensus::storage::countdowns) in the log. A lease whose deadline has passed is revoked by a log
//! entry. The leader proposes that entry itself and never forwards it. So a member that was paused while another one
//! became leader revokes nothing: its entry is never committed.
//!
//! A renewal takes effect once a quorum has confirmed the leader, and counts from the time of the request. If the
//! lease may have a countdown, a tick must stop that first. So no lease ends before a deadline that any leader promised.
//!
//! Source: etcd, `server/lease/lessor.go`; etcd's issue 15247 shows what happens if these entries are forwarded.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::lock::Mutex as AsyncMutex;
use openraft::ServerState;
use openraft_rt::{AsyncRuntime, WatchReceiver as _};
use serde::{Deserialize, Serialize};
use tribunal_env::Env;
use tribunal_proto::etcdserverpb::LeaseRevokeRequest;
use tribunal_proto::peer::{Command, CommandReply, LeaseTick, command, command_reply};

use super::deadlines::{LeaderDeadlines, ttl_to_duration};
use crate::auth::Caller;
use crate::consensus::node::Node;
use crate::consensus::storage::countdowns::Countdowns;
use crate::consensus::types::Proposal;
use crate::consensus::wire::{self, ProposeResponse};
use crate::defect::Defect;
use crate::kv::Kv;
use crate::service::{ApiError, Consensus as _, Context};

/// Interval at which the leader looks for deadlines that have passed.
const PERIOD: Duration = Duration::from_millis(250);

/// Number of revocations that are proposed together, and so share their syncs. A client's write waits behind them.
const REVOCATIONS_MAX: usize = 1_000;

/// The lease deadlines that a leader keeps.
#[derive(Debug, Default)]
pub(in crate::consensus) struct LeaseDeadlines {
    /// `None` unless this member leads and has applied an entry of its term.
    current: Mutex<Option<LeaderDeadlines>>,
    /// Held from the creation of a tick to its commit, so that the log has the ticks in the order of their creation.
    ticking: AsyncMutex<()>,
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
    fn lock(&self) -> MutexGuard<'_, Option<LeaderDeadlines>> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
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
        let term = barrier.term.0;
        if self.inner.machine.with_state(|kv| kv.lease_ttl(id)).is_none() {
            return LeaseResponse::Unknown;
        }

        // There are no deadlines of that term if another member leads, and keeps its own.
        let answered = self.with_deadlines(term, |deadlines, kv, countdowns| {
            let ttl = kv.lease_ttl(id)?;
            // Counted from the request's arrival, which is after the client started its own timer.
            let lease = deadlines.deadline(id, countdowns, received + ttl_to_duration(ttl));
            match question {
                // The revocation may already be in the log, so a renewal could promise time that the lease does not have.
                LeaseQuery::Renew(_) if lease.is_over => None,
                LeaseQuery::Renew(_) => {
                    lease.renew(received, ttl_to_duration(ttl));
                    Some((ttl, deadlines.request_countdown_stop(id)))
                }
                LeaseQuery::TimeLeft(_) => {
                    let left = lease.at.saturating_sub(received);
                    Some((i64::try_from(left.as_secs()).unwrap_or(i64::MAX).min(ttl), false))
                }
            }
        });
        let Some((seconds, needs_tick)) = answered.flatten() else {
            return LeaseResponse::Later;
        };

        if needs_tick {
            let time_left = deadline.saturating_sub(self.now());
            let stopped = E::Runtime::timeout(time_left, Box::pin(self.stop_countdown(term, id))).await;
            if !matches!(stopped, Ok(true)) {
                return LeaseResponse::Later;
            }
        }
        LeaseResponse::Seconds(seconds)
    }

    /// Returns true once the log has no countdown of a renewed lease. Renewals that wait together share one tick.
    async fn stop_countdown(&self, term: u64, id: i64) -> bool {
        let _ticking = self.inner.deadlines.ticking.lock().await;
        let tick = self.with_deadlines(term, |deadlines, _, _| {
            deadlines.request_countdown_stop(id).then(|| deadlines.tick(self.now()))
        });
        match tick {
            Some(Some(tick)) => self.commit_tick(tick).await,
            Some(None) => true,
            None => false,
        }
    }

    /// Records the time of leases and revokes the expired ones, for as long as the member runs.
    pub(in crate::consensus) async fn expire_leases(&self) {
        let mut leading = None;
        loop {
            self.pause_between_lease_rounds(leading).await;
            leading = self.leader_term();
            let Some(term) = leading else {
                // A leader that is about to apply its first entry may already have started the time of a lease.
                if self.raft().metrics().borrow_watched().state != ServerState::Leader {
                    *self.inner.deadlines.lock() = None;
                }
                continue;
            };

            self.take_over_leases(term);
            self.commit_due_tick(term).await;

            let expired = self.with_deadlines(term, |deadlines, _, _| deadlines.take_expired(self.now()));
            for batch in expired.unwrap_or_default().chunks(REVOCATIONS_MAX) {
                // The deadlines mean nothing in a later term.
                if self.leader_term() != Some(term) {
                    break;
                }
                // If one is not committed, the next round or the next leader tries again.
                let revoke = |id: &i64| self.propose_own(command::Request::LeaseRevoke(LeaseRevokeRequest { id: *id }));
                join_all(batch.iter().map(revoke)).await;
            }
        }
    }

    /// Waits for [`PERIOD`], or until this member leads another term than `leading`. A term that ends before its first
    /// tick gives every lease its full time again.
    async fn pause_between_lease_rounds(&self, leading: Option<u64>) {
        if self.inner.machine.with_state(|kv| kv.leases().next().is_none()) {
            return E::Runtime::sleep(PERIOD).await;
        }

        let mut roles = self.inner.server_changes.clone();
        let mut metrics = self.raft().metrics();
        let takes_over = async {
            loop {
                let is_elected = {
                    let role = roles.borrow_and_update();
                    role.state == ServerState::Leader && Some(role.vote.leader_id.term) != leading
                };
                drop(metrics.borrow_and_update());
                if is_elected && self.leader_term().is_some_and(|term| Some(term) != leading) {
                    return;
                }

                // The full metrics change with every entry, so they are watched only until the first one is applied.
                let changed = if is_elected {
                    metrics.changed().await
                } else {
                    roles.changed().await
                };
                if changed.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        };
        let _ = E::Runtime::timeout(PERIOD, takes_over).await;
    }

    async fn commit_due_tick(&self, term: u64) {
        let _ticking = self.inner.deadlines.ticking.lock().await;
        let tick = self.with_deadlines(term, |deadlines, kv, countdowns| {
            let now = self.now();
            deadlines.refresh(kv, countdowns, now);
            deadlines.due_tick(countdowns, now)
        });
        if let Some(tick) = tick.flatten() {
            self.commit_tick(tick).await;
        }
    }

    /// Returns true if the tick has taken effect.
    async fn commit_tick(&self, tick: LeaseTick) -> bool {
        let term = tick.term;
        let renewed = tick.renewed.clone();
        let response = self.propose_own(command::Request::LeaseTick(tick)).await;

        let is_committed = matches!(response, ProposeResponse::Applied { term: logged, .. } if logged == term);
        if is_committed {
            self.with_deadlines(term, |deadlines, _, _| deadlines.on_tick_committed(&renewed));
        }
        is_committed
    }

    /// Proposes a command of the leader's own, which is never forwarded.
    async fn propose_own(&self, request: command::Request) -> ProposeResponse {
        let command = Command {
            operation: 0,
            request: Some(request),
            caller: Caller::Member.number(),
        };
        let context = Context {
            forwarded: true,
            ..Context::default()
        };
        self.propose_for_peer(context, Proposal::new(&command)).await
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
        self.take_over_leases(term);
        self.with_deadlines(term, |deadlines, kv, countdowns| {
            // The lease may have been revoked and granted again since, so the state has its time to live.
            if let Some(ttl) = kv.lease_ttl(granted.id) {
                let whole = self.now() + ttl_to_duration(ttl);
                // If the takeover came after the grant, it has added the time for finding a new leader.
                deadlines.deadline(granted.id, countdowns, whole).at = whole;
            }
        });
    }

    /// Creates the deadlines of a term that this member leads, unless they exist.
    fn take_over_leases(&self, term: u64) {
        let mut current = self.inner.deadlines.lock();
        if current.as_ref().is_some_and(|deadlines| deadlines.term >= term) {
            return;
        }

        let election = self.inner.settings.election;
        let inherit =
            |kv: &Kv, countdowns: &Countdowns| LeaderDeadlines::inherit(term, kv, countdowns, self.now(), election);
        let deadlines = current.insert(self.inner.machine.with_leases(inherit));
        if self.has_planted_defect(Defect::NewLeaderEndsLeases) {
            deadlines.end_all(self.now());
        }
    }

    /// Runs `work` on the deadlines of `term` and the applied state. Returns `None` if this member does not keep them.
    fn with_deadlines<R>(
        &self,
        term: u64,
        work: impl FnOnce(&mut LeaderDeadlines, &Kv, &Countdowns) -> R,
    ) -> Option<R> {
        let mut current = self.inner.deadlines.lock();
        let deadlines = current.as_mut().filter(|deadlines| deadlines.term == term)?;
        Some(
            self.inner
                .machine
                .with_leases(|kv, countdowns| work(deadlines, kv, countdowns)),
        )
    }
}
