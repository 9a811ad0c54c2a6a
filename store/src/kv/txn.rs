//! Changes, alone or in a transaction.
//!
//! A transaction is planned first: its conditions, and those of nested transactions, are evaluated against the state
//! before any of its changes, and each operation of the chosen branches is checked. Only then is it executed, which
//! cannot fail. So a refused transaction changes nothing.
//!
//! A large transaction is applied in [slices](super::slices). Its changes carry the next revision, and readers do not
//! see that revision until the last change is made.
//!
//! Source: etcd 3.6, `Txn`, `compareToPath` and `checkTxn` in `server/etcdserver/txn`.

use std::cmp::Ordering;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tribunal_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use tribunal_proto::etcdserverpb::request_op::Request;
use tribunal_proto::etcdserverpb::response_op::Response;
use tribunal_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest, RequestOp, ResponseHeader,
    ResponseOp, TxnRequest, TxnResponse,
};

use super::history::{History, Version};
use super::range::KeyRange;
use super::response_budget::ResponseBudget;
use super::response_size::key_value_bytes;
use super::slices::{BYTES_PER_UNIT, ChunkedList, CollectedKeys, ScanControl, Session, StateAccess, StateAccessMut};
use super::{Kv, KvError};

/// Units of work for changing one key.
const CHANGE_UNITS: usize = 4;

/// Returns true if both branches of a transaction hold only ranges, so that it needs no log entry. A nested transaction
/// counts as a write, as in etcd.
pub fn is_read_only(txn: &TxnRequest) -> bool {
    let mut operations = txn.success.iter().chain(&txn.failure);
    operations.all(|operation| matches!(operation.request, Some(Request::RequestRange(_))))
}

/// Counts the operations of both branches, including nested transactions.
pub(crate) fn count_operations(txn: &TxnRequest) -> usize {
    let nested = |operation: &RequestOp| match &operation.request {
        Some(Request::RequestTxn(nested)) => 1 + count_operations(nested),
        _ => 1,
    };
    txn.success.iter().chain(&txn.failure).map(nested).sum()
}

/// A transaction whose conditions are evaluated.
pub(super) struct TxnPlan<'r> {
    succeeded: bool,
    steps: Vec<TxnStep<'r>>,
}

