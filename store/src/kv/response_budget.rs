//! A bound on the size of one response, since each is in memory as a whole.
//!
//! A read that exceeds it is refused. A transaction that writes is measured and possibly refused before it is proposed.
//! Concurrent writes may still make its response exceed the bound: then it takes effect on every member, and its
//! response is an error.

use tribunal_proto::etcdserverpb::TxnRequest;
use tribunal_proto::mvccpb::KeyValue;

use super::response_size::key_value_bytes;
use super::slices::{Session, StateAccess, run_without_pausing};
use super::txn::{self, TxnPlan};
use super::{Kv, KvError};

/// Maximum bytes of keys and values in one response, each with a constant for its numbers. etcd's clients and servers
/// stop at 2 GiB; no one pages through a store in steps this large.
pub(crate) const ANSWER_BYTES_MAX: usize = 256 << 20;

/// The bytes that a response may still take.
#[derive(Clone, Copy)]
pub(super) struct ResponseBudget {
    left: Option<usize>,
}

impl ResponseBudget {
    /// Creates the room for a whole response.
    pub(crate) fn new() -> Self {
        Self {
            left: Some(ANSWER_BYTES_MAX),
        }
    }

    /// Takes room for keys and values. Once something did not fit, every later call fails.
    pub(crate) fn reserve<'a>(&mut self, kvs: impl IntoIterator<Item = &'a KeyValue>) -> Result<(), KvError> {
        self.reserve_bytes(kvs.into_iter().map(key_value_bytes).sum())
    }

    /// Like [`ResponseBudget::reserve`], for keys and values that are already measured.
    pub(crate) fn reserve_bytes(&mut self, needed: usize) -> Result<(), KvError> {
        self.left = self.left.and_then(|left| left.checked_sub(needed));
        self.check_not_exceeded()
    }

    /// Fails if something did not fit.
    pub(crate) fn check_not_exceeded(&self) -> Result<(), KvError> {
        self.left.map(drop).ok_or(KvError::AnswerTooLarge)
    }
}

impl Kv {
    /// Measures the response to a transaction as if it were applied to the current state.
    ///
    /// # Errors
    /// The response would be too large.
    pub fn measure(&self, request: &TxnRequest) -> Result<(), KvError> {
        run_without_pausing(Session::new(self).check_response_size(request))
    }
}

impl<A: StateAccess> Session<A> {
    /// See [`Kv::measure`].
    pub(crate) async fn check_response_size(&mut self, request: &TxnRequest) -> Result<(), KvError> {
        // A cheap check that usually suffices: every operation may answer with the whole store.
        let largest = 2 * self.access.read(Kv::size_bytes) * txn::count_operations(request) as u64;
        if largest <= ANSWER_BYTES_MAX as u64 {
            return Ok(());
        }
        let plan = TxnPlan::choose_branch(self, request).await;
        plan.reserve_response_budget(self, &mut ResponseBudget::new()).await
    }
}
