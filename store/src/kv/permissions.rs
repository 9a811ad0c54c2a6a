//! Permission checks of requests.
//!
//! Source: etcd, `server/etcdserver/apply/auth.go`.

use tribunal_proto::etcdserverpb::request_op::Request;
use tribunal_proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest};
use tribunal_proto::peer::{Command, command};

use super::{Kv, KvError};
use crate::auth::{Access, Auth, Caller};

impl Kv {
    /// The users and roles.
    pub fn auth(&self) -> &Auth {
        &self.auth
    }

    /// Refuses a command that its caller may not execute.
    pub(super) fn check_command(&self, command: &Command) -> Result<(), KvError> {
        if !self.auth.is_enabled() {
            return Ok(());
        }
        let caller = Caller::from_number(command.caller);
        match &command.request {
            Some(command::Request::Put(request)) => self.check_put(caller, request),
            Some(command::Request::DeleteRange(request)) => self.check_delete(caller, request),
            Some(command::Request::Txn(request)) => self.check_txn(caller, request),
            Some(command::Request::LeaseGrant(_)) => Ok(self.auth.check_known(caller)?),
            Some(command::Request::LeaseRevoke(request)) => self.check_lease_of(caller, Access::Write, request.id),
            Some(command::Request::Compact(_) | command::Request::Auth(_) | command::Request::Alarm(_)) => {
                Ok(self.auth.check_admin(caller)?)
            }
            Some(command::Request::Publish(_) | command::Request::LeaseTick(_)) | None => Ok(()),
        }
    }

    /// Refuses a range if the caller may not read all of its keys.
    ///
    /// # Errors
    /// The caller lacks the permission.
    pub fn check_range(&self, caller: Caller, request: &RangeRequest) -> Result<(), KvError> {
        Ok(self
            .auth
            .check(caller, Access::Read, &request.key, &request.range_end)?)
    }

    /// Refuses a transaction unless the caller may execute all of both branches.
    ///
    /// # Errors
    /// The caller lacks the permission.
    pub(crate) fn check_txn(&self, caller: Caller, request: &TxnRequest) -> Result<(), KvError> {
        for compare in &request.compare {
            self.auth
                .check(caller, Access::Read, &compare.key, &compare.range_end)?;
        }
        let mut operations = request.success.iter().chain(&request.failure);
        operations.try_for_each(|operation| self.check_operation(caller, operation))
    }

    /// Refuses the use of a lease unless the caller has this access to all attached keys, or may do everything.
    ///
    /// # Errors
    /// The caller lacks the permission.
    pub(crate) fn check_lease_of(&self, caller: Caller, access: Access, lease: i64) -> Result<(), KvError> {
        self.auth.check_known(caller)?;
        if self.auth.check_admin(caller).is_ok() {
            return Ok(());
        }
        let mut keys = self.lease_keys(lease);
        Ok(keys.try_for_each(|key| self.auth.check(caller, access, key, &[]))?)
    }

    fn check_operation(&self, caller: Caller, operation: &RequestOp) -> Result<(), KvError> {
        match &operation.request {
            Some(Request::RequestRange(request)) => self.check_range(caller, request),
            Some(Request::RequestPut(request)) => self.check_put(caller, request),
            Some(Request::RequestDeleteRange(request)) => self.check_delete(caller, request),
            Some(Request::RequestTxn(request)) => self.check_txn(caller, request),
            None => Ok(()),
        }
    }

    /// A put with a lease also needs permission for the keys already attached to it, since they are deleted with it.
    fn check_put(&self, caller: Caller, request: &PutRequest) -> Result<(), KvError> {
        self.auth.check(caller, Access::Write, &request.key, &[])?;
        if request.lease != 0 {
            self.check_lease_of(caller, Access::Write, request.lease)?;
        }
        if request.prev_kv {
            self.auth.check(caller, Access::Read, &request.key, &[])?;
        }
        Ok(())
    }

    fn check_delete(&self, caller: Caller, request: &DeleteRangeRequest) -> Result<(), KvError> {
        self.auth
            .check(caller, Access::Write, &request.key, &request.range_end)?;
        if request.prev_kv {
            self.auth
                .check(caller, Access::Read, &request.key, &request.range_end)?;
        }
        Ok(())
    }
}