enum TxnStep<'r> {
    Range(&'r RangeRequest),
    Put(&'r PutRequest),
    DeleteRange(&'r DeleteRangeRequest),
    Txn(TxnPlan<'r>),
    /// An operation without a request, whose response has no response.
    Nothing,
}

impl<'r> TxnPlan<'r> {
    /// Evaluates the conditions and checks the operations.
    async fn new<A: StateAccess>(session: &mut Session<A>, request: &'r TxnRequest) -> Result<Self, KvError> {
        let plan = Self::choose_branch(session, request).await;
        let newest = session.view.revision;
        let compacted = session.view.compacted;
        session.access.read(|kv| plan.validate_steps(kv, newest, compacted))?;
        Ok(plan)
    }

    pub(crate) async fn choose_branch<A: StateAccess>(session: &mut Session<A>, request: &'r TxnRequest) -> Self {
        let succeeded = session.conditions_hold(request).await;
        let operations = if succeeded { &request.success } else { &request.failure };
        let mut steps = Vec::with_capacity(operations.len());
        for operation in operations {
            steps.push(match &operation.request {
                Some(Request::RequestRange(request)) => TxnStep::Range(request),
                Some(Request::RequestPut(request)) => TxnStep::Put(request),
                Some(Request::RequestDeleteRange(request)) => TxnStep::DeleteRange(request),
                Some(Request::RequestTxn(request)) => TxnStep::Txn(Self::choose_nested_branch(session, request).await),
                None => TxnStep::Nothing,
            });
        }
        Self { succeeded, steps }
    }

    fn choose_nested_branch<'a, A: StateAccess>(
        session: &'a mut Session<A>,
        request: &'r TxnRequest,
    ) -> BoxFuture<'a, Self>
    where
        'r: 'a,
    {
        Box::pin(Self::choose_branch(session, request))
    }

    /// Checks the operations in order, so that the first of several errors is reported. A range sees revisions up to
    /// the newest one before the transaction, not the one that it creates.
    fn validate_steps(&self, kv: &Kv, newest: i64, compacted: i64) -> Result<(), KvError> {
        for step in &self.steps {
            match step {
                TxnStep::Put(request) => {
                    kv.check_lease(request.lease)?;
                    kv.check_ignore_flags(request)?;
                }
                TxnStep::Range(request) if request.revision > newest => return Err(KvError::FutureRevision),
                TxnStep::Range(request) if request.revision != 0 && request.revision < compacted => {
                    return Err(KvError::Compacted);
                }
                TxnStep::Txn(plan) => plan.validate_steps(kv, newest, compacted)?,
                TxnStep::Range(_) | TxnStep::DeleteRange(_) | TxnStep::Nothing => {}
            }
        }
        Ok(())
    }

    /// Takes room for the response, as estimated from the state before the transaction.
    pub(crate) fn reserve_response_budget<'a, A: StateAccess>(
        &'a self,
        session: &'a mut Session<A>,
        room: &'a mut ResponseBudget,
    ) -> BoxFuture<'a, Result<(), KvError>> {
        Box::pin(async move {
            let newest = session.view.revision;
            for step in &self.steps {
                let previous = match step {
                    TxnStep::Put(request) if request.prev_kv => KeyRange::One(&request.key),
                    TxnStep::DeleteRange(request) if request.prev_kv => KeyRange::new(&request.key, &request.range_end),
                    TxnStep::Range(request) => {
                        // A range that cannot be read is refused for that, and has no response.
                        if let Ok(response) = session.range_at(request, newest, room).await {
                            session.access.discard(response).await;
                        }
                        room.check_not_exceeded()?;
                        continue;
                    }
                    TxnStep::Txn(plan) => {
                        plan.reserve_response_budget(session, room).await?;
                        continue;
                    }
                    TxnStep::Put(_) | TxnStep::DeleteRange(_) | TxnStep::Nothing => continue,
                };
                let mut bytes = 0;
                let add = |key: &Bytes, version: &Version| bytes += key_value_bytes(&version.key_value(key));
                session.scan(previous, newest, add).await;
                room.reserve_bytes(bytes)?;
            }
            Ok(())
        })
    }
}

impl<A: StateAccess> Session<A> {
    /// See [`Kv::read_txn`].
    pub(crate) async fn read_txn(&mut self, request: &TxnRequest) -> Result<TxnResponse, KvError> {
        assert!(
            is_read_only(request),
            "a transaction that may write goes through the log"
        );

        let plan = TxnPlan::new(self, request).await?;
        let mut room = ResponseBudget::new();
        let mut response = TxnResponse {
            header: header(self.view.revision),
            succeeded: plan.succeeded,
            responses: Vec::with_capacity(plan.steps.len()),
        };

        for step in &plan.steps {
            let TxnStep::Range(request) = step else {
                panic!("a transaction that only reads has only ranges")
            };
            match self.range_at(request, self.view.revision, &mut room).await {
                Ok(range) => response.responses.push(ResponseOp {
                    response: Some(Response::ResponseRange(range)),
                }),
                Err(error) => {
                    self.access.discard(response).await;
                    return Err(error);
                }
            }
        }
        Ok(response)
    }

    pub(super) async fn conditions_hold(&mut self, request: &TxnRequest) -> bool {
        for condition in &request.compare {
            if !self.condition_holds(condition).await {
                return false;
            }
        }
        true
    }

    /// Returns true if a condition holds for every key of its range. A missing key has version, revisions and lease 0;
    /// it has no value, so no condition on a value holds for it.
    async fn condition_holds(&mut self, condition: &Compare) -> bool {
        let is_of_value = condition.target == CompareTarget::Value as i32;
        let revision = self.view.revision;
        let mut holds = None;
        let compare = |_: &Bytes, history: &History, left: &mut usize| {
            let Some(version) = history.version_at(revision) else {
                return ScanControl::Next;
            };
            if is_of_value {
                *left = left.saturating_sub(version.value.len() / BYTES_PER_UNIT);
            }
            if *holds.insert(condition_holds_for(condition, version)) {
                ScanControl::Next
            } else {
                ScanControl::Stop
            }
        };

        self.scan_histories(KeyRange::new(&condition.key, &condition.range_end), compare)
            .await;
        holds.unwrap_or_else(|| !is_of_value && condition_holds_for(condition, &Version::tombstone(0, 0)))
    }
}

