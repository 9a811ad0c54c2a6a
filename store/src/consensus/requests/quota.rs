//! The space quota and its alarm, `NOSPACE`.
//!
//! As in etcd, a member rejects a request that would take its database over the quota, and proposes a log entry that
//! raises the alarm. The state machine then rejects all requests that add data. Unlike in etcd, the alarm also ends when
//! a compaction frees space.
//!
//! The quota itself is checked only before a command is proposed, never when it is applied. Members with different
//! quotas therefore cannot diverge over it.
//!
//! The entry cannot be proposed while some member may be too old to apply it
//! ([`crate::consensus::cluster::capability`]). The alarm is then *provisional*: it is kept in memory and announced in
//! a message, as earlier versions do. The first member that knows all members to be recent enough replaces it with the
//! entry.
//!
//! Source: etcd, `server/storage/quota.go` and `server/etcdserver/api/v3rpc/quota.go`.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use serde::{Deserialize, Serialize};
use tribunal_env::Env;
use tribunal_history::MemberId;
use tribunal_proto::etcdserverpb::alarm_request::AlarmAction;
use tribunal_proto::etcdserverpb::request_op::Request as Operation;
use tribunal_proto::etcdserverpb::{AlarmRequest, AlarmType, PutRequest, RequestOp, TxnRequest};
use tribunal_proto::peer::{Command, command::Request};

use crate::auth::Caller;
use crate::consensus::cluster::capability;
use crate::consensus::node::Node;
use crate::consensus::types::Proposal;
use crate::consensus::wire;
use crate::kv::LEASE_BYTES;
use crate::service::{ApiError, Consensus as _, Context};

/// etcd's estimate of what a put stores besides its key and value.
const PUT_BYTES: u64 = 256;

/// A provisional alarm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::consensus) struct ProvisionalAlarm {
    /// The member that raised it.
    member: u64,
    /// The compacted revision at that time.
    compacted: i64,
    /// The alarm ends when a later compaction leaves a database smaller than this.
    fits_below: u64,
}

/// The provisional alarm that this member knows of, if any.
#[derive(Debug, Default)]
pub(in crate::consensus) struct AlarmSlot(Mutex<Option<ProvisionalAlarm>>);

impl AlarmSlot {
    fn lock(&self) -> MutexGuard<'_, Option<ProvisionalAlarm>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<E: Env> Node<E> {
    /// Rejects a command that adds data if it does not fit, or during a provisional alarm.
    ///
    /// A replicated alarm is left to the state machine: this member may not have applied the entry that ends it yet.
    pub(in crate::consensus) async fn check_quota(
        &self,
        command: &Command,
        deadline: Duration,
    ) -> Result<(), ApiError> {
        let cost = command_cost(command);
        let fits_below = self.inner.settings.quota_bytes.saturating_sub(cost);
        let is_allowed = || self.inner.machine.used_bytes() < fits_below && self.provisional_alarm().is_none();
        if cost == 0 || is_allowed() {
            return Ok(());
        }
        // A compaction may have made room that is not freed yet.
        self.reclaim_compacted(self.now()).await;
        if is_allowed() {
            return Ok(());
        }
        let known = self.provisional_alarm();
        let alarm = known.unwrap_or_else(|| ProvisionalAlarm {
            member: self.id().0,
            compacted: self.with_state(|kv| kv.compacted()),
            fits_below,
        });
        if self.all_members_support(&capability::ALARMS) {
            Box::pin(self.replicate_space_alarm(alarm, deadline)).await;
        } else if known.is_none() && self.inner.machine.quota_alarms().is_empty() {
            Box::pin(self.announce_space_alarm(Some(alarm))).await;
        }
        Err(ApiError::no_space())
    }

    /// Returns the member that raised the alarm, while the alarm lasts.
    pub(in crate::consensus) fn space_alarm(&self) -> Option<MemberId> {
        let replicated = self.inner.machine.quota_alarms().first().copied();
        let member = replicated.or_else(|| Some(self.provisional_alarm()?.member));
        member.map(MemberId)
    }

    /// Ends the alarm if the compaction that was just applied has freed space.
    pub(in crate::consensus) async fn end_alarm_after_compaction(&self, used_before: u64, deadline: Duration) {
        if self.inner.machine.used_bytes() < used_before.min(self.inner.settings.quota_bytes) {
            for member in self.inner.machine.quota_alarms() {
                self.propose_space_alarm(AlarmAction::Deactivate, member, deadline)
                    .await;
            }
        }
    }

