//! The space quota and its alarm, `NOSPACE`.
//!
//! As in etcd, a member rejects a request that would take its database over the quota and raises the alarm. Every
//! member then rejects all requests that add data. Unlike in etcd, the alarm also ends when a compaction has made room.
//!
//! The quota is checked only before a command is proposed, never when it is applied. Members with different quotas or
//! versions therefore cannot diverge over it.
//!
//! Source: etcd, `server/storage/quota.go` and `server/etcdserver/api/v3rpc/quota.go`.

use std::sync::{Mutex, MutexGuard, PoisonError};

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tribunal_env::{Env, Transport as _};
use tribunal_history::MemberId;
use tribunal_proto::etcdserverpb::request_op::Request as Operation;
use tribunal_proto::etcdserverpb::{PutRequest, RequestOp, TxnRequest};
use tribunal_proto::peer::{Command, command::Request};

use super::node::Node;
use super::wire;
use crate::kv::LEASE_BYTES;
use crate::service::{ApiError, Consensus as _};

/// etcd's estimate of what a put stores besides its key and value.
const PUT_BYTES: u64 = 256;

/// A raised alarm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct NoSpace {
    /// The member that raised it.
    member: u64,
    /// The compacted revision at that time.
    compacted: i64,
    /// The alarm ends when a later compaction leaves a database smaller than this.
    fits_below: u64,
}

/// The alarm, as far as this member knows.
#[derive(Debug, Default)]
pub(super) struct SpaceAlarm(Mutex<Option<NoSpace>>);

impl SpaceAlarm {
    fn lock(&self) -> MutexGuard<'_, Option<NoSpace>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<E: Env> Node<E> {
    /// Rejects a command that adds data if it does not fit, or while the alarm is raised.
    pub(super) async fn check_quota(&self, command: &Command) -> Result<(), ApiError> {
        let cost = cost(command);
        let fits_below = self.inner.settings.quota_bytes.saturating_sub(cost);
        let fits = || self.inner.machine.used_bytes() < fits_below;
        if cost == 0 || fits() && self.space_alarm().is_none() {
            return Ok(());
        }
        // A compaction may have made room that is not freed yet.
        self.reclaim(self.now()).await;
        if self.space_alarm().is_none() {
            if fits() {
                return Ok(());
            }
            let alarm = NoSpace {
                member: self.id().0,
                compacted: self.with_state(|kv| kv.compacted()),
                fits_below,
            };
            Box::pin(self.announce_space_alarm(Some(alarm))).await;
        }
        Err(ApiError::no_space())
    }

    /// Returns the member that raised the alarm, while the alarm lasts.
    pub(super) fn space_alarm(&self) -> Option<MemberId> {
        let alarm = (*self.inner.space_alarm.lock())?;
        if self.with_state(|kv| kv.compacted() > alarm.compacted && kv.used_bytes() < alarm.fits_below) {
            self.set_space_alarm(None);
            return None;
        }
        Some(MemberId(alarm.member))
    }

    /// Raises or ends the alarm on this member.
    pub(super) fn set_space_alarm(&self, alarm: Option<NoSpace>) {
        let before = std::mem::replace(&mut *self.inner.space_alarm.lock(), alarm);
        match (before, alarm) {
            (None, Some(alarm)) => tracing::warn!(
                raised_by = %MemberId(alarm.member),
                db_bytes = self.inner.machine.used_bytes(),
                quota_bytes = self.inner.settings.quota_bytes,
                "alarm NOSPACE is raised and puts are rejected; compact the history, or increase --quota-backend-bytes"
            ),
            (Some(_), None) => tracing::info!("alarm NOSPACE has ended"),
            (None, None) | (Some(_), Some(_)) => {}
        }
    }

    /// Raises or ends the alarm on all members. One that misses the message still enforces its own quota.
    pub(super) async fn announce_space_alarm(&self, alarm: Option<NoSpace>) {
        self.set_space_alarm(alarm);
        let (transport, within) = (self.env().transport(), self.inner.settings.election / 2);
        let others = self.members().into_iter().filter(|member| member.id != self.id());
        join_all(others.map(|member| transport.call(member.id, wire::NO_SPACE, wire::encode(&alarm), within))).await;
    }
}

/// Returns how many bytes a command may add.
fn cost(command: &Command) -> u64 {
    match &command.request {
        Some(Request::Put(put)) => put_cost(put),
        Some(Request::Txn(txn)) => txn_cost(txn),
        Some(Request::LeaseGrant(_)) => LEASE_BYTES,
        Some(
            Request::DeleteRange(_)
            | Request::Compact(_)
            | Request::LeaseRevoke(_)
            | Request::Auth(_)
            | Request::Alarm(_),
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