/// Changes that form one revision.
pub(super) struct Transaction<A> {
    pub session: Session<A>,
    /// Number of changes so far.
    changes: i64,
    room: ResponseBudget,
}

impl<A: StateAccessMut> Transaction<A> {
    pub(crate) fn begin(access: A) -> Self {
        Self {
            session: Session::new(access),
            changes: 0,
            room: ResponseBudget::new(),
        }
    }

    /// Returns the newest revision for reads in the transaction: the next one, once there is a change.
    fn current_revision(&self) -> i64 {
        self.session.view.revision + i64::from(self.changes > 0)
    }

    /// Makes the changes visible, together with those of `also`.
    pub(crate) fn commit<R>(&mut self, also: impl FnOnce(&mut Kv) -> R) -> R {
        let revision = self.current_revision();
        self.session.access.write(|kv| {
            kv.revision = revision;
            also(kv)
        })
    }

    /// Applies a transaction. Fails if the response is too large, but the changes remain.
    pub(crate) async fn apply_txn(mut self, request: &TxnRequest) -> Result<TxnResponse, KvError> {
        let plan = TxnPlan::new(&mut self.session, request).await?;
        let response = TxnResponse {
            responses: self.execute_steps(&plan).await,
            header: header(self.current_revision()),
            succeeded: plan.succeeded,
        };
        self.commit(|_| ());

        if let Err(error) = self.room.check_not_exceeded() {
            self.session.access.discard(response).await;
            return Err(error);
        }
        Ok(response)
    }

    /// Applies a delete that is not part of a transaction.
    pub(crate) async fn apply_standalone_delete(mut self, request: &DeleteRangeRequest) -> DeleteRangeResponse {
        let response = self.delete_range(request).await;
        self.commit(|_| ());
        response
    }

    async fn execute_steps(&mut self, plan: &TxnPlan<'_>) -> Vec<ResponseOp> {
        let mut responses = Vec::with_capacity(plan.steps.len());
        for step in &plan.steps {
            let response = match step {
                TxnStep::Range(_) if self.room.check_not_exceeded().is_err() => None,
                // The plan has checked the revision, so this fails only if there is no room.
                TxnStep::Range(request) => {
                    let current = self.current_revision();
                    let response = self.session.range_at(request, current, &mut self.room).await;
                    response.ok().map(Response::ResponseRange)
                }
                TxnStep::Put(request) => {
                    // Copied, so that the stored value does not keep the buffer of the whole transaction alive.
                    let value = Bytes::copy_from_slice(&request.value);
                    let sub = self.changes;
                    let response = self.session.access.write(|kv| kv.stage_put(request, value, sub));
                    self.changes += 1;
                    self.session.spend_work_units(CHANGE_UNITS).await;
                    let fits = self.room.reserve(&response.prev_kv).is_ok();
                    fits.then_some(Response::ResponsePut(response))
                }
                TxnStep::DeleteRange(request) => Some(Response::ResponseDeleteRange(self.delete_range(request).await)),
                // etcd leaves the revision of a nested answer empty.
                TxnStep::Txn(plan) => Some(Response::ResponseTxn(TxnResponse {
                    header: header(0),
                    succeeded: plan.succeeded,
                    responses: self.execute_nested_steps(plan).await,
                })),
                TxnStep::Nothing => None,
            };
            responses.push(ResponseOp { response });
        }
        responses
    }

