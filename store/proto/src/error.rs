//! Errors of the API. Clients compare code and message, so both must be exactly etcd's.
//!
//! Source: etcd, `api/v3rpc/rpctypes/error.go`. Where the server returns a client error instead of a status
//! (`server/etcdserver/api/v3rpc/util.go`), gRPC sets the code to unknown.

use crate::peer;

/// gRPC's status codes (gRPC documentation, `statuscodes.md`), without the one for success.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Code {
    /// The caller cancelled the request.
    Cancelled = 1,
    /// Any other error.
    Unknown = 2,
    /// The request is invalid, whatever the state.
    InvalidArgument = 3,
    /// The caller's deadline passed; the request may have taken effect.
    DeadlineExceeded = 4,
    /// A requested item does not exist.
    NotFound = 5,
    /// An item to be created already exists.
    AlreadyExists = 6,
    /// The caller lacks the permission.
    PermissionDenied = 7,
    /// A limit is reached.
    ResourceExhausted = 8,
    /// The state does not allow the operation.
    FailedPrecondition = 9,
    /// The operation was aborted because of a conflict.
    Aborted = 10,
    /// The value is outside of the current range.
    OutOfRange = 11,
    /// The server does not implement the operation.
    Unimplemented = 12,
    /// An invariant is violated.
    Internal = 13,
    /// The service is unavailable at the moment.
    Unavailable = 14,
    /// Data is lost or damaged.
    DataLoss = 15,
    /// The request has no valid credentials.
    Unauthenticated = 16,
}

impl Code {
    /// All codes, by number.
    const ALL: [Self; 16] = [
        Self::Cancelled,
        Self::Unknown,
        Self::InvalidArgument,
        Self::DeadlineExceeded,
        Self::NotFound,
        Self::AlreadyExists,
        Self::PermissionDenied,
        Self::ResourceExhausted,
        Self::FailedPrecondition,
        Self::Aborted,
        Self::OutOfRange,
        Self::Unimplemented,
        Self::Internal,
        Self::Unavailable,
        Self::DataLoss,
        Self::Unauthenticated,
    ];

    /// Returns the code with this number, or `Unknown` if gRPC does not define it, as gRPC requires.
    pub fn from_number(number: u32) -> Self {
        Self::ALL
            .into_iter()
            .find(|code| *code as u32 == number)
            .unwrap_or(Self::Unknown)
    }
}

/// An error of the API.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct ApiError {
    /// The gRPC status code.
    pub code: Code,
    /// The message; etcd's own for errors that etcd has.
    pub text: String,
}