    /// Handles another member's announcement that a provisional alarm has begun or ended.
    ///
    /// Boxed, because it calls the transport, whose own future may contain the handler's.
    pub(in crate::consensus) fn handle_space_alarm(&self, alarm: Option<ProvisionalAlarm>) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.set_provisional_alarm(alarm);
            if let Some(alarm) = alarm.filter(|_| self.all_members_support(&capability::ALARMS)) {
                self.replicate_space_alarm(alarm, Duration::MAX).await;
            }
        })
    }

    /// Replicates a provisional alarm in the background if every member supports that now. Waiting for the next rejected
    /// request instead would let a restart lose the alarm.
    pub(in crate::consensus) fn promote_provisional_alarm(&self) {
        if let Some(alarm) = self.provisional_alarm()
            && self.all_members_support(&capability::ALARMS)
        {
            let node = self.clone();
            self.spawn(Box::pin(async move {
                node.replicate_space_alarm(alarm, Duration::MAX).await;
            }));
        }
    }

    /// Raises or ends the provisional alarm on all members. One that misses the message still enforces its own quota.
    pub(in crate::consensus) async fn announce_space_alarm(&self, alarm: Option<ProvisionalAlarm>) {
        self.set_provisional_alarm(alarm);
        let within = self.inner.settings.election;
        let others = self.members().into_iter().filter(|member| member.id != self.id());
        join_all(others.map(|member| {
            self.boundary()
                .call(member.id, wire::NO_SPACE, wire::encode(&alarm), within)
        }))
        .await;
    }

    /// Raises the alarm through the log, and withdraws the provisional one.
    async fn replicate_space_alarm(&self, alarm: ProvisionalAlarm, deadline: Duration) {
        let is_raised = self.with_state(|kv| kv.alarms().iter().any(|raised| raised.alarm() == AlarmType::Nospace))
            || self
                .propose_space_alarm(AlarmAction::Activate, alarm.member, deadline)
                .await;
        if is_raised && self.provisional_alarm().is_some() {
            self.announce_space_alarm(None).await;
        }
    }

    /// Proposes a change of the alarm, and returns true if it is known to be committed.
    async fn propose_space_alarm(&self, action: AlarmAction, member_id: u64, deadline: Duration) -> bool {
        let request = AlarmRequest {
            action: action.into(),
            member_id,
            alarm: AlarmType::Nospace.into(),
        };
        let proposal = Proposal::new(&Command {
            operation: 0,
            request: Some(Request::Alarm(request)),
            caller: Caller::Member.number(),
        });
        // The client's own result is already decided, so it should not wait long for this.
        let deadline = deadline.min(self.now() + 2 * self.inner.settings.election);
        match self.replicate(Context::default(), &proposal, deadline).await {
            Ok(_) => true,
            Err(error) => {
                tracing::warn!(
                    action = action.as_str_name(),
                    error = error.text,
                    "cannot replicate alarm NOSPACE"
                );
                false
            }
        }
    }

    fn provisional_alarm(&self) -> Option<ProvisionalAlarm> {
        let alarm = (*self.inner.space_alarm.lock())?;
        if self.with_state(|kv| kv.compacted() > alarm.compacted && kv.used_bytes() < alarm.fits_below) {
            self.set_provisional_alarm(None);
            return None;
        }
        Some(alarm)
    }

    fn set_provisional_alarm(&self, alarm: Option<ProvisionalAlarm>) {
        let before = std::mem::replace(&mut *self.inner.space_alarm.lock(), alarm);
        match (before, alarm) {
            (None, Some(alarm)) => tracing::warn!(
                member = %MemberId(alarm.member),
                "alarm NOSPACE is raised provisionally, until every member is known to support replicated alarms"
            ),
            (Some(_), None) => tracing::info!("the provisional alarm NOSPACE has ended"),
            (None, None) | (Some(_), Some(_)) => {}
        }
    }
}

/// Returns how many bytes a command may add.
fn command_cost(command: &Command) -> u64 {
    match &command.request {
        Some(Request::Put(put)) => put_cost(put),
        Some(Request::Txn(txn)) => txn_cost(txn),
        Some(Request::LeaseGrant(_)) => LEASE_BYTES,
        Some(
            Request::DeleteRange(_)
            | Request::Compact(_)
            | Request::LeaseRevoke(_)
            | Request::Auth(_)
            | Request::Alarm(_)
            | Request::Publish(_)
            | Request::LeaseTick(_),
        )
        | None => 0,
    }
}

fn put_cost(put: &PutRequest) -> u64 {
    PUT_BYTES + (put.key.len() + put.value.len()) as u64
}

fn txn_cost(txn: &TxnRequest) -> u64 {
    let cost = |operation: &RequestOp| match &operation.request {
        Some(Operation::RequestPut(put)) => put_cost(put),
        Some(Operation::RequestTxn(txn)) => txn_cost(txn),
        _ => 0,
    };
    let branch = |operations: &[RequestOp]| operations.iter().map(cost).sum::<u64>();
    branch(&txn.success).max(branch(&txn.failure))
}