    fn execute_nested_steps<'a>(&'a mut self, plan: &'a TxnPlan<'_>) -> BoxFuture<'a, Vec<ResponseOp>> {
        Box::pin(self.execute_steps(plan))
    }

    async fn delete_range(&mut self, request: &DeleteRangeRequest) -> DeleteRangeResponse {
        let mut keys = ChunkedList::default();
        let mut previous = CollectedKeys::default();
        let collect = |key: &Bytes, version: &Version| {
            keys.push(key.clone());
            if request.prev_kv {
                previous.push(version.key_value(key));
            }
        };
        let range = KeyRange::new(&request.key, &request.range_end);
        let current = self.current_revision();
        self.session.scan(range, current, collect).await;

        let deleted = keys.len() as i64;
        for key in keys.into_items() {
            self.delete(&key).await;
        }

        // A transaction checks its room when it ends.
        let _ = self.room.reserve_bytes(previous.bytes);
        DeleteRangeResponse {
            header: header(self.current_revision()),
            deleted,
            prev_kvs: self.session.process_collected_keys(previous, |kvs| kvs).await,
        }
    }

    /// Deletes an existing key.
    pub(crate) async fn delete(&mut self, key: &[u8]) {
        let version = Version::tombstone(self.session.view.revision + 1, self.changes);
        self.session.access.write(|kv| kv.record_version(key, version));
        self.changes += 1;
        self.session.spend_work_units(CHANGE_UNITS).await;
    }
}

impl Kv {
    /// Records a put as change `sub` of the next revision, which the caller must then make the newest one. The request
    /// may keep the existing value instead of `value`.
    pub(super) fn stage_put(&mut self, request: &PutRequest, value: Bytes, sub: i64) -> PutResponse {
        let main = self.revision + 1;
        let old = self.version_at(&request.key, main);
        let prev_kv = old.filter(|_| request.prev_kv).map(|old| old.key_value(&request.key));

        // `check_ignore_flags` has refused to keep the value of a missing key.
        let value = match old {
            Some(old) if request.ignore_value => old.value.clone(),
            _ => value,
        };
        let lease = if request.ignore_lease {
            old.map_or(0, |old| old.lease)
        } else {
            request.lease
        };

        let version = Version {
            main,
            sub,
            create_revision: old.map_or(main, |old| old.create_revision),
            version: old.map_or(0, |old| old.version) + 1,
            lease,
            value,
        };
        self.record_version(&request.key, version);

        PutResponse {
            header: header(main),
            prev_kv,
        }
    }

    /// Checks that a put that keeps value or lease has an existing key.
    pub(super) fn check_ignore_flags(&self, request: &PutRequest) -> Result<(), KvError> {
        let keeps = request.ignore_value || request.ignore_lease;
        if keeps && self.version_at(&request.key, self.revision).is_none() {
            return Err(KvError::KeyNotFound);
        }
        Ok(())
    }
}

/// Compares one version, as etcd does: an unknown target compares equal, an unknown result always holds, and an operand
/// of another kind counts as 0 or as the empty value.
fn condition_holds_for(condition: &Compare, version: &Version) -> bool {
    let ordering = match (CompareTarget::try_from(condition.target), &condition.target_union) {
        (Ok(CompareTarget::Version), Some(TargetUnion::Version(operand))) => version.version.cmp(operand),
        (Ok(CompareTarget::Version), _) => version.version.cmp(&0),
        (Ok(CompareTarget::Create), Some(TargetUnion::CreateRevision(operand))) => version.create_revision.cmp(operand),
        (Ok(CompareTarget::Create), _) => version.create_revision.cmp(&0),
        (Ok(CompareTarget::Mod), Some(TargetUnion::ModRevision(operand))) => version.main.cmp(operand),
        (Ok(CompareTarget::Mod), _) => version.main.cmp(&0),
        (Ok(CompareTarget::Value), Some(TargetUnion::Value(operand))) => version.value.cmp(operand),
        (Ok(CompareTarget::Value), _) => version.value[..].cmp(&[]),
        (Ok(CompareTarget::Lease), Some(TargetUnion::Lease(operand))) => version.lease.cmp(operand),
        (Ok(CompareTarget::Lease), _) => version.lease.cmp(&0),
        (Err(_), _) => Ordering::Equal,
    };
    match CompareResult::try_from(condition.result) {
        Ok(CompareResult::Equal) => ordering.is_eq(),
        Ok(CompareResult::Greater) => ordering.is_gt(),
        Ok(CompareResult::Less) => ordering.is_lt(),
        Ok(CompareResult::NotEqual) => ordering.is_ne(),
        Err(_) => true,
    }
}

fn header(revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader {
        revision,
        ..ResponseHeader::default()
    })
}