macro_rules! errors {
    ($($(#[$doc:meta])* $name:ident: $code:ident, $text:literal;)*) => {
        impl ApiError {
            $($(#[$doc])*
            pub fn $name() -> Self {
                Self::new(Code::$code, $text)
            })*
        }
    };
}

errors! {
    /// A request without a key.
    empty_key: InvalidArgument, "etcdserver: key is not provided";
    /// `ignore_value` or `ignore_lease` on a missing key; also an operation of a txn without a request.
    key_not_found: InvalidArgument, "etcdserver: key not found";
    /// `ignore_value` together with a value.
    value_provided: InvalidArgument, "etcdserver: value is provided";
    /// `ignore_lease` together with a lease.
    lease_provided: InvalidArgument, "etcdserver: lease is provided";
    /// A sort order or sort target that does not exist.
    invalid_sort_option: InvalidArgument, "etcdserver: invalid sort option";
    /// More than 128 compares or operations in a txn.
    too_many_operations: InvalidArgument, "etcdserver: too many operations in txn request";
    /// A txn that changes a key twice.
    duplicate_key: InvalidArgument, "etcdserver: duplicate key given in txn request";
    /// A write while the store exceeds its quota.
    no_space: ResourceExhausted, "etcdserver: mvcc: database space exceeded";
    /// A response that is too large for a message; the text is gRPC's, since etcd leaves this to it. A write has taken
    /// effect.
    answer_too_large: ResourceExhausted, "grpc: trying to send message larger than max (256 MiB); read the range in pages, with a limit on the number of keys";
    /// A revision that is compacted.
    compacted: OutOfRange, "etcdserver: mvcc: required revision has been compacted";
    /// A revision that does not exist yet.
    future_revision: OutOfRange, "etcdserver: mvcc: required revision is a future revision";
    /// A lease that does not exist.
    lease_not_found: NotFound, "etcdserver: requested lease not found";
    /// A lease with an id that already exists.
    lease_exists: FailedPrecondition, "etcdserver: lease already exists";
    /// A lease of more than nine billion seconds.
    lease_ttl_too_large: OutOfRange, "etcdserver: too large lease TTL";
    /// A request of more than 1.5 MiB.
    too_large: InvalidArgument, "etcdserver: request is too large";
    /// Too many requests are waiting; nothing was proposed.
    too_many_requests: Unknown, "etcdserver: too many requests";
    /// No leader is known; nothing was proposed.
    no_leader: Unavailable, "etcdserver: no leader";
    /// A request that only the leader can execute.
    not_leader: FailedPrecondition, "etcdserver: not leader";
    /// The leader changed while the request was under way; it may have taken effect.
    leader_changed: Unavailable, "etcdserver: leader changed";
    /// The server is stopping; the request may have taken effect.
    stopped: Unavailable, "etcdserver: server stopped";
    /// The request was not answered in time; it may have taken effect.
    timed_out: Unavailable, "etcdserver: request timed out";
    /// Like [`ApiError::timed_out`], while the leader was being replaced.
    timed_out_leader_failed: Unavailable, "etcdserver: request timed out, possibly due to previous leader failure";
    /// Like [`ApiError::timed_out`], while most members could not be reached.
    timed_out_connection_lost: Unavailable, "etcdserver: request timed out, possibly due to connection lost";
    /// The leader did not change within the time that a transfer may take.
    timed_out_leader_transfer: Unavailable, "etcdserver: request timed out, leader transfer took too long";
    /// The member that should lead is not a voter, or cannot take over now.
    bad_leader_transferee: FailedPrecondition, "etcdserver: bad leader transferee";
    /// The member does not exist, or was removed.
    member_not_found: NotFound, "etcdserver: member not found";
    /// Another member has the same peer URL.
    peer_url_exists: FailedPrecondition, "etcdserver: Peer URLs already exists";
    /// Invalid URLs, or URLs with more than a host and a port.
    bad_member_urls: InvalidArgument, "etcdserver: given member URLs are invalid";
    /// After the change, the started voters would not be a quorum.
    not_enough_started: Unknown, "etcdserver: re-configuration failed due to not enough started members";
    /// Too few members can be reached to change the membership safely.
    unhealthy: Unavailable, "etcdserver: unhealthy cluster";
    /// The member to be promoted already votes.
    member_not_learner: FailedPrecondition, "etcdserver: can only promote a learner member";
    /// The learner to be promoted is far behind.
    learner_not_ready: FailedPrecondition, "etcdserver: can only promote a learner member which is in sync with leader";
    /// The maximum number of learners is reached.
    too_many_learners: FailedPrecondition, "etcdserver: too many learner members in cluster";
    /// A request without credentials while authentication is enabled; also a user without a name.
    user_empty: InvalidArgument, "etcdserver: user name is empty";
    /// The user lacks the permission.
    permission_denied: PermissionDenied, "etcdserver: permission denied";
    /// A wrong name or password.
    authentication_failed: InvalidArgument, "etcdserver: authentication failed, invalid user ID or password";
    /// No tokens exist while authentication is disabled.
    auth_not_enabled: FailedPrecondition, "etcdserver: authentication is not enabled";
    /// A token that is invalid or has expired.
    invalid_auth_token: Unauthenticated, "etcdserver: invalid auth token";
    /// A token that was issued before a change of users or roles.
    auth_old_revision: InvalidArgument, "etcdserver: revision of auth store is old";
    /// The alarm `CORRUPT` is active.
    corrupt: DataLoss, "etcdserver: corrupt cluster";
    /// There is no user `root`.
    root_user_not_found: FailedPrecondition, "etcdserver: root user does not exist";
    /// The user `root` lacks the role `root`.
    root_role_not_found: FailedPrecondition, "etcdserver: root user does not have root role";
    /// The user already exists.
    user_exists: FailedPrecondition, "etcdserver: user name already exists";
    /// The user does not exist.
    user_not_found: FailedPrecondition, "etcdserver: user name not found";
    /// A role without a name.
    role_empty: InvalidArgument, "etcdserver: role name is empty";
    /// The role already exists.
    role_exists: FailedPrecondition, "etcdserver: role name already exists";
    /// The role does not exist.
    role_not_found: FailedPrecondition, "etcdserver: role name not found";
    /// The user does not have the role to be revoked.
    role_not_granted: FailedPrecondition, "etcdserver: role is not granted to the user";
    /// A grant without a permission.
    permission_not_given: InvalidArgument, "etcdserver: permission not given";
    /// The role does not have the permission to be revoked.
    permission_not_granted: FailedPrecondition, "etcdserver: permission is not granted to the role";
    /// A change that would lock everybody out, or permit nothing.
    invalid_auth_management: InvalidArgument, "etcdserver: invalid auth management";
    /// A learner received a request that only voters answer.
    not_supported_for_learner: FailedPrecondition, "etcdserver: rpc not supported for learner";
}

impl ApiError {
    /// Creates an error with this code and message.
    pub fn new(code: Code, text: impl Into<String>) -> Self {
        Self {
            code,
            text: text.into(),
        }
    }

    /// Returns true if a message was nested too deep to be decoded (prost shows this only in its text).
    pub fn is_too_deep(why: &str) -> bool {
        why.contains("recursion limit reached")
    }

    /// The error for a method that this server lacks.
    pub fn unimplemented(method: &str) -> Self {
        Self::new(Code::Unimplemented, format!("{method} is not implemented"))
    }
}

impl From<ApiError> for peer::Error {
    fn from(error: ApiError) -> Self {
        Self {
            code: error.code as u32,
            text: error.text,
        }
    }
}

impl From<peer::Error> for ApiError {
    fn from(error: peer::Error) -> Self {
        Self::new(Code::from_number(error.code), error.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_match_grpc_numbers() {
        for (index, code) in Code::ALL.into_iter().enumerate() {
            assert_eq!(code as usize, index + 1);
            assert_eq!(Code::from_number(code as u32), code);
        }
        assert_eq!(Code::from_number(0), Code::Unknown);
        assert_eq!(Code::from_number(99), Code::Unknown);
    }

    #[test]
    fn error_round_trips_between_members() {
        let error = ApiError::future_revision();
        assert_eq!(ApiError::from(peer::Error::from(error.clone())), error);
    }
}
