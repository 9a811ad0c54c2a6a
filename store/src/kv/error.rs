//! Refusals of the state machine.

use crate::auth::AuthError;

/// A refusal. It depends on the state alone, so all members refuse alike.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KvError {
    /// The state at that revision is compacted.
    #[error("the required revision has been compacted")]
    Compacted,
    /// The revision does not exist yet.
    #[error("the required revision is a future revision")]
    FutureRevision,
    /// A put was to keep the value or lease of a missing key.
    #[error("the key is absent")]
    KeyNotFound,
    /// The lease does not exist.
    #[error("the lease does not exist")]
    LeaseNotFound,
    /// The response would exceed `ANSWER_BYTES_MAX`.
    #[error("the answer is too large")]
    AnswerTooLarge,
    /// A lease with that id already exists.
    #[error("the lease exists")]
    LeaseExists,
    /// The time to live exceeds etcd's limit.
    #[error("the time to live of the lease is too long")]
    LeaseTtlTooLarge,
    /// The user lacks a permission, or a change of users is refused.
    #[error(transparent)]
    Auth(#[from] AuthError),
    /// The log entry holds no request.
    #[error("the command holds no request")]
    EmptyCommand,
}
