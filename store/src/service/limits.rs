//! The configurable limits on clients' requests.

use prost::Message;

use super::error::ApiError;
use super::validate::{REQUEST_BYTES_MAX, TXN_OPERATIONS_MAX};

/// The highest request size that can be configured. Members must be able to send such a request to each other.
pub(crate) const REQUEST_BYTES_CEILING: usize = 64 << 20;

/// The limits that a member applies to requests before it proposes them. The defaults are etcd's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RequestLimits {
    /// Maximum size of a request that writes: etcd's `--max-request-bytes`. Values over 64 MiB count as 64 MiB.
    pub request_bytes: usize,
    /// Maximum number of compares, and of operations in a branch of a transaction: etcd's `--max-txn-ops`.
    pub txn_operations: usize,
    /// Maximum number of learners that wait to be promoted on request: etcd's `--max-learners`.
    pub learners: usize,
    /// True if membership changes that endanger the quorum are rejected: etcd's `--strict-reconfig-check`.
    pub strict_reconfig_check: bool,
}

impl Default for RequestLimits {
    fn default() -> Self {
        Self {
            request_bytes: REQUEST_BYTES_MAX,
            txn_operations: TXN_OPERATIONS_MAX,
            learners: 1,
            strict_reconfig_check: true,
        }
    }
}

impl RequestLimits {
    /// Maximum size of a gRPC message. As in etcd it has some slack, so that a request that is slightly too large gets
    /// etcd's error instead of gRPC's.
    pub(crate) fn max_message_bytes(self) -> usize {
        self.request_bytes + (512 << 10)
    }

    pub(super) fn check_size(self, request: &impl Message) -> Result<(), ApiError> {
        if request.encoded_len() > self.request_bytes {
            return Err(ApiError::too_large());
        }
        Ok(())
    }
}
