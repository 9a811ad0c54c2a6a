//! Users, roles and their permissions, which are part of the replicated state.
//!
//! Nothing here knows passwords or tokens. A password is stored as the hash that the receiving member made of it, and a
//! request comes with a [`Caller`]. Each user has a unique number, so a user that is deleted and added again is another
//! user to requests that are under way.
//!
//! While authentication is disabled, everybody may do everything. Once it is enabled, a request is checked against the
//! state that it is applied to, or read from. So a revoked right is gone from that log entry on.
//!
//! Source: etcd, `server/auth/store.go` and `range_perm_cache.go`; its documentation, "Role-based access control".
//!
//! The permissions are those of etcd 3.7.4. Since each member checks them when it applies the entry, the store need not
//! reject a request because users changed while it was in flight, as etcd does. Passwords are hashed with bcrypt on a
//! separate thread, before anything is proposed.

mod change;
mod range_permissions;
mod stored;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use bytes::Bytes;
use tribunal_proto::authpb::{Permission, Role, User, permission};

use range_permissions::is_covered;

use crate::kv::KeyRange;

/// The user that must exist before authentication can be enabled, and the role that may do everything.
const ROOT: &str = "root";

/// The originator of a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Caller {
    /// A client without credentials.
    #[default]
    Nobody,
    /// A member acting on its own, which may do everything.
    Member,
    /// The user with this number, if there is one.
    User(u64),
}

impl Caller {
    /// A client whose credentials belong to no user.
    pub(crate) const STRANGER: Self = Self::User(2);

    /// Encodes the caller for log entries.
    pub fn number(self) -> u64 {
        match self {
            Self::Nobody => 0,
            Self::Member => 1,
            Self::User(number) => number,
        }
    }

    /// Decodes the caller of a log entry.
    pub fn from_number(number: u64) -> Self {
        match number {
            0 => Self::Nobody,
            1 => Self::Member,
            number => Self::User(number),
        }
    }
}

/// The kind of access to keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// The request reads the keys.
    Read,
    /// The request changes or deletes the keys.
    Write,
}

impl Access {
    fn is_granted_by(self, permission: &Permission) -> bool {
        match permission.perm_type() {
            permission::Type::Readwrite => true,
            permission::Type::Read => self == Self::Read,
            permission::Type::Write => self == Self::Write,
        }
    }
}

/// A refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuthError {
    /// The request has no credentials.
    #[error("the request comes from nobody")]
    Nobody,
    /// The user lacks the permission.
    #[error("the user may not do this")]
    Denied,
    /// There is no user `root`.
    #[error("there is no user root")]
    NoRootUser,
    /// The user `root` does not have the role `root`.
    #[error("the user root does not have the role root")]
    NoRootRole,
    /// The user has no name.
    #[error("the user has no name")]
    UserEmpty,
    /// The user already exists.
    #[error("the user exists")]
    UserExists,
    /// The user does not exist.
    #[error("there is no such user")]
    UserNotFound,
    /// The role has no name.
    #[error("the role has no name")]
    RoleEmpty,
    /// The role already exists.
    #[error("the role exists")]
    RoleExists,
    /// The role does not exist.
    #[error("there is no such role")]
    RoleNotFound,
    /// The user does not have the role to be revoked.
    #[error("the user does not have the role")]
    RoleNotGranted,
    /// The grant contains no permission.
    #[error("no permission is given")]
    PermissionNotGiven,
    /// The role does not have the permission to be revoked.
    #[error("the role does not have the permission")]
    PermissionNotGranted,
    /// The change would lock everybody out, or permit nothing.
    #[error("the change makes no sense")]
    Senseless,
}

/// The users and roles.
#[derive(Clone, Debug, PartialEq)]
pub struct Auth {
    is_enabled: bool,
    /// Number of changes, starting at 1.
    revision: u64,
    /// The key that signs tokens.
    key: Bytes,
    users: BTreeMap<u64, User>,
    /// The users' numbers, by name.
    numbers: BTreeMap<String, u64>,
    roles: BTreeMap<String, Role>,
}

