//! Alarms that a client or a member's quota has raised. They are part of the replicated state.
//!
//! Source: etcd, `server/etcdserver/apply/{capped,corrupt}.go`.

use prost::Message as _;
use tribunal_proto::error::ApiError;
use tribunal_proto::etcdserverpb::alarm_request::AlarmAction;
use tribunal_proto::etcdserverpb::request_op::Request as Operation;
use tribunal_proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmResponse, AlarmType, RequestOp, ResponseHeader, TxnRequest,
};
use tribunal_proto::peer::Command;
use tribunal_proto::peer::command::Request;
use xxhash_rust::xxh3::xxh3_128;

use super::Kv;
use crate::auth::Caller;

impl Kv {
    /// The active alarms, oldest first.
    pub(crate) fn alarms(&self) -> &[AlarmMember] {
        &self.alarms
    }

    /// Raises or ends an alarm. This creates no revision.
    pub(super) fn change_alarm(&mut self, request: &AlarmRequest) -> AlarmResponse {
        let alarm = AlarmMember {
            member_id: request.member_id,
            alarm: request.alarm,
        };
        let was_active = self.alarms.contains(&alarm);
        let activates = request.action() == AlarmAction::Activate;
        if activates != was_active {
            self.alarms.retain(|other| *other != alarm);
            self.alarms.extend(activates.then_some(alarm));
            let hashes = [self.digest, xxh3_128(&request.encode_to_vec())].map(u128::to_le_bytes);
            self.digest = xxh3_128(&hashes.concat());
        }
        AlarmResponse {
            header: Some(ResponseHeader {
                revision: self.revision,
                ..ResponseHeader::default()
            }),
            alarms: Vec::from_iter((activates || was_active).then_some(alarm)),
        }
    }

    /// Returns the error for a command that an alarm forbids. Leases still expire, and history is still compacted on
    /// schedule.
    pub(super) fn blocking_alarm_error(&self, command: &Command) -> Option<ApiError> {
        if self.alarms.is_empty() || command.caller == Caller::Member.number() {
            return None;
        }
        let is_active = |kind| self.alarms.iter().any(|alarm| alarm.alarm() == kind);
        match command.request.as_ref()? {
            Request::Auth(_) | Request::Alarm(_) | Request::Publish(_) | Request::LeaseTick(_) => None,
            _ if is_active(AlarmType::Corrupt) => Some(ApiError::corrupt()),
            _ => (is_active(AlarmType::Nospace) && needs_space(command)).then(ApiError::no_space),
        }
    }
}

/// Returns true if a command may add keys, values or leases.
fn needs_space(command: &Command) -> bool {
    match &command.request {
        Some(Request::Put(_) | Request::LeaseGrant(_)) => true,
        Some(Request::Txn(txn)) => has_put(txn),
        Some(
            Request::DeleteRange(_)
            | Request::Compact(_)
            | Request::LeaseRevoke(_)
            | Request::Auth(_)
            | Request::Alarm(_)
            | Request::Publish(_)
            | Request::LeaseTick(_),
        )
        | None => false,
    }
}

fn has_put(txn: &TxnRequest) -> bool {
    let puts = |operation: &RequestOp| match &operation.request {
        Some(Operation::RequestPut(_)) => true,
        Some(Operation::RequestTxn(txn)) => has_put(txn),
        _ => false,
    };
    txn.success.iter().chain(&txn.failure).any(puts)
}
