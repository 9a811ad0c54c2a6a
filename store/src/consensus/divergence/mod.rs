//! Detection of members whose committed log or applied state differs from the others'.

mod agreement;
pub(super) mod digests;
pub(super) mod log_digest;
