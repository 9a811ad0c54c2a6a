//! Counts the transactions that were open in the server at the same time.

use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Default)]
pub(super) struct OverlapCounter {
    open: AtomicU64,
    overlapping: AtomicU64,
}

/// A transaction that the server has confirmed as begun. Drop it before the statement that ends it is sent, since a
/// pooler may start the next transaction before this client has its response.
pub(super) struct OpenTransaction<'a>(&'a OverlapCounter);

impl OverlapCounter {
    pub(crate) fn begin(&self) -> OpenTransaction<'_> {
        if self.open.fetch_add(1, Ordering::SeqCst) > 0 {
            self.overlapping.fetch_add(1, Ordering::SeqCst);
        }
        OpenTransaction(self)
    }

    /// Returns the number of transactions that began while another one was open.
    pub(crate) fn count(&self) -> u64 {
        self.overlapping.load(Ordering::SeqCst)
    }
}

impl Drop for OpenTransaction<'_> {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, Ordering::SeqCst);
    }
}
