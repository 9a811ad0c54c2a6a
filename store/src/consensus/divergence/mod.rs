//! Detection of members whose committed log or applied state differs from the others'.
//!
//! With each batch of entries, a leader sends the chain hash of the entry before them. Raft's check of that entry's
//! index and term is not enough, because diverged clusters can use the same term numbers.

mod agreement;
pub(super) mod digests;
pub(super) mod log_digest;