impl Default for Auth {
    fn default() -> Self {
        Self {
            is_enabled: false,
            revision: 1,
            key: Bytes::new(),
            users: BTreeMap::new(),
            numbers: BTreeMap::new(),
            roles: BTreeMap::new(),
        }
    }
}

impl Auth {
    /// Returns true if authentication is enabled.
    pub fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// Number of changes, starting at 1.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns true if there ever was a user or a role.
    pub fn has_changed(&self) -> bool {
        self.revision > 1
    }

    /// The key that signs tokens. It is empty until authentication is enabled, and in a state imported from etcd.
    pub fn key(&self) -> &Bytes {
        &self.key
    }

    /// Returns the number and the record of a user.
    pub fn user(&self, name: &str) -> Option<(u64, &User)> {
        let number = *self.numbers.get(name)?;
        Some((number, self.users.get(&number)?))
    }

    /// Returns the record of a user.
    pub(crate) fn user_of(&self, number: u64) -> Option<&User> {
        self.users.get(&number)
    }

    /// Returns a caller's name for the log.
    pub(crate) fn display_name(&self, caller: Caller) -> String {
        match caller {
            Caller::Nobody => "(anonymous)".to_owned(),
            Caller::Member => "(member)".to_owned(),
            Caller::User(number) => match self.user_of(number) {
                Some(user) => String::from_utf8_lossy(&user.name).into_owned(),
                None => "(unknown)".to_owned(),
            },
        }
    }

    /// The names of the users, in ascending order.
    pub fn users(&self) -> impl Iterator<Item = &String> {
        self.numbers.keys()
    }

    /// Returns a role.
    pub fn role(&self, name: &str) -> Option<&Role> {
        self.roles.get(name)
    }

    /// The names of the roles, in ascending order.
    pub fn roles(&self) -> impl Iterator<Item = &String> {
        self.roles.keys()
    }

    /// Returns true if the caller has a role.
    pub(crate) fn has_role(&self, caller: Caller, role: &str) -> bool {
        let Caller::User(number) = caller else { return false };
        let user = self.users.get(&number);
        user.is_some_and(|user| user.roles.iter().any(|own| own == role))
    }

    /// Refuses callers without credentials.
    ///
    /// # Errors
    /// The caller has no credentials.
    pub(crate) fn check_known(&self, caller: Caller) -> Result<(), AuthError> {
        if self.is_enabled && caller == Caller::Nobody {
            return Err(AuthError::Nobody);
        }
        Ok(())
    }

    /// Refuses callers that may not do everything.
    ///
    /// # Errors
    /// The caller is no user, or does not have the role `root`.
    pub(crate) fn check_admin(&self, caller: Caller) -> Result<(), AuthError> {
        self.check_known(caller)?;
        match caller {
            Caller::User(number) if self.is_enabled => match self.users.get(&number) {
                None => Err(AuthError::UserNotFound),
                Some(_) if self.has_role(caller, ROOT) => Ok(()),
                Some(_) => Err(AuthError::Denied),
            },
            _ => Ok(()),
        }
    }

    /// Refuses access to keys that no role of the caller permits. `key` and `range_end` are those of a request.
    ///
    /// # Errors
    /// The caller is no user, or has no such role.
    pub fn check(&self, caller: Caller, access: Access, key: &[u8], range_end: &[u8]) -> Result<(), AuthError> {
        self.check_known(caller)?;
        let Caller::User(number) = caller else { return Ok(()) };
        if !self.is_enabled || self.has_role(caller, ROOT) {
            return Ok(());
        }
        let user = self.users.get(&number).ok_or(AuthError::Denied)?;
        let roles = user.roles.iter().filter_map(|name| self.roles.get(name));
        let granted = roles
            .flat_map(|role| &role.key_permission)
            .filter(|permission| access.is_granted_by(permission))
            .map(|permission| KeyRange::new(&permission.key, &permission.range_end));
        if is_covered(KeyRange::new(key, range_end), granted) {
            Ok(())
        } else {
            Err(AuthError::Denied)
        }
    }
}
