//! Converts the errors of the state machine to those of the API.

pub use tribunal_proto::error::{ApiError, Code};
use tribunal_proto::peer;

use crate::auth::AuthError;
use crate::kv::KvError;

impl From<KvError> for ApiError {
    fn from(error: KvError) -> Self {
        match error {
            KvError::Compacted => Self::compacted(),
            KvError::FutureRevision => Self::future_revision(),
            KvError::KeyNotFound => Self::key_not_found(),
            KvError::LeaseNotFound => Self::lease_not_found(),
            KvError::AnswerTooLarge => Self::answer_too_large(),
            KvError::LeaseExists => Self::lease_exists(),
            KvError::LeaseTtlTooLarge => Self::lease_ttl_too_large(),
            KvError::Auth(error) => error.into(),
            KvError::EmptyCommand => Self::new(Code::InvalidArgument, error.to_string()),
        }
    }
}

impl From<AuthError> for ApiError {
    fn from(error: AuthError) -> Self {
        match error {
            AuthError::Nobody | AuthError::UserEmpty => Self::user_empty(),
            AuthError::Denied => Self::permission_denied(),
            AuthError::NoRootUser => Self::root_user_not_found(),
            AuthError::NoRootRole => Self::root_role_not_found(),
            AuthError::UserExists => Self::user_exists(),
            AuthError::UserNotFound => Self::user_not_found(),
            AuthError::RoleEmpty => Self::role_empty(),
            AuthError::RoleExists => Self::role_exists(),
            AuthError::RoleNotFound => Self::role_not_found(),
            AuthError::RoleNotGranted => Self::role_not_granted(),
            AuthError::PermissionNotGiven => Self::permission_not_given(),
            AuthError::PermissionNotGranted => Self::permission_not_granted(),
            AuthError::Senseless => Self::invalid_auth_management(),
        }
    }
}

impl From<KvError> for peer::Error {
    fn from(error: KvError) -> Self {
        ApiError::from(error).into()
    }
}
